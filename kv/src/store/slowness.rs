//! Decides whether this node is slow, compared with the nodes that share its ranges.
//!
//! A round of one second measures four delays. The node's *slowness* is the largest, in percent of
//! that resource's limit.
//!
//! | Resource | Delay |
//! |---|---|
//! | CPU | How late a timer fires that statements do not delay |
//! | Disk | The mean sync of the log, or else the last sync of the engine |
//! | Network | The shortest round trip within the region, among at least two neighbours |
//! | Compaction | The depth or the duration of the engine's backlog (PACING-3) |
//!
//! - SLOWNESS-1. A node becomes slow only if it exceeds a limit, and a majority of itself and its
//!   neighbours is [`FACTOR`] times as fast. No node is slow if most are overloaded or down.
//! - SLOWNESS-2. A node judges itself by its second-best recent round, and tells others its worst.
//!   One stall therefore counts for nothing, and a common overload cannot reach a node's own
//!   figure before it reaches those of its neighbours.
//! - SLOWNESS-3. A node recovers after it has been well for a while. That time doubles with each
//!   relapse, because a node may be slow only while it has leases.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::engine::Engine;
use crate::env::Env;
use crate::store::pacing::Backlog;
use crate::store::shared::{Shared, SharedRef, Speed};

const CPU_LIMIT: Duration = Duration::from_millis(25);
const DISK_LIMIT: Duration = Duration::from_millis(100);
const NETWORK_LIMIT: Duration = Duration::from_millis(100);
/// The slowness of a resource at its limit.
const AT_LIMIT: u32 = 100;
/// See SLOWNESS-1.
const FACTOR: u32 = 4;
const ROUND: Duration = Duration::from_secs(1);
/// The rounds that count as recent.
const ROUNDS: usize = 5;
/// The timer's intervals. They vary, or they could match the period of a CPU quota.
const TIMERS_MS: [u64; 5] = [70, 130, 90, 150, 60];
/// The shortest and the longest time of SLOWNESS-3.
const RECOVERY: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(320));
/// A later relapse starts again with the shortest time.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(600);

/// The slowness of each resource in one round.
#[derive(Clone, Copy, Debug, Default)]
struct Round {
    cpu: u32,
    disk: u32,
    network: u32,
    compaction: u32,
}

impl Round {
    fn worst(self) -> (u32, &'static str) {
        let Round { cpu, disk, network, compaction } = self;
        [(cpu, "CPU"), (disk, "disk"), (network, "network"), (compaction, "compaction")]
            .into_iter()
            .max()
            .unwrap_or_default()
    }
}

fn percent(delay: Duration, limit: Duration) -> u32 {
    (delay.div_duration_f64(limit) * f64::from(AT_LIMIT)) as u32
}

#[derive(Default)]
struct Detector {
    rounds: VecDeque<Round>,
    slow: Option<&'static str>,
    /// When the node last looked slow, while it counted as slow.
    last_slow: Duration,
    /// See SLOWNESS-3.
    recovery: Duration,
}

impl Detector {
    /// Records a round. One that a stall has stretched counts twice, so two such rounds suffice.
    fn record(&mut self, round: Round, length: Duration) {
        self.rounds.extend(std::iter::repeat_n(round, if length < 2 * ROUND { 1 } else { 2 }));
        self.rounds.drain(..self.rounds.len().saturating_sub(ROUNDS));
    }

    /// Judges the node. `peers` has the slowness of those `neighbours` that answer.
    fn judge(&mut self, now: Duration, peers: &[u32], neighbours: usize) -> Speed {
        let mut sorted: Vec<_> = self.rounds.iter().map(|round| round.worst()).collect();
        sorted.sort_unstable();
        let faster = |limit: u32| peers.iter().filter(|peer| **peer <= limit).count();
        if self.slow.is_some() {
            let median = sorted[ROUNDS / 2].0;
            if median >= AT_LIMIT / 2 && faster(median / 2) > 0 {
                self.last_slow = now;
            } else if now >= self.last_slow + self.recovery {
                self.slow = None;
            }
        } else if let Some(&(own, resource)) = sorted.get(1).filter(|_| sorted.len() == ROUNDS)
            && own >= AT_LIMIT
            && faster(own / FACTOR) * 2 > neighbours + 1
        {
            let is_relapse = now < self.last_slow + self.recovery + FORGOTTEN_AFTER;
            let doubled = if is_relapse { self.recovery * 2 } else { Duration::ZERO };
            self.recovery = doubled.clamp(RECOVERY.0, RECOVERY.1);
            self.slow = Some(resource);
            self.last_slow = now;
        }
        Speed {
            slowness: sorted.last().map_or(0, |(slowness, _)| *slowness),
            is_starved: self.rounds.iter().any(|round| round.cpu >= AT_LIMIT),
            slow: self.slow,
        }
    }
}

/// The measurements of the current round.
struct Meter {
    began: Duration,
    timers: u32,
    lateness: Duration,
    /// The log's totals when the round began.
    syncs: u64,
    sync_micros: u64,
}

impl Meter {
    fn begin(shared: &Shared, began: Duration) -> Meter {
        let log = &shared.log_counters;
        Meter {
            began,
            timers: 0,
            lateness: Duration::ZERO,
            syncs: log.syncs.load(Ordering::Relaxed),
            sync_micros: log.sync_micros.load(Ordering::Relaxed),
        }
    }

