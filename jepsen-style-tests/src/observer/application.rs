//! Applied log entries: they extend the model, and all replicas must agree on their effect.

use std::sync::Arc;

use kv::env::WriteId;
use kv::ids::{NodeId, RangeId};
use kv::log::INITIAL_TERM;
use kv::range::command::{Command, CommandKind, Freeze};
use kv::range::merge::Merging;
use kv::range::state::RangeState;
use raft::eraftpb::{Entry, EntryType};

use super::model::{Model, Position, Range, Shape};
use super::paths::Path;
use super::{Check, closed, guards, leases, proposals, runs, transitions, versions};

pub(super) fn applied(
    model: &mut Model,
    node: NodeId,
    entry: &Entry,
    state: &RangeState,
    is_accepted: bool,
) -> Check {
    let (id, index) = (state.descriptor.id(), entry.index);
    if index == model.range(id)?.last_index() + 1 {
        extend(model, node, entry, state, is_accepted)?;
    }
    let range = model.range(id)?;
    let (before, after) = (range.at(index - 1)?.shape.clone(), range.at(index)?);
    require!(
        after.matches(state),
        "CONSISTENCY-1",
        "{id} at index {index} is {:?} here and {after:?} elsewhere",
        Position::of(state)
    );
    let replica = model.replica(node, id);
    if index <= replica.max_applied {
        model.reach(node, Path::LogReplayed);
    } else {
        replica.max_applied = index;
    }
    let step = model.step;
    let process = model.process(node);
    process.applied.insert(id, (index, entry.term));
    if before.descriptor.generation == state.descriptor.generation {
        return Ok(());
    }
    process.reshaped.push(id);
    if before.merging.is_none() {
        process.owed_commits.insert(id, (index, 0));
    }
    // The store may forget the support of nodes that it no longer shares a range with.
    process.supported_by.clear();
    if state.descriptor.end < before.descriptor.end {
        process.log_needed.insert(id, (step, "REMOVAL-5"));
    } else if let Some(Merging::Takes(takes)) = &before.merging {
        process.log_needed.insert(takes.right.id(), (step, "MERGE-6"));
        model.replica(node, takes.right.id()).is_absorbed = true;
    }
    Ok(())
}

/// Handles the first application of an entry by any replica.
fn extend(
    model: &mut Model,
    node: NodeId,
    entry: &Entry,
    state: &RangeState,
    is_accepted: bool,
) -> Check {
    let (id, index, now) = (state.descriptor.id(), entry.index, model.now);
    let range = model.range(id)?;
    let copies = range.copies.remove(&(index, entry.term)).unwrap_or_default().nodes;
    require!(
        range.is_committed(&copies),
        "KV-STORE-1",
        "index {index} of {id} was applied when only {copies:?} had synced it"
    );

    let is_normal = entry.entry_type == EntryType::EntryNormal;
    let command = Command::from_entry_data(if is_normal { &entry.data } else { &entry.context });
    let (before, mut after) = (range.last().clone(), Position::of(state));
    let accepted = command.as_ref().filter(|_| is_accepted);
    transitions::check(&before, accepted, &after)?;
    after.write_ts = accepted.map(|command| command.write_ts).filter(|ts| *ts != 0);
    if after.shape == before.shape {
        after.shape = before.shape.clone();
    }
    let (old, new) = (&*before.shape, &*after.shape);
    let is_reshaped = old.descriptor != new.descriptor || old.merging != new.merging;
    if is_reshaped {
        range.reshaped_at = now;
    }
    range.log.push(after.clone());

    // Use the old bounds: a merge inherits the right side's GC threshold after this event.
    // A frozen range that a crash has restored can apply a new leader's empty entry after its keys
    // have passed to the merged range (MERGE-6). Its freeze was checked.
    let is_frozen = matches!(old.merging, Some(Merging::Frozen(_)));
    require!(
        is_frozen || state.applied.gc_threshold >= model.floors.max(old.span()),
        "API-6",
        "{id} has a lower floor than its keys had before"
    );
    model.floors.raise(old.span(), state.applied.gc_threshold);

    let Some(mut command) = command else { return Ok(()) };
    if runs::unpack(&mut command)? {
        model.reach(node, Path::RunResolved);
    }
    closed::check_command(model, &command, &before)?;
    if is_reshaped {
        leases::check_logged(model, old)?;
    }
    let write = WriteId::of(id, &command);
    match command.kind.filter(|_| is_accepted) {
        Some(CommandKind::Batch(batch)) => {
            proposals::applied(model, write)?;
            if let Some(bulk) = &batch.bulk {
                versions::bulk_written(model, bulk, state.applied.gc_threshold)?;
            }
            versions::written(model, node, &batch.ops)?;
        }
        Some(CommandKind::Lease(change)) => leases::changed(model, node, &change, &after)?,
        Some(CommandKind::Split(split)) => {
            let right = split.right.id();
            let shape = Arc::new(Shape { descriptor: split.right, ..new.clone() });
            let initial = Position { term: INITIAL_TERM, lease_index: 0, shape, ..after.clone() };
            let known = model.ranges.insert(right, Range::new(initial, now));
            require!(known.is_none(), "kv::ids", "a split reused the id of {right}");
            model.reach(node, Path::Split);
        }
        Some(CommandKind::ChangeReplicas(_)) => members_changed(model, node, old, new)?,
        Some(CommandKind::PrepareMerge(_)) => model.reach(node, Path::MergePrepared),
        Some(CommandKind::Freeze(freeze)) => frozen(model, node, &freeze, new)?,
        Some(CommandKind::CommitMerge(commit)) => {
            merged(model, node, RangeId(commit.right_id), &after)?
        }
        Some(CommandKind::RollbackMerge(rollback)) => {
            let right = model.range(RangeId(rollback.right_id))?;
            require!(
                !right.last().shape.is_frozen(),
                "MERGE-4",
                "{id} rolled back a merge whose right side is frozen"
            );
            model.reach(node, Path::MergeRolledBack);
        }
        _ => {}
    }
    model.leased.raise(new.span(), new.lease().expiration);
    closed::promise(model, new, after.closed)?;
    // Leases change too often to probe after each change.
    let sequence = new.lease().sequence;
    if is_reshaped || sequence != old.lease().sequence && sequence.is_power_of_two() {
        guards::probe(state, model.mutant)?;
    }
    Ok(())
}

