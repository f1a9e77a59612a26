//! The latest grants, which show whether another transaction has held a lock that its owner lost.
//!
//! Every grant is appended to a bounded list, which only the owner of a lost lock searches. A
//! *tenure* is the time for which this node serves a span.
//!
//! - LOCK-TABLE-HISTORY-1. A lost lock is undisturbed if no conflicting grant follows its own in
//!   the history.
//! - LOCK-TABLE-HISTORY-2. If its grant is not there, the history must be complete since a
//!   failover, and the failed lease must have made the grant. Any other lease could have granted
//!   the lock to a rival.
//! - LOCK-TABLE-HISTORY-3. A lease transfer carries the range's latest grants along.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::keys::successor;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::LockTable;
use crate::api::{FailedLease, LockStrength, TxnMeta};
use crate::concurrency::span_map::SpanMap;
use crate::sync::Mutex;

/// Grants per shard: several seconds' worth on a busy node.
const MAX_GRANTS: usize = 16_384;
/// Grants per shard that a lease transfer carries.
const CARRIED_PER_SHARD: usize = 64;
/// Grants of earlier tenures that it carries.
const MAX_INHERITED: usize = 512;

#[derive(Clone, Copy, PartialEq, prost::Message)]
struct Grant {
    #[prost(fixed64, tag = "1")]
    key_hash: u64,
    #[prost(fixed64, tag = "2")]
    owner: u64,
    /// The timestamp of the locking read.
    #[prost(fixed64, tag = "3")]
    since: u64,
    #[prost(enumeration = "LockStrength", tag = "4")]
    strength: i32,
    /// No lock was granted. With FOR UPDATE this is a fence, and otherwise a kept key (FENCE-2).
    #[prost(bool, tag = "5")]
    is_note: bool,
}

impl Grant {
    fn new(key: &[u8], txn: &TxnMeta, strength: LockStrength, since: u64) -> Grant {
        let strength = strength as i32;
        Grant { key_hash: xxh3_64(key), owner: owner(txn), since, strength, is_note: false }
    }

    fn fence(key: &[u8], txn: &TxnMeta, ts: Timestamp) -> Grant {
        Grant { is_note: true, ..Grant::new(key, txn, LockStrength::Update, ts.raw()) }
    }
}

/// What is known of a span's grants before a tenure.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GrantHistory {
    /// The grants of each key are listed from the newest to the oldest.
    #[prost(message, repeated, tag = "1")]
    grants: Vec<Grant>,
    /// If set, the list has all rivals of the locks that were taken from this timestamp on
    /// (LOCK-TABLE-HISTORY-2).
    #[prost(fixed64, optional, tag = "2")]
    complete_from: Option<u64>,
    #[prost(message, optional, tag = "3")]
    failed_lease: Option<FailedLease>,
    /// No failure has lost a lock that was held at a later timestamp. Unlike `failed_lease`, this
    /// outlasts a merge.
    #[prost(fixed64, tag = "4")]
    lost_until: u64,
}

impl GrantHistory {
    /// The history after the loss of a lease that made all grants of a period.
    pub fn after_failover(holder: u64, period: Range<Timestamp>) -> Self {
        let start = period.start.raw();
        let end = period.end.raw();
        let failed_lease = Some(FailedLease { holder, start, end });
        GrantHistory {
            grants: Vec::new(),
            complete_from: Some(start),
            failed_lease,
            lost_until: end,
        }
    }
}

/// The first bytes of a key, which roughly identify its range.
type Prefix = [u8; 20];

fn prefix(key: &[u8]) -> Prefix {
    let mut prefix = Prefix::default();
    let length = key.len().min(prefix.len());
    prefix[..length].copy_from_slice(&key[..length]);
    prefix
}

/// Identifies a transaction even after it has changed its ID (ASYNC-LOCKS-5).
fn owner(txn: &TxnMeta) -> u64 {
    xxh3_64_with_seed(&txn.connection.to_be_bytes(), txn.began)
}

/// A shard's grants from the oldest on, each with the number of the node's latest tenure.
#[derive(Debug, Default)]
pub(super) struct RecentGrants(VecDeque<(u32, Prefix, Grant)>);

impl RecentGrants {
    pub(super) fn record(
        &mut self,
        tenures: &Tenures,
        key: &[u8],
        txn: &TxnMeta,
        strength: LockStrength,
        since: Option<Timestamp>,
    ) {
        let since = since.map_or(txn.read_ts, Timestamp::raw);
        self.push(tenures, key, Grant::new(key, txn, strength, since));
    }

    pub(super) fn record_kept(&mut self, tenures: &Tenures, key: &[u8], txn: &TxnMeta) {
        let grant = Grant::new(key, txn, LockStrength::KeyShare, txn.read_ts);
        self.push(tenures, key, Grant { is_note: true, ..grant });
    }

    fn push(&mut self, tenures: &Tenures, key: &[u8], grant: Grant) {
        if self.0.len() == MAX_GRANTS {
            self.0.pop_front();
        }
        self.0.push_back((tenures.latest.load(Ordering::SeqCst), prefix(key), grant));
    }

    /// Returns the grants since a tenure began, newest first, and whether none is missing.
    fn during(&self, tenure: u32) -> (impl Iterator<Item = (&Prefix, &Grant)>, bool) {
        let first = self.0.partition_point(|(number, ..)| *number < tenure);
        let grants = self.0.range(first..).rev().map(|(_, prefix, grant)| (prefix, grant));
        (grants, first > 0 || self.0.len() < MAX_GRANTS)
    }
}

