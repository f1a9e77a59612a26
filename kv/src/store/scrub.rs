//! The scrub: verifies each file, and compares the replicas of each range that is leased here.
//!
//! A round visits the tables from the newest to the oldest, the other files that a start needs, and
//! then the ranges by ID, one segment at a time. Files that appear meanwhile were written from
//! verified blocks or from memory. The steps are spread over half of the period, and the position
//! is stored after each, so restarts do not starve the end of a round. A range whose lease moves
//! may wait for the next round.
//!
//! `meridian node check` runs a separate round on each node, without pauses. It repeats the
//! comparison for the keys that no node has covered ([`uncovered`]).

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;

use crate::engine::{Engine, EngineBatch, EngineError, FileChoice};
use crate::ids::RangeId;
use crate::keys;
use crate::log::{LogCheck, RaftLog};
use crate::range::bootstrap::{KEYSPACE_END, META_PREFIX};
use crate::range::descriptor::RangeDescriptor;
use crate::rpc::{CheckResult, CheckScope, CheckStatus, KeySpan};
use crate::store::consistency::Comparison;
use crate::store::damage::damaged_ranges;
use crate::store::fail_stop::FailStopEngine;
use crate::store::handle::StoreHandle;
use crate::store::log_repair;
use crate::store::shared::{SpanSet, StopOnPanic};

const KEY: &[u8] = b"scrub";
const VERSION: u8 = 1;
/// Maximum delay between looks at the schedule.
const LOOK: Duration = Duration::from_secs(10);
/// Shortest time between two steps, however many there are.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// The most bytes that a round reads per second, on average.
const RATE_MAX: u64 = 32 << 20;

/// The time over which a round that reads `bytes` is spread. A large store exceeds the period.
fn round(period: Duration, bytes: u64) -> Duration {
    (period / 2).max(Duration::from_secs(bytes / RATE_MAX))
}

/// The stored progress. Times are Unix milliseconds.
#[derive(Clone, PartialEq, Message)]
struct Position {
    /// When the current or last round began.
    #[prost(uint64, tag = "1")]
    began_ms: u64,
    /// When the last step ran.
    #[prost(uint64, tag = "2")]
    stepped_ms: u64,
    /// When the last round ended, or else when the first began.
    #[prost(uint64, tag = "3")]
    completed_ms: u64,
    /// The files from this number on are done.
    #[prost(uint64, tag = "4")]
    file: u64,
    /// The ranges through this ID are done. `u64::MAX` between rounds.
    #[prost(uint64, tag = "5")]
    range: u64,
    /// If present, that last range is done only up to this key.
    #[prost(bytes = "bytes", optional, tag = "6")]
    resume: Option<Bytes>,
}

impl Position {
    fn begin(now_ms: u64, completed_ms: u64) -> Position {
        Position {
            began_ms: now_ms,
            stepped_ms: now_ms,
            completed_ms,
            file: u64::MAX,
            range: 0,
            resume: None,
        }
    }

    fn is_over(&self) -> bool {
        self.range == u64::MAX
    }
}

/// The scrub of one store.
pub(super) struct Scrubber {
    store: StoreHandle,
    engine: Arc<FailStopEngine>,
    log: Arc<dyn RaftLog>,
    /// The period, unless a setting overrides it.
    period: Duration,
    position: Position,
}

impl Scrubber {
    /// Loads the stored position.
    pub(super) fn open(
        store: StoreHandle,
        engine: Arc<FailStopEngine>,
        log: Arc<dyn RaftLog>,
        period: Duration,
    ) -> Result<Scrubber, EngineError> {
        let stored = engine.snapshot().get(&keys::store_key(KEY))?;
        let decode = |value: Bytes| Position::decode(value.strip_prefix(&[VERSION])?).ok();
        let now_ms = store.clock().now_us() / 1_000;
        let position = stored.and_then(decode).unwrap_or_else(|| Position::begin(now_ms, now_ms));
        store.shared.scrub.completed_ms.store(position.completed_ms, Ordering::Relaxed);
        Ok(Scrubber { store, engine, log, period, position })
    }

