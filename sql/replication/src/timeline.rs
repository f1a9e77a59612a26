//! Joins a commit's versions with its row notes, which yields the changes that led to them.
//!
//! A change has an old half, a new half or both. A stamp gives a new half its place, and a note does
//! so for an old half (NOTES-3). A version with both halves of a change needs no further work. Other
//! halves wait in a sort by their places, where those of one change meet.
//!
//! - TIMELINE-1. At most one change removes the version that a key had before the commit. If a note
//!   names it, the note *takes* that version. Otherwise the key's new version does, or else the
//!   change has no number.

use std::collections::BTreeSet;

use bytes::{Buf, Bytes};
use sql_catalog::descriptor::database::QualifiedTableId;
use sql_exec::bulk::Merge;
use sql_rows::notes::{Origin, Place, RowNote, Stamp, Writer};
use sql_rows::row;
use sql_values::error::SqlResult;
use sql_values::memory::Pool;
use txn::feed::Change;

use crate::spill::Sorter;

/// The kinds of halves. A delete has its own, because a change with the same unordered place may take
/// the row's key.
const OLD: u8 = 0;
const NEW: u8 = 1;
const DELETED: u8 = 2;

/// A change of one row, with its stored values.
#[derive(Clone, Copy)]
pub(crate) struct StoredChange<'c> {
    pub(crate) place: Place,
    /// The row's key after the change, or before a delete.
    pub(crate) key: &'c [u8],
    pub(crate) old: Option<&'c [u8]>,
    pub(crate) new: Option<&'c [u8]>,
}

/// A [`StoredChange`] that has left the sort.
pub(crate) struct SortedChange {
    pub(crate) place: Place,
    pub(crate) key: Vec<u8>,
    pub(crate) old: Option<Bytes>,
    pub(crate) new: Option<Bytes>,
}

/// The changes of a commit that wait for their other halves, or for the catalog of their places.
pub(crate) struct Timeline {
    /// Each key is a place, a row's key and a kind of half.
    halves: Sorter,
    /// For the keys outside the slots, and for those in them. The latter follow the notes of all
    /// tables.
    takers: [Takers; 2],
    /// The transactions that have written row notes.
    pub(crate) writers: BTreeSet<Writer>,
}

/// The notes that take versions (TIMELINE-1).
struct Takers {
    /// For each taken row key, the key of the old half. It is empty for a truncated row.
    new: Sorter,
    has_new: bool,
    /// Those of the tables whose versions are arriving.
    open: Option<Merge>,
}

fn half(place: Place, key: &[u8], kind: u8) -> Vec<u8> {
    [&place.0.to_be_bytes()[..], key, &[kind][..]].concat()
}

impl Timeline {
    pub(crate) fn new(pool: &Pool) -> Self {
        Timeline {
            halves: Sorter::new(pool),
            takers: [(); 2].map(|()| Takers { new: Sorter::new(pool), has_new: false, open: None }),
            writers: BTreeSet::new(),
        }
    }

    /// Adds a value with a table's row notes. All of them must precede that table's versions.
    pub(crate) fn add_notes(
        &mut self,
        (table, writer): (QualifiedTableId, Writer),
        value: &Bytes,
    ) -> SqlResult<()> {
        self.writers.insert(writer);
        let prefix = row::table_prefix(table);
        let whole = |suffix: &Bytes| row::absolute(&prefix, suffix);
        for RowNote { place, key, is_update, moved_to, own_version } in RowNote::all_in(value)? {
            let key = whole(&key);
            let moved_to = moved_to.as_ref().map(whole);
            let kind = if is_update { OLD } else { DELETED };
            let old_half = place.map(|at| half(Place(at), moved_to.as_ref().unwrap_or(&key), kind));
            let Some(version) = own_version else {
                self.add_taker(&key, &old_half.unwrap_or_default())?;
                continue;
            };
            if let Some(old_half) = old_half {
                self.halves.push(&old_half, &version, 0)?;
            }
            // The same version is the new half of an earlier change.
            let unnumbered = Stamp { place: Place::FIRST, origin: Origin::Committed };
            let Stamp { place, origin } = Stamp::of(&version)?.unwrap_or(unnumbered);
            self.halves.push(&half(place, &key, NEW), &version, 0)?;
            if origin == Origin::Committed {
                self.add_taker(&key, &half(place, &key, OLD))?;
            }
        }
        Ok(())
    }

