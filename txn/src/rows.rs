//! Key-value pairs packed into one buffer. Scan results keep this form from the engine to the
//! caller, with no allocation or reference count per row.
//!
//! Each row consists of the key length and value length (little-endian `u32`), the key and the
//! value.

use bytes::{Buf, Bytes, BytesMut};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

const HEAD: usize = 8;

/// A key and its value.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Row {
    /// The key.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// The value.
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
}

/// A finished sequence of packed rows. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rows {
    packed: Bytes,
    len: usize,
    last: usize,
}

impl Rows {
    /// Validates packed rows. Returns `None` if they are malformed.
    pub fn unpack(packed: Bytes) -> Option<Rows> {
        let mut at = 0;
        let mut len = 0;
        let mut last = 0;
        while at < packed.len() {
            let (key, value) = lengths(packed.get(at..)?)?;
            last = at;
            at = at.checked_add(HEAD)?.checked_add(key)?.checked_add(value)?;
            len += 1;
        }
        (at == packed.len()).then_some(Rows { packed, len, last })
    }

    /// The bytes that [`Rows::unpack`] takes.
    pub fn packed(self) -> Bytes {
        self.packed
    }

    /// Number of rows.
    pub fn len(&self) -> usize {
        self.len
    }

    /// True iff there is none.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the packed size in bytes.
    pub fn bytes(&self) -> usize {
        self.packed.len()
    }

    /// Keys and values, in order.
    pub fn iter(&self) -> Iter<'_> {
        Iter(&self.packed)
    }

    /// The last row's key.
    pub fn last_key(&self) -> Option<&[u8]> {
        Iter(self.packed.get(self.last..)?).next().map(|(key, _)| key)
    }

    /// Removes and returns the first `count` rows, or all if there are fewer.
    pub fn take(&mut self, count: usize) -> Rows {
        if count >= self.len {
            return std::mem::take(self);
        }
        let mut end = 0;
        let mut last = 0;
        for (key, value) in self.iter().take(count) {
            last = end;
            end += HEAD + key.len() + value.len();
        }
        self.len -= count;
        // The remainder keeps the same last row at a smaller offset.
        self.last -= end;
        Rows { packed: self.packed.split_to(end), len: count, last }
    }

    /// Returns the value of the last row if that has `key`, without allocating.
    pub fn into_value(mut self, key: &[u8]) -> Option<Bytes> {
        if self.last_key() != Some(key) {
            return None;
        }
        self.packed.advance(self.last + HEAD + key.len());
        Some(self.packed)
    }

    /// Returns individual rows that share the buffer.
    pub fn to_vec(&self) -> Vec<Row> {
        let own = |part: &[u8]| self.packed.slice_ref(part);
        self.iter().map(|(key, value)| Row { key: own(key), value: own(value) }).collect()
    }
}

impl<K: AsRef<[u8]>, V: AsRef<[u8]>> FromIterator<(K, V)> for Rows {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(rows: I) -> Rows {
        let mut builder = RowsBuilder::default();
        for (key, value) in rows {
            builder.push(key.as_ref(), value.as_ref());
        }
        builder.finish()
    }
}

/// Builds packed rows incrementally.
#[derive(Debug, Default)]
pub struct RowsBuilder {
    packed: BytesMut,
    len: usize,
    last: usize,
}

/// The least capacity of a [`RowsBuilder`] that has rows.
const FIRST_BYTES: usize = 256;

impl RowsBuilder {
    /// Appends a row. Key and value are below 4 GiB (`MAX_KEY_BYTES`, `MAX_VALUE_BYTES`).
    pub fn push(&mut self, key: &[u8], value: &[u8]) {
        self.last = self.packed.len();
        self.len += 1;
        // Most pages have a few small rows, which then need one allocation.
        let least = if self.last == 0 { FIRST_BYTES } else { 0 };
        self.packed.reserve((HEAD + key.len() + value.len()).max(least));
        let lengths = key.len() as u64 | ((value.len() as u64) << u32::BITS);
        self.packed.extend_from_slice(&lengths.to_le_bytes());
        self.packed.extend_from_slice(key);
        self.packed.extend_from_slice(value);
    }

