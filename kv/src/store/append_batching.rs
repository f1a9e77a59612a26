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
//! - T1. Appends are neither dropped nor reordered. Raft just sees a slower link.
//! - T2. An append waits at most 1.25 periods. If a quorum member or the leader's disk fails, one
//!   commit is delayed that long, and the follower stops being spare.
//! - T3. Each period's first append goes to all followers immediately, revealing the fastest.
//! - T4. Batching requires [`BUSY`] turns with messages for the node in the previous period. Below
//!   that it saves little, and racing both followers is faster.
//!
//! HAZARD: the consensus loop sends overdue appends, so they are delayed while it waits for the
//! disk (W3 to W5 of `store::writer`).
//!
//! At most [`HELD_BYTES_MAX`] are buffered per node.

use std::collections::BTreeMap;
use std::time::Duration;

use prost::Message;

use crate::ids::NodeId;
use crate::raft::wire::join_appends;
use crate::rpc::RaftMessage;

/// Turns per period at which batching starts.
const BUSY: u32 = 4;
/// Bytes that wait for one node.
const HELD_BYTES_MAX: usize = 256 << 10;

/// Buffered appends per node. Times are monotonic.
pub(super) struct AppendBatcher {
    period: Duration,
    nodes: BTreeMap<NodeId, BufferedAppends>,
}

#[derive(Default)]
struct BufferedAppends {
    /// When the present period is over.
    ends: Duration,
    /// Turns with messages for the node in this period.
    turns: u32,
    was_busy: bool,
    messages: Vec<RaftMessage>,
    bytes: usize,
}

impl BufferedAppends {
    /// Returns the buffered messages followed by `more`.
    fn release(&mut self, more: Vec<RaftMessage>) -> Vec<RaftMessage> {
        if self.messages.is_empty() {
            return more;
        }
        self.bytes = 0;
        join_appends(self.messages.drain(..).chain(more), HELD_BYTES_MAX)
    }

    /// Returns the send deadline. The next period's first append usually flushes the buffer
    /// earlier.
    fn due(&self, period: Duration) -> Option<Duration> {
        (!self.messages.is_empty()).then(|| self.ends + period / BUSY)
    }
}

impl AppendBatcher {
    /// With a period of zero nothing is ever held.
    pub(super) fn new(period: Duration) -> Self {
        AppendBatcher { period, nodes: BTreeMap::new() }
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
        if now >= held.ends {
            held.was_busy = held.turns >= BUSY && now < held.ends + self.period;
            (held.ends, held.turns) = (now + self.period, 0);
        }
        held.turns = held.turns.saturating_add(1);
        if held.was_busy && held.turns > 1 && !is_awaited {
            let bytes = held.bytes + messages.iter().map(Message::encoded_len).sum::<usize>();
            if bytes <= HELD_BYTES_MAX {
                held.bytes = bytes;
                held.messages.extend(messages);
                return None;
            }
        }
        Some(held.release(messages))
    }

    /// Returns the earliest deadline for [`AppendBatcher::overdue`].
    pub(super) fn due(&self) -> Option<Duration> {
        self.nodes.values().filter_map(|held| held.due(self.period)).min()
    }

    /// Takes the messages that have reached their maximum delay (T2).
    pub(super) fn overdue(
        &mut self,
        now: Duration,
    ) -> impl Iterator<Item = (NodeId, Vec<RaftMessage>)> {
        let period = self.period;
        let nodes = self.nodes.iter_mut();
        nodes
            .filter(move |(_, held)| held.due(period).is_some_and(|due| due <= now))
            .map(|(node, held)| (*node, held.release(Vec::new())))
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

    #[test]
    fn buffered_appends_flush_when_idle() {
        let mut append_batcher = busy();
        let due = Duration::from_millis(19);
        assert_eq!(append_batcher.due(), Some(due));
        assert_eq!(append_batcher.overdue(due - Duration::from_nanos(1)).count(), 0);
        let left: Vec<_> = append_batcher.overdue(due).map(|(_, left)| indexes(&left[0])).collect();
        assert_eq!((left, append_batcher.due()), (vec![vec![10, 11]], None));
    }

    #[test]
    fn light_traffic_is_not_buffered() {
        let mut append_batcher = AppendBatcher::new(PERIOD);
        for index in (1..100).step_by(3) {
            assert_eq!(offer(&mut append_batcher, index, 1, false), [[index]]);
        }
    }
}
