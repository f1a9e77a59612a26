//! The ranges that sleep and are led from here. Twice a second their leases are made longer and a timestamp is closed there, at a cost that
//! does not depend on how many they are.
//!
//! Leases that rest on the same supports have a *pact*, and a [`Cohort`] in which they are moved on together. Looked at one by one are the
//! *single* ones: who has just fallen asleep, who has left the cohort, and all of a pact whose supports run out or change.
//!
//! - I1. A sleeper is single, or in its cohort, or among those that have left it and become single at the next look.
//! - I2. Who is in a cohort was last said to be quiet, and is.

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

/// Ranges that are woken at one look for want of support, or since a node is back. All at once would take so much that supports come
/// late for the next ones, and so on. What has no support now could not be written either.
const WAKES_MAX: usize = 512;

/// On whom leases rest: for thousands of ranges mostly on the same.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Pact {
    /// Nodes, and their supports for this one.
    pub(super) pledged: Vec<(NodeId, u64)>,
    seats: Vec<(NodeId, ReplicaKind)>,
}

/// Those that have one pact.
struct Parties {
    ranges: BTreeSet<RangeId>,
    /// One of them, for its members' nodes and who of them votes.
    like: Arc<RangeDescriptor>,
    cohort: Arc<Cohort>,
    /// As of the last look: how far the supports reach, and whether a member is there that is not pledged.
    lasts: Timestamp,
    is_back: bool,
}

/// All that is looked at of a range as long as nothing happens there.
pub(super) struct Sleeper {
    pub(super) tracker: Arc<Tracker>,
    /// Where its lease ends in its log.
    pub(super) expiration: Timestamp,
    /// Its lease, and where its log ends.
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
    /// From now on a range sleeps on these pledges, and on no others.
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

    /// Nothing is done for the range any more, if it was asleep.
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

    /// Makes leases as long as their supports reach. Says who has to wake: where that is too short, where a member is there that is not
    /// pledged (Q6 of `store::support`), and where the lease is revoked.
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

    /// Closes `target` wherever the lease is held `now` and nobody is still to write below, which `closes` sees to for a single range.
    /// Adds who has become quiet, or is no more.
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
            let (sleeper, pact) = self.all.get_mut(range).expect("who is single sleeps");
            let is_held = now < sleeper.lease_end() && !sleeper.is_revoked();
            let quiet = (is_held && closes(&sleeper.tracker)).then_some(sleeper.place);
            if std::mem::replace(&mut sleeper.said_quiet, quiet) != quiet {
                changes.insert(*range, quiet);
            }
            let cohort = &self.pacts[pact].cohort;
            !quiet.is_some_and(|place| sleeper.tracker.join(cohort, *range, place.sequence))
        });
    }

    /// Takes a step for each pact, which says whether that will do for its cohort. For whom it does not, those are single afterwards.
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

    /// Its followers may be released once it is awake: a lease that went on growing would overlap the next one.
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
