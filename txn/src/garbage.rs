//! Schedules MVCC garbage collection on leaseholders.
//!
//! Old versions are kept for the GC age from the range's zone configuration
//! ([`crate::zone_config`]) or the node's default. Periodically:
//!
//! 1. Each gateway with a long-running transaction publishes its scope's oldest timestamp as a
//!    *protection*: an expiring entry in the system range. Jobs write their own, for the spans that
//!    they read ([`protect_spans`]).
//! 2. Each leaseholder finds its ranges with old versions and reads the protections. It raises
//!    their GC threshold to the GC age before now, but below the protections that overlap them, and
//!    then collects ([`Server::collect`]).
//! 3. It cleans up long-inactive intents and records, whose gateways are gone. A range without any
//!    is rechecked only after it applies new commands.
//!
//! - TXN-GARBAGE-1. The GC threshold is raised before collection, so reads that would miss data are
//!   refused (API-6, SQLSTATE 72000).
//! - TXN-GARBAGE-2. A protection exists before the threshold can reach it: it is written at a
//!   quarter of the GC age and read just before a threshold is raised. TXN-GARBAGE-1 holds even if
//!   that write fails.
//!
//! Cost: a pass reads a range's old versions, which lead to its deleted keys. That happens at most
//! eight times per GC age if they amount to an eighth of the range or of a segment, and otherwise once
//! every four GC ages. Only the first case and a rare pass ([`SCAN_BYTES`]) read all live keys. The span
//! of a range tombstone is collected in the first pass after its GC age.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join;
use kv::api::{HeldRange, Ranges};
use kv::clock::Timestamp;
use kv::env::Env;
use kv::ids::RangeId;
use kv::range::bootstrap::SYSTEM_PREFIX;

use crate::db::Db;
use crate::mvcc::erased_spans::erased_by;
use crate::protection::{GatewayProtections, Protection};
pub use crate::protection::{protect, protect_spans, release};
use crate::server::Server;

/// A range's live keys are all read once in four GC ages for each this many bytes of them. That finds
/// the deletions that have no older version, or whose pass was interrupted.
const SCAN_BYTES: u64 = 1 << 20;
/// The most such periods between two scans.
const SCAN_PERIODS_MAX: u64 = 64;

/// Garbage collection settings.
#[derive(Clone, Debug)]
pub struct GarbageConfig {
    /// How long old versions stay readable, unless a zone configuration overrides it.
    pub age: Duration,
    /// Inactivity after which a transaction's intents and record are cleaned up. Longer than
    /// `TXN_EXPIRY`.
    pub abandoned_after: Duration,
}

impl GarbageConfig {
    /// Returns the default settings with the given GC age.
    pub fn with_age(age: Duration) -> Self {
        GarbageConfig { age, abandoned_after: Duration::from_secs(60) }
    }
}

/// Returns the interval between passes: a small fraction of the shortest GC age.
fn interval(shortest: Duration) -> Duration {
    (shortest / 16).clamp(Duration::from_millis(500), Duration::from_secs(60))
}

impl Default for GarbageConfig {
    /// Four hours: a night's backup or a long report is over by then.
    fn default() -> Self {
        Self::with_age(Duration::from_secs(4 * 3_600))
    }
}

/// A node's garbage collector.
pub struct Collector {
    /// The node's environment.
    pub env: Env,
    /// The GC settings.
    pub config: GarbageConfig,
    /// The node's ranges.
    pub ranges: Arc<dyn Ranges>,
    /// The node's transaction server.
    pub server: Arc<Server>,
    /// The gateway whose transactions are protected.
    pub db: Db,
}

impl Collector {
    /// Collects for as long as the node lives.
    pub async fn run(self) {
        // A pass can outlast a protection, so it must not delay the renewal (TXN-GARBAGE-2).
        join(Box::pin(self.protect_loop()), Box::pin(self.collect_loop())).await;
    }

