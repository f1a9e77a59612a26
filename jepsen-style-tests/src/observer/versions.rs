//! Replicated versions, intents and records: writes stay above reads, and a transaction has one
//! outcome.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv::api::BatchOp;
use kv::engine::{CopySource, EngineError};
use kv::ids::NodeId;
use kv::keys::Space;
use kv::range::bulk::Bulk;
use kv::range::span_entry::SpanEntry;
use prost::Message;
use txn::api::{SequenceRange, TxnMeta, TxnRecord, TxnStatus};
use txn::mvcc::{Intent, Version};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Check;
use super::model::{Fate, Model, TxnId, time, txn_id};
use super::paths::Path;
use super::span_map::bounds;

/// Bytes of a value that its fingerprint covers, beside its length.
const FINGERPRINT_BYTES: usize = 128;

pub(super) fn fingerprint(value: &[u8]) -> u64 {
    xxh3_64_with_seed(&value[..value.len().min(FINGERPRINT_BYTES)], value.len() as u64)
}

/// Decodes a stored message behind its format byte, without keeping the log entry alive.
fn decode<M: Message + Default>(stored: &Bytes) -> Result<M, String> {
    M::decode(&stored[1..]).map_err(|error| error.to_string())
}

/// Adds an applied batch to the model.
pub(super) fn written(model: &mut Model, node: NodeId, ops: &[BatchOp]) -> Check {
    // New versions, until the removal of an intent explains them.
    let mut new: BTreeMap<&[u8], Version> = BTreeMap::new();
    for op in ops {
        match (Space::keyed_from(op.space), &op.value) {
            (Some(Space::RangeLocal), value) => {
                let record = value.as_ref().map(decode).transpose()?;
                let min_ts = model.txn(txn_id(&op.suffix)).record.as_ref().map(|old| old.min_ts);
                if let Some(min_ts) = min_ts.filter(|_| value.is_none()) {
                    let (id, anchor) = (op.suffix.clone(), op.key.clone());
                    model.forbid_record(TxnMeta { id, anchor, min_ts, ..TxnMeta::default() });
                }
                record_written(model, node, txn_id(&op.suffix), record)?;
            }
            // A version that moves to the history is known, and replicas verify its checksum.
            (Some(Space::History), _) if op.copied.is_some() => {}
            (Some(Space::Data | Space::History), Some(value)) => {
                let version = Version::decode(whole_value(model, op, value)?)
                    .map_err(|error| error.to_string())?;
                if !model.key(&op.key).versions.contains_key(&version.ts.raw()) {
                    new.insert(&op.key, version);
                }
            }
            (Some(Space::Lock), Some(value)) => intent_written(model, &op.key, decode(value)?)?,
            (Some(Space::Lock), None) => resolved(model, &op.key, new.remove(&op.key[..]))?,
            (Some(Space::Held), Some(_)) => {
                model.replicated_locks.insert((op.key.to_vec(), txn_id(&op.suffix)));
            }
            (Some(Space::Held), None) => {
                model.replicated_locks.remove(&(op.key.to_vec(), txn_id(&op.suffix)));
            }
            (Some(Space::Erased), Some(value)) => {
                let entry = SpanEntry::of(op.key.clone(), op.suffix.clone(), value.clone());
                let entry = entry.ok_or("an erasure cannot be decoded")?;
                let ts = entry.value.first_chunk().map_or(0, |ts| u64::from_be_bytes(*ts));
                model.range_tombstones.insert((ts, entry.start.to_vec(), entry.end.to_vec()));
            }
            // The model keeps collected versions, so a read notices if it needed one.
            _ => {}
        }
    }
    for (key, version) in new {
        let ts = version.ts.raw();
        if version.changed != version.ts {
            amended(model, key, &version)?;
            continue;
        }
        let Some(id) = model.key(key).one_phase.remove(&ts) else {
            return Err(format!("no transaction wrote {} at {}", key.escape_ascii(), version.ts));
        };
        check_write(model, key, ts, id)?;
        decide(model, id, Fate::Committed(ts), "QUERY-TXN-1")?;
        add_version(model, key, &version);
    }
    Ok(())
}

fn amended(model: &mut Model, key: &[u8], version: &Version) -> Check {
    check_write(model, key, version.ts.raw(), TxnId::default())?;
    let state = model.key(key);
    require!(
        state.changed_until(u64::MAX) == Some(version.changed.raw()),
        "AMEND-1",
        "an amendment replaced a later write to {}",
        key.escape_ascii()
    );
    state.amendments.insert(version.ts.raw());
    add_version(model, key, version);
    Ok(())
}

