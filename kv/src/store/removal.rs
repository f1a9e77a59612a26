//! Destroys replicas that were removed from their range.
//!
//! ```text
//!  no leader, or  ─▶ ask the ─▶ not a member ─▶ delete log, keep ─▶ delete ─▶ delete
//!  removal applied   leaseholder                the ID floor        keys      range state
//!                      └ no response: keep the replica
//! ```
//!
//! - REMOVAL-1. Removal requires proof: a valid leaseholder has applied a descriptor, at least as
//!   new as the replica's, that omits the replica. Silence proves nothing, since the replica may
//!   hold one of the last copies of acknowledged writes.
//! - REMOVAL-2. The log is deleted first, leaving a replica ID floor above the replica's ID
//!   (UNINITIALISED-2). This marks the engine data for deletion, even after a crash.
//! - REMOVAL-3. Keys are deleted in batches. The descriptor identifies them, so it is deleted last.
//! - REMOVAL-4. Remaining data blocks overlapping snapshots (STORE-SNAPSHOT-6).
//! - REMOVAL-5. The log stays until the replica's splits are durable in the engine. Otherwise a
//!   crash could leave right ranges with logs but no state and no split to replay, stuck forever
//!   (UNINITIALISED-6).
//!
//! An already removed replica created by a late split (UNINITIALISED-3) is below the floor, and is
//! deleted without asking the leaseholder.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

use crate::clock::Timestamp;
use crate::engine::{Engine, EngineError};
use crate::ids::{RangeId, StoreId};
use crate::keys;
use crate::range::descriptor::RangeDescriptor;
use crate::range::snapshot::keyed_spans;
use crate::range::state::RangeState;
use crate::store::install_note::arriving_key;
use crate::store::snapshot::install::wipe;

/// Range-ID keys from this suffix on are deleted first. Earlier ones describe the range.
const BEHIND_DESCRIPTOR: &[u8] = b"e";

/// Removed replicas whose data awaits deletion.
#[derive(Default)]
pub(crate) struct PendingRemovals {
    by_range: BTreeMap<RangeId, PendingRemoval>,
}

struct PendingRemoval {
    state: RangeState,
    /// Stack of spans to delete.
    wipes: Vec<Range<Bytes>>,
}

/// Returns true if the replica ID floor marks this descriptor's local replica as removed
/// (REMOVAL-2).
pub(crate) fn is_removed(descriptor: &RangeDescriptor, store: StoreId, floor: u64) -> bool {
    descriptor.heir_on(store).0 <= floor
}

impl PendingRemovals {
    /// Queues a replica's data for deletion.
    pub(crate) fn add(&mut self, state: RangeState) {
        let range = state.descriptor.id();
        let all = keys::range_id_span(range);
        let behind = keys::range_id_key(range, BEHIND_DESCRIPTOR)..all.end.clone();
        let mut wipes = vec![all, behind];
        wipes.extend(keyed_spans(&state.descriptor.start, &state.descriptor.end));
        self.by_range.insert(range, PendingRemoval { state, wipes });
    }

    /// Queues the entries that a broken stream has written in place (STORE-SNAPSHOT-13).
    pub(crate) fn add_arrived(&mut self, mut descriptor: RangeDescriptor) {
        let range = descriptor.id();
        let record = arriving_key(descriptor.id());
        let record = std::iter::once(record.clone()..keys::successor(&record));
        let wipes = record.chain(keyed_spans(&descriptor.start, &descriptor.end)).collect();
        // Without members, it also blocks the next snapshot for the same replica.
        descriptor.replicas.clear();
        let state = RangeState::initial(descriptor, None, Timestamp::ZERO);
        self.by_range.insert(range, PendingRemoval { state, wipes });
    }

    /// Returns the states awaiting deletion, for overlap checks.
    pub(crate) fn states(&self) -> impl Iterator<Item = &RangeState> {
        self.by_range.values().map(|remainder| &remainder.state)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_range.is_empty()
    }

    /// Deletes one batch of keys.
    pub(crate) fn chunk(&mut self, engine: &dyn Engine) -> Result<(), EngineError> {
        let Some(mut first) = self.by_range.first_entry() else { return Ok(()) };
        if let Some(span) = first.get_mut().wipes.last_mut() {
            if !wipe(engine, span)? {
                first.get_mut().wipes.pop();
            }
            return Ok(());
        }
        tracing::info!(range = %first.key(), "deleted data of removed replica");
        first.remove();
        Ok(())
    }
}
