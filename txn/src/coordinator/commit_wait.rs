//! Commit wait: optional strict serializability ([`super::StatementOptions::has_commit_wait`]).
//!
//! Clocks differ by up to the maximum offset. A transaction that begins on another gateway after a
//! commit was acknowledged may thus get an earlier timestamp if the two share no keys, and a third
//! may see only the second (a *causal reverse*). This is serializable, and linearizable per key,
//! but violates real-time order.
//!
//! - COMMIT-WAIT-1. A commit is acknowledged only after all clocks have passed its timestamp, so
//!   transactions that begin afterwards commit above it.
//! - COMMIT-WAIT-2. A read-only transaction also waits, unless none of the data it read was written
//!   within the last maximum offset. In that case all clocks have already passed the newest version
//!   that it saw, and its reads have not changed since.
//!
//! Locks are released before the wait.
//!
//! HAZARD: only transactions that use commit wait are ordered. Others may still appear reversed.

use std::time::Duration;

use kv::clock::Timestamp;
use kv::env::Env;
use kv::mutant::Mutant;

use super::{Isolation, TxnHandle};

impl TxnHandle {
    /// Returns the timestamp, if any, that all clocks must pass before a commit at `ts` is
    /// acknowledged. Call before the transaction ends.
    pub(super) async fn commit_wait_target(&mut self, ts: Timestamp) -> Option<Timestamp> {
        if !self.commit.waits || self.state.is_historical() {
            return None;
        }
        if self.has_writes() {
            return Some(ts);
        }
        if self.isolation != Isolation::Serializable || self.state.reads.is_empty() {
            return None;
        }
        let passed = self.sender.env.clock.passed_everywhere();
        if ts <= passed {
            return None;
        }
        let deadline = self.op_deadline();
        // If no read has changed since `passed`, every clock is beyond all that was seen
        // (COMMIT-WAIT-2).
        let is_old = Box::pin(self.refresh(passed, ts, deadline)).await.is_ok();
        (!is_old).then_some(ts)
    }
}

/// Returns when the clocks of all nodes show more than `ts`.
pub(super) async fn wait_until_passed(env: &Env, ts: Timestamp) {
    let clock = &env.clock;
    while !env.mutation(Mutant::ToldTooSoon) {
        let left = ts.wall_ms().saturating_sub(clock.passed_everywhere().wall_ms());
        if left == 0 {
            return;
        }
        clock.sleep(Duration::from_millis(left)).await;
    }
}