/// Completes a version that copies the value of its key's intent.
fn whole_value(model: &mut Model, op: &BatchOp, prefix: &Bytes) -> Result<Bytes, String> {
    let Some(copied) = op.copied else { return Ok(prefix.clone()) };
    let source =
        CopySource { key: op.key.clone(), len: copied.len as usize, checksum: copied.checksum };
    let stored = model.key(&op.key).intent.as_ref().and_then(|intent| intent.value.as_ref());
    let whole = stored.and_then(|stored| source.complete(prefix, stored));
    whole.ok_or_else(|| format!("RANGE-BATCH-2: no such intent on {}", op.key.escape_ascii()))
}

/// Adds an ingested run to the model, or checks that a removed span held only garbage.
pub(super) fn bulk_written(model: &mut Model, bulk: &Bulk, gc_threshold: u64) -> Check {
    let Bulk::Ingest(ingested) = bulk else { return check_cleared(model, bulk, gc_threshold) };
    let mut versions = Vec::new();
    let decoded = ingested.run.try_for_each(|key, value| {
        let stored = [&ingested.value_prefix[..], value].concat();
        versions.push((key.to_vec(), Version::decode(stored.into())?));
        Ok::<_, EngineError>(())
    });
    decoded.map_err(|error| error.to_string())?;
    for (key, version) in versions {
        check_write(model, &key, version.ts.raw(), TxnId::default())?;
        add_version(model, &key, &version);
    }
    Ok(())
}

fn check_cleared(model: &Model, bulk: &Bulk, gc_threshold: u64) -> Check {
    let (start, end) = bulk.span();
    for (key, state) in model.keys.range::<[u8], _>(bounds((start, end))) {
        let Some((newest, (value, _))) = state.versions.last_key_value() else { continue };
        let is_erased = model
            .range_tombstones
            .iter()
            .any(|(ts, from, to)| newest < ts && *ts <= gc_threshold && from <= key && key < to);
        require!(
            is_erased || value.is_none() && *newest <= gc_threshold,
            "MVCC-GARBAGE-1",
            "a span was removed while {} was still readable",
            key.escape_ascii()
        );
    }
    Ok(())
}

fn add_version(model: &mut Model, key: &[u8], version: &Version) {
    let known = (version.value.as_deref().map(fingerprint), model.step);
    model.key(key).versions.insert(version.ts.raw(), known);
}

/// Checks a transaction's first write to a key.
fn check_write(model: &mut Model, key: &[u8], ts: u64, id: TxnId) -> Check {
    let ((read, reader), closed) = (model.reads.get(key), model.closed.get(key));
    let (state, key, at) = (model.key(key), key.escape_ascii(), time(ts));
    require!(state.intent.is_none(), "MVCC-READ-2", "a write ignored the intent on {key}");
    require!(
        ts > read || (ts, Some(id)) == (read, reader),
        "PUT-1",
        "{key} was written at {at} after a read at {}",
        time(read)
    );
    require!(
        state.versions.range(ts..).next().is_none(),
        "PUT-1",
        "{key} was written at {at}, below its newest version"
    );
    require!(ts > closed, "TRACKER-1", "{key} was written at {at}, which is closed");
    Ok(())
}

fn intent_written(model: &mut Model, key: &[u8], intent: Intent) -> Check {
    let (id, ts) = (txn_id(&intent.txn.id), intent.txn.write_ts);
    match model.key(key).intent.as_ref().filter(|old| old.txn.id == intent.txn.id) {
        Some(old) => require!(
            old.txn.write_ts == ts,
            "PUT-1",
            "a later write moved the intent on {}",
            key.escape_ascii()
        ),
        None => check_write(model, key, ts, id)?,
    }
    model.txn(id).unresolved.insert(key.to_vec());
    model.key(key).intent = Some(intent);
    Ok(())
}

/// The last write in an intent that was not rolled back to a savepoint.
pub(super) fn surviving<'a>(
    intent: &'a Intent,
    ignored: &[SequenceRange],
) -> Option<&'a Option<Bytes>> {
    let earlier = intent.history.iter().map(|write| (write.sequence, &write.value));
    let mut writes = earlier.chain([(intent.sequence, &intent.value)]);
    let is_ignored =
        |number: u32| ignored.iter().any(|span| (span.first..=span.last).contains(&number));
    writes.rfind(|(number, _)| !is_ignored(*number)).map(|(_, value)| value)
}

