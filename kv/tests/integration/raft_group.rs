//! One replica of a Raft group, driven by hand.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use kv::ids::{RangeId, ReplicaId};
use kv::log::{LogBatch, RaftLog};
use kv::raft::{CAMPAIGN_BACKLOG_MAX, ELECTION_TICKS, ENTRY_OVERHEAD, Group, GroupStorage, wire};
use kv::rpc::RaftMessage;
use kv_sim::disk::SimDisk;
use kv_sim::log::SimLog;
use kv_sim::rng::Seeded;
use raft::StateRole;
use raft::eraftpb::{ConfState, Entry, Message, MessageType};

/// Replica 1 of three, with its proposal outcomes.
struct World {
    log: Arc<SimLog>,
    group: Group<&'static str>,
    settled: Vec<(u64, &'static str)>,
    superseded: Vec<&'static str>,
    room: usize,
}

impl World {
    fn new() -> Self {
        let log = Arc::new(SimLog::open(SimDisk::new(), false).unwrap());
        let range = RangeId(7);
        let conf = ConfState { voters: vec![1, 2, 3], ..ConfState::default() };
        let (recent, gate) = (Arc::default(), Arc::default());
        let storage = GroupStorage::open(log.clone(), range, conf, (10, 5), recent, gate).unwrap();
        let rng = Arc::new(Seeded::new(1));
        let group = Group::new(range, ReplicaId(1), storage, 10, rng).unwrap();
        World { log, group, settled: Vec::new(), superseded: Vec::new(), room: usize::MAX }
    }

    fn drive(&mut self) {
        while self.group.has_turn() {
            let turn = self.group.turn(self.room);
            let batch = LogBatch { groups: vec![(RangeId(7), turn.write)] };
            self.log.write(batch, true).now_or_never().expect("no latency").unwrap();
            let newly_committed_entries = turn.committed.into_iter();
            self.settled
                .extend(newly_committed_entries.filter_map(|(entry, w)| Some((entry.index, w?))));
            self.superseded.extend(turn.superseded);
            turn.number.into_iter().for_each(|number| self.group.persisted(number));
        }
    }

    fn receive_from_peer(&mut self, msg_type: MessageType, term: u64, index: u64, change: Message) {
        let message = Message { msg_type, from: 2, to: 1, term, index, ..change };
        self.group.receive(wire::encode(RangeId(7), message));
        self.drive();
    }

