//! The checks and triggers that wait for the end of a statement, or for the commit.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use smallvec::SmallVec;
use sql_catalog::descriptor::trigger::Event;
use sql_catalog::descriptor::{Deferral, TableDescriptor, TableId};
use sql_exec::changes::{ChangeLog, ConstraintChanges};

use crate::context::triggers::PendingTriggers;

/// A transaction's pending checks and their timing.
#[derive(Clone, Default)]
pub struct Constraints {
    /// In the order of their turns, and then of their ranks.
    pub(super) now: VecDeque<Arc<ConstraintChanges>>,
    pub(crate) later: Vec<Arc<ConstraintChanges>>,
    /// Exclusion checks to repeat before the commit, each with its table as it was then.
    pub(super) unconfirmed: Vec<(Arc<TableDescriptor>, Arc<ConstraintChanges>)>,
    /// The transaction may have removed a deferrable unique key that it had added (`stale`).
    pub(super) has_withdrawn_keys: bool,
    /// When a check was last deferred (DUPLICATES-3).
    pub(super) deferred_at: Option<txn::Timestamp>,
    /// The mode from SET CONSTRAINTS ALL; true means deferred.
    all: Option<bool>,
    /// Later per-constraint overrides, by OID.
    each: BTreeMap<u32, bool>,
    /// In a function: the caller has deferred checks, which the function cannot run.
    pub(crate) caller_has_deferred: bool,
    /// The latest statement writes rows, which have no marks until its checks have run (STRAYS-1).
    pub(crate) is_writing: bool,
    /// In a function: the caller may have written such rows.
    caller_is_writing: bool,
    /// The table of a running COPY whose rows cannot be queried yet (`loads`).
    pub(crate) loading: Option<TableId>,
    /// The rank of the next constraint that is queued.
    next_rank: usize,
    /// Triggers that are still to fire.
    pub(crate) triggers: PendingTriggers,
    /// The state before the running statement first took deferred work from its queues.
    before_set: Option<Arc<Constraints>>,
}

/// The modes and the amount of deferred work at the start of a statement.
#[derive(Clone)]
pub(crate) struct ConstraintMark {
    modes: (Option<bool>, BTreeMap<u32, bool>),
    checks: usize,
    exclusions: usize,
    triggers: usize,
}

impl Constraints {
    /// Returns the state of a new transaction, with the space of this one's queue.
    pub(crate) fn take_buffers(&mut self) -> Constraints {
        /// A statement seldom queues more constraints.
        const KEPT_ENTRIES: usize = 8;
        let mut now = std::mem::take(&mut self.now);
        now.clear();
        now.shrink_to(KEPT_ENTRIES);
        Constraints { now, ..Constraints::default() }
    }

    /// Begins a statement that may run again.
    pub(crate) fn mark(&mut self) -> ConstraintMark {
        self.before_set = None;
        ConstraintMark {
            modes: self.modes(),
            checks: self.later.len(),
            exclusions: self.unconfirmed.len(),
            triggers: self.triggers.count_later(),
        }
    }

    /// Drops the work that a failed attempt has queued, and defers again what it has run.
    pub(crate) fn rewind(&mut self, mark: ConstraintMark) {
        if let Some(before) = self.before_set.take() {
            *self = Arc::unwrap_or_clone(before);
        }
        self.restore_modes(mark.modes);
        self.now.clear();
        self.later.truncate(mark.checks);
        self.unconfirmed.truncate(mark.exclusions);
        self.triggers.rewind(mark.triggers);
    }

    /// Queues a statement's recorded changes.
    pub(crate) fn take(&mut self, log: ChangeLog) {
        self.has_withdrawn_keys |= log.has_withdrawn_keys();
        let Some((queued, calls)) = log.into_parts() else { return };
        let mut queued: SmallVec<[ConstraintChanges; 2]> = queued.collect();
        queued.sort_by_key(|it| (!it.is_early, it.rank));
        let first = self.now.len();
        for changes in queued {
            let changes = self.numbered(changes);
            self.now.push_back(changes);
        }
        self.now.make_contiguous()[first..].sort_by_key(|it| it.turn());
        self.triggers.take(calls);
    }

    /// Gives changes their place after everything that the transaction has queued.
    pub(crate) fn numbered(&mut self, mut changes: ConstraintChanges) -> Arc<ConstraintChanges> {
        changes.earlier_triggers = self.triggers.count_queued();
        changes.rank = self.next_rank;
        self.next_rank += 1;
        Arc::new(changes)
    }

