//! Tracks log and engine syncs, and checks that deletions wait for them.

use kv::engine::{EngineBatch, EngineOp};
use kv::ids::{NodeId, RangeId};
use kv::keys::Space;
use kv::log::{GroupWrite, INITIAL_INDEX, RaftLog};
use kv::range::command::{Command, CommandKind};
use kv::range::state::{AppliedState, RangeState};
use prost::Message;
use raft::eraftpb::{Entry, EntryType};

use super::Check;
use super::model::{Model, Position, Process, Range};
use super::paths::Path;

/// Status reports within which a pending commit index must be logged on a healthy disk.
const COMMIT_REPORTS: u32 = 3;

/// A new process has opened its log. Everything that the previous one synced must be there.
pub(super) fn restarted(model: &mut Model, node: NodeId, log: &dyn RaftLog) -> Check {
    let old = std::mem::take(model.process(node));
    for ((_, id), replica) in model.replicas.iter_mut().filter(|(place, _)| place.0 == node) {
        let state = log.state(*id).map_err(|error| error.to_string())?.unwrap_or_default();
        let vote = (state.hard_state.term, state.hard_state.vote);
        let (mut kept_index, mut kept_vote) = (replica.synced_index, replica.vote);
        // Each unsynced write may or may not have survived.
        for (_, _, write) in old.unsynced.iter().filter(|write| write.1 == *id) {
            let replaced = write.entries.first().map(|entry| entry.index - 1);
            kept_index =
                replaced.into_iter().chain(write.reset.map(|to| to.0)).fold(kept_index, u64::min);
            if write.remove {
                (kept_index, kept_vote) = (0, (0, 0));
            }
            let survived = |entry: &&Entry| log.term(*id, entry.index).ok() == Some(entry.term);
            if let Some(range) = model.ranges.get_mut(id) {
                add_copies(range, node, write.entries.iter().filter(survived));
            }
        }
        require!(
            state.last_index >= kept_index && vote >= kept_vote,
            "LOG-1",
            "{id} synced index {kept_index} and vote {kept_vote:?}, but restarted with {state:?}"
        );
        (replica.last_index, replica.synced_index) = (state.last_index, state.last_index);
        (replica.vote, replica.max_synced) = (vote, replica.max_synced.max(state.last_index));
    }
    *model.process(node) = Process { durable: old.durable, ..Process::default() };
    Ok(())
}

/// The store has opened with these replicas.
pub(super) fn recovered(model: &mut Model, node: NodeId, states: &[RangeState]) -> Check {
    for state in states {
        let (id, index, now) = (state.descriptor.id(), state.applied.index, model.now);
        model.ranges.entry(id).or_insert_with(|| Range::new(Position::of(state), now));
        check_stored(model, state, "STORE-SNAPSHOT-3")?;
        let process = model.process(node);
        let durable = process.durable.insert(id, index).unwrap_or(0);
        require!(index >= durable, "KV-ENGINE-2", "{id} fell back from {durable} to {index}");
        process.written.insert(id, index);
    }
    model.process(node).snapshots.clear();
    Ok(())
}

/// The state in an engine must be the range's state at its applied index.
pub(super) fn check_stored(model: &mut Model, state: &RangeState, rule: &str) -> Check {
    let expected = model.range(state.descriptor.id())?.at(state.applied.index)?;
    require!(
        expected.matches(state),
        rule,
        "the engine holds {:?} instead of {expected:?}",
        Position::of(state)
    );
    Ok(())
}

/// The applied indexes that an engine batch writes or deletes.
pub(super) fn applied_indexes(batch: &EngineBatch) -> Vec<(RangeId, Option<u64>)> {
    let parse = |op: &EngineOp| {
        let (EngineOp::Put(key, _) | EngineOp::Delete(key)) = op;
        let id = key.strip_prefix(&[Space::RangeId as u8])?.strip_suffix(b"a")?;
        let id = RangeId(u64::from_be_bytes(id.try_into().ok()?));
        let EngineOp::Put(_, value) = op else { return Some((id, None)) };
        Some((id, Some(AppliedState::decode(&value[1..]).ok()?.index)))
    };
    batch.ops().iter().filter_map(parse).collect()
}

