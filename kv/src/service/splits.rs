//! Automatic range splits.
//!
//! The leaseholder periodically scans ranges that are too large or uncounted (Z2 of `range::size`),
//! in slices over one engine snapshot. It corrects the recorded size and splits an oversized range
//! at the row boundary nearest its midpoint. The next pass counts both sides and splits them again
//! if needed.
//!
//! A range under sustained high load is split at the key that balances a request sample
//! ([`crate::range::load`]).
//!
//! A range with one large row cannot split, and is rescanned only after growing by an eighth.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;

use super::{RangeError, Service};
use crate::api::{Protocol, Ranges};
use crate::env::Env;
use crate::ids::RangeId;
use crate::range::bootstrap::{DATA_PREFIX, META_RANGE};
use crate::range::command::{CommandKind, Recount};
use crate::range::load::fair_cut;
use crate::range::nodes::MembershipStatus;
use crate::range::size::SizeScan;
use crate::store::{RangeScanner, StoreConfig};
use crate::tuning::LoadSplit;
use crate::version::Gate;

/// Versions scanned between yields: about a millisecond of work.
const SLICE: usize = 4_096;
/// Maximum concurrent range scans.
const COUNTED_AT_ONCE: usize = 16;
/// The midpoint's precision is the size limit divided by this.
const PARTS: u64 = 64;
/// How long a load-based split is protected from merging, since load fluctuates.
const RELIEF: Duration = Duration::from_secs(600);
/// Consecutive checks in which a range must be overloaded.
const BUSY_LOOKS: usize = 5;
/// In [`LoadSplit::Auto`], at most one request in this many may span the split key.
const SPANNING_PART: usize = 200;

impl<P: Protocol> Service<P> {
    /// Keeps the ranges that this node holds within their bounds.
    pub async fn split_loop(self, env: Env, config: StoreConfig) {
        let interval = config.split_interval;
        let interval_ms = interval.as_millis() as u64;
        // Unsplittable ranges, with the size at which to retry.
        let mut stuck: BTreeMap<RangeId, u64> = BTreeMap::new();
        // Request samples of overloaded ranges, one per check.
        let mut busy: BTreeMap<RangeId, Vec<Vec<(Bytes, Bytes)>>> = BTreeMap::new();
        let (shared, mut looks) = (self.store.shared(), RangeScanner::default());
        loop {
            env.clock.pace(interval).await;
            let overrides = shared.overrides();
            let rate = overrides.range_requests_max.unwrap_or(config.range_requests_max);
            let mode = overrides.load_split.unwrap_or(config.load_split);
            if rate > 0 && (mode == LoadSplit::Always || self.has_peers()) {
                let samples = self.store.busy_ranges(rate.saturating_mul(interval_ms) / 1_000);
                busy.retain(|range, _| samples.iter().any(|(busy, _)| busy == range));
                for (range, sample) in samples {
                    let looks = busy.entry(range).or_default();
                    looks.push(sample);
                    if looks.len() == BUSY_LOOKS {
                        self.split_by_load(&env, range, mode, &std::mem::take(looks).concat())
                            .await;
                    }
                }
            }
            let changed = looks.take(&shared);
            let bordered = self.store.bordered_ranges(&changed);
            let large = self.store.large_ranges(&changed);
            // Recheck these ranges regardless of the outcome.
            looks.requeue(bordered.iter().map(|(range, _)| *range));
            looks.requeue(large.iter().map(|(range, ..)| *range));
            self.split_at_zone_boundaries(bordered).await;
            stuck.retain(|range, _| large.iter().any(|(large, ..)| large == range));
            let is_free = |(range, size, _): &(RangeId, u64, u64)| {
                stuck.get(range).is_none_or(|from| size >= from)
            };
            // Many splits leave many small uncounted ranges, so scan those concurrently.
            let (counted, large): (Vec<_>, Vec<_>) =
                large.into_iter().filter(is_free).partition(|(_, size, max)| size <= max);
            for some in counted.chunks(COUNTED_AT_ONCE).chain(large.chunks(1)) {
                let divided = some.iter().map(|(range, _, max)| self.divide(&env, *range, *max));
                let divided = join_all(divided).await;
                for ((range, ..), divided) in some.iter().zip(divided) {
                    if let (Ok(divided), Some(shown)) = (&divided, shared.published(*range)) {
                        let is_stuck = matches!(divided, SplitOutcome::Stuck(_));
                        shown.load.is_unsplittable.store(is_stuck, Ordering::Relaxed);
                    }
                    match divided {
                        Ok(SplitOutcome::Stuck(size)) => {
                            stuck.insert(*range, size + size / 8);
                        }
                        Ok(SplitOutcome::Done) => {}
                        // The lease has moved, or the meta range is unavailable.
                        Err(refusal) => tracing::debug!(%range, why = refusal.message, "not split"),
                    }
                }
            }
        }
    }

