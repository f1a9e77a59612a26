//! A node's statement statistics, for `pg_stat_statements`.
//!
//! Sessions keep references to the entries that they use and update them atomically, so only the
//! first use of a statement takes the table's lock.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use sql_plan::Plan;
use sql_records::share;

use crate::history::{History, MINUTES, Period, SeenPlan};
use crate::lock;
use crate::plan_outline::{hash, outline};

/// The most entries on a node. With [`MAX_QUERY_BYTES`] and plans, they fit into one report.
const MAX_ENTRIES: usize = 4_000;
/// Bytes that are kept of a statement's text.
pub(crate) const MAX_QUERY_BYTES: usize = 2_048;
/// Seconds between two samples of a statement's plan.
const PLAN_SECONDS: u64 = 2;

/// The statistics of the statements that share a role, a database and a normalized text.
#[derive(Clone, PartialEq, prost::Message)]
pub struct StatementInfo {
    /// The login role's OID.
    #[prost(uint32, tag = "1")]
    pub role: u32,
    /// The login role's name.
    #[prost(string, tag = "2")]
    pub user: String,
    /// The database's OID.
    #[prost(uint32, tag = "3")]
    pub database_id: u32,
    /// The database's name.
    #[prost(string, tag = "4")]
    pub database: String,
    /// A hash of the normalized text, equal on all nodes.
    #[prost(sfixed64, tag = "5")]
    pub query_id: i64,
    /// The text, with parameters in place of literals.
    #[prost(string, tag = "6")]
    pub query: String,
    /// The outline of a sampled plan, or empty.
    #[prost(string, tag = "7")]
    pub plan: String,
    /// Successful executions.
    #[prost(uint64, tag = "8")]
    pub calls: u64,
    /// Rows returned or written.
    #[prost(uint64, tag = "9")]
    pub rows: u64,
    /// Automatic retries.
    #[prost(uint64, tag = "10")]
    pub retries: u64,
    /// The sum of the durations.
    #[prost(uint64, tag = "11")]
    pub total_micros: u64,
    /// The shortest duration.
    #[prost(uint64, tag = "12")]
    pub min_micros: u64,
    /// The longest duration.
    #[prost(uint64, tag = "13")]
    pub max_micros: u64,
    /// The sum of the squared durations.
    #[prost(double, tag = "14")]
    pub squared_micros: f64,
    /// Cross-region round trips.
    #[prost(uint64, tag = "15")]
    pub round_trips: u64,
    /// When a new plan last appeared, in Unix seconds, or zero.
    #[prost(uint64, tag = "16")]
    pub plan_changed: u64,
    /// Set if the request has asked for it.
    #[prost(message, optional, boxed, tag = "17")]
    pub history: Option<Box<History>>,
    /// Round trips between nodes.
    #[prost(uint64, tag = "30")]
    pub node_trips: u64,
    /// Calls that have read all shards of a table.
    #[prost(uint64, tag = "31")]
    pub all_shard_calls: u64,
}

type Key = (u32, u32, i64);

impl StatementInfo {
    pub(crate) fn key(&self) -> Key {
        (self.role, self.database_id, self.query_id)
    }

    pub(crate) fn merge(&mut self, other: &StatementInfo) {
        self.calls += other.calls;
        self.rows += other.rows;
        self.retries += other.retries;
        self.round_trips += other.round_trips;
        self.node_trips += other.node_trips;
        self.all_shard_calls += other.all_shard_calls;
        self.total_micros += other.total_micros;
        self.min_micros = self.min_micros.min(other.min_micros);
        self.max_micros = self.max_micros.max(other.max_micros);
        self.squared_micros += other.squared_micros;
        self.plan_changed = self.plan_changed.max(other.plan_changed);
        if let Some(other) = &other.history {
            self.history.get_or_insert_default().merge(other);
        }
    }
}

/// Selects the entries to reset. A zero matches everything.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct StatementFilter {
    /// The role's OID.
    #[prost(uint32, tag = "1")]
    pub role: u32,
    /// The database's OID.
    #[prost(uint32, tag = "2")]
    pub database: u32,
    /// The query ID.
    #[prost(sfixed64, tag = "3")]
    pub query_id: i64,
}

/// The live counters of a [`StatementInfo`].
#[derive(Default)]
pub(crate) struct Entry {
    /// The fields that are not counters.
    description: Mutex<StatementInfo>,
    calls: AtomicU64,
    rows: AtomicU64,
    retries: AtomicU64,
    round_trips: AtomicU64,
    node_trips: AtomicU64,
    all_shard_calls: AtomicU64,
    total: AtomicU64,
    min: AtomicU64,
    max: AtomicU64,
    /// The bits of a float.
    squares: AtomicU64,
    /// When the next plan is sampled, in monotonic seconds.
    plan_due: AtomicU64,
    is_removed: AtomicBool,
    /// The finished minutes, and the time and the counters at the start of the open one.
    history: Mutex<(History, Period)>,
    /// When the open minute ends, in monotonic seconds.
    minute_due: AtomicU64,
}

impl Entry {
    /// True after a reset or an eviction.
    pub(crate) fn is_removed(&self) -> bool {
        self.is_removed.load(Relaxed)
    }

    /// Records an execution. A portal that `resumes` adds only time and rows.
    pub(crate) fn record(&self, micros: u64, rows: u64, resumes: bool) {
        self.total.fetch_add(micros, Relaxed);
        self.rows.fetch_add(rows, Relaxed);
        if resumes {
            return;
        }
        if micros < self.min.load(Relaxed) {
            self.min.fetch_min(micros, Relaxed);
        }
        if micros > self.max.load(Relaxed) {
            self.max.fetch_max(micros, Relaxed);
        }
        let add = |sum| Some((f64::from_bits(sum) + (micros as f64).powi(2)).to_bits());
        // The closure never declines.
        let _ = self.squares.try_update(Relaxed, Relaxed, add);
        self.calls.fetch_add(1, Relaxed);
    }

