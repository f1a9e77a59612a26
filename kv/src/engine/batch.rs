//! A batch of changes to the engine.

use bytes::Bytes;

use super::bulk::{BulkOp, Group};
use super::copy::{CopySource, FailedCopy, WrittenSources};
use super::run::ENTRY_WEIGHT;
use super::{Engine, EngineError, MAX_KEY_LEN};
use crate::mutant::Mutant;

/// One change. Keys are whole engine keys, space byte included.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EngineOp {
    /// Sets the value of a key.
    Put(Bytes, Bytes),
    /// Removes a key, if it is there.
    Delete(Bytes),
}

/// Changes that become visible, and survive a crash, together. Later operations on a key win.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EngineBatch {
    ops: Vec<EngineOp>,
    /// Each with the number of `ops` that precede it.
    bulk: Vec<(usize, BulkOp)>,
    is_bulk_load: bool,
    /// Each with the position in `ops` of the put that it completes.
    copies: Vec<(usize, CopySource)>,
    copied_bytes: usize,
}

impl EngineOp {
    /// The key that is changed.
    pub fn key(&self) -> &Bytes {
        match self {
            EngineOp::Put(key, _) | EngineOp::Delete(key) => key,
        }
    }
}

impl EngineBatch {
    /// Sets the value of a key.
    pub fn put(&mut self, key: Bytes, value: Bytes) {
        self.ops.push(EngineOp::Put(key, value));
    }

    /// Removes a key, if it is there.
    pub fn delete(&mut self, key: Bytes) {
        self.ops.push(EngineOp::Delete(key));
    }

    /// Sets the value of a key to `prefix`, followed by the bytes of `source`. An engine accepts
    /// the batch only after [`EngineBatch::fill_copies`].
    pub fn put_copy(&mut self, key: Bytes, prefix: Bytes, source: CopySource) {
        self.copied_bytes += source.len.max(1);
        self.copies.push((self.ops.len(), source));
        self.put(key, prefix);
    }

    /// Returns the bytes that [`EngineBatch::fill_copies`] will add. It is zero only without copies.
    pub fn copied_bytes(&self) -> usize {
        self.copied_bytes
    }

    /// Turns the copies into plain puts, and returns those that failed. `read` returns a key's
    /// value in the engine. `mutation` selects deliberate bugs.
    pub fn fill_copies(
        &mut self,
        mut read: impl FnMut(&[u8]) -> Result<Option<Bytes>, EngineError>,
        mutation: &impl Fn(Mutant) -> bool,
    ) -> Result<Vec<FailedCopy>, EngineError> {
        let mut written = WrittenSources::new(self.copies.iter().map(|(_, source)| source));
        let mut copies = self.copies.iter().peekable();
        let mut bulk = self.bulk.iter().peekable();
        let mut failed = Vec::new();
        for (at, op) in self.ops.iter_mut().enumerate() {
            if copies.peek().is_none() {
                break;
            }
            while let Some((_, earlier)) = bulk.next_if(|(position, _)| *position <= at) {
                written.note_bulk(earlier)?;
            }
            if let Some((_, source)) = copies.next_if(|(position, _)| *position == at)
                && let EngineOp::Put(key, prefix) = op
            {
                let stored = written.get(&source.key, || read(&source.key))?;
                match stored.and_then(|stored| source.complete(prefix, &stored)) {
                    Some(value) => *prefix = value,
                    None => {
                        failed.push(FailedCopy { from: source.key.clone(), to: key.clone() });
                        *op = EngineOp::Delete(key.clone());
                    }
                }
            }
            if !mutation(Mutant::CopyIgnoresBatch) {
                match op {
                    EngineOp::Put(key, value) => written.note(key, Some(value)),
                    EngineOp::Delete(key) => written.note(key, None),
                }
            }
        }
        self.copies = Vec::new();
        self.copied_bytes = 0;
        Ok(failed)
    }

    /// Reserves capacity for `changes` more operations.
    pub fn reserve(&mut self, changes: usize) {
        self.ops.reserve(changes);
    }

