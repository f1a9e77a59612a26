//! The [`ReadSummary`] of a lease transfer: the outgoing leaseholder's reads, remnants and locks.
//!
//! - SUMMARY-1. The new leaseholder enforces every restriction from the old one's timestamp cache
//!   and remnants.
//! - SUMMARY-2. The summary is bounded. A low-water mark covers the entries that do not fit.
//! - SUMMARY-3. An undecodable summary stops the store before the lease is used. No fallback is
//!   safe: treating all keys as read until the lease's end would put writes ahead of every clock
//!   (STORE-SNAPSHOT-10). After a restart the node has no lease.
//! - SUMMARY-4. Locks survive the transfer. If they do not fit, that is reported beforehand, and
//!   the lease stays. A draining node stores them first (`server::drain`).
//!
//! HAZARD: because of SUMMARY-3, a new summary version must not be sent until all nodes can decode
//! it.

use bytes::Bytes;
use kv::api::ReadSummary;
use kv::clock::Timestamp;
use kv::engine::EngineError;
use kv::keys::{self, Space};
use kv::range::descriptor::RangeDescriptor;
use prost::Message;

use super::plan::record_key;
use super::remnants::{Creation, Remnants};
use super::stock::{Stock, Stocks};
use crate::concurrency::{GrantHistory, LockTable, Marked, TimestampCache, TxnLocks};

const VERSION: u8 = 1;
/// Size limit for reads, and separately for remnants.
const BYTES_MAX: usize = 64 << 10;
/// Size limit for locks: about 5,000 rows.
pub(super) const LOCK_BYTES_MAX: usize = 256 << 10;

#[derive(Clone, PartialEq, Message)]
struct Summary {
    #[prost(message, required, tag = "1")]
    reads: CacheSummary,
    #[prost(message, required, tag = "2")]
    remnants: CacheSummary,
    /// The unreplicated locks.
    #[prost(message, repeated, tag = "3")]
    locks: Vec<TxnLocks>,
    /// Record keys of lock holders that only the low-water mark of `remnants` would block
    /// (REMNANTS-3).
    #[prost(bytes = "bytes", repeated, tag = "4")]
    exempt: Vec<Bytes>,
    /// Without it, a transfer may lose locks like a failover.
    #[prost(message, optional, tag = "5")]
    history: Option<GrantHistory>,
    #[prost(message, repeated, tag = "1210")]
    stocks: Vec<Stock>,
}

/// The summary of a timestamp cache.
#[derive(Clone, PartialEq, Message)]
struct CacheSummary {
    /// Upper bound for all entries not in `spans`.
    #[prost(fixed64, tag = "1")]
    low_water: u64,
    #[prost(message, repeated, tag = "2")]
    spans: Vec<MarkedSpan>,
}

#[derive(Clone, PartialEq, Message)]
struct MarkedSpan {
    #[prost(bytes = "bytes", tag = "1")]
    start: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    end: Bytes,
    #[prost(fixed64, tag = "3")]
    ts: u64,
    /// Empty if there is no single owner.
    #[prost(bytes = "bytes", tag = "4")]
    owner: Bytes,
}

/// Builds a range's summary. The flag is false if the locks did not fit.
pub(super) fn of_range(
    range: &RangeDescriptor,
    reads: &TimestampCache,
    remnants: &Remnants,
    stocks: &Stocks,
    table: &LockTable,
) -> (ReadSummary, bool) {
    let records = keys::engine_span(Space::RangeLocal, &range.start, &range.end);
    let locks = table.prepare_transfer(&range.start, &range.end, LOCK_BYTES_MAX);
    let is_whole = locks.is_some();
    let mut summary = Summary {
        reads: memory(reads, &range.start, &range.end),
        remnants: memory(remnants.cache(), &records.start, &records.end),
        locks: locks.unwrap_or_default(),
        exempt: Vec::new(),
        stocks: stocks.within(&range.start, &range.end),
        history: Some(table.history(&range.start, &range.end)),
    };
    for TxnLocks { txn, .. } in &summary.locks {
        // The low-water mark would abort this transaction although its locks are transferred
        // (REMNANTS-3).
        if txn.min_ts <= summary.remnants.low_water
            && range.contains_key(&txn.anchor)
            && remnants.creation(&txn.anchor, &txn.id, txn.min_ts) == Creation::Allowed
        {
            summary.exempt.push(Bytes::copy_from_slice(&record_key(&txn.anchor, &txn.id)));
        }
    }
    let mut out = vec![VERSION];
    summary.encode(&mut out).expect("the buffer grows");
    (ReadSummary(out.into()), is_whole)
}

