//! Offers outdated and illegal commands to a copy of a range's state.
//!
//! Proposers check most conditions themselves, so the state machine's own checks matter only in
//! rare races. This exercises them in every state that a seed reaches. The specification in
//! `transitions` judges whatever the copy accepts.

use bytes::Bytes;
use kv::api::WriteBatch;
use kv::engine::EngineBatch;
use kv::keys::{Space, successor};
use kv::mutant::Mutant;
use kv::range::command::{
    Command, CommandKind, CommitMerge, Freeze, LeaseChange, PrepareMerge, RollbackMerge, Split,
};
use kv::range::descriptor::{RangeDescriptor, Replica, ReplicaKind};
use kv::range::lease::Lease;
use kv::range::merge::{Frozen, MergeSource};
use kv::range::state::RangeState;
use raft::eraftpb::{Entry, EntryType};

use super::model::Position;
use super::{Check, transitions};

/// An id that no range and no node has.
const UNUSED: u64 = 1 << 40;

pub(super) fn probe(state: &RangeState, mutant: Option<Mutant>) -> Check {
    let Some(lease) = &state.lease else { return Ok(()) };
    let before = Position::of(state);
    for command in commands(state, lease) {
        let mut entry =
            Entry { index: state.applied.index + 1, term: before.term, ..Entry::default() };
        if command.changes_members() {
            entry.entry_type = EntryType::EntryConfChangeV2;
            entry.context = command.to_entry_data();
        } else {
            entry.data = command.to_entry_data();
        }
        let mut copy = state.clone();
        let outcome = copy.apply(&entry, &mut EngineBatch::default(), &|bug| mutant == Some(bug));
        let accepted = (!matches!(outcome, Ok(Err(_)))).then_some(&command);
        transitions::check(&before, accepted, &Position::of(&copy))
            .map_err(|violation| format!("{violation}, in a trial on a copy of its state"))?;
    }
    Ok(())
}

fn commands(state: &RangeState, lease: &Lease) -> Vec<Command> {
    let (range, applied) = (&state.descriptor, &state.applied);
    let command = |kind| Command {
        lease_sequence: lease.sequence,
        max_lease_index: applied.lease_index + 1,
        kind: Some(kind),
        ..Command::default()
    };
    let write = |key: &Bytes| {
        let mut batch = WriteBatch::default();
        batch.delete(Space::Lock, key.clone(), Bytes::new());
        command(CommandKind::Batch(batch.into()))
    };
    let mut all = vec![
        write(&range.start),
        write(&range.end),
        Command { lease_sequence: lease.sequence - 1, ..write(&range.start) },
        Command { max_lease_index: applied.lease_index, ..write(&range.start) },
        Command { write_ts: applied.closed_ts, ..write(&range.start) },
    ];
    all.extend(lease_changes(state, lease).into_iter().map(CommandKind::Lease).map(command));
    all.extend(member_changes(range).into_iter().map(CommandKind::ChangeReplicas).map(command));
    all.extend(splits_and_merges(state).into_iter().map(command));
    all
}

fn lease_changes(state: &RangeState, old: &Lease) -> Vec<LeaseChange> {
    let change = |next, handed_over_by| LeaseChange {
        previous: Some(old.clone()),
        next,
        handed_over_by,
        ..LeaseChange::default()
    };
    let next = |start| Lease {
        sequence: old.sequence + 1,
        start,
        expiration: old.expiration + 10,
        ..old.clone()
    };
    let shorter = Lease { expiration: old.expiration - 1, ..old.clone() };
    let giver = Some(old.incarnation);
    let mut all = vec![
        change(next(old.expiration - 1), None),
        change(next(old.expiration - 1), Some(!old.incarnation)),
        change(next(old.start - 1), giver),
        change(next(state.applied.closed_ts), giver),
        change(Lease { expiration: old.expiration - 1, ..next(old.expiration - 2) }, giver),
        change(Lease { sequence: old.sequence - 1, ..next(old.expiration) }, None),
        change(Lease { incarnation: !old.incarnation, ..old.clone() }, None),
        change(shorter.clone(), None),
        LeaseChange { previous: Some(shorter), ..change(next(old.expiration), None) },
    ];
    if state.descriptor.replicas.len() > 1 {
        all.push(LeaseChange { follows_restart: true, ..change(next(old.expiration - 1), None) });
    }
    for &Replica { replica_id, node_id, .. } in &state.descriptor.replicas {
        all.push(change(Lease { replica_id, node_id, ..next(old.expiration) }, None));
    }
    all
}

fn member_changes(range: &RangeDescriptor) -> Vec<RangeDescriptor> {
    use ReplicaKind::{Learner, Outgoing, Voter};
    let unused_id = range.next_id().0;
    let base = RangeDescriptor {
        generation: range.generation + 1,
        next_replica_id: unused_id,
        ..range.clone()
    };
    let mut all = Vec::new();
    let mut add = |change: &dyn Fn(&mut RangeDescriptor)| {
        let mut next = base.clone();
        change(&mut next);
        all.push(next);
    };
    for at in 0..range.replicas.len() {
        add(&|next| {
            next.replicas.remove(at);
        });
        for kind in [Voter, Learner, Outgoing] {
            add(&|next| next.replicas[at].kind = kind as i32);
        }
    }
    for (replica_id, node_id, kind) in [
        (unused_id - 1, UNUSED, Learner),
        (unused_id, range.replicas[0].node_id, Learner),
        (unused_id, UNUSED, Voter),
        (unused_id, UNUSED, Learner),
    ] {
        add(&|next| {
            next.replicas.push(Replica {
                replica_id,
                node_id,
                store_id: node_id,
                kind: kind as i32,
            });
            next.next_replica_id = replica_id + 1;
        });
    }
    all
}

fn splits_and_merges(state: &RangeState) -> Vec<CommandKind> {
    let (range, lease_index) = (&state.descriptor, state.applied.lease_index);
    let (current, outdated) = (range.generation, range.generation.wrapping_sub(1));
    let part = |range_id, start: &Bytes, end: &Bytes, generation| RangeDescriptor {
        range_id,
        start: start.clone(),
        end: end.clone(),
        generation,
        ..range.clone()
    };
    let (middle, beyond) = (successor(&range.start), successor(&range.end));
    let split = |generation| {
        CommandKind::Split(Split {
            left: part(range.range_id, &range.start, &middle, generation),
            right: part(UNUSED, &middle, &range.end, generation),
        })
    };
    let freeze = |generation, lease_index| {
        CommandKind::Freeze(Freeze { frozen: Frozen { into: UNUSED, lease_index }, generation })
    };
    let prepare = |generation, right| {
        CommandKind::PrepareMerge(PrepareMerge {
            takes: MergeSource { right, sequence: 1 },
            generation,
        })
    };
    let right = part(UNUSED, &range.end, &beyond, current);
    vec![
        split(current + 1),
        split(current),
        freeze(current, lease_index),
        freeze(outdated, lease_index),
        freeze(current, lease_index.saturating_sub(1)),
        prepare(current, right.clone()),
        prepare(outdated, right.clone()),
        prepare(current, part(UNUSED, &middle, &beyond, current)),
        prepare(current, RangeDescriptor { replicas: range.replicas[1..].to_vec(), ..right }),
        CommandKind::CommitMerge(CommitMerge { right_id: UNUSED, ..CommitMerge::default() }),
        CommandKind::RollbackMerge(RollbackMerge { right_id: UNUSED }),
    ]
}
