//! Stages and installs snapshots between the apply loop's entries ([`crate::store::snapshot`]).

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Applier, subsumed};
use crate::api::RangeEvent;
use crate::engine::EngineError;
use crate::env::Event;
use crate::ids::{RangeId, ReplicaId};
use crate::mutant::Mutant;
use crate::range::state::RangeState;
use crate::rpc::{SnapshotHead, SnapshotPart};
use crate::store::damage;
use crate::store::shared::{Installed, Staged};
use crate::store::snapshot::install::Install;
use crate::store::snapshot::{Stage, Staging, check};

/// The silence after which a stream's parts are deleted, although no other stream needs its slot.
const ABANDONED_AFTER: Duration = Duration::from_secs(90);
/// The longest pause of a large installation while compactions are behind.
const CONGESTION_PAUSE: Duration = Duration::from_secs(1);

impl Applier {
    /// Returns the replicas that a snapshot removes, or why it cannot be installed now.
    fn check_snapshot(
        &self,
        head: &SnapshotHead,
        replica: ReplicaId,
    ) -> Result<Vec<RangeId>, String> {
        // Replicas that the snapshot proves were merged away are no obstacle
        // (STORE-SNAPSHOT-6).
        let old = self.superseded_by(&head.descriptor);
        // A replica has no state during its installation (STORE-SNAPSHOT-11).
        if self
            .installing
            .iter()
            .any(|(other, ..)| !old.is_empty() || other.touches(&head.descriptor))
            && !self.env.mutation(Mutant::InstallationsOverlap)
        {
            return Err("another snapshot is being installed".into());
        }
        let live = self.states.iter().filter(|(range, _)| !old.contains(range));
        // Data that awaits deletion is an obstacle, because the deletion would also remove the
        // snapshot's keys.
        let states = live.map(|(_, state)| state).chain(self.remains.states());
        check(head, replica, states, &self.shared.damage.lost())?;
        Ok(old)
    }

    /// Returns the stream that a first part opens, and the ranges whose streams it replaces.
    fn admit(&self, part: &SnapshotPart, now: Duration) -> Result<(Staging, Vec<RangeId>), String> {
        let new = Staging::begin(part, self.store, now)?;
        let rivals = self.staging.iter().filter(|(_, other)| other.competes_with(&new));
        if rivals.clone().any(|(_, other)| !other.yields_to(&new, now)) {
            return Err("another snapshot is being received".into());
        }
        let replaced = rivals.map(|(range, _)| *range).collect();
        self.check_snapshot(&new.head, ReplicaId(part.replica_id))?;
        // A large snapshot would overrun the reserve, and so block the writes of other ranges.
        if (1..new.head.large_bytes).contains(&self.shared.spare_bytes.load(Ordering::Relaxed)) {
            return Err("the disk has no room for the range".into());
        }
        Ok((new, replaced))
    }

    /// Opens the stream of a first part, or returns why not.
    fn open_stream(
        &mut self,
        part: &SnapshotPart,
        now: Duration,
    ) -> Result<Option<String>, EngineError> {
        let (mut new, replaced) = match self.admit(part, now) {
            Ok(admitted) => admitted,
            Err(why) => return Ok(Some(why)),
        };
        replaced.into_iter().try_for_each(|range| self.discard(range))?;
        // Those streams may have left entries whose removal would hit this one's.
        if let Err(why) = self.check_snapshot(&new.head, ReplicaId(part.replica_id))
            && !self.env.mutation(Mutant::StreamMeetsRemoval)
        {
            return Ok(Some(why));
        }
        let mut local = self.states.values().chain(self.remains.states());
        if new.is_large() && !local.any(|it| it.descriptor.overlaps(&new.head.descriptor)) {
            new.write_in_place(&*self.engine, self.shared.damage.losses())?;
        }
        self.staging.insert(RangeId(part.range_id), new);
        Ok(None)
    }

    /// Notes that what a stream has written takes disk space until a compaction.
    fn note_garbage(&self, staging: &Staging) {
        self.shared.removed.fetch_add(staging.large_bytes_staged(), Ordering::Relaxed);
    }

    /// Ends a stream without installing it.
    pub(super) fn discard(&mut self, range: RangeId) -> Result<(), EngineError> {
        let Some(staging) = self.staging.remove(&range) else { return Ok(()) };
        self.note_garbage(&staging);
        if staging.in_place_since().is_some() {
            self.remains.add_arrived(staging.head.descriptor.clone());
        }
        staging.discard(&*self.engine)
    }

    fn abandoned(&self) -> Option<RangeId> {
        let is_silent = |it: &Staging| it.is_silent(self.env.clock.monotonic(), ABANDONED_AFTER);
        self.staging.iter().find(|(_, staging)| is_silent(staging)).map(|(range, _)| *range)
    }

    /// Returns true if [`Applier::chunk`] should run now. It last ran at `last`.
    pub(super) fn is_portion_due(&self, last: Duration) -> bool {
        let range = self.installing.last().map(|(install, ..)| install.note.descriptor.id());
        let waits = range.and_then(|range| self.staging.get(&range)).is_some_and(Staging::is_large)
            && self.engine.is_congested()
            && self.env.clock.monotonic() < last + CONGESTION_PAUSE;
        self.has_batches() && !waits
    }

