//! ALTER TENANT: gives a tenant a slot of its own, with or without a zone configuration, or takes it back.

use sql_catalog::descriptor::distribution::{self, Distribution, Shards};
use sql_catalog::descriptor::unscoped::NO_SCHEMA;
use sql_parse::{AlterTenant, AlterTenantAction};
use sql_rows::row;
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, TextFormat};
use txn::db::TxnOptions;

use super::database::{check_owns_moving, read, write};
use super::isolation::{isolate, place};
use super::table::{of_database, start_job};
use crate::catalog::Catalog;
use crate::change::{Done, Run, Table};
use crate::errors::notice;
use crate::zone::tenant_name;
use crate::{lookup, rights};

impl Run for AlterTenant {
    const NAME: &str = "ALTER TENANT";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let name = cx.session.database.to_owned();
        let database = lookup::database_named(cx, &name).await?;
        rights::check_owns_database(cx, &database).await?;
        let mut wanted = lock(cx).await?;
        // The job finds the tables again, so these reads need not hold until the commit.
        let mut beside = Box::new(cx.session.engine.db.begin(TxnOptions::default()));
        let (_, tables) = read(&mut beside, database.id).await?;
        let (tenant, shard) = resolve(&wanted, &tables, &self.tenant)?;
        let name = tenant_name(&tenant);
        let own = wanted.isolated.iter().find(|it| it.0 == tenant).map(|it| it.1);
        let mut notices = Vec::new();
        let action = match &self.action {
            AlterTenantAction::Isolate => {
                isolate(&mut wanted, &tenant, shard)?;
                "ISOLATE"
            }
            AlterTenantAction::Rejoin => {
                if own.is_none() {
                    notices.push(notice(format!("tenant {tenant} is not isolated")));
                }
                wanted.isolated.retain(|it| it.0 != tenant);
                wanted.zones.retain(|slot, _| Some(*slot) != own);
                "REJOIN"
            }
            AlterTenantAction::ConfigureZone(change) => {
                cx.current_role.check_superuser("configure zones")?;
                if change.parameters.is_some() || own.is_some() {
                    notices = place(cx, &mut wanted, (&tenant, shard), change).await?;
                }
                "CONFIGURE ZONE"
            }
        };
        check_owns_moving(cx, Some(&wanted), &tables)?;
        write(cx, Some(wanted)).await?;
        start_job(cx, format!("ALTER {name} {action}")).await?;
        Ok((Self::NAME.into(), notices))
    }

    fn runs_alone(&self) -> Option<&'static str> {
        Some(Self::NAME)
    }
}

/// Returns the current database's distribution, which no other transaction can change from now on.
async fn lock(cx: &mut CatalogEditor<'_>) -> SqlResult<Distribution> {
    let found = Catalog::of(cx).descriptor(NO_SCHEMA, distribution::NAME).await?;
    if let Some(found) = found {
        cx.follow_object_change(found.id).await?;
    }
    of_database(&mut Catalog::of(cx)).await?.ok_or_else(|| {
        SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "the database is not distributed")
            .hint("Use ALTER DATABASE ... DISTRIBUTE BY first.")
    })
}

/// Returns a tenant's canonical text and its shard, by the first distributed table that can hold it.
fn resolve(distribution: &Distribution, tables: &[Table], text: &str) -> SqlResult<(String, u16)> {
    let shards = Shards::new(distribution.shards, distribution.ids);
    let mut refusal = None;
    for table in tables {
        let Some(at) = table.tenant().and_then(|id| table.position(id)) else { continue };
        let ty = table.columns[at].ty.underlying();
        match Datum::parse_text(ty, text, &TextFormat::UTC) {
            Ok(value) => {
                let shard = shards.of_tenant(&row::encode_tenant(table, &value)?).shard();
                return Ok((value.to_text(ty, &TextFormat::UTC), shard));
            }
            Err(error) => refusal = refusal.or(Some(error)),
        }
    }
    // A tenant outlives its tables.
    let isolated = distribution.isolated.iter().find(|it| it.0 == text);
    isolated.map(|(tenant, slot)| (tenant.clone(), slot.shard())).ok_or_else(|| {
        let text = "the database has no distributed table";
        refusal.unwrap_or_else(|| SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text))
    })
}
