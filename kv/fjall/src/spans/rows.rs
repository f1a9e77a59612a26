//! The entries of a chunk, in one buffer.

/// A scan looks for its end among this many entries first.
const SHORT_ROWS: usize = 7;

/// Entries in the order of their slots. A replaced entry stays in the buffer until that is full.
#[derive(Clone, Default)]
pub(super) struct Rows {
    bytes: Vec<u8>,
    slots: Vec<Slot>,
}

/// The place of a key, which its value follows.
#[derive(Clone, Copy)]
struct Slot {
    start: u32,
    key_len: u16,
    value_len: u16,
}

impl Rows {
    /// Copies entries that [fit](crate::rows::fits), with room for `spare` further bytes.
    pub(super) fn of<'e>(
        entries: impl Iterator<Item = (&'e [u8], &'e [u8])> + Clone,
        spare: usize,
    ) -> Rows {
        let sizes = entries.clone().map(|(key, value)| key.len() + value.len());
        let (count, bytes) =
            sizes.fold((0, spare), |(count, bytes), size| (count + 1, bytes + size));
        let mut rows = Rows { bytes: Vec::with_capacity(bytes), slots: Vec::with_capacity(count) };
        entries.for_each(|(key, value)| rows.push(key, value));
        rows
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    /// Returns the used part of the buffer.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the allocated bytes.
    pub(super) fn weight(&self) -> usize {
        self.bytes.capacity() + self.slots.capacity() * size_of::<Slot>()
    }

    #[inline]
    fn entry(&self, slot: &Slot) -> (&[u8], &[u8]) {
        let (key, rest) = self.bytes[slot.start as usize..].split_at(slot.key_len.into());
        (key, &rest[..slot.value_len.into()])
    }

    fn position(&self, key: &[u8]) -> usize {
        self.slots.partition_point(|slot| self.entry(slot).0 < key)
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = (&[u8], &[u8])> + Clone {
        self.slots.iter().map(|slot| self.entry(slot))
    }

    /// Returns the entries from `start` to before `end`. A missing bound costs no search.
    pub(super) fn between(
        &self,
        start: Option<&[u8]>,
        end: Option<&[u8]>,
    ) -> impl DoubleEndedIterator<Item = (&[u8], &[u8])> + use<'_> {
        let first = start.map_or(0, |key| self.position(key));
        let mut slots = &self.slots[first..];
        if let Some(end) = end {
            let is_before = |slot: &Slot| self.entry(slot).0 < end;
            // Most scans are short, and a search of the whole chunk would load distant entries.
            let is_short = slots.get(SHORT_ROWS).is_some_and(|slot| !is_before(slot));
            let searched = if is_short { &slots[..SHORT_ROWS] } else { slots };
            slots = &slots[..searched.partition_point(is_before)];
        }
        slots.iter().map(|slot| self.entry(slot))
    }

    fn append(&mut self, key: &[u8], value: &[u8]) -> Slot {
        let start = self.bytes.len() as u32;
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value);
        Slot { start, key_len: key.len() as u16, value_len: value.len() as u16 }
    }

    /// Adds an entry that fits at the end.
    pub(super) fn push(&mut self, key: &[u8], value: &[u8]) {
        let slot = self.append(key, value);
        self.slots.push(slot);
    }

    pub(super) fn reverse(&mut self) {
        self.slots.reverse();
    }

    /// Gives a key a value that fits, or removes it. The entries must be ascending.
    pub(super) fn set(&mut self, key: &[u8], value: Option<&[u8]>) {
        let at = self.position(key);
        if let Some(old) = self.slots.get(at).filter(|slot| self.entry(slot).0 == key) {
            if let Some(value) = value.filter(|value| value.len() == usize::from(old.value_len)) {
                let start = old.start as usize + key.len();
                return self.bytes[start..start + value.len()].copy_from_slice(value);
            }
            self.slots.remove(at);
        }
        let Some(value) = value else { return };
        let size = key.len() + value.len();
        if self.bytes.capacity() - self.bytes.len() < size {
            // The spare eighth bounds the copying for each byte that is written.
            *self = Rows::of(self.iter(), size + self.bytes.len() / 8);
        }
        let slot = self.append(key, value);
        self.slots.insert(at, slot);
    }
}
