//! The closed timestamp side channel for idle ranges, and follower reads.
//!
//! Commands carry closed timestamps, but idle ranges have none. To let their followers serve recent
//! reads, the core closes a timestamp twice a second ([`super::core`]). It sends one message per
//! peer, with one timestamp and only the ranges that became idle or active.
//!
//! ```text
//!  leaseholder  closes 70 ──▶ "70; idle: r3 at index 12, r4 at 9; active: r5" ─┐
//!  follower     has applied r3 through index 12, serves r3 at or below 70 ◀────┘
//! ```
//!
//! - CLOSED-TS-1. A replica serves a follower read only at a closed timestamp whose writes it has
//!   all applied.
//! - CLOSED-TS-2. An update permanently promises that, under a given lease, commands after a given
//!   lease index write above the timestamp. Missing a range's return to activity would pair later
//!   timestamps with an old index. Messages are therefore numbered, and a possible loss triggers a
//!   full resend.
//! - CLOSED-TS-3. A lease transfer carries the closed timestamp, including side-channel updates, so
//!   the target writes above it. A lease acquired after expiration starts above the old end, beyond
//!   which nothing is closed.
//! - CLOSED-TS-4. The GC threshold is read from the snapshot being served, so a read never misses
//!   collected versions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;

use crate::api::RangeSnapshot;
use crate::clock::Timestamp;
use crate::env::{Env, Event};
use crate::ids::{NodeId, RangeId};
use crate::mutant::Mutant;
use crate::rpc::{
    ClosedTimestamps, IdleRange, RangeError, RangeErrorReason, RequestBody, ResponseBody,
    RpcRequest,
};
use crate::store::handle::StoreHandle;
use crate::store::shared::{IdleRanges, LogPosition, Published, Shared, SharedRef};

/// Timeout per peer. A slow peer delays the next update to the others by this much.
const UPDATE_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum idle ranges per message. The rest follow in later messages.
const NEWS_MAX: usize = 10_000;

impl StoreHandle {
    /// Accepts a closed timestamp update from another node.
    pub fn receive_closed_timestamps(
        &self,
        from: NodeId,
        mut news: ClosedTimestamps,
    ) -> Result<(), RangeError> {
        if self.env.mutation(Mutant::ClosedBeforeApplied) {
            news.quiet.iter_mut().for_each(|range| range.lease_index = 0);
        }
        if self.env.mutation(Mutant::BusyRangeStaysQuiet) {
            news.busy.clear();
        }
        match self.shared.closed_ts_receiver().apply_update(from, news) {
            true => Ok(()),
            false => Err(RangeError {
                reason: RangeErrorReason::Unavailable as i32,
                message: "closed timestamp update out of sequence".into(),
                ..RangeError::default()
            }),
        }
    }

    /// Returns a follower read snapshot, if `ts` is closed here. See
    /// [`crate::api::Ranges::look_back`].
    pub(super) fn historical_view(
        &self,
        range: RangeId,
        (start, end): (&[u8], &[u8]),
        ts: Timestamp,
    ) -> Result<Option<RangeSnapshot>, RangeError> {
        let is_closed = |published: &Published| {
            ts <= self.shared.closed_through(published)
                || self.env.mutation(Mutant::ReadAboveClosed)
        };
        let view = self.replica_view(range, (start, end), ts, is_closed)?;
        let Some((snapshot, index)) = view else { return Ok(None) };
        self.env.observe(|| Event::ReadClosed { range, index, ts });
        Ok(Some(snapshot))
    }
}

/// Sender state for one peer.
#[derive(Default)]
struct Peer {
    /// Number of the last delivered message, or zero if a full update is needed.
    number: u64,
    /// The quiet ranges with replicas there.
    ranges: IdleRanges,
    /// Ranges with unsent changes, and whether the peer already knows each as idle.
    due: BTreeMap<RangeId, bool>,
}

impl Peer {
    /// Records a range's idle position, or `None` if it is active or not on this peer.
    fn note(&mut self, range: RangeId, place: Option<LogPosition>) {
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
            let LogPosition { sequence, lease_index } = *self.ranges.get(range)?;
            Some(IdleRange { range_id: range.0, lease_sequence: sequence, lease_index })
        });
        // Unlike additions, withdrawals are never deferred: the peer would apply this message's
        // timestamp to a stale position (CLOSED-TS-2).
        let busy = self.due.iter().filter(|(_, was_announced)| **was_announced);
        ClosedTimestamps {
            incarnation,
            number,
            begins: self.number == 0,
            closed_ts: 0,
            quiet: quiet.take(NEWS_MAX).collect(),
            busy: busy.map(|(range, _)| range.0).collect(),
        }
    }

    /// Records successful delivery.
    fn record_delivery(&mut self, news: &ClosedTimestamps) {
        self.number = news.number;
        for range in &news.quiet {
            self.due.remove(&RangeId(range.range_id));
        }
        let ranges = &self.ranges;
        self.due.retain(|range, was_announced| {
            *was_announced = false;
            ranges.contains_key(range)
        });
    }

    /// Schedules a full update after uncertain delivery.
    fn schedule_full_update(&mut self) {
        self.number = 0;
        self.due = self.ranges.keys().map(|range| (*range, false)).collect();
    }
}

