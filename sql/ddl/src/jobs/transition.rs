//! Atomic online ALTER TABLE for large tables: new keys, columns, types and constraints.
//!
//! ```text
//!  statement: dry run         skips the rows and rolls back; `transition_plan` uses the result
//!             version n + 1   *transition*: readers see the old schema; writers obey both
//!                             schemas and maintain the hidden new data
//!        job: processes existing rows in batches (`backfill`)
//!             version n + 2   the statement runs again and adopts the new columns and indexes
//! ```
//!
//! Each action thus has one implementation, shared with small tables and transaction blocks.
//! Columns keep their numbers and indexes their OIDs, so references stay valid. Two table versions
//! are never in use together (`sql_catalog_store::lease`), so the intermediate states of TRANSITION-1's
//! online schema change (Rae et al., 2013) are unnecessary.
//!
//! - TRANSITION-1. No other change to the table is allowed during a transition (55006). The
//!   statement's other dependencies may change, so the job fails unless the final run yields the
//!   original plan.
//! - TRANSITION-2. A shadow column (`Carrier`) has the same value in any session and at any time,
//!   apart from volatile functions. A default is computed once per row and kept by later writes.
//! - TRANSITION-3. A row has either all of its shadow values and new index entries or none, as its
//!   mark records. A writer adds them all under the row lock, so no unmarked row moves behind the
//!   scan and no writer deletes another row's entry.
//!
//! A partitioned table has a transition in each table of its family, and one job with a part for
//! each. Where no row needs work, the transition is empty, and only keeps other changes away.
//!
//! These cases run in the statement's transaction instead: inheritance parents, tables with an index
//! build, conversions that depend on session state beyond the time zone, new values for a referenced
//! column, foreign keys to a key added by the same statement, and changes of a column that is
//! computed on read. So do a partitioned table's new sequences, global keys and keys to itself.

use std::sync::Arc;

use sql_catalog::descriptor::foreign_key::ForeignKeyDescriptor;
use sql_catalog::descriptor::layout::{self, MARK};
use sql_catalog::descriptor::{ColumnDescriptor, ColumnId, TableDescriptor};
use sql_catalog_store::level::Level;
use sql_exec::sink::Notice;
use sql_parse::{AlterAction, AlterTable, Ddl, Parsed, Statement};
use sql_records::jobs::{Alteration, Task};
use sql_rows::{OrSql, row};
use sql_statement::context::editor::{CatalogEditor, DataEditor};
use sql_statement::dry_run::{DryRun, Origin, Value};
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::TxnHandle;

use super::transition_plan::{Clock, Strategy, TransitionPlan, plan};
use crate::catalog::Catalog;
use crate::change::{self, Table};
use crate::object_address::{ObjectAddress, Part};
use crate::recursion::{Cascade, Transition};
use crate::table::{alter_table, foreign_key, generated, online, partition_jobs};

/// Returns whether a column exists only for the transition.
fn is_transitional(table: &TableDescriptor, column: ColumnId) -> bool {
    column == MARK || table.layout.shadow_column(column).is_some()
}

