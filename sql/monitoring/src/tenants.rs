//! Lists the busiest and the isolated tenants, with the place of their rows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::distribution::{SLOTS_PER_SHARD, Slot};
use sql_catalog::descriptor::{Descriptor, TableDescriptor};
use sql_catalog_store::shards;
use sql_catalog_store::store::descriptors_of;
use sql_rows::{OrSql, row};
use sql_values::error::SqlResult;
use sql_values::types::TextFormat;
use txn::db::{Db, TxnOptions, bytes_in};

use crate::snapshot::Snapshot;
use crate::tenant_use::TenantUse;

/// A tenant of a distributed database.
#[derive(Clone, Debug, Default)]
pub struct TenantInfo {
    /// The database's OID.
    pub database: u32,
    /// The tenant as text, or `None` for NULL.
    pub tenant: Option<String>,
    /// Its shard.
    pub shard: u16,
    /// It has a slot of its own.
    pub is_isolated: bool,
    /// The leaseholder of the slot's first range.
    pub node: u64,
    /// The size of the slot, which it shares unless it is isolated.
    pub bytes: u64,
    /// Its statements.
    pub statements: u64,
    /// The time for which those have run on a thread.
    pub work: Duration,
}

/// Returns the text of an encoded tenant and its slot, if this table's keys could have it.
fn decode(table: &TableDescriptor, key: &[u8]) -> Option<(Option<String>, Slot)> {
    let shards = table.shards()?;
    let (ty, descending) = row::key_column(table, table.primary()?, shards.tenant).ok()?;
    let mut rest = key;
    let value =
        row::decode_key_datum(&mut rest, ty, descending).ok().filter(|_| rest.is_empty())?;
    let text = (!value.is_null()).then(|| value.to_text(ty, &TextFormat::UTC));
    Some((text, shards.of_tenant(key)))
}

impl Snapshot {
    /// Lists the `most` busiest tenants of a database and its isolated ones, or without a database only the
    /// busiest of all. The request must have asked for them.
    #[txn::boxed]
    pub async fn tenants(
        &self,
        db: &Db,
        of: Option<DatabaseId>,
        most: usize,
    ) -> SqlResult<Vec<TenantInfo>> {
        let busiest: Vec<TenantUse> = self.tenant_uses.busiest(of.map(|it| it.0), most).collect();
        let databases = busiest.iter().map(|it| DatabaseId(it.database)).chain(of);
        let mut all = Vec::new();
        for database in databases.collect::<BTreeSet<_>>() {
            all.extend(of_database(db, database, &busiest, of.is_some()).await?);
        }
        all.sort_by_key(|it| std::cmp::Reverse((it.work, it.statements)));
        Ok(all)
    }
}

async fn of_database(
    db: &Db,
    database: DatabaseId,
    uses: &[TenantUse],
    with_isolated: bool,
) -> SqlResult<Vec<TenantInfo>> {
    let mut txn = Box::new(db.begin(TxnOptions::default()));
    let objects = descriptors_of(&mut txn, database).await?;
    let Some(distribution) = objects.iter().find_map(Descriptor::distribution) else {
        return Ok(Vec::new());
    };
    let tables = objects.iter().filter_map(Descriptor::relation);
    let tables: Vec<&Arc<TableDescriptor>> = tables.filter(|it| it.shards().is_some()).collect();
    let mut found = BTreeMap::<Option<String>, (Slot, u64, u64)>::new();
    for (tenant, slot) in distribution.isolated.iter().filter(|_| with_isolated) {
        found.insert(Some(tenant.clone()), (*slot, 0, 0));
    }
    for used in uses.iter().filter(|it| it.database == database.0) {
        if let Some((tenant, slot)) = tables.iter().find_map(|table| decode(table, &used.key)) {
            let (_, statements, nanos) = found.entry(tenant).or_insert((slot, 0, 0));
            *statements += used.statements;
            *nanos += used.nanos;
        }
    }
    let slots: BTreeSet<Slot> = found.values().map(|it| it.0).collect();
    let spans: Vec<_> = slots.iter().map(|slot| row::slot_span(database, *slot)).collect();
    let sizes = bytes_in(&mut txn, &spans).await.or_sql()?;
    let sizes: BTreeMap<Slot, u64> = slots.into_iter().zip(sizes).collect();
    let ranges = db.ranges(shards::span(database)).await.or_sql()?;
    let all = found.into_iter().map(|(tenant, (slot, statements, nanos))| {
        let start = row::slot_span(database, slot).start;
        let range = ranges.get(ranges.partition_point(|range| range.end <= start));
        TenantInfo {
            database: database.0,
            tenant,
            shard: slot.shard(),
            is_isolated: !slot.0.is_multiple_of(SLOTS_PER_SHARD),
            node: range.map_or(0, |range| range.lease_holder),
            bytes: sizes.get(&slot).copied().unwrap_or_default(),
            statements,
            work: Duration::from_nanos(nanos),
        }
    });
    Ok(all.collect())
}
