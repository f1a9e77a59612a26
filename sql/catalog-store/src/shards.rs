//! Tells placement where a distributed database's shards begin, by a zone configuration of their span.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::distribution::{Distribution, Slot};
use sql_rows::{OrSql, row};
use sql_values::error::SqlResult;
use txn::db::TxnHandle;
use txn::zone_config::{self, ShardKeys, ZoneConfig};

use crate::regions;

/// Returns the keys of all slots of a database.
pub fn span(database: DatabaseId) -> Range<Bytes> {
    row::slot_span(database, Slot(0)).start..row::prefix_span(&row::database_prefix(database)).end
}

fn keys_of(database: DatabaseId, distribution: &Distribution) -> ShardKeys {
    let start = |slot: Slot| row::slot_span(database, slot).start;
    let isolated = distribution.isolated.iter().map(|(_, slot)| row::slot_span(database, *slot));
    ShardKeys {
        starts: (0..distribution.shards).map(Slot::first_of).map(start).collect(),
        isolated: isolated.flat_map(|span| [span.start, span.end]).collect(),
    }
}

/// Makes placement follow a database's distribution. A tenant that is no longer isolated loses its zone
/// configuration. Returns whether one did.
#[txn::boxed]
pub async fn write(
    txn: &mut TxnHandle,
    database: DatabaseId,
    distribution: Option<&Distribution>,
) -> SqlResult<bool> {
    let mut has_removed = false;
    let all = span(database);
    let shards = distribution.map(|it| keys_of(database, it));
    let isolated = distribution.map_or(&[][..], |it| &it.isolated);
    for (span, _) in zone_config::list(txn, all.clone()).await.or_sql()? {
        let slot = row::slot_of_key(&span.start);
        if span.start != all.start && !isolated.iter().any(|it| Some(it.1) == slot) {
            zone_config::set(txn, span, None).await.or_sql()?;
            has_removed = true;
        }
    }
    regions::edit(txn, all, |rule| rule.shards = shards).await.map(|()| has_removed)
}

/// Returns the tables that have a zone configuration, or an index with one.
#[txn::boxed]
pub async fn zoned_tables(
    txn: &mut TxnHandle,
    database: DatabaseId,
) -> SqlResult<BTreeSet<TableId>> {
    let tables = row::database_prefix(database).into()..span(database).start;
    let rules = zone_config::list(txn, tables).await.or_sql()?;
    let explicit = rules.iter().filter(|(_, rule)| rule.explicit() != ZoneConfig::default());
    Ok(explicit.filter_map(|(span, _)| Some(row::table_of_key(&span.start)?.id)).collect())
}

/// Completes a stored distribution, so that it can classify tables.
#[txn::boxed]
pub async fn with_zones(
    txn: &mut TxnHandle,
    database: DatabaseId,
    stored: Option<Distribution>,
) -> SqlResult<Option<Distribution>> {
    let Some(stored) = stored else { return Ok(None) };
    let zoned = zoned_tables(txn, database).await?;
    Ok(Some(Distribution { zoned, followers: Default::default(), ..stored }))
}
