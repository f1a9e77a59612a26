//! Range statistics that leaseholders report for placement.
//!
//! Each report covers 1,000 ranges or a tenth of the node's ranges, whichever is more. The planner
//! thus has all statistics within ten seconds, or one in a small cluster. Ranges that have hardly
//! changed are omitted unless the receiver has lost its state.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::ids::{NodeId, RangeId};
use crate::placement::load::{Estimate, Meter};
use crate::placement::{RangeStats, Usage};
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
    meter: Meter,
    /// The size and rates that the receiver has, and when they were reported.
    reported: Option<(u64, Usage, Duration)>,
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
        let served = served.into_iter().filter_map(|it| self.news(it, now)).collect();
        NodeReport { served, ..report }
    }

    /// Records the receiver's epoch. If it changed or is unknown, all statistics are resent.
    pub(super) fn note_receiver_epoch(&mut self, node_reports: Option<u64>) {
        if node_reports.is_none() || node_reports != self.node_reports {
            self.seen.values_mut().for_each(|seen| seen.reported = None);
        }
        self.node_reports = node_reports;
    }

    /// Returns a range's statistics if they need reporting.
    fn news(&mut self, served: Counts, now: Duration) -> Option<ServedRange> {
        let Counts { range, sequence, bytes, usage, .. } = served;
        let before = self.seen.remove(&range).filter(|seen| seen.served.sequence == sequence);
        // The first sample yields no rate.
        let (meter, reported) = before.map_or((Meter::new(now, usage), None), |mut seen| {
            let has_same_keys = seen.served.end == served.end;
            if !has_same_keys {
                seen.meter.forget();
            }
            // A merge or a recount changes the size without a write.
            if !has_same_keys || !seen.served.is_counted {
                seen.meter.skip_written(usage.written);
            }
            seen.meter.sample(now, usage);
            (seen.meter, seen.reported)
        });
        let rates = meter.rates();
        let known = reported.filter(|(size, known, at)| {
            *size == bytes && !rates.differs_from(known) && now - *at < REPEATED_AFTER
        });
        let reported = known.or(Some((bytes, rates, now)));
        self.seen.insert(range, Sample { at: now, served, meter, reported });
        let Usage { requests, foreign, entries, read, written } = rates;
        known.is_none().then_some(ServedRange {
            range_id: range.0,
            sequence,
            bytes,
            requests,
            foreign,
            entries,
            read,
            written,
        })
    }
}

/// What a range's latest leaseholder has reported.
#[derive(Default)]
struct Reported {
    sequence: u64,
    holder: Option<NodeId>,
    bytes: u64,
    estimate: Estimate,
}

/// Reported statistics of all ranges.
#[derive(Default)]
pub(super) struct ReportedStats(BTreeMap<RangeId, Reported>);

impl ReportedStats {
    /// Records a report unless it is from an older lease.
    pub(super) fn record_stats(&mut self, node: NodeId, served: &ServedRange, now: Duration) {
        let ServedRange { range_id, sequence, bytes, requests, foreign, entries, read, written } =
            *served;
        let known = self.0.entry(RangeId(range_id)).or_default();
        if sequence >= known.sequence {
            let rates = Usage { requests, foreign, entries, read, written };
            known.estimate.record(rates, sequence > known.sequence, now);
            known.sequence = sequence;
            known.holder = Some(node);
            known.bytes = bytes;
        }
    }

    /// Returns a range's latest statistics.
    pub(super) fn of(&self, range: RangeId, now: Duration) -> RangeStats {
        let stats = |known: &Reported| {
            let (rates, is_provisional) = known.estimate.rates(now);
            RangeStats { holder: known.holder, bytes: known.bytes, rates, is_provisional }
        };
        self.0.get(&range).map(stats).unwrap_or_default()
    }

    /// Records a lease transfer.
    pub(super) fn given(&mut self, range: RangeId, to: NodeId) {
        if let Some(known) = self.0.get_mut(&range) {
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

    fn counts(sequence: u64, requests: u64) -> Counts {
        let usage = Usage { requests, ..Usage::default() };
        let end = bytes::Bytes::new();
        Counts { range: RangeId(7), sequence, end, bytes: 9, is_counted: true, usage }
    }

    #[test]
    fn unchanged_range_is_not_reported() {
        let mut tally = StatsReporter::default();
        tally.note_receiver_epoch(Some(1));
        let report_at = |tally: &mut StatsReporter, second, sequence, requests| {
            let news = tally.news(counts(sequence, requests), Duration::from_secs(second));
            news.map(|reported| reported.requests)
        };
        let reported = [(0, 0), (1, 100), (2, 200), (3, 303), (4, 303), (20, 303), (21, 303)];
        let reported =
            reported.map(|(second, requests)| report_at(&mut tally, second, 1, requests));
        assert_eq!(reported, [Some(0), Some(100), None, None, Some(76), Some(0), None]);
        assert_eq!(
            report_at(&mut tally, 22, 3, 8),
            Some(0),
            "another one has had the lease meanwhile"
        );
        tally.note_receiver_epoch(Some(1));
        assert_eq!(report_at(&mut tally, 23, 3, 8), None);
        for (second, node_reports) in [(24, Some(2)), (25, None)] {
            tally.note_receiver_epoch(node_reports);
            assert_eq!(
                report_at(&mut tally, second, 3, 8),
                Some(0),
                "{node_reports:?} has not received it"
            );
        }
    }

    #[test]
    fn writes_are_reported_and_a_recount_is_no_write() {
        let rates = |is_counted| {
            let (mut tally, first) = (StatsReporter::default(), counts(1, 0));
            tally.news(Counts { is_counted, ..first.clone() }, Duration::ZERO);
            let usage = Usage { requests: 5, entries: 4, written: 900, ..Usage::default() };
            let news = tally.news(Counts { usage, ..first }, Duration::from_secs(1));
            news.map(|news| (news.requests, news.entries, news.written))
        };
        assert_eq!(rates(true), Some((5, 4, 900)));
        assert_eq!(rates(false), Some((5, 4, 0)));
    }

    #[test]
    fn report_of_the_latest_leaseholder_wins() {
        let (mut known, later) = (ReportedStats::default(), Duration::from_secs(60));
        let served_range = |sequence, requests| ServedRange {
            range_id: 7,
            sequence,
            requests,
            ..ServedRange::default()
        };
        known.record_stats(NodeId(1), &served_range(1, 100), Duration::ZERO);
        known.record_stats(NodeId(2), &served_range(2, 10), Duration::ZERO);
        known.record_stats(NodeId(1), &served_range(1, 300), Duration::ZERO);
        let now = known.of(RangeId(7), later);
        assert_eq!((now.holder, now.rates.requests), (Some(NodeId(2)), 10));
        assert_eq!(known.of(RangeId(8), later), RangeStats::default());
        known.sweep(&Directory::default());
        assert_eq!(known.of(RangeId(7), later), RangeStats::default());
    }
}
