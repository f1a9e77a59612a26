//! The writes to a chunk's span that its columns do not show, and what a reader sees of them.
//!
//! - PATCHES-1. A key's patches are newer than its row in the base. They are ordered by timestamp,
//!   and an intent comes last.
//! - PATCHES-2. A reader sees each key's last committed patch at or below its timestamp, or else
//!   the base. It declines on an uncertain version or a conflicting intent, by the rules of
//!   `mvcc::read`.
//! - PATCHES-3. Only stored versions are folded into the base.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv::clock::Timestamp;

use super::keys::Keys;
use crate::api::TxnMeta;
use crate::mvcc::{Finished, Intent, Uncertainty, Version};
use crate::processor::Run;
use crate::rows::{Rows, RowsBuilder};

/// A chunk is dropped if its patches exceed this size, or [`max_patches`].
const MAX_BYTES: usize = 256 << 10;
/// A fold leaves out younger versions if it can, so that slower scans still use the chunk.
const FOLD_LAG: Duration = Duration::from_secs(1);

/// The most patches of a chunk that was built with up to `max_rows` rows.
pub(in crate::server) fn max_patches(max_rows: usize) -> usize {
    (max_rows / 4).max(8)
}

/// One version or intent of a key.
#[derive(Clone)]
pub(in crate::server) struct Patch {
    key: Bytes,
    version: Version,
    kind: Kind,
    /// The result of [`Keys::search`] in the base.
    place: Result<usize, usize>,
    /// Identifies the patch within its chunk.
    pub(super) serial: u64,
}

#[derive(Clone, PartialEq)]
enum Kind {
    Stored,
    /// An intent, with the ID of its transaction.
    Open(Bytes),
    /// An intent that one reader knows to be committed. The cache itself has none.
    Committed,
}

impl Patch {
    /// Copies the key and the value, which may share large buffers.
    pub(in crate::server) fn of_version(key: &[u8], version: &Version) -> Patch {
        let value = version.value.as_deref().map(Bytes::copy_from_slice);
        let key = Bytes::copy_from_slice(key);
        let version = Version { value, ..*version };
        Patch { key, version, kind: Kind::Stored, place: Err(0), serial: 0 }
    }

    pub(in crate::server) fn of_intent(key: &[u8], intent: &Intent) -> Patch {
        let version = Version::new(intent.ts(), intent.local_ts(), intent.value.clone());
        let kind = Kind::Open(Bytes::copy_from_slice(&intent.txn.id));
        Patch { kind, ..Patch::of_version(key, &version) }
    }

    /// True for a stored version at or below `ts`.
    pub(super) fn is_stored_by(&self, ts: Timestamp) -> bool {
        self.kind == Kind::Stored && self.version.ts <= ts
    }

    fn is_open(&self) -> bool {
        matches!(self.kind, Kind::Open(_))
    }

    fn order(&self) -> (&[u8], Timestamp) {
        (&self.key, if self.is_open() { Timestamp::MAX } else { self.version.ts })
    }

    fn has_key_of(&self, other: &Patch) -> bool {
        self.place == other.place && (self.place.is_ok() || self.key == other.key)
    }

    /// Includes the spare room of the list, and the headers of the allocations.
    fn bytes(&self) -> usize {
        2 * size_of::<Patch>() + self.key.len() + self.version.value.as_ref().map_or(0, Bytes::len)
    }
}

/// What decides whether a reader may use a chunk's patches.
pub(in crate::server) struct Sight<'a> {
    pub(in crate::server) txn_id: &'a Bytes,
    pub(in crate::server) read_ts: Timestamp,
    pub(in crate::server) uncertainty: Uncertainty,
    /// Returns a transaction's outcome, if this node knows it.
    pub(in crate::server) outcome_of: &'a dyn Fn(&Bytes) -> Option<Finished>,
}

/// The patches of a chunk, in the order of PATCHES-1. A clone is a cheap snapshot.
#[derive(Clone, Default)]
pub(super) struct Patches {
    list: Arc<Vec<Patch>>,
    bytes: usize,
    last_serial: u64,
}

