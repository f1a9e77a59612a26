//! Range statistics that leaseholders report for placement.
//!
//! Each report covers 1,000 ranges or a tenth of the node's ranges, whichever is more. The planner
//! thus has all statistics within ten seconds, or one in a small cluster. Unchanged ranges are
//! omitted unless the receiver has lost its state.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::ids::{NodeId, RangeId};
use crate::placement::RangeStats;
use crate::range::directory::Directory;
use crate::rpc::{NodeReport, ServedRange};
use crate::store::{Counts, StoreHandle};

/// Minimum ranges visited per report.
const MIN_BATCH_SIZE: usize = 1_000;
/// Reports needed to cover all ranges.
const BATCHES: usize = 10;
/// Age at which a sample is discarded.
const REMEMBERED: Duration = Duration::from_secs(60);
/// Interval for resending unchanged statistics, which may have been dropped before the directory
/// knew the range.
const REPEATED_AFTER: Duration = Duration::from_secs(600);

/// Tracks the statistics that this node has reported.
#[derive(Default)]
pub(super) struct StatsReporter {
    seen: BTreeMap<RangeId, Sample>,
    /// The range at which the next report starts.
    next: Option<RangeId>,
    /// The receiver's epoch: see `NodesAnswer::node_reports`.
    node_reports: Option<u64>,
}

/// The last sample of a range.
struct Sample {
    at: Duration,
    served: Counts,
    /// The derived statistics, and when they were reported.
    stats: ServedRange,
    reported: Option<Duration>,
}

impl StatsReporter {
    /// Builds the next report, taking the static fields from `own`.
    pub(super) fn report(&mut self, store: &StoreHandle, own: &NodeReport) -> NodeReport {
        let report = store.report(own);
        let most = (report.replicas as usize / BATCHES).max(MIN_BATCH_SIZE);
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
    pub(super) fn note_receiver_epoch(&mut self, node_reports: Option<u64>) {
        if node_reports.is_none() || node_reports != self.node_reports {
            self.seen.values_mut().for_each(|seen| seen.reported = None);
        }
        self.node_reports = node_reports;
    }

    /// Returns a range's statistics if they need reporting. Rates are smoothed with a weight of one
    /// half.
    fn news(&mut self, served: Counts, now: Duration) -> Option<ServedRange> {
        let Counts { range, sequence, bytes, .. } = served;
        let before = self.seen.get(&range).filter(|seen| seen.served.sequence == sequence);
        // The first sample yields no rate.
        let (requests, foreign) =
            before.map_or((0, 0), |Sample { at, served: was, stats, .. }| {
                let ms = u64::try_from((now - *at).as_millis()).unwrap_or(u64::MAX).max(1);
                let rate = |is: u64, was: u64| is.saturating_sub(was).saturating_mul(1_000) / ms;
                (
                    stats.requests / 2 + rate(served.requests, was.requests) / 2,
                    stats.foreign / 2 + rate(served.foreign, was.foreign) / 2,
                )
            });
        let stats = ServedRange { range_id: range.0, sequence, bytes, requests, foreign };
        let reported = before.filter(|seen| seen.stats == stats).and_then(|seen| seen.reported);
        let reported = reported.filter(|reported| now - *reported < REPEATED_AFTER);
        self.seen
            .insert(range, Sample { at: now, served, stats, reported: reported.or(Some(now)) });
        reported.is_none().then_some(stats)
    }
}

/// Reported statistics of all ranges, with their lease sequences.
#[derive(Default)]
pub(super) struct ReportedStats(BTreeMap<RangeId, (u64, RangeStats)>);

impl ReportedStats {
    /// Records a report unless it is from an older lease.
    pub(super) fn record_stats(&mut self, node: NodeId, served_range: &ServedRange) {
        let ServedRange { range_id, sequence, bytes, requests, foreign } = *served_range;
        let known = self.0.entry(RangeId(range_id)).or_default();
        if sequence >= known.0 {
            *known = (sequence, RangeStats { holder: Some(node), bytes, requests, foreign });
        }
    }

    /// Returns a range's latest statistics.
    pub(super) fn of(&self, range: RangeId) -> RangeStats {
        self.0.get(&range).map(|(_, stats)| *stats).unwrap_or_default()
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
    fn unchanged_range_is_not_reported() {
        let mut tally = StatsReporter::default();
        tally.note_receiver_epoch(Some(1));
        let report_at = |tally: &mut StatsReporter, second, sequence, requests| {
            let served = Counts { range: RangeId(7), sequence, bytes: 9, requests, foreign: 0 };
            tally.news(served, Duration::from_secs(second)).map(|reported| reported.requests)
        };
        let reported = [(0, 0), (1, 0), (2, 8), (3, 8), (4, 8), (5, 8), (6, 8)];
        let reported =
            reported.map(|(second, requests)| report_at(&mut tally, second, 1, requests));
        assert_eq!(reported, [Some(0), None, Some(4), Some(2), Some(1), Some(0), None]);
        assert_eq!(
            report_at(&mut tally, 7, 3, 8),
            Some(0),
            "another one has had the lease meanwhile"
        );
        tally.note_receiver_epoch(Some(1));
        assert_eq!(report_at(&mut tally, 8, 3, 8), None);
        for (second, node_reports) in [(9, Some(2)), (10, None)] {
            tally.note_receiver_epoch(node_reports);
            assert_eq!(
                report_at(&mut tally, second, 3, 8),
                Some(0),
                "{node_reports:?} has not received it"
            );
        }
    }

    #[test]
    fn report_of_the_latest_leaseholder_wins() {
        let mut known = ReportedStats::default();
        let served_range = |sequence, requests| ServedRange {
            range_id: 7,
            sequence,
            requests,
            ..ServedRange::default()
        };
        known.record_stats(NodeId(1), &served_range(1, 100));
        known.record_stats(NodeId(2), &served_range(2, 10));
        known.record_stats(NodeId(1), &served_range(1, 300));
        let now = known.of(RangeId(7));
        assert_eq!((now.holder, now.requests), (Some(NodeId(2)), 10));
        assert_eq!(known.of(RangeId(8)), RangeStats::default());
        known.sweep(&Directory::default());
        assert_eq!(known.of(RangeId(7)), RangeStats::default());
    }
}