    /// Stages a snapshot part.
    pub fn stage(&mut self, stage: Stage) -> Result<(), EngineError> {
        let now = self.env.clock.monotonic();
        let range = RangeId(stage.part.range_id);
        if stage.part.number == 0
            && !stage.part.is_probe
            && let Some(why) = self.open_stream(&stage.part, now)?
        {
            let _ = stage.answer.send(Err(why));
            return Ok(());
        }
        match self.staging.get_mut(&range) {
            Some(staging) if staging.continues(&stage.part) => {
                self.shared.damage.receiving.store(stage.part.range_id, Ordering::Relaxed);
                if let Some(staged) = staging.take(&*self.engine, stage, now)? {
                    // The core learns of the snapshot only after an engine sync, because a crash
                    // during installation resumes from the staged parts (STORE-SNAPSHOT-3).
                    self.shared.unsynced(|unsynced| unsynced.staged.push(staged));
                    self.shared.sync_due.notify_one();
                }
            }
            // The acknowledgement was lost, and the sender has repeated the part
            // (STORE-SNAPSHOT-9).
            Some(staging) if staging.has(&stage.part) => drop(stage.answer.send(Ok(()))),
            _ => drop(stage.answer.send(Err("unexpected snapshot part".into()))),
        }
        Ok(())
    }

    /// Begins to install a snapshot, now that everything before it is applied.
    pub(super) fn install(&mut self, staged: Staged) -> Result<(), EngineError> {
        let Staged { range, replica, from, mut note, answer } = staged;
        let descriptor = note.descriptor.clone();
        let index = note.index;
        let term = note.term;
        let head = SnapshotHead { descriptor, index, term, large_bytes: 0, from: from.0 };
        // A split may have been applied since it was staged.
        let old = match self.check_snapshot(&head, replica) {
            Ok(old) => old,
            Err(why) => {
                let _ = answer.send(Err(why));
                self.discard(range)?;
                self.shared.notify(|notices| notices.installed.push((range, None)));
                return Ok(());
            }
        };
        // Unpublish the replica before replacing its data.
        self.shared.hide(range);
        if let Some(old) = self.states.remove(&range) {
            note.old_start = old.descriptor.start;
            note.old_end = old.descriptor.end;
        }
        note.superseded =
            old.into_iter().filter_map(|old| self.unpublish_superseded(old)).collect();
        tracing::info!(%range, index, "a snapshot is being installed");
        let ended = note.superseded.iter().map(|old| (old.id(), old.next_id())).collect();
        let losses = self.staging.get(&range).and_then(Staging::in_place_since);
        let losses = losses.unwrap_or_else(|| self.shared.damage.losses());
        let is_large = self.staging.get(&range).is_some_and(Staging::is_large);
        let at = if is_large { 0 } else { self.installing.len() };
        self.installing.insert(at, (Install::begin(&*self.engine, note)?, answer, losses));
        subsumed::notify_subsumed(&self.shared, ended);
        Ok(())
    }

    /// Returns whether an installation or a deletion is unfinished.
    pub fn has_batches(&self) -> bool {
        !self.installing.is_empty() || !self.remains.is_empty() || self.abandoned().is_some()
    }

    /// Runs one batch of an installation, or else of a removal. Publishes the replica when
    /// installed.
    pub fn chunk(&mut self) -> Result<(), EngineError> {
        if let Some(range) = self.abandoned() {
            return self.discard(range);
        }
        let Some((install, ..)) = self.installing.last_mut() else {
            return self.remains.chunk(&*self.engine);
        };
        if install.chunk(&*self.engine)? {
            return Ok(());
        }
        let Some((install, answer, losses)) = self.installing.pop() else { return Ok(()) };
        let range = install.note.descriptor.id();
        let mut state = None;
        self.engine
            .read_through(&mut |view| RangeState::load(view, range).map(|found| state = found))?;
        let state = state.filter(|state| state.applied.index == install.note.index);
        let Some(state) = state else {
            return Err(EngineError::Corrupt(format!("snapshot index mismatch for {range}")));
        };
        let descriptor = state.descriptor.clone();
        if damage::replaced(&*self.engine, &self.shared, &descriptor, losses)? {
            self.env.observe(|| Event::Refilled(range));
        }
        self.observer.on_event(&RangeEvent::Installed { descriptor: descriptor.clone() });
        let own = state.lease.as_ref().filter(|lease| lease.is_held_by(self.holder));
        if let Some(lease) = own.cloned() {
            // A transferred lease's start comes from another node's clock.
            let _ = self.env.clock.update(lease.start_ts());
            let summary = None;
            let previous_start = lease.start_ts();
            let event = RangeEvent::LeaseAcquired {
                descriptor,
                lease,
                summary,
                previous_start,
                previous_holder: 0,
            };
            self.observer.on_event(&event);
        }
        let mut shown = None;
        self.shared.publish(&state, |_, state| {
            // The read summary is missing, so revoke the lease before publishing
            // (STORE-SNAPSHOT-10).
            if let Some(lease) = own {
                state.tracker.revoke(lease.sequence);
            }
            shown = Some(state.clone());
        });
        // The snapshot may have made this node the leaseholder.
        self.shared.report(range);
        self.states.insert(range, state);
        if let Some(staging) = self.staging.remove(&range).filter(|_| !install.note.is_in_place) {
            self.note_garbage(&staging);
        }
        self.shared.installed.fetch_add(1, Ordering::Relaxed);
        let installed = shown.map(|state| Installed { state, answer: Some(answer) });
        if self.env.mutation(Mutant::LogResetBeforeSync) {
            self.shared.notify(|notices| notices.installed.push((range, installed)));
            return Ok(());
        }
        // The log may be reset only once the installation is durable. A crash would otherwise leave
        // the old data without its log (STORE-SNAPSHOT-4).
        self.shared.unsynced(|unsynced| unsynced.installed.push((range, installed)));
        self.shared.sync_due.notify_one();
        Ok(())
    }
}
