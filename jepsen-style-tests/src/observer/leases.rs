//! One replica serves a key at a time.
//!
//! Expirations are tracked by key, so the checks hold across splits and merges.

use kv::clock::TimeSource;
use kv::env::Admission;
use kv::ids::{NodeId, RangeId};
use kv::range::command::LeaseChange;
use kv::range::lease::Lease;

use super::model::{Model, Position, Shape, time};
use super::paths::Path;
use super::{Check, store_liveness};

pub(super) fn opened(model: &mut Model, node: NodeId, incarnation: u64) -> Check {
    model.process(node).incarnation = incarnation;
    let is_new = model.incarnations.insert(incarnation, node).is_none();
    require!(is_new, "RANGE-LEASE-2", "a process reused the incarnation {incarnation}");
    Ok(())
}

pub(super) fn admitted(model: &mut Model, node: NodeId, admission: &Admission<'_>) -> Check {
    let &Admission { range: id, index, lease, span, ts, now, .. } = admission;
    let (incarnation, max_offset) = (model.process(node).incarnation, model.max_offset);
    let range = model.range(id)?;
    let shape = range.at(index)?.shape.clone();
    require!(
        *lease == Lease { expiration: lease.expiration, ..shape.lease() }
            && lease.incarnation == incarnation,
        "RANGE-LEASE-2",
        "{id} was served under {lease:?}, which this process does not hold"
    );
    require!(
        shape.span().0 <= span.0 && span.1 <= shape.span().1,
        "API-1",
        "{id} served keys outside its bounds"
    );
    let (start, end) = (time(lease.start), time(lease.expiration));
    require!(
        ts.saturating_add(max_offset).wall_ms() <= end.wall_ms()
            && start <= now
            && now.wall_ms() <= end.wall_ms(),
        "RANGE-LEASE-1",
        "{id} served {ts} at {now} under a lease from {start} to {end}"
    );

    range.last_admitted = range.last_admitted.max((lease.sequence, now.raw()));
    let served = model.served.entry(incarnation).or_default();
    *served = ts.raw().max(*served);
    claimed(model, node, id, index, lease.expiration)
}

/// A node may not serve while its clock is far from the majority's.
pub(super) fn check_clock(model: &Model, node: NodeId) -> Check {
    let own = model.clocks[&node].wall_ms();
    // The second offset leaves the node time to notice.
    let limit = 2 * model.max_offset.as_millis() as u64;
    let near = model.clocks.values().filter(|clock| clock.wall_ms().abs_diff(own) <= limit);
    require!(
        2 * near.count() > model.clocks.len(),
        "CLOCK-3",
        "a node served with a clock more than {limit} ms from the majority's"
    );
    Ok(())
}

/// The holder of the lease at `index` relies on it until `end`.
pub(super) fn claimed(model: &mut Model, node: NodeId, id: RangeId, index: u64, end: u64) -> Check {
    let range = model.range(id)?;
    let shape = range.at(index)?.shape.clone();
    let lease = shape.lease();
    require!(
        !range.surrendered.contains(&lease.sequence),
        "LEASE-TRANSFER-1",
        "the holder of {id} uses a lease that was transferred or frozen"
    );
    range.drained.remove(&lease.incarnation);
    if end <= lease.expiration {
        return Ok(());
    }
    store_liveness::claimed(model, node, id, (index, end))?;
    for (_, start) in model.taken_over.runs(shape.span()) {
        require!(
            start <= lease.start || end <= start,
            "RANGE-LEASE-1",
            "a lease on {id} lasts until {}, but its successor started at {}",
            time(end),
            time(start)
        );
    }
    model.leased.raise(shape.span(), end);
    Ok(())
}

/// The lease in the log must cover all that a holder has relied on.
pub(super) fn check_logged(model: &Model, shape: &Shape) -> Check {
    let (logged, relied) = (time(shape.lease().expiration), time(model.leased.max(shape.span())));
    require!(
        logged >= relied,
        "STORE-LIVENESS-4",
        "{} changed with a lease until {logged}, but its holder relied on {relied}",
        shape.descriptor.id()
    );
    Ok(())
}

/// A transfer or a freeze has ended `lease`.
pub(super) fn surrendered(model: &mut Model, id: RangeId, lease: &Lease) -> Check {
    let range = model.range(id)?;
    require!(
        range.drained.contains(&lease.incarnation),
        "LEASE-TRANSFER-1",
        "the holder of {id} served while it gave up its lease"
    );
    range.surrendered.insert(lease.sequence);
    Ok(())
}

pub(super) fn changed(
    model: &mut Model,
    node: NodeId,
    change: &LeaseChange,
    after: &Position,
) -> Check {
    let (next, shape) = (&change.next, &*after.shape);
    let (id, start) = (shape.descriptor.id(), time(next.start));
    require!(
        model.incarnations.get(&next.incarnation) == Some(&NodeId(next.node_id)),
        "LEASE-TRANSFER-3",
        "{next:?} of {id} names no process of its node"
    );
    let Some(old) = change.previous.as_ref().filter(|old| old.sequence != next.sequence) else {
        return Ok(());
    };
    if change.handed_over_by.is_some() {
        surrendered(model, id, old)?;
        require!(
            (old.sequence, next.start) >= model.range(id)?.last_admitted,
            "LEASE-TRANSFER-2",
            "the lease on {id} starts at {start}, when the old holder was still serving"
        );
        model.reach(node, Path::LeaseTransferred);
        return check_logged(model, shape);
    }
    let relied = time(model.leased.max(shape.span()));
    let is_restart = old.node_id == next.node_id && old.incarnation != next.incarnation;
    // The last maximum offset of a lease serves no timestamp. Only a running holder needs it.
    let is_gone = model.process(NodeId(old.node_id)).incarnation != old.incarnation;
    let earliest = if is_gone { relied.saturating_sub(model.max_offset) } else { relied };
    // Only a range's sole replica may replace its lease early, and only above all that it served.
    let is_alone = is_restart && shape.descriptor.replicas.len() == 1 && start < earliest;
    let served = time(model.served.get(&old.incarnation).copied().unwrap_or(0));
    require!(
        !is_alone || start > served,
        "WATERMARK-2",
        "a lease on {id} starts at {start}, but an earlier process served {served}"
    );
    require!(
        is_alone || start >= earliest,
        "STORE-LIVENESS-2",
        "a lease on {id} starts at {start}, but its predecessor lasts until {relied}"
    );
    if old.incarnation != next.incarnation {
        // The leader may have missed some votes, but it received at least one.
        let votes = model.range(id)?.elections.get(&after.term).into_iter().flat_map(|e| &e.votes);
        let votes = votes.filter(|(voter, vote)| vote.0 == next.replica_id && **voter != vote.0);
        let promised = time(votes.map(|(_, vote)| vote.1).min().unwrap_or(0));
        require!(
            start >= promised,
            "STORE-LIVENESS-2",
            "a lease on {id} starts at {start}, but its voters promised {promised}"
        );
    }
    model.taken_over.raise(shape.span(), next.start);
    model.last_takeover = model.now;
    model.reach(node, if is_restart { Path::LeaseRetaken } else { Path::LeaseTakenOver });
    if relied.raw() > old.expiration {
        model.reach(node, Path::SupportedLeaseTakenOver);
    }
    Ok(())
}