/// Sends closed timestamp updates for idle ranges.
#[derive(Default)]
pub struct ClosedTsSender {
    incarnation: u64,
    /// Number of the last round.
    number: u64,
    peers: BTreeMap<NodeId, Peer>,
}

impl ClosedTsSender {
    /// Creates a sender for this store incarnation.
    pub fn new(incarnation: u64) -> Self {
        ClosedTsSender { incarnation, ..ClosedTsSender::default() }
    }

    /// Sends one update to each peer with idle ranges. The cost scales with the changed ranges.
    pub async fn round(&mut self, env: &Env, shared: &Shared) {
        let Some((through, changed)) = shared.closed_ts_receiver().take_changes(env.node_id) else {
            return;
        };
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
        // A peer with no idle ranges left gets one final update.
        self.peers.retain(|_, peer| !peer.ranges.is_empty() || !peer.due.is_empty());
        let calls = self.peers.iter_mut().map(|(node, peer)| {
            let number = if peer.number == 0 { self.number } else { peer.number + 1 };
            let closed_ts = through.raw();
            let news = ClosedTimestamps { closed_ts, ..peer.news((self.incarnation, number)) };
            let body = Some(RequestBody::Closed(news.clone()));
            let call = env.transport.call(*node, RpcRequest { body });
            async move {
                let answer = env.clock.timeout(UPDATE_TIMEOUT, call).await;
                let body = answer.and_then(Result::ok).and_then(|answer| answer.body);
                match body {
                    Some(ResponseBody::Descriptors(_)) => peer.record_delivery(&news),
                    // The peer may have missed a withdrawal, so further deltas would be unsafe
                    // (CLOSED-TS-2).
                    _ => peer.schedule_full_update(),
                }
            }
        });
        join_all(calls).await;
    }
}

/// Sends closed timestamp updates until the store stops.
pub(crate) async fn closed_ts_loop(env: Env, shared: SharedRef, incarnation: u64) {
    let mut sender = ClosedTsSender::new(incarnation);
    while shared.failure.get().is_none() {
        shared.quiet_closed.notified().await;
        sender.round(&env, &shared).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::shared::ClosedTsReceiver;

    const HOLDER: NodeId = NodeId(1);

    fn quiet(places: &[(u64, u64)]) -> IdleRanges {
        let place = |index: u64| LogPosition { sequence: 1, lease_index: index };
        places.iter().map(|(range, index)| (RangeId(*range), place(*index))).collect()
    }

    #[test]
    fn updates_are_incremental_until_a_message_is_lost() {
        let (mut closed_ts_receiver, mut peer) = (ClosedTsReceiver::default(), Peer::default());
        let become_so = |peer: &mut Peer, now: &IdleRanges| {
            let all: Vec<RangeId> = peer.ranges.keys().chain(now.keys()).copied().collect();
            all.into_iter().for_each(|range| peer.note(range, now.get(&range).copied()));
        };
        let deliver = |closed_ts_receiver: &mut ClosedTsReceiver,
                       peer: &mut Peer,
                       number,
                       now: &IdleRanges| {
            become_so(peer, now);
            let news = peer.news((7, number));
            let taken = closed_ts_receiver.apply_update(HOLDER, news.clone());
            match taken {
                true => peer.record_delivery(&news),
                false => peer.schedule_full_update(),
            }
            (taken, news.quiet.len(), news.busy.len())
        };
        let ranges =
            |closed_ts_receiver: &ClosedTsReceiver| closed_ts_receiver.quiet_at(HOLDER).clone();
        let (first, second) = (quiet(&[(3, 5), (4, 9)]), quiet(&[(3, 6), (5, 1)]));
        assert_eq!(deliver(&mut closed_ts_receiver, &mut peer, 1, &first), (true, 2, 0));
        assert_eq!(deliver(&mut closed_ts_receiver, &mut peer, 2, &first), (true, 0, 0));
        assert_eq!(deliver(&mut closed_ts_receiver, &mut peer, 3, &second), (true, 2, 2));
        assert_eq!(ranges(&closed_ts_receiver), second);
        // After a lost message, the next delta is rejected and a full update follows.
        become_so(&mut peer, &first);
        peer.record_delivery(&peer.news((7, 4)));
        assert!(!deliver(&mut closed_ts_receiver, &mut peer, 5, &first).0);
        assert_eq!(ranges(&closed_ts_receiver), second);
        assert_eq!(deliver(&mut closed_ts_receiver, &mut peer, 6, &first), (true, 2, 0));
        assert_eq!(ranges(&closed_ts_receiver), first);
        // An old message number is rejected unless the incarnation differs.
        let late =
            ClosedTimestamps { incarnation: 7, number: 1, begins: true, ..Default::default() };
        assert!(!closed_ts_receiver.apply_update(HOLDER, late.clone()));
        assert!(
            closed_ts_receiver.apply_update(HOLDER, ClosedTimestamps { incarnation: 8, ..late })
        );
    }
}
