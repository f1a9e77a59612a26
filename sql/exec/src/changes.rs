//! What a statement does to keys that constraints between rows are about, and to rows that triggers are to be called for: noted
//! row by row, and looked at when the statement is done (`sql::work::constraints`, `sql::work::triggers`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use sql_catalog::descriptor::trigger::{Event, TriggerDescriptor};
use sql_catalog::descriptor::{ColumnId, Deferral, TableDescriptor, TableId};
use sql_plan::Shows;
use sql_values::error::SqlResult;
use sql_values::memory::{Pool, Reservation, row_bytes};
use sql_values::types::Datum;

/// Which side of a constraint a write concerns, in the order in which they are looked at: actions come before questions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    /// A key has gone that rows may refer to.
    Referenced,
    /// A row refers to a key.
    Referring,
    /// A row has a key that nobody else may have when the constraint is checked.
    Unique,
}

/// A constraint, as a write concerns it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Concern {
    /// Which side.
    pub side: Side,
    /// The constraint's oid: of a unique one, its index's.
    pub oid: u32,
    /// The table that has the constraint.
    pub table: TableId,
}

/// The values of a constraint's columns in a row, before and after it was written; none where there was no row.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyChange {
    /// Before. Only of [`Side::Referenced`].
    pub old: Option<Box<[Datum]>>,
    /// After.
    pub new: Option<Box<[Datum]>>,
}

/// What concerns one constraint, in the order of the rows.
#[derive(Clone)]
pub struct Noted {
    /// The constraint.
    pub concern: Concern,
    /// The rows.
    pub changes: Vec<KeyChange>,
    _held: Arc<Reservation>,
}

impl Noted {
    /// Those of the changes that are wanted, if there are any.
    pub fn only(&self, wanted: impl Fn(&KeyChange) -> bool) -> Option<Noted> {
        let changes: Vec<_> =
            self.changes.iter().filter(|change| wanted(change)).cloned().collect();
        (!changes.is_empty()).then(|| Noted { changes, ..self.clone() })
    }
}

fn key_of(table: &TableDescriptor, row: &[Datum], columns: &[ColumnId]) -> Box<[Datum]> {
    let value = |id: &ColumnId| table.position(*id).and_then(|at| row.get(at)).cloned();
    columns.iter().map(|id| value(id).unwrap_or(Datum::Null)).collect()
}

/// A trigger that is to fire when the statement is done: for a row, or for the statement.
#[derive(Debug, PartialEq)]
pub struct Fired {
    /// The table.
    pub table: TableId,
    /// The trigger's oid.
    pub trigger: u32,
    /// At what.
    pub event: Event,
    /// The row as it was, with all columns.
    pub old: Option<Box<[Datum]>>,
    /// The row as it has become.
    pub new: Option<Box<[Datum]>>,
}

/// All rows that a statement has written, as its triggers see them (REFERENCING): records of the visible columns.
#[derive(Clone, Debug, Default)]
pub struct Shown {
    /// As they were.
    pub old: Vec<Datum>,
    /// As they have become.
    pub new: Vec<Datum>,
}

/// A trigger that fires, for whoever calls its function. Rows have all columns of the table.
#[derive(Clone, Copy)]
pub struct Firing<'f> {
    /// The table, or view.
    pub table: &'f TableDescriptor,
    /// The trigger.
    pub trigger: &'f TriggerDescriptor,
    /// At what it fires.
    pub event: Event,
    /// The row as it was.
    pub old: Option<&'f [Datum]>,
    /// The row as it is to be.
    pub new: Option<&'f [Datum]>,
    /// All rows, if it wants to see them.
    pub shown: Option<&'f Shown>,
}

/// What triggers there are to be called for.
#[derive(Default)]
pub struct Calls {
    /// The triggers that fire, in their order.
    pub fired: Vec<Fired>,
    /// The rows that they see, by table and event.
    pub shown: BTreeMap<(TableId, Event), Shown>,
    /// What has begun to be done to which tables: that is told once.
    pub begun: BTreeSet<(TableId, Event)>,
    /// For all of it.
    pub held: Option<Reservation>,
}

/// Takes note of what a statement does.
pub struct ChangeLog {
    inner: Mutex<Inner>,
    /// `session_replication_role` is `replica`: foreign keys and ordinary triggers are off.
    pub(crate) is_replica: bool,
}

struct Inner {
    changes: BTreeMap<Concern, Vec<KeyChange>>,
    held: Reservation,
    calls: Calls,
    calls_held: Reservation,
}

impl ChangeLog {
    /// Nothing yet. What is noted counts in the pool.
    pub fn new(pool: &Pool) -> Self {
        let (changes, calls) = (BTreeMap::new(), Calls::default());
        let inner = Inner { changes, held: pool.reserve(), calls, calls_held: pool.reserve() };
        ChangeLog { inner: Mutex::new(inner), is_replica: false }
    }

    /// Sets whether `session_replication_role` is `replica`.
    pub fn for_replica(self, is_replica: bool) -> Self {
        ChangeLog { is_replica, ..self }
    }

