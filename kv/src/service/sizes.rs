//! Measures ranges, and splits those that are too large.
//!
//! The leaseholder scans a range that is too large or uncounted (SIZE-2), or whose segments are
//! stale, in slices over one engine snapshot. It corrects the recorded size. A range of several
//! segments splits between two databases. One above its limit splits near its midpoint, where few
//! writes span the key. The next pass counts both sides and splits them again if needed.
//!
//! A range with one large row cannot split, and is rescanned only after growing by an eighth.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::future::join_all;
use tokio::sync::oneshot;

use super::{RangeError, Service};
use crate::api::{Protocol, Ranges};
use crate::engine::{EngineError, EngineSnapshot};
use crate::env::Env;
use crate::ids::RangeId;
use crate::keys::{self, Space};
use crate::range::command::{CommandKind, Recount};
use crate::range::descriptor::RangeDescriptor;
use crate::range::load::spanning;
use crate::range::segments::Segments;
use crate::range::size::SizeScan;
use crate::store::Published;

/// Versions scanned between yields: about a millisecond of work.
const SLICE: usize = 4_096;
/// Maximum concurrent scans of small ranges, and of those with several segments.
const COUNTED_AT_ONCE: usize = 16;
const LONG_SCANS_MAX: usize = 2;
/// A boundary's precision is the size of a segment divided by this.
const PARTS: u64 = 64;

/// What one check of the sizes remembers of the previous ones.
#[derive(Default)]
pub(super) struct SizeChecks {
    /// The last sizes of the ranges with several segments.
    sizes: BTreeMap<RangeId, u64>,
    /// Scans in the background, which would delay all other splits. Each closes its channel.
    running: BTreeMap<RangeId, oneshot::Sender<()>>,
}

impl<P: Protocol> Service<P> {
    /// Scans those of the `changed` ranges that need it. Returns the ranges to check again.
    pub(super) async fn check_sizes(
        &self,
        env: &Env,
        checks: &mut SizeChecks,
        changed: &[Arc<Published>],
    ) -> Vec<RangeId> {
        let mut again = Vec::new();
        let mut counted = Vec::new();
        let mut large = Vec::new();
        let before = std::mem::take(&mut checks.sizes);
        for replica in self.store.held_with_keys(changed) {
            let range = replica.descriptor.id();
            let bytes = replica.size.total();
            let limits = self.store.size_limits(&replica.descriptor.start);
            let segments = self.store.segments(replica);
            checks.sizes.extend(segments.as_ref().map(|_| (range, bytes)));
            let is_stale = |grows_fast| {
                let index = replica.applied_index;
                segments
                    .as_ref()
                    .is_some_and(|it| it.is_stale(bytes, index, limits.segment, grows_fast))
            };
            let is_over = bytes > limits.range;
            if !is_over {
                replica.load.unsplittable_bytes.store(0, Ordering::Relaxed);
            }
            let stuck = replica.load.unsplittable_bytes.load(Ordering::Relaxed);
            if replica.is_counted && (bytes < stuck + stuck / 8 || !is_over && !is_stale(false)) {
                continue;
            }
            again.push(range);
            let grows_fast =
                before.get(&range).is_none_or(|old| bytes > old + limits.segment / PARTS);
            let waits = replica.is_counted && !is_over && !is_stale(grows_fast);
            if waits || checks.running.contains_key(&range) {
                continue;
            }
            match segments {
                Some(_) if checks.running.len() == LONG_SCANS_MAX => {}
                Some(_) => {
                    let (service, own_env, (watch, guard)) =
                        (self.clone(), env.clone(), oneshot::channel());
                    checks.running.insert(range, watch);
                    let scan = async move {
                        service.measure(&own_env, range).await;
                        drop(guard);
                    };
                    env.tasks.spawn("measure", Box::pin(scan));
                }
                None if is_over => large.push(range),
                None => counted.push(range),
            }
        }
        checks.running.retain(|_, watch| !watch.is_closed());
        // Many splits leave many small uncounted ranges, so scan those concurrently.
        for some in counted.chunks(COUNTED_AT_ONCE).chain(large.chunks(1)) {
            join_all(some.iter().map(|range| self.measure(env, *range))).await;
        }
        again
    }

