//! One entry of [`super::spans`]: what is said of a span of keys, and how the engine keeps it.

use bytes::{Buf, BufMut, Bytes, BytesMut};

const VERSION: u8 = 1;

/// An entry that is about a span.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpanEntry {
    /// First key.
    pub start: Bytes,
    /// End key, exclusive.
    pub end: Bytes,
    /// What tells entries under one key apart.
    pub suffix: Bytes,
    /// What is said.
    pub value: Bytes,
    /// Half-open, and within the span: no other keys have got other data since (E3 of `range::spans`). None: no keys.
    pub changed: Option<(Bytes, Bytes)>,
}

impl SpanEntry {
    /// Its value in the engine: a version, the length of the end (4 bytes, big-endian), the end, what is said.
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

    /// The parts of the span, half-open and perhaps empty, whose data are as they were when it was said.
    pub fn unchanged(&self) -> [(&Bytes, &Bytes); 2] {
        match &self.changed {
            None => [(&self.start, &self.end), (&self.end, &self.end)],
            Some((from, to)) => [(&self.start, from), (to, &self.end)],
        }
    }

    pub(super) fn has_changed(&self, key: &[u8]) -> bool {
        self.changed.as_ref().is_some_and(|(from, to)| &from[..] <= key && key < &to[..])
    }

    /// What it says of the keys of a half-open span, if there are any.
    pub(super) fn clipped(&self, from: &Bytes, to: &Bytes) -> Option<SpanEntry> {
        let clip = |(start, end): (&Bytes, &Bytes)| {
            let (start, end) = (start.max(from).clone(), end.min(to).clone());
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
