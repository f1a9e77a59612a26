//! Under load, batches appends to followers that the quorum does not need.
//!
//! ```text
//!                   ├────────── one period ──────────┤
//!  faster follower  1    2    3    4    5    6    7    8     forms a quorum with the leader
//!  spare follower   1                                  2..8  one message, fsync and response
//! ```
//!
//! A replica is *spare* if it was outside the last commit's quorum
//! ([`Group::is_spare`](crate::raft::Group::is_spare)). This is thrifty replication (Moraru et al.,
//! "There Is More Consensus in Egalitarian Parliaments", 2013), except that every replica still
//! gets every entry.
//!
//! - APPEND-BATCHING-1. Appends are neither dropped nor reordered. Raft just sees a slower link.
//! - APPEND-BATCHING-2. An uncommitted append waits at most 1.25 base periods. If a quorum member
//!   or the leader's disk fails, one commit is delayed that long, and the follower stops being
//!   spare. A committed append waits at most until shortly after its period.
//! - APPEND-BATCHING-3. Each period's first append goes to all followers immediately, revealing the
//!   fastest.
//! - APPEND-BATCHING-4. Batching requires [`BUSY`] turns with messages for the node in the previous
//!   period. Below that it saves little, and racing both followers is faster.
//! - APPEND-BATCHING-5. A period lasts for the base period, and then until it has had
//!   [`PERIOD_TURNS`] turns or reached [`MAX_STRETCH`] times that length. A moderate load thus gets
//!   batches too.
//! - APPEND-BATCHING-6. From [`MANY_ENTRIES`] on, committed appends wait no longer than others.
//!   They could fill Raft's window of unanswered appends, and the follower would not be sent what
//!   APPEND-BATCHING-2 promises.
//!
//! HAZARD: the consensus loop sends overdue appends, so they are delayed while it waits for the
//! disk (STORE-WRITER-3 to STORE-WRITER-5).
//!
//! At most [`HELD_BYTES_MAX`] are buffered per node.

use std::collections::BTreeMap;
use std::time::Duration;

use prost::Message;

use crate::ids::{NodeId, RangeId};
use crate::raft::wire::join_appends;
use crate::rpc::RaftMessage;

/// Turns per period at which batching starts.
const BUSY: u32 = 4;
/// Turns after which a period may end (APPEND-BATCHING-5).
const PERIOD_TURNS: u32 = 8;
/// The longest period, in base periods.
const MAX_STRETCH: u32 = 12;
/// Half of Raft's window, in which each entry may take a place (APPEND-BATCHING-6).
const MANY_ENTRIES: usize = 32;
/// Bytes that wait for one node.
const HELD_BYTES_MAX: usize = 256 << 10;

/// Buffered appends per node. Times are monotonic.
pub(super) struct AppendBatcher {
    base_period: Duration,
    nodes: BTreeMap<NodeId, BufferedAppends>,
    /// Until when further appends are likely to be buffered.
    active_until: Duration,
}

#[derive(Default)]
struct BufferedAppends {
    /// When the present period began.
    began: Duration,
    /// Turns with messages for the node in this period.
    turns: u32,
    was_busy: bool,
    messages: Vec<RaftMessage>,
    /// When each of `messages` was buffered.
    held_at: Vec<Duration>,
    /// How many of the first `messages` are known to be committed.
    committed: usize,
    entries: usize,
    bytes: usize,
}

/// Returns how long an uncommitted append may wait (APPEND-BATCHING-2).
fn patience(base_period: Duration) -> Duration {
    base_period + base_period / BUSY
}

impl BufferedAppends {
    /// Returns the buffered messages followed by `more`.
    fn release(&mut self, more: Vec<RaftMessage>) -> Vec<RaftMessage> {
        if self.messages.is_empty() {
            return more;
        }
        self.bytes = 0;
        self.entries = 0;
        self.committed = 0;
        self.held_at.clear();
        join_appends(self.messages.drain(..).chain(more), HELD_BYTES_MAX)
    }

