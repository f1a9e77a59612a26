//! Records a statement's changes to constrained keys and its queued trigger events. Both are
//! processed at the end of the statement (`constraints` and `triggers` of `sql_statement`).
//!
//! Triggers are numbered in the order in which they are queued. A change's *turn* is the number of
//! the first trigger that was queued after it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use smallvec::SmallVec;
use sql_catalog::descriptor::foreign_key::ReferenceDescriptor;
use sql_catalog::descriptor::trigger::{Event, TriggerDescriptor};
use sql_catalog::descriptor::{ColumnId, Deferral, TableDescriptor, TableId};
use sql_catalog::statistics::RowChanges;
use sql_plan::{TransitionLayout, node};
use sql_rows::Row;
use sql_values::error::SqlResult;
use sql_values::memory::{Pool, Reservation, row_bytes};
use sql_values::types::Datum;

use crate::access::{Access, AccessKey};
use crate::batch::next_batch;
use crate::spill::Spool;

/// This many changes of a constraint move to a spool, which is compact and can spill.
const SPOOLED_KEYS: usize = 1_000;

/// The side of a constraint that a write affects. Variants are in processing order: referential
/// actions precede checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    /// A referenced key was deleted or changed.
    Referenced,
    /// A row refers to a key.
    Referring,
    /// A row has a key that a deferrable unique constraint or an exclusion constraint must check.
    Unique,
    /// A row of a distributed table has a new reference or tenant, which are its key here (STRAYS-1).
    Placed,
    /// A referenced row has changed its tenant. This names no constraint, and the row's own table.
    Moved,
    /// A write has skipped a foreign key. This names no constraint, and the referenced table (STRAYS-2).
    Unchecked,
}

/// A constraint affected by a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AffectedConstraint {
    /// The affected side.
    pub side: Side,
    /// The constraint's OID, or the index's OID for a unique constraint.
    pub oid: u32,
    /// The table that has the constraint.
    pub table: TableId,
}

/// A row's constrained columns before and after a write. `None` if the row did not exist.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyChange {
    /// The old key. Set only for [`Side::Referenced`].
    pub old: Option<Box<[Datum]>>,
    /// The new key.
    pub new: Option<Box<[Datum]>>,
}

impl KeyChange {
    fn bytes(&self) -> usize {
        let sides = [&self.old, &self.new].into_iter().flatten();
        size_of::<KeyChange>() + sides.map(|side| row_bytes(side)).sum::<usize>()
    }
}

/// The key changes that affect one constraint, in row order.
#[derive(Clone)]
pub struct ConstraintChanges {
    /// The constraint.
    pub concern: AffectedConstraint,
    /// The changed keys.
    pub changes: Vec<KeyChange>,
    /// The new or the deleted keys that precede `changes`.
    spooled: Option<Arc<Spool>>,
    /// Likewise the updates of referenced keys, each as its old columns followed by the new ones.
    spooled_updates: Option<Arc<Spool>>,
    /// The turn of each of `changes` within its statement. Empty if all are 0, as those of spooled
    /// keys are.
    turns: Vec<usize>,
    /// The number of triggers that the transaction had queued before the statement.
    pub earlier_triggers: usize,
    /// A row may have taken a key that only a later change gives up (WRITE-9).
    pub has_contested_keys: bool,
    /// Orders the constraints of one turn: actions first, then each table's checks in the order of
    /// the tables' first writes.
    pub rank: usize,
    /// This check precedes the actions, whatever its rank ([`ChangeLog::check_first`]).
    pub is_early: bool,
    /// Only the commit would confirm that the statement's new keys were free (WRITE-2).
    pub has_unlocked_keys: bool,
    held: Arc<Reservation>,
}

impl ConstraintChanges {
    /// Collects changes whose memory `held` covers.
    pub fn new(concern: AffectedConstraint, changes: Vec<KeyChange>, held: Reservation) -> Self {
        ConstraintChanges {
            concern,
            changes,
            spooled: None,
            spooled_updates: None,
            turns: Vec::new(),
            earlier_triggers: 0,
            has_contested_keys: false,
            rank: 0,
            is_early: false,
            has_unlocked_keys: false,
            held: Arc::new(held),
        }
    }