impl Patches {
    pub(super) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a patch. An intent replaces the key's intent. Returns false if the key has a version
    /// with this timestamp, because a fold in progress may be using that one.
    pub(super) fn insert(&mut self, mut patch: Patch, keys: &Keys) -> bool {
        if patch.is_open() {
            self.remove_intent(&patch.key);
        }
        let Err(at) = self.list.binary_search_by(|it| it.order().cmp(&patch.order())) else {
            return false;
        };
        self.last_serial += 1;
        patch.place = keys.search(&patch.key);
        patch.serial = self.last_serial;
        self.bytes += patch.bytes();
        Arc::make_mut(&mut self.list).insert(at, patch);
        true
    }

    pub(super) fn remove_intent(&mut self, key: &[u8]) {
        if let Ok(at) = self.list.binary_search_by(|it| it.order().cmp(&(key, Timestamp::MAX))) {
            self.bytes -= Arc::make_mut(&mut self.list).remove(at).bytes();
        }
    }

    /// True if the patches take more than one `divisor`th of either limit.
    pub(super) fn exceeds(&self, max_rows: usize, divisor: usize) -> bool {
        self.list.len() > max_patches(max_rows) / divisor || self.bytes > MAX_BYTES / divisor
    }

    /// Keeps only the newest version and the intent of each key. Returns the timestamp from which
    /// readers see the same rows as before.
    pub(super) fn drop_superseded(&mut self) -> Timestamp {
        let mut kept = Vec::<Patch>::new();
        let mut valid_from = Timestamp::ZERO;
        for patch in self.list.iter() {
            if !patch.is_open() && kept.pop_if(|older| older.has_key_of(patch)).is_some() {
                valid_from = valid_from.max(patch.version.ts);
            }
            kept.push(patch.clone());
        }
        self.set(kept);
        valid_from
    }

    /// Removes the patches with the ascending serials `folded`, and places the rest in a new base.
    pub(super) fn rebase(&mut self, folded: &[u64], keys: &Keys) {
        let rest = self.list.iter().filter(|patch| folded.binary_search(&patch.serial).is_err());
        let placed = |patch: &Patch| Patch { place: keys.search(&patch.key), ..patch.clone() };
        self.set(rest.map(placed).collect());
    }

    fn set(&mut self, list: Vec<Patch>) {
        self.bytes = list.iter().map(Patch::bytes).sum();
        self.list = Arc::new(list);
    }

    /// Narrows a snapshot to a half-open span.
    pub(super) fn restrict(&mut self, (start, end): (&Bytes, &Bytes)) {
        let within = self.list.iter().filter(|patch| (start..end).contains(&&patch.key));
        self.set(within.cloned().collect());
    }

    /// Resolves the intents of finished transactions in a snapshot. Returns false if the reader
    /// must decline (PATCHES-2).
    pub(super) fn admit(&mut self, sight: &Sight<'_>) -> bool {
        let is_uncertain = |Version { ts, local_ts, .. }: &Version| {
            *ts > sight.read_ts && sight.uncertainty.contains(*ts, *local_ts)
        };
        // Backwards, so that a removal moves no patch that is still to be examined.
        for at in (0..self.list.len()).rev() {
            let Patch { kind, version, .. } = &self.list[at];
            let Kind::Open(owner) = kind else {
                if is_uncertain(version) {
                    return false;
                }
                continue;
            };
            // A patch lacks the earlier writes of its intent, which its owner may have to see.
            if owner == sight.txn_id {
                return false;
            }
            // The owner can commit only at or above the intent's timestamp.
            if version.ts > sight.read_ts && !is_uncertain(version) {
                continue;
            }
            // A rollback to a savepoint may also have restored an earlier write.
            let finished = (sight.outcome_of)(owner).filter(|it| it.ignored.is_empty());
            let Some(finished) = finished else { return false };
            let Version { ts, local_ts, value, .. } = version.clone();
            let intent = Intent::new(&TxnMeta::default(), ts, local_ts, 0, value);
            let list = Arc::make_mut(&mut self.list);
            match finished.version_of(&intent) {
                Some(version) if is_uncertain(&version) => return false,
                Some(version) => (list[at].version, list[at].kind) = (version, Kind::Committed),
                None => drop(list.remove(at)),
            }
        }
        true
    }

