//! What is closed where nothing happens, and reads in the past on any replica.
//!
//! With each command a lease holder says what is closed. Of a range without commands nobody else would hear, so its recent past
//! could be read at its lease holder alone. So the core closes timestamps there, too, twice a second ([`super::core`]), and tells the
//! nodes that have replicas: one message a pair of nodes, with one timestamp for all ranges, and of the ranges only those that have
//! become quiet or busy since the message before.
//!
//! ```text
//!  holder   closed 70 on r3 and r4 ──▶ "70. New: r3 at index 12, r4 at 9. No more: r5" ─┐
//!  replica                  has applied r3 through index 12 ─ serves r3 as of 70 and before ◀┘
//! ```
//!
//! - P1. A replica serves a time that is closed, once it has applied all that was written up to there; and no other time.
//! - P2. What is said of a quiet range is said of a place in its log: under this lease, whatever comes behind this lease index
//!   is later. That stays true for ever. But a message that leaves out what has become busy would say it of the wrong place: so
//!   messages are counted, and after one that may be lost everything is said again.
//! - P3. Whoever gets a lease handed over writes above all that was closed under it, beside commands too: the command that hands it
//!   over says so. Whoever has waited for a lease's end writes above that end, and nothing is closed beyond it.
//! - P4. What was collected as garbage is not missed: the floor is read from the very view that is served.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;

use crate::clock::Timestamp;
use crate::env::{Env, Event};
use crate::ids::{NodeId, RangeId};
use crate::mutant::Mutant;
use crate::range::state::RangeState;
use crate::rpc::{
    ClosedTimestamps, QuietRange, Refusal, RefusalReason, RequestBody, ResponseBody, RpcRequest,
};
use crate::seam::RangeSnapshot;
use crate::store::handle::StoreHandle;
use crate::store::shared::{Place, Published, Quiet, Shared, SharedRef};

/// Longest that a node is waited for. The others wait as long for the next message.
const TELL_TIMEOUT: Duration = Duration::from_millis(500);
/// Quiet ranges that one message tells of. More follow with the next ones.
const NEWS_MAX: usize = 10_000;

impl StoreHandle {
    /// Takes what the lease holder of other ranges has closed.
    pub(crate) fn hear_closed(
        &self,
        from: NodeId,
        mut news: ClosedTimestamps,
    ) -> Result<(), Refusal> {
        if self.env.mutation(Mutant::ClosedBeforeApplied) {
            news.quiet.iter_mut().for_each(|range| range.lease_index = 0);
        }
        if self.env.mutation(Mutant::BusyRangeStaysQuiet) {
            news.busy.clear();
        }
        match self.shared.closings().hear(from, news) {
            true => Ok(()),
            false => Err(Refusal {
                reason: RefusalReason::Unavailable as i32,
                message: "something before it is missing".into(),
                ..Refusal::default()
            }),
        }
    }

    /// A span of a range as it was at a time; none if this replica does not know all of that. See [`crate::seam::Ranges::look_back`].
    pub(super) fn view_of_past(
        &self,
        range: RangeId,
        (start, end): (&[u8], &[u8]),
        ts: Timestamp,
    ) -> Result<Option<RangeSnapshot>, Refusal> {
        let hidden = self.shared.hidden();
        let has_span = |shown: &Arc<Published>| shown.descriptor.contains_span(start, end);
        let published = self.shared.published(range).filter(has_span);
        let Some(published) = published.filter(|_| self.shared.failure.get().is_none()) else {
            return Ok(None);
        };
        if ts > self.shared.closed_through(&published)
            && !self.env.mutation(Mutant::ReadAboveClosed)
        {
            return Ok(None);
        }
        let view = self.engine.snapshot();
        // A part that was split off has a floor of its own; and the replica may be no more.
        let is_same = self.shared.published(range).is_some_and(|shown| has_span(&shown));
        if !is_same || self.shared.hidden() != hidden {
            return Ok(None);
        }
        let floor = RangeState::floor_in(&*view, range).map_err(|error| {
            self.shared.fail((&error).into());
            self.refuse(range, Some(&published), RefusalReason::Unavailable)
        })?;
        if ts <= floor {
            return Err(self.refuse(range, Some(&published), RefusalReason::BelowFloor));
        }
        let (start, end) = (Bytes::copy_from_slice(start), Bytes::copy_from_slice(end));
        let spans = published.spans.clone();
        self.env.observe(|| Event::ReadClosed { range, index: published.applied_index, ts });
        Ok(Some(RangeSnapshot::new(view, start, end).with_spans(spans)))
    }
}

/// What a node is told.
#[derive(Default)]
struct Peer {
    /// The last message; zero if it has to hear everything.
    number: u64,
    /// The quiet ranges with replicas there.
    ranges: Quiet,
    /// Those of which it has not heard how they are now; and whether it was told of them before.
    due: BTreeMap<RangeId, bool>,
}

impl Peer {
    /// A range is quiet at this place now, or is not, or has no replica there.
    fn note(&mut self, range: RangeId, place: Option<Place>) {
        let before = match place {
            Some(place) => self.ranges.insert(range, place),
            None => self.ranges.remove(&range),
        };
        if before != place {
            self.due.entry(range).or_insert(before.is_some());
        }
    }

    /// The next message.
    fn news(&self, (incarnation, number): (u64, u64)) -> ClosedTimestamps {
        let quiet = self.due.keys().filter_map(|range| {
            let Place { sequence, lease_index } = *self.ranges.get(range)?;
            Some(QuietRange { range_id: range.0, lease_sequence: sequence, lease_index })
        });
        let busy = self.due.iter().filter(|(_, was_told)| **was_told);
        ClosedTimestamps {
            incarnation,
            number,
            begins: self.number == 0,
            closed_ts: 0,
            quiet: quiet.take(NEWS_MAX).collect(),
            busy: busy.map(|(range, _)| range.0).collect(),
        }
    }

