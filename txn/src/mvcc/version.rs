//! One committed version of a key, and how its value is stored.

use bytes::{Buf, BufMut, Bytes};
use kv::clock::Timestamp;
use kv::engine::EngineError;

/// The length of the format byte, the flags and the timestamp.
pub(crate) const VERSION_HEADER_BYTES: usize = 10;
const FORMAT: u8 = 1;
const FLAG_TOMBSTONE: u8 = 1;
const FLAG_LOCAL_TS: u8 = 2;
const FLAG_AMENDED: u8 = 4;

/// One committed version of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    /// When it takes effect: the commit timestamp of its transaction.
    pub ts: Timestamp,
    /// The leaseholder's clock at the write, capped at `ts`. A reader with an earlier observed
    /// timestamp began before the write was acknowledged.
    pub local_ts: Timestamp,
    /// When a transaction last wrote the key. It is below `ts` only if the version is an amendment
    /// (`server::command::amend`).
    pub changed: Timestamp,
    /// The value; none says that the key was deleted.
    pub value: Option<Bytes>,
}

/// When a version was written: its two timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Times {
    /// As [`Version::ts`].
    pub ts: Timestamp,
    /// As [`Version::local_ts`].
    pub local_ts: Timestamp,
}

impl Times {
    /// As [`Version::new`].
    pub fn new(ts: Timestamp, clock: Timestamp) -> Self {
        Times { ts, local_ts: clock.min(ts) }
    }
}

impl Version {
    /// A deletion.
    pub(super) fn tombstone(Times { ts, local_ts }: Times) -> Self {
        Version { ts, local_ts, changed: ts, value: None }
    }

    pub(super) fn times(&self) -> Times {
        Times { ts: self.ts, local_ts: self.local_ts }
    }

    /// Creates a version at `ts`, written when the leaseholder's clock showed `clock`. Capping
    /// `clock` at `ts` saves eight bytes for most versions, and at worst costs a reader an
    /// unnecessary retry.
    pub fn new(ts: Timestamp, clock: Timestamp, value: Option<Bytes>) -> Self {
        Version { ts, local_ts: clock.min(ts), changed: ts, value }
    }

    /// Returns the length of [`Version::encode`]'s result.
    pub(super) fn stored_len(&self) -> usize {
        let local_ts = if self.local_ts == self.ts { 0 } else { 8 };
        let changed = if self.changed == self.ts { 0 } else { 8 };
        VERSION_HEADER_BYTES + local_ts + changed + self.value.as_ref().map_or(0, Bytes::len)
    }

    /// Format byte, flags, timestamp, the two other timestamps if they differ from it, payload.
    pub fn encode(&self) -> Bytes {
        kv::transient::build(self.stored_len(), |out| self.encode_into(out))
    }

    fn encode_into(&self, out: &mut impl BufMut) {
        let mut flags = 0;
        if self.value.is_none() {
            flags |= FLAG_TOMBSTONE;
        }
        if self.local_ts != self.ts {
            flags |= FLAG_LOCAL_TS;
        }
        if self.changed != self.ts {
            flags |= FLAG_AMENDED;
        }
        out.put_slice(&[FORMAT, flags]);
        out.put_slice(&self.ts.raw().to_be_bytes());
        if self.local_ts != self.ts {
            out.put_slice(&self.local_ts.raw().to_be_bytes());
        }
        if self.changed != self.ts {
            out.put_slice(&self.changed.raw().to_be_bytes());
        }
        if let Some(value) = &self.value {
            out.put_slice(value);
        }
    }

    /// Returns the timestamp of an encoded version, and whether it has a value.
    pub(crate) fn peek(stored: &[u8]) -> Result<(Timestamp, bool), EngineError> {
        VersionRef::of(stored).map(|seen| (seen.ts, seen.value.is_some()))
    }

    /// Like [`Version::peek`], with the length of the value.
    pub(crate) fn peek_len(stored: &[u8]) -> Result<(Timestamp, Option<usize>), EngineError> {
        VersionRef::of(stored).map(|seen| (seen.ts, seen.value.map(<[u8]>::len)))
    }

    /// The inverse of [`Version::encode`]; the payload shares the buffer.
    pub fn decode(mut stored: Bytes) -> Result<Self, EngineError> {
        let VersionRef { ts, local_ts, changed, value } = VersionRef::of(&stored)?;
        // A slice of an unshared buffer would allocate a reference count.
        let value = value.map(<[u8]>::len).map(|len| {
            stored.advance(stored.len() - len);
            stored
        });
        Ok(Version { ts, local_ts, changed, value })
    }
}

/// A zero-copy view of an encoded [`Version`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct VersionRef<'a> {
    pub(crate) ts: Timestamp,
    pub(super) local_ts: Timestamp,
    pub(super) changed: Timestamp,
    pub(crate) value: Option<&'a [u8]>,
}

impl<'a> VersionRef<'a> {
    pub(crate) fn of(mut stored: &'a [u8]) -> Result<Self, EngineError> {
        let damaged = || EngineError::Corrupt("undecodable version".into());
        if stored.len() < VERSION_HEADER_BYTES || stored.get_u8() != FORMAT {
            return Err(damaged());
        }
        let flags = stored.get_u8();
        let ts = Timestamp::from_raw(stored.get_u64());
        let mut optional = |flag: u8| match flags & flag {
            0 => Ok(ts),
            _ => stored.try_get_u64().map(Timestamp::from_raw).map_err(|_| damaged()),
        };
        let local_ts = optional(FLAG_LOCAL_TS)?;
        let changed = optional(FLAG_AMENDED)?;
        let value = (flags & FLAG_TOMBSTONE == 0).then_some(stored);
        Ok(VersionRef { ts, local_ts, changed, value })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_round_trip_and_damage_is_an_error() {
        let ts = Timestamp::from_raw;
        for version in [
            Version::new(ts(10), ts(20), Some(Bytes::from_static(b"v"))),
            Version::new(ts(10), ts(5), Some(Bytes::new())),
            Version::new(ts(10), ts(5), None),
            Version { changed: ts(3), ..Version::new(ts(10), ts(5), Some(Bytes::new())) },
        ] {
            let stored = version.encode();
            assert_eq!(stored.len(), version.stored_len());
            assert_eq!(Version::decode(stored.clone()).unwrap(), version);
            for cut in 0..10 {
                assert!(Version::decode(stored.slice(..cut)).is_err());
            }
        }
        assert_eq!(Version::new(ts(10), ts(20), None).local_ts, ts(10));
    }
}
