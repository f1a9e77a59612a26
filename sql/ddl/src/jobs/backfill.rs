//! Online backfill and validation in batches. `completion` has the last step.
//!
//! ```text
//!  statement: lock, version n + 1   index `building` or constraint NOT VALID; writers obey it
//!        job: processes existing rows in batches
//!             lock, version n + 2   index readable or constraint valid; dropped on failure
//! ```
//!
//! - BACKFILL-1. No commit after the first step uses the previous version: its leases have ended,
//!   and unleased transactions read the descriptor. Each row either exists when the job starts or
//!   is handled by its writer.
//! - BACKFILL-2. An index entry is written by a transaction that has locked its row, or whose
//!   commit depends on its read of the row. The entry is therefore current, and overwrites no
//!   concurrent update. It also stores the row's expression values, unless the statement has
//!   (INDEX-VALUES-3).
//! - BACKFILL-3. Another row's entry under a unique key is current, and so a true duplicate.
//!   Writers delete only their own rows' entries from an index being built (`sql_exec::write`).
//! - BACKFILL-4. Validation reads all rows at one timestamp after the first step. With a timestamp
//!   per batch, a key update could move a row behind the scan, and such an update does not check
//!   unchanged foreign keys.
//! - BACKFILL-5. A job that makes a row reference a key locks that key, like any writer. Deletes at
//!   READ COMMITTED rely solely on this lock.
//! - BACKFILL-6. The scan reads after the first step, regardless of the runner's clock. An unleased
//!   commit on the old version may still be in flight; the scan either sees its row or pushes it
//!   past that step, where it fails.

use std::collections::BTreeMap;

use bytes::Bytes;
use sql_catalog::descriptor::layout::{MARK, Transition};
use sql_catalog::descriptor::{ColumnId, IndexDescriptor, TableDescriptor};
use sql_exec::store;
use sql_plan::Expr;
use sql_records::jobs::progress::Phase;
use sql_records::jobs::{Job, NamedCheck, Progress, Task};
use sql_rows::large::{self, Loader};
use sql_rows::{OrSql, Row, Spans, row};
use sql_statement::context::editor::{CatalogEditor, DataEditor};
use sql_statement::context::quoted;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;
use txn::db::{Access, Condition, RowLock, TxnHandle, TxnOptions, WaitPolicy, Writers};

use crate::catalog::Catalog;
use crate::change::Table;
use crate::computed::computed;
use crate::rows::{self, contains_null, duplicated, violated};
use crate::table::foreign_key;
use crate::{index_values, ingestion};

/// Returns the error for a job whose target was dropped.
pub(super) fn gone(job: &Job) -> SqlError {
    let text = match job.task {
        Some(Task::Index(_)) => "the index was dropped while it was being built",
        Some(Task::Recompute(_)) => "the table was dropped",
        Some(Task::Column(_)) => "the job was begun by an earlier build: run its statement again",
        Some(Task::Transition(_)) => "the table was dropped while it was being altered",
        _ => "the constraint was dropped while it was being validated",
    };
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text)
}

/// Passes a partition that was dropped. Fails if the job's own table was.
fn skip(job: &Job) -> SqlResult<Progress> {
    match job.parts.is_empty() {
        true => Err(gone(job)),
        false => Ok(Progress { is_through: true, ..job.progress.clone() }),
    }
}

/// Reads up to `count` further rows and returns them with the new checkpoint.
async fn next_rows(
    txn: &mut TxnHandle,
    table: &TableDescriptor,
    job: &Job,
    count: usize,
) -> SqlResult<(Vec<(Bytes, Bytes)>, Progress)> {
    let unread = Spans::of_rows(table).starting_at(job.progress.next.as_ref());
    let mut rows = unread.read(txn, count, Access::Plain).await?.to_vec();
    let fitting = Loader::new(table, None).group(rows.iter().map(|row| &row.value[..]))?;
    let is_through = rows.len() < count && fitting == rows.len();
    rows.truncate(fitting);
    let progress = Progress {
        next: rows.last().map(|last| row::after(&last.key)),
        rows: job.progress.rows + rows.len() as u64,
        is_through,
        ..job.progress.clone()
    };
    Ok((rows.into_iter().map(|row| (row.key, row.value)).collect(), progress))
}

