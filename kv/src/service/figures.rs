//! Range statistics that leaseholders report for placement.
//!
//! Each report covers 1,000 ranges or a tenth of the node's ranges, whichever is more. The planner
//! thus has all statistics within ten seconds, or one in a small cluster. Unchanged ranges are
//! omitted unless the receiver has lost its state.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::ids::{NodeId, RangeId};
use crate::placement::Figures;
use crate::range::directory::Directory;
use crate::rpc::{NodeReport, ServedRange};
use crate::store::{Counts, StoreHandle};

/// Minimum ranges visited per report.
const PORTION_MIN: usize = 1_000;
/// Reports needed to cover all ranges.
const PORTIONS: usize = 10;
/// Age at which a sample is discarded.
const REMEMBERED: Duration = Duration::from_secs(60);
/// Interval for resending unchanged statistics, which may have been dropped before the directory
/// knew the range.
const REPEATED_AFTER: Duration = Duration::from_secs(600);

/// Tracks the statistics that this node has reported.
#[derive(Default)]
pub(super) struct Tally {
    seen: BTreeMap<RangeId, Seen>,
    /// The range at which the next report starts.
    next: Option<RangeId>,
    /// The receiver's epoch: see `NodesAnswer::census`.
    census: Option<u64>,
}

/// The last sample of a range.
struct Seen {
    at: Duration,
    served: Counts,
    /// The derived statistics, and when they were reported.
    figures: ServedRange,
    said: Option<Duration>,
}

impl Tally {
    /// Builds the next report, taking the static fields from `own`.
    pub(super) fn report(&mut self, store: &StoreHandle, own: &NodeReport) -> NodeReport {
        let report = store.report(own);
        let most = (report.replicas as usize / PORTIONS).max(PORTION_MIN);
        let (served, next) = store.served(self.next.unwrap_or(RangeId(0)), most);
        let now = store.clock().monotonic();
        self.next = next;
        if next.is_none() {
            self.seen.retain(|_, seen| now.saturating_sub(seen.at) < REMEMBERED);
        }
        let served = served.into_iter().filter_map(|served| self.news(served, now)).collect();
        NodeReport { served, ..report }
    }

    /// Records the receiver's epoch. If it changed or is unknown, all statistics are resent.
    pub(super) fn was_heard(&mut self, census: Option<u64>) {
        if census.is_none() || census != self.census {
            self.seen.values_mut().for_each(|seen| seen.said = None);
        }
        self.census = census;
    }

    /// Returns a range's statistics if they need reporting. Rates are smoothed with a weight of one
    /// half.
    fn news(&mut self, served: Counts, now: Duration) -> Option<ServedRange> {
        let Counts { range, sequence, bytes, .. } = served;
        let before = self.seen.get(&range).filter(|seen| seen.served.sequence == sequence);
        // The first sample yields no rate.
        let (requests, foreign) =
            before.map_or((0, 0), |Seen { at, served: was, figures, .. }| {
                let ms = u64::try_from((now - *at).as_millis()).unwrap_or(u64::MAX).max(1);
                let rate = |is: u64, was: u64| is.saturating_sub(was).saturating_mul(1_000) / ms;
                (
                    figures.requests / 2 + rate(served.requests, was.requests) / 2,
                    figures.foreign / 2 + rate(served.foreign, was.foreign) / 2,
                )
            });
        let figures = ServedRange { range_id: range.0, sequence, bytes, requests, foreign };
        let said = before.filter(|seen| seen.figures == figures).and_then(|seen| seen.said);
        let said = said.filter(|said| now - *said < REPEATED_AFTER);
        self.seen.insert(range, Seen { at: now, served, figures, said: said.or(Some(now)) });
        said.is_none().then_some(figures)
    }
}

/// Reported statistics of all ranges, with their lease sequences.
#[derive(Default)]
pub(super) struct Known(BTreeMap<RangeId, (u64, Figures)>);

impl Known {
    /// Records a report unless it is from an older lease.
    pub(super) fn hear(&mut self, node: NodeId, said: &ServedRange) {
        let ServedRange { range_id, sequence, bytes, requests, foreign } = *said;
        let known = self.0.entry(RangeId(range_id)).or_default();
        if sequence >= known.0 {
            *known = (sequence, Figures { holder: Some(node), bytes, requests, foreign });
        }
    }

    /// Returns a range's latest statistics.
    pub(super) fn of(&self, range: RangeId) -> Figures {
        self.0.get(&range).map(|(_, figures)| *figures).unwrap_or_default()
    }

    /// Records a lease transfer.
    pub(super) fn given(&mut self, range: RangeId, to: NodeId) {
        if let Some((_, known)) = self.0.get_mut(&range) {
            known.holder = Some(to);
        }
    }

    /// Drops ranges that no longer exist.
    pub(super) fn sweep(&mut self, directory: &Directory) {
        if self.0.len() > 2 * directory.len() {
            self.0.retain(|range, _| directory.of(*range).is_some());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_a_range_that_is_as_it_was_nothing_is_said() {
        let mut tally = Tally::default();
        tally.was_heard(Some(1));
        let say = |tally: &mut Tally, second, sequence, requests| {
            let served = Counts { range: RangeId(7), sequence, bytes: 9, requests, foreign: 0 };
            tally.news(served, Duration::from_secs(second)).map(|said| said.requests)
        };
        let said = [(0, 0), (1, 0), (2, 8), (3, 8), (4, 8), (5, 8), (6, 8)];
        let said = said.map(|(second, requests)| say(&mut tally, second, 1, requests));
        assert_eq!(said, [Some(0), None, Some(4), Some(2), Some(1), Some(0), None]);
        assert_eq!(say(&mut tally, 7, 3, 8), Some(0), "another one has had the lease meanwhile");
        tally.was_heard(Some(1));
        assert_eq!(say(&mut tally, 8, 3, 8), None);
        for (second, census) in [(9, Some(2)), (10, None)] {
            tally.was_heard(census);
            assert_eq!(say(&mut tally, second, 3, 8), Some(0), "{census:?} has not heard it");
        }
    }

    #[test]
    fn what_the_last_holder_says_counts() {
        let mut known = Known::default();
        let said = |sequence, requests| ServedRange {
            range_id: 7,
            sequence,
            requests,
            ..ServedRange::default()
        };
        known.hear(NodeId(1), &said(1, 100));
        known.hear(NodeId(2), &said(2, 10));
        known.hear(NodeId(1), &said(1, 300));
        let now = known.of(RangeId(7));
        assert_eq!((now.holder, now.requests), (Some(NodeId(2)), 10));
        assert_eq!(known.of(RangeId(8)), Figures::default());
        known.sweep(&Directory::default());
        assert_eq!(known.of(RangeId(7)), Figures::default());
    }
}