    fn add_taker(&mut self, key: &[u8], old_half: &[u8]) -> SqlResult<()> {
        let takers = &mut self.takers[usize::from(row::slot_of_key(key).is_some())];
        takers.has_new = true;
        takers.new.push(key, old_half, 0)
    }

    /// Gives a key's old version to the note that takes it. Returns false if there is none.
    fn is_taken(&mut self, key: &[u8], old: &[u8]) -> SqlResult<bool> {
        let takers = &mut self.takers[usize::from(row::slot_of_key(key).is_some())];
        if std::mem::take(&mut takers.has_new) {
            takers.open = Some(takers.new.take_sorted()?);
        }
        let Some(takers) = &mut takers.open else { return Ok(false) };
        // An unnumbered insert takes a version that does not exist.
        while takers.peek().is_some_and(|taker| taker.key < key) {
            takers.advance()?;
        }
        let Some(taker) = takers.peek().filter(|taker| taker.key == key) else { return Ok(false) };
        if !taker.value.is_empty() {
            self.halves.push(taker.value, old, 0)?;
        }
        Ok(true)
    }

    /// Adds a version, and returns the changes that it describes alone. A table's versions must
    /// arrive in key order. With `is_cleared`, TRUNCATE has removed the old one.
    pub(crate) fn add_version<'c>(
        &mut self,
        version: &'c Change,
        is_cleared: bool,
    ) -> SqlResult<[Option<StoredChange<'c>>; 2]> {
        let key = &version.key[..];
        let new = version.value.as_deref();
        let old = match version.old.as_deref() {
            Some(old) if is_cleared || self.is_taken(key, old)? => None,
            old => old,
        };
        let change = |place: Place, old: Option<&'c [u8]>, new: Option<&'c [u8]>| {
            old.or(new).map(|_| StoredChange { place, key, old, new })
        };
        let (Some(stored), Some(stamp)) = (new, new.map(Stamp::of).transpose()?.flatten()) else {
            return Ok([change(Place::FIRST, old, new), None]);
        };
        Ok(match stamp.origin {
            Origin::Committed => [change(stamp.place, old, new), None],
            Origin::Nothing => [change(Place::FIRST, old, None), change(stamp.place, None, new)],
            Origin::Noted => {
                self.halves.push(&half(stamp.place, key, NEW), stored, 0)?;
                [change(Place::FIRST, old, None), None]
            }
        })
    }

    /// Keeps a whole change until [`Timeline::take_sorted`].
    pub(crate) fn defer(&mut self, change: StoredChange<'_>) -> SqlResult<()> {
        let old_kind = if change.new.is_some() { OLD } else { DELETED };
        for (stored, kind) in [(change.old, old_kind), (change.new, NEW)] {
            let Some(stored) = stored else { continue };
            self.halves.push(&half(change.place, change.key, kind), stored, 0)?;
        }
        Ok(())
    }

    /// Removes the waiting changes, in the order of their places.
    pub(crate) fn take_sorted(&mut self) -> SqlResult<SortedChanges> {
        self.takers.iter_mut().for_each(|takers| takers.open = None);
        self.halves.take_sorted().map(SortedChanges)
    }
}

/// The result of [`Timeline::take_sorted`].
pub(crate) struct SortedChanges(Merge);

impl SortedChanges {
    pub(crate) fn next_change(&mut self) -> SqlResult<Option<SortedChange>> {
        let Some(first) = self.0.peek() else { return Ok(None) };
        let mut key = first.key.to_vec();
        let stored = Bytes::copy_from_slice(first.value);
        let kind = key.pop();
        self.0.advance()?;
        let mut old = None;
        let mut new = None;
        *(if kind == Some(NEW) { &mut new } else { &mut old }) = Some(stored);
        if kind == Some(OLD)
            && let Some(second) = self.0.peek()
            && second.key.strip_suffix(&[NEW]) == Some(&key[..])
        {
            new = Some(Bytes::copy_from_slice(second.value));
            self.0.advance()?;
        }
        let place = Place((&key[..]).get_u64());
        Ok(Some(SortedChange { place, key: key.split_off(8), old, new }))
    }
}
