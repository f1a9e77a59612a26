//! Quiesced ranges led by this store. Their leases and closed timestamps advance twice a second, at
//! a cost independent of their number.
//!
//! Leases with the same supporters share a `SupporterSet` and advance together in a [`Cohort`]. A
//! range is handled individually (`single`) if it has just quiesced, has left its cohort, or its
//! support is expiring or changing.
//!
//! - QUIESCED-RANGES-1. A quiesced range is in `single` or its cohort, or has left the cohort and
//!   enters `single` on the next pass.
//! - QUIESCED-RANGES-2. Every cohort member is idle and was last announced as idle.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::fortification::TickInputs;
use crate::clock::Timestamp;
use crate::ids::{NodeId, RangeId};
use crate::mutant::Mutant;
use crate::range::cohort::Cohort;
use crate::range::descriptor::{RangeDescriptor, Replica as Member, ReplicaKind};
use crate::range::tracker::Tracker;
use crate::store::shared::{Changes, LogPosition};

/// Maximum ranges woken per pass by expiring support or a returning node. Waking all at once would
/// delay support for others and cascade. Unsupported ranges cannot commit writes anyway.
const WAKES_MAX: usize = 512;

/// The supporters of a lease, typically shared by thousands of ranges.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SupporterSet {
    /// Supporting nodes and their support epochs.
    pub(super) fortified: Vec<(NodeId, u64)>,
    seats: Vec<(NodeId, ReplicaKind)>,
}

/// The ranges that share a `SupporterSet`.
struct SupportedRanges {
    ranges: BTreeSet<RangeId>,
    /// A representative descriptor, for its nodes and voters.
    like: Arc<RangeDescriptor>,
    cohort: Arc<Cohort>,
    /// As of the last pass: the end of support, and whether a live member is unfortified.
    lasts: Timestamp,
    is_back: bool,
}

/// The state needed to maintain a quiesced range.
pub(super) struct QuiescedRange {
    pub(super) tracker: Arc<Tracker>,
    /// The lease expiration recorded in the log.
    pub(super) expiration: Timestamp,
    /// The lease sequence and last lease index.
    pub(super) place: LogPosition,
    /// As [`super::Replica::announced_idle`].
    pub(super) announced_idle: Option<LogPosition>,
}

impl QuiescedRange {
    /// As `Published::lease_end`.
    fn lease_end(&self) -> Timestamp {
        self.expiration.max(self.tracker.lasts())
    }

    fn is_revoked(&self) -> bool {
        self.tracker.is_revoked(self.place.sequence)
    }
}

#[derive(Default)]
pub(super) struct QuiescedRanges {
    all: BTreeMap<RangeId, (QuiescedRange, Arc<SupporterSet>)>,
    pacts: BTreeMap<Arc<SupporterSet>, SupportedRanges>,
    single: BTreeSet<RangeId>,
}

impl QuiescedRanges {
    /// Registers a quiesced range with exactly these supporters.
    pub(super) fn insert(
        &mut self,
        range: &Arc<RangeDescriptor>,
        fortified: &[(NodeId, u64)],
        quiesced_range: QuiescedRange,
    ) {
        self.remove(range.id());
        let seats = range.replicas.iter().map(|member| (member.node(), member.kind())).collect();
        let entry =
            self.pacts.entry(Arc::new(SupporterSet { fortified: fortified.to_vec(), seats }));
        self.all.insert(range.id(), (quiesced_range, entry.key().clone()));
        let parties = entry.or_insert_with(|| SupportedRanges {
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
    pub(super) fn remove(&mut self, range: RangeId) -> Option<(QuiescedRange, Arc<SupporterSet>)> {
        let (quiesced_range, supporter_set) = self.all.remove(&range)?;
        quiesced_range.tracker.leave();
        self.single.remove(&range);
        let parties =
            self.pacts.get_mut(&supporter_set).expect("a pact is kept while a sleeper has it");
        parties.ranges.remove(&range);
        if parties.ranges.is_empty() {
            self.pacts.remove(&supporter_set);
        }
        Some((quiesced_range, supporter_set))
    }

    /// Extends leases to the end of their support. Returns the ranges to wake: those with expiring
    /// support, a live unfortified member (STORE-LIVENESS-6) or a revoked lease.
    pub(super) fn prolong(&mut self, outlook: &TickInputs) -> Vec<RangeId> {
        let TickInputs { had, now, own, soon, .. } = outlook;
        self.move_cohorts(|SupporterSet { fortified, .. }, parties| {
            let mut nodes = parties.like.replicas.iter().map(Member::node);
            parties.is_back = nodes.any(|node| had.is_news(node, fortified, *now))
                && outlook.mutant != Some(Mutant::SleeperIgnoresReturn);
            parties.lasts = had.lasts(fortified, &parties.like, *own);
            parties.cohort.last_until(parties.lasts);
            !parties.is_back && *soon <= parties.cohort.lasts()
        });
        let mut revoked = Vec::new();
        let mut due = Vec::new();
        for range in &self.single {
            let (quiesced_range, supporter_set) = &self.all[range];
            let SupportedRanges { lasts, is_back, .. } = self.pacts[supporter_set];
            quiesced_range.tracker.last_until(lasts);
            if quiesced_range.is_revoked() {
                revoked.push(*range);
            } else if (is_back || quiesced_range.lease_end() < *soon) && due.len() < WAKES_MAX {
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
        self.move_cohorts(|_, SupportedRanges { cohort, .. }| {
            let is_held = now < cohort.lasts();
            if is_held {
                cohort.close(target);
            }
            is_held
        });
        self.single.retain(|range| {
            let (quiesced_range, supporter_set) =
                self.all.get_mut(range).expect("range is quiesced");
            let is_held = now < quiesced_range.lease_end() && !quiesced_range.is_revoked();
            let quiet =
                (is_held && closes(&quiesced_range.tracker)).then_some(quiesced_range.place);
            if std::mem::replace(&mut quiesced_range.announced_idle, quiet) != quiet {
                changes.insert(*range, quiet);
            }
            let cohort = &self.pacts[supporter_set].cohort;
            !quiet.is_some_and(|place| quiesced_range.tracker.join(cohort, *range, place.sequence))
        });
    }

    /// Runs `step` for each `SupporterSet`. If it returns false, the cohort's ranges move to
    /// `single`.
    fn move_cohorts(&mut self, step: impl Fn(&SupporterSet, &mut SupportedRanges) -> bool) {
        for (supporter_set, parties) in &mut self.pacts {
            if !step(supporter_set, parties) {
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
    fn unquiesced_lease_is_not_extended_with_its_cohort() {
        let (ts, mut quiesced_ranges) = (Timestamp::from_raw, QuiescedRanges::default());
        let trackers = [1, 2].map(|range_id| {
            let range = Arc::new(RangeDescriptor { range_id, ..RangeDescriptor::default() });
            let (tracker, expiration) = (Arc::new(Tracker::default()), ts(10));
            let place = LogPosition { sequence: 1, lease_index: 0 };
            let quiesced_range =
                QuiescedRange { tracker: tracker.clone(), expiration, place, announced_idle: None };
            quiesced_ranges.insert(&range, &[], quiesced_range);
            tracker
        });
        quiesced_ranges.close(ts(5), ts(1), |_| true, &mut Changes::default());
        assert!(quiesced_ranges.single.is_empty());
        let (_, supporter_set) = quiesced_ranges.remove(RangeId(1)).unwrap();
        quiesced_ranges.pacts[&supporter_set].cohort.last_until(ts(20));
        assert_eq!(trackers.map(|tracker| tracker.lasts()), [ts(0), ts(20)]);
    }
}
