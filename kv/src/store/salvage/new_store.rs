//! Writes the only store of a recovered cluster.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::Survey;
use crate::clock::Timestamp;
use crate::engine::{Engine, EngineBatch, EngineError};
use crate::ids::NodeId;
use crate::keys::{self, Space};
use crate::range::batch::WriteBatch;
use crate::range::bootstrap::{self, FIRST_ALLOCATED_ID, StoreIdent};
use crate::range::descriptor::RangeDescriptor;
use crate::range::state::RangeState;
use crate::store::clock_bound;

/// A store with one range for each piece or missing span. Its log starts empty.
pub struct NewStore<'a> {
    engine: &'a dyn Engine,
    ident: StoreIdent,
    /// By start key.
    ranges: BTreeMap<Bytes, RangeState>,
}

impl<'a> NewStore<'a> {
    /// Lays out the ranges. `engine` must be empty.
    pub fn new(engine: &'a dyn Engine, ident: StoreIdent, survey: &Survey) -> Self {
        let initial = bootstrap::initial_ranges(&[NodeId(ident.node_id)]);
        let meta = &initial[0];
        let pieces = survey.pieces.iter().map(|p| (&p.span, p.kept_until_ms, p.gc_threshold));
        let missing = survey.missing.iter().map(|span| (span, 0, Timestamp::ZERO));
        let mut ranges = BTreeMap::new();
        let mut directory = vec![meta.clone()];
        let mut next_id = FIRST_ALLOCATED_ID;
        for (span, kept_until_ms, gc_threshold) in pieces.chain(missing) {
            let start = span.start.clone();
            let end = span.end.clone();
            let fixed = initial.iter().find(|range| range.start == start);
            let range_id = fixed.map_or(next_id, |range| range.range_id);
            next_id += u64::from(fixed.is_none());
            let range = RangeDescriptor { range_id, start, end, kept_until_ms, ..meta.clone() };
            directory.push(range.clone());
            ranges.insert(span.start.clone(), RangeState::initial(range, None, gc_threshold));
        }
        let state = RangeState::initial(meta.clone(), None, Timestamp::ZERO);
        ranges.insert(meta.start.clone(), state.with_directory(next_id, &directory));
        NewStore { engine, ident, ranges }
    }

    /// Adds new entries to the piece that begins at `start`.
    pub fn insert(&mut self, start: &Bytes, entries: WriteBatch) -> Result<(), EngineError> {
        let range = self.ranges.get_mut(start).expect("every piece has a range");
        range.applied.size += entries.growth();
        let mut batch = EngineBatch::default();
        for op in entries.ops {
            let space = Space::keyed_from(op.space).expect("a write batch has keyed spaces");
            let value = op.value.expect("a new store has nothing to delete");
            batch.put(keys::engine_key(space, &op.key, &op.suffix), value);
        }
        self.engine.apply(batch)
    }

    /// Makes the store durable. The identity comes last, so a partial store cannot start.
    ///
    /// `newest` is the highest timestamp in the data. The node serves only above it and above
    /// `served`, even if its clock is behind the old cluster's.
    pub async fn finish(self, newest: Timestamp, served: Timestamp) -> Result<(), EngineError> {
        let mut batch = EngineBatch::default();
        for mut range in self.ranges.into_values() {
            range.applied.closed_ts = newest.raw().max(range.applied.gc_threshold);
            range.save(&mut batch);
        }
        clock_bound::write(&mut batch, served.max(newest.next()));
        self.engine.apply(batch)?;
        bootstrap::join(self.engine, &self.ident).await
    }
}