    /// Returns the number of changes.
    pub fn count(&self) -> usize {
        let spools = self.spooled.iter().chain(&self.spooled_updates);
        self.changes.len() + spools.map(|spool| spool.len()).sum::<usize>()
    }

    /// Returns a block of the keys that precede `changes`, or `None` after the last one. For
    /// referenced keys, call it on a result of [`Self::only`]. An update has both its keys in one row.
    pub fn earlier_keys(&self, block: usize) -> SqlResult<Option<Vec<Row>>> {
        let Some(spool) = self.spooled.as_ref().or(self.spooled_updates.as_ref()) else {
            return Ok(None);
        };
        spool.read(block)?.map(|keys| (0..keys.len()).map(|at| keys.row(at)).collect()).transpose()
    }

    /// Returns the bytes that its statement holds without having charged the node.
    pub fn uncharged(&self) -> usize {
        self.held.pool().uncharged()
    }

    /// Returns either the deletions or the updates of referenced keys, if there are any.
    pub fn only(&self, deletions: bool) -> Option<ConstraintChanges> {
        let is_wanted = |at: &usize| self.changes[*at].new.is_none() == deletions;
        let part = ConstraintChanges {
            spooled: self.spooled.clone().filter(|_| deletions),
            spooled_updates: self.spooled_updates.clone().filter(|_| !deletions),
            ..self.part((0..self.changes.len()).filter(is_wanted))
        };
        (part.count() > 0).then_some(part)
    }

    /// Returns the changes at these positions, without the spooled keys.
    fn part(&self, positions: impl Iterator<Item = usize> + Clone) -> ConstraintChanges {
        ConstraintChanges {
            changes: positions.clone().map(|at| self.changes[at].clone()).collect(),
            turns: positions.filter_map(|at| self.turns.get(at).copied()).collect(),
            spooled: None,
            spooled_updates: None,
            held: self.held.clone(),
            ..*self
        }
    }

    fn has_spools(&self) -> bool {
        self.spooled.is_some() || self.spooled_updates.is_some()
    }

    /// Returns the first change's turn within the transaction.
    pub fn turn(&self) -> usize {
        self.earlier_triggers + self.turns.first().filter(|_| !self.has_spools()).unwrap_or(&0)
    }

    /// True if a trigger was queued between two of the changes.
    pub fn has_several_turns(&self) -> bool {
        self.turns.last().is_some_and(|last| self.earlier_triggers + last > self.turn())
    }

    /// Divides the changes into one part for each turn.
    pub fn by_turn(&self) -> Vec<ConstraintChanges> {
        let mut parts = Vec::new();
        if self.has_spools() {
            let spooled = self.spooled.clone();
            let spooled_updates = self.spooled_updates.clone();
            parts.push(ConstraintChanges { spooled, spooled_updates, ..self.part(0..0) });
        }
        let mut start = 0;
        for run in self.turns.chunk_by(usize::eq) {
            parts.push(self.part(start..start + run.len()));
            start += run.len();
        }
        debug_assert_eq!(start, self.changes.len(), "every change has a turn");
        parts
    }
}

fn key_of(table: &TableDescriptor, row: &[Datum], columns: &[ColumnId]) -> Box<[Datum]> {
    let value = |id: &ColumnId| table.position(*id).and_then(|at| row.get(at)).cloned();
    columns.iter().map(|id| value(id).unwrap_or(Datum::Null)).collect()
}

/// True if an update has left these columns equal, so that their keys need no copies.
fn keeps(table: &TableDescriptor, old: &[Datum], new: &[Datum], columns: &[ColumnId]) -> bool {
    // Equal floats may not be identical (`is_unchanged`).
    let is_kept = |at: usize| match (old.get(at), new.get(at)) {
        (Some(Datum::Float4(_) | Datum::Float8(_)), _) => false,
        (old, new) => old == new,
    };
    columns.iter().all(|id| table.position(*id).is_some_and(is_kept))
}

