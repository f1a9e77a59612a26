//! Operations of a batch that change many keys.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;

use super::run::{ENTRY_WEIGHT, Run};
use super::{EngineError, EngineSnapshot};
use crate::keys::{self, Space};

/// A change to a span of the engine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BulkOp {
    /// Writes a run of user keys into [`Space::Data`].
    Ingest {
        /// The keys and values.
        run: Run,
        /// Stored before each value.
        value_prefix: Bytes,
    },
    /// Removes every entry of a span.
    Clear {
        /// Engine keys.
        span: Range<Bytes>,
        /// An estimate of the number of entries. It affects only performance.
        entries: usize,
    },
}

impl BulkOp {
    /// The engine keys that the operation may change.
    pub(super) fn span(&self) -> Range<Bytes> {
        match self {
            BulkOp::Ingest { run, .. } => keys::engine_span(Space::Data, &run.start, &run.end),
            BulkOp::Clear { span, .. } => span.clone(),
        }
    }

    /// As [`Run::weight`].
    pub(super) fn weight(&self) -> usize {
        match self {
            BulkOp::Ingest { run, .. } => run.weight(),
            BulkOp::Clear { entries, .. } => entries.saturating_mul(2 * ENTRY_WEIGHT),
        }
    }

    /// Calls `write` in key order for each change to `view`. A missing value deletes the key.
    pub(super) fn expand(
        &self,
        view: &dyn EngineSnapshot,
        mut write: impl FnMut(&[u8], Option<&[u8]>) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        match self {
            BulkOp::Ingest { run, value_prefix } => {
                let (mut engine_key, mut stored) = (Vec::new(), value_prefix.to_vec());
                run.try_for_each(|key, value| {
                    keys::engine_key_into(Space::Data, key, &mut engine_key);
                    stored.truncate(value_prefix.len());
                    stored.extend_from_slice(value);
                    write(&engine_key, Some(&stored))
                })
            }
            BulkOp::Clear { span, .. } => view.visit(span.clone(), false, &mut |key, _| {
                write(key, None).map(ControlFlow::Continue)
            }),
        }
    }
}