pub(super) fn engine_written(
    model: &mut Model,
    node: NodeId,
    indexes: Vec<(RangeId, Option<u64>)>,
) {
    for (id, index) in indexes {
        let process = model.process(node);
        let Some(index) = index else {
            process.written.remove(&id);
            continue;
        };
        process.written.insert(id, index);
        if index > process.applied.get(&id).map_or(INITIAL_INDEX, |applied| applied.0) {
            process.snapshots.insert(id);
            model.reach(node, Path::SnapshotWritten);
        }
    }
}

pub(super) fn log_written(
    model: &mut Model,
    node: NodeId,
    id: RangeId,
    write: &GroupWrite,
) -> Check {
    // The log also holds records that belong to no range.
    if !model.ranges.contains_key(&id) {
        return Ok(());
    }
    let step = model.step;
    let process = model.process(node);
    process.unsynced.push_back((step, id, write.clone()));
    let durable = process.durable.get(&id).copied().unwrap_or(0);
    if write.remove {
        return removed(model, node, id, write.replica_floor.unwrap_or(0));
    }
    if let Some((index, _)) = write.reset {
        require!(
            index <= durable,
            "STORE-SNAPSHOT-4",
            "the log of {id} was reset to {index}, but the engine has synced only {durable}"
        );
        process.supported_by.clear();
        let is_own = process.snapshots.remove(&id);
        model.reach(node, if is_own { Path::SnapshotInstalled } else { Path::SnapshotResumed });
        let replica = model.replica(node, id);
        (replica.last_index, replica.max_commit) = (index, replica.max_commit.max(index));
    }
    let cut = write.truncate_to.unwrap_or(0);
    require!(
        cut <= durable,
        "LOG-4",
        "the log of {id} was truncated to {cut}, but the engine has synced only {durable}"
    );
    let replica = model.replica(node, id);
    if let Some(state) = &write.hard_state {
        require!(
            (state.term, state.vote) >= replica.vote,
            "UNINITIALISED-1",
            "{id} replaced the term and vote {:?} by {state:?}",
            replica.vote
        );
        replica.max_commit = replica.max_commit.max(state.commit);
    }
    if let (Some(first), Some(last)) = (write.entries.first(), write.entries.last())
        && std::mem::replace(&mut replica.last_index, last.index) >= first.index
    {
        model.reach(node, Path::LogOverwritten);
    }
    write.entries.iter().try_for_each(|entry| appended(model, node, id, entry))
}

/// A snapshot may not discard committed entries beyond its own index.
pub(super) fn check_reset(model: &mut Model, id: RangeId, index: u64, log: &dyn RaftLog) -> Check {
    let (Ok(next), Ok(term)) = (model.range(id)?.at(index + 1), log.term(id, index + 1)) else {
        return Ok(());
    };
    require!(
        next.term != term,
        "STORE-SNAPSHOT-5",
        "a snapshot of {id} at {index} discards later committed entries"
    );
    Ok(())
}

