//! One record for each active key: its locks and their queue, its latest read, and its newest
//! stored version. The [lock table](super::LockTable) and the
//! [timestamp cache](super::TimestampCache) are two views of these records.
//!
//! A statement that is about to write a key leaves the version that it has read in the record, so
//! its commit needs no lookup. For that it takes a [`Slot`], reads the engine, and fills the slot.
//!
//! - KEY-RECORDS-1. A record's version is the newest stored one, in the [`LeaseEpoch`] that it was read
//!   in. Only local proposals write in an epoch. Each empties the slots of its keys while it holds
//!   their latches.
//! - KEY-RECORDS-2. A reader fills a slot only if it found no write in flight on the key after it
//!   took the slot. A later write empties the slot, and an empty slot stays empty.
//! - KEY-RECORDS-3. A record stays while its key has a holder or a waiter. The others are evicted
//!   by the age of their reads, which a low-water mark then covers (TIMESTAMP-CACHE-3).
//!
//! A new key costs one lookup unless it lies in a [vacancy](super::vacancies), even if it is an index
//! entry of a new row. The entry may have a tombstone although the row has none, as after a partial
//! collection or a failed load, and the commit must move that tombstone to the history.

use std::collections::BTreeSet;
use std::ops::Bound;

use bytes::Bytes;
use hashbrown::HashTable;
use kv::clock::Timestamp;
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64;

use super::epoch::LeaseEpoch;

/// The versions that a shard keeps. A new one replaces the oldest.
const SLOTS: usize = 1_024;
/// A longer version is not kept, so a shard has at most 4 MiB of them.
const MAX_VERSION_BYTES: usize = 4 << 10;

/// The unused lock states that a shard keeps for its next locks.
const SPARE_LOCKS: usize = 64;

/// A copy of a key. Most need no allocation, not even with the transaction ID of a remnant.
type InlineKey = SmallVec<[u8; 40]>;

/// A read timestamp, with the reader's ID if there was only one reader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Read {
    pub(super) ts: Timestamp,
    owner: Option<Owner>,
}

/// A transaction's ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Owner {
    id: [u8; 16],
    len: u8,
}

impl Read {
    /// An overlong ID counts as no owner.
    pub(super) fn new(ts: Timestamp, owner: Option<&[u8]>) -> Read {
        let owner = owner.and_then(|owner| {
            let mut id = [0; 16];
            id.get_mut(..owner.len())?.copy_from_slice(owner);
            Some(Owner { id, len: owner.len() as u8 })
        });
        Read { ts, owner }
    }

    pub(super) fn owner(&self) -> Option<&[u8]> {
        self.owner.as_ref().map(|owner| &owner.id[..usize::from(owner.len)])
    }

    /// Two readers at one timestamp leave no owner (TIMESTAMP-CACHE-2).
    pub(super) fn merge(&mut self, other: &Read) {
        if other.ts > self.ts {
            *self = *other;
        } else if other.ts == self.ts && other.owner != self.owner {
            self.owner = None;
        }
    }
}

/// The right to leave a key's version in its record (KEY-RECORDS-2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Slot(u64);

/// What a record knows of its key's newest stored version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Newest {
    /// The encoded version, or `None` if the key has none.
    Known(Option<Bytes>),
    /// The caller must read the engine, and may then fill this slot.
    Unknown(Option<Slot>),
}

#[derive(Debug)]
struct Record<L> {
    key: InlineKey,
    read: Read,
    locks: Option<Box<L>>,
    /// The number of its last slot, or zero.
    slot: u64,
}

/// The slots of a shard, in a ring. Each has a number that is never used again.
#[derive(Debug, Default)]
struct Slots {
    ring: Vec<SlotState>,
    last: u64,
    /// The slots up to this number count as empty.
    emptied_until: u64,
}

#[derive(Debug, Default)]
struct SlotState {
    /// Zero once it is emptied.
    number: u64,
    version: Option<(LeaseEpoch, Option<Bytes>)>,
}