    /// Counts a turn, which may begin a period (APPEND-BATCHING-5).
    fn count_turn(&mut self, now: Duration, base_period: Duration) {
        let age = now.saturating_sub(self.began);
        let longest = base_period * MAX_STRETCH;
        if self.turns == 0 || age >= longest || (age >= base_period && self.turns >= PERIOD_TURNS) {
            self.was_busy = self.turns >= BUSY && age < 2 * longest;
            self.began = now;
            self.turns = 0;
        }
        self.turns = self.turns.saturating_add(1);
    }

    /// Returns the send deadline. The next period's first append usually flushes the buffer
    /// earlier.
    fn due(&self, base_period: Duration) -> Option<Duration> {
        let last = self.began + base_period * MAX_STRETCH + base_period / BUSY;
        let first_urgent = if self.entries < MANY_ENTRIES { self.committed } else { 0 };
        match self.held_at.get(first_urgent) {
            Some(held_at) => Some(last.min(*held_at + patience(base_period))),
            None => (!self.messages.is_empty()).then_some(last),
        }
    }
}

impl AppendBatcher {
    /// With a period of zero nothing is ever held.
    pub(super) fn new(base_period: Duration) -> Self {
        AppendBatcher { base_period, nodes: BTreeMap::new(), active_until: Duration::ZERO }
    }

    /// Buffers a turn's messages for a node, or returns the messages to send now.
    pub(super) fn offer(
        &mut self,
        now: Duration,
        node: NodeId,
        messages: Vec<RaftMessage>,
        is_awaited: bool,
    ) -> Option<Vec<RaftMessage>> {
        let held = self.nodes.entry(node).or_default();
        held.count_turn(now, self.base_period);
        if held.was_busy && held.turns > 1 && !is_awaited {
            let bytes = held.bytes + messages.iter().map(Message::encoded_len).sum::<usize>();
            if bytes <= HELD_BYTES_MAX {
                held.bytes = bytes;
                held.entries += messages.iter().map(|append| append.entries.len()).sum::<usize>();
                held.messages.extend(messages);
                held.held_at.resize(held.messages.len(), now);
                self.active_until = now + self.base_period * MAX_STRETCH;
                return None;
            }
        }
        Some(held.release(messages))
    }

    /// Returns the earliest deadline for [`AppendBatcher::overdue`].
    pub(super) fn due(&self) -> Option<Duration> {
        self.nodes.values().filter_map(|held| held.due(self.base_period)).min()
    }

    /// Returns when the loop should look again. While appends are being buffered, that is before the
    /// deadline of any later one, so that no proposer has to wake the loop to set a timer.
    pub(super) fn next_check(&self, now: Duration) -> Option<Duration> {
        let ahead = (now < self.active_until).then(|| now + patience(self.base_period));
        self.due().into_iter().chain(ahead).min()
    }

    /// Takes the messages that have reached their maximum delay (APPEND-BATCHING-2). `is_committed`
    /// tells whether a range has committed an index.
    pub(super) fn overdue(
        &mut self,
        now: Duration,
        is_committed: &dyn Fn(RangeId, u64) -> bool,
    ) -> Vec<(NodeId, Vec<RaftMessage>)> {
        let mut overdue = Vec::new();
        for (node, held) in &mut self.nodes {
            while let Some(append) = held.messages.get(held.committed)
                && is_committed(
                    RangeId(append.range_id),
                    append.index + append.entries.len() as u64,
                )
            {
                held.committed += 1;
            }
            if held.due(self.base_period).is_some_and(|due| due <= now) {
                overdue.push((*node, held.release(Vec::new())));
            }
        }
        overdue
    }
}

#[cfg(test)]
mod tests {
    use raft::eraftpb::MessageType;

    use super::*;
    use crate::rpc::LogEntry;

    const PERIOD: Duration = Duration::from_millis(8);

    /// Offers entry `index` at `index` milliseconds. Returns the entries of each message sent.
    fn offer(
        append_batcher: &mut AppendBatcher,
        index: u64,
        bytes: usize,
        is_awaited: bool,
    ) -> Vec<Vec<u64>> {
        let entries = vec![LogEntry { index, data: vec![0; bytes].into(), ..LogEntry::default() }];
        let kind = MessageType::MsgAppend as i32;
        let append = RaftMessage { kind, index: index - 1, entries, ..RaftMessage::default() };
        let left =
            append_batcher.offer(Duration::from_millis(index), NodeId(3), vec![append], is_awaited);
        left.iter().flatten().map(indexes).collect()
    }

