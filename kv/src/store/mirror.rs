//! A copy in memory of the store's and the ranges' own records.
//!
//! No peer can supply the former, and a replica cannot ask for a snapshot without the latter. A
//! running store therefore writes both again when it discards a block that held some.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use smallvec::SmallVec;

use crate::engine::{EngineBatch, EngineError, EngineOp, EngineSnapshot};
use crate::keys::Space;
use crate::store::damage::{metadata, metadata_lost};
use crate::store::install_note::PART;
use crate::store::shared::SpanSet;

/// The records by engine key. Staged snapshot parts are large, so they have only a checksum.
#[derive(Default)]
pub(super) struct Mirror(BTreeMap<Box<[u8]>, Box<[u8]>>);

/// Most batches change only one range's applied state.
type Changes = SmallVec<[EngineOp; 2]>;

fn is_part(key: &[u8]) -> bool {
    key.strip_prefix(&[Space::Store as u8]).is_some_and(|name| name.starts_with(PART))
}

fn mirrored(key: &[u8], value: &[u8]) -> Box<[u8]> {
    if is_part(key) { crc32fast::hash(value).to_be_bytes().into() } else { value.into() }
}

impl Mirror {
    pub(super) fn load(view: &dyn EngineSnapshot) -> Result<Mirror, EngineError> {
        let mut records = BTreeMap::new();
        for span in metadata() {
            view.visit(span, false, &mut |key, value| {
                records.insert(key.into(), mirrored(key, value));
                Ok(ControlFlow::Continue(()))
            })?;
        }
        Ok(Mirror(records))
    }

    /// Returns the operations of a batch that [`Mirror::apply`] needs.
    pub(super) fn changes(batch: &EngineBatch) -> Changes {
        let is_mirrored = |op: &&EngineOp| op.key().first() < Some(&(Space::RangeLocal as u8));
        batch.ops().iter().filter(is_mirrored).cloned().collect()
    }

    pub(super) fn apply(&mut self, changes: Changes) {
        for op in changes {
            match op {
                EngineOp::Put(key, value) => match self.0.get_mut(&key[..]) {
                    Some(known) if known.len() == value.len() && !is_part(&key) => {
                        known.copy_from_slice(&value);
                    }
                    Some(known) => *known = mirrored(&key, &value),
                    None => drop(self.0.insert(key[..].into(), mirrored(&key, &value))),
                },
                EngineOp::Delete(key) => drop(self.0.remove(&key[..])),
            }
        }
    }

    /// Returns the batch that makes the records in the `lost` spans of `view` equal to the copy.
    /// Fails if a staged part is among those lost.
    pub(super) fn restore(
        &self,
        view: &dyn EngineSnapshot,
        lost: &SpanSet,
    ) -> Result<EngineBatch, EngineError> {
        let mut batch = EngineBatch::default();
        for span in metadata().iter().flat_map(|all| lost.overlapping(&all.start, &all.end)) {
            view.visit(span.clone(), false, &mut |key, _| {
                if !self.0.contains_key(key) {
                    batch.delete(Bytes::copy_from_slice(key));
                }
                Ok(ControlFlow::Continue(()))
            })?;
            let keys = Box::<[u8]>::from(&span.start[..])..Box::from(&span.end[..]);
            for (key, value) in self.0.range(keys) {
                if !is_part(key) {
                    batch.put(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
                } else if view.get(key)?.is_none_or(|part| mirrored(key, &part) != *value) {
                    return Err(metadata_lost());
                }
            }
        }
        Ok(batch)
    }
}