impl Slots {
    fn live(&mut self, number: u64) -> Option<&mut SlotState> {
        let index = number.checked_sub(1).filter(|_| number > self.emptied_until)?;
        self.ring.get_mut(index as usize % SLOTS).filter(|slot| slot.number == number)
    }

    fn known(&mut self, number: u64, epoch: LeaseEpoch) -> Option<Option<Bytes>> {
        let (read_in, version) = self.live(number)?.version.as_ref()?;
        (*read_in == epoch).then(|| version.clone())
    }

    fn take(&mut self) -> u64 {
        let index = self.last as usize % SLOTS;
        self.last += 1;
        let slot = SlotState { number: self.last, version: None };
        match self.ring.get_mut(index) {
            Some(oldest) => *oldest = slot,
            None => self.ring.push(slot),
        }
        self.last
    }
}

/// The records of one shard. `L` is the state of a key's locks.
#[derive(Debug)]
pub(super) struct Records<L> {
    table: HashTable<Record<L>>,
    /// The keys whose records have locks, in order, for requests on spans.
    locked: BTreeSet<InlineKey>,
    spare_locks: Vec<Box<L>>,
    slots: Slots,
    /// The most records without locks.
    pub(super) capacity: usize,
    /// Breaks TIMESTAMP-CACHE-3: a deliberate bug.
    pub(super) is_silent: bool,
    pub(super) low_water: Timestamp,
    /// An upper bound of the reads in `table`.
    pub(super) latest: Timestamp,
}

impl<L> Default for Records<L> {
    fn default() -> Self {
        Records {
            table: HashTable::new(),
            locked: BTreeSet::new(),
            spare_locks: Vec::new(),
            slots: Slots::default(),
            capacity: usize::MAX,
            is_silent: false,
            low_water: Timestamp::ZERO,
            latest: Timestamp::ZERO,
        }
    }
}

/// The low bits of the plain hash have chosen the shard, so the table must use others.
fn hash(key: &[u8]) -> u64 {
    xxh3_64(key).rotate_right(32)
}

fn find_or_add<'t, L>(table: &'t mut HashTable<Record<L>>, key: &[u8]) -> &'t mut Record<L> {
    let new = || Record { key: key.into(), read: Read::default(), locks: None, slot: 0 };
    table.entry(hash(key), |it| *it.key == *key, |it| hash(&it.key)).or_insert_with(new).into_mut()
}

/// Returns the eviction cutoff. Evicting the older half keeps the amortised cost constant.
pub(super) fn median(times: impl Iterator<Item = Timestamp>) -> Timestamp {
    let mut times: Vec<_> = times.collect();
    let middle = (times.len() - 1) / 2;
    *times.select_nth_unstable(middle).1
}

impl<L> Records<L> {
    fn find(&self, key: &[u8]) -> Option<&Record<L>> {
        self.table.find(hash(key), |it| *it.key == *key)
    }

    /// Enforces KEY-RECORDS-3 after a record may have been added.
    fn shrink(&mut self) {
        if self.table.len() - self.locked.len() > self.capacity {
            let unlocked = self.table.iter().filter(|it| it.locks.is_none());
            let older = median(unlocked.map(|it| it.read.ts));
            self.table.retain(|it| it.locks.is_some() || it.read.ts > older);
            if !self.is_silent {
                self.low_water = self.low_water.max(older);
            }
        }
    }

    /// Returns all that is known of a key: its locks, its latest read and its newest version.
    pub(super) fn view(&mut self, key: &[u8], epoch: LeaseEpoch) -> (Option<&L>, Read, Newest) {
        // Evicted reads have lost their owners, so the low-water mark has none (TIMESTAMP-CACHE-2).
        let mut read = Read::new(self.low_water, None);
        let Some(record) = self.table.find(hash(key), |it| *it.key == *key) else {
            return (None, read, Newest::Unknown(None));
        };
        read.merge(&record.read);
        let known = self.slots.known(record.slot, epoch);
        (record.locks.as_deref(), read, known.map_or(Newest::Unknown(None), Newest::Known))
    }