/// Merges a summary into the timestamp cache and remnants, and returns its locks and grants.
pub(super) fn learn(
    summary: &ReadSummary,
    range: &RangeDescriptor,
    reads: &TimestampCache,
    remnants: &Remnants,
    stocks: &Stocks,
) -> Result<(Vec<TxnLocks>, Option<GrantHistory>), EngineError> {
    let understood = match summary.0.split_first() {
        Some((&VERSION, body)) => Summary::decode(body).ok(),
        _ => None,
    };
    let summary = understood.ok_or_else(|| {
        EngineError::Corrupt(format!("the lease of {} has an undecodable read summary", range.id()))
    })?;
    let records = keys::engine_span(Space::RangeLocal, &range.start, &range.end);
    remember(reads, summary.reads, &range.start, &range.end);
    remember(remnants.cache(), summary.remnants, &records.start, &records.end);
    remnants.exempt(summary.exempt);
    summary.stocks.into_iter().for_each(|stock| stocks.insert(stock, None));
    Ok((summary.locks, summary.history))
}

fn memory(cache: &TimestampCache, start: &Bytes, end: &Bytes) -> CacheSummary {
    let (low_water, spans) = cache.of_span(start, end, BYTES_MAX);
    let span = |Marked { start, end, mark: (ts, owner) }| MarkedSpan {
        start,
        end,
        ts: ts.raw(),
        owner: owner.unwrap_or_default(),
    };
    CacheSummary { low_water: low_water.raw(), spans: spans.into_iter().map(span).collect() }
}

fn remember(cache: &TimestampCache, memory: CacheSummary, start: &Bytes, end: &Bytes) {
    cache.add(start, end, Timestamp::from_raw(memory.low_water), None);
    for MarkedSpan { start, end, ts, owner } in memory.spans {
        let owner = (!owner.is_empty()).then_some(owner);
        cache.add(&start, &end, Timestamp::from_raw(ts), owner.as_ref());
    }
}

#[cfg(test)]
mod tests {
    use kv_sim::damage::damaged;

    use super::*;
    use crate::api::{LockStrength, TxnMeta};

    #[test]
    fn damaged_summary_decodes_without_panic() {
        let key = |text: &'static str| Bytes::from_static(text.as_bytes());
        let range =
            RangeDescriptor { start: key("a"), end: key("z"), ..RangeDescriptor::default() };
        let ts = Timestamp::from_raw(10);
        let memory = || (TimestampCache::new(100), Remnants::new(), LockTable::default());
        let (reads, remnants, locks) = memory();
        let txn = TxnMeta { id: key("sixteen bytes id"), anchor: key("k"), ..TxnMeta::default() };
        reads.add(&key("c"), &key("f"), ts, Some(&txn.id));
        remnants.refuse(&txn.anchor, &txn.id, ts);
        locks.acquire(&key("k"), &txn, (1, LockStrength::Update), ts);
        let (whole, _) = of_range(&range, &reads, &remnants, &Stocks::default(), &locks);
        // Returns the resulting read timestamp of a key that was never read.
        let learned = |bytes: Bytes| {
            let (reads, remnants, locks) = memory();
            locks.take_over(
                &learn(&ReadSummary(bytes), &range, &reads, &remnants, &Stocks::default()).ok()?.0,
            );
            Some(reads.max(b"x").0)
        };
        assert!(learned(whole.0.clone()).is_some_and(|read| read < ts));
        assert!(damaged(&whole.0).map(learned).filter(Option::is_none).count() > 0);
    }
}
