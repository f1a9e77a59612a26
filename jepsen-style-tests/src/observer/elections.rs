//! Raft messages: acknowledgements follow syncs, and a term has one leader, elected by a quorum.

use kv::clock::Clock;
use kv::ids::{NodeId, RangeId};
use kv::log::INITIAL_INDEX;
use kv::rpc::RaftMessage;
use raft::eraftpb::MessageType;

use super::model::{Election, Model};
use super::paths::Path;
use super::{Check, store_liveness};

pub(super) fn sent(model: &mut Model, node: NodeId, message: &RaftMessage, clock: &Clock) -> Check {
    let &RaftMessage { from, to, index, .. } = message;
    let id = RangeId(message.range_id);
    let is = |kind: MessageType| message.kind == kind as i32 && !message.reject;
    store_liveness::sent(model, node, message);
    let replica = model.replica(node, id);
    replica.id = replica.id.max(from);
    if is(MessageType::MsgAppend) || is(MessageType::MsgHeartbeat) {
        return leads(model, id, from, message.term);
    }
    require!(
        from > replica.removed_id,
        "UNINITIALISED-2",
        "replica {from} of {id} sent a message after its removal"
    );
    if is(MessageType::MsgAppendResponse) {
        let synced = replica.max_synced.max(INITIAL_INDEX);
        require!(
            index <= synced,
            "KV-RAFT-1",
            "{id} acknowledged index {index} but has synced only {synced}"
        );
    } else if is(MessageType::MsgRequestVote) || is(MessageType::MsgRequestVoteResponse) {
        let candidate = if is(MessageType::MsgRequestVote) { from } else { to };
        voted(model, node, message, candidate)?;
        store_liveness::voted(model, node, message, clock.now())?;
    } else if is(MessageType::MsgRequestPreVote) {
        // A replica that stands for election no longer regards itself as pledged.
        store_liveness::voted(model, node, message, clock.now())?;
    }
    Ok(())
}

fn voted(model: &mut Model, node: NodeId, vote: &RaftMessage, candidate: u64) -> Check {
    let (id, term) = (RangeId(vote.range_id), vote.term);
    let synced = model.replica(node, id).vote;
    require!(
        synced == (term, candidate) || synced.0 > term,
        "KV-RAFT-1",
        "{id} sent its vote in term {term} before it was synced"
    );
    let range = model.range(id)?;
    let new = Election { configurations: range.configurations.len(), ..Election::default() };
    let votes = &mut range.elections.entry(term).or_insert(new).votes;
    let (chosen, promised) = votes.entry(vote.from).or_insert((candidate, vote.promised));
    *promised = vote.promised.min(*promised);
    require!(*chosen == candidate, "UNINITIALISED-1", "{id} voted twice in term {term}");
    if candidate != vote.from {
        model.reach(node, Path::VoteGranted);
    }
    Ok(())
}

fn leads(model: &mut Model, id: RangeId, leader: u64, term: u64) -> Check {
    let range = model.range(id)?;
    if let Some(known) = range.elections.entry(term).or_default().leader.replace(leader) {
        require!(known == leader, "MEMBERS-1", "{id} has two leaders in term {term}");
        return Ok(());
    }
    let Election { configurations, votes, .. } = &range.elections[&term];
    let is_elected = range.has_quorum(configurations.saturating_sub(2), |member| {
        member.replica_id == leader
            || votes.get(&member.replica_id).is_some_and(|vote| vote.0 == leader)
    });
    require!(
        is_elected,
        "KV-RAFT-7",
        "replica {leader} leads {id} in term {term} without a quorum of a recent configuration"
    );
    Ok(())
}
