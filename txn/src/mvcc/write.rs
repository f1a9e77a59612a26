//! Intent resolution and read refresh.

use std::ops::ControlFlow;

use bytes::Bytes;
use kv::api::{RangeSnapshot, Repeated, WriteBatch};
use kv::clock::Timestamp;
use kv::engine::EngineError;
use kv::keys::Space;

use super::finished::{Finished, Owners};
use super::intent;
use super::layout;
use super::range_tombstone::RangeTombstones;
use super::read::MAX_CONFLICTS;
use super::version::Version;
use crate::concurrency::without;
use crate::mvcc::Intent;

/// Adds a committed version to a key.
pub fn put_version(
    snapshot: &RangeSnapshot,
    batch: &mut WriteBatch,
    key: Bytes,
    version: &Version,
) -> Result<(), EngineError> {
    let newest = layout::newest(snapshot, &key)?;
    layout::put(batch, key, version, newest.as_ref());
    Ok(())
}

/// Commits or removes a finished transaction's intent on a key. Returns false if it has none there.
/// `known` supplies the key's intent and newest version if already fetched.
pub fn resolve(
    snapshot: &RangeSnapshot,
    batch: &mut WriteBatch,
    key: &Bytes,
    known: Option<(Option<Intent>, Option<Version>)>,
    txn_id: &[u8],
    finished: &Finished,
) -> Result<bool, EngineError> {
    let (found, newest) = known.unzip();
    let found = found.map_or_else(|| intent::get(snapshot, key), Ok)?;
    // A repeated or delayed resolution may find another transaction's intent, which must stay.
    let Some(found) = found.filter(|found| found.txn.id == txn_id) else { return Ok(false) };
    if let Some(version) = finished.version_of(&found) {
        match newest {
            Some(newest) => layout::put(batch, key.clone(), &version, newest.as_ref()),
            None => put_version(snapshot, batch, key.clone(), &version)?,
        }
        // Without earlier writes, the committed value is the last field of the stored intent.
        if let Some(value) = version.value.as_ref().filter(|_| found.history.is_empty()) {
            batch.note_repeated(Repeated { space: Space::Lock, len: value.len(), is_recent: true });
        }
    }
    intent::remove(batch, key.clone(), &found);
    Ok(true)
}

/// The result of refreshing a span.
#[derive(Debug, PartialEq)]
pub enum Refreshed {
    /// A read at the later timestamp returns the same result.
    Unchanged,
    /// Another transaction committed something, at or after this key.
    Changed(Bytes),
    /// Some of the conflicting intents, whose outcome is unknown.
    Intents(Vec<(Bytes, Intent)>),
}

/// A half-open span of keys.
type Bounds<'a> = (&'a [u8], &'a [u8]);

