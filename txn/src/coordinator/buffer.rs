//! Buffers a transaction's writes at the gateway.
//!
//! - BUFFER-1. The last write of a key wins. Each write has a sequence number that is never reused,
//!   even after a savepoint rollback.
//! - BUFFER-2. A savepoint only records a position. While it is live, overwritten entries go to an
//!   undo log, once per key and savepoint. Rollback replays that log backwards.
//! - BUFFER-3. Sent writes leave the buffer with their undo entries, and the intents keep them
//!   while a savepoint may need them. Rolling back sent writes marks their sequence numbers as
//!   ignored everywhere, since the writes may also arrive late.
//! - BUFFER-4. Writes of a withheld key stay in the buffer, with their undo entries, until the
//!   commit.
//! - BUFFER-5. A view keeps overwritten entries as a savepoint does, but outside their stack. It
//!   lasts until it is dropped.

use std::collections::{BTreeMap, btree_map};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use smallvec::SmallVec;

use super::error::TxnError;
use crate::api::{Put, SequenceRange};

/// A mark in a transaction's writes, to roll back to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Savepoint(u32);

/// A state of a transaction's writes that stays readable while a clone of this exists (BUFFER-5).
#[derive(Clone, Debug)]
pub struct WriteView(Arc<u32>);

impl WriteView {
    #[inline]
    pub(super) fn sequence(&self) -> u32 {
        *self.0
    }
}

#[derive(Clone, Debug)]
struct Entry {
    sequence: u32,
    /// None deletes.
    value: Option<Bytes>,
    /// Position in the undo log of the key's state at the preceding savepoint.
    previous: Option<usize>,
}

impl Entry {
    fn size(&self) -> usize {
        self.value.as_ref().map_or(0, Bytes::len)
    }
}

#[derive(Debug)]
struct Mark {
    id: u32,
    sequence: u32,
    undo_len: usize,
}

/// Writes by key.
#[derive(Debug)]
pub(crate) struct WriteBuffer {
    entries: BTreeMap<Bytes, Entry>,
    undo: SmallVec<[(Bytes, Option<Entry>); 1]>,
    marks: SmallVec<[Mark; 2]>,
    /// The sequence numbers of the views, ascending.
    views: Vec<Weak<u32>>,
    /// The few keys that a flush skips (BUFFER-4).
    withheld: Vec<Bytes>,
    /// The keys whose values no read may return yet (TXN-PROVISIONAL-2).
    pub(super) sealed: Vec<Bytes>,
    /// The transaction has deleted a key, even if that write was sent or undone.
    pub(super) has_deleted: bool,
    next_mark: u32,
    sequence: u32,
    /// Number of the last write that may have been sent.
    sent: u32,
    /// See [`super::WriteStatus::last_change`].
    pub(super) last_change: u64,
    /// Keys and values of the entries and of the undo log.
    bytes: usize,
    max_keys: usize,
    max_bytes: usize,
}

