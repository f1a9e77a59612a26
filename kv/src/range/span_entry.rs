//! An entry of [`super::spans`] and its storage encoding.

use bytes::{Buf, BufMut, Bytes, BytesMut};

const VERSION: u8 = 1;

/// An entry that covers a key span, such as a range tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpanEntry {
    /// First key.
    pub start: Bytes,
    /// End key, exclusive.
    pub end: Bytes,
    /// Distinguishes entries with the same start key.
    pub suffix: Bytes,
    /// The payload.
    pub value: Bytes,
    /// Half-open subspan covering all keys written since the entry, if any (RANGE-SPANS-3).
    pub changed: Option<(Bytes, Bytes)>,
}

impl SpanEntry {
    /// Encodes the engine value: version, end key length (4 bytes, big-endian), end key, payload.
    pub fn stored(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(5 + self.end.len() + self.value.len());
        out.put_u8(VERSION);
        out.put_u32(self.end.len() as u32);
        out.put_slice(&self.end);
        out.put_slice(&self.value);
        out.freeze()
    }

    /// The inverse of [`SpanEntry::stored`]; the parts share the buffer.
    pub fn of(start: Bytes, suffix: Bytes, stored: Bytes) -> Option<SpanEntry> {
        let mut rest = stored;
        if rest.try_get_u8().ok()? != VERSION {
            return None;
        }
        let len = rest.try_get_u32().ok()? as usize;
        let end = (len <= rest.len()).then(|| rest.split_to(len))?;
        (start < end).then_some(SpanEntry { start, end, suffix, value: rest, changed: None })
    }

    /// Returns the two half-open, possibly empty subspans not written since the entry.
    pub fn unchanged(&self) -> [(&Bytes, &Bytes); 2] {
        match &self.changed {
            None => [(&self.start, &self.end), (&self.end, &self.end)],
            Some((from, to)) => [(&self.start, from), (to, &self.end)],
        }
    }

    pub(super) fn has_changed(&self, key: &[u8]) -> bool {
        self.changed.as_ref().is_some_and(|(from, to)| &from[..] <= key && key < &to[..])
    }

    /// Clips the entry to a half-open span, if they overlap.
    pub(super) fn clipped(&self, from: &Bytes, to: &Bytes) -> Option<SpanEntry> {
        let clip = |(start, end): (&Bytes, &Bytes)| {
            let start = start.max(from).clone();
            let end = end.min(to).clone();
            (start < end).then_some((start, end))
        };
        let (start, end) = clip((&self.start, &self.end))?;
        let changed = self.changed.as_ref().and_then(|(start, end)| clip((start, end)));
        Some(SpanEntry { start, end, changed, ..self.clone() })
    }

    pub(super) fn place(&self) -> (&Bytes, &Bytes) {
        (&self.start, &self.suffix)
    }
}