    pub(crate) fn count_retry(&self) {
        self.retries.fetch_add(1, Relaxed);
    }

    pub(crate) fn count_all_shards(&self) {
        self.all_shard_calls.fetch_add(1, Relaxed);
    }

    pub(crate) fn count_round_trips(&self, count: txn::trips::Trips) {
        self.round_trips.fetch_add(count.regions, Relaxed);
        self.node_trips.fetch_add(count.nodes, Relaxed);
    }

    /// Closes the open minute if it is over. Executions in between only add to the counters.
    pub(crate) fn advance(&self, now: Duration, unix_seconds: impl FnOnce() -> u64) {
        if now.as_secs() >= self.minute_due.load(Relaxed) {
            let ((history, open), start) = (&mut *lock(&self.history), unix_seconds());
            self.minute_due.store(now.as_secs() + MINUTES.0 - start % MINUTES.0, Relaxed);
            let closed = self.since(*open);
            history.add_calls(closed);
            *open = Period {
                start,
                calls: open.calls + closed.calls,
                micros: open.micros + closed.micros,
            };
        }
    }

    fn since(&self, open: Period) -> Period {
        let calls = self.calls.load(Relaxed);
        let micros = self.total.load(Relaxed);
        Period { start: open.start, calls: calls - open.calls, micros: micros - open.micros }
    }

    pub(crate) fn history(&self) -> History {
        let (mut history, open) = lock(&self.history).clone();
        history.add_calls(self.since(open));
        history
    }

    pub(crate) fn plan_changed(&self) -> u64 {
        lock(&self.history).0.plan_changed()
    }

    pub(crate) fn sample_plan(
        &self,
        plan: &Plan,
        now: Duration,
        unix_seconds: impl FnOnce() -> u64,
    ) {
        if now.as_secs() >= self.plan_due.load(Relaxed) {
            self.plan_due.store(now.as_secs() + PLAN_SECONDS, Relaxed);
            let hash = hash(plan);
            let outline = outline(plan);
            let time = unix_seconds();
            lock(&self.description).plan.clone_from(&outline);
            lock(&self.history).0.add_plan(SeenPlan { hash, outline, first: time, last: time });
        }
    }

    pub(crate) fn info(&self) -> StatementInfo {
        StatementInfo {
            calls: self.calls.load(Relaxed),
            rows: self.rows.load(Relaxed),
            retries: self.retries.load(Relaxed),
            round_trips: self.round_trips.load(Relaxed),
            node_trips: self.node_trips.load(Relaxed),
            all_shard_calls: self.all_shard_calls.load(Relaxed),
            total_micros: self.total.load(Relaxed),
            min_micros: self.min.load(Relaxed),
            max_micros: self.max.load(Relaxed),
            squared_micros: f64::from_bits(self.squares.load(Relaxed)),
            ..lock(&self.description).clone()
        }
    }
}

#[derive(Default)]
pub(crate) struct StatementTable {
    pub(crate) entries: BTreeMap<Key, Arc<Entry>>,
    /// How often the table was full since `reset_at`.
    pub(crate) evictions: u64,
    /// The last complete reset in microseconds since 2000, or zero.
    pub(crate) reset_at: i64,
}

impl StatementTable {
    /// Finds or creates an entry.
    pub(crate) fn insert(&mut self, description: StatementInfo) -> Arc<Entry> {
        if self.entries.len() >= MAX_ENTRIES {
            self.evict();
        }
        let entry = self.entries.entry(description.key()).or_insert_with(|| {
            let description = Mutex::new(description);
            let min = u64::MAX.into();
            Arc::new(Entry { description, min, ..Entry::default() })
        });
        entry.clone()
    }

    /// Removes the tenth with the least total time, first from the roles that exceed their share.
    /// Running statements go last.
    fn evict(&mut self) {
        let rank = |entry: &Arc<Entry>| (Arc::strong_count(entry) > 1, entry.total.load(Relaxed));
        let mut all: Vec<_> = self.entries.iter().map(|(key, entry)| (rank(entry), *key)).collect();
        all.sort_unstable_by(|a, b| b.cmp(a));
        let kept = share::kept(all.iter().map(|(_, key)| key.0), MAX_ENTRIES - MAX_ENTRIES / 10);
        for ((_, key), _) in all.into_iter().zip(kept).filter(|(_, is_kept)| !is_kept) {
            if let Some(entry) = self.entries.remove(&key) {
                entry.is_removed.store(true, Relaxed);
            }
        }
        self.evictions += 1;
    }

    pub(crate) fn reset(&mut self, filter: StatementFilter, now: i64) {
        self.entries.retain(|&(role, database, query_id), entry| {
            let matches = [0, role].contains(&filter.role)
                && [0, database].contains(&filter.database)
                && [0, query_id].contains(&filter.query_id);
            entry.is_removed.store(matches, Relaxed);
            !matches
        });
        if filter == StatementFilter::default() {
            self.evictions = 0;
            self.reset_at = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn eviction_keeps_expensive_and_running_statements() {
        let mut table = StatementTable::default();
        let mut insert = |query_id| table.insert(StatementInfo { query_id, ..Default::default() });
        let running = insert(1);
        insert(2).record(1_000, 0, false);
        (3..6_000).for_each(|query_id| insert(query_id).record(1, 0, false));
        assert_eq!(insert(2).info().total_micros, 1_000);
        assert!(!running.is_removed());
        assert!(table.entries.len() <= MAX_ENTRIES && table.evictions > 0);
    }
}
