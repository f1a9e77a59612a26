//! How a replica ends that was removed from its range.
//!
//! ```text
//!  hears of no leader, or has ─▶ asks whoever ─▶ "not a member" ─▶ log: forgotten, ─▶ keys go, in ─▶ the range's
//!  applied that it is no member   has the lease                     but for the next     portions        state goes
//!                                     └ no answer: it stays         id that may come
//! ```
//!
//! - R1. A replica ends on proof alone: whoever has a good lease on its range has applied a descriptor that is no older than the
//!   replica's own, and in which its store has no replica, or another one. That nobody answers proves nothing: it may be one of the
//!   last that has what was acknowledged.
//! - R2. The log forgets the replica first, and keeps the lowest id that may live here (U2 of `core::uninitialised`), which is
//!   above the replica's: that is what says, after a crash too, that what is left of it in the engine goes.
//! - R3. The keys go in portions, and the range's descriptor goes last: until then it says which keys they are.
//! - R4. Until all is gone no snapshot takes the place: S6 of `store::snapshot` counts what is left as a replica.
//! - R5. The log keeps a replica until the engine is durable with its splits. After a crash their right sides would else have logs, no
//!   states, and nobody to make these: they would be silent for ever (U6 of `core::uninitialised`).
//!
//! What a split has made that was applied late, when its replica had been removed (U3 of `core::uninitialised`), is below what the
//! log keeps: it goes without a question.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

use crate::engine::{Engine, EngineError};
use crate::ids::{RangeId, StoreId};
use crate::keys;
use crate::range::descriptor::RangeDescriptor;
use crate::range::snapshot::keyed_spans;
use crate::range::state::RangeState;
use crate::store::snapshot::install::wipe;

/// Names under a range's id from here on can go before the others: those say what the range is.
const BEHIND_DESCRIPTOR: &[u8] = b"e";

/// What is left of replicas that were removed.
#[derive(Default)]
pub(crate) struct Remains {
    by_range: BTreeMap<RangeId, Remainder>,
}

struct Remainder {
    state: RangeState,
    /// What is to be wiped, the next last.
    wipes: Vec<Range<Bytes>>,
}

/// True iff what the engine has of a range belongs to a replica that was removed, by the lowest id that may live here. By R2.
pub(crate) fn is_removed(descriptor: &RangeDescriptor, store: StoreId, floor: u64) -> bool {
    descriptor.heir_on(store).0 <= floor
}

impl Remains {
    /// The replica with this state is no more.
    pub(crate) fn add(&mut self, state: RangeState) {
        let range = state.descriptor.id();
        let all = keys::range_id_span(range);
        let behind = keys::range_id_key(range, BEHIND_DESCRIPTOR)..all.end.clone();
        let mut wipes = vec![all, behind];
        wipes.extend(keyed_spans(&state.descriptor.start, &state.descriptor.end));
        self.by_range.insert(range, Remainder { state, wipes });
    }

    /// What was there, for whoever wants the place.
    pub(crate) fn states(&self) -> impl Iterator<Item = &RangeState> {
        self.by_range.values().map(|remainder| &remainder.state)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_range.is_empty()
    }

    /// Removes a portion.
    pub(crate) fn portion(&mut self, engine: &dyn Engine) -> Result<(), EngineError> {
        let Some(mut first) = self.by_range.first_entry() else { return Ok(()) };
        if let Some(span) = first.get_mut().wipes.last_mut() {
            if !wipe(engine, span)? {
                first.get_mut().wipes.pop();
            }
            return Ok(());
        }
        tracing::info!(range = %first.key(), "nothing is left of a replica that was removed");
        first.remove();
        Ok(())
    }
}