fn members_changed(model: &mut Model, node: NodeId, old: &Shape, new: &Shape) -> Check {
    let range = model.range(new.descriptor.id())?;
    let previous = *range.configurations.last().expect("a range has an initial configuration");
    let has_new_holder = range.at(previous)?.shape.lease().sequence != new.lease().sequence;
    range.configurations.push(range.last_index());
    if new.is_joint() {
        model.reach(node, Path::JointEntered);
    } else if old.is_joint() {
        model.reach(node, if has_new_holder { Path::JointResumed } else { Path::JointLeft });
    } else if new.descriptor.replicas.len() > old.descriptor.replicas.len() {
        model.reach(node, Path::LearnerAdded);
    }
    Ok(())
}

fn frozen(model: &mut Model, node: NodeId, freeze: &Freeze, right: &Shape) -> Check {
    let id = right.descriptor.id();
    let left = &model.range(RangeId(freeze.frozen.into))?.last().shape;
    let is_awaited = match &left.merging {
        Some(Merging::Takes(takes)) => {
            takes.right == right.descriptor && takes.sequence == right.lease().sequence
        }
        _ => false,
    };
    require!(is_awaited, "MERGE-4", "{id} froze, but its neighbour is {left:?}");
    for member in right.descriptor.replicas.iter().map(|member| member.node()) {
        let durable = model.process(member).durable.get(&id).copied();
        let range = model.range(id)?;
        let position = durable.and_then(|index| range.at(index).ok());
        require!(
            position.is_some_and(|position| position.lease_index >= freeze.frozen.lease_index),
            "MERGE-2",
            "{id} froze before {member} had all of its data durably"
        );
    }
    leases::surrendered(model, id, &right.lease())?;
    model.reach(node, Path::Frozen);
    Ok(())
}

fn merged(model: &mut Model, node: NodeId, right_id: RangeId, whole: &Position) -> Check {
    let range = model.range(right_id)?;
    range.is_merged_away = true;
    let right = range.last().clone();
    require!(right.shape.is_frozen(), "MERGE-4", "{right_id} merged without a freeze");
    let (old, new) = (right.shape.lease(), whole.shape.lease());
    let is_resumed = old.incarnation != new.incarnation;
    let served_until =
        if is_resumed { old.expiration } else { old.start.max(range.last_admitted.1) };
    require!(
        new.start >= served_until && new.expiration >= old.expiration,
        "MERGE-5",
        "the merged {new:?} does not cover {right_id}, served under {old:?}"
    );
    require!(whole.closed >= right.closed, "MERGE-5", "a merge reopened timestamps of {right_id}");
    if is_resumed {
        model.taken_over.raise(right.shape.span(), old.expiration);
        model.last_takeover = model.now;
    }
    model.reach(node, if is_resumed { Path::MergeResumed } else { Path::Merged });
    Ok(())
}