    /// Runs until the store stops.
    pub(super) async fn run(mut self) {
        let (shared, clock) = (self.store.shared(), self.store.clock().clone());
        let _stop = StopOnPanic { shared: shared.clone(), what: "scrub" };
        let mut result = self.save();
        while result.is_ok() && shared.failure.get().is_none() {
            shared.views().forget_old(clock.monotonic());
            if shared.scrub.is_log_suspect.swap(false, Ordering::Relaxed) {
                self.check_other_files().await;
            }
            let requested = {
                let mut requested = shared.scrub.requested();
                requested.is_running = requested.pending.is_some();
                requested.pending.take()
            };
            if let Some(scope) = requested {
                result = self.check_now(&scope).await;
                continue;
            }
            let wait = self.wait();
            if wait.is_zero() {
                result = self.step().await;
            }
            clock.timeout(wait.clamp(PAUSE_MIN, LOOK), shared.scrub.due.notified()).await;
        }
    }

    fn now_ms(&self) -> u64 {
        self.store.clock().now_us() / 1_000
    }

    /// The time until the next step.
    fn wait(&self) -> Duration {
        let period = self.store.shared.overrides().check_interval.unwrap_or(self.period);
        if period.is_zero() {
            return Duration::MAX;
        }
        let leases = self.store.shared.table().leases_of(self.store.holder);
        let segment_bytes = self.store.shared.default_zone_config().segment_bytes();
        let held = self.store.shared.table().bytes();
        let files = self.engine.stats();
        let steps = files.tables + leases + held / segment_bytes.max(1) + 1;
        let steps = u32::try_from(steps).unwrap_or(u32::MAX);
        let (since_ms, pause) = match self.position.is_over() {
            true => (self.position.began_ms, period),
            false => (self.position.stepped_ms, round(period, files.table_bytes + held) / steps),
        };
        // A time in the future means that the clock has gone back.
        let elapsed = self.now_ms().checked_sub(since_ms).map_or(pause, Duration::from_millis);
        pause.saturating_sub(elapsed)
    }

    /// Checks the next file or segment. An error has stopped the store.
    async fn step(&mut self) -> Result<(), EngineError> {
        if self.position.is_over() {
            self.position = Position::begin(self.now_ms(), self.position.completed_ms);
        }
        let file = self.engine.check(FileChoice::Below(self.position.file))?;
        let next = file.as_ref().map_or(0, |file| file.number);
        if std::mem::replace(&mut self.position.file, next) != 0 && next == 0 {
            self.check_other_files().await;
        }
        if file.is_none() {
            let held = self.store.held_ranges();
            let next = held.iter().map(RangeDescriptor::id).find(|id| id.0 > self.position.range);
            let from = self.position.resume.take();
            let next = if from.is_some() { Some(RangeId(self.position.range)) } else { next };
            match next {
                Some(range) => {
                    let compared = self.compare(range, Some(from.unwrap_or_default())).await;
                    self.position.resume = compared.resume;
                }
                None => self.complete(),
            }
            self.position.range = next.map_or(u64::MAX, |range| range.0);
        }
        self.position.stepped_ms = self.now_ms();
        self.save()
    }

    /// Checks and repairs the Raft log and the node's own files.
    async fn check_other_files(&self) -> LogCheck {
        let shared = &self.store.shared;
        if let Some((what, is_repaired)) = shared.scrub.node_files.get().and_then(|check| check()) {
            shared.damage.note(what);
            shared.damage.repaired.fetch_add(is_repaired.into(), Ordering::Relaxed);
        }
        // An error has stopped the store, and with it the scrub.
        log_repair::check(&self.store, &*self.log).await.unwrap_or_default()
    }

    fn complete(&mut self) {
        self.position.completed_ms = self.now_ms();
        self.store.shared.scrub.completed_ms.store(self.position.completed_ms, Ordering::Relaxed);
        tracing::info!("the check of all files and leased ranges has ended");
    }

