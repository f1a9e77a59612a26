//! Sorted runs: key-value pairs in one prefix-compressed buffer.
//!
//! A gateway encodes a run once. The same bytes pass through the request, the Raft log and the
//! engine batch, without an allocation per pair.
//!
//! ```text
//! pair = shared key bytes, further key bytes, value bytes (varints), rest of the key, value
//! ```

use bytes::Bytes;
use prost::encoding::{decode_varint, encode_varint};

use super::EngineError;

/// The work per entry, expressed in bytes. It bounds the entries of a run of small pairs.
pub(super) const ENTRY_WEIGHT: usize = 32;

/// One or more pairs with strictly ascending keys. Cheap to clone.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Run {
    #[prost(bytes = "bytes", tag = "1")]
    pairs: Bytes,
    /// The number of pairs.
    #[prost(uint64, tag = "2")]
    pub count: u64,
    /// The total length of the decoded keys and values.
    #[prost(uint64, tag = "3")]
    pub bytes: u64,
    /// The first key.
    #[prost(bytes = "bytes", tag = "4")]
    pub start: Bytes,
    /// The successor of the last key.
    #[prost(bytes = "bytes", tag = "5")]
    pub end: Bytes,
}

impl Run {
    /// Calls `visit` with each key and value. Fails if the encoding or the order is invalid.
    pub fn try_for_each<E: From<EngineError>>(
        &self,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut rest = &self.pairs[..];
        let mut key = Vec::new();
        while !rest.is_empty() {
            let value = next_pair(&mut rest, &mut key).ok_or_else(malformed)?;
            visit(&key, value)?;
        }
        Ok(())
    }

    /// Returns true if the pairs match the other fields and are within the given lengths.
    pub fn is_valid(&self, key_max: usize, value_max: usize) -> bool {
        let mut rest = &self.pairs[..];
        let mut key = Vec::new();
        let mut count = 0;
        let mut bytes = 0;
        while !rest.is_empty() {
            let Some(value) = next_pair(&mut rest, &mut key) else { return false };
            if key.len() > key_max || value.len() > value_max || count == 0 && key != self.start {
                return false;
            }
            count += 1;
            bytes += (key.len() + value.len()) as u64;
        }
        key.push(0);
        count > 0 && (count, bytes) == (self.count, self.bytes) && key == self.end
    }

    /// Cuts the run before each key that `starts_piece` accepts. Returns the pieces in key order.
    pub fn split(
        &self,
        mut starts_piece: impl FnMut(&[u8]) -> bool,
    ) -> Result<Vec<Run>, EngineError> {
        let mut pieces = Vec::new();
        let mut piece = RunBuilder::default();
        self.try_for_each(|key, value| {
            if starts_piece(key) {
                pieces.extend(std::mem::take(&mut piece).finish());
            }
            piece.push(key, value);
            Ok::<_, EngineError>(())
        })?;
        pieces.extend(piece.finish());
        Ok(pieces)
    }

    /// Estimates the cost of writing the run, in bytes. It exceeds the pairs' encoded length.
    pub fn weight(&self) -> usize {
        self.bytes as usize + self.count as usize * ENTRY_WEIGHT
    }

    /// Returns a cursor before the first pair.
    pub(super) fn cursor(&self) -> RunCursor<'_> {
        RunCursor { key: Vec::new(), value: &[], rest: &self.pairs }
    }
}

/// A position in a run.
pub(super) struct RunCursor<'r> {
    pub(super) key: Vec<u8>,
    pub(super) value: &'r [u8],
    rest: &'r [u8],
}

impl RunCursor<'_> {
    /// Moves to the next pair. Returns false at the end.
    pub(super) fn advance(&mut self) -> Result<bool, EngineError> {
        if self.rest.is_empty() {
            return Ok(false);
        }
        self.value = next_pair(&mut self.rest, &mut self.key).ok_or_else(malformed)?;
        Ok(true)
    }
}

fn malformed() -> EngineError {
    EngineError::Corrupt("undecodable sorted run".into())
}

/// Replaces `key` with the next key and returns its value.
#[inline]
fn next_pair<'r>(rest: &mut &'r [u8], key: &mut Vec<u8>) -> Option<&'r [u8]> {
    let [shared, further, value] = match rest.split_first_chunk::<3>() {
        // Each length usually takes one byte.
        Some((lengths, tail)) if lengths.is_ascii() => {
            *rest = tail;
            lengths.map(usize::from)
        }
        _ => {
            let mut length = || usize::try_from(decode_varint(rest).ok()?).ok();
            [length()?, length()?, length()?]
        }
    };
    let (further, tail) = rest.split_at_checked(further)?;
    let (value, tail) = tail.split_at_checked(value)?;
    // The shared prefix is the longest one, so the next byte decides the order.
    if further.first() <= key.get(shared..)?.first() {
        return None;
    }
    key.truncate(shared);
    key.extend_from_slice(further);
    *rest = tail;
    Some(value)
}

