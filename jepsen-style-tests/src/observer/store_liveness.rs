//! Checks store liveness leases and quiescence against the fortification and support messages.

use kv::clock::{TimeSource, Timestamp};
use kv::env::ReplicaStatus;
use kv::ids::{NodeId, RangeId};
use kv::rpc::{RaftMessage, SupportAnswer};

use super::Check;
use super::model::{Fortification, Model, is_quorum, time};
use super::paths::Path;

/// A leader that has a reason to wake does so within this many status reports.
const WAKE_REPORTS: u32 = 1;

pub(super) fn received(model: &mut Model, node: NodeId, from: NodeId, answer: SupportAnswer) {
    let until = model.supports.entry(answer.number).or_default();
    *until = answer.until.max(*until);
    let latest = model.process(node).supported_by.entry(from).or_default();
    if answer.until > latest.until {
        *latest = answer;
    }
}

/// Records the pledge, or the end of a call, that a message carries.
pub(super) fn sent(model: &mut Model, node: NodeId, message: &RaftMessage) {
    let Some(fortification) = message.fortification else { return };
    let incarnation = model.process(node).incarnation;
    let Some(range) = model.ranges.get_mut(&RangeId(message.range_id)) else { return };
    let (call, support) = ((message.term, fortification.call), fortification.support);
    // A pledge also travels on refusals to candidates, which must not hide the one to the leader.
    let leader = NodeId(message.to_node);
    let is_known = |known: &Fortification| {
        (known.leader, known.call, known.support) == (leader, call, support)
    };
    if fortification.is_over {
        let is_ended =
            |p: &&mut Fortification| p.limit == u64::MAX && p.leader == node && p.call <= call;
        for fortification in range.fortifications.iter_mut().filter(is_ended) {
            fortification.limit = model.supports.get(&fortification.support).copied().unwrap_or(0);
        }
    } else if support != 0 && !range.fortifications.iter().rev().any(is_known) {
        range.fortifications.push(Fortification {
            leader,
            follower: node,
            incarnation,
            call,
            support,
            limit: u64::MAX,
        });
    }
}

/// A vote ends the voter's pledges at the time that it reports. That must cover the old lease.
pub(super) fn voted(model: &mut Model, node: NodeId, vote: &RaftMessage, now: Timestamp) -> Check {
    let (id, incarnation) = (RangeId(vote.range_id), model.process(node).incarnation);
    if vote.is_answer() && vote.promised > now.raw() {
        model.reach(node, Path::VoteWithPromise);
    }
    // A restarted store reports its clock bound until that has passed. The bound omits the last
    // maximum offset of a lease, which serves no timestamp (CLOCK-BOUND-1).
    let after_restart = time(vote.promised).max(now).saturating_add(model.max_offset).raw();
    let range = model.range(id)?;
    for fortification in
        range.fortifications.iter_mut().filter(|p| p.follower == node && p.call.0 < vote.term)
    {
        let is_restarted = fortification.incarnation != incarnation;
        fortification.limit =
            fortification.limit.min(if is_restarted { after_restart } else { vote.promised });
    }
    let lease = range.last().shape.lease();
    let Some(claim) = range.supported.filter(|(_, end)| *end > lease.expiration) else {
        return Ok(());
    };
    let is_own = lease.incarnation == incarnation && range.at(claim.0)?.term < vote.term;
    require!(
        is_supported(model, id, claim)? && (!is_own || vote.promised >= claim.1),
        "STORE-LIVENESS-2, STORE-LIVENESS-3 or STORE-LIVENESS-5",
        "a vote in {id} reports {}, but the lease relies on this voter until {}",
        time(vote.promised),
        time(claim.1)
    );
    Ok(())
}

/// The holder of the lease at an index relies on it until a time beyond its logged expiration.
pub(super) fn claimed(model: &mut Model, node: NodeId, id: RangeId, claim: (u64, u64)) -> Check {
    let range = model.range(id)?;
    if range.supported.is_some_and(|(_, end)| end >= claim.1) {
        return Ok(());
    }
    range.supported = Some(claim);
    require!(
        is_supported(model, id, claim)?,
        "STORE-LIVENESS-1",
        "the lease on {id} lasts until {} without the support of a pledged majority",
        time(claim.1)
    );
    model.reach(node, Path::LeaseSupported);
    Ok(())
}

fn is_supported(model: &Model, id: RangeId, (index, end): (u64, u64)) -> Result<bool, String> {
    let range = &model.ranges[&id];
    let shape = &range.at(index)?.shape;
    let holder = NodeId(shape.lease().node_id);
    Ok(is_quorum(&shape.descriptor, |member| {
        member.node() == holder
            || range.fortifications.iter().rev().any(|fortification| {
                (fortification.leader, fortification.follower) == (holder, member.node())
                    && fortification.limit >= end
                    && model.supports.get(&fortification.support).is_some_and(|until| *until >= end)
            })
    }))
}

pub(super) fn fell_asleep(model: &mut Model, node: NodeId, id: RangeId) -> Check {
    model.reach(node, Path::FellAsleep);
    may_quiesce(model, node, id)
}

pub(super) fn check_status(model: &mut Model, node: NodeId, status: &ReplicaStatus) -> Check {
    let verdict = if status.is_quiesced { may_quiesce(model, node, status.range) } else { Ok(()) };
    let reports = model.process(node).overslept.entry(status.range).or_default();
    *reports = if verdict.is_ok() { 0 } else { *reports + 1 };
    if *reports > WAKE_REPORTS { verdict } else { Ok(()) }
}

/// Every member whose node supports the leader must be pledged and have the whole log.
fn may_quiesce(model: &Model, node: NodeId, id: RangeId) -> Check {
    const RULE: &str = "STORE-LIVENESS-6";
    let (process, range) = (&model.processes[&node], &model.ranges[&id]);
    let Some(&(index, _)) = process.applied.get(&id) else { return Ok(()) };
    let last_index = |node| model.replicas.get(&(node, id)).map_or(0, |replica| replica.last_index);
    require!(last_index(node) <= index, RULE, "{id} is quiesced with unapplied entries");
    let now = Timestamp::from_wall_ms(model.clocks[&node].wall_ms());
    let is_live =
        |answer: &&SupportAnswer| time(answer.until) > now.saturating_add(model.max_offset);
    for member in range.at(index)?.shape.descriptor.replicas.iter().map(|member| member.node()) {
        let Some(answer) = process.supported_by.get(&member).filter(is_live) else { continue };
        let is_fortified = range
            .fortifications
            .iter()
            .rev()
            .any(|fortification| fortification.support == answer.number);
        require!(is_fortified, RULE, "{id} is quiesced although {member} is live and not pledged");
        require!(
            last_index(member) >= index,
            RULE,
            "{id} is quiesced although {member} lacks entries"
        );
    }
    Ok(())
}
