//! Detects messages that are impossible unless a replica has lost durable state.
//!
//! This catches restored stores that `kv::lineage` misses. raft-rs would panic on such a message,
//! or continue with diverged logs.

use protobuf::ProtobufEnum;
use raft::Raft;
use raft::eraftpb::MessageType;

use super::storage::GroupStorage;
use crate::failure::{Failure, FailureKind};
use crate::rpc::RaftMessage;

/// Why the store must stop instead of handling `message`, if it must.
pub(super) fn find(raft: &Raft<GroupStorage>, message: &RaftMessage) -> Option<Failure> {
    if message.term < raft.term {
        return None;
    }
    let log = &raft.raft_log;
    let range = message.range_id;
    let leader = message.from_node;
    // A heartbeat's commit index never exceeds what its receiver has acknowledged.
    if message.kind == MessageType::MsgHeartbeat.value() && message.commit > log.last_index() {
        let acknowledged = message.commit;
        let last = log.last_index();
        let what = format!(
            "the store is outdated: it acknowledged entry {acknowledged} of r{range} to n{leader}, \
             but its log ends at {last}"
        );
        return Some(Failure::new(FailureKind::Outdated, what));
    }
    if !message.is_append() {
        return None;
    }
    // By the log matching property, comparing the last committed entry compares all before it.
    let entries = message.entries.iter().map(|entry| (entry.index, entry.term));
    let entries = std::iter::once((message.index, message.log_term)).chain(entries);
    let (index, term) = entries.take_while(|(index, _)| *index <= log.committed).last()?;
    // raft-rs reports term zero for a truncated entry.
    let own = log.term(index).ok().filter(|own| ![0, term].contains(own) && term != 0)?;
    let what = format!(
        "r{range} has diverged: entry {index} was committed here in term {own}, but has term \
         {term} on the leader n{leader}"
    );
    Some(Failure::new(FailureKind::Diverged, what))
}
