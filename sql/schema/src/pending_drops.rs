//! Background deletion of the keys of dropped tables and indexes.
//!
//! The dropping transaction records the key prefix in one catalog row. After the commit, its node
//! deletes a few keys individually, and more by span. Any other node takes over if it finds the row
//! abandoned.
//!
//! - R1. The span receives no further writes: IDs are never reused, and transactions that use the
//!   old descriptor cannot commit.
//! - R2. The last transaction also deletes the row and the span's zone configurations (`sql_ddl::zone`).
//!   Deletion is idempotent.
//! - R3. After a deletion by span, a zone configuration with its own GC age stays until that age
//!   has passed. The row's heartbeat is set to that time, and a later sweep finishes.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sql_rows::row::prefix_span;
use txn::Timestamp;
use txn::db::{Txn, TxnError, TxnOptions};
use txn::zone_config::MAX_ZONE_CONFIGS;

use crate::codec::{self, PendingDrop, invalid};
use crate::keys;
use crate::lease::Leases;

/// Fewer keys and bytes than these are deleted individually, since a range holds only a limited
/// number of range tombstones.
const FEW_KEYS: usize = 500;
const FEW_BYTES: usize = 1 << 20;
/// Exceeds the longest interval between garbage collection passes.
const GC_MARGIN: Duration = Duration::from_secs(300);
/// Time without a heartbeat after which another node takes over.
const ABANDONED: Duration = Duration::from_secs(30);
/// Maximum number of deletions that a sweep starts.
const MAX_SWEPT: usize = 100;

/// Records `prefix` for deletion, in the transaction that drops its object.
pub(crate) fn record(leases: &Leases, txn: &mut Txn, prefix: &[u8]) -> Result<(), TxnError> {
    txn.put(keys::pending_drops(prefix), sign(leases))
}

fn sign(leases: &Leases) -> Bytes {
    codec::encode(&PendingDrop { since: leases.env().clock.now().raw() })
}

/// Deletes the keys in the background, unless this node is already doing so.
pub(crate) fn clear(leases: &Arc<Leases>, prefix: Bytes) {
    if !leases.begin_clearing(&prefix) {
        return;
    }
    let leases = leases.clone();
    let tasks = leases.env().tasks.clone();
    let task = async move {
        if let Err(error) = delete(&leases, &prefix).await {
            tracing::debug!(%error, "failed to delete dropped table or index data");
        }
        leases.end_clearing(&prefix);
    };
    tasks.spawn("debris", Box::pin(task));
}

async fn delete(leases: &Leases, prefix: &Bytes) -> Result<(), TxnError> {
    let (db, row, span) = (leases.db(), keys::pending_drops(prefix), prefix_span(prefix));
    let options = TxnOptions::default();
    if db.run(options, |txn| Box::pin(delete_few(txn, row.clone(), span.clone()))).await? {
        return Ok(());
    }
    for range in db.ranges(span.clone()).await? {
        let heartbeat = sign(leases);
        db.run(options, |txn| {
            Box::pin(std::future::ready(txn.put(row.clone(), heartbeat.clone())))
        })
        .await?;
        db.clear_span(range.start.max(span.start.clone())..range.end.min(span.end.clone())).await?;
    }
    db.run(options, |txn| Box::pin(finish_or_postpone(txn, row.clone(), span.clone()))).await
}

/// Does the whole deletion if the span is small. Returns false if work remains.
async fn delete_few(txn: &mut Txn, row: Bytes, span: Range<Bytes>) -> Result<bool, TxnError> {
    // The drop was rolled back, or the deletion has already finished.
    if txn.get(row.clone()).await?.is_none() {
        return Ok(true);
    }
    let entries = txn.scan(span.start.clone(), span.end.clone(), FEW_KEYS).await?;
    let bytes: usize = entries.iter().map(|entry| entry.value.len()).sum();
    if entries.len() == FEW_KEYS || bytes >= FEW_BYTES {
        return Ok(false);
    }
    entries.into_iter().try_for_each(|entry| txn.delete(entry.key))?;
    txn.remove_zone_configs(span).await?;
    txn.delete(row).map(|()| true)
}

/// Ends a deletion by span (R2), unless the span has its own GC age (R3).
async fn finish_or_postpone(txn: &mut Txn, row: Bytes, span: Range<Bytes>) -> Result<(), TxnError> {
    let zones = txn.zone_configs(span.clone()).await?;
    if let Some(seconds) = zones.iter().filter_map(|(_, zone)| zone.garbage_seconds).max() {
        let since = txn.read_ts().saturating_add(Duration::from_secs(seconds) + GC_MARGIN).raw();
        return txn.put(row, codec::encode(&PendingDrop { since }));
    }
    txn.remove_zone_configs(span).await?;
    txn.delete(row)
}

/// Takes over abandoned deletions.
pub(crate) async fn sweep(leases: &Arc<Leases>) -> Result<(), TxnError> {
    let mut txn = leases.db().begin(TxnOptions::default());
    let (start, end) = keys::all_pending_drops();
    let mut started = 0;
    // Rows that wait for a GC age (R3) must not hide the others.
    for entry in txn.scan(start, end, MAX_SWEPT + MAX_ZONE_CONFIGS).await? {
        let pending_drops: PendingDrop = codec::decode(&entry.value).map_err(invalid)?;
        let since = Timestamp::from_raw(pending_drops.since);
        if since.saturating_add(ABANDONED) < txn.read_ts() && started < MAX_SWEPT {
            started += 1;
            clear(leases, keys::prefix_of_pending_drop(&entry.key));
        }
    }
    Ok(())
}