    fn shortest_age(&self) -> Duration {
        let age = self.config.age;
        self.ranges.zone_configs().map_or(age, |rules| rules.garbage_age_min(age))
    }

    /// Returns the GC age at the start of the system's keys. Notifications, at their end, have a shorter one.
    fn system_age(&self) -> Duration {
        let start = Bytes::from_static(&[SYSTEM_PREFIX]);
        let end = Bytes::from_static(&[SYSTEM_PREFIX, 0]);
        let age = self.config.age;
        self.ranges.zone_configs().map_or(age, |rules| rules.garbage_age(&start, &end, age))
    }

    async fn protect_loop(&self) {
        let mut protections = GatewayProtections::default();
        loop {
            self.env.clock.sleep(interval(self.shortest_age())).await;
            // A transaction may read the range with the shortest GC age.
            let age = self.shortest_age();
            let now = self.env.clock.now();
            let before = (now.saturating_sub(age / 4), now.saturating_sub(self.system_age() / 4));
            protections.update(&self.db, before, age / 4 + 2 * interval(age)).await;
        }
    }

    async fn collect_loop(&self) {
        // Ranges without intents or records, and their applied index when checked.
        let mut clean: BTreeMap<RangeId, u64> = BTreeMap::new();
        loop {
            self.env.clock.sleep(interval(self.shortest_age())).await;
            let now = self.env.clock.now();
            let rules = self.ranges.zone_configs();
            let held = self.ranges.held();
            let mut dirty = std::mem::take(&mut clean);
            for range in &held {
                let id = range.descriptor.id();
                let index = range.applied_index;
                if dirty.remove(&id) == Some(index) || self.clean_up(range, now).await {
                    clean.insert(id, index);
                }
            }
            // Without the zone configurations, the ranges' GC ages are unknown.
            let Some(rules) = rules else { continue };
            let age = |range: &HeldRange| {
                rules.garbage_age(&range.descriptor.start, &range.descriptor.end, self.config.age)
            };
            let due = |range: &HeldRange, protected: Option<Timestamp>| {
                let age = age(range);
                let last = protected.map(|ts| ts.prev().unwrap_or_default());
                let target = now.saturating_sub(age);
                let target = last.map_or(target, |last| last.min(target));
                let segment = rules.of(&range.descriptor.start).segment_bytes();
                due_pass(range, target, age, segment).map(|pass| (target, pass))
            };
            if held.iter().any(|range| due(range, None).is_some()) {
                // Collecting is unsafe without the protections.
                let Ok(protections) = Protection::load(&self.db, now).await else { continue };
                let own = Protection::of_running(&self.db);
                for range in &held {
                    let overlapping =
                        protections.iter().chain(&own).filter(|it| it.overlaps(&range.descriptor));
                    let protected = overlapping.map(|it| it.ts).min();
                    if let Some((target, pass)) = due(range, protected) {
                        self.collect(range, target, pass).await;
                    }
                }
            }
        }
    }

    async fn collect(&self, range: &HeldRange, target: Timestamp, pass: Pass) {
        let id = range.descriptor.id();
        if self.ranges.raise_gc_threshold(id, target).await.is_err() {
            // The lease has moved.
            return;
        }
        let mut freed = self.server.collect_erased(&range.descriptor).await;
        if let Ok(erased) = freed {
            let rest = match pass {
                Pass::Erased => Ok(0),
                Pass::History => self.server.collect_history(&range.descriptor).await,
                Pass::Whole => self.server.collect(&range.descriptor).await,
            };
            freed = rest.map(|bytes| erased + bytes);
        }
        match freed {
            Ok(0) => {}
            Ok(bytes) => tracing::info!(range = %id, bytes, "garbage was collected"),
            // The next pass starts over.
            Err(refusal) => tracing::debug!(range = %id, why = refusal.message, "not collected"),
        }
    }

