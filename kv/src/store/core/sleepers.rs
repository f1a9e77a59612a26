//! Quiesced ranges led by this store. Their leases and closed timestamps advance twice a second, at
//! a cost independent of their number.
//!
//! Leases with the same supporters share a `Pact` and advance together in a [`Cohort`]. A range is
//! handled individually (`single`) if it has just quiesced, has left its cohort, or its support is
//! expiring or changing.
//!
//! - I1. A quiesced range is in `single` or its cohort, or has left the cohort and enters `single`
//!   on the next pass.
//! - I2. Every cohort member is idle and was last announced as idle.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::pledges::Outlook;
use crate::clock::Timestamp;
use crate::ids::{NodeId, RangeId};
use crate::mutant::Mutant;
use crate::range::cohort::Cohort;
use crate::range::descriptor::{RangeDescriptor, Replica as Member, ReplicaKind};
use crate::range::tracker::Tracker;
use crate::store::shared::{Changes, Place};

/// Maximum ranges woken per pass by expiring support or a returning node. Waking all at once would
/// delay support for others and cascade. Unsupported ranges cannot commit writes anyway.
const WAKES_MAX: usize = 512;

/// The supporters of a lease, typically shared by thousands of ranges.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Pact {
    /// Supporting nodes and their support epochs.
    pub(super) pledged: Vec<(NodeId, u64)>,
    seats: Vec<(NodeId, ReplicaKind)>,
}

/// The ranges that share a `Pact`.
struct Parties {
    ranges: BTreeSet<RangeId>,
    /// A representative descriptor, for its nodes and voters.
    like: Arc<RangeDescriptor>,
    cohort: Arc<Cohort>,
    /// As of the last pass: the end of support, and whether a live member is unfortified.
    lasts: Timestamp,
    is_back: bool,
}

/// The state needed to maintain a quiesced range.
pub(super) struct Sleeper {
    pub(super) tracker: Arc<Tracker>,
    /// The lease expiration recorded in the log.
    pub(super) expiration: Timestamp,
    /// The lease sequence and last lease index.
    pub(super) place: Place,
    /// As [`super::Replica::said_quiet`].
    pub(super) said_quiet: Option<Place>,
}

impl Sleeper {
    /// As `Published::lease_end`.
    fn lease_end(&self) -> Timestamp {
        self.expiration.max(self.tracker.lasts())
    }

    fn is_revoked(&self) -> bool {
        self.tracker.is_revoked(self.place.sequence)
    }
}

#[derive(Default)]
pub(super) struct Sleepers {
    all: BTreeMap<RangeId, (Sleeper, Arc<Pact>)>,
    pacts: BTreeMap<Arc<Pact>, Parties>,
    single: BTreeSet<RangeId>,
}

impl Sleepers {
    /// Registers a quiesced range with exactly these supporters.
    pub(super) fn insert(
        &mut self,
        range: &Arc<RangeDescriptor>,
        pledged: &[(NodeId, u64)],
        sleeper: Sleeper,
    ) {
        self.remove(range.id());
        let seats = range.replicas.iter().map(|member| (member.node(), member.kind())).collect();
        let entry = self.pacts.entry(Arc::new(Pact { pledged: pledged.to_vec(), seats }));
        self.all.insert(range.id(), (sleeper, entry.key().clone()));
        let parties = entry.or_insert_with(|| Parties {
            ranges: BTreeSet::new(),
            like: range.clone(),
            cohort: Arc::default(),
            lasts: Timestamp::ZERO,
            is_back: false,
        });
        parties.ranges.insert(range.id());
        self.single.insert(range.id());
    }

    /// Unregisters a range if it was quiesced.
    pub(super) fn remove(&mut self, range: RangeId) -> Option<(Sleeper, Arc<Pact>)> {
        let (sleeper, pact) = self.all.remove(&range)?;
        sleeper.tracker.leave();
        self.single.remove(&range);
        let parties = self.pacts.get_mut(&pact).expect("a pact is kept while a sleeper has it");
        parties.ranges.remove(&range);
        if parties.ranges.is_empty() {
            self.pacts.remove(&pact);
        }
        Some((sleeper, pact))
    }