    pub(super) fn add_read(&mut self, key: &[u8], read: Read) {
        if read.ts > self.low_water {
            self.latest = self.latest.max(read.ts);
            find_or_add(&mut self.table, key).read.merge(&read);
            self.shrink();
        }
    }

    pub(super) fn last_read(&self, key: &[u8]) -> Read {
        let mut read = Read::new(self.low_water, None);
        self.find(key).inspect(|record| read.merge(&record.read));
        read
    }

    /// Returns the reads of the keys in a half-open span, unordered. Visits every record.
    pub(super) fn reads_within<'s>(
        &'s self,
        start: &'s [u8],
        end: &'s [u8],
    ) -> impl Iterator<Item = (&'s [u8], Read)> {
        let all = self.table.iter().map(|record| (&record.key[..], record.read));
        all.filter(move |(key, _)| (start..end).contains(key))
    }

    pub(super) fn record_count(&self) -> usize {
        self.table.len()
    }

    /// Returns the key's slot. Readers share it until a write empties it.
    pub(super) fn take_slot(&mut self, key: &[u8]) -> Slot {
        let record = find_or_add(&mut self.table, key);
        if self.slots.live(record.slot).is_none() {
            record.slot = self.slots.take();
        }
        let slot = Slot(record.slot);
        self.shrink();
        slot
    }

    /// Returns the key's newest version, or else a slot for it.
    pub(super) fn newest_or_slot(&mut self, key: &[u8], epoch: LeaseEpoch) -> Newest {
        let slot = self.take_slot(key);
        self.slots.known(slot.0, epoch).map_or(Newest::Unknown(Some(slot)), Newest::Known)
    }

    pub(super) fn fill(&mut self, slot: Slot, epoch: LeaseEpoch, version: Option<&Bytes>) {
        if version.is_none_or(|version| version.len() <= MAX_VERSION_BYTES)
            && let Some(slot) = self.slots.live(slot.0)
        {
            slot.version = Some((epoch, version.cloned()));
        }
    }

    pub(super) fn empty_slot(&mut self, key: &[u8]) {
        let number = self.find(key).map_or(0, |record| record.slot);
        if let Some(slot) = self.slots.live(number) {
            *slot = SlotState::default();
        }
    }

    pub(super) fn empty_all_slots(&mut self) {
        self.slots.emptied_until = self.slots.last;
    }
}

/// The records that have locks, as an ordered map from keys to the state of their locks.
impl<L: Default> Records<L> {
    pub(super) fn len(&self) -> usize {
        self.locked.len()
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&L> {
        self.find(key)?.locks.as_deref()
    }

    pub(super) fn get_mut(&mut self, key: &[u8]) -> Option<&mut L> {
        self.table.find_mut(hash(key), |it| *it.key == *key)?.locks.as_deref_mut()
    }

    pub(super) fn get_or_add(&mut self, key: &[u8]) -> &mut L {
        find_or_add(&mut self.table, key).locks.get_or_insert_with(|| {
            self.locked.insert(key.into());
            self.spare_locks.pop().unwrap_or_default()
        })
    }

    /// Drops the state of a key's locks. The record stays if it has anything else.
    pub(super) fn remove(&mut self, key: &[u8]) {
        let Ok(mut entry) = self.table.find_entry(hash(key), |it| *it.key == *key) else { return };
        let record = entry.get_mut();
        let locks = record.locks.take();
        let was_listed = self.locked.remove(key);
        debug_assert_eq!(locks.is_some(), was_listed, "exactly the keys with locks are listed");
        if let Some(mut locks) = locks.filter(|_| self.spare_locks.len() < SPARE_LOCKS) {
            *locks = L::default();
            self.spare_locks.push(locks);
        }
        if record.read.ts <= self.low_water && self.slots.live(record.slot).is_none() {
            entry.remove();
        }
    }

    pub(super) fn retain(&mut self, keeps: impl Fn(&L) -> bool) {
        let dropped = self.locked.iter().filter(|key| !self.get(key).is_some_and(&keeps));
        Vec::from_iter(dropped.cloned()).iter().for_each(|key| self.remove(key));
    }

    pub(super) fn range<'s>(
        &'s self,
        start: &[u8],
        end: &[u8],
    ) -> impl Iterator<Item = (&'s [u8], &'s L)> + use<'s, L> {
        let keys = self.locked.range::<[u8], _>((Bound::Included(start), Bound::Excluded(end)));
        keys.map(|key| (&key[..], self.get(key).expect("a listed key has locks")))
    }
}