    /// Splits ranges at zone configuration boundaries (U2 of `placement::zone_config`).
    async fn split_at_zone_boundaries(&self, bordered: Vec<(RangeId, Bytes)>) {
        for (range, border) in bordered {
            match self.split(range, border, 0).await {
                Ok(_) => tracing::info!(%range, "split range at a zone configuration boundary"),
                Err(refusal) => tracing::debug!(%range, why = refusal.message, "not split"),
            }
        }
    }

    fn has_peers(&self) -> bool {
        let nodes = self.store.nodes();
        nodes.iter().filter(|node| node.membership_status() == MembershipStatus::Member).count() > 1
    }

    /// Splits a range at the key that balances its load, if there is one.
    async fn split_by_load(
        &self,
        env: &Env,
        range: RangeId,
        mode: LoadSplit,
        sample: &[(Bytes, Bytes)],
    ) {
        if range == META_RANGE {
            return;
        }
        let Some(key) = fair_cut(sample).map(|key| self.policy.boundary(&key)) else { return };
        let spanning = sample.iter().filter(|(start, end)| *start < key && key < *end).count();
        // Earlier binaries lock a sequence's descriptor with its state, so a split between the two
        // would slow every reservation.
        let may_split =
            key.first() >= Some(&DATA_PREFIX) || env.version.is_active(Gate::SystemSplits);
        let is_useful = may_split && spanning <= sample.len() / SPANNING_PART;
        if mode == LoadSplit::Auto && !is_useful {
            return;
        }
        let kept_until_ms = env.clock.now().wall_ms() + RELIEF.as_millis() as u64;
        match self.split(range, key, kept_until_ms).await {
            Ok(_) => tracing::info!(%range, "a busy range was split"),
            Err(refusal) => tracing::debug!(%range, why = refusal.message, "not split"),
        }
    }

    /// Scans a range, corrects its size, and splits it if too large.
    async fn divide(
        &self,
        env: &Env,
        range: RangeId,
        bytes_max: u64,
    ) -> Result<SplitOutcome, RangeError> {
        let broken = |error| {
            self.store.damaged(&error);
            super::unknown("the engine failed")
        };
        let (state, view) = self.store.view(range).map_err(broken)?;
        let Some(state) = state else { return Ok(SplitOutcome::Done) };
        let mut measure = SizeScan::new(view, &state.descriptor, bytes_max / PARTS);
        while measure.slice(SLICE).map_err(broken)? {
            env.pace().await;
        }
        let difference = measure.size() - state.applied.size;
        if difference != Default::default() || !state.applied.is_counted {
            let generation = state.descriptor.generation;
            let recount =
                CommandKind::Recount(Recount { difference, generation, includes_intents: true });
            self.propose(range, recount).await?;
        }
        let size = measure.size().total();
        if size <= bytes_max {
            return Ok(SplitOutcome::Done);
        }
        let boundaries = measure.cuts().into_iter().map(|key| self.policy.boundary(&key));
        let Some(key) = boundaries.into_iter().find(|key| *key > state.descriptor.start) else {
            tracing::info!(%range, bytes = size, "single-row range is too large but cannot split");
            return Ok(SplitOutcome::Stuck(size));
        };
        drop(measure);
        self.split(range, key, 0).await?;
        tracing::info!(%range, bytes = size, "a large range was split");
        Ok(SplitOutcome::Done)
    }
}

/// The outcome of a size check.
enum SplitOutcome {
    Done,
    /// The range has this size and no valid split key.
    Stuck(u64),
}