    fn win(&mut self) {
        self.group.campaign();
        self.drive();
        let term = self.group.term() + 1;
        self.receive_from_peer(MessageType::MsgRequestPreVoteResponse, term, 0, Message::default());
        self.receive_from_peer(MessageType::MsgRequestVoteResponse, term, 0, Message::default());
        assert!(self.group.is_leader());
    }
}

#[test]
fn a_joint_configuration_refuses_every_change_except_leaving() {
    let mut world = World::new();
    world.win();
    let settled = ConfState { voters: vec![1, 2], ..ConfState::default() };
    let joint = ConfState { voters_outgoing: vec![1, 2, 3], ..settled.clone() };
    world.group.change_members(joint.clone()).unwrap();
    let mut propose = |next| world.group.propose_members("x".into(), &next, "change");
    assert_eq!(propose(ConfState { learners: vec![4], ..joint }), Err("change"));
    assert_eq!(propose(settled), Ok(12));
}

#[test]
fn follower_outside_the_last_quorum_is_spare() {
    let mut world = World::new();
    world.win();
    // The replicas get one more entry on their disks in this order; 1 leads.
    let mut spare_after = |order: &[u64]| {
        let group = &mut world.group;
        let index = group.propose(Bytes::from_static(b"x"), "", false).unwrap();
        let turn = group.turn(usize::MAX);
        let batch = LogBatch { groups: vec![(RangeId(7), turn.write)] };
        world.log.write(batch, true).now_or_never().expect("no latency").unwrap();
        for &from in order {
            let (kind, term) = (MessageType::MsgAppendResponse as i32, group.term());
            let has = RaftMessage { kind, from, to: 1, term, index, ..RaftMessage::default() };
            match from {
                1 => group.persisted(turn.number.unwrap()),
                _ => group.receive(has),
            }
        }
        [2, 3].into_iter().filter(|id| group.is_spare(ReplicaId(*id))).collect::<Vec<_>>()
    };
    assert_eq!(spare_after(&[1, 2]), [], "what 3 has is not known");
    assert_eq!(spare_after(&[1, 2, 3]), [3]);
    assert_eq!(spare_after(&[3, 1]), [2]);
    assert_eq!(spare_after(&[2, 3, 1]), [], "the leader's disk is the slowest");
}

#[test]
fn overwritten_proposal_receives_its_outcome() {
    let mut world = World::new();
    world.win();
    for name in ["first", "second"] {
        world.group.propose(Bytes::from_static(b"x"), name, false).unwrap();
    }
    world.drive();
    // Another leader's uncommitted first entry overwrites those proposals.
    let entry = Entry { term: 7, index: 11, ..Entry::default() };
    let append = Message { log_term: 5, entries: vec![entry].into(), ..Message::default() };
    world.receive_from_peer(MessageType::MsgAppend, 7, 10, append);
    world.win();
    world.group.propose(Bytes::from_static(b"y"), "third", false).unwrap();
    world.drive();
    assert_eq!((world.settled.len(), world.superseded.len()), (0, 0), "nothing is proved yet");
    assert_eq!(world.group.pending_len(), 3);
    world.receive_from_peer(MessageType::MsgAppendResponse, 8, 13, Message::default());
    assert_eq!(world.settled, [(13, "third")]);
    assert_eq!(world.superseded, ["first", "second"]);
}

#[test]
fn entries_over_the_apply_budget_wait_and_stay_ordered() {
    let mut world = World::new();
    world.win();
    let names = ["a", "b", "c", "d"];
    for (name, bytes) in names.into_iter().zip([10, 1_000, 10, 10]) {
        world.group.propose(Bytes::from(vec![7; bytes]), name, false).unwrap();
    }
    let first = world.group.propose(Bytes::new(), "last", false).unwrap() - 4;
    let term = world.group.term();
    world.room = 0;
    world.drive();
    world.receive_from_peer(MessageType::MsgAppendResponse, term, first + 4, Message::default());
    assert!(world.settled.is_empty() && world.group.has_withheld());
    assert_eq!(world.group.withheld_bytes(), 1_030 + 6 * ENTRY_OVERHEAD, "with the leader's first");
    let mut superseded = Vec::new();
    let mut take = |room| -> Vec<&str> {
        let taken = world.group.take_withheld(room, &mut superseded).unwrap();
        taken.into_iter().filter_map(|(_, waiter)| waiter).collect()
    };
    assert!(take(0).is_empty());
    assert_eq!(take(2 * ENTRY_OVERHEAD + 20), ["a"]);
    assert!(take(1_000).is_empty(), "the next one is larger");
    assert_eq!(take(1_000 + ENTRY_OVERHEAD), ["b"]);
    assert_eq!(take(usize::MAX), ["c", "d", "last"]);
    assert!(superseded.is_empty() && !world.group.has_withheld());
    assert_eq!(world.group.withheld_bytes(), 0);
}

#[test]
fn replica_with_apply_backlog_does_not_campaign() {
    let mut world = World::new();
    world.win();
    world.room = 0;
    const PIECE: usize = 8 << 20;
    while world.group.may_campaign() {
        let index = world.group.propose(Bytes::from(vec![7; PIECE]), "x", false).unwrap();
        let term = world.group.term();
        world.receive_from_peer(MessageType::MsgAppendResponse, term, index, Message::default());
    }
    assert!(
        (CAMPAIGN_BACKLOG_MAX..2 * CAMPAIGN_BACKLOG_MAX).contains(&world.group.withheld_bytes())
    );
    let term = world.group.term() + 1;
    world.receive_from_peer(MessageType::MsgHeartbeat, term, 0, Message::default());
    assert!(!world.group.is_leader());
    world.group.campaign();
    for _ in 0..10 * ELECTION_TICKS {
        world.group.tick();
    }
    assert_eq!(world.group.role(), StateRole::Follower);
    while !world.group.may_campaign() {
        assert!(!world.group.take_withheld(2 * PIECE, &mut Vec::new()).unwrap().is_empty());
    }
    world.group.campaign();
    assert_eq!(world.group.role(), StateRole::PreCandidate);
}

/// A split can apply after its right replica was removed and re-added. The new, uninitialised
/// replica must not campaign in the old one's place.
#[test]
fn uninitialised_replica_does_not_campaign() {
    let log = Arc::new(SimLog::open(SimDisk::new(), false).unwrap());
    let storage = GroupStorage::uninitialised(log, RangeId(7), Arc::default()).unwrap();
    let rng = Arc::new(Seeded::new(1));
    let mut group = Group::<()>::new(RangeId(7), ReplicaId(5), storage, 0, rng).unwrap();
    group.campaign();
    assert_eq!(group.role(), StateRole::Follower);
}
