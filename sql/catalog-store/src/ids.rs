//! Allocates IDs for tables, indexes, types and schemas.
//!
//! One key holds the cluster-wide counter. Each node reserves blocks in separate transactions.
//!
//! - IDS-1. IDs are never reused. Unused IDs, including the rest of a stopped node's block, are
//!   lost.
//! - IDS-2. Most schema changes, and retries in particular, do not touch the counter.
//! - IDS-3. A database skips an ID that one of its subobjects has as a derived OID. No new subobject
//!   gets one, so their owners' IDs are below every ID that is still to be allocated.
//! - IDS-4. A database's ID comes from the counter itself, so it exceeds those of all earlier databases.
//!   A backup can therefore protect the history of all later databases with one span.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::colocation::REGION;
use sql_catalog::descriptor::database::{COPY_IDS, DatabaseId};
use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog::descriptor::subobject::{Subobject, possible_owners};
use sql_records::keys;
use sql_rows::OrSql;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{Access, Db, TxnError, TxnHandle, TxnOptions};

use crate::codec::{self, NextId, invalid};

/// IDs per block, enough for all but the largest schema changes.
const BLOCK: u32 = 250;

/// A node's reserved IDs.
#[derive(Debug, Default)]
pub(crate) struct Ids {
    /// The unused part of the last block.
    left: Mutex<Range<u32>>,
}

impl Ids {
    /// Allocates `count` consecutive IDs and returns the first. Fails with 54000 on exhaustion.
    pub(crate) async fn allocate(&self, db: &Db, count: u32) -> SqlResult<u32> {
        if let Some(first) = self.take(0..0, count) {
            return Ok(first);
        }
        self.take(reserve(db, count, BLOCK).await?, count).ok_or_else(exhausted)
    }

    /// Adds `block` and takes `count` consecutive IDs, if available.
    fn take(&self, block: Range<u32>, count: u32) -> Option<u32> {
        // Poisoning is harmless: every update leaves the state consistent.
        let mut left = self.left.lock().unwrap_or_else(PoisonError::into_inner);
        if left.end == block.start {
            left.end = block.end;
        } else if !block.is_empty() {
            // Another node or a concurrent session reserved the IDs in between.
            *left = block;
        }
        let next = left.start.checked_add(count).filter(|next| *next <= left.end)?;
        Some(std::mem::replace(&mut left.start, next))
    }
}

fn exhausted() -> SqlError {
    SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "no more object ids")
}

/// Takes at least `count` IDs from the counter, and `wanted` ones if that many remain.
async fn reserve(db: &Db, count: u32, wanted: u32) -> SqlResult<Range<u32>> {
    let allocated = db.run(TxnOptions::default(), move |txn| {
        Box::pin(async move {
            let next = match txn.read(keys::next_id(), Access::FOR_UPDATE).await? {
                Some(bytes) => codec::decode::<NextId>(&bytes).map_err(invalid)?.id,
                None => FIRST_USER_OID,
            };
            // Those IDs belong to colocation groups, and to copies of databases.
            let next = [REGION, COPY_IDS].into_iter().fold(next, |next, taken| {
                let reaches = next.saturating_add(count.max(wanted)) > taken.start;
                if reaches { next.max(taken.end) } else { next }
            });
            let end = next.checked_add(count.max(wanted)).or_else(|| next.checked_add(count));
            let Some(id) = end else { return Ok::<_, TxnError>(None) };
            txn.put(keys::next_id(), codec::encode(&NextId { id }))?;
            Ok(Some(next..id))
        })
    });
    allocated.await.or_sql()?.ok_or_else(exhausted)
}

/// Allocates the ID of a new database (IDS-4).
pub(crate) async fn allocate_database(db: &Db) -> SqlResult<DatabaseId> {
    Ok(DatabaseId(reserve(db, 1, 1).await?.start))
}

/// Returns whether a database must skip one of `ids` (IDS-3). The first two million need no read.
pub(crate) async fn are_derived_oids(
    txn: &mut TxnHandle,
    database: DatabaseId,
    ids: Range<u32>,
) -> SqlResult<bool> {
    let mut owners = BTreeSet::new();
    for owner in ids.clone().flat_map(|id| possible_owners(id, id)) {
        // The owner's ID may have been reserved for a colocation group.
        let grouped = owner.0.checked_add(REGION.start).filter(|it| REGION.contains(it));
        owners.extend(grouped.map(TableId).into_iter().chain([owner]));
    }
    if owners.is_empty() {
        return Ok(false);
    }
    let keys: Vec<_> = owners.into_iter().map(|id| keys::descriptor(database, id)).collect();
    for stored in txn.read_many(&keys, Access::Plain).await.or_sql()?.into_iter().flatten() {
        let owner = codec::decode_table(&stored)?;
        if Subobject::derived(&owner).iter().any(|it| ids.contains(&it.oid(&owner))) {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_follow_each_other_over_blocks_that_do() {
        let ids = Ids::default();
        assert_eq!(ids.take(0..0, 1), None);
        assert_eq!(ids.take(100..110, 8), Some(100));
        assert_eq!(ids.take(0..0, 3), None);
        assert_eq!(ids.take(110..120, 3), Some(108));
        assert_eq!(ids.take(200..210, 1), Some(200));
        assert_eq!(ids.take(0..0, 9), Some(201));
        assert_eq!(ids.take(0..0, 1), None);
    }
}
