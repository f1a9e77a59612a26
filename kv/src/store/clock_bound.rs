//! A durable upper bound on time, for clocks that are behind after a restart.
//!
//! A lease that rests on support leaves no record of how far it has served. Each store therefore
//! keeps a timestamp a few seconds ahead of its clock, which the sync loop advances.
//!
//! - CLOCK-BOUND-1. A store supports no lease, its own included, for serving beyond its durable
//!   bound. If the bound falls behind, leases are extended in the log, which is durable too.
//! - CLOCK-BOUND-2. After a restart, the store takes no lease before the bound and passes the bound
//!   on with its votes (STORE-LIVENESS-5). Its transactions are uncertain up to the bound.
//! - CLOCK-BOUND-3. The bound advances only while a peer corroborates the clock. Otherwise one
//!   start with a clock in the future would keep the node from starting after the clock is
//!   corrected.
//!
//! The wait for the bound overlaps the wait for earlier support, which every restart in a cluster
//! has. A store that has never had a peer needs the bound only without a `clock::watermark`.

use std::time::Duration;

use bytes::Bytes;

use crate::clock::{Clock, Timestamp};
use crate::engine::{Engine, EngineBatch, EngineError, EngineSnapshot};
use crate::env::Env;
use crate::keys;
use crate::mutant::Mutant;
use crate::range::bootstrap::META_RANGE;
use crate::range::nodes::MembershipStatus;
use crate::store::StoreConfig;
use crate::store::shared::Shared;

const KEY: &[u8] = b"clock-bound";
const VERSION: u8 = 1;
/// The time that a sync may take before the bound shortens support.
const SYNC_ALLOWANCE: Duration = Duration::from_millis(500);
/// A store whose clock is further behind its bound refuses to start.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// A store whose clock is further behind its bound is not ready. An ordinary restart waits less.
const READY_WAIT_MAX: Duration = Duration::from_secs(3);

/// The clock is too far behind the stored bound to wait for it.
#[derive(Debug, thiserror::Error)]
#[error(
    "the clock is {} s behind the time up to which this store has served. Synchronize the clock \
     (NTP, chrony) and start the node again. If the clock is correct now, wait for that long",
    .0.as_secs()
)]
pub struct ClockBehind(Duration);

/// The bound of one store.
pub(crate) struct ClockBound {
    clock: Clock,
    /// How far ahead of the clock the bound is written.
    lead: Duration,
    /// The last value written, or zero.
    bound: Timestamp,
}

impl ClockBound {
    /// Reads the stored bound.
    pub(super) fn load(
        engine: &dyn Engine,
        clock: &Clock,
        config: &StoreConfig,
    ) -> Result<Self, EngineError> {
        let lead = config.support_duration + config.sync_interval + SYNC_ALLOWANCE;
        Ok(ClockBound { clock: clock.clone(), lead, bound: read(&*engine.snapshot())? })
    }

    /// Makes leases and reads respect the watermark, or else the stored bound (CLOCK-BOUND-2). The
    /// store's ranges must be open.
    pub(super) fn restore(&self, env: &Env, shared: &Shared) -> Result<(), ClockBehind> {
        if let Some(watermark) = self.clock.watermark().and_then(|found| found.inherited) {
            // In a copy of a running store, the watermark can be older than the other files.
            let used = watermark.max(self.bound.saturating_sub(self.lead));
            if !env.mutation(Mutant::WatermarkIgnored) {
                self.clock.forward(used);
            }
            // A node that joins now must find the earlier writes below the commit horizon.
            self.clock.note_write(used);
            let behind = self.clock.forwarded_lead();
            if behind > self.clock.max_offset() {
                tracing::warn!(
                    ?behind,
                    "the clock went back: timestamps continue from the last one"
                );
            }
            return Ok(());
        }
        if self.bound == Timestamp::ZERO {
            return Ok(());
        }
        // A write can have been one offset ahead of the clock. See `store::horizon` for the second.
        let margin = self.clock.now().saturating_add(2 * self.clock.max_offset());
        // Without peers, the bound has always advanced (CLOCK-BOUND-3), and no other clock has led
        // a write.
        let is_alone = self.clock.watermark().is_some();
        self.clock.set_restart_bound(if is_alone { self.bound } else { self.bound.max(margin) });
        let behind = remaining_wait(&self.clock);
        if behind <= self.lead + self.clock.max_offset() {
            return Ok(());
        }
        if is_only_node(shared) {
            // No other clock has to agree, so waiting is unnecessary.
            tracing::warn!(
                ?behind,
                "the clock went back: timestamps continue from the stored bound"
            );
            let table = shared.table();
            let lease_ends = table.iter().map(|(_, range)| range.lease_end());
            self.clock.forward(lease_ends.fold(self.bound, Timestamp::max));
        } else if behind > WAIT_MAX {
            return Err(ClockBehind(behind));
        } else {
            tracing::warn!(?behind, "the clock went back: leases wait until it has caught up");
        }
        Ok(())
    }

    /// Writes a later bound if CLOCK-BOUND-3 allows it. The engine's next sync makes it durable.
    pub(super) fn advance(
        &mut self,
        engine: &dyn Engine,
        shared: &Shared,
    ) -> Result<(), EngineError> {
        let next = self.clock.now().saturating_add(self.lead);
        if next <= self.bound || !(self.clock.is_corroborated() || is_only_node(shared)) {
            return Ok(());
        }
        self.bound = next;
        let mut batch = EngineBatch::default();
        write(&mut batch, next);
        engine.apply(batch)
    }

    /// Limits support to the last bound written, which must be durable (CLOCK-BOUND-1).
    pub(super) fn limit_support(&self, shared: &Shared) {
        // A lease serves no timestamp in its last maximum offset.
        shared.supports().set_limit(self.bound.saturating_add(self.clock.max_offset()));
    }
}

/// Returns the stored bound, or zero.
pub(super) fn read(view: &dyn EngineSnapshot) -> Result<Timestamp, EngineError> {
    let bound = match view.get(&keys::store_key(KEY))?.as_deref() {
        None => Some(0),
        Some([VERSION, raw @ ..]) => raw.try_into().ok().map(u64::from_be_bytes),
        Some(_) => None,
    };
    let bound = bound.ok_or_else(|| EngineError::Corrupt("undecodable clock bound".into()))?;
    Ok(Timestamp::from_raw(bound))
}

pub(super) fn write(batch: &mut EngineBatch, bound: Timestamp) {
    let value = [&[VERSION][..], &bound.raw().to_be_bytes()].concat();
    batch.put(keys::store_key(KEY), Bytes::from(value));
}

/// Explains why the node is not ready, if it is waiting for its clock.
pub(super) fn unavailable_reason(clock: &Clock) -> Option<String> {
    let wait = Some(remaining_wait(clock)).filter(|wait| *wait > READY_WAIT_MAX)?.as_secs();
    Some(format!("the clock went back across a restart: waiting {wait} s for it to catch up"))
}

fn remaining_wait(clock: &Clock) -> Duration {
    Duration::from_millis(clock.restart_bound().wall_ms().saturating_sub(clock.now().wall_ms()))
}

/// Returns whether the store knows of another node, present or removed.
pub(super) fn has_had_peer(shared: &Shared) -> bool {
    shared.nodes().iter().count() > 1 || !is_only_node(shared)
}

fn is_only_node(shared: &Shared) -> bool {
    let nodes = shared.nodes();
    nodes.iter().filter(|node| node.membership_status() != MembershipStatus::Removed).count() <= 1
        && shared.published(META_RANGE).is_some_and(|meta| meta.descriptor.replicas.len() == 1)
}
