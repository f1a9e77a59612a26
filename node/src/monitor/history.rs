//! A node's recent measurements, in bounded rings in memory.

use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

use kv::ids::RangeId;
use kv::store::{StoreHandle, stats};
use serde_json::Value;
use sql::monitoring::{BUCKET_MICROS, Histogram};
use sql::session::SqlEngine;

use super::usage;

/// Seconds between samples.
pub(super) const SAMPLE_SECONDS: u64 = 2;
/// Seconds for which samples are kept.
pub(super) const KEPT_SECONDS: u64 = 3_600;
/// The most points in a series.
const POINTS: u64 = 150;
/// Seconds over which a node's load is averaged, so that a short burst does not count as imbalance.
const LOAD_SECONDS: u64 = 30;
/// Seconds in a column of the heat map.
pub(crate) const HEAT_SECONDS: u64 = 10;
/// Columns in the heat map.
pub(crate) const HEAT_COLUMNS: usize = 90;

/// Counters and gauges at one time.
pub(super) struct Sample {
    /// Unix seconds, a multiple of [`SAMPLE_SECONDS`].
    time: u64,
    at: Instant,
    statements: Histogram,
    commits: u64,
    retries: u64,
    errors: u64,
    sessions: u64,
    /// Requests that the node has served as leaseholder. [`History::record`] sets it.
    requests: u64,
    store: stats::Totals,
    cpu_seconds: Option<f64>,
    memory: Option<u64>,
}

impl Sample {
    pub(super) fn take(time: u64, store: &StoreHandle, engine: &SqlEngine) -> Sample {
        let sql = engine.monitor.metrics();
        let sum = |values: &[(&str, u64)]| values.iter().map(|(_, count)| count).sum::<u64>();
        let mut statements = Histogram::default();
        for (_, kind) in &sql.statements {
            statements.buckets.iter_mut().zip(kind.buckets).for_each(|(all, one)| *all += one);
        }
        Sample {
            time,
            at: Instant::now(),
            statements,
            commits: sql.commits,
            retries: sum(&sql.retries) + sum(&sql.conflicts),
            errors: sum(&sql.errors),
            sessions: sum(&sql.sessions),
            requests: 0,
            store: stats::totals(store),
            cpu_seconds: usage::cpu_seconds(),
            memory: usage::resident_bytes(),
        }
    }

    /// Returns the gauges, and the rates since an earlier sample.
    fn since(&self, before: &Sample) -> Value {
        let seconds = (self.at - before.at).as_secs_f64();
        let growth = |of: fn(&Sample) -> u64| of(self).saturating_sub(of(before)) as f64;
        let rate = |of: fn(&Sample) -> u64| Some(growth(of) / seconds);
        let pairs = self.statements.buckets.iter().zip(before.statements.buckets);
        let latencies: Vec<u64> = pairs.map(|(new, old)| new.saturating_sub(old)).collect();
        let sync_micros = growth(|s| s.store.log_sync_micros) / growth(|s| s.store.log_syncs);
        let values = [
            ("time", Some(self.time as f64)),
            ("statements", rate(|s| s.statements.count())),
            ("p50", quantile(&latencies, 0.5)),
            ("p99", quantile(&latencies, 0.99)),
            ("requests", rate(|s| s.requests)),
            ("commits", rate(|s| s.commits)),
            ("retries", rate(|s| s.retries)),
            ("errors", rate(|s| s.errors)),
            ("sessions", Some(self.sessions as f64)),
            (
                "cpu",
                self.cpu_seconds.zip(before.cpu_seconds).map(|(new, old)| (new - old) / seconds),
            ),
            ("memory", self.memory.map(|bytes| bytes as f64)),
            ("leases", Some(self.store.leases as f64)),
            ("bytes", Some(self.store.bytes as f64)),
            ("logSync", Some(sync_micros / 1e6)),
        ];
        // Rounding shortens the JSON. An undefined ratio becomes null.
        let round = |value: f64| (value * 1e6).round() / 1e6;
        values.into_iter().map(|(name, value)| (name, value.map(round))).collect()
    }
}

/// Estimates a quantile in seconds by linear interpolation within its bucket.
fn quantile(buckets: &[u64], fraction: f64) -> Option<f64> {
    let mut rank = buckets.iter().sum::<u64>() as f64 * fraction;
    let mut lower = 0.0;
    for (index, count) in buckets.iter().map(|count| *count as f64).enumerate() {
        let upper = BUCKET_MICROS.get(index).map_or(lower, |micros| *micros as f64 / 1e6);
        if count > 0.0 && rank <= count {
            return Some(lower + (upper - lower) * rank / count);
        }
        (rank, lower) = (rank - count, upper);
    }
    None
}

/// The requests that a node served in one period.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct HeatColumn {
    /// The period's end in Unix seconds, a multiple of [`HEAT_SECONDS`].
    #[prost(uint64, tag = "1")]
    pub(crate) time: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) requests: u64,
    /// A uniform sample of the requests' first keys.
    #[prost(bytes = "vec", repeated, tag = "3")]
    pub(crate) keys: Vec<Vec<u8>>,
}