pub(super) async fn table_of_job(catalog: &mut Catalog<'_>, job: &Job) -> SqlResult<Option<Table>> {
    catalog.table_by_id(job.current_table()).await
}

/// Locks and reads rows for an index, without waiting for those that others have locked
/// (BACKFILL-2).
async fn read_beside_locks(txn: &mut TxnHandle, keys: &[Bytes]) -> SqlResult<Vec<Option<Bytes>>> {
    let skip = RowLock { policy: WaitPolicy::Skip, ..RowLock::UPDATE };
    let mut found = txn.read_many(keys, Access::Lock(skip)).await.or_sql()?;
    // Passing a row's writer would only turn the wait into a failed commit.
    let txn = &mut *txn.with(Writers::Wait);
    for (key, value) in keys.iter().zip(&mut found).filter(|(_, value)| value.is_none()) {
        *value = txn.get(key.clone()).await.or_sql()?;
        txn.require(Condition::Unchanged(key));
    }
    Ok(found)
}

/// Backfills the next batch for an index or transition (BACKFILL-2). After a failed step it `waits`
/// for all row locks, because writers could otherwise fail every attempt.
#[txn::boxed]
pub async fn write_batch(
    cx: &mut DataEditor<'_>,
    job: &Job,
    count: usize,
    waits: bool,
) -> SqlResult<Progress> {
    let Some(table) = table_of_job(&mut Catalog::of(cx), job).await? else { return skip(job) };
    // The job's table version is committed at this read timestamp, so scan no earlier (BACKFILL-6).
    cx.session.engine.env.clock.reach(cx.open.txn.read_ts()).await;
    // Scan in a separate transaction, so concurrent inserts into the span do not conflict.
    let mut beside = cx.session.engine.db.begin(TxnOptions::default());
    let (found, progress) = next_rows(&mut beside, &table, job, count).await?;
    let transition = transition_of(job, &table);
    let (indexes, columns): (_, Vec<_>) = match (building_of(job, &table), transition) {
        (Some(at), _) => {
            (&table.building[at..=at], index_values::left_to_job(&table, &table.building[at]))
        }
        (None, Some(transition)) => {
            (&table.building[..], shadow_columns(transition).chain([MARK]).collect())
        }
        (None, None) => return Err(gone(job)),
    };
    let keys: Vec<Bytes> = found.into_iter().map(|(key, _)| key).collect();
    let found = match waits || transition.is_some() || !columns.is_empty() {
        true => cx.open.txn.read_many(&keys, Access::FOR_UPDATE).await.or_sql()?,
        false => read_beside_locks(&mut cx.open.txn, &keys).await?,
    };
    let mut loaded: Vec<Bytes> = found.iter().flatten().cloned().collect();
    Loader::new(&table, None).load(&mut cx.open.txn, &mut loaded).await?;
    let rows = loaded.iter().map(|value| crate::xmin::decode_row(&table, value));
    let mut rows = rows.collect::<SqlResult<Vec<Row>>>()?;
    rows.retain(|row| transition.is_none_or(|transition| transition.is_due(row)));
    if let (Some(computed), Some(primary)) =
        (computed(cx, &table, &columns, &rows).await?, table.primary())
    {
        rows = computed;
        for row in &rows {
            let entry = store::entry(&table, primary, row)?;
            let old = keys.binary_search(&entry.key).ok().and_then(|at| found[at].as_deref());
            replace_row(&mut cx.open.txn, (&table, primary), old.unwrap_or_default(), entry)
                .await?;
        }
    }
    if let Some(transition) = transition {
        check_next_form(cx, &table, transition, &rows).await?;
        check_next_keys(cx, &table, transition, &rows, true).await?;
    }
    for index in indexes {
        put_entries(cx, &table, index, &rows).await?;
    }
    Ok(progress)
}

