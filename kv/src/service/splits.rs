//! Ranges that split by themselves.
//!
//! Flow: now and then the lease holder looks which of its ranges are beyond the bound, or of a size that nobody has counted (Z2 of
//! `range::size`). It goes through such a range, slice by slice, over one view of the engine. If the size in the log is wrong, that is
//! put right; if the range is too large, it is split at the key nearest to its middle that divides no row. Both sides are
//! counted by the next look, and split again if need be.
//!
//! A range that is asked for too much, look after look, is split too: where a sample of the requests says that each side has its
//! share of them ([`crate::range::load`]).
//!
//! A range of one large row stays as it is, and is not gone through again before it has grown by an eighth.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;

use super::{Refusal, Service};
use crate::env::Env;
use crate::ids::RangeId;
use crate::range::command::{CommandKind, Recount};
use crate::range::load::fair_cut;
use crate::range::size::Measure;
use crate::seam::{Protocol, Ranges};
use crate::store::{Looks, StoreConfig};

/// Versions that are gone through between two times that others go first: about a millisecond.
const SLICE: usize = 4_096;
/// Ranges that are gone through at the same time.
const COUNTED_AT_ONCE: usize = 16;
/// How exactly the middle is found: to a part of so many of the largest size.
const PARTS: u64 = 64;
/// What was split for what it is asked for stays so for so long: that goes up and down.
const RELIEF: Duration = Duration::from_secs(600);
/// So many looks in a row have to find a range too busy.
const BUSY_LOOKS: usize = 5;

impl<P: Protocol> Service<P> {
    /// Keeps the ranges that this node holds within their bounds.
    pub async fn split_loop(self, env: Env, config: StoreConfig) {
        let interval = config.split_interval;
        let interval_ms = interval.as_millis() as u64;
        let requests_max = config.range_requests_max.saturating_mul(interval_ms) / 1_000;
        // Those that cannot be split, and from which size on it is tried again.
        let mut stuck: BTreeMap<RangeId, u64> = BTreeMap::new();
        // Samples of those that are too busy, a part for each look.
        let mut busy: BTreeMap<RangeId, Vec<Vec<(Bytes, Bytes)>>> = BTreeMap::new();
        let (shared, mut looks) = (self.store.shared(), Looks::default());
        loop {
            env.clock.pace(interval).await;
            if config.range_requests_max > 0 {
                let samples = self.store.busy_ranges(requests_max);
                busy.retain(|range, _| samples.iter().any(|(busy, _)| busy == range));
                for (range, sample) in samples {
                    let looks = busy.entry(range).or_default();
                    looks.push(sample);
                    if looks.len() == BUSY_LOOKS {
                        self.relieve(&env, range, &std::mem::take(looks).concat()).await;
                    }
                }
            }
            let changed = looks.take(&shared);
            let bordered = self.store.bordered_ranges(&changed);
            let large = self.store.large_ranges(&changed);
            // Whatever comes of it, the next look finds out.
            looks.look_again(bordered.iter().map(|(range, _)| *range));
            looks.look_again(large.iter().map(|(range, ..)| *range));
            self.divide_by_rules(bordered).await;
            stuck.retain(|range, _| large.iter().any(|(large, ..)| large == range));
            let is_free = |(range, size, _): &(RangeId, u64, u64)| {
                stuck.get(range).is_none_or(|from| size >= from)
            };
            // After many splits there are many that are to be counted, and have little.
            let (counted, large): (Vec<_>, Vec<_>) =
                large.into_iter().filter(is_free).partition(|(_, size, max)| size <= max);
            for some in counted.chunks(COUNTED_AT_ONCE).chain(large.chunks(1)) {
                let divided = some.iter().map(|(range, _, max)| self.divide(&env, *range, *max));
                let divided = join_all(divided).await;
                for ((range, ..), divided) in some.iter().zip(divided) {
                    if let (Ok(divided), Some(shown)) = (&divided, shared.published(*range)) {
                        let is_stuck = matches!(divided, Divided::Stuck(_));
                        shown.load.is_unsplittable.store(is_stuck, Ordering::Relaxed);
                    }
                    match divided {
                        Ok(Divided::Stuck(size)) => drop(stuck.insert(*range, size + size / 8)),
                        Ok(Divided::Done) => {}
                        // It has another holder, or the meta range none.
                        Err(refusal) => tracing::debug!(%range, why = refusal.message, "not split"),
                    }
                }
            }
        }
    }

    /// Splits ranges where other terms begin: by U2 of `placement::rules`.
    async fn divide_by_rules(&self, bordered: Vec<(RangeId, Bytes)>) {
        for (range, border) in bordered {
            match self.split(range, border, 0).await {
                Ok(_) => tracing::info!(%range, "a range was split where a rule begins or ends"),
                Err(refusal) => tracing::debug!(%range, why = refusal.message, "not split"),
            }
        }
    }

    /// Splits a range where that divides what is asked for, if any key does.
    async fn relieve(&self, env: &Env, range: RangeId, sample: &[(Bytes, Bytes)]) {
        let Some(key) = fair_cut(sample).map(|key| self.policy.boundary(&key)) else { return };
        let kept_until_ms = env.clock.now().wall_ms() + RELIEF.as_millis() as u64;
        match self.split(range, key, kept_until_ms).await {
            Ok(_) => tracing::info!(%range, "a busy range was split"),
            Err(refusal) => tracing::debug!(%range, why = refusal.message, "not split"),
        }
    }

    /// Goes through a range, puts its size right, and splits it if it is too large.
    async fn divide(&self, env: &Env, range: RangeId, bytes_max: u64) -> Result<Divided, Refusal> {
        let broken = |error| {
            self.store.damaged(&error);
            super::unknown("the engine failed")
        };
        let (state, view) = self.store.view(range).map_err(broken)?;
        let Some(state) = state else { return Ok(Divided::Done) };
        let mut measure = Measure::new(view, &state.descriptor, bytes_max / PARTS);
        while measure.slice(SLICE).map_err(broken)? {
            env.tasks.give_way().await;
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
            return Ok(Divided::Done);
        }
        let boundaries = measure.cuts().into_iter().map(|key| self.policy.boundary(&key));
        let Some(key) = boundaries.into_iter().find(|key| *key > state.descriptor.start) else {
            tracing::info!(%range, bytes = size, "a range of one row is too large, and stays so");
            return Ok(Divided::Stuck(size));
        };
        drop(measure);
        self.split(range, key, 0).await?;
        tracing::info!(%range, bytes = size, "a large range was split");
        Ok(Divided::Done)
    }
}

/// What became of a range that was looked at.
enum Divided {
    Done,
    /// It is of this size, and has no place to be cut.
    Stuck(u64),
}