    /// Adds a change to a span of a keyed space.
    pub fn push_bulk(&mut self, op: BulkOp) {
        self.bulk.push((self.ops.len(), op));
        self.mark_bulk_load();
    }

    /// Lets the engine write the batch directly to table files if it is large enough.
    pub fn mark_bulk_load(&mut self) {
        self.is_bulk_load = true;
    }

    /// Estimates the cost of a bulk load in bytes. Returns `None` for other batches.
    pub fn bulk_weight(&self) -> Option<usize> {
        let points = self.ops.iter().map(|op| match op {
            EngineOp::Put(key, value) => ENTRY_WEIGHT + key.len() + value.len(),
            EngineOp::Delete(key) => ENTRY_WEIGHT + key.len(),
        });
        self.is_bulk_load.then(|| self.bulk.iter().map(|(_, op)| op.weight()).chain(points).sum())
    }

    /// Returns true if the batch writes a sorted run.
    pub fn has_run(&self) -> bool {
        self.bulk.iter().any(|(_, op)| op.is_run())
    }

    /// Returns true if the batch has a change run.
    pub(crate) fn has_change_run(&self) -> bool {
        self.bulk.iter().any(|(_, op)| matches!(op, BulkOp::Change(_)))
    }

    /// Returns the bulk operations in key order, unless they cannot be written in that order, or
    /// one of them overlaps a change to a single key.
    pub fn sorted_bulk(&self) -> Option<Vec<Group<'_>>> {
        let groups = Group::all(self.bulk.iter().map(|(_, op)| op))?;
        let is_apart = |group: &Group<'_>| self.ops.iter().all(|op| !group.span.contains(op.key()));
        groups.iter().all(is_apart).then_some(groups)
    }

    /// The changes to single keys in order, without the bulk operations.
    pub fn ops(&self) -> &[EngineOp] {
        &self.ops
    }

    /// All changes in order, with the bulk operations expanded against the engine's contents.
    pub fn into_ops(self, engine: &dyn Engine) -> Result<Vec<EngineOp>, EngineError> {
        if self.bulk.is_empty() {
            return Ok(self.ops);
        }
        let view = engine.snapshot();
        let mut points = self.ops.into_iter();
        let mut taken = 0;
        let mut all = Vec::new();
        for (position, op) in self.bulk {
            all.extend(points.by_ref().take(position - taken));
            taken = position;
            if let BulkOp::Clear { span, .. } = &op {
                all.retain(|earlier: &EngineOp| !span.contains(earlier.key()));
            }
            op.expand(&*view, |key, value| {
                check_key(key)?;
                let key = Bytes::copy_from_slice(key);
                all.push(match value {
                    Some(value) => EngineOp::Put(key, Bytes::copy_from_slice(value)),
                    None => EngineOp::Delete(key),
                });
                Ok(())
            })?;
        }
        all.extend(points);
        Ok(all)
    }

    /// Returns true if applying the batch reads the engine's contents.
    pub(crate) fn reads(&self) -> bool {
        self.bulk.iter().any(|(_, op)| matches!(op, BulkOp::Clear { .. }))
    }

    /// True iff there is nothing to apply.
    pub fn is_empty(&self) -> bool {
        self.ops.is_empty() && self.bulk.is_empty()
    }

    /// Refuses keys that no engine can hold: empty ones and those longer than [`MAX_KEY_LEN`].
    /// Also refuses copies that were not filled.
    pub fn check(&self) -> Result<(), EngineError> {
        if !self.copies.is_empty() {
            return Err(EngineError::Io("a batch lacks the values that it copies".into()));
        }
        self.ops.iter().try_for_each(|op| check_key(op.key()))
    }
}

/// Refuses a key that an engine cannot store.
#[inline]
pub fn check_key(key: &[u8]) -> Result<(), EngineError> {
    match key.len() {
        1..=MAX_KEY_LEN => Ok(()),
        len => Err(EngineError::Io(format!("a key of {len} bytes cannot be stored"))),
    }
}