/// Whether an intent is a committed write that has no version yet. A late duplicate is not.
fn is_owed(model: &Model, key: &[u8], intent: &Intent) -> bool {
    let txn = &model.txns[&txn_id(&intent.txn.id)];
    matches!(txn.fate, Some(Fate::Committed(ts)) if !model.keys[key].versions.contains_key(&ts))
        && surviving(intent, &txn.ignored).is_some()
}

fn resolved(model: &mut Model, key: &[u8], version: Option<Version>) -> Check {
    let Some(intent) = model.key(key).intent.take() else { return Ok(()) };
    let (id, shown) = (txn_id(&intent.txn.id), key.escape_ascii());
    let Some(version) = version else {
        require!(
            !is_owed(model, key, &intent),
            "CLEANUP-1",
            "the committed write of {id:x} to {shown} was removed"
        );
        let txn = model.txn(id);
        if !txn.is_commit_evaluated && surviving(&intent, &txn.undone).is_some() {
            txn.fate.get_or_insert(Fate::Aborted);
        }
        return Ok(());
    };
    let (txn, ts) = (model.txn(id), version.ts.raw());
    require!(
        txn.is_commit_evaluated,
        "PARALLEL-COMMIT-3",
        "the intent on {shown} was committed before its record"
    );
    require!(ts >= intent.txn.write_ts, "MVCC-2", "{shown} committed below its intent");
    require!(
        surviving(&intent, &txn.ignored) == Some(&version.value),
        "BUFFER-3",
        "the value committed to {shown} is not the transaction's last write"
    );
    add_version(model, key, &version);
    decide(model, id, Fate::Committed(ts), "COMMIT-2")
}

fn record_written(model: &mut Model, node: NodeId, id: TxnId, record: Option<TxnRecord>) -> Check {
    // A receipt belongs to a gateway's slot, which many transactions use in turn.
    if record.as_ref().is_some_and(|record| record.output.is_some()) {
        return Ok(());
    }
    let txn = model.txn(id);
    let old = txn.record.take().map(|old| (old.status(), old.commit_ts));
    let Some(record) = record else {
        for key in std::mem::take(&mut txn.unresolved) {
            let intent = model.keys[&key].intent.as_ref().filter(|it| txn_id(&it.txn.id) == id);
            require!(
                !intent.is_some_and(|intent| is_owed(model, &key, intent)),
                "CLEANUP-2",
                "the record of {id:x} was deleted before its intent on {}",
                key.escape_ascii()
            );
        }
        return Ok(());
    };
    let new = (record.status(), record.commit_ts);
    txn.record = Some(Box::new(record));
    match old {
        Some(old @ (TxnStatus::Committed | TxnStatus::Aborted, _)) => require!(
            old == new,
            "RECORDS-2",
            "the record of {id:x} changed from {old:?} to {new:?}"
        ),
        Some(_) => {}
        // A late rollback may leave an aborted record after any outcome.
        None if new.0 == TxnStatus::Aborted => return Ok(()),
        None => require!(
            !txn.is_record_forbidden,
            "RECORDS-1",
            "the record of {id:x} was created after the transaction had ended"
        ),
    }
    match new.0 {
        TxnStatus::Committed => decide(model, id, Fate::Committed(new.1), "RECORDS-2")?,
        TxnStatus::Aborted => decide(model, id, Fate::Aborted, "PARALLEL-COMMIT-1")?,
        TxnStatus::Staging => model.reach(node, Path::Staged),
        TxnStatus::Pending | TxnStatus::Unrecorded => {}
    }
    Ok(())
}

/// Records an outcome. The gateway, the record and the intents must all agree on it.
pub(super) fn decide(model: &mut Model, id: TxnId, fate: Fate, rule: &str) -> Check {
    let txn = model.txn(id);
    let known = *txn.fate.get_or_insert(fate);
    require!(known == fate, rule, "transaction {id:x} was {known:?} and is now {fate:?}");
    require!(
        !matches!(fate, Fate::Committed(ts) if ts <= txn.passed_over),
        "MVCC-READ-2",
        "transaction {id:x} committed below a read that passed over its intent"
    );
    Ok(())
}
