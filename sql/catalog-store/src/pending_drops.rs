//! Background deletion of the keys of dropped tables and indexes.
//!
//! The dropping transaction records the key prefix, and the slots that may have it, in one catalog row. After the commit, its node
//! deletes a few keys individually, and more by span. Any other node takes over once the row, which
//! is a claim (`claim`), has expired.
//!
//! - PENDING-DROPS-1. The span receives no further writes: IDs are never reused, and transactions
//!   that use the old descriptor cannot commit.
//! - PENDING-DROPS-2. The last transaction also deletes the row and the span's zone configurations
//!   (`sql_ddl::zone`). Deletion is idempotent.
//! - PENDING-DROPS-3. After a deletion by span, a zone configuration with its own GC age stays
//!   until that age has passed. The row's heartbeat is set to that time, and a later sweep
//!   finishes.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::distribution::Slot;
use sql_records::claim::{self, Kind, Record};
use sql_records::keys;
use sql_rows::Spans;
use sql_rows::row::{after, prefix_span};
use txn::Timestamp;
use txn::db::{Db, Flush, TxnError, TxnHandle, TxnOptions};
use txn::zone_config::MAX_ZONE_CONFIGS;

use crate::codec;
use crate::lease::Leases;

/// Fewer keys and bytes than these are deleted individually, since a range holds only a limited
/// number of range tombstones.
const FEW_KEYS: usize = 500;
const FEW_BYTES: usize = 1 << 20;
/// Exceeds the longest interval between garbage collection passes.
const GC_MARGIN: Duration = Duration::from_secs(300);
/// Maximum number of deletions that a sweep starts.
const MAX_SWEPT: usize = 100;

/// The claim of whichever node deletes the keys. The deletion is idempotent, so it names no owner.
#[derive(Clone, PartialEq, prost::Message)]
struct PendingDrop {
    /// Raw timestamp of the last renewal.
    #[prost(fixed64, tag = "1")]
    since: u64,
    /// The slots in which keys may have the prefix too.
    #[prost(uint32, repeated, tag = "2")]
    slots: Vec<u32>,
}

impl PendingDrop {
    fn slots(&self) -> Vec<Slot> {
        self.slots.iter().map(|slot| Slot(*slot as u16)).collect()
    }
}

impl Record for PendingDrop {
    fn expiry(&self) -> Timestamp {
        Timestamp::from_raw(self.since).saturating_add(Kind::PENDING_DROP.lifetime)
    }
}

/// Records `prefix` for deletion, in the transaction that drops its object, or renews the row.
pub(crate) fn record(
    leases: &Leases,
    txn: &mut TxnHandle,
    (prefix, slots): (&[u8], &[Slot]),
) -> Result<(), TxnError> {
    let since = leases.env().clock.now().raw();
    let slots = slots.iter().map(|slot| slot.0.into()).collect();
    txn.put(keys::pending_drops(prefix), codec::encode(&PendingDrop { since, slots }))
}

/// Deletes the keys in the background, unless this node is already doing so.
pub(crate) fn clear(leases: &Arc<Leases>, prefix: Bytes) {
    let key = keys::pending_drops(&prefix);
    leases.claims.reclaim(Kind::PENDING_DROP, key, Box::pin(delete(leases.clone(), prefix)));
}

async fn delete(leases: Arc<Leases>, prefix: Bytes) -> Result<(), TxnError> {
    let db = leases.db();
    let row = keys::pending_drops(&prefix);
    let span = prefix_span(&prefix);
    let options = TxnOptions::default();
    if let Some(database) = keys::database_of_catalog(&prefix) {
        Box::pin(delete_leases(db, &row, database)).await?;
    }
    let left = db.run(options, |txn| Box::pin(delete_few(txn, row.clone(), span.clone()))).await?;
    let Some((slots, used)) = left else { return Ok(()) };
    for Range { mut start, end } in used {
        while start < end {
            let next = db.segment(start.clone()).await?.end.min(end.clone());
            let renew = |txn: &mut TxnHandle| record(&leases, txn, (&prefix, &slots));
            db.run(options, |txn| Box::pin(std::future::ready(renew(txn)))).await?;
            db.clear_span(start..next.clone()).await?;
            start = next;
        }
    }
    db.run(options, |txn| Box::pin(finish_or_postpone(txn, row.clone(), span.clone()))).await
}

