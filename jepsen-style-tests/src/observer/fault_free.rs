//! Progress without faults: every abort needs a conflict, and every wait has a bound.

use std::borrow::Cow;
use std::time::Duration;

use bytes::Bytes;
use kv::clock::TimeSource;
use kv::env::ReplicaStatus;
use kv::ids::NodeId;
use kv::keys::successor;
use kv::range::bootstrap::META_RANGE;
use txn::api::RequestKind;
use txn::observer::{Evaluated, Outcome};

use super::Check;
use super::model::{Model, Txn, TxnId, txn_id};
use super::paths::Path;
use super::runs::writes_of;
use super::span_map::{Span, bounds};

/// Time from the last fault to a calm period, in which leases and abandoned transactions expire.
pub(crate) const SETTLE: Duration = Duration::from_secs(6);
/// The longest wait for a key that no running transaction holds.
const MAX_WAIT: Duration = Duration::from_secs(3);
/// The longest time in a joint configuration or a merge.
const MAX_CHANGE: Duration = Duration::from_secs(20);
/// The closed timestamp lag that an up-to-date replica may exceed, and for how many reports in a
/// row.
const MAX_CLOSED_LAG: (Duration, u32) = (Duration::from_secs(6), 6);
/// Far below the operation timeout, so only its caller's deadline times out a younger transaction.
const MAX_CALLER_DEADLINE: Duration = Duration::from_secs(2);
/// The longest time between two evaluations for a transaction that is being served.
const MAX_ROUND_TRIP: Duration = Duration::from_millis(250);

pub(super) const UNKNOWN_OUTCOME: &str = "40003";
const SERIALIZATION_FAILURE: &str = "40001";
const DEADLOCK: &str = "40P01";
const UNAVAILABLE: &str = "58000";

/// Retries that the client or a schema change causes, or that select another way to write.
const REQUESTED_RETRIES: [&str; 3] = ["interrupted", "deadline", "deleted as a whole"];
/// Retries of a transaction that was considered expired. Contention does not justify them.
const EXPIRY_RETRIES: [&str; 3] =
    ["aborted by another", "before the current lease", "has already ended"];
/// The router's words for a deadline that has passed while every replica was reachable.
const TIMED_OUT: [&str; 1] = ["none served the request"];

const RULE: &str = "calm period";

/// Whether the cluster has been calm from `since` until now.
fn is_calm(model: &Model, since: Duration) -> bool {
    model.calm_since.is_some_and(|start| since >= start + SETTLE)
}

pub(super) fn failed(
    model: &mut Model,
    node: NodeId,
    id: TxnId,
    code: &str,
    message: &str,
) -> Check {
    if code == DEADLOCK {
        model.reach(node, Path::DeadlockBroken);
    }
    let &mut Txn { first_seen, last_evaluated, has_stale_read, is_contended, .. } = model.txn(id);
    if !is_calm(model, first_seen) || first_seen <= model.last_takeover + model.max_offset {
        return Ok(());
    }
    let mentions = |texts: &[&str]| texts.iter().any(|text| message.contains(text));
    // A caller's deadline covers all its attempts, so it can pass while a healthy range is serving
    // the last one. A range that leaves a request unserved is still a violation.
    let is_cut_short = mentions(&TIMED_OUT)
        && model.now <= first_seen + MAX_CALLER_DEADLINE
        && model.now <= first_seen.max(last_evaluated) + MAX_ROUND_TRIP;
    let has_cause = match code {
        SERIALIZATION_FAILURE => {
            has_stale_read
                || mentions(&REQUESTED_RETRIES)
                || is_contended && !mentions(&EXPIRY_RETRIES)
        }
        DEADLOCK => is_contended,
        UNAVAILABLE => is_cut_short,
        UNKNOWN_OUTCOME => false,
        _ => return Ok(()),
    };
    require!(has_cause, RULE, "transaction {id:x} failed without a conflict: {message}");
    model.reach(node, Path::CalmAbort);
    Ok(())
}

/// Whether another transaction has written in a span after `ts`, or is writing there.
fn is_written(model: &Model, id: TxnId, span: Span<'_>, ts: u64) -> bool {
    let mut range_tombstones =
        model.range_tombstones.iter().rev().take_while(|range_tombstone| range_tombstone.0 > ts);
    range_tombstones.any(|(_, start, end)| &start[..] < span.1 && span.0 < &end[..])
        || model.keys.range::<[u8], _>(bounds(span)).any(|(_, key)| {
            key.versions.last_key_value().is_some_and(|(newest, _)| *newest > ts)
                || key.intent.as_ref().is_some_and(|intent| txn_id(&intent.txn.id) != id)
        })
}