    /// Appends `rows`.
    pub fn append(&mut self, rows: Rows) {
        if rows.is_empty() {
            return;
        }
        self.last = self.packed.len() + rows.last;
        self.len += rows.len;
        match self.packed.is_empty() {
            // Reuses the buffer if it is not shared.
            true => self.packed = rows.packed.into(),
            false => self.packed.extend_from_slice(&rows.packed),
        }
    }

    /// Number of rows.
    pub fn len(&self) -> usize {
        self.len
    }

    /// True iff there is none.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Keys and values, in order.
    pub fn iter(&self) -> Iter<'_> {
        Iter(&self.packed)
    }

    /// Keeps only the rows whose key satisfies `keep`.
    pub fn retain(&mut self, mut keep: impl FnMut(&[u8]) -> bool) {
        let kept: Rows = self.iter().filter(|(key, _)| keep(key)).collect();
        self.len = kept.len;
        self.last = kept.last;
        self.packed = kept.packed.into();
    }

    /// The rows.
    pub fn finish(self) -> Rows {
        Rows { packed: self.packed.freeze(), len: self.len, last: self.last }
    }
}

/// A checksum of a set of pairs, independent of their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checksum(pub u64);

impl Checksum {
    /// Adds a pair.
    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        self.merge(Checksum(xxh3_64_with_seed(key, xxh3_64(value))));
    }

    /// Adds the pairs of another checksum.
    pub fn merge(&mut self, other: Checksum) {
        self.0 = self.0.wrapping_add(other.0);
    }
}

/// Walks over rows.
#[derive(Clone, Debug)]
pub struct Iter<'r>(&'r [u8]);

impl<'r> Iterator for Iter<'r> {
    type Item = (&'r [u8], &'r [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        let (key_len, value_len) = lengths(self.0)?;
        let (key, rest) = self.0[HEAD..].split_at(key_len);
        let (value, rest) = rest.split_at(value_len);
        self.0 = rest;
        Some((key, value))
    }
}

fn lengths(packed: &[u8]) -> Option<(usize, usize)> {
    let (key, rest) = packed.split_first_chunk::<4>()?;
    let (value, _) = rest.split_first_chunk::<4>()?;
    Some((u32::from_le_bytes(*key) as usize, u32::from_le_bytes(*value) as usize))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_round_trip() {
        let mut builder = RowsBuilder::default();
        assert!(builder.is_empty());
        builder.push(b"a", b"one");
        builder.push(b"", b"");
        builder.append([("c", "3"), ("d", "4")].into_iter().collect());
        builder.retain(|key| key != b"c");
        assert_eq!(builder.len(), 3);
        let rows = builder.finish();
        assert_eq!((rows.len(), rows.last_key()), (3, Some(&b"d"[..])));
        let shown: Vec<_> = rows.iter().collect();
        assert_eq!(shown, [(&b"a"[..], &b"one"[..]), (b"", b""), (b"d", b"4")]);
        assert_eq!(rows.clone().into_value(b"d"), Some(Bytes::from("4")));
        assert_eq!(rows.clone().into_value(b"e"), None);
        let mut rest = rows.clone();
        let first = rest.take(2);
        assert_eq!((first.len(), first.last_key()), (2, Some(&b""[..])));
        assert_eq!(first.iter().chain(rest.iter()).collect::<Vec<_>>(), shown);
        assert_eq!((rest.len(), rest.last_key()), (1, Some(&b"d"[..])));
        assert_eq!((rest.take(9).len(), rest.len(), rest.last_key()), (1, 0, None));
        assert_eq!(rows.to_vec()[2], Row { key: "d".into(), value: "4".into() });
        assert_eq!(Rows::unpack(rows.clone().packed()), Some(rows));
        assert_eq!(Rows::unpack(Bytes::new()), Some(Rows::default()));
        assert_eq!(Rows::default().last_key(), None);
    }

    #[test]
    fn truncated_rows_are_rejected() {
        let packed = [("key", "value"), ("k", "")].into_iter().collect::<Rows>().packed();
        let whole = [0, 16, packed.len()];
        for cut in 0..=packed.len() {
            assert_eq!(Rows::unpack(packed.slice(..cut)).is_some(), whole.contains(&cut), "{cut}");
        }
        assert_eq!(Rows::unpack(Bytes::from_static(&[0xff; 12])), None);
    }
}