    fn save(&self) -> Result<(), EngineError> {
        let mut batch = EngineBatch::default();
        let value = [vec![VERSION], self.position.encode_to_vec()].concat();
        batch.put(keys::store_key(KEY), value.into());
        self.engine.apply(batch)
    }

    /// Compares a range's replicas.
    async fn compare(&self, range: RangeId, from: Option<Bytes>) -> Comparison {
        let comparison = self.store.check_part(range, from).await;
        comparison
            .inspect_err(|why| tracing::debug!(%range, %why, "comparison skipped"))
            .unwrap_or_default()
    }

    /// Runs a requested check, and publishes its result.
    async fn check_now(&mut self, scope: &CheckScope) -> Result<(), EngineError> {
        let shared = self.store.shared();
        shared.damage.take_findings();
        let mut result = CheckResult::default();
        let mut below = u64::MAX;
        while scope.only.is_empty()
            && let Some(file) = self.engine.check(FileChoice::Below(below))?
        {
            (result.files, result.bytes) = (result.files + 1, result.bytes + file.bytes);
            below = file.number;
            self.store.env.tasks.give_way().await;
        }
        if scope.only.is_empty() {
            let log = self.check_other_files().await;
            (result.files, result.bytes) = (result.files + log.files, result.bytes + log.bytes);
        }
        if !scope.accepted.is_empty() {
            self.store.accept_loss(&scope.accepted).await?;
        }
        let only: SpanSet = scope.only.iter().map(Range::from).collect();
        let mut compared = SpanSet::default();
        for range in self.store.held_ranges() {
            if (only.is_empty() || !only.overlapping(&range.start, &range.end).is_empty())
                && let Some(keys) = self.compare(range.id(), None).await.covered
            {
                result.ranges += 1;
                compared.insert(keys);
            }
        }
        result.compared = compared.spans().iter().map(KeySpan::from).collect();
        result.damaged = damaged_ranges(&shared).iter().map(|range| range.0).collect();
        result.lost = self.store.irreparable();
        result.findings = shared.damage.take_findings();
        shared.scrub.requested().result = Some(result);
        if scope.only.is_empty() {
            self.complete();
        }
        self.save()
    }
}

impl StoreHandle {
    /// Adds the node's own files to the scrub. `check` repairs them, and returns the damage that it
    /// found and whether the repair succeeded.
    pub fn scrub_with(&self, check: impl Fn() -> Option<(String, bool)> + Send + Sync + 'static) {
        self.shared.scrub.node_files.get_or_init(|| Box::new(check));
    }

    /// Starts a check, after any that is running, or else reports on the last one.
    pub(crate) fn request_check(&self, start: Option<CheckScope>) -> CheckStatus {
        let mut requested = self.shared.scrub.requested();
        if let Some(mut scope) = start {
            // Two operators get a check that covers both requests.
            match requested.pending.take() {
                Some(other) if other != scope => scope.only.clear(),
                _ => {}
            }
            requested.pending = Some(scope);
            self.shared.scrub.due.notify_one();
        }
        let is_running = requested.is_running || requested.pending.is_some();
        CheckStatus { is_running, result: requested.result.clone().filter(|_| !is_running) }
    }
}

/// Returns the keys that none of the results has compared.
pub fn uncovered<'r>(results: impl Iterator<Item = &'r CheckResult>) -> Vec<KeySpan> {
    let all = Bytes::from_static(&[META_PREFIX])..Bytes::from_static(KEYSPACE_END);
    let mut left = SpanSet::from_iter([all]);
    results.flat_map(|result| &result.compared).for_each(|span| left.remove(&span.into()));
    left.spans().iter().map(KeySpan::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_store_lengthens_the_round() {
        let hours = |bytes| round(Duration::from_secs(24 * 3_600), bytes).as_secs() / 3_600;
        assert_eq!([0, 1 << 40, 4 << 40].map(hours), [12, 12, 36]);
    }
}
