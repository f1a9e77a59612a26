//! Remnants of ended transactions, which prevent the creation of transaction records.
//!
//! A remnant is a timestamp under a record's key in a separate timestamp cache. A record may be
//! created only if its remnant is below the transaction's `min_ts`. Aborting a transaction without a
//! record leaves a remnant. A commit needs the record or the right to create it, so the coordinator
//! learns of the abort by then.
//!
//! - REMNANTS-1. A blocking remnant blocks forever. The next leaseholder either receives the remnants
//!   ([`super::summary`]) or uses its lease start, which is above them, as a low-water mark. (A
//!   range's first lease needs none.) Only the serving leaseholder may therefore set remnants.
//! - REMNANTS-2. A blocking remnant's owner is the outcome of a one-phase commit: its timestamp, which
//!   may be below the remnant's, or [`FAILED`]. A remnant without an owner says only that the outcome
//!   can no longer change.
//! - REMNANTS-3. A lease transfer raises the low-water mark over the remnants that do not fit in its
//!   summary. Lock holders without a remnant are exempt from that mark until they get one or the
//!   lease ends.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::{Buf, Bytes};
use kv::clock::Timestamp;
use kv::keys::{self, Space};

use super::plan::record_key;
use crate::concurrency::TimestampCache;
use crate::sync::Mutex;

const CAPACITY: usize = 100_000;
/// Earlier releases ignore an owner that is not as long as a timestamp.
static FAILED: Bytes = Bytes::from_static(b"f");

/// The remnants of a node.
#[derive(Debug)]
pub(super) struct Remnants {
    cache: TimestampCache,
    /// The record keys of exempt transactions (REMNANTS-3).
    exempt: Mutex<BTreeSet<Bytes>>,
    /// Lets commits skip the lock while the set is empty, as it nearly always is.
    has_exempt: AtomicBool,
}

/// Whether a transaction record may be created.
#[derive(Debug, PartialEq)]
pub(super) enum Creation {
    /// No remnant prevents it.
    Allowed,
    /// The transaction committed in one phase.
    Committed(Timestamp),
    /// The transaction has finished or was aborted.
    Refused,
}

impl Remnants {
    pub(super) fn new() -> Self {
        let cache = TimestampCache::new(CAPACITY);
        Remnants { cache, exempt: Mutex::default(), has_exempt: AtomicBool::new(false) }
    }

    /// Returns whether the record may be created.
    pub(super) fn creation(&self, anchor: &[u8], id: &[u8], min_ts: u64) -> Creation {
        let key = record_key(anchor, id);
        match self.cache.max_since(&key, Timestamp::from_raw(min_ts)) {
            (ts, _) if ts.raw() < min_ts => Creation::Allowed,
            (_, Some(mut owner)) if owner.len() == size_of::<u64>() => {
                Creation::Committed(Timestamp::from_raw(owner.get_u64()))
            }
            // The mark comes from a lease transfer, and the previous leaseholder had no remnant for
            // this transaction (REMNANTS-3).
            _ if self.with_exempt(|exempt| exempt.contains(&key[..])) => Creation::Allowed,
            _ => Creation::Refused,
        }
    }

    /// The record must never be created, provided that `ts` is at least the transaction's `min_ts`.
    pub(super) fn refuse(&self, anchor: &[u8], id: &[u8], ts: Timestamp) {
        self.mark(&record_key(anchor, id), ts, None);
    }

    /// Like [`Remnants::refuse`], for a caller that has found [`Creation::Allowed`] under the record's
    /// latch, which proves that no one-phase commit has happened.
    pub(super) fn fail(&self, anchor: &[u8], id: &[u8], ts: Timestamp) {
        self.mark(&record_key(anchor, id), ts, Some(&FAILED));
    }

    /// Returns whether the transaction's remnant stems from [`Remnants::fail`].
    pub(super) fn has_failed(&self, anchor: &[u8], id: &[u8]) -> bool {
        self.cache.max(&record_key(anchor, id)).1.as_ref() == Some(&FAILED)
    }

    /// The transaction committed in one phase at `ts`.
    pub(super) fn committed(&self, anchor: &[u8], id: &[u8], ts: Timestamp, min_ts: Timestamp) {
        let commit_ts = ts.raw().to_be_bytes();
        self.mark(&record_key(anchor, id), ts.max(min_ts), Some(&commit_ts));
    }

    fn mark(&self, key: &[u8], ts: Timestamp, owner: Option<&[u8]>) {
        let was_exempt =
            self.has_exempt.load(Ordering::SeqCst) && self.with_exempt(|exempt| exempt.remove(key));
        // The low-water mark would hide the owner of a remnant below it.
        let ts = if was_exempt { ts.max(self.cache.max(key).0.next()) } else { ts };
        self.cache.add_key(key, ts, owner);
    }

    /// Exempts record keys under which the previous leaseholder had no remnant (REMNANTS-3).
    pub(super) fn exempt(&self, keys: Vec<Bytes>) {
        self.with_exempt(|exempt| exempt.extend(keys));
    }

    /// Ends the exemptions of transactions anchored in the span, which another node may mark.
    pub(super) fn end_exemptions(&self, start: &[u8], end: &[u8]) {
        let span = keys::engine_span(Space::RangeLocal, start, end);
        self.with_exempt(|exempt| exempt.retain(|key| !span.contains(key)));
    }

    fn with_exempt<T>(&self, work: impl FnOnce(&mut BTreeSet<Bytes>) -> T) -> T {
        let mut exempt = self.exempt.lock().expect("lock poisoned");
        let result = work(&mut exempt);
        self.has_exempt.store(!exempt.is_empty(), Ordering::SeqCst);
        result
    }

    /// Returns the underlying timestamp cache.
    pub(super) fn cache(&self) -> &TimestampCache {
        &self.cache
    }

    /// Sets the span's low-water mark to the lease start `ts`, since earlier remnants are unknown.
    pub(super) fn lease_began(&self, start: &[u8], end: &[u8], ts: Timestamp) {
        let span = keys::engine_span(Space::RangeLocal, start, end);
        self.cache.add(&span.start, &span.end, ts, None);
    }
}
