//! Closed timestamps from the side channel. See `store::closed_ts` for the rules.

use std::collections::{BTreeMap, BTreeSet};

use crate::clock::Timestamp;
use crate::ids::{NodeId, RangeId};
use crate::range::bootstrap::META_RANGE;
use crate::rpc::{ClosedTimestamps, IdleRange};
use crate::store::shared::Shared;
use crate::store::shared::table::Published;

/// Maximum idle ranges tracked per leaseholder.
const RANGES_MAX: usize = 1 << 20;

/// A place in a range's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogPosition {
    /// The sequence of the lease.
    pub(crate) sequence: u64,
    /// The highest lease index that has applied or may still apply.
    pub(crate) lease_index: u64,
}

/// A leaseholder's idle ranges and their log positions.
pub(crate) type IdleRanges = BTreeMap<RangeId, LogPosition>;

/// Idle status changes: a log position if now idle, or `None` if active.
pub(crate) type Changes = BTreeMap<RangeId, Option<LogPosition>>;

/// Side-channel state of one leaseholder.
#[derive(Default)]
struct SenderState {
    /// The sender's incarnation and last message number. Unused for the local store.
    number: (u64, u64),
    through: Timestamp,
    ranges: IdleRanges,
    /// Formerly idle ranges, with their last position and closed timestamp.
    before: BTreeMap<RangeId, (LogPosition, Timestamp)>,
}

impl SenderState {
    /// Keeps the last closed timestamp of a range that became active. It remains valid.
    fn becomes_busy(&mut self, range: RangeId, place: LogPosition) {
        if self.before.len() >= RANGES_MAX {
            self.before.clear();
        }
        self.before.insert(range, (place, self.through));
    }

    /// Returns the promises about a range, newest first. An update can overtake the commit of the
    /// write before it, and the replica then still needs the earlier promise.
    fn of(&self, range: RangeId) -> impl Iterator<Item = (LogPosition, Timestamp)> + use<> {
        let quiet = self.ranges.get(&range).map(|place| (*place, self.through));
        quiet.into_iter().chain(self.before.get(&range).copied())
    }
}

/// Side-channel state of all leaseholders.
#[derive(Default)]
pub(crate) struct ClosedTsReceiver {
    by_node: BTreeMap<NodeId, SenderState>,
    /// Local ranges with unsent changes.
    news: BTreeSet<RangeId>,
}

impl ClosedTsReceiver {
    /// Takes the local closed timestamp and unsent changes. Returns `None` before the first close.
    pub(crate) fn take_changes(&mut self, own: NodeId) -> Option<(Timestamp, Changes)> {
        let own = self.by_node.get(&own)?;
        let place = |range| (range, own.ranges.get(&range).copied());
        Some((own.through, std::mem::take(&mut self.news).into_iter().map(place).collect()))
    }

    /// The quiet ranges of a holder.
    #[cfg(test)]
    pub(crate) fn quiet_at(&self, holder: NodeId) -> &IdleRanges {
        &self.by_node[&holder].ranges
    }

    /// Applies an update. Returns false if it is out of sequence and a full update is needed.
    pub(crate) fn apply_update(&mut self, from: NodeId, news: ClosedTimestamps) -> bool {
        let number = (news.incarnation, news.number);
        let known = self.by_node.entry(from).or_default();
        let follows = known.number.0 == number.0 && known.number.1 + 1 == number.1;
        // A delayed message would undo later updates.
        let is_late = known.number.0 == number.0 && number.1 <= known.number.1;
        // After a gap, a range may have become active unnoticed (CLOSED-TS-2).
        if is_late || !(news.begins || follows) {
            return false;
        }
        if news.begins {
            std::mem::take(&mut known.ranges)
                .into_iter()
                .for_each(|(range, place)| known.becomes_busy(range, place));
        }
        for range in news.busy.into_iter().map(RangeId) {
            if let Some(place) = known.ranges.remove(&range) {
                known.becomes_busy(range, place);
            }
        }
        for IdleRange { range_id, lease_sequence, lease_index } in news.quiet {
            if known.ranges.len() < RANGES_MAX {
                let place = LogPosition { sequence: lease_sequence, lease_index };
                known.ranges.insert(RangeId(range_id), place);
            }
        }
        // Advance the timestamp last, so that the ranges withdrawn above keep the previous one.
        known.number = number;
        known.through = Timestamp::from_raw(news.closed_ts);
        true
    }
}

impl Shared {
    /// Publishes the core's closed timestamp for idle ranges, with their status changes.
    pub(crate) fn closed_quiet(&self, own: NodeId, through: Timestamp, changes: Changes) {
        {
            let mut closed_ts_receiver = self.closed_ts_receiver();
            let ClosedTsReceiver { by_node, news } = &mut *closed_ts_receiver;
            let known = by_node.entry(own).or_default();
            for (range, place) in changes {
                let old = match place {
                    Some(place) => known.ranges.insert(range, place),
                    None => known.ranges.remove(&range),
                };
                if let Some(old) = old.filter(|old| Some(*old) != place) {
                    known.becomes_busy(range, old);
                }
                news.insert(range);
            }
            known.through = through;
        }
        self.quiet_closed.notify_one();
    }

    /// Returns the highest timestamp safe for follower reads here (CLOSED-TS-1).
    pub(crate) fn closed_through(&self, published: &Published) -> Timestamp {
        let announced = published.lease.as_ref().and_then(|lease| {
            let closed_ts_receiver = self.closed_ts_receiver();
            let closed = closed_ts_receiver.by_node.get(&NodeId(lease.node_id))?;
            // A replica that is behind a position may lack writes below the timestamp
            // (CLOSED-TS-1).
            let is_there = |place: &LogPosition| {
                place.sequence == lease.sequence && place.lease_index <= published.lease_index
            };
            let mut promises = closed.of(published.descriptor.id());
            promises.find(|(place, _)| is_there(place)).map(|(_, through)| through)
        });
        published.closed_ts.max(announced.unwrap_or_default())
    }

    /// Returns the lowest closed timestamp of the local non-meta ranges, if any.
    pub(crate) fn closed_everywhere(&self) -> Option<Timestamp> {
        let shown: Vec<_> =
            self.table().iter().map(|(range, shown)| (range, shown.clone())).collect();
        let data = shown.iter().filter(|(range, _)| *range != META_RANGE);
        data.map(|(_, shown)| self.closed_through(shown)).min()
    }
}