/// Returns the length of the common prefix, comparing whole words as far as possible.
#[inline]
pub fn common_prefix(a: &[u8], b: &[u8]) -> usize {
    let words = a.as_chunks::<8>().0.iter().zip(b.as_chunks::<8>().0);
    let whole = 8 * words.take_while(|(a, b)| a == b).count();
    whole + a[whole..].iter().zip(&b[whole..]).take_while(|(a, b)| a == b).count()
}

/// Encodes a [`Run`].
#[derive(Debug, Default)]
pub struct RunBuilder {
    run: Run,
    pairs: Vec<u8>,
    last: Vec<u8>,
}

impl RunBuilder {
    /// Creates a builder with room for `bytes` of encoded pairs.
    pub fn with_capacity(bytes: usize) -> Self {
        RunBuilder { pairs: Vec::with_capacity(bytes), ..RunBuilder::default() }
    }

    /// Appends a pair. The key must be above [`RunBuilder::last_key`], or the run is invalid.
    pub fn push(&mut self, key: &[u8], value: &[u8]) {
        if self.run.count == 0 {
            self.run.start = Bytes::copy_from_slice(key);
        }
        let shared = common_prefix(&self.last, key);
        let lengths = [shared, key.len() - shared, value.len()];
        if lengths.iter().all(|length| *length < 0x80) {
            self.pairs.extend_from_slice(&lengths.map(|length| length as u8));
        } else {
            lengths.iter().for_each(|length| encode_varint(*length as u64, &mut self.pairs));
        }
        self.pairs.extend_from_slice(&key[shared..]);
        self.pairs.extend_from_slice(value);
        self.last.truncate(shared);
        self.last.extend_from_slice(&key[shared..]);
        self.run.count += 1;
        self.run.bytes += (key.len() + value.len()) as u64;
    }

    /// The last key, or an empty slice if there is none.
    pub fn last_key(&self) -> &[u8] {
        &self.last
    }

    /// As [`Run::weight`].
    pub fn weight(&self) -> usize {
        self.run.weight()
    }

    /// Returns the run, unless it is empty.
    pub fn finish(self) -> Option<Run> {
        let RunBuilder { run, pairs, mut last } = self;
        last.push(0);
        (run.count > 0).then(|| Run { pairs: pairs.into(), end: last.into(), ..run })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run_of(keys: &[&str]) -> Run {
        let mut builder = RunBuilder::default();
        keys.iter().for_each(|key| builder.push(key.as_bytes(), key.repeat(70).as_bytes()));
        builder.finish().unwrap()
    }

    #[test]
    fn splitting_preserves_keys_and_values() {
        let run = run_of(&["a", "a\0", "ab", "abc", "b"]);
        let pieces = run.split(|key| key.len() != 2).unwrap();
        assert_eq!(pieces, [run_of(&["a", "a\0", "ab"]), run_of(&["abc"]), run_of(&["b"])]);
    }

    #[test]
    fn lengths_are_varints_on_both_sides_of_one_byte() {
        for (shared, further, value) in
            [(9, 1, 0), (127, 127, 127), (128, 1, 1), (16, 128, 1), (7, 1, 128)]
        {
            let (first, value) = (vec![b'a'; shared], vec![0xff; value]);
            let second = [first.clone(), vec![b'b'; further]].concat();
            let mut builder = RunBuilder::default();
            builder.push(&first, b"");
            let mut expected = builder.pairs.clone();
            builder.push(&second, &value);
            for length in [shared, further, value.len()] {
                encode_varint(length as u64, &mut expected);
            }
            expected.extend([&second[shared..], &value[..]].concat());
            let run = builder.finish().unwrap();
            assert_eq!(run.pairs, expected);
            let mut cursor = run.cursor();
            assert!(cursor.advance().unwrap() && cursor.advance().unwrap());
            assert_eq!((&cursor.key, cursor.value), (&second, &value[..]));
        }
    }

    #[test]
    fn unordered_truncated_and_oversized_runs_are_invalid() {
        for keys in [["b", "a"], ["a", "a"], ["ab", "a"], ["", "a"]] {
            assert!(!run_of(&keys).is_valid(9, 999), "{keys:?}");
        }
        let run = run_of(&["a", "ab"]);
        assert!(run.is_valid(2, 140) && !run.is_valid(1, 140) && !run.is_valid(2, 139));
        for len in 0..run.pairs.len() {
            assert!(!Run { pairs: run.pairs.slice(..len), ..run.clone() }.is_valid(2, 140));
        }
        assert!(!Run { end: Bytes::from_static(b"ab"), ..run }.is_valid(2, 140));
    }
}
