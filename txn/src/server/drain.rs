//! Stores a range's locks before a lease transfer whose summary has no room for them.
//!
//! Their gateways need not know, because every release also removes a key's replicated locks. One that
//! overtakes this work leaves an orphan, which its first waiter removes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv::api::{Access, Urgency, WriteBatch};
use kv::ids::RangeId;
use kv::keys::successor;
use kv::range::descriptor::RangeDescriptor;
use kv::rpc::{RangeError, RangeErrorReason};
use smallvec::smallvec;

use super::evaluation::Effect;
use super::summary::LOCK_BYTES_MAX;
use super::{ServerState, refusal, refused};
use crate::concurrency::LatchSpan;
use crate::mvcc::lock;

/// The most locks in one command.
const BATCH_LOCKS: usize = 10_000;
/// The size at which a command takes no more locks.
const BATCH_BYTES: usize = 2 << 20;
/// Each pass also stores the locks that were granted during the previous one.
const MAX_PASSES: usize = 4;
/// The timeout of one command. The lock table's size bounds their number.
const BATCH_TIMEOUT: Duration = Duration::from_secs(5);

impl ServerState {
    /// Returns whether a request for many locks must store them, so that a drain can catch up.
    pub(super) fn is_storing_locks(&self) -> bool {
        self.env.clock.monotonic() < *self.stores_locks_until.lock().expect("lock poisoned")
    }

    /// Replicates a range's locks, unless they fit in a summary.
    pub(super) async fn store_excess_locks(
        self: &Arc<Self>,
        range: &RangeDescriptor,
    ) -> Result<(), RangeError> {
        for _ in 0..MAX_PASSES {
            if self.locks.prepare_transfer(&range.start, &range.end, LOCK_BYTES_MAX).is_some() {
                break;
            }
            let locks = self.locks.unreplicated_in(&range.start, &range.end);
            let mut done = 0;
            while done < locks.len() {
                let end = locks.len().min(done + BATCH_LOCKS);
                let until = self.env.clock.monotonic() + BATCH_TIMEOUT;
                *self.stores_locks_until.lock().expect("lock poisoned") = until;
                let stored = self.store_locks(range.id(), &locks[done..end]);
                let stored = self.env.clock.timeout(BATCH_TIMEOUT, stored).await;
                done +=
                    stored.ok_or_else(|| refusal(RangeErrorReason::Unavailable, "timed out"))??;
            }
        }
        Ok(())
    }

    /// Stores the first of some locks, given by ascending keys and owners, and returns their number.
    async fn store_locks(
        self: &Arc<Self>,
        range: RangeId,
        locks: &[(Bytes, Bytes)],
    ) -> Result<usize, RangeError> {
        let start = locks[0].0.clone();
        let end = successor(&locks[locks.len() - 1].0);
        let spans = [LatchSpan { start: start.clone(), end: end.clone(), write: true }];
        let latch = self.latch_in_time(&self.latches, &spans).await?;
        let span = (&start[..], &end[..]);
        let ts = self.env.clock.now();
        let access =
            Access { span, ts, oldest_read: None, min_write_ts: Some(ts), is_passive: false };
        let eval = self.ranges.begin(range, &access)?;
        let mut batch = WriteBatch::default();
        let mut effects = Vec::new();
        let mut done = 0;
        while done < locks.len() && batch.bytes() < BATCH_BYTES {
            let (key, id) = &locks[done];
            if let Some(held) = self.locks.unreplicated(key, id).filter(|it| !it.locks.is_empty()) {
                lock::put(&mut batch, key.clone(), &held);
                effects.push(Effect::Replicated { id: id.clone(), key: key.clone() });
            }
            done += 1;
        }
        if !batch.is_empty() {
            let order = (Urgency::Immediate, None);
            let callbacks = self.callbacks(&eval, &batch, order, effects.into(), smallvec![latch]);
            let ts = ts.max(eval.min_write_ts());
            self.ranges.propose(eval, batch, ts, callbacks).await.map_err(refused)?;
        }
        Ok(done)
    }
}
