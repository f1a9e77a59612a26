//! Automatic range splits: at zone boundaries, by size ([`super::sizes`]) and by load.
//!
//! A range under sustained high load is split between its databases. If its leaseholder is short of
//! CPU, it is also split at a key that balances a request sample ([`crate::range::load`]), if that
//! helps ([`crate::placement::boundaries`]).

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;

use super::Service;
use super::sizes::SizeChecks;
use crate::api::Protocol;
use crate::env::Env;
use crate::ids::RangeId;
use crate::mutant::Mutant;
use crate::placement::boundaries::{LoadRules, SPANNING_PART, database_cuts, load_cut};
use crate::range::load::{Traffic, fair_cut, spanning};
use crate::range::nodes::MembershipStatus;
use crate::store::{RangeScanner, StoreConfig};
use crate::tuning::LoadSplit;

/// How long a load-based split is protected from merging, since load fluctuates.
const RELIEF: Duration = Duration::from_secs(600);
/// Consecutive checks in which a range must be busy.
const BUSY_LOOKS: usize = 5;
/// Consecutive checks in which it must be overloaded. Fewer could be a burst, and would not show
/// which keys commit together.
const OVERLOADED_LOOKS: usize = 60;
/// A node is short of CPU while it uses this many percent of its cores. The system takes a part of
/// the rest.
const SHORT_PERCENT: u32 = 80;

/// What one check has found in a range.
struct Look {
    traffic: Traffic,
    /// The monotonic time, and the node's CPU time per core.
    clocks: (Duration, Duration),
}

/// The latest consecutive checks in which a range was busy, the oldest first.
#[derive(Default)]
struct Looks(VecDeque<Look>);

impl Looks {
    /// Keeps only the checks that can be part of a reason to split.
    fn add(&mut self, look: Look, may_be_overloaded: bool) {
        self.0.push_back(look);
        let most = if may_be_overloaded { OVERLOADED_LOOKS } else { BUSY_LOOKS };
        self.0.drain(..self.0.len().saturating_sub(most));
    }

    /// Returns the lowest count and the samples of the last `count` checks. Of the requests, the
    /// latest suffice to find a balance.
    fn traffic(&self, count: usize) -> Traffic {
        let last = |count| self.0.iter().rev().take(count).map(|look| &look.traffic);
        Traffic {
            count: last(count).map(|look| look.count).min().unwrap_or(0),
            requests: last(BUSY_LOOKS).flat_map(|look| &look.requests).cloned().collect(),
            writes: last(count).flat_map(|look| &look.writes).cloned().collect(),
            steps: last(count).flat_map(|look| &look.steps).cloned().collect(),
        }
    }

    /// Returns true if the node was short of CPU over all the checks that an overload takes.
    fn show_shortage(&self) -> bool {
        let (Some(first), Some(last)) = (self.0.front(), self.0.get(OVERLOADED_LOOKS - 1)) else {
            return false;
        };
        let used = last.clocks.1.saturating_sub(first.clocks.1);
        used * 100 >= (last.clocks.0 - first.clocks.0) * SHORT_PERCENT
    }
}

impl<P: Protocol> Service<P> {
    /// Keeps the ranges that this node holds within their bounds.
    pub async fn split_loop(self, env: Env, config: StoreConfig) {
        let mut busy = BTreeMap::new();
        let shared = self.store.shared();
        let mut looks = RangeScanner::default();
        let mut sizes = SizeChecks::default();
        loop {
            env.clock.pace(config.split_interval).await;
            self.check_loads(&env, &config, &mut busy).await;
            shared.renew_zone_configs();
            let changed = looks.take(&shared);
            let bordered = self.store.bordered_ranges(&changed);
            // Recheck these ranges regardless of the outcome.
            looks.requeue(bordered.iter().map(|(range, _)| *range));
            self.split_at_zone_boundaries(bordered).await;
            let again = self.check_sizes(&env, &mut sizes, &changed).await;
            looks.requeue(again);
        }
    }

    /// Splits ranges at zone configuration boundaries (PLACEMENT-ZONE-CONFIG-2).
    async fn split_at_zone_boundaries(&self, bordered: Vec<(RangeId, Bytes)>) {
        for (range, border) in bordered {
            match self.split(range, border, 0).await {
                Ok(_) => tracing::info!(%range, "split range at a zone configuration boundary"),
                Err(refusal) => tracing::debug!(%range, why = refusal.message, "not split"),
            }
        }
    }