/// Returns whether a referenced key is identical after an update. `-0` equals `0`, but differs.
fn is_unchanged(before: &[Datum], after: Option<&[Datum]>) -> bool {
    let is_identical = |pair: (&Datum, &Datum)| match pair {
        (Datum::Float4(old), Datum::Float4(new)) => old.to_bits() == new.to_bits(),
        (Datum::Float8(old), Datum::Float8(new)) => old.to_bits() == new.to_bits(),
        (old, new) => old == new,
    };
    after.is_some_and(|after| before.iter().zip(after).all(is_identical))
}

/// A row or statement trigger queued for the end of the statement.
#[derive(Debug, PartialEq)]
pub struct QueuedTrigger {
    /// The table.
    pub table: TableId,
    /// The trigger's oid.
    pub trigger: u32,
    /// The triggering event.
    pub event: Event,
    /// The old row, with all columns.
    pub old: Option<Box<[Datum]>>,
    /// The new row.
    pub new: Option<Box<[Datum]>>,
}

/// Transition tables (REFERENCING): the rows a statement wrote, as records of the visible columns.
#[derive(Clone, Debug, Default)]
pub struct TransitionTables {
    /// The rows of OLD TABLE.
    pub old: Vec<Datum>,
    /// The rows of NEW TABLE.
    pub new: Vec<Datum>,
}

/// The inputs of a trigger function call. Rows contain all columns of the table.
#[derive(Clone, Copy)]
pub struct TriggerCall<'f> {
    /// The table, or view.
    pub table: &'f TableDescriptor,
    /// The trigger.
    pub trigger: &'f TriggerDescriptor,
    /// The triggering event.
    pub event: Event,
    /// The old row.
    pub old: Option<&'f [Datum]>,
    /// The new row.
    pub new: Option<&'f [Datum]>,
    /// The transition tables, if the trigger declares them.
    pub shown: Option<&'f TransitionTables>,
}

/// A statement's queued trigger calls.
#[derive(Default)]
pub struct TriggerQueue {
    /// The triggers, in firing order.
    pub fired: Vec<QueuedTrigger>,
    /// Transition tables, by table and event.
    pub shown: BTreeMap<(TableId, Event), TransitionTables>,
    /// The events already started on each table, so that statement triggers fire once.
    pub begun: BTreeSet<(TableId, Event)>,
    /// Memory reserved for the fields above.
    pub held: Option<Reservation>,
}

/// Records a statement's key changes and trigger events.
pub struct ChangeLog {
    counts: Mutex<Counts>,
    /// Most statements queue nothing, and never make this.
    queued: OnceLock<Mutex<Queued>>,
    /// The statement's memory.
    pool: Pool,
    /// `session_replication_role` is `replica`: foreign keys and ordinary triggers are off.
    pub(crate) is_replica: bool,
    /// The referenced tables whose rows the statement's end will lock, by the foreign key's OID. The
    /// list may be incomplete. Without one, inserts request no locks ahead (`write::ahead`).
    pub parents: Option<Vec<(u32, Arc<TableDescriptor>)>>,
}

/// The fields of a [`ConstraintChanges`] that grow while the statement runs.
#[derive(Default)]
struct Noted {
    rank: usize,
    changes: Vec<KeyChange>,
    turns: Vec<usize>,
}

/// The work for the end of the statement.
struct Queued {
    changes: BTreeMap<AffectedConstraint, Noted>,
    /// The flag is set for updates of referenced keys.
    spools: BTreeMap<(AffectedConstraint, bool), Spool>,
    /// The partitions to which referenced rows have moved, each with [`ConstraintChanges::is_early`].
    destinations: BTreeMap<TableId, bool>,
    held: Reservation,
    calls: TriggerQueue,
    calls_held: Reservation,
}

impl Queued {
    /// Deferred work outlives its statement, so it has a pool of its own.
    fn new(of_statement: &Pool) -> Self {
        let node = of_statement.node();
        let pool = node.map_or_else(|| of_statement.clone(), |node| node.statement(usize::MAX));
        Queued {
            changes: BTreeMap::new(),
            spools: BTreeMap::new(),
            destinations: BTreeMap::new(),
            held: pool.reserve(),
            calls: TriggerQueue::default(),
            calls_held: pool.reserve(),
        }
    }
}

