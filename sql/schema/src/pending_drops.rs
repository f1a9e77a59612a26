//! Background deletion of the keys of dropped tables and indexes.
//!
//! The dropping transaction records the key prefix in one catalog row. After the commit, its node
//! deletes the keys in batches. Any other node takes over if it finds the row abandoned.
//!
//! - R1. The span receives no further writes: IDs are never reused, and transactions that use the
//!   old descriptor cannot commit.
//! - R2. The last batch also deletes the row and the span's zone configurations (`sql_ddl::zone`).
//!   Deletion is idempotent.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sql_exec::row::prefix_span;
use txn::Timestamp;
use txn::db::{Txn, TxnError, TxnOptions};

use crate::codec::{self, PendingDrop, invalid};
use crate::keys;
use crate::lease::Leases;

/// Keys that are deleted by one transaction.
const BATCH: usize = 500;
/// Heartbeat interval during a deletion.
const SIGN: Duration = Duration::from_secs(5);
/// Time without a heartbeat after which another node takes over.
const ABANDONED: Duration = Duration::from_secs(30);
/// Maximum number of rows per sweep.
const MAX_SWEPT: usize = 100;

/// Records `prefix` for deletion, in the transaction that drops its object.
pub(crate) fn leave(leases: &Leases, txn: &mut Txn, prefix: &[u8]) -> Result<(), TxnError> {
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
    let row = keys::pending_drops(prefix);
    let span = prefix_span(prefix);
    let mut start = span.start.clone();
    let mut signed = leases.env().clock.monotonic();
    loop {
        let now = leases.env().clock.monotonic();
        let is_due = now.saturating_sub(signed) >= SIGN;
        if is_due {
            signed = now;
        }
        let sign = is_due.then(|| sign(leases));
        let (row, from, whole) = (row.clone(), start.clone(), span.clone());
        let deleted = leases.db().run(TxnOptions::default(), move |txn| {
            let (row, from, whole, sign) = (row.clone(), from.clone(), whole.clone(), sign.clone());
            Box::pin(async move {
                // The drop was rolled back, or the deletion has already finished.
                if txn.get(row.clone()).await?.is_none() {
                    return Ok::<_, TxnError>(None);
                }
                let entries = txn.scan(from, whole.end.clone(), BATCH).await?;
                let last = entries.last().filter(|_| entries.len() == BATCH);
                let next = last.map(|entry| sql_exec::store::after(&entry.key));
                for entry in entries {
                    txn.delete(entry.key)?;
                }
                match (&next, sign) {
                    (None, _) => {
                        txn.remove_zone_configs(whole).await?;
                        txn.delete(row)?;
                    }
                    (Some(_), Some(sign)) => txn.put(row, sign)?,
                    (Some(_), None) => {}
                }
                Ok(next)
            })
        });
        match deleted.await? {
            Some(next) => start = next,
            None => return Ok(()),
        }
    }
}

/// Takes over abandoned deletions.
pub(crate) async fn sweep(leases: &Arc<Leases>) -> Result<(), TxnError> {
    let mut txn = leases.db().begin(TxnOptions::default());
    let (start, end) = keys::all_pending_drops();
    for entry in txn.scan(start, end, MAX_SWEPT).await? {
        let pending_drops: PendingDrop = codec::decode(&entry.value).map_err(invalid)?;
        let since = Timestamp::from_raw(pending_drops.since);
        if since.saturating_add(ABANDONED) < txn.read_ts() {
            clear(leases, keys::prefix_of_pending_drop(&entry.key));
        }
    }
    Ok(())
}