    /// Returns the timestamp up to which a reader should fold the patches, if that is worth its
    /// cost. `is_idle` says that many scans have merged them since the last write.
    pub(super) fn fold_ts(
        &self,
        read_ts: Timestamp,
        max_rows: usize,
        is_idle: bool,
    ) -> Option<Timestamp> {
        let count = |ts| self.list.iter().filter(|patch| patch.is_stored_by(ts)).count();
        if self.exceeds(max_rows, 2) && 2 * count(read_ts) >= self.list.len() {
            return Some(read_ts);
        }
        let threshold = if is_idle { 1 } else { (max_rows / 32).max(2) };
        let ts = read_ts.saturating_sub(FOLD_LAG);
        (self.list.len() >= threshold && count(ts) >= threshold).then_some(ts)
    }

    /// Returns the ascending serials of the stored versions up to `ts`, and their highest timestamp.
    pub(super) fn stored_by(&self, ts: Timestamp) -> (Vec<u64>, Timestamp) {
        let stored = || self.list.iter().filter(|patch| patch.is_stored_by(ts));
        let mut serials: Vec<_> = stored().map(|patch| patch.serial).collect();
        serials.sort_unstable();
        (serials, stored().map(|patch| patch.version.ts).max().unwrap_or_default())
    }

    /// Merges `rows` of the base with the patches that a reader sees (PATCHES-2).
    pub(super) fn merge(&self, rows: Range<usize>, read_ts: Timestamp) -> Merge<'_> {
        self.merge_by(rows, |patch| !patch.is_open() && patch.version.ts <= read_ts)
    }

    /// Merges `rows` of the base with each key's last patch that `is_seen` accepts.
    pub(super) fn merge_by(
        &self,
        rows: Range<usize>,
        is_seen: impl Fn(&Patch) -> bool,
    ) -> Merge<'_> {
        let runs = Vec::with_capacity(2 * self.list.len() + 1);
        let patches = Vec::with_capacity(self.list.len());
        let mut merge = Merge { runs, patches, len: 0, changes_keys: false };
        let mut next = rows.start;
        for of_key in self.list.chunk_by(Patch::has_key_of) {
            let Some(patch) = of_key.iter().rfind(|patch| is_seen(patch)) else { continue };
            let (Ok(row) | Err(row)) = patch.place;
            merge.push(false, next..row);
            next = row + usize::from(patch.place.is_ok());
            merge.changes_keys |= patch.place.is_ok() != patch.version.value.is_some();
            if patch.version.value.is_some() {
                merge.push(true, merge.patches.len()..merge.patches.len() + 1);
                merge.patches.push(patch);
            }
        }
        merge.push(false, next..rows.end);
        merge
    }
}

/// How the rows at one timestamp are put together from a base and its patches.
pub(super) struct Merge<'p> {
    pub(super) runs: Vec<Run>,
    /// The patches that supply rows.
    pub(super) patches: Vec<&'p Patch>,
    pub(super) len: usize,
    /// A row is inserted or deleted.
    pub(super) changes_keys: bool,
}

impl Merge<'_> {
    fn push(&mut self, is_patch: bool, rows: Range<usize>) {
        self.len += rows.len();
        match self.runs.last_mut() {
            _ if rows.is_empty() => {}
            Some(last) if (last.is_patch, last.rows.end) == (is_patch, rows.start) => {
                last.rows.end = rows.end;
            }
            _ => self.runs.push(Run { is_patch, rows }),
        }
    }

    /// Returns the rows that the patches supply.
    pub(super) fn patch_rows(&self) -> Rows {
        self.patches.iter().filter_map(|it| Some((&it.key, it.version.value.as_ref()?))).collect()
    }

    /// Returns the keys of the merged rows.
    pub(super) fn keys(&self, base: &Keys) -> Keys {
        let mut merged = RowsBuilder::default();
        let mut key = Vec::new();
        for Run { is_patch, rows } in &self.runs {
            for row in rows.clone() {
                if *is_patch {
                    merged.push(&self.patches[row].key, &[]);
                } else {
                    base.read(row, &mut key);
                    merged.push(&key, &[]);
                }
            }
        }
        Keys::new(merged.iter().map(|(key, _)| key))
    }

    /// Returns the merged rows, for the simulator's observer.
    pub(super) fn rows(&self, base: &Rows) -> Rows {
        let patches = self.patch_rows();
        let of_run = |run: &Run| {
            let source = if run.is_patch { &patches } else { base };
            source.iter().skip(run.rows.start).take(run.rows.len())
        };
        self.runs.iter().flat_map(of_run).collect()
    }
}