/// What every statement records.
#[derive(Default)]
struct Counts {
    has_contested_keys: bool,
    has_unlocked_keys: bool,
    has_withdrawn_keys: bool,
    /// In the order of the keys.
    accesses: SmallVec<[(AccessKey, Access); 2]>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Counts {
    fn access(&mut self, key: AccessKey) -> &mut Access {
        let found = self.accesses.binary_search_by_key(&key, |(known, _)| *known);
        let at = found.unwrap_or_else(|at| {
            self.accesses.insert(at, (key, Access::default()));
            at
        });
        &mut self.accesses[at].1
    }
}

impl ChangeLog {
    /// Creates the empty log of the statement that has this `pool`.
    pub fn new(pool: &Pool) -> Self {
        ChangeLog {
            counts: Mutex::default(),
            queued: OnceLock::new(),
            pool: pool.clone(),
            is_replica: false,
            parents: None,
        }
    }

    /// Sets whether `session_replication_role` is `replica`.
    pub fn set_replica(&mut self, is_replica: bool) {
        self.is_replica = is_replica;
    }

    /// True if writes to `table` are checked against the foreign key with this OID.
    pub(crate) fn enforces(&self, table: &TableDescriptor, oid: u32) -> bool {
        !self.is_replica && !table.disabled_foreign_keys.contains(&oid)
    }

    /// Continues the events started by an earlier statement, such as the previous batch of a COPY.
    pub fn continue_events(&self, begun: &BTreeSet<(TableId, Event)>) {
        if !begun.is_empty() {
            self.queued().calls.begun.clone_from(begun);
        }
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        lock(&self.counts)
    }

    fn queued(&self) -> MutexGuard<'_, Queued> {
        lock(self.queued.get_or_init(|| Mutex::new(Queued::new(&self.pool))))
    }

    /// Counts rows that were written in the same way. `growth` is the change in the row count.
    pub(crate) fn count(&self, table: TableId, modified: u64, growth: i64) {
        let mut counts = self.counts();
        let access = counts.access(AccessKey { table, index: 0 });
        match growth {
            1.. => access.inserted += modified,
            0 => access.updated += modified,
            _ => access.deleted += modified,
        }
    }

    /// Takes back counted updates that the statement will repeat.
    pub(crate) fn uncount_updates(&self, table: TableId, rows: u64) {
        let mut counts = self.counts();
        let access = counts.access(AccessKey { table, index: 0 });
        access.updated = access.updated.saturating_sub(rows);
    }

    /// Counts executions of a scan, and the rows that it read.
    pub(crate) fn count_reads(&self, scan: &node::Scan, scans: usize, rows: usize) {
        let mut counts = self.counts();
        let access = counts.access(AccessKey::of(scan));
        access.scans += scans as u64;
        access.rows_read += rows as u64;
    }

    /// Counts the reads of a program.
    pub(crate) fn count_access(&self, key: AccessKey, reads: Access) {
        let mut counts = self.counts();
        let access = counts.access(key);
        access.scans += reads.scans;
        access.rows_read += reads.rows_read;
    }

    /// Passes the use of each table and index to `observe`, and returns the counts of written rows.
    pub fn take_counts(
        &self,
        observe: &dyn Fn(AccessKey, Access),
    ) -> impl Iterator<Item = (TableId, RowChanges)> + use<> {
        let accesses = std::mem::take(&mut self.counts().accesses);
        accesses.iter().for_each(|(key, access)| observe(*key, *access));
        accesses.into_iter().filter_map(|(key, access)| {
            let modified = access.inserted + access.updated + access.deleted;
            let growth = access.inserted as i64 - access.deleted as i64;
            (modified > 0).then_some((key.table, RowChanges { growth, modified }))
        })
    }

    /// Marks an event as started on a table. Returns false if it was already started.
    pub(crate) fn begin(&self, table: TableId, event: Event) -> bool {
        self.queued().calls.begun.insert((table, event))
    }