    /// The message has arrived.
    fn has_heard(&mut self, news: &ClosedTimestamps) {
        self.number = news.number;
        for range in &news.quiet {
            self.due.remove(&RangeId(range.range_id));
        }
        let ranges = &self.ranges;
        self.due.retain(|range, was_told| {
            *was_told = false;
            ranges.contains_key(range)
        });
    }

    /// Nobody knows whether it has.
    fn begin_anew(&mut self) {
        self.number = 0;
        self.due = self.ranges.keys().map(|range| (*range, false)).collect();
    }
}

/// Who tells other nodes what is closed on quiet ranges.
#[derive(Default)]
pub(crate) struct Teller {
    incarnation: u64,
    /// Of the last round.
    number: u64,
    peers: BTreeMap<NodeId, Peer>,
}

impl Teller {
    /// Of this life of a store.
    pub(crate) fn new(incarnation: u64) -> Self {
        Teller { incarnation, ..Teller::default() }
    }

    /// Tells every other node that has replicas of quiet ranges, once. What it costs goes by the ranges that have changed.
    pub(crate) async fn round(&mut self, env: &Env, shared: &Shared) {
        let Some((through, changed)) = shared.closings().take_news(env.node_id) else { return };
        for (range, place) in changed {
            let shown = shared.published(range).filter(|_| place.is_some());
            let members = shown.iter().flat_map(|shown| &shown.descriptor.replicas);
            let nodes: BTreeSet<NodeId> =
                members.map(|member| member.node()).filter(|node| *node != env.node_id).collect();
            for node in &nodes {
                self.peers.entry(*node).or_default();
            }
            for (node, peer) in &mut self.peers {
                peer.note(range, place.filter(|_| nodes.contains(node)));
            }
        }
        self.number += 1;
        // Whoever has no quiet range any more hears that, and nothing after it.
        self.peers.retain(|_, peer| !peer.ranges.is_empty() || !peer.due.is_empty());
        let calls = self.peers.iter_mut().map(|(node, peer)| {
            let number = if peer.number == 0 { self.number } else { peer.number + 1 };
            let closed_ts = through.raw();
            let news = ClosedTimestamps { closed_ts, ..peer.news((self.incarnation, number)) };
            let body = Some(RequestBody::Closed(news.clone()));
            let call = env.transport.call(*node, RpcRequest { body });
            async move {
                let answer = env.clock.timeout(TELL_TIMEOUT, call).await;
                let body = answer.and_then(Result::ok).and_then(|answer| answer.body);
                match body {
                    Some(ResponseBody::Descriptors(_)) => peer.has_heard(&news),
                    _ => peer.begin_anew(),
                }
            }
        });
        join_all(calls).await;
    }
}

/// Tells other nodes what is closed on quiet ranges, for as long as the store runs.
pub(crate) async fn closing_loop(env: Env, shared: SharedRef, incarnation: u64) {
    let mut teller = Teller::new(incarnation);
    while shared.failure.get().is_none() {
        shared.quiet_closed.notified().await;
        teller.round(&env, &shared).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::shared::Closings;

    const HOLDER: NodeId = NodeId(1);

    fn quiet(places: &[(u64, u64)]) -> Quiet {
        let place = |index: u64| Place { sequence: 1, lease_index: index };
        places.iter().map(|(range, index)| (RangeId(*range), place(*index))).collect()
    }

    #[test]
    fn a_node_hears_of_what_has_changed_and_of_everything_after_a_loss() {
        let (mut closings, mut peer) = (Closings::default(), Peer::default());
        let become_so = |peer: &mut Peer, now: &Quiet| {
            let all: Vec<RangeId> = peer.ranges.keys().chain(now.keys()).copied().collect();
            all.into_iter().for_each(|range| peer.note(range, now.get(&range).copied()));
        };
        let say = |closings: &mut Closings, peer: &mut Peer, number, now: &Quiet| {
            become_so(peer, now);
            let news = peer.news((7, number));
            let taken = closings.hear(HOLDER, news.clone());
            match taken {
                true => peer.has_heard(&news),
                false => peer.begin_anew(),
            }
            (taken, news.quiet.len(), news.busy.len())
        };
        let ranges = |closings: &Closings| closings.quiet_at(HOLDER).clone();
        let (first, second) = (quiet(&[(3, 5), (4, 9)]), quiet(&[(3, 6), (5, 1)]));
        assert_eq!(say(&mut closings, &mut peer, 1, &first), (true, 2, 0));
        assert_eq!(say(&mut closings, &mut peer, 2, &first), (true, 0, 0));
        assert_eq!(say(&mut closings, &mut peer, 3, &second), (true, 2, 2));
        assert_eq!(ranges(&closings), second);
        // A message is lost; nothing of the next one is taken, and then everything is said.
        become_so(&mut peer, &first);
        peer.has_heard(&peer.news((7, 4)));
        assert!(!say(&mut closings, &mut peer, 5, &first).0);
        assert_eq!(ranges(&closings), second);
        assert_eq!(say(&mut closings, &mut peer, 6, &first), (true, 2, 0));
        assert_eq!(ranges(&closings), first);
        // What comes late is not heard, unless it is of another life.
        let late =
            ClosedTimestamps { incarnation: 7, number: 1, begins: true, ..Default::default() };
        assert!(!closings.hear(HOLDER, late.clone()));
        assert!(closings.hear(HOLDER, ClosedTimestamps { incarnation: 8, ..late }));
    }
}
