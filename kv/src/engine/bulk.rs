//! Operations of a batch that change many keys.

use std::cmp::Reverse;
use std::ops::{ControlFlow, Range};

use bytes::Bytes;

use super::change_run::ChangeRun;
use super::run::{ENTRY_WEIGHT, Run};
use super::{EngineError, EngineSnapshot};
use crate::keys::{self, Space};

/// The most overlapping runs that are merged. Each costs a comparison for every pair.
const MERGED_MAX: usize = 16;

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
    /// Writes and removes entries of one space.
    Change(ChangeRun),
    /// Removes every entry of a span.
    Clear {
        /// Engine keys.
        span: Range<Bytes>,
        /// An estimate of the number of entries. It affects only performance.
        entries: usize,
    },
}

impl BulkOp {
    pub(super) fn is_run(&self) -> bool {
        matches!(self, BulkOp::Ingest { .. } | BulkOp::Change(_))
    }

    fn is_mergeable(&self) -> bool {
        matches!(self, BulkOp::Ingest { .. })
    }

    /// The engine keys that the operation may change.
    pub(super) fn span(&self) -> Range<Bytes> {
        match self {
            BulkOp::Ingest { run, .. } => keys::engine_span(Space::Data, &run.start, &run.end),
            BulkOp::Change(changes) => changes.span(),
            BulkOp::Clear { span, .. } => span.clone(),
        }
    }

    /// As [`Run::weight`].
    pub(super) fn weight(&self) -> usize {
        match self {
            BulkOp::Ingest { run, .. } | BulkOp::Change(ChangeRun { run, .. }) => run.weight(),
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
                let mut engine_key = Vec::new();
                let mut stored = value_prefix.to_vec();
                run.try_for_each(|key, value| {
                    keys::engine_key_into(Space::Data, key, &mut engine_key);
                    stored.truncate(value_prefix.len());
                    stored.extend_from_slice(value);
                    write(&engine_key, Some(&stored))
                })
            }
            BulkOp::Change(changes) => changes.expand(write),
            BulkOp::Clear { span, .. } => view.visit(span.clone(), false, &mut |key, _| {
                write(key, None).map(ControlFlow::Continue)
            }),
        }
    }
}

/// Operations whose spans overlap each other, and those of no other group of their batch.
pub struct Group<'b> {
    /// The union of their spans.
    pub span: Range<Bytes>,
    /// Each with its position among the batch's bulk operations.
    ops: Vec<(usize, &'b BulkOp)>,
}

impl<'b> Group<'b> {
    /// Groups the operations of a batch, in key order. Returns `None` if a group cannot be
    /// expanded: it has too many runs, or another kind of operation that is not alone.
    pub(super) fn all(ops: impl Iterator<Item = &'b BulkOp>) -> Option<Vec<Group<'b>>> {
        let mut sorted: Vec<_> = ops.enumerate().map(|(at, op)| (op.span(), at, op)).collect();
        sorted.sort_by(|a, b| a.0.start.cmp(&b.0.start));
        let mut groups: Vec<Group<'b>> = Vec::new();
        for (span, at, op) in sorted {
            match groups.last_mut().filter(|last| span.start < last.span.end) {
                None => groups.push(Group { span, ops: vec![(at, op)] }),
                Some(last) => {
                    let is_mergeable = op.is_mergeable() && last.ops[0].1.is_mergeable();
                    if !is_mergeable || last.ops.len() == MERGED_MAX {
                        return None;
                    }
                    last.span.end = span.end.max(last.span.end.clone());
                    last.ops.push((at, op));
                }
            }
        }
        Some(groups)
    }

    /// As [`BulkOp::expand`]. Of several runs that have a key, the batch's last one wins.
    pub fn expand(
        &self,
        view: &dyn EngineSnapshot,
        mut write: impl FnMut(&[u8], Option<&[u8]>) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        if let [(_, only)] = self.ops[..] {
            return only.expand(view, write);
        }
        let mut cursors = Vec::new();
        for (at, op) in &self.ops {
            if let BulkOp::Ingest { run, value_prefix } = op {
                let mut cursor = run.cursor();
                if cursor.advance()? {
                    cursors.push((cursor, Reverse(*at), value_prefix));
                }
            }
        }
        let mut engine_key = Vec::new();
        let mut written = Vec::new();
        let mut stored = Vec::new();
        while let Some(least) =
            (0..cursors.len()).min_by_key(|at| (&cursors[*at].0.key, cursors[*at].1))
        {
            let (cursor, _, value_prefix) = &mut cursors[least];
            keys::engine_key_into(Space::Data, &cursor.key, &mut engine_key);
            if engine_key != written {
                stored.clear();
                stored.extend_from_slice(&value_prefix[..]);
                stored.extend_from_slice(cursor.value);
                write(&engine_key, Some(&stored))?;
                std::mem::swap(&mut engine_key, &mut written);
            }
            if !cursor.advance()? {
                cursors.swap_remove(least);
            }
        }
        Ok(())
    }
}