    /// Queues a trigger.
    pub(crate) fn fire(&self, fired: QueuedTrigger) -> SqlResult<()> {
        let mut queued = self.queued();
        let Queued { calls, calls_held, .. } = &mut *queued;
        let sides = [&fired.old, &fired.new].into_iter().flatten();
        calls_held
            .grow(size_of::<QueuedTrigger>() + sides.map(|side| row_bytes(side)).sum::<usize>())?;
        calls.fired.push(fired);
        Ok(())
    }

    /// Adds a row to the transition tables, if a trigger uses them.
    pub(crate) fn show(
        &self,
        shows: Option<&TransitionLayout>,
        event: Event,
        old: Option<&[Datum]>,
        new: Option<&[Datum]>,
    ) -> SqlResult<()> {
        let Some(shows) = shows else { return Ok(()) };
        let record = |row: &[Datum]| {
            let value = |place: &Option<usize>| place.and_then(|at| row.get(at)).cloned();
            let values = shows.places.iter().map(|place| value(place).unwrap_or(Datum::Null));
            Datum::record(values.collect())
        };
        let mut queued = self.queued();
        let Queued { calls, calls_held, .. } = &mut *queued;
        let shown = calls.shown.entry((shows.table, event)).or_default();
        let sides = [
            (old.filter(|_| shows.old.has(event)), &mut shown.old),
            (new.filter(|_| shows.new.has(event)), &mut shown.new),
        ];
        for (row, rows) in sides {
            if let Some(row) = row {
                calls_held.grow(size_of::<Datum>() + row_bytes(row))?;
                rows.push(record(row));
            }
        }
        Ok(())
    }

    /// Returns the key changes, grouped by constraint, and the trigger calls, if it has queued any.
    pub fn into_parts(self) -> Option<(impl Iterator<Item = ConstraintChanges>, TriggerQueue)> {
        let queued = self.queued.into_inner()?.into_inner().unwrap_or_else(PoisonError::into_inner);
        let Queued { changes, mut spools, destinations, held, mut calls, calls_held } = queued;
        let Counts { has_contested_keys, has_unlocked_keys, .. } = *lock(&self.counts);
        calls.held = (calls_held.bytes() > 0).then_some(calls_held);
        let held = (!changes.is_empty()).then(|| Arc::new(held));
        let noted = move |(concern, Noted { rank, changes, turns }): (AffectedConstraint, _)| {
            let is_early =
                concern.side != Side::Referenced && destinations.get(&concern.table) == Some(&true);
            let spooled = spools.remove(&(concern, false)).map(Arc::new);
            let spooled_updates = spools.remove(&(concern, true)).map(Arc::new);
            Some(ConstraintChanges {
                concern,
                changes,
                spooled,
                spooled_updates,
                turns,
                earlier_triggers: 0,
                has_contested_keys,
                rank,
                is_early,
                has_unlocked_keys,
                held: held.clone()?,
            })
        };
        Some((changes.into_iter().filter_map(noted), calls))
    }

    /// True if the statement has moved rows of a referenced table to other partitions.
    pub fn has_moves(&self) -> bool {
        self.queued.get().is_some_and(|queued| !lock(queued).destinations.is_empty())
    }

    /// Returns the partitions that have received such rows, and the tables of the statement's actions.
    pub fn moves(&self) -> (Vec<TableId>, Vec<TableId>) {
        let queued = self.queued();
        let actions = queued.changes.keys().filter(|it| it.side == Side::Referenced);
        (queued.destinations.keys().copied().collect(), actions.map(|it| it.table).collect())
    }

    /// Makes the checks of such a partition precede the actions.
    pub fn check_first(&self, partition: TableId) {
        self.queued().destinations.insert(partition, true);
    }

    /// Records that a row has taken a key which another row still has (WRITE-9).
    pub(crate) fn note_contested(&self) {
        self.counts().has_contested_keys = true;
    }

    /// Records that a row which the transaction may have written has lost a deferrable unique key.
    pub(crate) fn note_withdrawn(&self) {
        self.counts().has_withdrawn_keys = true;
    }

    /// True if the statement may have removed a deferrable unique key that an earlier one added.
    pub fn has_withdrawn_keys(&self) -> bool {
        self.counts().has_withdrawn_keys
    }

