//! Fences: a FOR UPDATE lock that protects the removal of a referenced key in place of an intent
//! (ISOLATION-5). The transaction can then still commit in one phase.
//!
//! - FENCE-1. A fence moves its transaction above all reads of the key, as a write would. A check
//!   for references at that timestamp sees or pushes everyone who has relied on the key.
//! - FENCE-2. A transaction that keeps a key without holding its lock is refused while another has
//!   it FOR UPDATE. Otherwise it enters the lock table's history, like a holder.
//! - FENCE-3. A fenced lock is written or taken again only if nobody has held or kept the key since
//!   the fence. A lock that was lost and granted again does not prove that.
//! - FENCE-4. A leaseholder's failure erases its history, so it must not have passed the lock on. A
//!   commit does not release the lock early. A new ID keeps it only if it was lost with the anchor's
//!   lease, before the gateway began to settle a commit.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::TxnHandle;
use super::async_locks::Grant;
use super::row_lock::Replication;
use super::sender::request;
use crate::api::{LockStrength, Refresh, RequestKind};

/// Each call searches the written rows, so a transaction with more of them writes intents.
const MAX_ROWS: usize = 256;

impl TxnHandle {
    /// False if [`TxnHandle::fence_removals`] is sure to ask for intents.
    pub(super) fn may_fence(&self) -> bool {
        !self.flushed
            && !self.locks.are_synchronous
            && self.replication() != Replication::Sync
            && self.erased.is_empty()
    }

    /// Fences the rows in `spans` that the transaction has written under FOR UPDATE locks. Returns
    /// false if they need intents instead.
    #[kv::boxed]
    pub async fn fence_removals(&mut self, spans: &[Range<Bytes>]) -> bool {
        self.try_fence(spans).await.is_some()
    }

    async fn try_fence(&mut self, spans: &[Range<Bytes>]) -> Option<()> {
        self.ensure_open().ok()?;
        let mut grants = self.locks_of_removals(spans)?;
        grants.retain(|grant| !self.locks.asynchronous.is_fenced(&grant.key));
        if grants.is_empty() {
            return Some(());
        }
        let deadline = self.op_deadline();
        let range = self.sender.lookup(&self.state.meta.anchor, deadline).await.ok()?;
        // Locks on another range would not survive a failover (FENCE-4).
        let first = self.locks.keys.keys().next()?;
        let last = self.locks.keys.keys().next_back()?;
        if !range.contains_key(first) || !range.contains_key(last) {
            return None;
        }
        let fence = |grant: &Grant| {
            request(RequestKind::Refresh(Refresh { sets_fence: true, ..grant.check(false) }))
        };
        let batch = Arc::new(self.state.fixed_batch(grants.iter().map(fence).collect()));
        // The intents will meet any error again.
        let answer = self.sender.send(range, batch, true, deadline).await.ok()?;
        if answer.response.error.is_some() {
            return None;
        }
        self.state.learn(&answer);
        for (grant, response) in grants.into_iter().zip(answer.response.responses) {
            if !response.skipped {
                self.locks.asynchronous.add(grant);
            }
        }
        self.start_replicator();
        Some(())
    }

    /// Returns the locks to fence, unless they cannot replace the intents.
    fn locks_of_removals(&self, spans: &[Range<Bytes>]) -> Option<Vec<Grant>> {
        if !self.may_fence() {
            return None;
        }
        let since = self.read_ts();
        let strength = LockStrength::Update;
        let mut grants = Vec::new();
        let rows =
            spans.iter().flat_map(|span| self.buffer.range(&span.start, &span.end, u32::MAX));
        for (at, (key, value)) in rows.enumerate() {
            let is_locked = self.locks.has(key, strength);
            if at == MAX_ROWS || value.is_none() && !is_locked {
                return None;
            }
            // An update under a weaker lock has kept its keys (ISOLATION-6).
            if is_locked {
                let (key, number) = (key.clone(), self.locks.number(key, strength));
                grants.push(Grant { key, number, strength, since, fenced_at: since.raw() });
            }
        }
        (!grants.is_empty()).then_some(grants)
    }
}