/// Returns whether the completed backfill satisfies `form` (TRANSITION-1), ignoring names, index
/// IDs and OIDs.
fn is_as_planned(table: &TableDescriptor, form: &TransitionPlan) -> bool {
    let (Some(done), Some(wanted)) = (&table.layout.transition, &form.during.layout.transition)
    else {
        return false;
    };
    let [built, needed] = [table, &form.during]
        .map(|table| table.building.iter().map(|index| (&index.key, index.unique, &index.shards)));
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

/// Returns whether an action on a partitioned table may have work in the rows of its partitions.
fn reaches_rows(action: &AlterAction) -> bool {
    match action {
        AlterAction::AddConstraint(added) => !added.not_valid,
        AlterAction::SetNotNull { not_null, .. } => *not_null,
        AlterAction::AddColumn { .. }
        | AlterAction::DropColumn { .. }
        | AlterAction::DropConstraint { .. }
        | AlterAction::SetExpression { .. }
        | AlterAction::SetType { .. } => true,
        _ => false,
    }
}

/// Returns the tables whose rows a job could migrate, beginning with the statement's own.
async fn tables_of(
    cx: &mut CatalogEditor<'_>,
    old: &Table,
    alter: &AlterTable,
) -> SqlResult<Option<Vec<Table>>> {
    // These actions concern only the table's own rows.
    let moves_own = alter.actions.iter().all(|it| matches!(it, AlterAction::Distribution(_)));
    let tables = if old.family.children.is_empty() || moves_own && !old.is_partitioned() {
        online::needs_job(cx, old).await?.then(|| vec![old.clone()])
    } else if !alter.only && alter.actions.iter().any(reaches_rows) {
        let tables = partition_jobs::tables_of_job(cx, old).await?;
        // No partition may get a job of its own.
        cx.open.alone = false;
        tables
    } else {
        None
    };
    Ok(tables.filter(|tables| tables.iter().all(|table| table.building.is_empty())))
}

/// A table before a dry run and after it, with the work that the dry run has skipped.
struct Change {
    before: Table,
    after: Table,
    notes: DryRun,
}

impl Change {
    /// Plans the migration of the rows. `family` are the changes of the same statement.
    fn plan(&self, family: &[Change], mark: i64, clock: Clock<'_>) -> SqlResult<Strategy> {
        let form = match plan(&self.before, &self.after, &self.notes, mark, clock)? {
            Strategy::Job(form) if family.len() > 1 => form,
            strategy => return Ok(strategy),
        };
        // The partitions' values would come from a sequence that the dry run has rolled back.
        let has_sequence =
            |it: &Value| matches!(&it.origin, Origin::New(spec) if !spec.generated.is_empty());
        let is_in_family = |id| family.iter().any(|change| change.before.id == id);
        if self.notes.values.iter().any(has_sequence)
            || form.foreign_keys.iter().any(|key| is_in_family(key.target))
        {
            return Ok(Strategy::Alone);
        }
        Ok(if self.before.is_partitioned() { Strategy::Nothing } else { Strategy::Job(form) })
    }
}

impl Transition for DataEditor<'_> {
    async fn alter_by_transition(
        &mut self,
        old: &Table,
        alter: &AlterTable,
    ) -> SqlResult<Option<Vec<Notice>>> {
        let Some(text) = self.open.change.take() else { return Ok(None) };
        let Some(tables) = tables_of(self, old, alter).await? else { return Ok(None) };
        let begun = self.open.txn.savepoint().or_sql()?;
        let tables = tables.into_iter().map(|table| (table, Vec::new())).collect();
        let (notices, changes) = dry_run_actions(self, tables, alter).await?;
        let time_zone = self.session.settings.present().time_zone.clone();
        let clock = (&*time_zone, Some(self.session.statement_time));
        // Versions only increase, so no earlier transition used this mark.
        let plans =
            changes.iter().map(|it| it.plan(&changes, it.before.version.cast_signed(), clock));
        let plans = plans.collect::<SqlResult<Vec<_>>>()?;
        let is_done = plans.iter().all(|plan| matches!(plan, Strategy::Nothing));
        if !is_done {
            self.open.txn.rollback_to(begun).or_sql()?;
            self.open.catalog.forget_read();
        }
        self.open.txn.release(begun).or_sql()?;
        if plans.iter().any(|plan| matches!(plan, Strategy::Alone)) {
            return Ok(None);
        }
        if !is_done {
            Box::pin(begin_transition(self, &changes, plans, text)).await?;
        }
        Ok(Some(notices))
    }
}

/// Runs the actions without touching the rows of these tables, of which the first is the
/// statement's own. Each comes with the shadow columns that its rows already have.
async fn dry_run_actions(
    cx: &mut DataEditor<'_>,
    tables: Vec<(Table, Vec<ColumnDescriptor>)>,
    alter: &AlterTable,
) -> SqlResult<(Vec<Notice>, Vec<Change>)> {
    let all: Vec<Table> = tables.iter().map(|(table, _)| table.clone()).collect();
    let notes = tables.into_iter().map(|(table, prepared)| (table.id, DryRun::new(prepared)));
    cx.open.dry_run = notes.collect();
    let notices = alter_table::take_actions(cx, &all[0], alter).await;
    let mut notes = std::mem::take(&mut cx.open.dry_run);
    let notices = notices?;
    let mut changes = Vec::new();
    for before in all {
        let notes = notes.remove(&before.id);
        let notes = notes.ok_or_else(|| SqlError::internal("missing dry run state"))?;
        changes.push(Change { after: cx.follow_change(before.id).await?, before, notes });
    }
    Ok((notices, changes))
}

