//! Change runs: ascending writes and removals of one keyed space, in one buffer.
//!
//! A change run is a [`Run`] of user keys. Each value describes a change, and omits the bytes that
//! it shares with the previous one. The header that a transaction's intents or versions have in
//! common therefore appears once.
//!
//! ```text
//! body   = key suffix, new value
//! change = 2 * suffix bytes + (1 if there is a value), shared body bytes (varints), rest of the body
//! ```

use std::ops::Range;

use bytes::Bytes;
use prost::encoding::{decode_varint, encode_varint};

use super::EngineError;
use super::run::{Run, RunBuilder, common_prefix};
use crate::keys::{self, Space};

/// At most one change for each user key. Cheap to clone.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ChangeRun {
    /// The number of a keyed [`Space`].
    #[prost(uint32, tag = "900")]
    pub space: u32,
    /// The user keys and their encoded changes.
    #[prost(message, required, tag = "901")]
    pub run: Run,
}

fn malformed() -> EngineError {
    EngineError::Corrupt("undecodable change run".into())
}

impl ChangeRun {
    /// Calls `visit` with each user key, suffix and value. A missing value removes the entry.
    pub fn try_for_each(
        &self,
        mut visit: impl FnMut(&[u8], &[u8], Option<&[u8]>) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        let mut body = Vec::new();
        self.run.try_for_each(|key, mut change| {
            let mut number = || usize::try_from(decode_varint(&mut change).ok()?).ok();
            let (kind, shared) = number().zip(number()).ok_or_else(malformed)?;
            if shared > body.len() {
                return Err(malformed());
            }
            body.truncate(shared);
            body.extend_from_slice(change);
            let (suffix, value) = body.split_at_checked(kind / 2).ok_or_else(malformed)?;
            visit(key, suffix, (kind % 2 == 1).then_some(value))
        })
    }

    /// The engine keys that the run may change. Empty if its space is unknown.
    pub(super) fn span(&self) -> Range<Bytes> {
        let span = |space| keys::engine_span(space, &self.run.start, &self.run.end);
        Space::keyed_from(self.space).map(span).unwrap_or_default()
    }

    /// Calls `write` in order with each engine key and its new value.
    pub(super) fn expand(
        &self,
        mut write: impl FnMut(&[u8], Option<&[u8]>) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        let space = Space::keyed_from(self.space).ok_or_else(malformed)?;
        let mut engine_key = Vec::new();
        self.try_for_each(|key, suffix, value| {
            keys::engine_key_into(space, key, &mut engine_key);
            engine_key.extend_from_slice(suffix);
            write(&engine_key, value)
        })
    }
}

/// Encodes a [`ChangeRun`].
#[derive(Debug, Default)]
pub struct ChangeRunBuilder {
    run: RunBuilder,
    previous: Vec<u8>,
    body: Vec<u8>,
    change: Vec<u8>,
}

impl ChangeRunBuilder {
    /// Appends a change. Returns false, without effect, unless the key is above the last one.
    pub fn push(&mut self, key: &[u8], suffix: &[u8], value: Option<&[u8]>) -> bool {
        if key <= self.run.last_key() {
            return false;
        }
        self.body.clear();
        self.body.extend_from_slice(suffix);
        self.body.extend_from_slice(value.unwrap_or_default());
        let shared = common_prefix(&self.previous, &self.body);
        self.change.clear();
        encode_varint((2 * suffix.len() + usize::from(value.is_some())) as u64, &mut self.change);
        encode_varint(shared as u64, &mut self.change);
        self.change.extend_from_slice(&self.body[shared..]);
        self.run.push(key, &self.change);
        std::mem::swap(&mut self.previous, &mut self.body);
        true
    }

    /// Returns the run, unless it is empty.
    pub fn finish(self, space: Space) -> Option<ChangeRun> {
        Some(ChangeRun { space: space as u32, run: self.run.finish()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_round_trip_and_a_common_header_is_stored_once() {
        let long = |last: u8| [&[7; 500][..], &[last]].concat();
        let changes = [
            (b"a".to_vec(), Vec::new(), Some(long(1))),
            (b"a\0".to_vec(), Vec::new(), Some(long(2))),
            (b"b".to_vec(), vec![7, 7], Some(Vec::new())),
            (b"c".to_vec(), vec![7], None),
            (b"d".to_vec(), Vec::new(), None),
        ];
        let mut builder = ChangeRunBuilder::default();
        for (key, suffix, value) in &changes {
            assert!(builder.push(key, suffix, value.as_deref()));
            assert!(!builder.push(key, b"later", None));
        }
        let run = builder.finish(Space::History).unwrap();
        assert!(run.run.bytes < 530, "{}", run.run.bytes);
        let mut seen = Vec::new();
        run.expand(|key, value| {
            assert!(run.span().contains(&Bytes::copy_from_slice(key)));
            seen.push((Bytes::copy_from_slice(key), value.map(<[u8]>::to_vec)));
            Ok(())
        })
        .unwrap();
        let stored = |(key, suffix, value): (Vec<u8>, Vec<u8>, _)| {
            (keys::engine_key(Space::History, &key, &suffix), value)
        };
        assert_eq!(seen, changes.map(stored));
    }

    #[test]
    fn a_malformed_change_is_an_error() {
        for change in [&[][..], &[1], &[1, 1], &[5, 0, 9]] {
            let mut run = RunBuilder::default();
            run.push(b"k", change);
            let run = ChangeRun { space: Space::Data as u32, run: run.finish().unwrap() };
            assert!(run.expand(|_, _| Ok(())).is_err(), "{change:?}");
        }
    }
}