    fn indexes(message: &RaftMessage) -> Vec<u64> {
        message.entries.iter().map(|entry| entry.index).collect()
    }

    /// In its second period, which lasts until 17, with 10 and 11 held.
    fn busy() -> AppendBatcher {
        let mut append_batcher = AppendBatcher::new(PERIOD);
        (1..=9)
            .for_each(|index| assert_eq!(offer(&mut append_batcher, index, 1, false), [[index]]));
        (10..=11).for_each(|index| assert!(offer(&mut append_batcher, index, 1, false).is_empty()));
        append_batcher
    }

    #[test]
    fn buffered_appends_flush_by_period_urgency_or_size() {
        let mut append_batcher = busy();
        let left: Vec<_> =
            (12..=17).flat_map(|at| offer(&mut append_batcher, at, 1, false)).collect();
        assert_eq!(left, [Vec::from_iter(10..=17)]);
        assert_eq!(offer(&mut busy(), 12, 1, true), [[10, 11, 12]]);
        assert_eq!(offer(&mut busy(), 12, HELD_BYTES_MAX, false), [vec![10, 11], vec![12]]);
    }

    /// Returns the entries that are overdue at `now`, if those through `committed` are committed.
    fn overdue(append_batcher: &mut AppendBatcher, now: Duration, committed: u64) -> Vec<u64> {
        let left = append_batcher.overdue(now, &|_, index| index <= committed);
        left.iter().flat_map(|(_, messages)| messages).flat_map(indexes).collect()
    }

    #[test]
    fn buffered_appends_flush_when_idle_and_sooner_if_uncommitted() {
        for (committed, due) in [(9, 20), (10, 21), (11, 107)] {
            let (mut append_batcher, due) = (busy(), Duration::from_millis(due));
            let before = due - Duration::from_nanos(1);
            assert!(overdue(&mut append_batcher, before, committed).is_empty());
            assert_eq!(append_batcher.due(), Some(due));
            assert_eq!(overdue(&mut append_batcher, due, committed), [10, 11]);
            assert_eq!(append_batcher.due(), None);
        }
    }

    #[test]
    fn many_committed_appends_wait_no_longer_than_uncommitted_ones() {
        let (mut append_batcher, ms) = (busy(), Duration::from_millis);
        let entries = vec![LogEntry::default(); MANY_ENTRIES];
        let append = RaftMessage { entries, ..RaftMessage::default() };
        assert!(append_batcher.offer(ms(12), NodeId(3), vec![append], false).is_none());
        assert_eq!(overdue(&mut append_batcher, ms(20), u64::MAX).len(), 2 + MANY_ENTRIES);
    }

    #[test]
    fn the_loop_keeps_a_timer_only_while_appends_are_buffered() {
        let (mut append_batcher, ms) = (busy(), Duration::from_millis);
        assert!(overdue(&mut append_batcher, ms(20), 11).is_empty());
        assert_eq!(append_batcher.next_check(ms(20)), Some(ms(30)));
        assert_eq!(overdue(&mut append_batcher, ms(107), 11), [10, 11]);
        assert_eq!(append_batcher.next_check(ms(107)), None);
    }

    #[test]
    fn a_moderate_load_stretches_the_period() {
        let mut append_batcher = AppendBatcher::new(PERIOD);
        let is_sent = |at: &u64| !offer(&mut append_batcher, *at, 1, false).is_empty();
        let sent: Vec<_> = (10..=250).step_by(10).filter(is_sent).collect();
        assert_eq!(sent[8..], [90, 170, 250]);
    }

    #[test]
    fn light_traffic_is_not_buffered() {
        let mut append_batcher = AppendBatcher::new(PERIOD);
        for index in (1..1_000).step_by(33) {
            assert_eq!(offer(&mut append_batcher, index, 1, false), [[index]]);
        }
    }
}
