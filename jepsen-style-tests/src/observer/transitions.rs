//! The specification of a range's state machine: which commands it may accept, and their effect.

use std::collections::BTreeSet;

use kv::range::command::{Command, CommandKind, LeaseChange, Split};
use kv::range::descriptor::{RangeDescriptor, Replica};
use kv::range::merge::Merging;

use super::Check;
use super::model::{Position, Shape, time, votes_after, votes_before};

/// Checks one step of a range. `command` is `None` for an empty or a rejected entry.
pub(super) fn check(before: &Position, command: Option<&Command>, after: &Position) -> Check {
    let (old, new) = (&*before.shape, &*after.shape);
    let id = old.descriptor.id();
    let Some((command, kind)) = command.and_then(|all| Some((all, all.kind.as_ref()?))) else {
        let is_same =
            (old, before.closed, before.lease_index) == (new, after.closed, after.lease_index);
        require!(is_same, "MACHINE-1", "{id} changed from {before:?} to {after:?}");
        return Ok(());
    };
    let name = kind.name();
    require!(!old.is_frozen(), "MERGE-3", "frozen {id} accepted {name}");
    if !matches!(kind, CommandKind::Lease(_)) {
        require!(
            command.lease_sequence == old.lease().sequence,
            "MACHINE-2",
            "{id} accepted {name} from another lease"
        );
        require!(
            command.max_lease_index > before.lease_index
                && after.lease_index == command.max_lease_index,
            "MACHINE-3",
            "{id} accepted lease index {} after {}",
            command.max_lease_index,
            before.lease_index
        );
    }
    require!(
        command.write_ts == 0 || command.write_ts > before.closed,
        "MACHINE-6",
        "{id} accepted a write at the closed timestamp {}",
        time(command.write_ts)
    );
    require!(
        after.closed >= before.closed.max(command.closed_ts),
        "TRACKER-2",
        "{name} reopened timestamps on {id}"
    );
    let expected = effect(before, kind, new)?;
    require!(expected == *new, "range::machine", "{name} led to {new:?} instead of {expected:?}");
    let lease = new.lease();
    let is_holder = |member: &&Replica| {
        (member.replica_id, member.node_id) == (lease.replica_id, lease.node_id)
    };
    require!(
        new.descriptor.replicas.iter().find(is_holder).is_some_and(votes_after),
        "MEMBERS-2",
        "after {name} the lease holder of {id} is not a voter"
    );
    Ok(())
}

/// Checks the preconditions of one kind of command and returns the shape that must follow.
fn effect(before: &Position, kind: &CommandKind, new: &Shape) -> Result<Shape, String> {
    use CommandKind::*;
    let mut shape = Shape::clone(&before.shape);
    let (range, name) = (&before.shape.descriptor, kind.name());
    let id = range.id();
    if matches!(kind, Split(_) | ChangeReplicas(_) | PrepareMerge(_) | Freeze(_)) {
        require!(shape.merging.is_none(), "MERGE-1", "merging {id} accepted {name}");
    }
    let taken = |right_id| match &before.shape.merging {
        Some(Merging::Takes(takes)) if takes.right.range_id == right_id => Ok(&takes.right),
        _ => Err(format!("MERGE-4: {id} accepted {name} without a prepared merge")),
    };
    match kind {
        Batch(batch) => {
            let is_inside = batch.ops.iter().all(|op| range.start <= op.key && op.key < range.end);
            let mut spans = batch.bulk.iter().map(|bulk| bulk.span());
            let is_inside = is_inside && spans.all(|(start, end)| range.contains_span(start, end));
            require!(is_inside, "MACHINE-5", "{id} accepted a key outside its bounds");
        }
        Lease(change) => {
            check_lease(before, change)?;
            shape.lease = Some(change.next.clone());
        }
        Split(split) => {
            require!(divides(range, split), "MACHINE-5", "{range:?} accepted {split:?}");
            shape.descriptor = split.left.clone();
        }
        ChangeReplicas(next) => {
            check_members(range, next)?;
            shape.descriptor = next.clone();
        }
        PrepareMerge(prepare) => {
            let right = &prepare.takes.right;
            let fits = range.end == right.start
                && hosts(range) == hosts(right)
                && prepare.generation == range.generation
                && !shape.is_joint();
            require!(fits, "MERGE-1", "{range:?} prepared to take {right:?}");
            shape.merging = Some(Merging::Takes(prepare.takes.clone()));
        }
        Freeze(freeze) => {
            require!(
                (freeze.generation, freeze.frozen.lease_index)
                    == (range.generation, before.lease_index),
                "MERGE-2",
                "{id} accepted an outdated freeze"
            );
            shape.merging = Some(Merging::Frozen(freeze.frozen));
        }
        CommitMerge(commit) => {
            let (right, generation) = (taken(commit.right_id)?, new.descriptor.generation);
            require!(
                generation > range.generation.max(right.generation),
                "MERGE-7",
                "generation {generation} of merged {id} is not above both sides"
            );
            (shape.descriptor.end, shape.descriptor.generation) = (right.end.clone(), generation);
            if let Some(lease) = &mut shape.lease {
                lease.start = lease.start.max(commit.lease_start);
                lease.expiration = lease.expiration.max(commit.lease_end);
            }
            shape.merging = None;
        }
        RollbackMerge(rollback) => {
            taken(rollback.right_id)?;
            shape.merging = None;
        }
        _ => {}
    }
    Ok(shape)
}