/// Stores a row again, and writes or deletes the large values by which it differs from `old`.
async fn replace_row(
    txn: &mut TxnHandle,
    (table, primary): (&TableDescriptor, &IndexDescriptor),
    old: &[u8],
    mut entry: store::Entry,
) -> SqlResult<()> {
    let chunks = store::side_entries((table, primary), &[], &mut entry)?;
    let mut chunks = BTreeMap::from_iter(chunks);
    for reference in row::references(old)? {
        for key in reference.keys(&row::index_prefix(table.place(), primary.id.side())) {
            if chunks.remove(&key).is_none() {
                txn.delete(key).or_sql()?;
            }
        }
    }
    rows::put_all(txn, chunks.into_iter().collect()).await?;
    txn.put(entry.key, entry.value).or_sql()
}

/// Fails with 23502 or 23514 if a row and its shadow columns violate the new schema.
pub(super) async fn check_next_form(
    cx: &mut DataEditor<'_>,
    table: &Table,
    transition: &Transition,
    rows: &[Row],
) -> SqlResult<()> {
    for at in transition.not_null.iter().filter_map(|id| table.position(*id)) {
        if rows.iter().any(|row| row[at].is_null()) {
            return Err(contains_null(table, &table.display_name(&table.columns[at])));
        }
    }
    for (name, condition) in &transition.checks {
        if !all_satisfy(cx, table, condition, rows).await? {
            return Err(violated(table, name));
        }
    }
    Ok(())
}

/// Fails with 23503 if a row violates a foreign key of the new schema (BACKFILL-4, BACKFILL-5).
async fn check_next_keys(
    cx: &mut DataEditor<'_>,
    table: &Table,
    transition: &Transition,
    rows: &[Row],
    holds: bool,
) -> SqlResult<()> {
    for key in table.foreign_keys.iter().filter(|key| transition.foreign_keys.contains(&key.oid)) {
        cx.check_referring(table, key, rows, holds).await?;
    }
    Ok(())
}

async fn all_satisfy(
    cx: &mut DataEditor<'_>,
    table: &Table,
    condition: &str,
    rows: &[Row],
) -> SqlResult<bool> {
    let condition = cx.bind_condition(condition, table).await?;
    Ok(cx.filter(table, rows, Expr::Not(Box::new(condition))).await?.is_empty())
}

/// Writes the entries of rows that are locked (BACKFILL-3).
async fn put_entries(
    cx: &mut CatalogEditor<'_>,
    table: &Table,
    index: &IndexDescriptor,
    rows: &[Row],
) -> SqlResult<()> {
    if !index.is_ordered() {
        return rows::add_search_entries(cx, table, index, rows).await;
    }
    let mut entries = BTreeMap::new();
    let mut exclusive = Vec::new();
    let mut side = Vec::new();
    for row in rows {
        let mut entry = store::entry(table, index, row)?;
        side.extend(store::side_entries((table, index), row, &mut entry)?);
        if entry.exclusive {
            exclusive.push(entry.key.clone());
        }
        if entries.insert(entry.key, (entry.value, row)).is_some() {
            return Err(duplicated(table, index, row));
        }
    }
    let txn = &mut cx.open.txn;
    let found = txn.read_many(&exclusive, Access::FOR_UPDATE).await.or_sql()?;
    for (key, found) in exclusive.iter().zip(found) {
        if let (Some(found), Some((value, row))) = (found, entries.get(key))
            && found != *value
        {
            return Err(duplicated(table, index, row));
        }
    }
    rows::put_all(txn, side).await?;
    entries.into_iter().try_for_each(|(key, (value, _))| txn.put(key, value)).or_sql()
}

/// Validates a constraint of a large table with one query.
async fn validate_at_once(
    cx: &mut DataEditor<'_>,
    job: &Job,
    table: &Table,
    constraint: Constraint,
) -> SqlResult<Progress> {
    match (constraint, not_null_of(job)) {
        (Constraint::ForeignKey(at), _) => {
            foreign_key::check_foreign_key(cx, table, &table.foreign_keys[at]).await?
        }
        (Constraint::Check(_), Some(column)) => rows::check_no_nulls(cx, table, column).await?,
        (Constraint::Check(at), None) => rows::check_rows(cx, table, &table.checks[at]).await?,
    }
    let counted = cx.first_row("count(*)", &format!("only {}", quoted(table))).await?;
    let Some(&[Datum::Int8(rows)]) = counted.as_deref() else {
        return Err(SqlError::internal("expected a row count"));
    };
    Ok(Progress { rows: rows.cast_unsigned(), is_through: true, ..job.progress.clone() })
}

