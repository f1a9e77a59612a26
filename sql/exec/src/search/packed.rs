//! Packs the primary keys of a posting list. Each key is written as a change to the one before:
//!
//! ```text
//!  varint 2 × difference                                         it is larger by this number
//!  varint 2 × shared bytes + 1 ‖ varint length ‖ further bytes   otherwise
//! ```
//!
//! Close integer keys take one byte. Every 32nd key is written whole, so a search can skip to it.
//! The format is cached and sent, but never stored.
//!
//! A batch of fetched candidates is one span in the timestamp cache, but separate keys in the read
//! set, so writes to other rows do not abort the search.

use prost::encoding::{decode_varint, encode_varint};

/// The keys from one whole key to the next.
const GROUP_KEYS: usize = 32;
/// A difference applies to up to this many last bytes of a key, as a big-endian number.
const NUMBER_BYTES: usize = 7;
/// The first byte of a key that is written whole.
const WHOLE: u8 = 1;

/// A sequence of keys, in any order.
#[derive(Default)]
pub(crate) struct PackedKeys {
    data: Vec<u8>,
    /// The offset of each group.
    groups: Vec<usize>,
    len: usize,
    last: Vec<u8>,
}

#[derive(Default)]
pub(crate) struct Packer(PackedKeys);

/// Returns the number that turns `before` into `key`, if there is one.
fn difference(before: &[u8], key: &[u8]) -> Option<u64> {
    let head = key.len().saturating_sub(NUMBER_BYTES);
    if before.len() != key.len() || before[..head] != key[..head] {
        return None;
    }
    let number = |key: &[u8]| key[head..].iter().fold(0, |all, byte| (all << 8) | u64::from(*byte));
    number(key).checked_sub(number(before))
}

impl Packer {
    pub(crate) fn push(&mut self, key: &[u8]) {
        let PackedKeys { data, groups, len, last } = &mut self.0;
        if len.is_multiple_of(GROUP_KEYS) {
            groups.push(data.len());
            last.clear();
        }
        if let Some(difference) = difference(last, key).filter(|_| !last.is_empty()) {
            encode_varint(2 * difference, data);
        } else {
            let shared = last.iter().zip(key).take_while(|(a, b)| a == b).count();
            encode_varint(2 * shared as u64 + 1, data);
            encode_varint((key.len() - shared) as u64, data);
            data.extend_from_slice(&key[shared..]);
        }
        last.clear();
        last.extend_from_slice(key);
        *len += 1;
    }

    pub(crate) fn finish(mut self) -> PackedKeys {
        self.0.data.shrink_to_fit();
        self.0.groups.shrink_to_fit();
        self.0
    }
}

/// Splits off the bytes that follow their length.
fn take_bytes<'d>(data: &mut &'d [u8]) -> Option<&'d [u8]> {
    let length = usize::try_from(decode_varint(data).ok()?).ok()?;
    data.split_off(..length)
}

/// Applies the first change in `data` to `key`. Returns `None` if there is none or it is malformed.
#[inline]
fn apply(data: &mut &[u8], key: &mut Vec<u8>) -> Option<()> {
    let token = match data.split_first()? {
        (&byte, rest) if byte < 0x80 => {
            *data = rest;
            byte.into()
        }
        _ => decode_varint(data).ok()?,
    };
    let mut number = token / 2;
    if token % 2 == 1 {
        key.truncate(usize::try_from(number).ok().filter(|shared| *shared <= key.len())?);
        key.extend_from_slice(take_bytes(data)?);
        return Some(());
    }
    for byte in key.iter_mut().rev() {
        number += u64::from(*byte);
        *byte = number as u8;
        number >>= 8;
        if number == 0 {
            return Some(());
        }
    }
    None
}

impl PackedKeys {
    /// The inverse of [`Self::data`]. Returns `None` if the data is malformed.
    pub(crate) fn from_data(data: Vec<u8>) -> Option<Self> {
        let mut keys = PackedKeys::default();
        let mut rest = &data[..];
        while let Some(first) = rest.first() {
            if keys.len.is_multiple_of(GROUP_KEYS) {
                keys.groups.push((*first == WHOLE).then_some(data.len() - rest.len())?);
            }
            apply(&mut rest, &mut keys.last)?;
            keys.len += 1;
        }
        Some(PackedKeys { data, ..keys })
    }

    pub(crate) fn data(&self) -> &[u8] {
        &self.data
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Returns the memory that it occupies.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>() + self.data.len() + size_of_val(&self.groups[..]) + self.last.len()
    }

