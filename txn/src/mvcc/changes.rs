//! Finds a span's committed changes between two timestamps, for change feeds.
//!
//! - C1. A change is a version in `(from, to]` that sets a value or deletes an existing one.
//!   Deleting an absent key is not a change, because such a tombstone may or may not be stored.
//! - C2. The result is complete for the part of the span that it covers. An intent there that may
//!   commit at or below `to` is a conflict, and any conflict invalidates the rest of the result.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use kv::api::RangeSnapshot;
use kv::clock::Timestamp;
use kv::engine::EngineError;
use kv::keys::{self, Space};

use super::finished::Owners;
use super::intent;
use super::layout::{self, Order};
use super::range_tombstone::RangeTombstones;
use super::read::MAX_CONFLICTS;
use super::version::{Version, VersionRef};
use crate::api::Change;
use crate::mvcc::Intent;

/// Maximum keys scanned per batch. Writers are blocked for these few milliseconds.
const VISITS: usize = 20_000;
/// Maximum changed keys per batch.
const KEYS: usize = 4_096;
/// Approximate size limit for a batch of changes, and for the changes of one key.
const BYTES: usize = 4 << 20;
/// Overhead per change, excluding key and value.
const OVERHEAD: usize = 32;

/// One batch of changes.
#[derive(Debug, Default)]
pub(crate) struct Changed {
    /// By key, then by time.
    pub(crate) changes: Vec<Change>,
    /// The resume key.
    pub(crate) resume: Option<Bytes>,
    /// Conflicting intents that must be resolved first.
    pub(crate) conflicts: Vec<(Bytes, Intent)>,
    /// The first key's changes alone exceed a batch. Retry with a shorter interval.
    pub(crate) is_too_much: bool,
}

/// Returns the first batch of changes in `(from, to]` within a half-open span.
pub(crate) fn changes(
    snapshot: &RangeSnapshot,
    owners: &Owners,
    (start, end): (&Bytes, &Bytes),
    (from, to): (Timestamp, Timestamp),
) -> Result<Changed, EngineError> {
    let range_tombstones = RangeTombstones::over(snapshot, start, end)?;
    let is_within = |ts: Timestamp| from < ts && ts <= to;
    // Possibly changed keys, each with its newest stored version and the version of a committed but
    // unresolved intent.
    let mut touched: BTreeMap<Bytes, (Option<Version>, Option<Version>)> = BTreeMap::new();
    let (mut visits, mut reach) = (0, end.clone());
    snapshot.visit(Space::Data, (start, end), false, &mut |key, stored| {
        let is_erased = || range_tombstones.of(key).iter().any(|at| is_within(at.ts));
        if VersionRef::of(stored)?.ts > from || is_erased() {
            let newest = Version::decode(Bytes::copy_from_slice(stored))?;
            touched.insert(Bytes::copy_from_slice(key), (Some(newest), None));
        }
        visits += 1;
        if visits < VISITS && touched.len() < KEYS {
            return Ok(ControlFlow::Continue(()));
        }
        reach = keys::successor(key).min(end.clone());
        Ok(ControlFlow::Break(()))
    })?;
    let mut found = Changed::default();
    let within = (start.clone(), reach.clone());
    for (n, entry) in intent::scan_all(snapshot, &within, &[], Order::Ascending).enumerate() {
        let (key, intent) = entry?;
        if n == KEYS {
            reach = key;
            break;
        }
        match owners.finished.get(&intent.txn.id) {
            Some(finished) => {
                let version = finished.version_of(&intent).filter(|version| is_within(version.ts));
                if let Some(version) = version {
                    let newest = match touched.remove(&key) {
                        Some((newest, _)) => newest,
                        None => layout::newest(snapshot, &key)?,
                    };
                    touched.insert(key, (newest, Some(version)));
                }
            }
            None if to < intent.ts() || owners.is_pushed_above(&intent, to) => {}
            None => found.conflicts.push((key, intent)),
        }
        if found.conflicts.len() == MAX_CONFLICTS {
            break;
        }
    }
    if !found.conflicts.is_empty() {
        return Ok(found);
    }
    let mut bytes = 0;
    for (key, (newest, latest)) in touched.range::<Bytes, _>(..&reach) {
        let mut versions: Vec<&Version> = latest.iter().collect();
        let mut older = Vec::new();
        let (mut size, mut had_value) = (0, false);
        if let Some(newest) = newest {
            let tombstones = range_tombstones.of(key);
            layout::find(snapshot, key, newest.clone(), tombstones, to, |version| {
                if version.ts <= from {
                    had_value = version.value.is_some();
                    return true;
                }
                size += key.len() + version.value.as_ref().map_or(0, Bytes::len) + OVERHEAD;
                older.push(version.clone());
                // Always accept a single version, however large.
                size > BYTES && older.len() > 1
            })?;
        }
        if bytes + size > BYTES && !found.changes.is_empty() {
            reach = key.clone();
            break;
        }
        if size > BYTES && older.len() > 1 {
            found.is_too_much = true;
            return Ok(found);
        }
        bytes += size;
        versions.extend(&older);
        for Version { ts, value, .. } in versions.into_iter().rev() {
            if value.is_some() || had_value {
                let (key, value) = (key.clone(), value.clone());
                found.changes.push(Change { key, ts: ts.raw(), value });
            }
            had_value = value.is_some();
        }
    }
    found.resume = Some(reach).filter(|reach| reach < end);
    Ok(found)
}