/// Validates the next batch. The transaction must read at the job's fixed timestamp (BACKFILL-4).
#[txn::boxed]
pub async fn validate_batch(
    cx: &mut DataEditor<'_>,
    job: &Job,
    count: usize,
) -> SqlResult<Progress> {
    let Some(table) = table_of_job(&mut Catalog::of(cx), job).await? else { return skip(job) };
    if job.progress.next.is_none()
        && let Some(constraint) = constraint_of(job, &table)
        && ingestion::is_worthwhile(cx, &table).await?
    {
        let tallies = &cx.session.engine.monitor.tallies;
        tallies.set_phase(job, Phase::Querying);
        let validated = validate_at_once(cx, job, &table, constraint).await;
        tallies.set_phase(job, Phase::Recorded);
        match validated {
            // Batches need neither much memory nor temporary files.
            Err(error) if error.state.as_str().starts_with("53") => {}
            validated => return validated,
        }
    }
    let (found, progress) = next_rows(&mut cx.open.txn, &table, job, count).await?;
    let found = found.into_iter().map(|(_, value)| value).collect();
    let rows = large::decode_rows(&mut cx.open.txn, &table, found).await?;
    if let Some(transition) = transition_of(job, &table) {
        // Backfilled rows were checked as they were written.
        if transition.mark.is_none() {
            let computed =
                computed(cx, &table, &shadow_columns(transition).collect::<Vec<_>>(), &rows)
                    .await?;
            check_next_form(cx, &table, transition, computed.as_ref().unwrap_or(&rows)).await?;
        }
        check_next_keys(cx, &table, transition, &rows, false).await?;
        return Ok(progress);
    }
    match constraint_of(job, &table).ok_or_else(|| gone(job))? {
        Constraint::ForeignKey(at) => {
            cx.check_referring(&table, &table.foreign_keys[at], &rows, false).await?
        }
        Constraint::Check(at) => {
            if !all_satisfy(cx, &table, &table.checks[at].expr, &rows).await? {
                return Err(match not_null_of(job) {
                    Some(column) => contains_null(&table, column),
                    None => violated(&table, &table.checks[at].name),
                });
            }
        }
    }
    Ok(progress)
}

/// A constraint's kind and position in the descriptor.
pub(super) enum Constraint {
    Check(usize),
    ForeignKey(usize),
}

pub(super) fn building_of(job: &Job, table: &TableDescriptor) -> Option<usize> {
    table.building.iter().position(|index| job.task == Some(Task::Index(index.id.0)))
}

pub(super) fn transition_of<'t>(job: &Job, table: &'t TableDescriptor) -> Option<&'t Transition> {
    table.layout.transition.as_deref().filter(|_| matches!(job.task, Some(Task::Transition(_))))
}

pub(super) fn shadow_columns(transition: &Transition) -> impl Iterator<Item = ColumnId> {
    transition.shadow_columns.iter().map(|shadow| shadow.column)
}

/// Returns the column whose NOT NULL the job's check enforces.
pub(super) fn not_null_of(job: &Job) -> Option<&str> {
    match &job.task {
        Some(Task::Check(NamedCheck { not_null, .. })) => not_null.as_deref(),
        _ => None,
    }
}

pub(super) fn constraint_of(job: &Job, table: &TableDescriptor) -> Option<Constraint> {
    match job.task.as_ref()? {
        Task::Check(named) => {
            let mut checks = table.checks.iter();
            checks
                .position(|check| check.name == named.name && check.expr == named.expr)
                .map(Constraint::Check)
        }
        Task::ForeignKey(oid) => {
            table.foreign_keys.iter().position(|key| key.oid == *oid).map(Constraint::ForeignKey)
        }
        _ => None,
    }
}
