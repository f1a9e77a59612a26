//! Atomic online ALTER TABLE for large tables: new keys, columns, types and constraints.
//!
//! ```text
//!  statement: dry run         skips the rows and rolls back; `next_form` plans from the result
//!             version n + 1   *transition*: readers see the old schema; writers obey both
//!                             schemas and maintain the hidden new data
//!        job: processes existing rows in batches (`backfill`)
//!             version n + 2   the statement runs again and adopts the new columns and indexes
//! ```
//!
//! Each action thus has one implementation, shared with small tables and transaction blocks.
//! Columns keep their numbers and indexes their OIDs, so references stay valid. Two table versions
//! are never in use together (`catalog::lease`), so the intermediate states of F1's online schema
//! change (Rae et al., 2013) are unnecessary.
//!
//! - F1. No other change to the table is allowed during a transition (55006). The statement's other
//!   dependencies may change, so the job fails unless the final run yields the original plan.
//! - F2. A shadow column (`Carrier`) has the same value in any session, apart from randomness. A
//!   default is computed once per row and kept by later writes.
//! - F3. A row has either all of its shadow values and new index entries or none, as its mark
//!   records. A writer adds them all under the row lock, so no unmarked row moves behind the scan
//!   and no writer deletes another row's entry.
//!
//! These cases run in the statement's transaction instead: tables with children or an index build,
//! conversions that depend on session state beyond the time zone, new values for a referenced
//! column, and foreign keys to a key added by the same statement.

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

/// Fails with 55006 for any change during a transition, except ending it (F1).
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

/// Returns whether a column exists only for the transition.
fn is_passing(table: &TableDescriptor, column: ColumnId) -> bool {
    column == MARK || table.layout.carrier(column).is_some()
}

/// Returns whether the completed backfill satisfies `form` (F1), ignoring names, index IDs and
/// OIDs.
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
    /// Runs ALTER TABLE online. Returns `None`, with no effect, if that is impossible or not
    /// worthwhile.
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
        // Versions only increase, so no earlier transition used this mark.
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

    /// Runs the actions without touching rows. Returns the notices, skipped work and new
    /// descriptor.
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
            .ok_or_else(|| SqlError::internal("missing dry run state"))?;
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
            // The dry run's sequence was rolled back.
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

    /// Copies each index's zone configuration to its replacement.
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

    /// Stops writes for the new schema, keeping shadow columns and built entries.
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

    /// Runs the statement again once all rows are migrated.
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

    /// Points the final descriptor at the shadow columns and built indexes.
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

    /// Drops the transition's columns and indexes, restoring the old schema.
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