    /// Records that the statement has claimed keys without locks (WRITE-2).
    pub(crate) fn note_unlocked(&self) {
        self.counts().has_unlocked_keys = true;
    }

    /// Records a change of these columns.
    fn note(
        &self,
        concern: AffectedConstraint,
        (table, columns): (&TableDescriptor, &[ColumnId]),
        change: KeyChange,
    ) -> SqlResult<()> {
        let mut queued = self.queued();
        let Queued { changes, spools, held, calls, .. } = &mut *queued;
        let mut rank = 0;
        if concern.side != Side::Referenced && !changes.contains_key(&concern) {
            let sibling = changes
                .iter()
                .find(|(it, _)| it.table == concern.table && it.side != Side::Referenced);
            rank = sibling.map_or(changes.len() + 1, |(_, noted)| noted.rank);
        }
        let Noted { changes, turns, .. } =
            changes.entry(concern).or_insert(Noted { rank, ..Noted::default() });
        // Consecutive rows of a bulk load often reference the same key.
        if changes.last() == Some(&change) {
            return Ok(());
        }
        held.grow(change.bytes())?;
        changes.push(change);
        let exclusion = || table.maintained().find(|it| it.oid == concern.oid && it.is_exclusion());
        // PostgreSQL checks an exclusion that is not deferrable as it writes, before all triggers.
        if !calls.fired.is_empty() && exclusion().is_none_or(|it| it.deferral != Deferral::Never) {
            held.grow(size_of::<usize>())?;
            turns.resize(changes.len() - 1, 0);
            turns.push(calls.fired.len());
            // A spool has no turns. The triggers' rows stay in memory too.
            return Ok(());
        }
        // An exclusion check sorts all its keys, or it would read the index once for each block.
        if changes.len() != SPOOLED_KEYS || exclusion().is_some() {
            return Ok(());
        }
        let places = columns.iter().filter_map(|id| table.position(*id));
        let types: Vec<_> = places.map(|at| table.columns[at].ty).collect();
        held.shrink(changes.iter().map(KeyChange::bytes).sum());
        let mut keys = Vec::<Row>::new();
        let mut updates = Vec::<Row>::new();
        for change in changes.drain(..) {
            match (change.old, change.new) {
                (Some(old), Some(new)) => updates.push([&old[..], &new[..]].concat()),
                (old, new) => keys.extend(old.or(new).map(Row::from)),
            }
        }
        for (is_update, rows) in [(false, keys), (true, updates)] {
            let types = types.repeat(1 + usize::from(is_update));
            let mut rows = rows.into_iter();
            while let Some(batch) = next_batch(&types, &mut rows, held.pool())? {
                let spool = spools.entry((concern, is_update));
                let spool = spool.or_insert_with(|| Spool::new(&types, held.pool()));
                spool.push(batch)?;
                spool.flush()?;
            }
        }
        Ok(())
    }

    fn note_referenced(
        &self,
        (parent, reference): (&TableDescriptor, &ReferenceDescriptor),
        before: Box<[Datum]>,
        after: Option<Box<[Datum]>>,
    ) -> SqlResult<()> {
        // A key that contains NULL cannot be referenced.
        if before.iter().any(Datum::is_null) || is_unchanged(&before, after.as_deref()) {
            return Ok(());
        }
        let side = Side::Referenced;
        let oid = reference.oid;
        let table = reference.table;
        self.note(
            AffectedConstraint { side, oid, table },
            (parent, &reference.columns[..]),
            KeyChange { old: Some(before), new: after },
        )
    }

    /// Records a row's move between partitions. Foreign keys that reference it treat this as an
    /// update.
    pub(crate) fn moved(
        &self,
        (from, old): (&TableDescriptor, &[Datum]),
        (to, new): (&TableDescriptor, &[Datum]),
    ) -> SqlResult<()> {
        for reference in from.references.iter().filter(|key| self.enforces(from, key.oid)) {
            let before = key_of(from, old, &reference.columns);
            let there = to.references.iter().find(|other| other.oid == reference.oid);
            let after = there.map(|there| key_of(to, new, &there.columns));
            self.note_referenced((from, reference), before, after)?;
            self.queued().destinations.entry(to.id).or_default();
        }
        Ok(())
    }