/// Deletes the lease rows of a dropped database's objects. They lie outside its catalog, and only
/// its descriptors lead to them.
async fn delete_leases(db: &Db, row: &Bytes, database: DatabaseId) -> Result<(), TxnError> {
    let (start, end) = keys::descriptors(database);
    let mut next = Some(start);
    while let Some(start) = next {
        let page = db.run(TxnOptions::default(), |txn| {
            Box::pin(delete_first_leases(txn, row.clone(), database, start.clone()..end.clone()))
        });
        next = page.await?;
    }
    Ok(())
}

/// Deletes the lease rows of the first descriptors in a span. Returns the key at which to resume.
async fn delete_first_leases(
    txn: &mut TxnHandle,
    row: Bytes,
    database: DatabaseId,
    span: Range<Bytes>,
) -> Result<Option<Bytes>, TxnError> {
    // If the drop was rolled back, the leases are still in force.
    if txn.get(row).await?.is_none() {
        return Ok(None);
    }
    let descriptors = txn.scan(span.start, span.end, FEW_KEYS).await?;
    let ids = descriptors.iter().filter_map(|descriptor| keys::table_of(&descriptor.key));
    let spans = ids.map(|id| keys::leases(database.place(id).cluster_id()));
    let mut unread: Vec<_> = spans.map(|(start, end)| start..end).collect();
    while !unread.is_empty() {
        for (leases, rest) in txn.scan_spans(&std::mem::take(&mut unread), FEW_KEYS).await? {
            leases.to_vec().into_iter().try_for_each(|lease| txn.delete(lease.key))?;
            unread.extend(rest);
        }
        txn.flush(Flush::IfFull).await?;
    }
    Ok(descriptors.get(FEW_KEYS - 1).map(|last| after(&last.key)))
}

/// The slots of a pending drop, and those of its spans that have keys.
type Remainder = (Vec<Slot>, Vec<Range<Bytes>>);

/// Does the whole deletion if the keys are few. Otherwise returns what remains.
async fn delete_few(
    txn: &mut TxnHandle,
    row: Bytes,
    span: Range<Bytes>,
) -> Result<Option<Remainder>, TxnError> {
    // The drop was rolled back, or the deletion has already finished.
    let Some(pending) = codec::get::<PendingDrop>(txn, row.clone()).await? else { return Ok(None) };
    let slots = pending.slots();
    let mut used = Spans::around_slots(span.clone(), &slots).to_vec();
    if used.len() > 1 {
        let mut found = txn.scan_spans(&used, 1).await?.into_iter();
        used.retain(|_| found.next().is_none_or(|(rows, rest)| !rows.is_empty() || rest.is_some()));
    }
    let mut entries = Vec::new();
    for Range { start, end } in used.clone() {
        entries.extend(txn.scan(start, end, FEW_KEYS - entries.len()).await?);
        let bytes: usize = entries.iter().map(|entry| entry.value.len()).sum();
        if entries.len() >= FEW_KEYS || bytes >= FEW_BYTES {
            return Ok(Some((slots, used)));
        }
    }
    entries.into_iter().try_for_each(|entry| txn.delete(entry.key))?;
    txn::zone_config::remove_all(txn, span).await?;
    txn.delete(row).map(|()| None)
}

/// Ends a deletion by span (PENDING-DROPS-2), unless the span has its own GC age (PENDING-DROPS-3).
async fn finish_or_postpone(
    txn: &mut TxnHandle,
    row: Bytes,
    span: Range<Bytes>,
) -> Result<(), TxnError> {
    let zones = txn::zone_config::list(txn, span.clone()).await?;
    if let Some(seconds) = zones.iter().filter_map(|(_, zone)| zone.garbage_seconds).max() {
        let since = txn.read_ts().saturating_add(Duration::from_secs(seconds) + GC_MARGIN).raw();
        return txn.put(row, codec::encode(&PendingDrop { since, slots: Vec::new() }));
    }
    txn::zone_config::remove_all(txn, span).await?;
    txn.delete(row)
}

/// Takes over abandoned deletions.
pub(crate) async fn sweep(leases: &Arc<Leases>) -> Result<(), TxnError> {
    let mut txn = leases.db().begin(TxnOptions::default());
    // Rows that wait for a GC age (PENDING-DROPS-3) must not hide the others.
    let span = keys::all_pending_drops();
    let limit = MAX_SWEPT + MAX_ZONE_CONFIGS;
    for (key, _) in
        claim::expired::<PendingDrop>(&mut txn, span, limit).await?.iter().take(MAX_SWEPT)
    {
        clear(leases, keys::prefix_of_pending_drop(key));
    }
    Ok(())
}
