//! A range's state machine: turns log entries into engine changes.
//!
//! Replicas that apply the same entries hold the same bytes. Application depends only on the entry
//! and replicated state, never on clocks, node identity or randomness.
//!
//! The apply-time checks (CockroachDB's forced errors), in order:
//!
//! - MACHINE-1. An empty entry (a new leader's first) changes only the applied index.
//! - MACHINE-2. The lease sequence must be current. A lease command must name the current lease. A
//!   new sequence starts at or after the old expiration unless transferred, and an extension cannot
//!   shorten a lease.
//! - MACHINE-3. The lease index must exceed all applied ones. Gaps are allowed.
//! - MACHINE-4. The write timestamp must be above the GC threshold.
//! - MACHINE-5. All keys and spans must be within the current bounds, which rejects a batch that
//!   raced with a split.
//! - MACHINE-6. The write timestamp must be above the closed timestamp. A violation stops the
//!   leaseholder's store. No replica applies the write, so follower reads stay valid.
//! - MACHINE-7. A frozen range applies no commands (MERGE-3). This is checked first.
//!
//! A rejected command still advances the applied index. Changes and the applied index share one
//! engine batch, which may cover many entries.
//!
//! HAZARD: an entry that cannot be decoded or applied must stop the node. Rejecting it would make
//! this replica diverge from those that applied it.

use ::raft::eraftpb::{Entry, EntryType};

use crate::engine::{EngineBatch, EngineError};
use crate::mutant::Mutant;
use crate::range::command::{Command, CommandKind, SideEffects};
use crate::range::merge::Merging;
use crate::range::mutations;
use crate::range::rejection::Rejection;
use crate::range::state::{RangeState, damaged};

/// An entry's side effects, or the check that it failed.
pub type Outcome = Result<SideEffects, Rejection>;

impl RangeState {
    /// Applies an entry, adding its changes to `batch`. Call [`RangeState::save_applied`] after the
    /// batch's last entry. `mutation` selects deliberate bugs.
    ///
    /// # Errors
    /// [`EngineError::Corrupt`] if the entry is invalid. The node must stop.
    pub fn apply(
        &mut self,
        entry: &Entry,
        batch: &mut EngineBatch,
        mutation: &impl Fn(Mutant) -> bool,
    ) -> Result<Outcome, EngineError> {
        self.apply_known(entry, None, batch, mutation)
    }

    /// Like [`RangeState::apply`]. The entry's proposer may still have the `command` that it encoded.
    pub(crate) fn apply_known(
        &mut self,
        entry: &Entry,
        command: Option<Command>,
        batch: &mut EngineBatch,
        mutation: &impl Fn(Mutant) -> bool,
    ) -> Result<Outcome, EngineError> {
        let range = self.descriptor.id();
        assert_eq!(entry.index, self.applied.index + 1, "entries of {range} are applied in order");
        // A configuration change has Raft's payload in `data` and the command in `context`.
        let (data, changes_members) = match entry.entry_type {
            EntryType::EntryNormal => (&entry.data, false),
            EntryType::EntryConfChangeV2 => (&entry.context, true),
            EntryType::EntryConfChange => {
                return Err(damaged("an unknown entry in the log", range));
            }
        };
        self.applied.index = entry.index;
        self.applied.term = entry.term;
        let unsynced = std::mem::take(&mut self.applied.unsynced);
        let outcome = match data.is_empty() && !changes_members {
            true => Ok(SideEffects::default()),
            false => {
                let command = command
                    .or_else(|| Command::from_entry_data(data))
                    .filter(|command| command.changes_members() == changes_members)
                    .ok_or_else(|| damaged("undecodable log entry", range))?;
                if command.is_unsynced {
                    self.applied.unsynced = unsynced + 1;
                }
                self.execute(command, batch, mutation)?
            }
        };
        Ok(outcome)
    }

    fn execute(
        &mut self,
        command: Command,
        batch: &mut EngineBatch,
        mutation: &impl Fn(Mutant) -> bool,
    ) -> Result<Outcome, EngineError> {
        // A rejected command changes neither the lease index nor the closed timestamp: its proposer
        // may no longer have been the leaseholder.
        if let Err(rejection) = self.check(&command, mutation) {
            return Ok(Err(rejection));
        }
        self.applied.lease_index = self.applied.lease_index.max(command.max_lease_index);
        self.applied.closed_ts = match mutation(Mutant::ClosedReopened) {
            true => command.closed_ts,
            false => self.applied.closed_ts.max(command.closed_ts),
        };
        let kind = command.kind.expect("decoding checked it");
        if let (CommandKind::Batch(changes), Some(bound)) = (&kind, &mut self.applied.write_bound)
            && changes.may_write_versions()
        {
            *bound = command.write_ts.max(*bound);
        }
        if let CommandKind::Batch(changes) = &kind
            && !self.segments.all.is_empty()
        {
            let ops = &changes.ops;
            let bulk = changes.bulk.as_ref();
            let mut size = self.applied.size;
            size += changes.growth.unwrap_or_default();
            let sizes = (self.applied.size.total(), size.total());
            let has_risen = !mutation(Mutant::SegmentBoundKept)
                && self.segments.note_versions(ops, bulk, command.write_ts);
            if self.segments.note_growth(ops, bulk, sizes) || has_risen {
                self.segments.save(self.descriptor.id(), batch);
            }
        }
        mutations::apply(kind, self, batch, mutation).map(Ok)
    }

    /// Runs the apply-time checks (MACHINE-2 to MACHINE-7).
    fn check(
        &self,
        command: &Command,
        mutation: &impl Fn(Mutant) -> bool,
    ) -> Result<(), Rejection> {
        if let Some(Merging::Frozen(_)) = self.applied.merging
            && !mutation(Mutant::FrozenRangeApplies)
        {
            return Err(Rejection::Merging);
        }
        let kind = command.kind.as_ref().expect("decoding checked it");
        // A lease command names the whole previous lease instead, and has no lease index.
        if !kind.replaces_lease() {
            // A later leaseholder may have changed or served what this command read (MACHINE-2).
            if self.lease.as_ref().map(|lease| lease.sequence) != Some(command.lease_sequence)
                && !mutation(Mutant::LeaseSequenceUnchecked)
            {
                return Err(Rejection::Lease);
            }
            // The command is a duplicate, or was overtaken by a later one whose closed timestamp
            // assumed that it had applied (MACHINE-3).
            if command.max_lease_index <= self.applied.lease_index
                && !mutation(Mutant::LeaseIndexUnchecked)
            {
                return Err(Rejection::LeaseIndex);
            }
            // Garbage collection may have removed versions that the evaluation relied on
            // (MACHINE-4).
            if command.write_ts != 0 && command.write_ts <= self.applied.gc_threshold {
                return Err(Rejection::Floor);
            }
        }
        match kind.check(self) {
            Err(why) if mutations::overriding(kind, why, self).is_some_and(mutation) => {}
            checked => checked?,
        }
        // Check this last. A violation stops the proposer's store, which a command that is merely
        // stale must not do (MACHINE-6).
        match command.write_ts != 0 && command.write_ts <= self.applied.closed_ts {
            true if !mutation(Mutant::ClosedUnchecked) => Err(Rejection::Closed),
            _ => Ok(()),
        }
    }
}