    async fn measure(&self, env: &Env, range: RangeId) {
        // The lease may have moved, or the meta range may be unavailable.
        if let Err(refusal) = self.divide(env, range).await {
            tracing::debug!(%range, why = refusal.message, "not split");
        }
    }

    /// Scans a range, corrects its size and its segments, and splits it if too large.
    async fn divide(&self, env: &Env, range: RangeId) -> Result<(), RangeError> {
        let broken = |error| {
            self.store.damaged(&error);
            super::unknown("the engine failed")
        };
        let (state, view) = self.store.view(range).map_err(broken)?;
        let Some(state) = state else { return Ok(()) };
        let bounds = &state.descriptor;
        let shared = self.store.shared();
        let limits = self.store.size_limits(&bounds.start);
        let mut scan = SizeScan::new(view.clone(), bounds, limits.segment / PARTS);
        // Another leaseholder may have corrected the size meanwhile, which must not happen twice.
        let unchanged = || {
            let is_same = |now: &Arc<Published>| {
                now.descriptor.generation == bounds.generation
                    && now.is_counted == state.applied.is_counted
            };
            shared
                .published(range)
                .filter(is_same)
                .ok_or_else(|| super::unknown("the range has changed"))
        };
        while scan.slice(SLICE).map_err(broken)? {
            unchanged()?;
            env.pace().await;
        }
        let size = scan.size().total();
        let load = unchanged()?.load.clone();
        let mut cuts: Vec<_> = scan.cuts().iter().map(|key| self.policy.boundary(key)).collect();
        cuts.retain(|key| *key > bounds.start);
        let mut key = match cuts.first().filter(|_| limits.keeps_database && size > limits.segment)
        {
            Some(middle) => {
                // On a single node, a boundary between shards would only make commits dearer.
                let parts_shards = size > limits.range || shared.member_localities().len() > 1;
                self.database_edge(&*view, bounds, middle, parts_shards).map_err(broken)?
            }
            None => None,
        };
        if key.is_none() && size > limits.range {
            cuts.truncate(if limits.keeps_database { cuts.len().div_ceil(2) } else { 1 });
            let writes = load.writes.peek();
            key = cuts.into_iter().min_by_key(|key| spanning(&writes, key));
        }
        // The old segments stay before a split, so that a failed one is tried again.
        let segments = (key.is_none() && limits.segment < size.min(limits.range))
            .then(|| Segments::of(&scan.parts(), &bounds.end, limits.segment, state.applied.index));
        let difference = scan.size() - state.applied.size;
        drop((scan, view));
        if difference != Default::default() || !state.applied.is_counted || segments.is_some() {
            let generation = bounds.generation;
            let recount = Recount { difference, generation, includes_intents: true, segments };
            self.propose(range, CommandKind::Recount(recount)).await?;
        }
        let is_stuck = key.is_none() && size > limits.range;
        load.unsplittable_bytes.store(if is_stuck { size } else { 0 }, Ordering::Relaxed);
        if let Some(key) = key {
            self.split(range, key, 0).await?;
            tracing::info!(%range, bytes = size, "a large range was split");
        } else if is_stuck {
            tracing::info!(%range, bytes = size, "single-row range is too large but cannot split");
        }
        Ok(())
    }

    /// Returns an edge of the database of `key` beyond which the range has other rows.
    fn database_edge(
        &self,
        view: &dyn EngineSnapshot,
        range: &RangeDescriptor,
        key: &[u8],
        parts_shards: bool,
    ) -> Result<Option<Bytes>, EngineError> {
        let database = |key: &[u8]| match parts_shards {
            true => self.policy.database(key),
            false => self.policy.whole_database(key),
        };
        let Some(own) = database(key) else { return Ok(None) };
        let first_in = |start: &Bytes, end: &Bytes| {
            let span = (start < end).then(|| keys::engine_span(Space::Data, start, end));
            span.and_then(|span| view.scan(span).next()).transpose()
        };
        if first_in(&range.start, &own.start)?.is_some() {
            return Ok(Some(own.start));
        }
        let Some((next, _)) = first_in(&own.end, &range.end)? else { return Ok(None) };
        // The empty keys in between stay on the left, with the database that they belong to.
        let next = keys::decode_engine_key(&next).and_then(|(key, _)| database(&key));
        Ok(Some(next.map_or(own.end, |span| span.start)))
    }
}
