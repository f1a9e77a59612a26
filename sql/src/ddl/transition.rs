//! ALTER TABLE of many rows beside writers, whatever its actions are: new keys, columns, types and constraints, all of them or none.
//!
//! ```text
//!  the statement: is *rehearsed*: it runs, leaves the rows alone, and is taken back. What it has made of the table says what they lack (`next_form`)
//!                 version n + 1   the table as it was, in *transition*: who writes a row gives it that too, hidden, and obeys both forms
//!        the job: the rows that are there, some at a time (`backfill`)
//!                 version n + 2   the statement runs once more, and stays: its columns and indexes are those that were made meanwhile
//! ```
//!
//! So an action has one implementation, which is also that of small tables and of blocks. A column keeps its number through a change of its type,
//! and an index its oid, so whatever speaks of them goes on doing so. Two versions of a table are never in use together
//! (`catalog::lease`), so the states between of F1's online schema change (Rae et al., 2013) are not needed.
//!
//! - F1. During a transition nothing else of its table changes (55006). What else the statement depends on may: so at the end it has to ask for the
//!   same as at the beginning, or the job fails.
//! - F2. A carrier has the same whoever computes it, but for chance. A default is computed once for a row: who writes it again keeps what it has.
//! - F3. A row has its carriers and all of its entries in what is being built, or none of them, and its mark says which. Whoever writes it gives
//!   it all, under its lock: so a row cannot get behind the job's back unmarked, and nobody removes an entry that is another row's.
//!
//! Not done here, but in the statement's transaction: tables that others inherit from, or with an index that is being built; a conversion that asks
//! the session for more than its time zone; other values for a column that a foreign key refers to, and a foreign key to a key of the same statement.

use std::sync::Arc;

use sql_catalog::descriptor::foreign_key::ForeignKeyDescriptor;
use sql_catalog::descriptor::layout::MARK;
use sql_catalog::descriptor::{ColumnDescriptor, ColumnId, TableDescriptor};
use sql_exec::sink::Notice;
use sql_exec::{OrSql, row};
use sql_parse::{AlterTable, Change, Parsed, Statement};
use sql_values::error::{SqlError, SqlResult, SqlState};

use super::Table;
use super::depend::{Part, Thing};
use super::next_form::{NextForm, Way, way};
use crate::catalog::jobs::{Alteration, Task};
use crate::work::Work;
use crate::work::rehearsal::{Origin, Rehearsal};

/// 55006 if this is another change of a table than the end of its transition. By F1.
pub(super) fn check_none_is_under_way(
    old: &TableDescriptor,
    new: &TableDescriptor,
) -> SqlResult<()> {
    if old.layout.transition.is_none() || new.layout.transition.is_none() {
        return Ok(());
    }
    let text = format!("table \"{}\" is being altered", old.name);
    Err(SqlError::new(SqlState::OBJECT_IN_USE, text).hint("Wait for its job, or use CANCEL JOB."))
}

/// True iff a column is there for the transition alone.
fn is_passing(table: &TableDescriptor, column: ColumnId) -> bool {
    column == MARK || table.layout.carrier(column).is_some()
}

/// True iff rows that were brought to a table's next form are as another plan wants them (F1). Names, numbers of indexes and oids may be others.
fn is_as_planned(table: &TableDescriptor, form: &NextForm) -> bool {
    let (Some(done), Some(wanted)) = (&table.layout.transition, &form.during.layout.transition)
    else {
        return false;
    };
    let [built, needed] = [table, &form.during]
        .map(|table| table.building.iter().map(|index| (&index.key, index.unique)));
    let [checked, demanded] =
        [done, wanted].map(|transition| transition.checks.iter().map(|(_, text)| text));
    let link =
        |key: &ForeignKeyDescriptor| (key.columns.clone(), key.target, key.target_columns.clone());
    let held = table.foreign_keys.iter().filter(|key| done.foreign_keys.contains(&key.oid));
    table.columns == form.during.columns
        && done.not_null == wanted.not_null
        && built.eq(needed)
        && checked.eq(demanded)
        && held.map(link).eq(form.foreign_keys.iter().map(link))
}

