//! Vacancies: runs of keys that have no stored version, such as those above a table's last ID. A new
//! row's key usually lies in one, and then needs no lookup.
//!
//! A *family* is the keys of one length that differ only in their last two bytes, their *number*. A
//! family whose keys keep turning out absent gets a vacancy, from one scan.
//!
//! - VACANCIES-1. No key of a vacancy has a stored version, in the [`LeaseEpoch`] that it was found in.
//! - VACANCIES-2. A scan adds a vacancy under its latch, and a writer takes its key out while it holds
//!   its own. Only local proposals write in an epoch.

use std::ops::Range;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::epoch::LeaseEpoch;
use crate::sync::{Mutex, MutexGuard};

/// The families that are tracked at once. Each has its place by its hash.
const PLACES: usize = 256;
/// Longer keys are not tracked.
const MAX_KEY_BYTES: usize = 64;
/// Absent keys before a family's first scan. Each further scan needs twice as many.
const FIRST_SCAN: u32 = 8;
/// A shorter run is a hole between stored keys, and must not replace the run above them.
const MIN_KEYS: usize = 32;
/// So many absent keys of other families take the place of one that is no longer used.
const MAX_VOTES: u8 = 16;

/// The vacancies of a node.
pub(crate) struct Vacancies(Box<[Mutex<Family>]>);

#[derive(Default)]
struct Family {
    prefix: Vec<u8>,
    epoch: Option<LeaseEpoch>,
    /// The numbers of the vacant keys.
    vacant: Range<u16>,
    absences: u32,
    votes: u8,
}

impl Family {
    fn is(&self, prefix: &[u8], epoch: LeaseEpoch) -> bool {
        self.epoch == Some(epoch) && self.prefix == prefix
    }
}

impl Default for Vacancies {
    fn default() -> Self {
        Vacancies((0..PLACES).map(|_| Mutex::default()).collect())
    }
}

impl Vacancies {
    /// Returns the place of a key's family, which another may have, with the key's prefix and number.
    fn place<'k>(&self, key: &'k [u8]) -> Option<(MutexGuard<'_, Family>, &'k [u8], u16)> {
        let (prefix, number) = key.split_last_chunk().filter(|_| key.len() <= MAX_KEY_BYTES)?;
        let family = self.0[xxh3_64(prefix) as usize % PLACES].lock().expect("lock poisoned");
        Some((family, prefix, u16::from_be_bytes(*number)))
    }

    /// Returns true if the key is known to have no stored version.
    pub(crate) fn has(&self, key: &[u8], epoch: LeaseEpoch) -> bool {
        let Some((mut family, prefix, number)) = self.place(key) else { return false };
        let is_vacant = family.vacant.contains(&number) && family.is(prefix, epoch);
        if is_vacant {
            family.votes = MAX_VOTES;
        }
        is_vacant
    }

    /// Counts a lookup that has found nothing. If a scan above the key is due, returns its end.
    pub(crate) fn note_absent(&self, key: &[u8], epoch: LeaseEpoch) -> Option<Bytes> {
        let (mut family, prefix, _) = self.place(key)?;
        if !family.is(prefix, epoch) {
            family.votes = family.votes.saturating_sub(1);
            if family.votes > 0 {
                return None;
            }
            prefix.clone_into(&mut family.prefix);
            family.epoch = Some(epoch);
            family.vacant = 0..0;
            family.absences = 0;
        }
        family.votes = MAX_VOTES.min(family.votes + 1);
        family.absences = family.absences.saturating_add(1);
        let is_due = family.absences >= FIRST_SCAN && family.absences.is_power_of_two();
        is_due.then(|| [prefix, &u16::MAX.to_be_bytes()].concat().into())
    }

    /// Records that nothing is stored between `key` and `end`, which is at most the end of its scan.
    pub(crate) fn add(&self, key: &[u8], end: &[u8], epoch: LeaseEpoch) {
        let Some((mut family, prefix, number)) = self.place(key) else { return };
        // Zeros pad a shorter end, and a longer one is cut. Neither adds a key.
        let digit = |at: usize| end.get(prefix.len() + at).copied().unwrap_or(0);
        let vacant = number.saturating_add(1)..u16::from_be_bytes([digit(0), digit(1)]);
        if family.is(prefix, epoch) && vacant.len() >= MIN_KEYS {
            family.vacant = vacant;
        }
    }

    /// Takes a key that is about to be written out of its vacancy, with all keys below it.
    pub(crate) fn occupy(&self, key: &[u8]) {
        if let Some((mut family, prefix, number)) = self.place(key)
            && family.vacant.contains(&number)
            && family.prefix == prefix
        {
            family.vacant.start = number + 1;
        }
    }

    /// Like [`Vacancies::occupy`], for a write of a span or of many keys.
    pub(crate) fn clear(&self) {
        self.0.iter().for_each(|it| *it.lock().expect("lock poisoned") = Family::default());
    }
}

#[cfg(test)]
mod tests {
    use kv::ids::RangeId;

    use super::*;

    const EPOCH: LeaseEpoch = LeaseEpoch { range: RangeId(1), lease_sequence: 1, generation: 1 };

    #[test]
    fn a_vacancy_has_only_unwritten_keys_of_its_family_and_epoch() {
        let all = Vacancies::default();
        let scans = (0..100).filter_map(|_| all.note_absent(b"k\x01\x00", EPOCH));
        assert_eq!(Vec::from_iter(scans), [&b"k\xff\xff"[..]; 4]);
        let has = |keys: [&[u8]; 4]| keys.map(|key| all.has(key, EPOCH));
        for end in [&b"k\x03"[..], b"k\x03\x00", b"k\x03\x00\x07"] {
            all.add(b"k\x01\x00", end, EPOCH);
            let edges = has([b"k\x01\x00", b"k\x01\x01", b"k\x02\xff", b"k\x03\x00"]);
            assert_eq!(edges, [false, true, true, false]);
        }
        assert_eq!(has([b"k\x02", b"k\x02\x00\x00", b"l\x02\x00", b""]), [false; 4]);
        assert!(!all.has(b"k\x02\x00", LeaseEpoch { lease_sequence: 2, ..EPOCH }));
        all.add(b"k\x00\x01", b"k\x00\x03", EPOCH);
        all.occupy(b"k\x02\x00");
        let after = has([b"k\x00\x02", b"k\x01\x01", b"k\x02\x00", b"k\x02\x01"]);
        assert_eq!(after, [false, false, false, true]);
        all.clear();
        assert!(!all.has(b"k\x02\x01", EPOCH));
    }
}