/// Checks whether `txn_id` would read the same from the span at `to` as at `from`. It is
/// uncommitted, so all versions belong to others. Intents of finished transactions count as
/// resolved. A range tombstone in the interval is a change even if it deleted nothing. Spans `dead`
/// since `from` are skipped.
pub fn refresh(
    snapshot: &RangeSnapshot,
    (txn_id, owners): (&[u8], &Owners),
    ((start, end), dead): (Bounds<'_>, &[(Bytes, Bytes)]),
    from: Timestamp,
    to: Timestamp,
) -> Result<Refreshed, EngineError> {
    let range_tombstones = RangeTombstones::over(snapshot, start, end)?;
    if range_tombstones.tombstones().any(|at| from < at.ts && at.ts <= to) {
        return Ok(Refreshed::Changed(Bytes::copy_from_slice(start)));
    }
    let rest = without(range_tombstones.rest_of((start, end), from), dead);
    for (start, end) in &rest {
        if let Some(key) = layout::first_changed(snapshot, (start, end), from, to)? {
            return Ok(Refreshed::Changed(key));
        }
    }
    refresh_intents(snapshot, (txn_id, owners), ((start, end), dead), from, to)
}

/// Like [`refresh`], for a span that is known to have no version above `from`.
pub(crate) fn refresh_unwritten(
    snapshot: &RangeSnapshot,
    whose: (&[u8], &Owners),
    ((start, end), dead): (Bounds<'_>, &[(Bytes, Bytes)]),
    from: Timestamp,
    to: Timestamp,
    has_intents: bool,
) -> Result<Refreshed, EngineError> {
    match RangeTombstones::over(snapshot, start, end)?.tombstones().any(|at| at.ts > from) {
        true => refresh(snapshot, whose, ((start, end), dead), from, to),
        false if has_intents => refresh_intents(snapshot, whose, ((start, end), dead), from, to),
        false => Ok(Refreshed::Unchanged),
    }
}

fn refresh_intents(
    snapshot: &RangeSnapshot,
    (txn_id, owners): (&[u8], &Owners),
    ((start, end), dead): (Bounds<'_>, &[(Bytes, Bytes)]),
    from: Timestamp,
    to: Timestamp,
) -> Result<Refreshed, EngineError> {
    let mut conflicts = Vec::new();
    let changed = intent::visit_foreign(snapshot, (start, end), dead, txn_id, |key, found| {
        if let Some(finished) = owners.finished.get(&found.txn.id) {
            let version = finished.version_of(&found);
            if version.is_some_and(|version| from < version.ts && version.ts <= to) {
                return ControlFlow::Break(Some(Bytes::copy_from_slice(key)));
            }
        } else if found.ts() <= to && !owners.is_pushed_above(&found, to) {
            // Its owner may still commit at or below `to`.
            conflicts.push((Bytes::copy_from_slice(key), found));
            if conflicts.len() >= MAX_CONFLICTS {
                return ControlFlow::Break(None);
            }
        }
        ControlFlow::Continue(())
    })?;
    Ok(match changed.flatten() {
        Some(key) => Refreshed::Changed(key),
        None if conflicts.is_empty() => Refreshed::Unchanged,
        None => Refreshed::Intents(conflicts),
    })
}

#[cfg(test)]
mod tests {
    use kv::engine::{CopySource, Engine, EngineBatch};
    use kv::keys;

    use super::*;
    use crate::api::TxnMeta;
    use crate::testing::TestEngine;

    #[test]
    fn a_resolution_names_only_bytes_that_are_stored() {
        let (key, ts) = (Bytes::from_static(b"k"), Timestamp::from_raw);
        let value = |byte| Some(Bytes::from(vec![byte; 100]));
        let txn = TxnMeta { id: "own".into(), ..TxnMeta::default() };
        let single = Intent::new(&txn, ts(6), ts(5), 1, value(2));
        let mut rewritten = single.clone();
        rewritten.add((2, value(3)), 1);
        for (found, copies) in [(single, 2), (rewritten, 1)] {
            let (engine, mut batch) = (TestEngine::default(), WriteBatch::default());
            layout::put(&mut batch, key.clone(), &Version::new(ts(3), ts(2), value(1)), None);
            intent::put(&mut batch, key.clone(), &found, None);
            let mut stored = EngineBatch::default();
            for op in std::mem::take(&mut batch).ops {
                let space = Space::keyed_from(op.space).unwrap();
                stored.put(keys::engine_key(space, &op.key, &[]), op.value.unwrap());
            }
            engine.apply(stored).unwrap();
            let snapshot = RangeSnapshot::new(engine.snapshot(), "a".into(), "z".into());
            let finished = Finished { commit_ts: Some(ts(7)), ..Finished::default() };
            assert!(resolve(&snapshot, &mut batch, &key, None, &txn.id, &finished).unwrap());
            let mut seen = 0;
            for (op, whole) in batch.clone().into_copying_ops(true).into_iter().zip(batch.ops) {
                let Some(copied) = op.copied else { continue };
                let from = snapshot.get(Space::keyed_from(copied.space).unwrap(), &key, &[]);
                let (len, checksum) = (copied.len as usize, copied.checksum);
                let source = CopySource { key: op.key, len, checksum };
                assert_eq!(
                    source.complete(&op.value.unwrap(), &from.unwrap().unwrap()),
                    whole.value
                );
                seen += 1;
            }
            assert_eq!(seen, copies);
        }
    }
}
