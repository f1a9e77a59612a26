//! ALTER TENANT: gives a tenant a slot of its own, with or without a zone configuration, or takes it back.

use sql_catalog::descriptor::distribution::{self, Distribution, SLOTS_PER_SHARD, Shards, Slot};
use sql_catalog::descriptor::unscoped::NO_SCHEMA;
use sql_exec::sink::Notice;
use sql_parse::{AlterTenant, AlterTenantAction, ConfigureZone, Isolated};
use sql_rows::row;
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, TextFormat};
use txn::db::TxnOptions;

use super::database::{check_owns_moving, read, write};
use super::table::{of_database, start_job};
use crate::catalog::Catalog;
use crate::change::{Done, Run, Table};
use crate::errors::{invalid_value, notice};
use crate::zone::{self, Zone, tenant_name};
use crate::{lookup, rights};

/// The most isolated tenants of a database. A statement without a tenant reads a span for each.
const MAX_ISOLATED: usize = 256;
/// The longest text of such a tenant, which each table's descriptor holds.
const MAX_TENANT_BYTES: usize = 256;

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

/// Isolates the tenants of a dump, and gives them their zones.
pub(super) async fn restore(
    cx: &mut CatalogEditor<'_>,
    wanted: &mut Distribution,
    tenants: &[Isolated],
) -> SqlResult<Vec<Notice>> {
    let mut notices = Vec::new();
    for Isolated { tenant, shard, zone } in tenants {
        if *shard >= wanted.shards {
            return Err(invalid_value(format!("the database has no shard {shard}")));
        }
        isolate(wanted, tenant, *shard)?;
        if let Some(zone) = zone {
            cx.current_role.check_superuser("configure zones")?;
            notices.extend(place(cx, wanted, (tenant, *shard), zone).await?);
        }
    }
    Ok(notices)
}

/// Isolates a tenant and changes its zone. The caller has checked the right to do so.
#[txn::boxed]
async fn place(
    cx: &mut CatalogEditor<'_>,
    wanted: &mut Distribution,
    (tenant, shard): (&str, u16),
    change: &ConfigureZone,
) -> SqlResult<Vec<Notice>> {
    let slot = isolate(wanted, tenant, shard)?;
    let zone = Zone::of_tenant(cx.session.engine.database, tenant, slot);
    let start = zone.span.start.clone();
    let (_, notices) = Box::pin(zone::configure(cx, change, zone)).await?;
    let rule = zone::config_at(cx, &start).await?;
    wanted.zones.remove(&slot);
    wanted.zones.extend(rule.as_ref().and_then(zone::label).map(|it| (slot, it)));
    Ok(notices)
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

/// Returns a tenant's own slot, after giving it one if it has none.
fn isolate(distribution: &mut Distribution, tenant: &str, shard: u16) -> SqlResult<Slot> {
    let all = &mut distribution.isolated;
    if let Some((_, slot)) = all.iter().find(|it| it.0 == tenant) {
        return Ok(*slot);
    }
    let exceeded = |text: String| SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text);
    if tenant.len() > MAX_TENANT_BYTES {
        return Err(exceeded(format!("an isolated tenant has at most {MAX_TENANT_BYTES} bytes")));
    }
    if all.len() >= MAX_ISOLATED {
        return Err(exceeded(format!("a database has at most {MAX_ISOLATED} isolated tenants")));
    }
    // The last slots come first, so that no empty range lies between them and the next shard.
    let mut slots = (1..SLOTS_PER_SHARD).rev().map(|at| Slot(Slot::first_of(shard).0 + at));
    let slot = slots.find(|slot| all.iter().all(|it| it.1 != *slot)).ok_or_else(|| {
        exceeded(format!("shard {shard} already has {} isolated tenants", SLOTS_PER_SHARD - 1))
    })?;
    all.push((tenant.to_owned(), slot));
    Ok(slot)
}