    /// Records what may part a row of a distributed table from its parents or children.
    fn note_strays(
        &self,
        table: &TableDescriptor,
        old: Option<&[Datum]>,
        new: Option<&[Datum]>,
    ) -> SqlResult<()> {
        let Some(tenant) = table.tenant() else { return Ok(()) };
        let is_kept = |columns: &[ColumnId]| {
            old.zip(new).is_some_and(|(old, new)| keeps(table, old, new, columns))
        };
        let note = |(side, oid, of), row: &[Datum], columns: &[ColumnId]| {
            let change = KeyChange { old: None, new: Some(key_of(table, row, columns)) };
            self.note(AffectedConstraint { side, oid, table: of }, (table, columns), change)
        };
        if let Some(locator) = table.plain_locator().filter(|_| !table.references.is_empty())
            && old.is_some()
            && let identity = locator.key[0].0
            && !is_kept(&[identity, tenant])
        {
            let is_checked = table.references.iter().all(|key| self.enforces(table, key.oid));
            match new {
                _ if !is_checked => note((Side::Unchecked, 0, table.id), &[], &[])?,
                Some(new) if !is_kept(&[tenant]) => {
                    note((Side::Moved, 0, table.id), new, &[identity])?;
                }
                _ => {}
            }
        }
        for key in &table.foreign_keys {
            let Some((column, new)) = table.column_of_route(key).zip(new) else { continue };
            let is_null =
                table.position(column).and_then(|at| new.get(at)).is_none_or(Datum::is_null);
            match self.enforces(table, key.oid) {
                _ if is_null || is_kept(&[column, tenant]) => {}
                true => note((Side::Placed, key.oid, table.id), new, &[column, tenant])?,
                false => note((Side::Unchecked, 0, key.target), &[], &[])?,
            }
        }
        Ok(())
    }

    /// Records a write. `old` is `None` for an insert, and `new` is `None` for a delete.
    pub(crate) fn written(
        &self,
        table: &TableDescriptor,
        old: Option<&[Datum]>,
        new: Option<&[Datum]>,
    ) -> SqlResult<()> {
        if !table.is_watched() {
            return Ok(());
        }
        let key_of = |row: &[Datum], columns: &[ColumnId]| key_of(table, row, columns);
        let is_kept = |columns: &[ColumnId]| {
            old.zip(new).is_some_and(|(old, new)| keeps(table, old, new, columns))
        };
        for reference in table.references.iter().filter(|key| self.enforces(table, key.oid)) {
            if is_kept(&reference.columns) {
                continue;
            }
            let Some(before) = old.map(|row| key_of(row, &reference.columns)) else { break };
            let after = new.map(|row| key_of(row, &reference.columns));
            self.note_referenced((table, reference), before, after)?;
        }
        if table.shards().is_some() {
            self.note_strays(table, old, new)?;
        }
        let Some(new) = new else { return Ok(()) };
        let note_new = |side, oid, columns: &[ColumnId], counts: &dyn Fn(&[Datum]) -> bool| {
            if is_kept(columns) {
                return Ok(());
            }
            let after = key_of(new, columns);
            if !counts(&after) || old.is_some_and(|row| key_of(row, columns) == after) {
                return Ok(());
            }
            let concern = AffectedConstraint { side, oid, table: table.id };
            self.note(concern, (table, columns), KeyChange { old: None, new: Some(after) })
        };
        let is_whole = |key: &[Datum]| !key.iter().any(Datum::is_null);
        for key in table.foreign_keys.iter().filter(|key| self.enforces(table, key.oid)) {
            let counts = |values: &[Datum]| match key.match_full {
                true => !values.iter().all(Datum::is_null),
                false => is_whole(values),
            };
            note_new(Side::Referring, key.oid, &key.columns, &counts)?;
        }
        for index in table.maintained().filter(|index| index.is_checked_late()) {
            let columns: Vec<_> = index.key.iter().map(|(id, _)| *id).collect();
            note_new(Side::Unique, index.oid, &columns, &|key| index.nulls_equal || is_whole(key))?;
        }
        Ok(())
    }
}