impl WriteBuffer {
    pub(crate) fn new(max_keys: usize, max_bytes: usize) -> Self {
        WriteBuffer {
            entries: BTreeMap::new(),
            undo: SmallVec::new(),
            marks: SmallVec::new(),
            views: Vec::new(),
            withheld: Vec::new(),
            sealed: Vec::new(),
            has_deleted: false,
            next_mark: 0,
            sequence: 0,
            sent: 0,
            last_change: 0,
            bytes: 0,
            max_keys,
            max_bytes,
        }
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Keys written.
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Keys and values, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Number of the last write; zero before the first.
    #[inline]
    pub(crate) fn sequence(&self) -> u32 {
        self.sequence
    }

    /// The buffered write of `key`: outer none if there is none, inner none if it deletes.
    pub(crate) fn get(&self, key: &Bytes) -> Option<&Option<Bytes>> {
        self.entries.get(key).map(|entry| &entry.value)
    }

    /// Like [`WriteBuffer::get`], but ignores the writes numbered above `until`.
    pub(crate) fn get_until(&self, key: &Bytes, until: u32) -> Option<&Option<Bytes>> {
        self.value(key, self.entries.get(key)?, until)
    }

    /// Like [`WriteBuffer::get_until`], for a value that only the transaction's commit can reveal.
    pub(super) fn get_sealed(&self, key: &Bytes, until: u32) -> Option<&Option<Bytes>> {
        self.version(self.entries.get(key)?, until)
    }

    /// Like [`WriteBuffer::version`], for a read. Stops one that would reveal a sealed value.
    fn value<'b>(&'b self, key: &Bytes, entry: &'b Entry, until: u32) -> Option<&'b Option<Bytes>> {
        assert!(!self.sealed.contains(key), "a read must first confirm a provisional version");
        self.version(entry, until)
    }

    /// Returns the first key of [`WriteBuffer::range`], without reading a value.
    pub(crate) fn first_key_in(&self, start: &Bytes, end: &Bytes, until: u32) -> Option<&Bytes> {
        let mut entries = self.entries.range::<Bytes, _>(start..end);
        entries.find(|(_, entry)| self.version(entry, until).is_some()).map(|(key, _)| key)
    }

    /// Follows the undo log back to the last write numbered `until` or lower. The result is exact
    /// only if `until` is zero, or a savepoint or view taken at `until` is live.
    fn version<'b>(&'b self, mut entry: &'b Entry, until: u32) -> Option<&'b Option<Bytes>> {
        while entry.sequence > until
            && let Some((_, previous)) = entry.previous.and_then(|at| self.undo.get(at))
        {
            entry = previous.as_ref()?;
        }
        (until > 0).then_some(&entry.value)
    }

    /// Returns the number of the buffered write of `key`.
    pub(crate) fn sequence_of(&self, key: &Bytes) -> Option<u32> {
        self.entries.get(key).map(|entry| entry.sequence)
    }

    /// The buffered writes up to number `until` within a non-empty half-open span, ascending.
    pub(crate) fn range(
        &self,
        start: &Bytes,
        end: &Bytes,
        until: u32,
    ) -> impl DoubleEndedIterator<Item = (&Bytes, &Option<Bytes>)> {
        let entries = self.entries.range::<Bytes, _>(start..end);
        entries.filter_map(move |(key, entry)| Some((key, self.value(key, entry, until)?)))
    }

    /// Every write with its number, ascending by key.
    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = (&Bytes, u32, &Option<Bytes>)> {
        self.entries.iter().map(|(key, entry)| (key, entry.sequence, &entry.value))
    }

    /// The key written first among those that are still written.
    pub(crate) fn first_written(&self) -> Option<&Bytes> {
        self.entries.iter().min_by_key(|(_, entry)| entry.sequence).map(|(key, _)| key)
    }

    /// Returns whether the buffer exceeds either limit.
    pub(crate) fn exceeds(&self, keys: usize, bytes: usize) -> bool {
        self.entries.len() > keys || self.bytes > bytes
    }

    /// Returns whether `keys` more writes totalling `bytes` are certain to fit.
    pub(crate) fn has_room(&self, keys: usize, bytes: usize) -> bool {
        // A savepoint may retain the overwritten entries.
        self.entries.len() + keys <= self.max_keys
            && self.bytes + 2 * bytes <= self.max_bytes
            && u32::try_from(keys).is_ok_and(|keys| self.sequence.checked_add(keys).is_some())
    }

    /// Returns the sequence number at the latest savepoint or view. Nothing needs a later write once
    /// it is overwritten.
    pub(crate) fn kept(&self) -> u32 {
        self.last_kept().unwrap_or(0)
    }

    fn last_kept(&self) -> Option<u32> {
        self.marks.last().map(|mark| mark.sequence).max(self.last_view())
    }

    /// Returns the sequence number of the latest live view.
    pub(crate) fn last_view(&self) -> Option<u32> {
        self.views.iter().rev().find_map(Weak::upgrade).map(|sequence| *sequence)
    }

    pub(crate) fn view(&mut self) -> WriteView {
        self.views.retain(|view| view.strong_count() > 0);
        let view = Arc::new(self.sequence);
        self.views.push(Arc::downgrade(&view));
        WriteView(view)
    }

    /// Excludes a key from [`WriteBuffer::send`] and [`WriteBuffer::forget`] (BUFFER-4).
    pub(crate) fn withhold(&mut self, key: &Bytes) {
        if !self.is_withheld(key) {
            self.withheld.push(key.clone());
        }
    }

    pub(crate) fn is_withheld(&self, key: &Bytes) -> bool {
        self.withheld.contains(key)
    }

    /// Forgets all savepoints and lets every write be sent.
    pub(crate) fn prepare_commit(&mut self) {
        self.views.clear();
        self.release_all();
        self.withheld.clear();
    }

    /// Returns the current writes and those a rollback may restore, ordered by key and sequence
    /// number, and marks them as possibly sent.
    pub(crate) fn send(&mut self) -> Vec<Put> {
        self.sent = self.sequence;
        let undone = self.undo.iter().filter_map(|(key, old)| Some((key, old.as_ref()?)));
        let put = |(key, entry): (&Bytes, &Entry)| Put {
            key: key.clone(),
            value: entry.value.clone(),
            sequence: entry.sequence,
            lock: None,
        };
        let mut puts = Vec::with_capacity(self.undo.len() + self.entries.len());
        puts.extend(undone.chain(&self.entries).map(put));
        puts.retain(|put| !self.is_withheld(&put.key));
        puts.sort_unstable_by(|a, b| (&a.key, a.sequence).cmp(&(&b.key, b.sequence)));
        puts
    }

    /// Returns a new sequence number for writes that are sent without being buffered.
    pub(crate) fn number_sent_writes(&mut self) -> Result<u32, TxnError> {
        self.sequence = self.sequence.checked_add(1).ok_or(TxnError::TooLarge)?;
        self.sent = self.sequence;
        Ok(self.sequence)
    }

    /// Drops the sent writes, which are now intents or in flight. Keeps the savepoints.
    pub(crate) fn forget(&mut self) {
        let withheld = self.withheld.iter().filter_map(|key| self.entries.remove_entry(key));
        self.entries = withheld.collect();
        let kept: Vec<usize> =
            (0..self.undo.len()).filter(|at| self.is_withheld(&self.undo[*at].0)).collect();
        let new_position = |old: usize| kept.partition_point(|at| *at < old);
        self.undo.retain(|(key, _)| self.withheld.contains(key));
        self.marks.iter_mut().for_each(|mark| mark.undo_len = new_position(mark.undo_len));
        let keys = self.entries.keys().chain(self.undo.iter().map(|(key, _)| key));
        self.bytes = keys.map(Bytes::len).sum();
        let undone = self.undo.iter_mut().filter_map(|(_, old)| old.as_mut());
        for entry in self.entries.values_mut().chain(undone) {
            entry.previous = entry.previous.map(new_position);
            self.bytes += entry.size();
        }
    }

    /// Buffers a write. On `TooLarge` nothing has changed.
    pub(crate) fn put(&mut self, key: Bytes, value: Option<Bytes>) -> Result<(), TxnError> {
        let sequence = self.sequence.checked_add(1).ok_or(TxnError::TooLarge)?;
        let mut entry = Entry { sequence, value, previous: None };
        let last_kept = self.last_kept();
        let is_full = self.entries.len() >= self.max_keys;
        let place = self.entries.entry(key.clone());
        let old = if let btree_map::Entry::Occupied(old) = &place { Some(old.get()) } else { None };
        let grown = self.bytes + key.len() + entry.size();
        if grown > self.max_bytes || (old.is_none() && is_full) {
            return Err(TxnError::TooLarge);
        }
        self.bytes = grown;
        self.has_deleted |= entry.value.is_none();
        self.sequence = sequence;
        let must_log = match (last_kept, old) {
            (None, _) => false,
            (Some(_), None) => true,
            // Written after the last savepoint: the log already holds the earlier state.
            (Some(kept), Some(old)) => old.sequence <= kept,
        };
        entry.previous =
            if must_log { Some(self.undo.len()) } else { old.and_then(|old| old.previous) };
        let old = match place {
            btree_map::Entry::Occupied(mut old) => Some(old.insert(entry)),
            btree_map::Entry::Vacant(place) => {
                place.insert(entry);
                None
            }
        };
        if must_log {
            if old.is_none() {
                self.bytes += key.len();
            }
            self.undo.push((key, old));
        } else if let Some(old) = old {
            self.bytes -= key.len() + old.size();
        }
        Ok(())
    }

    /// Gives the next write a higher number than `sequence`.
    pub(crate) fn skip_to(&mut self, sequence: u32) {
        self.sequence = self.sequence.max(sequence);
    }

    pub(crate) fn savepoint(&mut self) -> Result<Savepoint, TxnError> {
        if self.marks.len() >= self.max_keys {
            return Err(TxnError::TooLarge);
        }
        let id = self.next_mark;
        self.next_mark = id.checked_add(1).ok_or(TxnError::TooLarge)?;
        self.marks.push(Mark { id, sequence: self.sequence, undo_len: self.undo.len() });
        Ok(Savepoint(id))
    }

    /// Undoes all writes since the savepoint and drops later savepoints. Returns the undone
    /// sequence numbers if any may have been sent.
    pub(crate) fn rollback_to(
        &mut self,
        savepoint: Savepoint,
    ) -> Result<Option<SequenceRange>, TxnError> {
        let at = self.position(savepoint)?;
        self.marks.truncate(at + 1);
        while self.undo.len() > self.marks[at].undo_len {
            let Some((key, old)) = self.undo.pop() else { break };
            let undone = match old {
                // The logged key moves back into the map: only the undone write's key and value go.
                Some(old) => self.entries.insert(key.clone(), old),
                None => {
                    self.bytes -= key.len();
                    self.entries.remove(&key)
                }
            };
            self.bytes -= undone.map_or(0, |entry| key.len() + entry.size());
        }
        let before = self.marks[at].sequence;
        let undone = SequenceRange { first: before + 1, last: self.sequence };
        Ok((self.sent > before).then_some(undone))
    }

    /// Forgets the savepoint and later ones; the writes stay.
    pub(crate) fn release(&mut self, savepoint: Savepoint) -> Result<(), TxnError> {
        let at = self.position(savepoint)?;
        self.marks.truncate(at);
        if self.marks.is_empty() {
            self.release_all();
        }
        Ok(())
    }

    /// Forgets all savepoints; the writes stay.
    pub(crate) fn release_all(&mut self) {
        self.marks.clear();
        if self.last_view().is_some() {
            return;
        }
        for (key, old) in self.undo.drain(..) {
            self.bytes -= key.len() + old.map_or(0, |entry| entry.size());
            if let Some(entry) = self.entries.get_mut(&key) {
                entry.previous = None;
            }
        }
    }

    fn position(&self, savepoint: Savepoint) -> Result<usize, TxnError> {
        self.marks
            .binary_search_by_key(&savepoint.0, |mark| mark.id)
            .map_err(|_| TxnError::Invalid("no such savepoint".into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(buffer: &mut WriteBuffer, key: &'static str, value: &'static str) {
        buffer.put(key.into(), Some(value.into())).expect("within bounds");
    }

    fn show(buffer: &WriteBuffer) -> String {
        let entries = buffer.iter().map(|(key, sequence, value)| {
            let value =
                value.as_ref().map_or("-".into(), |v| String::from_utf8_lossy(v).into_owned());
            format!("{}={value}@{sequence}", String::from_utf8_lossy(key))
        });
        entries.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn rollback_restores_the_savepoint_state() {
        let mut buffer = WriteBuffer::new(100, 1_000);
        put(&mut buffer, "a", "1");
        let before = buffer.bytes();
        let outer = buffer.savepoint().expect("within bounds");
        put(&mut buffer, "a", "2");
        put(&mut buffer, "a", "22");
        put(&mut buffer, "b", "3");
        let inner = buffer.savepoint().expect("within bounds");
        buffer.put("a".into(), None).expect("within bounds");
        put(&mut buffer, "c", "4");
        assert_eq!(show(&buffer), "a=-@5 b=3@4 c=4@6");
        buffer.rollback_to(inner).expect("live");
        assert_eq!(show(&buffer), "a=22@3 b=3@4");
        put(&mut buffer, "c", "5");
        buffer.rollback_to(outer).expect("live");
        assert_eq!(show(&buffer), "a=1@1");
        assert_eq!(buffer.bytes(), before);
        assert!(matches!(buffer.rollback_to(inner), Err(TxnError::Invalid(_))));
        put(&mut buffer, "a", "9");
        buffer.rollback_to(outer).expect("stays live");
        assert_eq!(show(&buffer), "a=1@1");
        buffer.release(outer).expect("live");
        assert!(buffer.rollback_to(outer).is_err());
    }

    #[test]
    fn releasing_an_inner_savepoint_keeps_the_outer_one_whole() {
        let mut buffer = WriteBuffer::new(100, 1_000);
        let outer = buffer.savepoint().expect("within bounds");
        put(&mut buffer, "a", "1");
        let inner = buffer.savepoint().expect("within bounds");
        put(&mut buffer, "a", "2");
        buffer.release(inner).expect("live");
        put(&mut buffer, "a", "3");
        buffer.rollback_to(outer).expect("live");
        assert_eq!(show(&buffer), "");
        assert_eq!(buffer.bytes(), 0);
    }

    #[test]
    fn the_state_before_the_first_write_needs_no_savepoint() {
        let mut buffer = WriteBuffer::new(100, 1_000);
        put(&mut buffer, "a", "1");
        assert_eq!(buffer.get_until(&"a".into(), 0), None);
        assert_eq!(buffer.get_until(&"a".into(), 1), Some(&Some("1".into())));
    }

    #[test]
    fn flushed_writes_include_values_needed_by_savepoints() {
        let mut buffer = WriteBuffer::new(100, 1_000);
        let sent = |buffer: &mut WriteBuffer| {
            let puts = buffer.send();
            buffer.forget();
            let show = |put: &Put| format!("{:?}@{}", put.key, put.sequence);
            puts.iter().map(show).collect::<Vec<_>>().join(" ")
        };
        put(&mut buffer, "a", "1");
        let outer = buffer.savepoint().expect("within bounds");
        put(&mut buffer, "a", "2");
        put(&mut buffer, "b", "3");
        assert_eq!(buffer.rollback_to(outer), Ok(None), "nothing was sent");
        put(&mut buffer, "a", "4");
        assert_eq!(buffer.kept(), 1);
        assert_eq!(sent(&mut buffer), "b\"a\"@1 b\"a\"@4");
        assert_eq!((buffer.bytes(), buffer.len()), (0, 0));
        put(&mut buffer, "a", "5");
        let inner = buffer.savepoint().expect("within bounds");
        put(&mut buffer, "a", "6");
        assert_eq!(buffer.rollback_to(inner), Ok(None));
        assert_eq!(show(&buffer), "a=5@5");
        assert_eq!(buffer.rollback_to(outer), Ok(Some(SequenceRange { first: 2, last: 6 })));
        assert_eq!(show(&buffer), "", "the rest is the intents'");
        put(&mut buffer, "c", "7");
        assert_eq!(sent(&mut buffer), "b\"c\"@7");
        assert_eq!(buffer.rollback_to(outer), Ok(Some(SequenceRange { first: 2, last: 7 })));
        buffer.release(outer).expect("live");
        assert_eq!(buffer.kept(), 0);
    }

    #[test]
    fn a_withheld_key_keeps_its_savepoint_states_across_a_flush() {
        let mut buffer = WriteBuffer::new(100, 1_000);
        buffer.withhold(&"w".into());
        let savepoints = ["1", "2"].map(|value| {
            let savepoint = buffer.savepoint().expect("within bounds");
            put(&mut buffer, "a", value);
            put(&mut buffer, "w", value);
            savepoint
        });
        assert_eq!(buffer.send().iter().map(|put| put.sequence).collect::<Vec<_>>(), [1, 3]);
        buffer.forget();
        assert_eq!(show(&buffer), "w=2@4");
        assert_eq!(buffer.get_until(&"w".into(), 2), Some(&Some("1".into())));
        buffer.rollback_to(savepoints[1]).expect("live");
        assert_eq!(show(&buffer), "w=1@2");
        buffer.rollback_to(savepoints[0]).expect("live");
        assert_eq!((buffer.len(), buffer.bytes()), (0, 0));
        put(&mut buffer, "w", "3");
        buffer.prepare_commit();
        assert_eq!(buffer.send().len(), 1);
    }

    #[test]
    fn a_view_outlives_the_savepoints_around_it() {
        let mut buffer = WriteBuffer::new(100, 1_000);
        let savepoint = buffer.savepoint().expect("within bounds");
        put(&mut buffer, "a", "1");
        let view = buffer.view();
        put(&mut buffer, "a", "2");
        buffer.release(savepoint).expect("live");
        put(&mut buffer, "a", "3");
        put(&mut buffer, "b", "4");
        assert_eq!(buffer.get_until(&"a".into(), view.sequence()), Some(&Some("1".into())));
        assert_eq!(buffer.get_until(&"b".into(), view.sequence()), None);
        assert_eq!(buffer.kept(), 1);
        drop(view);
        buffer.release_all();
        assert_eq!((buffer.kept(), buffer.bytes()), (0, 4));
    }

    #[test]
    fn both_bounds_hold_and_a_refused_write_changes_nothing() {
        let mut buffer = WriteBuffer::new(2, 10);
        put(&mut buffer, "a", "1");
        assert!(buffer.has_room(1, 4) && !buffer.has_room(2, 4) && !buffer.has_room(1, 5));
        put(&mut buffer, "b", "2");
        assert_eq!(buffer.put("c".into(), None), Err(TxnError::TooLarge));
        assert_eq!(buffer.put("a".into(), Some("123456".into())), Err(TxnError::TooLarge));
        put(&mut buffer, "a", "12345");
        assert_eq!(show(&buffer), "a=12345@3 b=2@2");
        assert_eq!(buffer.bytes(), 8);
    }
}