impl Work<'_> {
    /// Runs ALTER TABLE so that no row is gone through while the table waits. None if that cannot be, or is not worth it: then nothing is done.
    pub(super) async fn alter_by_transition(
        &mut self,
        old: &Table,
        alter: &AlterTable,
    ) -> SqlResult<Option<Vec<Notice>>> {
        let Some(text) = self.open.change.take() else { return Ok(None) };
        if !old.building.is_empty() || !self.is_for_a_job(old).await? {
            return Ok(None);
        }
        let begun = self.open.txn.savepoint().or_sql()?;
        let (notices, notes, after) = self.rehearse(old, alter, Vec::new()).await?;
        // Versions only grow, so no earlier transition has left this one in a row.
        let way = way(
            old,
            &after,
            &notes,
            old.version.cast_signed(),
            &self.settings.present().time_zone,
        )?;
        if !matches!(way, Way::Nothing) {
            self.open.txn.rollback_to(begun).or_sql()?;
            self.open.catalog.forget_read();
        }
        self.open.txn.release(begun).or_sql()?;
        match way {
            Way::Nothing => {}
            Way::Job(form) => self.begin_transition(*form, &notes, text).await?,
            Way::Alone => return Ok(None),
        }
        Ok(Some(notices))
    }

    /// Takes a statement's actions, and leaves the rows alone. Gives what it says, what it would have done to them, and the table afterwards.
    async fn rehearse(
        &mut self,
        old: &Table,
        alter: &AlterTable,
        prepared: Vec<ColumnDescriptor>,
    ) -> SqlResult<(Vec<Notice>, Box<Rehearsal>, Table)> {
        self.open.rehearsal = Some(Box::new(Rehearsal::new(old.id, prepared)));
        let notices = self.take_actions(old, alter).await;
        let notes = self
            .open
            .rehearsal
            .take()
            .ok_or_else(|| SqlError::internal("a rehearsal without notes"))?;
        Ok((notices?, notes, self.follow_change(old.id).await?))
    }

    async fn begin_transition(
        &mut self,
        form: NextForm,
        notes: &Rehearsal,
        text: String,
    ) -> SqlResult<()> {
        let NextForm { mut during, mut foreign_keys, .. } = form;
        for value in &notes.values {
            let (Origin::New(spec), Some(at)) = (&value.origin, during.position(value.column.id))
            else {
                continue;
            };
            // The sequence of the rehearsal has gone with that.
            let mut alone =
                TableDescriptor { columns: vec![value.column.clone()], ..during.clone() };
            self.generate(&mut alone, spec).await?;
            if let Some(column) = alone.columns.pop().filter(|_| !spec.generated.is_empty()) {
                (during.columns[at].generated, during.columns[at].default) =
                    (column.default.clone(), column.default);
            }
        }
        for key in &mut foreign_keys {
            key.oid = self.allocate(1).await?;
            self.enter_reference(during.id, key).await?;
        }
        self.keep_zones(&during).await?;
        let old = self.follow_change(during.id).await?;
        let transition =
            during.layout.transition.as_mut().ok_or_else(|| SqlError::internal("no transition"))?;
        transition.foreign_keys = foreign_keys.iter().map(|key| key.oid).collect();
        let writes = transition.mark.is_some();
        let left = Alteration { writes, validates: !writes || !foreign_keys.is_empty(), text };
        self.leave_job(&old, &old.name, Task::Transition(left), true).await?;
        during.foreign_keys.extend(foreign_keys);
        during.references.clone_from(&old.references);
        self.put_table(&old, during)
    }

    /// What was asked of the ranges of an index is asked of those of the one that will take its place.
    async fn keep_zones(&mut self, table: &TableDescriptor) -> SqlResult<()> {
        let span = |id| row::index_span(table.place(), id);
        for index in &table.building {
            if let Some(before) = table.indexes.iter().find(|before| before.oid == index.oid)
                && let Some(rule) = self.rule(&span(before.id).start).await?
            {
                self.open.txn.set_rule(span(index.id), Some(rule)).await.or_sql()?;
            }
        }
        Ok(())
    }

    /// Nobody writes for the next form any more. Carriers are still there, and so are the entries that were built.
    async fn end_transition(&mut self, during: &Table) -> SqlResult<Table> {
        let mut table = (**during).clone();
        table.building.clear();
        let transition = table.layout.transition.take().unwrap_or_default();
        self.put_table(during, table)?;
        for oid in transition.foreign_keys {
            self.remove_foreign_key(during.id, oid, |_| false).await?;
        }
        self.follow_change(during.id).await
    }

    /// All rows have the next form: the statement runs.
    pub(super) async fn complete_transition(
        &mut self,
        during: &Table,
        text: &str,
    ) -> SqlResult<()> {
        let (
            Some(transition),
            Some(Parsed { statement: Statement::Change(Change::AlterTable(alter)), .. }),
        ) = (&during.layout.transition, &sql_parse::parse(text)?.pop())
        else {
            return Err(SqlError::internal("a job without its transition, or its statement"));
        };
        self.enter().await?;
        let ended = self.end_transition(during).await?;
        let mut before =
            TableDescriptor { next_column: transition.next_column, ..(*ended).clone() };
        let carriers =
            before.columns.extract_if(.., |column| is_passing(during, column.id)).collect();
        self.put_table(&ended, before)?;
        let before = self.begin_change(during.id).await?;
        let (_, notes, after) = self.rehearse(&before, alter, carriers).await?;
        match way(
            &before,
            &after,
            &notes,
            transition.mark.unwrap_or_default(),
            &transition.time_zone,
        )? {
            Way::Job(form) if is_as_planned(during, &form) => self.arrive(during, &after, &form),
            _ => {
                let text = format!(
                    "what ALTER TABLE \"{}\" refers to has been changed meanwhile",
                    during.name
                );
                Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text)
                    .hint("Run the statement again."))
            }
        }
    }

    /// The table that the statement has made finds its values in carriers, and its entries where they were built.
    fn arrive(&mut self, during: &Table, after: &Table, form: &NextForm) -> SqlResult<()> {
        let mut table = Arc::unwrap_or_clone(after.clone());
        table.next_column = during.next_column;
        let is_superseded = |own: &ColumnId| form.moved.iter().any(|(column, _)| column == own);
        table.layout.moved.retain(|(own, _)| !is_superseded(own) && after.position(*own).is_some());
        table.layout.moved.extend(&form.moved);
        for (built, becomes) in during.building.iter().zip(&form.becomes) {
            let unused = match becomes {
                Some(at) => std::mem::replace(&mut table.indexes[*at].id, built.id),
                None => built.id,
            };
            let open = &mut *self.open;
            open.catalog.drop_index(&mut open.txn, during, unused)?;
        }
        self.put_table(after, table)
    }

    /// The table stays as it was: what was made for its next form goes.
    pub(super) async fn revert_transition(&mut self, during: &Table) -> SqlResult<()> {
        if during.layout.transition.is_none() {
            return Ok(());
        }
        for index in &during.building {
            let open = &mut *self.open;
            open.catalog.drop_index(&mut open.txn, during, index.id)?;
        }
        let ended = self.end_transition(during).await?;
        let passing = during.columns.iter().filter(|column| is_passing(during, column.id));
        let passing = passing.map(|column| Thing::Part(ended.clone(), Part::Column(column.id)));
        self.drop_all(passing.collect(), true).await.map(drop)
    }
}
