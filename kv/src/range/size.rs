//! Range size accounting and split key selection.
//!
//! The size counts the keys, suffixes and values of versions ([`Space::Data`], [`Space::History`])
//! and intents ([`Space::Lock`]). Records, replicated locks and span entries hold no row values and
//! are left out. Each batch carries its own growth, so all replicas reach the same sum.
//!
//! - SIZE-1. A *counted* size exactly equals the result of [`SizeScan`] at the same applied index.
//! - SIZE-2. A split assigns half to each side and marks both uncounted. The leaseholder then scans
//!   the range and replicates the difference (`range::command::Recount`), which concurrent writes
//!   do not affect.

use std::collections::BTreeMap;
use std::ops::{AddAssign, ControlFlow, Range, Sub};
use std::sync::Arc;

use bytes::Bytes;

use crate::engine::{EngineError, EngineSnapshot};
use crate::keys::{self, Space};
use crate::range::descriptor::RangeDescriptor;

/// Bytes of versions and intents; or by how many bytes they grow.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Size {
    /// Bytes of the newest versions.
    #[prost(sint64, tag = "1")]
    pub data: i64,
    /// Bytes of older versions.
    #[prost(sint64, tag = "2")]
    pub history: i64,
    /// Bytes of intents.
    #[prost(sint64, tag = "3")]
    pub intents: i64,
}

impl Size {
    /// Returns the total bytes.
    pub fn total(&self) -> u64 {
        self.versions().saturating_add(u64::try_from(self.intents).unwrap_or(0))
    }

    /// The bytes of committed versions.
    pub fn versions(&self) -> u64 {
        u64::try_from(self.data.saturating_add(self.history)).unwrap_or(0)
    }

    /// Estimates one side of a split.
    pub(super) fn half(self) -> Size {
        Size { data: self.data / 2, history: self.history / 2, intents: self.intents / 2 }
    }

    /// Counts bytes of a space, if it is one that counts.
    pub(super) fn grow(&mut self, space: Space, by: i64) {
        match space {
            Space::Data => self.data = self.data.saturating_add(by),
            Space::History => self.history = self.history.saturating_add(by),
            Space::Lock => self.intents = self.intents.saturating_add(by),
            _ => {}
        }
    }
}

impl AddAssign for Size {
    fn add_assign(&mut self, other: Size) {
        self.data = self.data.saturating_add(other.data);
        self.history = self.history.saturating_add(other.history);
        self.intents = self.intents.saturating_add(other.intents);
    }
}

impl Sub for Size {
    type Output = Size;

    fn sub(self, other: Size) -> Size {
        Size {
            data: self.data.saturating_sub(other.data),
            history: self.history.saturating_sub(other.history),
            intents: self.intents.saturating_sub(other.intents),
        }
    }
}

/// A walk through all versions and intents of a range, slice by slice.
pub struct SizeScan {
    view: Arc<dyn EngineSnapshot>,
    /// Stack of spans still to scan.
    left: Vec<(Space, Range<Bytes>)>,
    size: Size,
    /// Target bytes of newest versions per part.
    part_bytes: u64,
    parts: Vec<Part>,
    /// Intents have separate parts, because a bulk load writes them where no versions exist.
    intent_parts: Vec<Part>,
    /// The part of the last older version.
    at: usize,
}

struct Part {
    first: Bytes,
    bytes: u64,
}

impl SizeScan {
    /// Starts measuring a range. Finds its midpoint to within about `part_bytes`.
    pub fn new(
        view: Arc<dyn EngineSnapshot>,
        range: &RangeDescriptor,
        part_bytes: u64,
    ) -> SizeScan {
        let span = |space| (space, keys::engine_span(space, &range.start, &range.end));
        let left = vec![span(Space::Lock), span(Space::History), span(Space::Data)];
        let parts = Vec::new();
        let intent_parts = Vec::new();
        SizeScan { view, left, size: Size::default(), part_bytes, parts, intent_parts, at: 0 }
    }

    /// Scans up to `versions` entries, and as many KiB. Returns false when finished.
    pub fn slice(&mut self, versions: usize) -> Result<bool, EngineError> {
        let Some((space, span)) = self.left.pop() else { return Ok(false) };
        let view = self.view.clone();
        let end = span.end.clone();
        let mut key = Vec::new();
        let mut left = versions.max(1);
        let mut next = None;
        view.visit(span, false, &mut |engine_key, value| {
            let suffix = keys::decode_engine_key_into(engine_key, &mut key)
                .ok_or_else(|| EngineError::Corrupt(format!("undecodable key {engine_key:?}")))?;
            self.add(space, &key, key.len() + suffix.len() + value.len());
            left = left.saturating_sub(1 + (value.len() >> 10));
            if left > 0 {
                return Ok(ControlFlow::Continue(()));
            }
            next = Some(keys::successor(engine_key));
            Ok(ControlFlow::Break(()))
        })?;
        self.left.extend(next.map(|next| (space, next..end)));
        Ok(!self.left.is_empty())
    }

