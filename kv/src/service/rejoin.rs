//! Merges the ranges of a database that needs fewer ([`crate::placement::boundaries`]).
//!
//! Only the planner knows the load of both sides and the commits that span them. It moves the smaller
//! range to the other's nodes. The left leaseholder then checks the current boundary, and merges.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{RangeError, Service, invalid};
use crate::api::{Protocol, Routing};
use crate::ids::RangeId;
use crate::placement::RangeView;
use crate::placement::boundaries::{LoadRules, MergeReason};
use crate::range::descriptor::RangeDescriptor;

/// How long a boundary must seem useless. A new planner has learned the rates by then.
const PATIENCE: Duration = Duration::from_secs(30);
/// The same, if commits span the boundary. They are measured, and not inferred from missing reports.
const COSTLY_PATIENCE: Duration = Duration::from_secs(3);
/// A commit counts against a boundary if it writes one of this many ranges on each side.
const REACH: usize = 8;
/// The first delay after an attempt, which may fail only after it has moved replicas. It doubles.
const RESPITE: Duration = Duration::from_secs(15);
const RESPITE_MAX: Duration = Duration::from_secs(3_600);

/// The ranges that should merge leftwards.
#[derive(Default)]
pub(super) struct Rejoins(BTreeMap<RangeId, Rejoin>);

#[derive(Clone, Copy)]
struct Rejoin {
    /// When to try.
    due: Duration,
    /// The delay after the next attempt.
    respite: Duration,
}

impl Rejoins {
    /// Notes an attempt.
    pub(super) fn postpone(&mut self, right: RangeId, now: Duration) {
        if let Some(Rejoin { due, respite }) = self.0.get_mut(&right) {
            *due = now + *respite;
            *respite = RESPITE_MAX.min(*respite * 2);
        }
    }
}

impl<P: Protocol> Service<P> {
    /// Returns true if two ranges with `bytes` together meet inside a database, at a boundary that
    /// neither a user nor their size requires.
    fn may_rejoin(&self, left: &RangeDescriptor, right: &RangeDescriptor, bytes: u64) -> bool {
        let (env, Some(rules)) = (self.router.env(), self.store.shared().zone_configs()) else {
            return false;
        };
        let limits = rules.of(&left.start).size_limits(&left.start);
        limits.keeps_database
            && left.end == right.start
            && bytes <= limits.range / 2
            && right.kept_until_ms <= env.clock.now().wall_ms()
            && rules.border(&left.start, &right.end).is_none()
            && self.policy.database(&right.start).is_some_and(|span| span.start < right.start)
    }

    /// Returns the pairs that are due, the smallest first, which copies the fewest bytes. Keeps
    /// balancing from separating them.
    pub(super) fn due_rejoins<'r>(
        &self,
        rejoins: &mut Rejoins,
        views: &mut [RangeView<'r>],
        rules: LoadRules,
    ) -> Vec<[(&'r RangeDescriptor, u64); 2]> {
        let now = self.store.clock().monotonic();
        let before = std::mem::take(&mut rejoins.0);
        let mut pairs = Vec::new();
        let is_joinable = |left: &RangeView<'r>, right: &RangeView<'r>| {
            left.stats.holder.and(right.stats.holder).is_some()
                && self.may_rejoin(left.range, right.range, left.stats.bytes + right.stats.bytes)
        };
        for run in views.chunk_by_mut(is_joinable).filter(|run| run.len() > 1) {
            let ids: Vec<RangeId> = run.iter().map(|view| view.range.id()).collect();
            for at in 1..run.len() {
                let [left, right] = &mut run[at - 1..=at] else { continue };
                let one = left.stats;
                let other = right.stats;
                // A row and its index entries may have other ranges between them.
                let (lower, upper) = ids.split_at(at);
                let near = (&lower[at.saturating_sub(REACH)..], &upper[..upper.len().min(REACH)]);
                let Some(reason) = rules.merges(
                    one.rates.requests + other.rates.requests,
                    one.rates.entries + other.rates.entries,
                    self.node_reports.shared_rate(near.0, near.1),
                ) else {
                    continue;
                };
                left.stays_with_neighbours = true;
                right.stays_with_neighbours = true;
                let new = Rejoin { due: now + PATIENCE, respite: RESPITE };
                let mut rejoin = before.get(&ids[at]).copied().unwrap_or(new);
                // After an attempt, the respite holds for any reason.
                if reason == MergeReason::Costly && rejoin.respite == RESPITE {
                    rejoin.due = rejoin.due.min(now + COSTLY_PATIENCE);
                }
                rejoins.0.insert(ids[at], rejoin);
                let pair = [(left.range, one.bytes), (right.range, other.bytes)];
                pairs.extend((rejoin.due <= now).then_some(pair));
            }
        }
        pairs.sort_by_key(|[left, right]| left.1 + right.1);
        pairs
    }

    /// Merges a locally leased range with its neighbour. The planner's view of both may be old.
    pub(super) async fn rejoin(&self, range: RangeId) -> Result<RangeDescriptor, RangeError> {
        let left = self.store.status(range)?;
        let right = self.router.status(left.descriptor.end.clone()).await;
        let right = right.map_err(|error| invalid(&error.to_string()))?;
        // A size is only an estimate after a split.
        let is_counted = |id| self.store.shared().published(id).is_some_and(|it| it.is_counted);
        if !(is_counted(range)
            && is_counted(right.descriptor.id())
            && self.may_rejoin(&left.descriptor, &right.descriptor, left.bytes + right.bytes))
        {
            return Err(invalid("the boundary is still needed"));
        }
        self.merge(range).await
    }
}
