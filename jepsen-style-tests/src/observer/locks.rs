//! Checks that locks are exclusive and that a new leaseholder keeps its predecessor's guarantees.

use bytes::Bytes;
use kv::ids::NodeId;
use txn::api::{LockStrength, TxnMeta};
use txn::observer::Evaluated;

use super::Check;
use super::model::{Lock, Model, TxnId, time, txn_id};
use super::paths::Path;
use super::span_map::bounds;

/// PostgreSQL's table of conflicting row locks.
fn conflicts(one: LockStrength, other: LockStrength) -> bool {
    use LockStrength::{KeyShare, Share, Update};
    match (one, other) {
        (Update, _) | (_, Update) => true,
        (KeyShare, _) | (_, KeyShare) | (Share, Share) => false,
        _ => true,
    }
}

/// A lock lasts until its owner starts to release it or the lease is lost without a transfer.
fn is_held(model: &Model, key: &[u8], lock: &Lock) -> bool {
    !model.txns[&lock.owner].is_releasing && lock.epoch == model.taken_over.get(key)
}

/// A transaction was granted a lock or, if `strength` is `None`, has written the key.
pub(super) fn granted(
    model: &mut Model,
    key: &[u8],
    owner: TxnId,
    strength: Option<LockStrength>,
) -> Check {
    let mut locks = model.locks.remove(key).unwrap_or_default();
    locks.retain(|lock| is_held(model, key, lock));
    let wanted = strength.unwrap_or(LockStrength::NoKeyUpdate);
    for lock in locks.iter().filter(|lock| lock.owner != owner) {
        require!(
            !conflicts(lock.strength, wanted),
            "LOCK-TABLE-6",
            "{owner:x} was granted {} while {:x} held it",
            key.escape_ascii(),
            lock.owner
        );
    }
    match strength {
        Some(strength) => locks.push(Lock { owner, strength, epoch: model.taken_over.get(key) }),
        // The intent protects the key from here on.
        None => locks.retain(|lock| lock.owner != owner),
    }
    if !locks.is_empty() {
        model.locks.insert(key.to_vec(), locks);
    }
    Ok(())
}

/// A transaction took a lock again that it was first granted at `since`.
pub(super) fn taken_again(
    model: &mut Model,
    key: &[u8],
    (owner, strength): (TxnId, LockStrength),
    since: u64,
) -> Check {
    let newest = model.keys.get(key).and_then(|state| state.changed_until(u64::MAX));
    require!(
        strength == LockStrength::KeyShare || newest.is_none_or(|written| written <= since),
        "REFRESH-1",
        "{owner:x} took its lock on {} again after a change",
        key.escape_ascii()
    );
    granted(model, key, owner, Some(strength))
}

/// Compares a holder's memory with the model at its first evaluation under a new lease or bounds.
pub(super) fn check_memory(model: &mut Model, node: NodeId, evaluated: &Evaluated) -> Check {
    let Evaluated { range, memory, lease_sequence, .. } = evaluated;
    let (id, version) = (range.id(), (*lease_sequence, range.generation));
    let previous = model.process(node).probed.insert(id, version);
    if previous == Some(version) {
        return Ok(());
    }
    let span = (&range.start[..], &range.end[..]);
    let is_inside = |key: &[u8]| span.0 <= key && key < span.1;
    let is_locked = |key: &[u8], owner: TxnId| {
        memory.is_locked_by(&Bytes::copy_from_slice(key), &owner.to_be_bytes().to_vec().into())
            || memory.reads_stored_locks(key)
                && model.replicated_locks.contains(&(key.to_vec(), owner))
    };
    let mut paths = Vec::new();
    for (key, (ts, _)) in model.reads.runs(span).filter(|(_, read)| read.0 > 0) {
        require!(
            memory.last_read(&Bytes::copy_from_slice(key)) >= time(ts),
            "TIMESTAMP-CACHE-3",
            "the holder of {id} does not know that {} was read at {}",
            key.escape_ascii(),
            time(ts)
        );
        paths.push(Path::ReadsCarriedOver);
    }
    for (key, locks) in model.locks.range::<[u8], _>(bounds(span)) {
        // The model ignores a write that is evaluated during a change of replicas, although it can
        // apply. Its intent has then replaced the lock.
        let intent = model.keys.get(key).and_then(|state| state.intent.as_ref());
        let writer = intent.map(|intent| txn_id(&intent.txn.id));
        for lock in locks.iter().filter(|lock| is_held(model, key, lock)) {
            require!(
                is_locked(key, lock.owner) || writer == Some(lock.owner),
                "SUMMARY-4",
                "the holder of {id} does not know the lock on {}",
                key.escape_ascii()
            );
            paths.push(Path::LocksCarriedOver);
        }
    }
    for (key, owner) in &model.replicated_locks {
        if is_inside(key) && model.txns.get(owner).is_some_and(|txn| !txn.is_releasing) {
            require!(
                is_locked(key, *owner),
                "SERVER-REPLICATED-1",
                "the holder of {id} does not know the replicated lock on {}",
                key.escape_ascii()
            );
            paths.push(Path::LocksRestored);
        }
    }
    for (key, start) in model.taken_over.runs(span).filter(|run| run.1 > 0) {
        let (anchor, unknown) = (Bytes::copy_from_slice(key), Bytes::from_static(&[0; 16]));
        let older = TxnMeta { id: unknown, anchor, min_ts: start - 1, ..TxnMeta::default() };
        require!(
            memory.last_read(&older.anchor) >= time(start) && !memory.may_create_record(&older),
            "TIMESTAMP-CACHE-3",
            "the holder of {id} does not cover what an expired lease served before {}",
            time(start)
        );
    }
    let first = model.range(id)?.log[0].shape.lease().sequence;
    if previous.map_or(first, |(sequence, _)| sequence) == *lease_sequence {
        return Ok(());
    }
    for txn in model.given_up.iter().filter(|txn| is_inside(&txn.anchor)) {
        require!(
            !memory.may_create_record(txn),
            "REMNANTS-1",
            "the holder of {id} would create the record of an ended transaction"
        );
    }
    paths.dedup();
    paths.into_iter().for_each(|path| model.reach(node, path));
    Ok(())
}