    pub(super) fn load_rules(&self, config: &StoreConfig) -> LoadRules {
        let overrides = self.store.shared().overrides();
        let nodes = self.store.nodes();
        let members = nodes.iter().filter(|it| it.membership_status() == MembershipStatus::Member);
        LoadRules {
            rate: overrides.range_requests_max.unwrap_or(config.range_requests_max),
            mode: overrides.load_split.unwrap_or(config.load_split),
            nodes: members.count(),
        }
    }

    /// Takes the samples of the busy ranges, and splits those that gain from it.
    async fn check_loads(
        &self,
        env: &Env,
        config: &StoreConfig,
        busy: &mut BTreeMap<RangeId, Looks>,
    ) {
        let rules = self.load_rules(config);
        if rules.rate == 0 || rules.mode == LoadSplit::Auto && rules.nodes < 2 {
            return busy.clear();
        }
        let interval_ms = (config.split_interval.as_millis() as u64).max(1);
        let rate_of = |traffic: &Traffic| traffic.count * 1_000 / interval_ms;
        let least = rules.database_rate(config.merge_requests_max);
        let samples = self.store.busy_ranges(least.saturating_mul(interval_ms) / 1_000);
        busy.retain(|range, _| samples.iter().any(|(busy, _)| busy == range));
        if samples.is_empty() {
            return;
        }
        let clocks = (env.clock.monotonic(), env.tasks.cpu_time_per_core());
        for (range, traffic) in samples {
            let looks = busy.entry(range).or_default();
            let may_be_overloaded = rules.mode == LoadSplit::Auto && rate_of(&traffic) > rules.rate;
            looks.add(Look { traffic, clocks }, may_be_overloaded);
            if looks.0.len() < BUSY_LOOKS {
                continue;
            }
            let (keys, relief) = self.load_cuts(env, range, rules, looks, rate_of);
            if !keys.is_empty() {
                busy.remove(&range);
                self.split_by_load(env, range, keys, relief).await;
            }
        }
    }

    /// Returns the ascending keys at which a busy range should split, and how long they must stay.
    fn load_cuts(
        &self,
        env: &Env,
        range: RangeId,
        rules: LoadRules,
        looks: &Looks,
        rate_of: impl Fn(&Traffic) -> u64,
    ) -> (Vec<Bytes>, Duration) {
        let Some(range) = self.store.held_range(range) else { return Default::default() };
        let keeps_database = self.store.size_limits(&range.start).keeps_database;
        let is_short = looks.show_shortage();
        let traffic = looks.traffic(if is_short { OVERLOADED_LOOKS } else { BUSY_LOOKS });
        let sample = &traffic.requests;
        let rate = rate_of(&traffic);
        let databases = sample
            .iter()
            .filter(|_| keeps_database)
            .filter_map(|(key, _)| self.policy.database(key));
        let cuts = database_cuts(databases.map(|span| span.start).collect());
        if !cuts.is_empty() || rate <= rules.rate {
            return (cuts, RELIEF);
        }
        let middle = || fair_cut(sample).map(|key| self.policy.boundary(&key));
        let (key, relief) = match rules.mode {
            LoadSplit::Always => (middle(), RELIEF),
            LoadSplit::Auto if !is_short => return Default::default(),
            LoadSplit::Auto if keeps_database => {
                let is_useful = |key: &Bytes| {
                    rules.splits(&traffic, rate, key) || env.mutation(Mutant::SplitCutsCommits)
                };
                let table_of = |key: &[u8]| self.policy.table(key);
                let row_start = |key: &[u8]| self.policy.boundary(key);
                // The planner must be free to remove the boundary as soon as commits span it.
                (load_cut(&traffic, table_of, row_start, is_useful), Duration::ZERO)
            }
            LoadSplit::Auto => {
                let is_useful = |key: &Bytes| spanning(sample, key) <= sample.len() / SPANNING_PART;
                (middle().filter(is_useful), RELIEF)
            }
        };
        (Vec::from_iter(key), relief)
    }

    async fn split_by_load(&self, env: &Env, range: RangeId, keys: Vec<Bytes>, relief: Duration) {
        let kept_until_ms = env.clock.now().wall_ms() + relief.as_millis() as u64;
        // The left side keeps the range's ID.
        for key in keys.into_iter().rev() {
            match self.split(range, key, kept_until_ms).await {
                Ok(_) => tracing::info!(%range, "a busy range was split"),
                Err(refusal) => return tracing::debug!(%range, why = refusal.message, "not split"),
            }
        }
    }
}
