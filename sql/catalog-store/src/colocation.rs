//! Gives out the IDs of [colocation groups](sql_catalog::descriptor::colocation).
//!
//! - GROUP-IDS-1. At most one counter of a database points into a block, above all IDs that the block
//!   has ever had there. Like the counter of ordinary IDs, it advances in a transaction of its own.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::descriptor::colocation::{BLOCK, PARAMETER, block_of};
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::ttl::parameter;
use sql_records::keys;
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::db::{Access, Db, TxnError, TxnHandle, TxnOptions};

use crate::codec::{self, NextId, invalid};

/// Names that agree in this many characters are one group.
const NAME_CHARS: usize = 256;

fn counter(database: DatabaseId, group: &str) -> Bytes {
    keys::next_in_group(database, &group.chars().take(NAME_CHARS).collect::<String>())
}

/// Takes a group's next ID. A group that is new or full moves to the block at `fresh`, if there is one.
/// Also returns whether it was full.
pub(crate) async fn take(
    db: &Db,
    database: DatabaseId,
    group: &str,
    fresh: Option<u32>,
) -> SqlResult<Option<(u32, bool)>> {
    let key = counter(database, group);
    let taken = db.run(TxnOptions::default(), move |txn| {
        let key = key.clone();
        Box::pin(async move {
            let stored = match txn.read(key.clone(), Access::FOR_UPDATE).await? {
                Some(bytes) => Some(codec::decode::<NextId>(&bytes).map_err(invalid)?.id),
                None => None,
            };
            let free = stored.filter(|id| !id.is_multiple_of(BLOCK));
            let Some(id) = free.or(fresh) else { return Ok::<_, TxnError>(None) };
            txn.put(key, codec::encode(&NextId { id: id + 1 }))?;
            Ok(Some((id, free != stored)))
        })
    });
    taken.await.or_sql()
}

/// Lets later tables join the groups of restored ones, which are in ascending order and in new blocks.
/// A group that the database already has stays where it is.
#[txn::boxed]
pub async fn adopt(
    txn: &mut TxnHandle,
    database: DatabaseId,
    tables: Vec<&TableDescriptor>,
) -> SqlResult<()> {
    // ALTER TABLE can give the tables of a block different names, so the last decides (GROUP-IDS-1).
    let mut last = BTreeMap::new();
    for table in tables {
        last.extend(block_of(table.id.0).map(|block| (block.start, table)));
    }
    while let Some((_, table)) = last.pop_last() {
        let Some(group) = parameter(&table.options, PARAMETER) else { continue };
        let key = counter(database, group);
        if txn.read(key.clone(), Access::FOR_UPDATE).await.or_sql()?.is_none() {
            txn.put(key, codec::encode(&NextId { id: table.id.0 + 1 })).or_sql()?;
        }
    }
    Ok(())
}

/// Continues the groups of a copy's tables where its template stands, because the copied rows may
/// hold the IDs of tables that the template has dropped (GROUP-IDS-1).
#[txn::boxed]
pub async fn inherit(
    txn: &mut TxnHandle,
    template: DatabaseId,
    copy: DatabaseId,
    tables: Vec<&TableDescriptor>,
) -> SqlResult<()> {
    let mut groups = BTreeSet::new();
    for table in tables {
        groups.extend(parameter(&table.options, PARAMETER));
    }
    for group in groups {
        if let Some(next) = txn.get(counter(template, group)).await.or_sql()? {
            txn.put(counter(copy, group), next).or_sql()?;
        }
    }
    Ok(())
}
