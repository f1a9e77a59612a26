//! Writes a new replica's entries under their own keys while they arrive (STORE-SNAPSHOT-13).

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};

use crate::engine::{Engine, EngineBatch, EngineError};
use crate::keys::{self, Space};
use crate::range::descriptor::RangeDescriptor;
use crate::range::snapshot::{self, keyed_spans};
use crate::store::install_note::{InstallNote, part_key};
use crate::store::snapshot::install::wipe_all;

/// The progress of one stream.
pub(super) struct InPlace {
    descriptor: RangeDescriptor,
    /// The next part to write, and the entries of those that have overtaken it.
    next: u32,
    ahead: BTreeMap<u32, Vec<(Bytes, Bytes)>>,
    /// The engine keys before this one are written.
    reached: Bytes,
    /// The entries under the range's ID. They make it a replica, so they become its only staged part.
    state: BytesMut,
}

impl InPlace {
    pub(super) fn begin(engine: &dyn Engine, range: &RangeDescriptor) -> Result<Self, EngineError> {
        let note = InstallNote { descriptor: range.clone(), ..InstallNote::default() };
        let mut batch = EngineBatch::default();
        note.save_arriving(&mut batch);
        engine.apply(batch)?;
        let (ahead, reached, state) = Default::default();
        Ok(InPlace { descriptor: note.descriptor, next: 0, ahead, reached, state })
    }

    /// Takes a part, and writes those that now follow without a gap.
    pub(super) fn take(
        &mut self,
        engine: &dyn Engine,
        number: u32,
        entries: Vec<(Bytes, Bytes)>,
    ) -> Result<(), EngineError> {
        self.ahead.insert(number, entries);
        while let Some(entries) = self.ahead.remove(&self.next) {
            self.next += 1;
            if let Some((last, _)) = entries.last() {
                self.advance(engine, keys::successor(last))?;
            }
            let mut batch = EngineBatch::default();
            for (key, value) in entries {
                match key.starts_with(&[Space::RangeId as u8]) {
                    true => snapshot::put(&mut self.state, &key, &value),
                    false => batch.put(key, value),
                }
            }
            engine.load(batch, false)?;
        }
        Ok(())
    }

    /// Ends the load, and stages the range's state.
    pub(super) fn finish(&mut self, engine: &dyn Engine) -> Result<(), EngineError> {
        self.advance(engine, Bytes::from_static(&[u8::MAX]))?;
        engine.load(EngineBatch::default(), true)?;
        let mut batch = EngineBatch::default();
        batch.put(part_key(self.descriptor.id(), 0), self.state.split().freeze());
        engine.apply(batch)
    }

    /// Empties the range's spans up to `end`. A discarded block can revive an earlier replica's keys.
    fn advance(&mut self, engine: &dyn Engine, end: Bytes) -> Result<(), EngineError> {
        for span in keyed_spans(&self.descriptor.start, &self.descriptor.end) {
            let part = span.start.max(self.reached.clone())..span.end.min(end.clone());
            if !part.is_empty() {
                wipe_all(engine, part)?;
            }
        }
        self.reached = end;
        Ok(())
    }
}