    /// Returns the last key, or no bytes if there is none.
    pub(crate) fn last(&self) -> &[u8] {
        &self.last
    }

    pub(crate) fn cursor(&self) -> Cursor<'_> {
        Cursor { keys: self, rest: &self.data, key: Vec::new(), read: 0 }
    }
}

/// Moves forward through packed keys.
pub(crate) struct Cursor<'k> {
    keys: &'k PackedKeys,
    rest: &'k [u8],
    /// The last key that was read, and the number of keys up to it.
    key: Vec<u8>,
    read: usize,
}

impl Cursor<'_> {
    #[inline]
    pub(crate) fn advance(&mut self) -> Option<&[u8]> {
        apply(&mut self.rest, &mut self.key)?;
        self.read += 1;
        Some(&self.key)
    }

    /// Returns the key at a position that the cursor has not reached.
    pub(crate) fn advance_to(&mut self, position: usize) -> Option<&[u8]> {
        for _ in 0..position.checked_sub(self.read)? {
            self.advance()?;
        }
        self.advance()
    }

    /// Returns whether ascending keys include `wanted`, which must not be below an earlier one.
    pub(crate) fn seek(&mut self, wanted: &[u8]) -> bool {
        let PackedKeys { data, groups, .. } = self.keys;
        let is_reached =
            |at: &usize| take_bytes(&mut &data[at + 1..]).is_some_and(|it| it <= wanted);
        let next = self.read.div_ceil(GROUP_KEYS);
        if groups.get(next).is_some_and(is_reached) {
            let group = next + groups[next + 1..].partition_point(is_reached);
            self.rest = &data[groups[group]..];
            self.read = group * GROUP_KEYS;
            self.advance();
        }
        while self.key[..] < *wanted && self.advance().is_some() {}
        self.key == wanted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pack(keys: &[Vec<u8>]) -> PackedKeys {
        let mut packer = Packer::default();
        keys.iter().for_each(|key| packer.push(key));
        packer.finish()
    }

    fn unpack(keys: &PackedKeys) -> Vec<Vec<u8>> {
        let mut cursor = keys.cursor();
        std::iter::from_fn(|| cursor.advance().map(<[u8]>::to_vec)).collect()
    }

    /// Keys of many lengths, with repetitions and shared prefixes.
    fn mixed() -> Vec<Vec<u8>> {
        let key = |n: u64| {
            let hash = xxhash_rust::xxh3::xxh3_64(&n.to_le_bytes());
            let tail = (hash >> (hash % 64)).to_be_bytes();
            [&[0xff; 3][..n as usize / 100 % 4], &tail[..1 + n as usize / 7 % 8]].concat()
        };
        (0..900).map(key).collect()
    }

    #[test]
    fn keys_survive_packing_and_sending_in_any_order() {
        let mut keys = mixed();
        for _ in 0..2 {
            let sent = PackedKeys::from_data(pack(&keys).data).unwrap();
            assert_eq!(
                (unpack(&sent), sent.len(), sent.last()),
                (keys.clone(), 900, &keys[899][..])
            );
            assert_eq!(sent.groups, pack(&keys).groups);
            assert_eq!(sent.cursor().advance_to(77).unwrap(), keys[77]);
            keys.sort();
        }
    }

    #[test]
    fn seeks_find_exactly_the_packed_keys() {
        let mut all = mixed();
        all.sort();
        all.dedup();
        let present: Vec<_> = all.iter().skip(2).step_by(2).cloned().collect();
        let packed = pack(&present);
        for step in [1, 3, 63, 64, 65, 200] {
            let mut cursor = packed.cursor();
            for key in all.iter().step_by(step) {
                assert_eq!(cursor.seek(key), present.contains(key), "{key:?}");
            }
        }
    }

    #[test]
    fn close_integers_take_about_a_byte() {
        let keys: Vec<_> = (0..1_024_u64).map(|n| (n * 7).to_be_bytes().to_vec()).collect();
        assert!(pack(&keys).data.len() < 1_400);
    }

    #[test]
    fn malformed_data_is_refused() {
        for data in [&[2][..], &[1, 5, 0], &[1, 1, 255, 2], &[1, 1, 0, 9, 0], &[1, 1, 0, 0x80]] {
            assert!(PackedKeys::from_data(data.to_vec()).is_none(), "{data:?}");
        }
    }
}