async fn begin_transition(
    cx: &mut DataEditor<'_>,
    changes: &[Change],
    plans: Vec<Strategy>,
    text: String,
) -> SqlResult<()> {
    // A statement that only adds foreign keys has not waited for readers so far.
    cx.open.catalog.set_change_level(Level::Structure);
    let is_family = changes.len() > 1;
    let mut tables = Vec::new();
    let mut parts = Vec::new();
    for (Change { before, notes, .. }, plan) in changes.iter().zip(plans) {
        cx.follow_change(before.id).await?;
        if is_family {
            online::check_no_validation(cx, before.id).await?;
        }
        let is_empty = !matches!(plan, Strategy::Job(_));
        let during = match plan {
            Strategy::Job(form) => prepare(cx, *form, notes).await?,
            _ => unchanged(before),
        };
        let transition = during.layout.transition.as_deref().cloned().unwrap_or_default();
        let writes = transition.mark.is_some();
        let has_keys = !transition.foreign_keys.is_empty();
        // Only the statement's own table keeps the text.
        let text = if parts.is_empty() { text.clone() } else { String::new() };
        let left = Alteration { writes, validates: !writes || has_keys, text };
        let mut part = partition_jobs::part_of(cx, before, Task::Transition(left)).await?;
        part.is_through |= is_empty;
        // Rows that gain a reference must lock its key (BACKFILL-5), which needs batches.
        tables.push((during, writes && !has_keys && !part.is_through));
        parts.push(part);
    }
    let root = &changes[0].before;
    let task = parts[0].task.clone().ok_or_else(|| SqlError::internal("no task"))?;
    parts.retain(|_| is_family);
    let job = online::create_job_with_parts(cx, root, &root.name, (task, parts), true).await?;
    for (mut during, may_ingest) in tables {
        if may_ingest {
            online::offer_ingestion(cx, &mut during, job).await?;
        }
        let old = cx.follow_change(during.id).await?;
        during.references.clone_from(&old.references);
        Catalog::of(cx).update(&old, during)?;
    }
    Ok(())
}

/// Returns a descriptor with an empty transition.
fn unchanged(table: &TableDescriptor) -> TableDescriptor {
    let mut during = table.clone();
    during.layout.transition = Some(Box::new(layout::Transition {
        next_column: table.next_column,
        next_hidden: table.layout.next_hidden,
        ..Default::default()
    }));
    during
}

/// Creates what a plan needs outside its table, and returns the descriptor for the transition.
async fn prepare(
    cx: &mut DataEditor<'_>,
    form: TransitionPlan,
    notes: &DryRun,
) -> SqlResult<TableDescriptor> {
    let TransitionPlan { mut during, mut foreign_keys, .. } = form;
    for value in &notes.values {
        let (Origin::New(spec), Some(at)) = (&value.origin, during.position(value.column.id))
        else {
            continue;
        };
        // The dry run's sequence was rolled back.
        let mut alone = TableDescriptor { columns: vec![value.column.clone()], ..during.clone() };
        generated::generate(cx, &mut alone, spec).await?;
        if let Some(column) = alone.columns.pop().filter(|_| !spec.generated.is_empty()) {
            (during.columns[at].generated, during.columns[at].default) =
                (column.default.clone(), column.default);
        }
    }
    for key in &mut foreign_keys {
        key.oid = Catalog::of(cx).allocate(1).await?;
        foreign_key::enter_reference(cx, during.id, key).await?;
        foreign_key::enter_references_below(cx, key.target).await?;
    }
    keep_zones(&mut cx.open.txn, &during).await?;
    let transition =
        during.layout.transition.as_mut().ok_or_else(|| SqlError::internal("no transition"))?;
    transition.foreign_keys = foreign_keys.iter().map(|key| key.oid).collect();
    during.foreign_keys.extend(foreign_keys);
    Ok(during)
}

/// Copies each index's zone configuration to its replacement.
async fn keep_zones(txn: &mut TxnHandle, table: &TableDescriptor) -> SqlResult<()> {
    let span = |id| row::index_span(table.place(), id);
    for index in &table.building {
        if let Some(before) = table.indexes.iter().find(|before| before.oid == index.oid)
            && let Some(rule) = txn::zone_config::get(txn, &span(before.id).start).await.or_sql()?
        {
            txn::zone_config::set(txn, span(index.id), Some(rule)).await.or_sql()?;
        }
    }
    Ok(())
}