    /// Returns the round that ends where `next` begins. `backlog` is a multiple of its limit.
    fn end(&self, next: &Meter, env: &Env, shared: &Shared, backlog: f64) -> Round {
        let sync = (next.sync_micros - self.sync_micros).checked_div(next.syncs - self.syncs);
        let sync = sync.unwrap_or(shared.health.engine_sync_micros.load(Ordering::Relaxed));
        Round {
            cpu: percent(self.lateness / self.timers.max(1), CPU_LIMIT),
            disk: percent(Duration::from_micros(sync), DISK_LIMIT),
            network: percent(network_delay(env, shared), NETWORK_LIMIT),
            compaction: (backlog * f64::from(AT_LIMIT)) as u32,
        }
    }
}

fn network_delay(env: &Env, shared: &Shared) -> Duration {
    // One link does not tell which end is slow, unless this end already is.
    let links_min = if shared.is_slow() { 1 } else { 2 };
    let peers = shared.health.peers();
    let near =
        peers.iter().filter(|(id, it)| !it.report.is_starved && !env.regions.is_remote(**id));
    let round_trips: Vec<Duration> = near.map(|(_, peer)| peer.round_trip).collect();
    let shortest = round_trips.iter().min().filter(|_| round_trips.len() >= links_min);
    shortest.copied().unwrap_or_default()
}

/// Measures and judges this node until the store stops.
pub(super) async fn slowness_loop(env: Env, engine: Arc<dyn Engine>, shared: SharedRef) {
    let mut detector = Detector::default();
    let mut backlog = Backlog::default();
    let mut meter = Meter::begin(&shared, env.clock.monotonic());
    for timer in TIMERS_MS.map(Duration::from_millis).into_iter().cycle() {
        if shared.failure.get().is_some() {
            return;
        }
        let neighbours = shared.supports().neighbours().len();
        if neighbours < 2 {
            // No majority can do without this node.
            detector = Detector::default();
            backlog = Backlog::default();
            publish(&shared, Speed::default());
            env.clock.pace(ROUND).await;
            meter = Meter::begin(&shared, env.clock.monotonic());
            continue;
        }
        let due = env.clock.monotonic() + timer;
        env.clock.sleep(timer).await;
        let now = env.clock.monotonic();
        meter.timers += 1;
        meter.lateness += now.saturating_sub(due);
        if now >= meter.began + ROUND {
            let next = Meter::begin(&shared, now);
            let length = now - meter.began;
            let behind = backlog.record(engine.write_rate(), length);
            detector.record(meter.end(&next, &env, &shared, behind), length);
            meter = next;
        }
        // After a long stall, the neighbours answer again only some timers later.
        let peers: Vec<u32> = shared.health.peers().values().map(|it| it.report.slowness).collect();
        publish(&shared, detector.judge(now, &peers, neighbours));
    }
}

fn publish(shared: &Shared, speed: Speed) {
    let before = std::mem::replace(&mut *shared.health.speed(), speed);
    match (before.slow, speed.slow) {
        (None, Some(resource)) => {
            tracing::warn!(resource, "this node is slow: its leases move to other nodes");
            shared.health.fell_sick.notify_one();
        }
        (Some(_), None) => tracing::info!("this node is no longer slow"),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One of three nodes, judged once a second.
    #[derive(Default)]
    struct Judged(Detector, Duration);

    impl Judged {
        /// Returns the number of these rounds after which the node counts as slow.
        fn slow_rounds(&mut self, rounds: usize, cpu: u32, peers: &[u32]) -> usize {
            let round = |_: &usize| {
                self.1 += ROUND;
                self.0.record(Round { cpu, ..Round::default() }, ROUND);
                self.0.judge(self.1, peers, 2).slow.is_some()
            };
            (0..rounds).filter(round).count()
        }

        fn healthy() -> Judged {
            let mut node = Judged::default();
            assert_eq!(node.slow_rounds(10, 0, &[0, 0]), 0);
            node
        }
    }

    #[test]
    fn only_a_lasting_delay_beside_a_fast_majority_is_slowness() {
        let slow_rounds = |rounds, cpu, peers| Judged::healthy().slow_rounds(rounds, cpu, peers);
        assert_eq!(slow_rounds(4, 400, &[100, 0]), 1);
        assert_eq!(slow_rounds(3, 9_000, &[0, 0]), 0, "brief");
        assert_eq!(slow_rounds(20, 99, &[0, 0]), 0, "below the limit");
        assert_eq!(slow_rounds(20, 400, &[101, 0]), 0, "a majority is slow");
        assert_eq!(slow_rounds(20, 400, &[0]), 0, "a neighbour is down");
    }

    #[test]
    fn one_long_stall_is_not_slowness_and_two_are() {
        let Judged(mut detector, now) = Judged::healthy();
        for expected in [None, Some("CPU")] {
            detector.record(Round { cpu: 9_000, ..Round::default() }, 60 * ROUND);
            let speed = detector.judge(now, &[0, 0], 2);
            assert_eq!(speed, Speed { slowness: 9_000, is_starved: true, slow: expected });
        }
    }

    #[test]
    fn recovery_takes_longer_after_each_relapse() {
        let mut node = Judged::healthy();
        let recoveries = [60, 60, 700, 60].map(|rounds| {
            node.slow_rounds(5, 400, &[0, 0]);
            node.slow_rounds(rounds, 0, &[0, 0])
        });
        assert_eq!(recoveries, [11, 21, 41, 11]);
    }

    #[test]
    fn a_slow_node_stays_slow_until_all_are() {
        let mut node = Judged::healthy();
        node.slow_rounds(5, 400, &[0, 0]);
        assert_eq!(node.slow_rounds(30, 400, &[400, 0]), 30);
        assert_eq!(node.slow_rounds(30, 400, &[400, 400]), 9);
    }
}