/// Records the conflicts that the model shows for a batch, and bounds its wait.
pub(super) fn evaluated(model: &mut Model, node: NodeId, evaluated: &Evaluated) -> Check {
    let Some(meta) = &evaluated.request.txn else { return Ok(()) };
    let (id, now) = (txn_id(&meta.id), model.now);
    model.txn(id).last_evaluated = now;
    let is_answered = matches!(evaluated.outcome, Outcome::Answered(_));
    let mut kinds = Vec::new();
    for kind in evaluated.request.requests.iter().flat_map(|request| &request.kind) {
        match kind {
            RequestKind::PutRun(run) => {
                kinds.extend(
                    writes_of(run)?.into_iter().map(|put| Cow::Owned(RequestKind::Put(put))),
                );
            }
            kind => kinds.push(Cow::Borrowed(kind)),
        }
    }
    for kind in kinds.iter().map(Cow::as_ref) {
        let (start, end, locks) = match kind {
            RequestKind::Get(get) => (&get.key, successor(&get.key), get.lock),
            RequestKind::Scan(scan) => (&scan.span.start, scan.span.end.clone(), scan.lock),
            RequestKind::Put(put) => {
                let (read, reader) = model.reads.get(&put.key);
                model.txn(id).is_contended |= read >= meta.write_ts && reader != Some(id)
                    || model.closed.get(&put.key) >= meta.write_ts;
                let end = successor(&put.key);
                if let Some(lock) = put.lock.filter(|lock| lock.since != u64::MAX) {
                    model.txn(id).has_stale_read |=
                        is_written(model, id, (&put.key, &end), lock.since);
                }
                (&put.key, end, true)
            }
            RequestKind::Refresh(refresh) if !is_answered => {
                let span = (&refresh.span.start[..], &refresh.span.end[..]);
                model.txn(id).has_stale_read |= is_written(model, id, span, refresh.from_ts);
                // A key that is kept without a lock yields to FOR UPDATE (FENCE-2).
                let mut locks = model.locks.get(span.0).into_iter().flatten();
                let has_rival = refresh.is_kept && locks.any(|lock| lock.owner != id);
                model.txn(id).is_contended |= has_rival;
                continue;
            }
            _ => continue,
        };
        let is_contended =
            (locks || !is_answered) && is_written(model, id, (start, &end), meta.read_ts);
        let txn = model.txn(id);
        txn.is_contended |= is_contended;
        txn.waiting.take_if(|(key, _)| is_answered && *start <= *key && *key < end);
        if locks {
            txn.wanted.insert((start.to_vec(), end.to_vec()));
        }
    }
    match &evaluated.outcome {
        Outcome::Blocked(key) => blocked(model, node, id, key),
        _ => Ok(()),
    }
}

fn blocked(model: &mut Model, node: NodeId, id: TxnId, key: &Bytes) -> Check {
    let (now, is_calm) = (model.now, is_calm(model, model.now));
    let txn = model.txn(id);
    txn.is_contended = true;
    txn.waiting.take_if(|(awaited, _)| awaited != key || !is_calm);
    let since = txn.waiting.get_or_insert_with(|| (Bytes::copy_from_slice(key), now)).1;
    if is_calm {
        model.reach(node, Path::CalmWait);
    }
    if now - since <= MAX_WAIT {
        return Ok(());
    }
    let may_hold = |other: &Txn| {
        other.ended.is_none_or(|ended| ended + MAX_WAIT >= now)
            && other.wanted.iter().any(|(start, end)| start[..] <= key[..] && key[..] < end[..])
    };
    require!(
        model.txns.iter().any(|(other, txn)| *other != id && may_hold(txn)),
        RULE,
        "transaction {id:x} has waited {:?} for {}, which no running transaction holds",
        now - since,
        key.escape_ascii()
    );
    model.txn(id).waiting = None;
    Ok(())
}

pub(super) fn check_status(model: &mut Model, node: NodeId, status: &ReplicaStatus) -> Check {
    let (id, now) = (status.range, model.now);
    let range = &model.ranges[&id];
    let shape = &range.last().shape;
    if range.is_merged_away {
        return Ok(());
    }
    if now > range.reshaped_at + MAX_CHANGE && is_calm(model, now - MAX_CHANGE) {
        require!(!shape.is_joint(), "MEMBERS-4", "{id} stays in a joint configuration");
        require!(shape.merging.is_none(), "STORE-MERGES-1", "the merge of {id} does not end");
    }
    let lag_ms = model.clocks[&node].wall_ms().saturating_sub(status.readable_through.wall_ms());
    let lags = Duration::from_millis(lag_ms) > MAX_CLOSED_LAG.0
        && is_calm(model, now)
        && status.index == range.last_index()
        && !shape.is_frozen();
    let reports = model.process(node).unclosed.entry(id).or_default();
    *reports = if lags { *reports + 1 } else { 0 };
    require!(*reports <= MAX_CLOSED_LAG.1, RULE, "the closed timestamp of {id} is {lag_ms} ms old");
    Ok(())
}

/// Describes a range that is merging, changing members or has a lagging member.
pub(super) fn unfinished(model: &Model) -> Option<String> {
    let mut live = model.ranges.iter().filter(|(_, range)| !range.is_merged_away);
    live.find_map(|(id, range)| {
        let shape = &range.last().shape;
        if shape.is_joint() || shape.merging.is_some() {
            return Some(format!("{id} has an unfinished merge or membership change"));
        }
        // The meta range extends its lease through its log, so it is never idle for long.
        let due = range.last_index() - u64::from(*id == META_RANGE);
        let mut members = shape.descriptor.replicas.iter().map(|member| member.node());
        let lagging = members.find(|node| model.processes[node].written.get(id) < Some(&due))?;
        Some(format!("the replica of {id} on {lagging} lags"))
    })
}
