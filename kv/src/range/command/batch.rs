//! Changes to keys of the range, all or none.

use bytes::Bytes;

use super::{Kind, MAX_COMMAND_BYTES, SideEffects};
use crate::engine::{CopySource, EngineBatch, EngineError};
use crate::keys::{self, Space};
use crate::range::batch::{BatchOp, WriteBatch};
use crate::range::bulk::Bulk;
use crate::range::rejection::Rejection;
use crate::range::size::Size;
use crate::range::state::{RangeState, damaged};

/// Maximum batch size, as measured by [`crate::range::batch::WriteBatch::bytes`].
pub const MAX_BATCH_BYTES: usize = MAX_COMMAND_BYTES - 1024;

/// Changes to keys of the range, all or none.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Batch {
    /// The changes in order.
    #[prost(message, repeated, tag = "1")]
    pub ops: Vec<BatchOp>,
    /// The change in range size, if any.
    #[prost(message, optional, tag = "2")]
    pub growth: Option<Size>,
    /// A change to a whole span, which precedes `ops`.
    #[prost(oneof = "Bulk", tags = "3, 4, 900")]
    pub bulk: Option<Bulk>,
}

impl From<WriteBatch> for Batch {
    fn from(batch: WriteBatch) -> Self {
        let growth = Some(batch.growth()).filter(|growth| *growth != Size::default());
        Batch { ops: batch.ops, growth, bulk: batch.bulk }
    }
}

impl Batch {
    /// Converts a batch, with copies for repeated bytes.
    pub fn copying(batch: WriteBatch, has_followers: bool) -> Self {
        let growth = Some(batch.growth()).filter(|growth| *growth != Size::default());
        let bulk = batch.bulk.clone();
        Batch { ops: batch.into_copying_ops(has_followers), growth, bulk }
    }

    /// Returns true if the batch may replace a key's newest version.
    pub fn may_write_versions(&self) -> bool {
        self.ops.iter().any(|op| op.space == Space::Data as u32 && op.value.is_some())
            || self.bulk.as_ref().is_some_and(Bulk::may_write_versions)
    }
}

impl Kind for Batch {
    type Body = Batch;

    const IS_ROUTINE: bool = true;

    fn span(batch: &Batch) -> Option<(Bytes, Bytes)> {
        let (start, end) = batch.bulk.as_ref().map(Bulk::span).unzip();
        let first = batch.ops.iter().map(|op| &op.key).chain(start).min()?.clone();
        let last = batch.ops.iter().map(|op| &op.key).chain(end).max()?.clone();
        Some((first, batch.ops.iter().filter_map(BatchOp::span_end).fold(last, Ord::max)))
    }

    fn check(batch: &Batch, state: &RangeState) -> Result<(), Rejection> {
        // The batch may have been evaluated before a split. Its keys would then belong to another
        // range, whose log does not order this write.
        let range = &state.descriptor;
        let is_inside = |op: &BatchOp| match op.span_end() {
            Some(end) => range.contains_span(&op.key, &end),
            None => range.contains_key(&op.key),
        };
        let bulk = batch.bulk.as_ref().map(Bulk::span);
        let has_bulk_inside = bulk.is_none_or(|(start, end)| range.contains_span(start, end));
        match has_bulk_inside && batch.ops.iter().all(is_inside) {
            true => Ok(()),
            false => Err(Rejection::Bounds),
        }
    }

    fn apply(
        changes: Batch,
        state: &mut RangeState,
        batch: &mut EngineBatch,
    ) -> Result<SideEffects, EngineError> {
        batch.reserve(changes.ops.len() + 1);
        state.applied.size += changes.growth.unwrap_or_default();
        if let Some(bulk) = &changes.bulk {
            state.spans.note_bulk(bulk);
            bulk.write_to(batch);
        }
        for op in changes.ops {
            let space = Space::keyed_from(op.space)
                .ok_or_else(|| damaged("write to an unknown space", state.descriptor.id()))?;
            let key = keys::transient_engine_key(space, &op.key, &op.suffix);
            let recorded = state.spans.note(&op);
            recorded.ok_or_else(|| damaged("undecodable span", state.descriptor.id()))?;
            match (op.value, op.copied) {
                (Some(value), None) => batch.put(key, value),
                (Some(prefix), Some(copied)) => {
                    let space = Space::keyed_from(copied.space).ok_or_else(|| {
                        damaged("copy from an unknown space", state.descriptor.id())
                    })?;
                    let from = keys::transient_engine_key(space, &op.key, &[]);
                    let len = copied.len as usize;
                    let checksum = copied.checksum;
                    batch.put_copy(key, prefix, CopySource { key: from, len, checksum });
                }
                (None, _) => batch.delete(key),
            }
        }
        let is_span_cleared = matches!(changes.bulk, Some(Bulk::Clear(_)));
        Ok(SideEffects { is_span_cleared, ..SideEffects::default() })
    }
}
