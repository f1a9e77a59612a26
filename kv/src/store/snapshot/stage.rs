//! Validates incoming snapshot parts and stages them apart from live data.

use std::time::Duration;

use crate::engine::{Engine, EngineBatch, EngineError};
use crate::ids::{RangeId, ReplicaId, StoreId};
use crate::range::snapshot;
use crate::range::state::RangeState;
use crate::rpc::{SnapshotHead, SnapshotPart};
use crate::store::install_note::{InstallNote, part_key, parts_span};
use crate::store::shared::{Answer, LostSpans, Staged};
use crate::store::snapshot::install::wipe_all;

/// Silence after which a stream can lose the staging slot. A new stream for the same range takes it
/// immediately.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(10);

/// An incoming part and its response channel.
pub struct Stage {
    /// The part.
    pub part: SnapshotPart,
    /// Receives the result of staging it, or of the installation after the last part.
    pub answer: Answer,
}

/// A snapshot that is being staged or awaits installation.
pub(crate) struct Staging {
    snapshot: u64,
    range: RangeId,
    head: SnapshotHead,
    replica: ReplicaId,
    next: u32,
    last_part_at: Duration,
    is_whole: bool,
}

impl Staging {
    /// Admits a stream unless it is stale or overlaps a replica (S5 and S6). `other` holds the
    /// staging slot.
    pub(crate) fn begin<'s>(
        part: &SnapshotPart,
        store: StoreId,
        other: Option<&Staging>,
        states: impl Iterator<Item = &'s RangeState>,
        lost: &LostSpans,
        now: Duration,
    ) -> Result<Staging, String> {
        let range = RangeId(part.range_id);
        let head = part.head.clone().ok_or("missing snapshot header")?;
        let is_taken = |other: &Staging| {
            // A fully staged snapshot keeps the slot, because its installation still needs the
            // parts.
            other.is_whole
                || other.range != range && now.saturating_sub(other.last_part_at) < SILENCE_MAX
        };
        if other.is_some_and(is_taken) {
            return Err("another snapshot is being received".into());
        }
        let member = head.descriptor.replica_on(store).map(|member| member.replica_id);
        if head.descriptor.id() != range
            || part.store_id != store.0
            || member != Some(part.replica_id)
        {
            return Err("the snapshot is not for a replica of this store".into());
        }
        check(&head, ReplicaId(part.replica_id), states, lost)?;
        Ok(Staging {
            snapshot: part.snapshot,
            range,
            head,
            replica: ReplicaId(part.replica_id),
            next: 0,
            last_part_at: now,
            is_whole: false,
        })
    }

    /// Returns whether the part is the next one of this snapshot.
    pub(crate) fn continues(&self, part: &SnapshotPart) -> bool {
        part.snapshot == self.snapshot
            && part.range_id == self.range.0
            && part.number == self.next
            && !self.is_whole
    }

    /// Returns true for a retransmission of the last accepted part (S9).
    pub(crate) fn has(&self, part: &SnapshotPart) -> bool {
        part.snapshot == self.snapshot
            && part.range_id == self.range.0
            && part.number + 1 == self.next
            && !self.is_whole
    }

    /// Stages and acknowledges a part. The last part's response waits for installation.
    pub(crate) fn take(
        &mut self,
        engine: &dyn Engine,
        stage: Stage,
        now: Duration,
    ) -> Result<Option<Staged>, EngineError> {
        let Stage { part, answer } = stage;
        self.last_part_at = now;
        if crc32fast::hash(&part.entries) != part.checksum
            || snapshot::entries(part.entries.clone()).is_none()
        {
            let _ = answer.send(Err("corrupt snapshot part".into()));
            return Ok(None);
        }
        // An earlier, broken stream may have left more parts than this one will overwrite.
        if part.number == 0 {
            wipe_all(engine, parts_span(self.range))?;
        }
        let mut batch = EngineBatch::default();
        batch.put(part_key(self.range, part.number), part.entries);
        engine.apply(batch)?;
        self.next += 1;
        if !part.is_last {
            // A sender that stopped waiting starts over.
            let _ = answer.send(Ok(()));
            return Ok(None);
        }
        self.is_whole = true;
        let note = InstallNote {
            descriptor: self.head.descriptor.clone(),
            index: self.head.index,
            term: self.head.term,
            parts: self.next,
            ..InstallNote::default()
        };
        let (range, replica, from) = (self.range, self.replica, ReplicaId(self.head.from));
        Ok(Some(Staged { range, replica, from, note, answer }))
    }
}

/// Rejects a snapshot that overlaps another replica (S6) or is not newer than its target. A
/// damaged target also takes one at its own index.
pub(crate) fn check<'s>(
    head: &SnapshotHead,
    replica: ReplicaId,
    mut states: impl Iterator<Item = &'s RangeState>,
    lost: &LostSpans,
) -> Result<(), String> {
    let obstacle = states.find_map(|state| {
        let other = &state.descriptor;
        if other.id() == head.descriptor.id() {
            let is_other = other.node_of(replica).is_none();
            let first_useful = state.applied.index + u64::from(!lost.affects(other));
            return (is_other || head.index < first_useful)
                .then(|| format!("{} has applied {}", other.id(), state.applied.index));
        }
        other.overlaps(&head.descriptor).then(|| format!("snapshot overlaps {}", other.id()))
    });
    obstacle.map_or(Ok(()), Err)
}