fn check_lease(before: &Position, change: &LeaseChange) -> Check {
    let next = &change.next;
    require!(
        change.previous == before.shape.lease,
        "MACHINE-2",
        "{next:?} was accepted although it names an outdated predecessor"
    );
    let Some(old) = &before.shape.lease else { return Ok(()) };
    let is_successor = next.sequence == old.sequence + 1 && next.start > before.closed;
    let is_legal = match change.handed_over_by {
        _ if next.sequence == old.sequence => {
            (next.replica_id, next.incarnation, next.start)
                == (old.replica_id, old.incarnation, old.start)
        }
        Some(giver) => is_successor && giver == old.incarnation && next.start >= old.start,
        None if change.follows_restart && before.shape.descriptor.replicas.len() == 1 => {
            is_successor && next.start >= old.start
        }
        None => is_successor && next.start >= old.expiration,
    };
    require!(
        is_legal && next.expiration >= old.expiration,
        "RANGE-LEASE-1",
        "{next:?} was accepted after {old:?}"
    );
    Ok(())
}

fn divides(range: &RangeDescriptor, Split { left, right }: &Split) -> bool {
    (&left.start, &left.end, &right.end) == (&range.start, &right.start, &range.end)
        && [left, right].iter().all(|side| {
            side.start < side.end
                && side.generation > range.generation
                && side.replicas == range.replicas
        })
}

fn hosts(range: &RangeDescriptor) -> BTreeSet<(u64, i32)> {
    range.replicas.iter().map(|member| (member.node_id, member.kind)).collect()
}

fn check_members(old: &RangeDescriptor, new: &RangeDescriptor) -> Check {
    let halves = |range: &RangeDescriptor| {
        [votes_before, votes_after].map(|votes| {
            let voters = range.replicas.iter().filter(|member| votes(member));
            voters.map(|member| member.replica_id).collect::<Vec<_>>()
        })
    };
    let ([outgoing, current], [kept, incoming]) = (halves(old), halves(new));
    require!(
        current == kept
            && new.generation == old.generation + 1
            && (&old.start, &old.end) == (&new.start, &new.end),
        "MEMBERS-1",
        "{old:?} became {new:?} in one step"
    );
    require!(
        outgoing == current || kept == incoming,
        "MEMBERS-4",
        "{} went from one joint configuration to another",
        old.id()
    );
    let unused = |range: &RangeDescriptor| {
        range
            .replicas
            .iter()
            .map(|member| member.replica_id + 1)
            .fold(range.next_replica_id, u64::max)
    };
    let identity = |member: &Replica| (member.replica_id, member.node_id);
    let has_own_id = |member: &Replica| {
        member.replica_id >= unused(old)
            || old.replicas.iter().any(|known| identity(known) == identity(member))
    };
    let nodes: BTreeSet<u64> = new.replicas.iter().map(|member| member.node_id).collect();
    require!(
        new.replicas.iter().all(has_own_id)
            && nodes.len() == new.replicas.len()
            && unused(new) >= unused(old),
        "MEMBERS-3",
        "{new:?} reuses an id or a store of {old:?}"
    );
    Ok(())
}