fn appended(model: &mut Model, node: NodeId, id: RangeId, entry: &Entry) -> Check {
    if entry.entry_type != EntryType::EntryNormal {
        let commit = model.replica(node, id).max_commit.max(INITIAL_INDEX);
        let range = model.range(id)?;
        let precedes = |at: &&u64| {
            **at < entry.index && range.at(**at).is_ok_and(|known| known.term <= entry.term)
        };
        let previous = range.configurations.iter().rfind(precedes).copied().unwrap_or(0);
        require!(
            commit >= previous,
            "KV-RAFT-7",
            "{id} logged a membership change, but not that the one at {previous} is committed"
        );
        return Ok(());
    }
    if Command::is_batch(&entry.data) {
        return Ok(());
    }
    let holder = model.range(id)?.last().shape.lease().node_id;
    let process = model.process(node);
    match Command::from_entry_data(&entry.data).and_then(|command| command.kind) {
        Some(CommandKind::Lease(change)) if change.handed_over_by == Some(process.incarnation) => {
            model.reach(node, Path::TransferProposed)
        }
        Some(CommandKind::Lease(change))
            if change.handed_over_by.is_none()
                && change.next.incarnation == process.incarnation =>
        {
            require!(
                process.applied.get(&id).is_some_and(|(_, term)| *term >= entry.term),
                "CORE-1",
                "the leader of {id} requested a lease before it applied an entry of its term"
            );
        }
        Some(CommandKind::Freeze(_)) if holder == node.0 => model.reach(node, Path::FreezeProposed),
        _ => {}
    }
    Ok(())
}

fn removed(model: &mut Model, node: NodeId, id: RangeId, floor: u64) -> Check {
    let process = model.process(node);
    if let Some((step, rule)) = process.log_needed.remove(&id) {
        require!(
            process.durable_step > step,
            rule,
            "the log of {id} was deleted before the engine had synced its split or merge"
        );
    }
    let range = model.range(id)?;
    let is_merged_away = range.is_merged_away;
    let member = range.last().shape.member_on(node).map(|member| member.replica_id);
    let replica = model.replica(node, id);
    require!(
        is_merged_away || member.is_none_or(|member| member > replica.id && member >= floor),
        "REMOVAL-1",
        "a current member of {id} deleted its log"
    );
    require!(
        floor > replica.id,
        "REMOVAL-2",
        "the log does not record that replica {} of {id} was removed",
        replica.id
    );
    replica.last_index = 0;
    if !replica.is_absorbed {
        model
            .reach(node, if is_merged_away { Path::LeftoverRemoved } else { Path::ReplicaRemoved });
    }
    Ok(())
}

/// A replica logs that a split or a membership change is committed, without waiting for a write.
pub(super) fn check_status(model: &mut Model, node: NodeId, id: RangeId) -> Check {
    let (commit, is_healthy) = (model.replica(node, id).max_commit, model.calm_since.is_some());
    let Some((index, reports)) = model.process(node).owed_commits.get_mut(&id) else {
        return Ok(());
    };
    *reports += u32::from(is_healthy);
    require!(
        commit >= *index || *reports <= COMMIT_REPORTS,
        "KV-RAFT-8",
        "the log of {id} does not record that the change at index {index} is committed"
    );
    Ok(())
}

/// A sync of the log that started at `step` has completed.
pub(super) fn log_synced(model: &mut Model, node: NodeId, step: u64) -> Check {
    while let Some((_, id, write)) = model.process(node).unsynced.pop_front_if(|w| w.0 <= step) {
        add_copies(model.range(id)?, node, write.entries.iter());
        let replica = model.replica(node, id);
        if write.remove {
            (replica.removed_id, replica.synced_index, replica.vote) = (replica.id, 0, (0, 0));
        }
        let last = write.entries.last().map(|entry| entry.index);
        if let Some(index) = last.or(write.reset.map(|(index, _)| index)) {
            (replica.synced_index, replica.max_synced) = (index, replica.max_synced.max(index));
        }
        if let Some(state) = write.hard_state {
            replica.vote = (state.term, state.vote);
        }
    }
    Ok(())
}

fn add_copies<'a>(range: &mut Range, node: NodeId, entries: impl Iterator<Item = &'a Entry>) {
    let applied = range.last_index();
    for entry in entries.filter(|entry| entry.index > applied) {
        let copies = range.copies.entry((entry.index, entry.term)).or_default();
        copies.data = entry.data.clone();
        copies.nodes.insert(node);
    }
}