#[derive(Default)]
pub(super) struct History {
    samples: VecDeque<Sample>,
    pub(super) heat: VecDeque<HeatColumn>,
    /// Each replica's requests in total, and during the latest column.
    requests: BTreeMap<RangeId, (u64, u64)>,
    /// Each replica's requests at the latest sample, by range.
    counted: Vec<(RangeId, u64)>,
}

/// Returns the seconds between the points of a series that covers `seconds`.
pub(super) fn step_of(seconds: u64) -> u64 {
    seconds.clamp(SAMPLE_SECONDS, KEPT_SECONDS).div_ceil(POINTS).next_multiple_of(SAMPLE_SECONDS)
}

/// Returns the requests between two readings of the replicas' counters. A plain sum of the counters
/// would fall whenever a replica leaves.
fn served_between(before: &[(RangeId, u64)], after: &[(RangeId, u64)]) -> u64 {
    let growth = |(range, total): &(RangeId, u64)| {
        let earlier = before.binary_search_by_key(range, |(id, _)| *id).map(|at| before[at].1);
        // A replica that was removed and added again counts from zero.
        total.checked_sub(earlier.unwrap_or(0)).unwrap_or(*total)
    };
    after.iter().map(growth).sum()
}

impl History {
    pub(super) fn record(&mut self, mut sample: Sample, store: &StoreHandle) {
        let mut counted = stats::traffic(store);
        counted.sort_unstable();
        let earlier = self.samples.back().map_or(0, |last| last.requests);
        sample.requests = earlier + served_between(&self.counted, &counted);
        self.counted = counted;
        let time = sample.time - sample.time % HEAT_SECONDS;
        if self.samples.len() as u64 > KEPT_SECONDS / SAMPLE_SECONDS {
            self.samples.pop_front();
        }
        self.samples.push_back(sample);
        if self.heat.back().is_some_and(|column| column.time == time) {
            return;
        }
        if self.heat.len() == HEAT_COLUMNS {
            self.heat.pop_front();
        }
        let (requests, keys) = stats::take_key_sample(store);
        self.heat.push_back(HeatColumn { time, requests, keys });
        let updated = self.counted.iter().map(|&(range, total)| {
            let before = self.requests.get(&range).map_or(0, |(total, _)| *total);
            (range, (total, total.saturating_sub(before)))
        });
        self.requests = updated.collect();
    }

    /// Returns a range's requests during the latest column.
    pub(super) fn requests(&self, range: RangeId) -> u64 {
        self.requests.get(&range).map_or(0, |(_, recent)| *recent)
    }

    /// Returns the range with the most requests during the latest column, and its share of them.
    pub(super) fn hottest(&self) -> Option<(RangeId, f64)> {
        let (range, (_, most)) = self.requests.iter().max_by_key(|(_, (_, recent))| *recent)?;
        let all: u64 = self.requests.values().map(|(_, recent)| recent).sum();
        (all > 0).then(|| (*range, *most as f64 / all as f64))
    }

    /// Returns one point whose rates cover the last [`LOAD_SECONDS`].
    pub(super) fn load(&self) -> Option<Value> {
        let mut recent =
            self.samples.iter().rev().take(1 + (LOAD_SECONDS / SAMPLE_SECONDS) as usize);
        let last = recent.next()?;
        recent.next_back().map(|first| last.since(first))
    }

    /// Returns the points of the last `seconds`, oldest first.
    pub(super) fn series(&self, seconds: u64) -> Vec<Value> {
        let seconds = seconds.clamp(SAMPLE_SECONDS, KEPT_SECONDS);
        let step = step_of(seconds);
        let start = self.samples.back().map_or(0, |last| last.time.saturating_sub(seconds));
        let is_shown = |sample: &&Sample| sample.time >= start && sample.time.is_multiple_of(step);
        let shown: Vec<&Sample> = self.samples.iter().filter(is_shown).collect();
        shown.windows(2).map(|pair| pair[1].since(pair[0])).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_counted_while_replicas_come_and_go() {
        let before = [(RangeId(1), 900), (RangeId(2), 10), (RangeId(3), 50)];
        let after = [(RangeId(2), 14), (RangeId(3), 20), (RangeId(4), 300)];
        assert_eq!(served_between(&before, &after), 4 + 20 + 300);
    }

    #[test]
    fn quantiles_interpolate_and_stop_at_the_last_bound() {
        let mut buckets = Histogram::default().buckets;
        assert_eq!(quantile(&buckets, 0.5), None);
        (buckets[0], buckets[BUCKET_MICROS.len()]) = (2, 2);
        assert_eq!(quantile(&buckets, 0.25), Some(BUCKET_MICROS[0] as f64 / 2e6));
        assert_eq!(quantile(&buckets, 0.99), BUCKET_MICROS.last().map(|last| *last as f64 / 1e6));
    }
}