    /// True if writes to `table` are checked against the foreign key with this OID.
    fn enforces(&self, table: &TableDescriptor, oid: u32) -> bool {
        !self.is_replica && !table.disabled_foreign_keys.contains(&oid)
    }

    /// The statement goes on with what another one has begun, as the portions of a COPY do.
    pub fn after(self, begun: &BTreeSet<(TableId, Event)>) -> Self {
        if !begun.is_empty() {
            self.inner().calls.begun.clone_from(begun);
        }
        self
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Something begins to be done to a table. False if it has before.
    pub(crate) fn begin(&self, table: TableId, event: Event) -> bool {
        self.inner().calls.begun.insert((table, event))
    }

    /// A trigger is to fire.
    pub(crate) fn fire(&self, fired: Fired) -> SqlResult<()> {
        let mut inner = self.inner();
        let Inner { calls, calls_held, .. } = &mut *inner;
        let sides = [&fired.old, &fired.new].into_iter().flatten();
        calls_held.grow(size_of::<Fired>() + sides.map(|side| row_bytes(side)).sum::<usize>())?;
        calls.fired.push(fired);
        Ok(())
    }

    /// Lets triggers see a row, if they want to.
    pub(crate) fn show(
        &self,
        shows: Option<&Shows>,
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
        let mut inner = self.inner();
        let Inner { calls, calls_held, .. } = &mut *inner;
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

    /// All that was noted, by constraint; and the triggers that are to be called for it.
    pub fn into_parts(self) -> (impl Iterator<Item = Noted>, Calls) {
        let Inner { changes, held, mut calls, calls_held } =
            self.inner.into_inner().unwrap_or_else(PoisonError::into_inner);
        calls.held = (calls_held.bytes() > 0).then_some(calls_held);
        let held = Arc::new(held);
        let noted = move |(concern, changes)| Noted { concern, changes, _held: held.clone() };
        (changes.into_iter().map(noted), calls)
    }

    fn note(&self, concern: Concern, change: KeyChange) -> SqlResult<()> {
        let mut inner = self.inner();
        let Inner { changes, held, .. } = &mut *inner;
        let changes = changes.entry(concern).or_default();
        // Rows that are loaded together often refer to the same.
        if changes.last() == Some(&change) {
            return Ok(());
        }
        let sides = [&change.old, &change.new].into_iter().flatten();
        held.grow(size_of::<KeyChange>() + sides.map(|side| row_bytes(side)).sum::<usize>())?;
        changes.push(change);
        Ok(())
    }

    /// A row was taken from one partition to another: whoever refers to it has it where it is now.
    pub(crate) fn moved(
        &self,
        (from, old): (&TableDescriptor, &[Datum]),
        (to, new): (&TableDescriptor, &[Datum]),
    ) -> SqlResult<()> {
        for reference in from.references.iter().filter(|key| self.enforces(from, key.oid)) {
            let before = key_of(from, old, &reference.columns);
            let there = to.references.iter().find(|other| other.oid == reference.oid);
            let after = there.map(|there| key_of(to, new, &there.columns));
            if before.iter().any(Datum::is_null) || after.as_ref() == Some(&before) {
                continue;
            }
            let concern =
                Concern { side: Side::Referenced, oid: reference.oid, table: reference.table };
            self.note(concern, KeyChange { old: Some(before), new: after })?;
        }
        Ok(())
    }

    /// A row was written: inserted if there was none before, deleted if there is none after.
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
        for reference in table.references.iter().filter(|key| self.enforces(table, key.oid)) {
            let Some(before) = old.map(|row| key_of(row, &reference.columns)) else { break };
            let after = new.map(|row| key_of(row, &reference.columns));
            // Nobody refers to NULL.
            if before.iter().any(Datum::is_null) || after.as_ref() == Some(&before) {
                continue;
            }
            let concern =
                Concern { side: Side::Referenced, oid: reference.oid, table: reference.table };
            self.note(concern, KeyChange { old: Some(before), new: after })?;
        }
        let Some(new) = new else { return Ok(()) };
        let note_new = |side, oid, columns: &[ColumnId], counts: &dyn Fn(&[Datum]) -> bool| {
            let after = key_of(new, columns);
            if !counts(&after) || old.is_some_and(|row| key_of(row, columns) == after) {
                return Ok(());
            }
            let concern = Concern { side, oid, table: table.id };
            self.note(concern, KeyChange { old: None, new: Some(after) })
        };
        let is_whole = |key: &[Datum]| !key.iter().any(Datum::is_null);
        for key in table.foreign_keys.iter().filter(|key| self.enforces(table, key.oid)) {
            let counts = |values: &[Datum]| match key.match_full {
                true => !values.iter().all(Datum::is_null),
                false => is_whole(values),
            };
            note_new(Side::Referring, key.oid, &key.columns, &counts)?;
        }
        for index in table.maintained().filter(|index| index.deferral != Deferral::Never) {
            let columns: Vec<_> = index.key.iter().map(|(id, _)| *id).collect();
            note_new(Side::Unique, index.oid, &columns, &is_whole)?;
        }
        Ok(())
    }
}