    fn add(&mut self, space: Space, key: &[u8], bytes: usize) {
        let bytes = bytes as u64;
        self.size.grow(space, bytes as i64);
        if space == Space::Lock {
            match self.intent_parts.last_mut().filter(|part| part.bytes < self.part_bytes) {
                Some(part) => part.bytes += bytes,
                None => self.intent_parts.push(Part { first: Bytes::copy_from_slice(key), bytes }),
            }
            return;
        }
        let is_new = match space {
            Space::Data => self.parts.last().is_none_or(|part| part.bytes >= self.part_bytes),
            // A key with older versions has a newest one.
            _ => self.parts.is_empty(),
        };
        if is_new {
            self.parts.push(Part { first: Bytes::copy_from_slice(key), bytes: 0 });
        }
        if space == Space::Data {
            self.at = self.parts.len() - 1;
        } else {
            if key < &self.parts[self.at].first[..] {
                self.at = 0;
            }
            while self.parts.get(self.at + 1).is_some_and(|next| &next.first[..] <= key) {
                self.at += 1;
            }
        }
        self.parts[self.at].bytes += bytes;
    }

    /// Returns the size measured so far.
    pub fn size(&self) -> Size {
        self.size
    }

    /// Returns the first key and the size of each part, ascending.
    pub(crate) fn parts(&self) -> Vec<(Bytes, u64)> {
        let mut parts: BTreeMap<&Bytes, u64> = BTreeMap::new();
        for part in self.parts.iter().chain(&self.intent_parts) {
            *parts.entry(&part.first).or_default() += part.bytes;
        }
        parts.into_iter().map(|(first, bytes)| (first.clone(), bytes)).collect()
    }

    /// Returns candidate split keys, nearest to the midpoint first.
    pub fn cuts(&self) -> Vec<Bytes> {
        let parts = self.parts();
        let all: u64 = parts.iter().map(|(_, bytes)| bytes).sum();
        let mut before = 0_u64;
        let mut cuts = Vec::with_capacity(parts.len());
        for (first, bytes) in parts {
            if before > 0 {
                cuts.push((before.abs_diff(all - before), first));
            }
            before += bytes;
        }
        cuts.sort_by_key(|(difference, _)| *difference);
        cuts.into_iter().map(|(_, key)| key).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::{Engine, EngineBatch};
    use crate::sim::disk::SimDisk;
    use crate::sim::engine::SimEngine;

    /// Measures rows given as (name, data bytes, history bytes), `slice` entries at a time.
    fn measure(rows: &[(&str, usize, usize)], slice: usize) -> SizeScan {
        let engine = SimEngine::open(SimDisk::new()).unwrap();
        let mut batch = EngineBatch::default();
        for (name, data, history) in rows {
            for (space, bytes) in [(Space::Data, data), (Space::History, history)] {
                if *bytes > 0 {
                    let key = keys::engine_key(space, name.as_bytes(), b"");
                    batch.put(key, vec![0; bytes - name.len()].into());
                }
            }
        }
        engine.apply(batch).unwrap();
        let range = RangeDescriptor { start: "b".into(), end: "y".into(), ..Default::default() };
        let mut measure = SizeScan::new(engine.snapshot(), &range, 10);
        while measure.slice(slice).unwrap() {}
        measure
    }

    #[test]
    fn the_middle_is_that_of_data_and_history_together() {
        let rows = [("a", 900, 0), ("b", 10, 0), ("c", 10, 5), ("d", 10, 100), ("e", 10, 0)];
        let rows = [&rows[..], &[("f", 80, 0), ("g", 10, 3), ("y", 900, 900)]].concat();
        for slice in [1, 2, 100] {
            let measure = measure(&rows, slice);
            assert_eq!(measure.size(), Size { data: 130, history: 108, intents: 0 });
            // 25 before d, 135 before e, 145 before f, 225 before g; 10 before c.
            assert_eq!(measure.cuts(), ["e", "f", "d", "g", "c"].map(Bytes::from));
        }
    }

    #[test]
    fn one_row_cannot_be_cut() {
        assert!(measure(&[("c", 1_000, 5_000)], 3).cuts().is_empty());
        assert!(measure(&[], 3).cuts().is_empty());
    }
}
