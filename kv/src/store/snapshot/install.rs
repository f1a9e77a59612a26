//! The receiver's side, second half: what is staged takes the place of what the replica had, in portions. By S3.

use std::ops::Range;

use bytes::Bytes;

use crate::engine::{Engine, EngineBatch, EngineError};
use crate::ids::RangeId;
use crate::keys;
use crate::range::snapshot::{self, keyed_spans};
use crate::store::gone;
use crate::store::install_note::{InstallNote, PART, note_key, part_key, parts_span};

/// Entries that are removed by one batch.
const WIPED_MAX: usize = 1_000;

/// Forgets that a snapshot was installed: the log knows.
pub(crate) fn forget(engine: &dyn Engine, range: RangeId) -> Result<(), EngineError> {
    let mut batch = EngineBatch::default();
    batch.delete(note_key(range));
    engine.apply(batch)
}

/// Forgets what is staged of snapshots that are not being installed: after a restart their senders are gone.
pub(crate) fn forget_staged(engine: &dyn Engine) -> Result<(), EngineError> {
    wipe_all(engine, keys::store_key(PART)..keys::store_key(&[PART[0] + 1]))
}

/// Removes all entries of an engine span, however many.
pub(crate) fn wipe_all(engine: &dyn Engine, mut span: Range<Bytes>) -> Result<(), EngineError> {
    while wipe(engine, &mut span)? {}
    Ok(())
}

/// Removes the first entries of an engine span, and these from it. True iff there may be more.
pub(crate) fn wipe(engine: &dyn Engine, span: &mut Range<Bytes>) -> Result<bool, EngineError> {
    let view = engine.snapshot();
    let mut batch = EngineBatch::default();
    let mut last = None;
    for entry in view.scan(span.clone()).take(WIPED_MAX) {
        let (key, _) = entry?;
        last = Some(key.clone());
        batch.delete(key);
    }
    let is_full = batch.ops().len() == WIPED_MAX;
    drop(view);
    engine.apply(batch)?;
    if let Some(last) = last {
        span.start = keys::successor(&last);
    }
    Ok(is_full)
}

/// An installation under way.
pub(crate) struct Install {
    pub(crate) note: InstallNote,
    /// What is to be wiped, the next last.
    wipes: Vec<Range<Bytes>>,
    next_part: u32,
}

impl Install {
    /// Begins, or begins again, by the note.
    pub(crate) fn begin(engine: &dyn Engine, note: InstallNote) -> Result<Install, EngineError> {
        let mut batch = EngineBatch::default();
        note.save(&mut batch);
        for old in &note.superseded {
            gone::note(old, &mut batch);
        }
        engine.apply(batch)?;
        Ok(Install::resume(note))
    }

    /// Carries on with what a note says.
    pub(crate) fn resume(note: InstallNote) -> Install {
        let mut wipes = Vec::new();
        if !note.is_done {
            wipes = snapshot::spans(&note.descriptor);
            if !note.old_start.is_empty() {
                wipes.extend(keyed_spans(&note.old_start, &note.old_end));
            }
            wipes.extend(note.superseded.iter().flat_map(snapshot::spans));
        }
        let next_part = if note.is_done { note.parts } else { 0 };
        Install { note, wipes, next_part }
    }

    /// Does one portion. False: it was the last.
    pub(crate) fn portion(&mut self, engine: &dyn Engine) -> Result<bool, EngineError> {
        let range = self.note.descriptor.id();
        if let Some(span) = self.wipes.last_mut() {
            if !wipe(engine, span)? {
                self.wipes.pop();
            }
            return Ok(true);
        }
        if self.next_part < self.note.parts {
            let part = engine.snapshot().get(&part_key(range, self.next_part))?;
            let entries = part.and_then(snapshot::entries).ok_or_else(|| {
                EngineError::Corrupt(format!("part {} of {range} is gone", self.next_part))
            })?;
            let mut batch = EngineBatch::default();
            for (key, value) in entries {
                batch.put(key, value);
            }
            engine.apply(batch)?;
            self.next_part += 1;
            return Ok(true);
        }
        if !self.note.is_done {
            self.note.is_done = true;
            let mut batch = EngineBatch::default();
            self.note.save(&mut batch);
            engine.apply(batch)?;
            return Ok(true);
        }
        wipe(engine, &mut parts_span(range))
    }

    /// Does all that is left.
    pub(crate) fn finish(&mut self, engine: &dyn Engine) -> Result<(), EngineError> {
        while self.portion(engine)? {}
        Ok(())
    }
}
