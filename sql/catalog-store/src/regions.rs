//! The regions of databases and of the system ranges, and the home regions of tables.
//!
//! All are stored in zone configurations, from which each node derives the placement. Dumps and
//! backups read a database's regions from a label, and a table's home from its descriptor.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use sql_catalog::descriptor::database::{Database, DatabaseId};
use sql_catalog::descriptor::locality::REGIONS_LABEL;
use sql_catalog::descriptor::{Descriptor, TableDescriptor};
use sql_parse::RegionClauses;
use sql_rows::{OrSql, row};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::identifier::quoted_identifier;
use txn::db::{Db, TxnHandle};
use txn::zone_config::{Locality, MAX_REGIONS, RegionConfig, ZoneConfig, system_span};

use crate::comments::{self, Comment, PG_DATABASE, SHARED};
use crate::databases;
use crate::zone::{self, invalid};

/// Returns a database's regions as this node last heard of them. Sends no request.
pub fn cached(db: &Db, database: DatabaseId) -> Option<Arc<RegionConfig>> {
    db.regions_at(&row::database_prefix(database))
}

/// Reads a database's regions.
#[txn::boxed]
pub async fn read(txn: &mut TxnHandle, database: DatabaseId) -> SqlResult<Option<RegionConfig>> {
    let rule = txn::zone_config::get(txn, &row::database_prefix(database)).await.or_sql()?;
    Ok(rule.and_then(|rule| rule.regions))
}

/// Returns those of `databases` that have regions.
#[txn::boxed]
pub async fn read_all(
    txn: &mut TxnHandle,
    databases: Vec<Database>,
) -> SqlResult<Vec<(Database, RegionConfig)>> {
    let rules =
        txn::zone_config::list(txn, Bytes::new()..Bytes::from_static(&[0xff])).await.or_sql()?;
    let mut by_start: BTreeMap<Bytes, RegionConfig> =
        rules.into_iter().filter_map(|(span, rule)| Some((span.start, rule.regions?))).collect();
    let with_regions = |database: Database| {
        by_start.remove(&row::database_prefix(database.id)[..]).map(|config| (database, config))
    };
    Ok(databases.into_iter().filter_map(with_regions).collect())
}

/// Returns the localities of the nodes that are not being decommissioned.
#[txn::boxed]
pub async fn localities(db: &Db) -> SqlResult<Vec<Locality>> {
    let nodes = db.nodes().await.or_sql()?;
    Ok(nodes.iter().filter(|node| node.stays()).map(|node| node.place()).collect())
}

/// Applies clauses to a database's regions. REGIONS replaces the list.
pub fn with_clauses(
    old: Option<&RegionConfig>,
    clauses: &RegionClauses,
) -> SqlResult<RegionConfig> {
    let mut new = match (old.cloned(), clauses.primary.clone()) {
        (old, Some(primary)) => RegionConfig { primary, ..old.unwrap_or_default() },
        (Some(old), None) => old,
        (None, None) => return Err(no_primary()),
    };
    if let Some(listed) = &clauses.regions {
        new.regions.clear();
        for region in listed {
            new.add(region);
            check_count(&new)?;
        }
    }
    if !new.contains(&new.primary) {
        new.regions.insert(0, new.primary.clone());
    }
    new.survives_region = clauses.survives_region.unwrap_or(new.survives_region);
    Ok(new)
}

/// Returns the error for a statement that needs a database with regions.
pub fn no_primary() -> SqlError {
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "the database has no primary region")
        .hint("Name one with PRIMARY REGION in CREATE DATABASE or ALTER DATABASE.")
}

fn check_count(config: &RegionConfig) -> SqlResult<()> {
    if config.regions.len() <= MAX_REGIONS {
        return Ok(());
    }
    let text = format!("the databases of a cluster can use at most {MAX_REGIONS} regions");
    Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text)
        .detail("A range has at most 9 replicas: 3 in its home region, and one in each other."))
}

/// Fails unless each region that `old` lacks has a node.
pub fn check_known(
    old: Option<&RegionConfig>,
    new: &RegionConfig,
    nodes: &[Locality],
) -> SqlResult<()> {
    check_count(new)?;
    let known: BTreeSet<&str> = nodes.iter().filter_map(Locality::region).collect();
    let mut added = new.regions.iter().filter(|it| old.is_none_or(|old| !old.contains(it)));
    let Some(unknown) = added.find(|it| !known.contains(it.as_str())) else { return Ok(()) };
    let hint = match known.is_empty() {
        true => "Start the nodes with --locality region=NAME,zone=NAME.".to_owned(),
        false => format!("The cluster's regions are {}.", Vec::from_iter(known).join(", ")),
    };
    let text = format!("region \"{unknown}\" has no nodes");
    Err(SqlError::new(SqlState::UNDEFINED_OBJECT, text).hint(hint))
}

