//! Replaces a replica's data with a staged snapshot, in resumable batches (STORE-SNAPSHOT-3).

use std::ops::Range;

use bytes::Bytes;

use crate::engine::{Engine, EngineBatch, EngineError};
use crate::ids::RangeId;
use crate::keys;
use crate::range::descriptor::RangeDescriptor;
use crate::range::snapshot::{self, keyed_spans};
use crate::store::install_note::{
    InstallNote, PART, arriving_key, delete_parts, note_key, part_key,
};
use crate::store::merge_tombstone;

/// Entries that are removed by one batch.
const WIPED_MAX: usize = 1_000;
/// Bytes of parts that the engine ingests together.
pub(super) const INGESTED_BYTES: usize = 8 << 20;

/// Deletes the installation record after the log reset.
pub(crate) fn forget(engine: &dyn Engine, range: RangeId) -> Result<(), EngineError> {
    let mut batch = EngineBatch::default();
    batch.delete(note_key(range));
    engine.apply(batch)
}

/// Deletes leftover staged parts at startup, when their streams can no longer resume.
pub(crate) fn forget_staged(engine: &dyn Engine) -> Result<(), EngineError> {
    wipe_all(engine, keys::store_key(PART)..keys::store_key(&[PART[0] + 1]))
}

/// Removes all entries of an engine span, however many.
pub(crate) fn wipe_all(engine: &dyn Engine, mut span: Range<Bytes>) -> Result<(), EngineError> {
    while wipe(engine, &mut span)? {}
    Ok(())
}

/// Deletes one batch of entries and advances `span`. Returns true if more may remain.
pub(crate) fn wipe(engine: &dyn Engine, span: &mut Range<Bytes>) -> Result<bool, EngineError> {
    let mut found = Vec::new();
    engine.read_through(&mut |view| {
        let keys = view.scan(span.clone()).take(WIPED_MAX).map(|entry| Ok(entry?.0));
        found = keys.collect::<Result<_, EngineError>>()?;
        Ok(())
    })?;
    let is_full = found.len() == WIPED_MAX;
    let last = found.last().cloned();
    let mut batch = EngineBatch::default();
    found.into_iter().for_each(|key| batch.delete(key));
    engine.apply(batch)?;
    if let Some(last) = last {
        span.start = keys::successor(&last);
    }
    Ok(is_full)
}

/// An installation under way.
pub(crate) struct Install {
    pub(crate) note: InstallNote,
    /// Stack of spans to delete.
    wipes: Vec<Range<Bytes>>,
    next_part: u32,
}

impl Install {
    /// Writes the record and starts the installation.
    pub(crate) fn begin(engine: &dyn Engine, note: InstallNote) -> Result<Install, EngineError> {
        let mut batch = EngineBatch::default();
        note.save(&mut batch);
        if note.is_in_place {
            batch.delete(arriving_key(note.descriptor.id()));
        }
        for old in &note.superseded {
            merge_tombstone::note(old, &mut batch);
        }
        engine.apply(batch)?;
        Ok(Install::resume(note))
    }

    /// Resumes an installation from its record.
    pub(crate) fn resume(note: InstallNote) -> Install {
        let mut wipes = Vec::new();
        // Before the completion record, a crash may have left any mix of old and new data, so start
        // over. After it, the staged parts may already be partly deleted. The old data is also
        // gone once a part has moved.
        let starts_over = !note.is_done && note.moved == 0;
        if starts_over && note.is_in_place {
            wipes.push(keys::range_id_span(note.descriptor.id()));
        } else if starts_over {
            wipes = snapshot::spans(&note.descriptor);
            // The old replica may cover keys that the snapshot does not, if it missed a split.
            if !note.old_start.is_empty() {
                wipes.extend(keyed_spans(&note.old_start, &note.old_end));
            }
            wipes.extend(note.superseded.iter().flat_map(snapshot::spans));
        }
        let next_part = if note.is_done { note.parts } else { note.moved };
        Install { note, wipes, next_part }
    }

    /// Returns true if the installation may write or delete keys of `other`.
    pub(crate) fn touches(&self, other: &RangeDescriptor) -> bool {
        let InstallNote { descriptor, old_start, old_end, superseded, .. } = &self.note;
        *old_start < other.end && other.start < *old_end
            || superseded.iter().chain([descriptor]).any(|own| own.overlaps(other))
    }

    /// Runs one batch. Returns false when finished.
    pub(crate) fn chunk(&mut self, engine: &dyn Engine) -> Result<bool, EngineError> {
        let range = self.note.descriptor.id();
        if let Some(span) = self.wipes.last_mut() {
            if !wipe(engine, span)? {
                self.wipes.pop();
            }
            return Ok(true);
        }
        if self.next_part < self.note.parts {
            engine.apply(self.next_parts(engine)?)?;
            return Ok(true);
        }
        // Mark completion before deleting the parts, since an unfinished installation needs all of
        // them (STORE-SNAPSHOT-3).
        if !self.note.is_done {
            self.note.is_done = true;
            let mut batch = EngineBatch::default();
            self.note.save(&mut batch);
            engine.apply(batch)?;
            return Ok(true);
        }
        let mut batch = EngineBatch::default();
        delete_parts(range, self.note.moved..self.note.parts, &mut batch);
        engine.apply(batch).map(|()| false)
    }

    /// Reads staged parts into one batch, up to and including the first that is not full.
    fn next_parts(&mut self, engine: &dyn Engine) -> Result<EngineBatch, EngineError> {
        let range = self.note.descriptor.id();
        let mut batch = EngineBatch::default();
        let mut bytes = 0;
        batch.mark_bulk_load();
        while self.next_part < self.note.parts && bytes < INGESTED_BYTES {
            let key = part_key(range, self.next_part);
            let mut part = None;
            engine.read_through(&mut |view| view.get(&key).map(|found| part = found))?;
            let len = part.as_ref().map_or(0, Bytes::len);
            let entries = part.and_then(snapshot::entries).ok_or_else(|| {
                EngineError::Corrupt(format!("part {} of {range} is gone", self.next_part))
            })?;
            entries.into_iter().for_each(|(key, value)| batch.put(key, value));
            self.next_part += 1;
            bytes += len;
            if len < snapshot::PART_BYTES_MAX {
                break;
            }
        }
        delete_parts(range, self.note.moved..self.next_part, &mut batch);
        self.note.moved = self.next_part;
        self.note.save(&mut batch);
        Ok(batch)
    }

    /// Does all that is left.
    pub(crate) fn finish(&mut self, engine: &dyn Engine) -> Result<(), EngineError> {
        while self.chunk(engine)? {}
        Ok(())
    }
}