    /// Extends leases to the end of their support. Returns the ranges to wake: those with expiring
    /// support, a live unfortified member (Q6 of `store::support`) or a revoked lease.
    pub(super) fn prolong(&mut self, outlook: &Outlook) -> Vec<RangeId> {
        let Outlook { had, now, own, soon, .. } = outlook;
        self.move_cohorts(|Pact { pledged, .. }, parties| {
            let mut nodes = parties.like.replicas.iter().map(Member::node);
            parties.is_back = nodes.any(|node| had.is_news(node, pledged, *now))
                && outlook.mutant != Some(Mutant::SleeperIgnoresReturn);
            parties.lasts = had.lasts(pledged, &parties.like, *own);
            parties.cohort.last_until(parties.lasts);
            !parties.is_back && *soon <= parties.cohort.lasts()
        });
        let (mut revoked, mut due) = (Vec::new(), Vec::new());
        for range in &self.single {
            let (sleeper, pact) = &self.all[range];
            let Parties { lasts, is_back, .. } = self.pacts[pact];
            sleeper.tracker.last_until(lasts);
            if sleeper.is_revoked() {
                revoked.push(*range);
            } else if (is_back || sleeper.lease_end() < *soon) && due.len() < WAKES_MAX {
                due.push(*range);
            }
        }
        [revoked, due].concat()
    }

    /// Closes `target` on ranges with a valid lease and no pending write below it, using `closes`
    /// for individual ranges. Adds changes of idle status to `changes`.
    pub(super) fn close(
        &mut self,
        now: Timestamp,
        target: Timestamp,
        closes: impl Fn(&Tracker) -> bool,
        changes: &mut Changes,
    ) {
        self.move_cohorts(|_, Parties { cohort, .. }| {
            let is_held = now < cohort.lasts();
            if is_held {
                cohort.close(target);
            }
            is_held
        });
        self.single.retain(|range| {
            let (sleeper, pact) = self.all.get_mut(range).expect("range is quiesced");
            let is_held = now < sleeper.lease_end() && !sleeper.is_revoked();
            let quiet = (is_held && closes(&sleeper.tracker)).then_some(sleeper.place);
            if std::mem::replace(&mut sleeper.said_quiet, quiet) != quiet {
                changes.insert(*range, quiet);
            }
            let cohort = &self.pacts[pact].cohort;
            !quiet.is_some_and(|place| sleeper.tracker.join(cohort, *range, place.sequence))
        });
    }

    /// Runs `step` for each `Pact`. If it returns false, the cohort's ranges move to `single`.
    fn move_cohorts(&mut self, step: impl Fn(&Pact, &mut Parties) -> bool) {
        for (pact, parties) in &mut self.pacts {
            if !step(pact, parties) {
                parties.ranges.iter().for_each(|range| self.all[range].0.tracker.leave());
            }
            let left = parties.cohort.take_left();
            self.single.extend(left.into_iter().filter(|range| parties.ranges.contains(range)));
        }
    }

    pub(super) fn contains(&self, range: RangeId) -> bool {
        self.all.contains_key(&range)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A woken leader may release its followers, so further extensions could overlap the next
    /// lease.
    #[test]
    fn the_lease_of_who_has_woken_does_not_grow_with_the_others() {
        let (ts, mut sleepers) = (Timestamp::from_raw, Sleepers::default());
        let trackers = [1, 2].map(|range_id| {
            let range = Arc::new(RangeDescriptor { range_id, ..RangeDescriptor::default() });
            let (tracker, expiration) = (Arc::new(Tracker::default()), ts(10));
            let place = Place { sequence: 1, lease_index: 0 };
            let sleeper = Sleeper { tracker: tracker.clone(), expiration, place, said_quiet: None };
            sleepers.insert(&range, &[], sleeper);
            tracker
        });
        sleepers.close(ts(5), ts(1), |_| true, &mut Changes::default());
        assert!(sleepers.single.is_empty());
        let (_, pact) = sleepers.remove(RangeId(1)).unwrap();
        sleepers.pacts[&pact].cohort.last_until(ts(20));
        assert_eq!(trackers.map(|tracker| tracker.lasts()), [ts(0), ts(20)]);
    }
}