/// Returns the regions that objects name as their home, each with the name of one such table.
pub fn homes<'d>(objects: impl IntoIterator<Item = &'d Descriptor>) -> BTreeMap<String, String> {
    let tables = objects.into_iter().filter_map(Descriptor::relation);
    tables.filter_map(|it| Some((it.locality().region()?.to_owned(), it.name.clone()))).collect()
}

/// Fails unless the nodes can meet the goal in the primary region and in all [`homes`].
pub fn check_goal(
    config: &RegionConfig,
    homes: &BTreeMap<String, String>,
    nodes: &[Locality],
) -> SqlResult<()> {
    let mut all =
        [&config.primary].into_iter().chain(homes.keys().filter(|it| config.contains(it)));
    all.find_map(|home| config.obstacle(home, nodes)).map_or(Ok(()), |text| Err(invalid(text)))
}

pub(crate) async fn edit(
    txn: &mut TxnHandle,
    span: Range<Bytes>,
    change: impl FnOnce(&mut ZoneConfig),
) -> SqlResult<()> {
    let old = txn::zone_config::get(txn, &span.start).await.or_sql()?.unwrap_or_default();
    let mut new = old.clone();
    change(&mut new);
    if new == old { Ok(()) } else { zone::store(txn, span, new).await }
}

/// Replaces the parameters of a zone configuration, and keeps its other fields.
#[txn::boxed]
pub async fn write_explicit(
    txn: &mut TxnHandle,
    span: Range<Bytes>,
    explicit: ZoneConfig,
) -> SqlResult<()> {
    edit(txn, span, |rule| *rule = std::mem::take(rule).with_explicit(explicit)).await
}

/// Sets or removes a database's regions.
#[txn::boxed]
pub async fn write(
    txn: &mut TxnHandle,
    database: DatabaseId,
    config: Option<RegionConfig>,
) -> SqlResult<()> {
    let label = config.as_ref().map(|config| {
        let regions: Vec<String> = config.regions.iter().map(|it| quoted_identifier(it)).collect();
        let primary = quoted_identifier(&config.primary);
        let regions = regions.join(", ");
        let goal = config.goal().name().to_ascii_uppercase();
        let text = format!("PRIMARY REGION {primary} REGIONS {regions} SURVIVE {goal} FAILURE");
        Comment { class: PG_DATABASE, text }
    });
    comments::put(txn, SHARED, (database.0, REGIONS_LABEL), label)?;
    edit(txn, row::prefix_span(&row::database_prefix(database)), |rule| rule.regions = config).await
}

/// Gives a table's keys the home region that its descriptor names, or the replicas of a reference table.
#[txn::boxed]
pub async fn write_home(txn: &mut TxnHandle, table: &TableDescriptor) -> SqlResult<()> {
    // A partitioned table has no rows, and needs no range of its own.
    let home = table.locality().region().filter(|_| !table.is_partitioned()).map(str::to_owned);
    let is_everywhere = table.is_everywhere() && !table.is_partitioned();
    let place = |rule: &mut ZoneConfig| (rule.home, rule.is_everywhere) = (home, is_everywhere);
    edit(txn, row::table_span(table.place()), place).await
}

/// Returns true if the system ranges already have these regions and survive as much.
#[txn::boxed]
pub async fn system_covers(txn: &mut TxnHandle, config: &RegionConfig) -> SqlResult<bool> {
    let rule = txn::zone_config::get(txn, &system_span().start).await.or_sql()?;
    Ok(rule.and_then(|rule| rule.regions).is_some_and(|system| {
        system.goal() >= config.goal() && config.regions.iter().all(|it| system.contains(it))
    }))
}

/// Derives the placement of the meta range and the system ranges from the regions of all databases.
/// Only a superuser's statement may call this.
#[txn::boxed]
pub async fn update_system(txn: &mut TxnHandle, nodes: &[Locality]) -> SqlResult<()> {
    let all = databases::all(txn).await?;
    let all: Vec<RegionConfig> = read_all(txn, all).await?.into_iter().map(|it| it.1).collect();
    let old = txn::zone_config::get(txn, &system_span().start)
        .await
        .or_sql()?
        .and_then(|rule| rule.regions);
    // The leases stay where they are for as long as that is the primary region of any database.
    let kept = old.and_then(|old| all.iter().find(|config| config.primary == old.primary));
    let mut new = ZoneConfig::default();
    if let Some(mut system) = kept.or(all.first()).cloned() {
        all.iter().flat_map(|config| &config.regions).for_each(|region| system.add(region));
        check_count(&system)?;
        // A database without regions is spread over the cluster. With three regions it survives
        // the loss of one, so the system ranges must too, whatever the goals are.
        for region in nodes.iter().filter_map(Locality::region) {
            if system.regions.len() < 3 {
                system.add(region);
            }
        }
        system.survives_region = system.regions.len() >= 3;
        // Without the nodes for five voters, one voter in each of three regions also survives.
        let is_small = system.survives_region && system.obstacle(&system.primary, nodes).is_some();
        new.voters = is_small.then_some(3);
        new.regions = Some(system);
    }
    edit(txn, system_span(), |rule| *rule = new).await
}