#[cfg(test)]
mod tests {
    use kv::ids::RangeId;

    use super::*;

    const EPOCH: LeaseEpoch = LeaseEpoch { range: RangeId(1), lease_sequence: 1, generation: 1 };
    const VERSION: Bytes = Bytes::from_static(b"version");

    fn newest(records: &mut Records<u8>, epoch: LeaseEpoch) -> Newest {
        records.view(b"k", epoch).2
    }

    #[test]
    fn a_version_is_known_until_a_write_and_only_in_its_epoch() {
        let mut records = Records::default();
        let slot = records.take_slot(b"k");
        assert_eq!(newest(&mut records, EPOCH), Newest::Unknown(None));
        records.fill(slot, EPOCH, Some(&VERSION));
        assert_eq!(newest(&mut records, EPOCH), Newest::Known(Some(VERSION)));
        let next_lease = LeaseEpoch { lease_sequence: 2, ..EPOCH };
        assert_eq!(newest(&mut records, next_lease), Newest::Unknown(None));
        records.empty_slot(b"k");
        assert_eq!(newest(&mut records, EPOCH), Newest::Unknown(None));
    }

    /// KEY-RECORDS-2.
    #[test]
    fn a_reader_that_a_write_has_overtaken_leaves_no_version() {
        let one: fn(&mut Records<u8>) = |records| records.empty_slot(b"k");
        for write in [one, Records::empty_all_slots] {
            let mut records = Records::default();
            let slow = records.take_slot(b"k");
            write(&mut records);
            records.take_slot(b"k");
            records.fill(slow, EPOCH, Some(&VERSION));
            assert_eq!(newest(&mut records, EPOCH), Newest::Unknown(None));
        }
    }

    #[test]
    fn a_key_never_gets_the_version_of_the_next_user_of_its_slot() {
        let mut records = Records::default();
        let first = records.take_slot(b"k");
        for other in 0..SLOTS {
            let slot = records.take_slot(&other.to_be_bytes());
            records.fill(slot, EPOCH, None);
        }
        records.fill(first, EPOCH, Some(&VERSION));
        assert_eq!(newest(&mut records, EPOCH), Newest::Unknown(None));
        assert_eq!(records.view(&(SLOTS - 1).to_be_bytes(), EPOCH).2, Newest::Known(None));
    }

    /// KEY-RECORDS-3.
    #[test]
    fn reads_evict_no_lock_and_a_release_loses_no_read() {
        let mut records = Records::<u8> { capacity: 4, ..Records::default() };
        let read = |ts| Read::new(Timestamp::from_raw(ts), None);
        *records.get_or_add(b"k") = 7;
        (1..100_u64).for_each(|n| records.add_read(&n.to_be_bytes(), read(n)));
        assert!(records.record_count() <= 5);
        assert_eq!(Vec::from_iter(records.range(b"a", b"z")), [(&b"k"[..], &7)]);
        records.add_read(b"k", read(200));
        records.remove(b"k");
        assert_eq!((records.get(b"k"), records.last_read(b"k")), (None, read(200)));
    }
}