    /// Cleans up abandoned transactions. Returns true if the range has no intents or records at
    /// all.
    async fn clean_up(&self, range: &HeldRange, now: Timestamp) -> bool {
        let before = now.saturating_sub(self.config.abandoned_after);
        // The next pass finds any leftovers.
        let resolved = self.server.resolve_abandoned(&range.descriptor, before).await;
        let Ok((records, has_none)) = self.server.old_records(&range.descriptor, before).await
        else {
            return false;
        };
        for (anchor, id, record) in records {
            self.db.clean_up(anchor, id, record).await;
        }
        has_none && resolved == Ok(true)
    }
}

/// Returns whether a range has a range tombstone that a threshold of `target` makes collectable.
fn has_erased(range: &HeldRange, target: Timestamp) -> bool {
    let entries = range.spans.overlapping(&range.descriptor.start, &range.descriptor.end);
    !erased_by(entries, target.max(range.gc_threshold)).is_empty()
}

/// What a pass reads of a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pass {
    /// The spans of its range tombstones.
    Erased,
    /// Also its history.
    History,
    Whole,
}

/// Returns the pass that is worth running up to `target`. `segment` is the size of a segment.
fn due_pass(range: &HeldRange, target: Timestamp, age: Duration, segment: u64) -> Option<Pass> {
    let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
    let from_ms = range.gc_threshold.wall_ms();
    let long_ms = age_ms.saturating_mul(4).max(1);
    let behind_ms = target.wall_ms().saturating_sub(from_ms);
    let has_garbage = range.size.history > 0 || !range.spans.is_empty();
    let is_much = range.size.history >= range.size.data / 8;
    let is_much_for_one = range.size.history.unsigned_abs() >= segment / 8;
    let pause_ms = if is_much || is_much_for_one { age_ms / 8 } else { long_ms };
    if !has_garbage || behind_ms <= pause_ms {
        return has_erased(range, target).then_some(Pass::Erased);
    }
    let periods = (range.size.data.unsigned_abs() / SCAN_BYTES).clamp(1, SCAN_PERIODS_MAX);
    // The ranges take turns.
    let scan = |ms: u64| (ms / long_ms + range.descriptor.range_id % periods) / periods;
    let is_scan_due = scan(from_ms) != scan(target.wall_ms());
    Some(if is_much || is_scan_due { Pass::Whole } else { Pass::History })
}

#[cfg(test)]
mod tests {
    use kv::range::size::Size;

    use super::*;

    #[test]
    fn a_busy_segment_of_a_large_range_is_collected_as_soon_as_a_range_of_its_own() {
        let at = |minutes: u64| Timestamp::ZERO.saturating_add(Duration::from_secs(60 * minutes));
        let pass = |history, from, to| {
            let range = HeldRange {
                descriptor: Arc::default(),
                gc_threshold: at(from),
                size: Size { data: 64_000, history, intents: 0 },
                spans: Arc::default(),
                applied_index: 0,
            };
            due_pass(&range, at(to), Duration::from_secs(3_600), 1_000)
        };
        assert_eq!([pass(200, 10, 17), pass(200, 10, 18)], [None, Some(Pass::History)]);
        assert_eq!([pass(100, 10, 250), pass(100, 10, 251)], [None, Some(Pass::Whole)]);
        assert_eq!([pass(200, 235, 243), pass(8_000, 10, 18)], [Some(Pass::Whole); 2]);
    }

    #[test]
    fn few_changes_seldom_cause_a_scan_of_a_large_range() {
        let at = |hours: u64| Timestamp::ZERO.saturating_add(Duration::from_secs(3_600 * hours));
        let passes = (0..1_024).map(|pass| {
            let range = HeldRange {
                descriptor: Arc::default(),
                gc_threshold: at(5 * pass),
                size: Size { data: 4 << 30, history: 100, intents: 0 },
                spans: Arc::default(),
                applied_index: 0,
            };
            due_pass(&range, at(5 * pass + 5), Duration::from_secs(3_600), 64 << 20).unwrap()
        });
        assert_eq!(passes.filter(|pass| *pass == Pass::Whole).count(), 20);
    }
}