    /// True if the first queued constraint precedes all queued triggers (CONSTRAINTS-6).
    pub(crate) fn has_turn(&self) -> bool {
        let precedes = |changes: &Arc<ConstraintChanges>| {
            self.triggers.next_number().is_none_or(|trigger| changes.turn() <= trigger)
        };
        self.now.front().is_some_and(precedes)
    }

    /// Ends the statement and returns true, unless it has queued a check or a trigger.
    pub(crate) fn end_if_idle(&mut self) -> bool {
        self.now.is_empty()
            && self.triggers.next_number().is_none()
            && self.triggers.next().is_none()
    }

    /// Takes the first queued constraint, unless a trigger precedes it.
    pub(super) fn next(&mut self) -> Option<Arc<ConstraintChanges>> {
        self.has_turn().then(|| self.now.pop_front())?
    }

    /// Queues changes again, so that each waits for the triggers that precede it.
    pub(super) fn divide(&mut self, changes: &ConstraintChanges) {
        self.requeue(changes.by_turn().into_iter().map(Arc::new).collect());
    }

    fn requeue(&mut self, changes: Vec<Arc<ConstraintChanges>>) {
        self.now.extend(changes);
        self.now.make_contiguous().sort_by_key(|it| (it.turn(), it.rank));
    }

    /// Discards the checks and triggers of a failed statement.
    pub(super) fn forget(&mut self) {
        self.now.clear();
        self.triggers.forget();
    }

    /// Returns the table and event pairs that the current statement has started.
    pub(crate) fn begun(&self) -> &BTreeSet<(TableId, Event)> {
        self.triggers.begun()
    }

    /// Creates the state for nested statements, which inherit SET CONSTRAINTS.
    pub(crate) fn fork(&self) -> Constraints {
        let caller_has_deferred = self.caller_has_deferred || self.has_deferred();
        Constraints {
            all: self.all,
            each: self.each.clone(),
            caller_has_deferred,
            caller_is_writing: self.is_writing || !self.has_marked_strays(),
            next_rank: self.next_rank,
            triggers: self.triggers.fork(),
            ..Constraints::default()
        }
    }

    /// Merges the deferred work of nested statements.
    pub(crate) fn join(&mut self, other: Constraints) {
        self.all = other.all;
        self.each = other.each;
        self.has_withdrawn_keys |= other.has_withdrawn_keys;
        self.deferred_at = self.deferred_at.max(other.deferred_at);
        self.next_rank = self.next_rank.max(other.next_rank);
        self.later.extend(other.later);
        self.unconfirmed.extend(other.unconfirmed);
        self.triggers.join(other.triggers);
    }

    pub(crate) fn is_deferred(&self, oid: u32, deferral: Deferral) -> bool {
        let setting = self.each.get(&oid).copied().or(self.all);
        match deferral {
            Deferral::Never => false,
            Deferral::Allowed => setting.unwrap_or(false),
            Deferral::Initially => setting.unwrap_or(true),
        }
    }

    /// Applies SET CONSTRAINTS and requeues deferred work. `may_rewind` keeps a copy of that work.
    pub(super) fn set(&mut self, which: Option<&[u32]>, deferred: bool, may_rewind: bool) {
        if may_rewind && self.before_set.is_none() && self.are_waiting() {
            self.before_set = Some(Arc::new(self.clone()));
        }
        match which {
            None => {
                self.all = Some(deferred);
                self.each.clear();
            }
            Some(oids) => self.each.extend(oids.iter().map(|oid| (*oid, deferred))),
        }
        let later = std::mem::take(&mut self.later);
        self.requeue(later);
        self.triggers.wake();
    }

    /// Returns the effects of SET CONSTRAINTS.
    pub(crate) fn modes(&self) -> (Option<bool>, BTreeMap<u32, bool>) {
        (self.all, self.each.clone())
    }

    pub(crate) fn restore_modes(&mut self, modes: (Option<bool>, BTreeMap<u32, bool>)) {
        (self.all, self.each) = modes;
    }

    /// True if each stray that a statement can see has its mark. It does not see its own writes.
    pub(crate) fn has_marked_strays(&self) -> bool {
        !self.caller_is_writing && self.now.is_empty() && self.later.is_empty()
    }

    /// Counts the deferred checks and triggers.
    pub(crate) fn count_deferred(&self) -> usize {
        self.later.len() + self.triggers.count_later()
    }

    /// Returns whether any work is deferred to the commit.
    pub fn are_waiting(&self) -> bool {
        self.has_deferred() || !self.unconfirmed.is_empty()
    }

    pub(super) fn has_deferred(&self) -> bool {
        !self.later.is_empty() || self.triggers.count_later() > 0
    }
}
