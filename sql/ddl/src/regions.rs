//! Changes of a database's regions and survival goal. Replicas move after the commit.

use sql_catalog::descriptor::Descriptor;
use sql_catalog::descriptor::database::{Database, DatabaseId};
use sql_catalog::descriptor::locality::REGIONS_LABEL;
use sql_catalog_store::store::descriptors_of;
use sql_catalog_store::{comments, regions};
use sql_parse::{AlterRegions, RegionChange};
use sql_rows::{OrSql, row};
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{Db, Isolation, TxnHandle, TxnOptions};
use txn::zone_config::RegionConfig;

use crate::change::{Done, Run};
use crate::errors::{duplicate_object, invalid_value, skipping, undefined_object};
use crate::{lookup, rights};

impl Run for AlterRegions {
    const NAME: &str = "ALTER DATABASE";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let database = lookup::database_named(cx, &self.name).await?;
        rights::check_owns_database(cx, &database).await?;
        if database.is_fixed() && database.id != DatabaseId::FIRST {
            return Err(SqlError::unsupported(format!("changing the database \"{}\"", self.name)));
        }
        let old = regions::read(&mut cx.open.txn, database.id).await?;
        let skip = |is_allowed: bool, error: SqlError| match is_allowed {
            true => Ok((Self::NAME.to_owned(), vec![skipping(&error)])),
            false => Err(error),
        };
        let new = match &self.change {
            RegionChange::Set(clauses) => Some(regions::with_clauses(old.as_ref(), clauses)?),
            RegionChange::Clear => None,
            RegionChange::Add { region, if_not_exists } => {
                let mut new = old.clone().ok_or_else(regions::no_primary)?;
                if new.contains(region) {
                    let text = format!("the database already has region \"{region}\"");
                    return skip(*if_not_exists, duplicate_object(text));
                }
                new.add(region);
                Some(new)
            }
            RegionChange::Drop { region, if_exists } => {
                let Some(mut new) = old.clone().filter(|old| old.contains(region)) else {
                    return skip(*if_exists, not_added(region));
                };
                new.regions.retain(|own| own != region);
                if new.primary == *region && !new.regions.is_empty() {
                    return Err(invalid_value(format!(
                        "cannot drop the primary region \"{region}\""
                    ))
                    .hint("Set another primary region, or drop all other regions first."));
                }
                (!new.regions.is_empty()).then_some(new)
            }
        };
        Box::pin(set(cx, database.id, old, new)).await?;
        Ok((Self::NAME.into(), Vec::new()))
    }
}

/// Returns the error for a region that the database lacks.
pub(crate) fn not_added(region: &str) -> SqlError {
    undefined_object(format!("the database has no region \"{region}\""))
}

/// Checks and stores the regions of a database that the current role owns.
pub(crate) async fn set(
    cx: &mut CatalogEditor<'_>,
    database: DatabaseId,
    old: Option<RegionConfig>,
    new: Option<RegionConfig>,
) -> SqlResult<()> {
    let db = &cx.session.engine.db;
    let txn = &mut cx.open.txn;
    let nodes = regions::localities(db).await?;
    let homes = regions::homes(&descriptors(db, txn, database).await?);
    for (region, table) in &homes {
        let has = |config: &RegionConfig| config.contains(region);
        if old.as_ref().is_some_and(has) && !new.as_ref().is_some_and(has) {
            let text =
                format!("cannot drop region \"{region}\" because table \"{table}\" is in it");
            return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, text)
                .hint("Move the table with ALTER TABLE ... SET LOCALITY."));
        }
    }
    if let Some(new) = &new {
        regions::check_known(old.as_ref(), new, &nodes)?;
        regions::check_goal(new, &homes, &nodes)?;
        if !regions::system_covers(&mut cx.open.txn, new).await? {
            cx.current_role
                .check_superuser("use a region that the system ranges do not have yet")?;
        }
    }
    cx.open.catalog.forget_comments();
    regions::write(&mut cx.open.txn, database, new).await?;
    if is_superuser(cx) {
        regions::update_system(&mut cx.open.txn, &nodes).await?;
    }
    Ok(())
}

/// Reads the descriptors of any database, so that the commit fails if a table's home changes.
async fn descriptors(
    db: &Db,
    txn: &mut TxnHandle,
    database: DatabaseId,
) -> SqlResult<Vec<Descriptor>> {
    let read = descriptors_of(txn, database).await;
    // A transaction protects only its own database's catalog from garbage collection.
    if !read.as_ref().is_err_and(|error| error.state == SqlState::SNAPSHOT_TOO_OLD) {
        return read;
    }
    if txn.isolation() != Isolation::Snapshot {
        txn.catch_up().await.or_sql()?;
        return descriptors_of(txn, database).await;
    }
    // REPEATABLE READ may commit although its reads have changed, and then cannot catch up. Its
    // commit validates the zone configurations instead, which hold the home of every table with rows.
    txn::zone_config::list(txn, row::prefix_span(&row::database_prefix(database)))
        .await
        .or_sql()?;
    descriptors_of(&mut Box::new(db.begin(TxnOptions::default())), database).await
}

fn is_superuser(cx: &CatalogEditor<'_>) -> bool {
    cx.current_role.bound.is_none()
}

/// Forgets the regions of a dropped database. Its rows stay in place until they are deleted.
pub(crate) async fn forget(cx: &mut CatalogEditor<'_>, database: DatabaseId) -> SqlResult<()> {
    if regions::read(&mut cx.open.txn, database).await?.is_none() {
        return Ok(());
    }
    comments::put(&mut cx.open.txn, comments::SHARED, (database.0, REGIONS_LABEL), None)?;
    if is_superuser(cx) {
        let nodes = regions::localities(&cx.session.engine.db).await?;
        regions::update_system(&mut cx.open.txn, &nodes).await?;
    }
    Ok(())
}

/// Looks up a database, by default the current one, and its regions.
#[txn::boxed]
pub async fn of_database(
    cx: &mut CatalogEditor<'_>,
    name: Option<String>,
) -> SqlResult<(Database, Option<RegionConfig>)> {
    let name = name.unwrap_or_else(|| cx.session.database.to_owned());
    let database = lookup::database_named(cx, &name).await?;
    let config = regions::read(&mut cx.open.txn, database.id).await?;
    Ok((database, config))
}

/// Fails with 42501 unless the current role owns the database.
#[txn::boxed]
pub async fn check_owner(cx: &mut CatalogEditor<'_>, database: &Database) -> SqlResult<()> {
    rights::check_owns_database(cx, database).await
}
