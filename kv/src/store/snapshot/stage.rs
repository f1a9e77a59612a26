//! Validates incoming snapshot parts and stages them apart from live data.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::engine::{Engine, EngineBatch, EngineError};
use crate::ids::{RangeId, ReplicaId, StoreId};
use crate::range::snapshot;
use crate::range::state::RangeState;
use crate::rpc::{SnapshotHead, SnapshotPart};
use crate::store::install_note::{InstallNote, delete_parts, part_key};
use crate::store::shared::{Answer, LostSpans, Staged};
use crate::store::snapshot::in_place::InPlace;
use crate::store::snapshot::install::INGESTED_BYTES;

/// Silence after which a stream can lose the staging slot. A new stream for the same range takes it
/// immediately.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Parts in flight.
pub(crate) const WINDOW: usize = 16;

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
    pub(crate) head: SnapshotHead,
    replica: ReplicaId,
    /// The first missing part, and the later ones that have overtaken it.
    next: u32,
    ahead: BTreeSet<u32>,
    /// Parts that await a batch large enough to become a table file, and their bytes.
    unwritten: (EngineBatch, usize),
    /// With the store's count of losses before the first write.
    in_place: Option<(InPlace, u64)>,
    last_part_at: Duration,
    is_whole: bool,
}

impl Staging {
    /// Opens a stream if its first part is addressed to this store.
    pub(crate) fn begin(
        part: &SnapshotPart,
        store: StoreId,
        now: Duration,
    ) -> Result<Staging, String> {
        let range = RangeId(part.range_id);
        let head = part.head.clone().ok_or("missing snapshot header")?;
        let member = head.descriptor.replica_on(store).map(|member| member.replica_id);
        if head.descriptor.id() != range
            || part.store_id != store.0
            || member != Some(part.replica_id)
        {
            return Err("the snapshot is not for a replica of this store".into());
        }
        Ok(Staging {
            snapshot: part.snapshot,
            range,
            head,
            replica: ReplicaId(part.replica_id),
            next: 0,
            ahead: BTreeSet::new(),
            unwritten: Default::default(),
            in_place: None,
            last_part_at: now,
            is_whole: false,
        })
    }

    /// Makes a new stream write in place (STORE-SNAPSHOT-13).
    pub(crate) fn write_in_place(
        &mut self,
        engine: &dyn Engine,
        losses: u64,
    ) -> Result<(), EngineError> {
        self.in_place = Some((InPlace::begin(engine, &self.head.descriptor)?, losses));
        Ok(())
    }

    /// If the stream writes in place, returns the store's count of losses when it began.
    pub(crate) fn in_place_since(&self) -> Option<u64> {
        self.in_place.as_ref().map(|(_, losses)| *losses)
    }

    pub(crate) fn is_large(&self) -> bool {
        self.head.large_bytes > 0
    }

    /// Estimates how much of a large snapshot has arrived.
    pub(crate) fn large_bytes_staged(&self) -> u64 {
        self.head.large_bytes.min(u64::from(self.next) * snapshot::PART_BYTES_MAX as u64)
    }

    /// Returns true if the sender has not completed the stream, and has been silent for `time`.
    pub(crate) fn is_silent(&self, now: Duration, time: Duration) -> bool {
        !self.is_whole && now.saturating_sub(self.last_part_at) >= time
    }

    /// Returns true if both streams need the same slot or the same keys.
    pub(crate) fn competes_with(&self, new: &Staging) -> bool {
        self.is_large() == new.is_large() || self.head.descriptor.overlaps(&new.head.descriptor)
    }

    /// Returns true if a competing stream may replace this one. A fully staged snapshot stays,
    /// because its installation still needs the parts.
    pub(crate) fn yields_to(&self, new: &Staging, now: Duration) -> bool {
        self.is_silent(now, if self.range == new.range { Duration::ZERO } else { SILENCE_MAX })
    }

    /// Returns whether the part is a missing one of this snapshot. The last must follow all others.
    pub(crate) fn continues(&self, part: &SnapshotPart) -> bool {
        let window = if part.is_last { 1 } else { WINDOW as u32 };
        part.snapshot == self.snapshot
            && (self.next..self.next + window).contains(&part.number)
            && !(self.ahead.contains(&part.number) || self.is_whole || part.is_probe)
    }

    /// Returns true for a repeated part (STORE-SNAPSHOT-9), and for a probe of a running
    /// installation (STORE-SNAPSHOT-12).
    pub(crate) fn has(&self, part: &SnapshotPart) -> bool {
        part.snapshot == self.snapshot
            && (part.number < self.next || self.ahead.contains(&part.number))
            && self.is_whole == part.is_probe
    }

    /// Deletes the staged parts.
    pub(crate) fn discard(self, engine: &dyn Engine) -> Result<(), EngineError> {
        if self.in_place.is_some() && !self.is_whole {
            // The removal must see all entries.
            engine.load(EngineBatch::default(), true)?;
        }
        let mut batch = EngineBatch::default();
        delete_parts(
            self.range,
            0..self.ahead.last().map_or(self.next, |last| last + 1),
            &mut batch,
        );
        engine.apply(batch)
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
        let is_intact = crc32fast::hash(&part.entries) == part.checksum;
        let Some(entries) = snapshot::entries(part.entries.clone()).filter(|_| is_intact) else {
            let _ = answer.send(Err("corrupt snapshot part".into()));
            return Ok(None);
        };
        if let Some((in_place, _)) = &mut self.in_place {
            in_place.take(engine, part.number, entries)?;
            if part.is_last {
                in_place.finish(engine)?;
            }
        } else {
            self.unwritten.1 += part.entries.len();
            self.unwritten.0.put(part_key(self.range, part.number), part.entries);
            if part.is_last || self.unwritten.1 >= INGESTED_BYTES {
                let (mut batch, _) = std::mem::take(&mut self.unwritten);
                batch.mark_bulk_load();
                engine.apply(batch)?;
            }
        }
        self.ahead.insert(part.number);
        while self.ahead.remove(&self.next) {
            self.next += 1;
        }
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
            parts: if self.in_place.is_some() { 1 } else { self.next },
            is_in_place: self.in_place.is_some(),
            ..InstallNote::default()
        };
        let range = self.range;
        let replica = self.replica;
        let from = ReplicaId(self.head.from);
        Ok(Some(Staged { range, replica, from, note, answer }))
    }
}

/// Rejects a snapshot that overlaps another replica (STORE-SNAPSHOT-6) or is not newer than its
/// target. A damaged target also takes one at its own index.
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
