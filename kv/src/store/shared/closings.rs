//! What lease holders have closed beside their commands, as this store knows it. The rules are those of `store::closing`.

use std::collections::{BTreeMap, BTreeSet};

use crate::clock::Timestamp;
use crate::ids::{NodeId, RangeId};
use crate::range::bootstrap::META_RANGE;
use crate::rpc::{ClosedTimestamps, QuietRange};
use crate::store::shared::Shared;
use crate::store::shared::table::Published;

/// Quiet ranges that are known of one holder.
const RANGES_MAX: usize = 1 << 20;

/// A place in a range's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Place {
    /// The sequence of the lease.
    pub(crate) sequence: u64,
    /// The last lease index that was given out.
    pub(crate) lease_index: u64,
}

/// The ranges of a holder on which nothing happens, with the ends of their logs.
pub(crate) type Quiet = BTreeMap<RangeId, Place>;

/// Ranges on which something happens again, or nothing any more: where their logs end then.
pub(crate) type Changes = BTreeMap<RangeId, Option<Place>>;

/// What a holder has closed beside its commands.
#[derive(Default)]
struct Closed {
    /// The life of the holder's store, and its message. Of the own store: nothing.
    number: (u64, u64),
    through: Timestamp,
    ranges: Quiet,
    /// Ranges that have become busy, with what was closed when they were quiet.
    before: BTreeMap<RangeId, (Place, Timestamp)>,
}

impl Closed {
    /// Of a range on which something happens again, what was said stays true.
    fn becomes_busy(&mut self, range: RangeId, place: Place) {
        if self.before.len() >= RANGES_MAX {
            self.before.clear();
        }
        self.before.insert(range, (place, self.through));
    }

    fn of(&self, range: RangeId) -> Option<(Place, Timestamp)> {
        let quiet = self.ranges.get(&range).map(|place| (*place, self.through));
        quiet.or_else(|| self.before.get(&range).copied())
    }
}

/// What lease holders have closed beside their commands.
#[derive(Default)]
pub(crate) struct Closings {
    by_node: BTreeMap<NodeId, Closed>,
    /// Ranges held here of which the others have not been told yet how they are now.
    news: BTreeSet<RangeId>,
}

impl Closings {
    /// What the own store has closed, and its ranges of which the others have not been told how they are now. None before it has closed
    /// anything.
    pub(crate) fn take_news(&mut self, own: NodeId) -> Option<(Timestamp, Changes)> {
        let own = self.by_node.get(&own)?;
        let place = |range| (range, own.ranges.get(&range).copied());
        Some((own.through, std::mem::take(&mut self.news).into_iter().map(place).collect()))
    }

    /// The quiet ranges of a holder.
    #[cfg(test)]
    pub(crate) fn quiet_at(&self, holder: NodeId) -> &Quiet {
        &self.by_node[&holder].ranges
    }

    /// Takes what another node says of its ranges. False: something before it is missing, and it has to begin anew.
    pub(crate) fn hear(&mut self, from: NodeId, news: ClosedTimestamps) -> bool {
        let number = (news.incarnation, news.number);
        let known = self.by_node.entry(from).or_default();
        let follows = known.number.0 == number.0 && known.number.1 + 1 == number.1;
        // One that was long under way would take back what came after it.
        let is_late = known.number.0 == number.0 && number.1 <= known.number.1;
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
        for QuietRange { range_id, lease_sequence, lease_index } in news.quiet {
            if known.ranges.len() < RANGES_MAX {
                let place = Place { sequence: lease_sequence, lease_index };
                known.ranges.insert(RangeId(range_id), place);
            }
        }
        (known.number, known.through) = (number, Timestamp::from_raw(news.closed_ts));
        true
    }
}

impl Shared {
    /// The core has closed timestamps on ranges on which nothing happens. These are others than the last time.
    pub(crate) fn closed_quiet(&self, own: NodeId, through: Timestamp, changes: Changes) {
        {
            let mut closings = self.closings();
            let Closings { by_node, news } = &mut *closings;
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

    /// Everything that is ever written to a range at or below this is applied here (P1 of `store::closing`).
    pub(crate) fn closed_through(&self, published: &Published) -> Timestamp {
        let said = published.lease.as_ref().and_then(|lease| {
            let closings = self.closings();
            let closed = closings.by_node.get(&NodeId(lease.node_id))?;
            let (place, through) = closed.of(published.descriptor.id())?;
            let is_there =
                place.sequence == lease.sequence && place.lease_index <= published.lease_index;
            is_there.then_some(through)
        });
        published.closed_ts.max(said.unwrap_or_default())
    }

    /// The latest time that all ranges here can be read at without asking anybody else; none if nothing is here.
    pub(crate) fn closed_everywhere(&self) -> Option<Timestamp> {
        let shown: Vec<_> =
            self.table().iter().map(|(range, shown)| (range, shown.clone())).collect();
        let data = shown.iter().filter(|(range, _)| *range != META_RANGE);
        data.map(|(_, shown)| self.closed_through(shown)).min()
    }
}
