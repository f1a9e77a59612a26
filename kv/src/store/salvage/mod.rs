//! Finds the newest surviving state of every key in the stores of a stopped cluster.
//!
//! Recovery from a lost majority starts here; see `docs/internals/recovery.md`. The stores are
//! modified, so callers pass copies.
//!
//! - STORE-SALVAGE-1. A replica's state is a prefix of the history of each of its keys. Splits and
//!   merges raise the generation, so generation and applied index order all states of one key.
//! - STORE-SALVAGE-2. A [`Piece`] holds every command with a write timestamp at or below its
//!   `closed`.
//! - STORE-SALVAGE-3. A log entry is applied only if it is known to be committed, or if the
//!   survivors could elect a leader that commits it.
//! - STORE-SALVAGE-4. A piece is *complete* if the survivors include a quorum of its range. It then
//!   holds every command that was ever committed.
//! - STORE-SALVAGE-5. A piece comes from a replica that has lost none of its keys. Only if there
//!   is none, and the operator asks for it, a *damaged* piece has whatever is still readable.

mod new_store;
mod replay;
mod survivor;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::api::RangeSnapshot;
use crate::clock::Timestamp;
use crate::engine::EngineSnapshot;
use crate::ids::{NodeId, RangeId};
use crate::mutant::Mutant;
use crate::range::bootstrap::{DATA_PREFIX, KEYSPACE_END, SYSTEM_PREFIX};
use crate::range::state::RangeState;
use crate::store::open::OpenError;

pub use new_store::NewStore;
pub use survivor::Survivor;

/// A span whose newest surviving state is in one replica.
pub struct Piece {
    /// The keys.
    pub span: Range<Bytes>,
    /// The replica's range.
    pub range: RangeId,
    /// The replica's node.
    pub node: NodeId,
    /// The bound of STORE-SALVAGE-2, or [`Timestamp::MAX`] if the piece is complete.
    pub closed: Timestamp,
    /// The state before this time may have been collected.
    pub gc_threshold: Timestamp,
    /// It may lack entries, and have ones that were deleted or replaced (STORE-SALVAGE-5).
    pub is_damaged: bool,
    /// How long the split at the span's start is kept.
    kept_until_ms: u64,
    /// The replica's entries.
    pub data: RangeSnapshot,
}

impl Piece {
    /// Whether the piece holds every committed command (STORE-SALVAGE-4).
    pub fn is_complete(&self) -> bool {
        self.closed == Timestamp::MAX
    }
}

/// The surviving state of all keys outside the meta range, which recovery rebuilds.
#[derive(Default)]
pub struct Survey {
    /// Ascending and disjoint.
    pub pieces: Vec<Piece>,
    /// The spans without a surviving replica.
    pub missing: Vec<Range<Bytes>>,
    /// The number of log entries that were applied.
    pub replayed_entries: u64,
}

struct Candidate<'a> {
    store: &'a Survivor,
    view: &'a Arc<dyn EngineSnapshot>,
    state: &'a RangeState,
}

impl Survey {
    /// Replays the logs of different stores of one cluster, and chooses a replica for each key.
    pub fn take(
        stores: &mut [Survivor],
        mutation: &impl Fn(Mutant) -> bool,
    ) -> Result<Survey, OpenError> {
        survivor::mark_outdated(stores);
        let replayed_entries = replay::replay_all(stores, mutation)?;
        let views: Vec<_> = stores.iter().map(|store| store.engine.snapshot()).collect();
        let mut candidates = Vec::new();
        for (store, view) in stores.iter().zip(&views) {
            candidates.extend(store.replicas.values().map(|state| Candidate {
                store,
                view,
                state,
            }));
        }
        candidates.retain(|one| one.state.directory().is_none());
        let fixed: [&'static [u8]; 3] = [&[SYSTEM_PREFIX], &[DATA_PREFIX], KEYSPACE_END];
        let mut bounds = BTreeSet::from(fixed.map(Bytes::from_static));
        for Candidate { state, .. } in &candidates {
            bounds.extend([state.descriptor.start.clone(), state.descriptor.end.clone()]);
        }
        let lost = stores.iter().flat_map(|store| store.lost.keys.spans());
        let lost = lost.flat_map(|span| [span.start.clone(), span.end.clone()]);
        bounds.extend(lost.filter(|key| key[..] > [SYSTEM_PREFIX][..]));
        candidates.sort_by_key(|one| one.state.descriptor.start.clone());
        let mut candidates = candidates.into_iter().peekable();
        let mut survey = Survey { replayed_entries, ..Survey::default() };
        let mut covering: Vec<Candidate<'_>> = Vec::new();
        for (start, end) in bounds.iter().zip(bounds.iter().skip(1)) {
            covering.retain(|one| one.state.descriptor.end > *start);
            while let Some(one) = candidates.next_if(|one| one.state.descriptor.start == *start) {
                covering.push(one);
            }
            let is_readable =
                |one: &&Candidate<'_>| one.store.lost.keys.overlapping(start, end).is_empty();
            let readable: Vec<_> = covering.iter().filter(is_readable).collect();
            let span = || start.clone()..end.clone();
            let damaged = || {
                let all: Vec<_> = covering.iter().filter(|one| one.store.offers_damaged).collect();
                choose(span(), &all, mutation).map(|piece| Piece { is_damaged: true, ..piece })
            };
            match choose(span(), &readable, mutation).or_else(damaged) {
                Some(piece) => survey.pieces.push(piece),
                None => survey.missing.push(span()),
            }
        }
        Ok(survey)
    }

    /// Returns the piece that has `key`.
    pub fn piece_of(&self, key: &Bytes) -> Option<&Piece> {
        let at = self.pieces.partition_point(|piece| piece.span.end <= *key);
        self.pieces.get(at).filter(|piece| piece.span.start <= *key)
    }
}

/// Chooses the newest replica of a span. It has all the writes of the others (STORE-SALVAGE-1), so
/// their closed timestamps hold for it too.
fn choose(
    span: Range<Bytes>,
    covering: &[&Candidate<'_>],
    mutation: &impl Fn(Mutant) -> bool,
) -> Option<Piece> {
    let is_complete = |one: &Candidate<'_>| one.store.complete.contains(&one.state.descriptor.id());
    let newest = covering.iter().max_by_key(|one| {
        let is_ignored = mutation(Mutant::SalvageIgnoresGeneration);
        let generation = if is_ignored { 0 } else { one.state.descriptor.generation };
        (generation, one.state.applied.index, is_complete(one))
    })?;
    let closed = covering.iter().map(|one| one.store.closed(one.state)).max()?;
    let RangeState { descriptor, applied, .. } = newest.state;
    let data = RangeSnapshot::new(newest.view.clone(), span.start.clone(), span.end.clone());
    Some(Piece {
        range: descriptor.id(),
        node: newest.store.node(),
        closed: if is_complete(newest) { Timestamp::MAX } else { closed },
        gc_threshold: Timestamp::from_raw(applied.gc_threshold),
        is_damaged: false,
        kept_until_ms: if descriptor.start == span.start { descriptor.kept_until_ms } else { 0 },
        data: data.with_spans(newest.state.spans().clone()),
        span,
    })
}