/// Stops writes for the new schema, keeping shadow columns and built entries.
async fn end_transition(cx: &mut CatalogEditor<'_>, during: &Table) -> SqlResult<Table> {
    let mut table = (**during).clone();
    table.building.clear();
    let transition = table.layout.transition.take().unwrap_or_default();
    Catalog::of(cx).update(during, table)?;
    for oid in transition.foreign_keys {
        foreign_key::remove_foreign_key(cx, during.id, oid, |_| false).await?;
    }
    cx.follow_change(during.id).await
}

/// Runs the statement again once all rows are migrated. The first table is the statement's own.
pub(super) async fn complete_transition(
    cx: &mut DataEditor<'_>,
    tables: &[Table],
    text: &str,
) -> SqlResult<()> {
    let lost = || SqlError::internal("a job without its transition, or its statement");
    let Some(Parsed { statement: Statement::Ddl(Ddl::AlterTable(alter)), .. }) =
        &sql_parse::parse(text)?.pop()
    else {
        return Err(lost());
    };
    change::enter(cx).await?;
    let mut prepared = Vec::new();
    for during in tables {
        let transition = during.layout.transition.as_ref().ok_or_else(lost)?;
        let ended = end_transition(cx, during).await?;
        let mut before =
            TableDescriptor { next_column: transition.next_column, ..(*ended).clone() };
        before.layout.next_hidden = transition.next_hidden;
        let shadow_columns =
            before.columns.extract_if(.., |column| is_transitional(during, column.id)).collect();
        Catalog::of(cx).update(&ended, before)?;
        prepared.push((cx.begin_change(during.id).await?, shadow_columns));
    }
    cx.open.alone &= tables.len() == 1;
    let (_, changes) = dry_run_actions(cx, prepared, alter).await?;
    for (change, during) in changes.iter().zip(tables) {
        let transition = during.layout.transition.as_ref().ok_or_else(lost)?;
        let clock = (transition.time_zone.as_str(), transition.time);
        match change.plan(&changes, transition.mark.unwrap_or_default(), clock)? {
            Strategy::Job(form) if is_as_planned(during, &form) => {
                adopt_shadow_data(&mut Catalog::of(cx), during, &change.after, &form)?;
            }
            Strategy::Nothing if unchanged(during).layout == during.layout => {}
            _ => {
                let name = &tables[0].name;
                let text =
                    format!("what ALTER TABLE \"{name}\" refers to has been changed meanwhile");
                return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text)
                    .hint("Run the statement again."));
            }
        }
    }
    Ok(())
}

/// Points the final descriptor at the shadow columns and built indexes.
fn adopt_shadow_data(
    catalog: &mut Catalog<'_>,
    during: &Table,
    after: &Table,
    form: &TransitionPlan,
) -> SqlResult<()> {
    let mut table = Arc::unwrap_or_clone(after.clone());
    table.next_column = during.next_column;
    table.layout.next_hidden = during.layout.next_hidden;
    let is_superseded = |own: &ColumnId| form.moved.iter().any(|(column, _)| column == own);
    table.layout.moved.retain(|(own, _)| !is_superseded(own) && after.position(*own).is_some());
    table.layout.moved.extend(&form.moved);
    for (built, becomes) in during.building.iter().zip(&form.becomes) {
        let unused = match becomes {
            Some(at) => {
                // The cluster may have been upgraded since the job began.
                table.indexes[*at].stores_include = built.stores_include;
                std::mem::replace(&mut table.indexes[*at].id, built.id)
            }
            None => built.id,
        };
        catalog.drop_index(during, unused)?;
    }
    catalog.update(after, table)
}

/// Drops the transition's columns and indexes, restoring the old schema.
pub(super) async fn revert_transition(cx: &mut DataEditor<'_>, during: &Table) -> SqlResult<()> {
    if during.layout.transition.is_none() {
        return Ok(());
    }
    for index in &during.building {
        Catalog::of(cx).drop_index(during, index.id)?;
    }
    let ended = end_transition(cx, during).await?;
    let passing = during.columns.iter().filter(|column| is_transitional(during, column.id));
    let passing = passing.map(|column| ObjectAddress::Part(ended.clone(), Part::Column(column.id)));
    cx.drop_all(passing.collect(), true).await.map(drop)
}
