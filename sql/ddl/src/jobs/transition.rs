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
//! These cases run in the statement's transaction instead: tables with children or an index build,
//! conversions that depend on session state beyond the time zone, new values for a referenced
//! column, foreign keys to a key added by the same statement, and changes of a column that is
//! computed on read.

use std::sync::Arc;

use sql_catalog::descriptor::foreign_key::ForeignKeyDescriptor;
use sql_catalog::descriptor::layout::MARK;
use sql_catalog::descriptor::{ColumnDescriptor, ColumnId, TableDescriptor};
use sql_exec::sink::Notice;
use sql_parse::{AlterTable, Ddl, Parsed, Statement};
use sql_records::jobs::{Alteration, Task};
use sql_rows::{OrSql, row};
use sql_statement::context::editor::{CatalogEditor, DataEditor};
use sql_statement::dry_run::{DryRun, Origin};
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::TxnHandle;

use super::transition_plan::{Strategy, TransitionPlan, plan};
use crate::catalog::Catalog;
use crate::change::{self, Table};
use crate::object_address::{ObjectAddress, Part};
use crate::recursion::{Cascade, Transition};
use crate::table::{alter_table, foreign_key, generated, online};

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

impl Transition for DataEditor<'_> {
    async fn alter_by_transition(
        &mut self,
        old: &Table,
        alter: &AlterTable,
    ) -> SqlResult<Option<Vec<Notice>>> {
        let Some(text) = self.open.change.take() else { return Ok(None) };
        if !old.building.is_empty() || !online::needs_job(self, old).await? {
            return Ok(None);
        }
        let begun = self.open.txn.savepoint().or_sql()?;
        let (notices, notes, after) = dry_run_actions(self, old, alter, Vec::new()).await?;
        // Versions only increase, so no earlier transition used this mark.
        let strategy = plan(
            old,
            &after,
            &notes,
            old.version.cast_signed(),
            (&self.session.settings.present().time_zone, Some(self.session.statement_time)),
        )?;
        if !matches!(strategy, Strategy::Nothing) {
            self.open.txn.rollback_to(begun).or_sql()?;
            self.open.catalog.forget_read();
        }
        self.open.txn.release(begun).or_sql()?;
        match strategy {
            Strategy::Nothing => {}
            Strategy::Job(form) => begin_transition(self, *form, &notes, text).await?,
            Strategy::Alone => return Ok(None),
        }
        Ok(Some(notices))
    }
}

/// Runs the actions without touching rows. Returns the notices, skipped work and new
/// descriptor.
async fn dry_run_actions(
    cx: &mut DataEditor<'_>,
    old: &Table,
    alter: &AlterTable,
    prepared: Vec<ColumnDescriptor>,
) -> SqlResult<(Vec<Notice>, Box<DryRun>, Table)> {
    cx.open.dry_run = Some(Box::new(DryRun::new(old.id, prepared)));
    let notices = alter_table::take_actions(cx, old, alter).await;
    let notes =
        cx.open.dry_run.take().ok_or_else(|| SqlError::internal("missing dry run state"))?;
    Ok((notices?, notes, cx.follow_change(old.id).await?))
}

async fn begin_transition(
    cx: &mut CatalogEditor<'_>,
    form: TransitionPlan,
    notes: &DryRun,
    text: String,
) -> SqlResult<()> {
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
    }
    keep_zones(&mut cx.open.txn, &during).await?;
    let old = cx.follow_change(during.id).await?;
    let transition =
        during.layout.transition.as_mut().ok_or_else(|| SqlError::internal("no transition"))?;
    transition.foreign_keys = foreign_keys.iter().map(|key| key.oid).collect();
    let writes = transition.mark.is_some();
    let left = Alteration { writes, validates: !writes || !foreign_keys.is_empty(), text };
    let job = online::create_job(cx, &old, &old.name, Task::Transition(left), true).await?;
    // Rows that gain a reference must lock its key (BACKFILL-5), which needs batches.
    if writes && foreign_keys.is_empty() {
        online::offer_ingestion(cx, &mut during, job).await?;
    }
    during.foreign_keys.extend(foreign_keys);
    during.references.clone_from(&old.references);
    Catalog::of(cx).update(&old, during)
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

/// Runs the statement again once all rows are migrated.
pub(super) async fn complete_transition(
    cx: &mut DataEditor<'_>,
    during: &Table,
    text: &str,
) -> SqlResult<()> {
    let (Some(transition), Some(Parsed { statement: Statement::Ddl(Ddl::AlterTable(alter)), .. })) =
        (&during.layout.transition, &sql_parse::parse(text)?.pop())
    else {
        return Err(SqlError::internal("a job without its transition, or its statement"));
    };
    change::enter(cx).await?;
    let ended = end_transition(cx, during).await?;
    let mut before = TableDescriptor { next_column: transition.next_column, ..(*ended).clone() };
    before.layout.next_hidden = transition.next_hidden;
    let shadow_columns =
        before.columns.extract_if(.., |column| is_transitional(during, column.id)).collect();
    Catalog::of(cx).update(&ended, before)?;
    let before = cx.begin_change(during.id).await?;
    let (_, notes, after) = dry_run_actions(cx, &before, alter, shadow_columns).await?;
    let clock = (transition.time_zone.as_str(), transition.time);
    match plan(&before, &after, &notes, transition.mark.unwrap_or_default(), clock)? {
        Strategy::Job(form) if is_as_planned(during, &form) => {
            adopt_shadow_data(&mut Catalog::of(cx), during, &after, &form)
        }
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