/// The number and the inherited history of each span's tenure.
#[derive(Debug, Default)]
pub(super) struct Tenures {
    latest: AtomicU32,
    spans: Mutex<SpanMap<(u32, Arc<GrantHistory>)>>,
}

impl Tenures {
    pub(super) fn end(&self, start: &Bytes, end: &Bytes) {
        self.spans.lock().expect("lock poisoned").set(start, end, None);
    }

    fn of(&self, start: &[u8], end: &[u8]) -> (u32, Arc<GrantHistory>) {
        let spans = self.spans.lock().expect("lock poisoned");
        // Of merged ranges, only the time since the later tenure began is known for all keys.
        let all = spans.within(start, end).cloned();
        let merged = all.reduce(|one, other| {
            let lost_until = one.1.lost_until.max(other.1.lost_until);
            (one.0.max(other.0), Arc::new(GrantHistory { lost_until, ..GrantHistory::default() }))
        });
        merged.unwrap_or_default()
    }
}

impl LockTable {
    /// Begins to serve a span.
    pub fn begin_tenure(&self, start: &Bytes, end: &Bytes, history: GrantHistory) {
        let Tenures { latest, spans } = &self.0.tenures;
        let tenure = (latest.fetch_add(1, Ordering::SeqCst) + 1, Arc::new(history));
        spans.lock().expect("lock poisoned").set(start, end, Some(tenure));
    }

    /// Returns the last lease of a key that failed, if it is known.
    pub fn failed_lease(&self, key: &[u8]) -> Option<FailedLease> {
        self.0.tenures.of(key, &successor(key)).1.failed_lease
    }

    /// Returns true if no rival can have held a lock that `txn` took at `since` and lost
    /// (LOCK-TABLE-HISTORY-1, LOCK-TABLE-HISTORY-2).
    pub fn is_undisturbed(
        &self,
        key: &[u8],
        txn: &TxnMeta,
        strength: LockStrength,
        since: Timestamp,
    ) -> bool {
        let key_hash = xxh3_64(key);
        let own = owner(txn);
        let verdict = |grant: &Grant| match grant.owner == own {
            _ if grant.key_hash != key_hash || grant.is_note => None,
            // A later grant to the same transaction says nothing about the time before it.
            true => (grant.since <= since.raw()).then_some(true),
            false => grant.strength().conflicts(strength).then_some(false),
        };
        self.search(key, since, &verdict)
    }

    /// Records that a transaction relies on a key that it has not locked (FENCE-2).
    pub fn note_kept(&self, key: &[u8], txn: &TxnMeta) {
        self.with(key, |state| state.grants.record_kept(&self.0.tenures, key, txn));
    }

    /// Records that a transaction's lock has become a fence at `ts`.
    pub fn note_fence(&self, key: &[u8], txn: &TxnMeta, ts: Timestamp) {
        self.with(key, |state| state.grants.push(&self.0.tenures, key, Grant::fence(key, txn, ts)));
    }

    /// Returns true if no rival can have held or kept a key since the fence at `ts` (FENCE-3).
    /// `is_held` says that the transaction has the lock now.
    pub fn is_fence_intact(&self, key: &[u8], txn: &TxnMeta, ts: Timestamp, is_held: bool) -> bool {
        let fence = Grant::fence(key, txn, ts);
        let verdict = |grant: &Grant| match grant.owner == fence.owner {
            true => (*grant == fence).then_some(true),
            false => (grant.key_hash == fence.key_hash).then_some(false),
        };
        is_held && self.0.tenures.of(key, &successor(key)).1.lost_until < ts.raw()
            || self.search(key, ts, &verdict)
    }

    /// Returns the verdict on the newest grant that has one, or else that of LOCK-TABLE-HISTORY-2.
    fn search(
        &self,
        key: &[u8],
        since: Timestamp,
        verdict: &dyn Fn(&Grant) -> Option<bool>,
    ) -> bool {
        let (tenure, inherited) = self.0.tenures.of(key, &successor(key));
        let recent = self.with(key, |state| {
            let (mut grants, is_complete) = state.grants.during(tenure);
            grants.find_map(|(_, grant)| verdict(grant)).or((!is_complete).then_some(false))
        });
        let known = recent.or_else(|| inherited.grants.iter().find_map(verdict));
        known.unwrap_or(inherited.complete_from.is_some_and(|from| from <= since.raw()))
    }

    /// Returns a span's history for the next leaseholder (LOCK-TABLE-HISTORY-3).
    pub fn history(&self, start: &Bytes, end: &Bytes) -> GrantHistory {
        let (tenure, inherited) = self.0.tenures.of(start, end);
        let prefixes = prefix(start)..=prefix(end);
        let mut grants = Vec::new();
        let mut is_complete = true;
        for state in self.shards(start, end) {
            let (all, has_all) = state.grants.during(tenure);
            let mut inside = all.filter(|(prefix, _)| prefixes.contains(*prefix));
            grants.extend(inside.by_ref().take(CARRIED_PER_SHARD).map(|(_, grant)| *grant));
            is_complete &= has_all && inside.next().is_none();
        }
        // After a gap, an older grant would appear to have no rival.
        is_complete &= inherited.grants.len() <= MAX_INHERITED;
        if is_complete {
            grants.extend(&inherited.grants);
        }
        let complete_from = inherited.complete_from.filter(|_| is_complete);
        let failed_lease = inherited.failed_lease;
        let lost_until = inherited.lost_until;
        GrantHistory { grants, complete_from, failed_lease, lost_until }
    }
}
