//! Stores the values of a new index's expressions and predicate in the existing rows.
//!
//! The values are written as amendments ([`txn::db::bulk::amend`]), outside the schema change's transaction.
//! Readers with an earlier descriptor skip them like a dropped column, and row locks do not matter.
//!
//! - INDEX-VALUES-1. A rollback leaves the values behind, and frees their column IDs. A statement
//!   therefore stores them under reserved IDs, which no other kind of column uses. It writes every
//!   row, even for NULL, so that it replaces what a failed build has left and refuses its late
//!   requests.
//! - INDEX-VALUES-2. A job's columns are committed, and writers fill them. The job computes a row's
//!   values only if all are NULL, and builds the entries from stored values. A function that is
//!   wrongly marked IMMUTABLE therefore cannot make an entry differ from its row.
//! - INDEX-VALUES-3. A writer may have read a row before a job amended it, and would then not
//!   delete the row's entry. Only a job that repairs its entries from a change log may therefore
//!   amend. One that works in batches rewrites the rows, unless its statement has stored the values
//!   while it excluded writers.

use bytes::Bytes;
use sql_catalog::descriptor::{ColumnId, IndexDescriptor, TableDescriptor};
use sql_plan::Expr;
use sql_rows::large::{self, Loader};
use sql_rows::notes::{self, Stamp};
use sql_rows::pages::{self, Pages};
use sql_rows::{OrSql, Row, Spans, row};
use sql_statement::context::editor::{CatalogEditor, DataEditor};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;
use txn::api::{Amend, MAX_VALUE_BYTES};
use txn::db::{Access, Flush, TxnError, TxnHandle, bulk, written};

use crate::change::{self, Table};
use crate::{computed, ingestion, rows};

/// The first reserved ID (INDEX-VALUES-1).
const RESERVED: u16 = 0x8000;
/// The most rows whose values a statement stores for its job, while writers wait (INDEX-VALUES-3).
const MAX_ROWS_BEFORE_JOB: usize = 10_000;
/// The attempts of a job before it locks the rows that writers keep changing, and in all.
const UNLOCKED_ATTEMPTS: usize = 2;
const MAX_ATTEMPTS: usize = 5;

/// Returns the hidden columns that hold an index's expressions and predicate.
fn columns_of(table: &TableDescriptor, index: &IndexDescriptor) -> Vec<ColumnId> {
    let is_computed = |id: &ColumnId| {
        let column = table.position(*id).map(|at| &table.columns[at]);
        column.is_some_and(|column| column.hidden && column.generated.is_some())
    };
    index.key.iter().map(|(id, _)| *id).filter(is_computed).collect()
}

/// Returns whether the statement that starts a job should call [`add_columns`] (INDEX-VALUES-3).
pub(crate) async fn precede_job(cx: &mut CatalogEditor<'_>, table: &Table) -> SqlResult<bool> {
    Ok(!ingestion::is_worthwhile(cx, table).await?
        && !rows::has_more_rows_than(&mut cx.open.txn, table, MAX_ROWS_BEFORE_JOB).await?)
}

/// Returns those of an index's hidden columns that its statement has not given to all rows.
pub(crate) fn left_to_job(table: &TableDescriptor, index: &IndexDescriptor) -> Vec<ColumnId> {
    let mut columns = columns_of(table, index);
    columns.retain(|id| table.layout.stored(*id).0 < RESERVED);
    columns
}

/// Gives all rows the columns that `new` adds to `old`, while the schema lock excludes writers.
/// `values` computes them from an `old` row.
pub(crate) async fn add_columns(
    cx: &mut DataEditor<'_>,
    old: &Table,
    new: &mut TableDescriptor,
    values: &[Expr],
) -> SqlResult<()> {
    if change::dry_run(cx.open, old.id).is_some()
        || !rows::has_more_rows_than(&mut cx.open.txn, old, 0).await?
    {
        return Ok(());
    }
    if new.next_hidden() >= RESERVED {
        let text = format!("table \"{}\" has had too many index expressions", new.name);
        return Err(SqlError::new(SqlState::TOO_MANY_COLUMNS, text));
    }
    let added = new.columns[old.columns.len()..].iter().map(|column| column.id);
    let stored: Vec<_> = added.clone().map(|id| ColumnId(RESERVED + id.0)).collect();
    new.layout.moved.extend(added.zip(stored.iter().copied()));
    amend_all(cx, old, (&stored, values)).await?;
    if cx.open.txn.try_catch_up().await.or_sql()? {
        return Ok(());
    }
    // The index would be built from a snapshot that precedes the amendments.
    let text = "could not serialize access due to concurrent update";
    Err(SqlError::new(SqlState::SERIALIZATION_FAILURE, text))
}

async fn amend_all(
    cx: &mut DataEditor<'_>,
    table: &Table,
    (stored, values): (&[ColumnId], &[Expr]),
) -> SqlResult<()> {
    let mut pages = Pages::new(Spans::of_rows(table));
    let loader = Loader::new(table, None);
    while let Some(page) = pages.next_group(&mut cx.open.txn, &loader).await? {
        let rows = page.to_vec().into_iter().map(|row| row.value).collect();
        let rows = large::decode_rows(&mut cx.open.txn, table, rows).await?;
        let results = cx.project(table, &rows, values.to_vec()).await?;
        let mut amends = Vec::with_capacity(results.len());
        for ((key, value), result) in page.iter().zip(results) {
            let amended = row::with_columns(value, stored, &result)?;
            amends.push(Amend::new(Bytes::copy_from_slice(key), value, amended));
        }
        let txn = &mut cx.open.txn;
        // The refused rows are normally those that the transaction has written itself.
        let (_, mut refused) = bulk::amend(txn, amends).await.or_sql()?;
        if notes::is_recorded(txn, table) {
            keep_stamps(txn, &mut refused).await?;
        }
        refused.into_iter().try_for_each(|row| txn.put(row.key, row.value)).or_sql()?;
        txn.flush(Flush::IfFull).await.or_sql()?;
        cx.session.interrupt.give_way().await?;
    }
    Ok(())
}

/// Gives amended rows the stamps of the transaction's own changes again.
async fn keep_stamps(txn: &mut TxnHandle, amends: &mut [Amend]) -> SqlResult<()> {
    let keys: Vec<Bytes> = amends.iter().map(|amend| amend.key.clone()).collect();
    for (amend, own) in amends.iter_mut().zip(written::own_writes(txn, &keys).await.or_sql()?) {
        if let Some(stamp) = own.as_deref().map(Stamp::of).transpose()?.flatten() {
            amend.value = stamp.append_to(std::mem::take(&mut amend.value))?;
        }
    }
    Ok(())
}

/// Gives a job's `columns` to the rows that `source` has read (INDEX-VALUES-2). All later snapshots
/// on this node see the values.
#[txn::boxed]
pub(crate) async fn fill(
    cx: &mut DataEditor<'_>,
    (table, columns): (&Table, &[ColumnId]),
    mut source: TxnHandle,
    mut found: Vec<(Bytes, Bytes)>,
) -> SqlResult<()> {
    let engine = cx.session.engine;
    for attempt in 1..=MAX_ATTEMPTS {
        let amends = amendments(cx, (table, columns), &mut source, found).await?;
        let (_, refused) = bulk::amend(&mut source, amends).await.or_sql()?;
        if refused.is_empty() {
            return Ok(());
        }
        let keys: Vec<Bytes> = refused.into_iter().map(|amend| amend.key).collect();
        if attempt >= UNLOCKED_ATTEMPTS {
            // Unlike an amendment, this wait takes part in deadlock detection.
            cx.open.txn.read_many(&keys, Access::FOR_UPDATE).await.or_sql()?;
        }
        engine.env.clock.reach(cx.open.txn.read_ts()).await;
        source = pages::snapshot(&engine.db, engine.env.clock.now());
        let values = source.read_many(&keys, Access::Plain).await.or_sql()?;
        found = keys.into_iter().zip(values).filter_map(|(key, it)| Some((key, it?))).collect();
    }
    let text = format!("could not store index values in table \"{}\"", table.name);
    Err(SqlError::new(SqlState::SERIALIZATION_FAILURE, text))
}

/// Returns the amendments of the rows that lack their values.
async fn amendments(
    cx: &mut DataEditor<'_>,
    (table, columns): (&Table, &[ColumnId]),
    source: &mut TxnHandle,
    found: Vec<(Bytes, Bytes)>,
) -> SqlResult<Vec<Amend>> {
    let places: Vec<usize> = columns.iter().filter_map(|id| table.position(*id)).collect();
    let is_empty = |row: &Row| places.iter().all(|at| row[*at].is_null());
    let mut entries = Vec::new();
    let mut rows = Vec::new();
    let stored = found.iter().map(|(_, value)| value.clone()).collect();
    let decoded = large::decode_rows(source, table, stored).await?;
    for ((key, value), row) in found.into_iter().zip(decoded) {
        if is_empty(&row) {
            entries.push((key, value));
            rows.push(row);
        }
    }
    if rows.is_empty() {
        return Ok(Vec::new());
    }
    let rows = computed::computed(cx, table, columns, &rows).await?.unwrap_or(rows);
    let stored = table.layout.all_stored(columns);
    let mut amends = Vec::new();
    // An absent column reads as NULL, so the rows outside a partial index stay as they are.
    for ((key, value), row) in entries.into_iter().zip(rows).filter(|(_, row)| !is_empty(row)) {
        let values: Vec<Datum> = places.iter().map(|at| row[*at].clone()).collect();
        let amended = row::with_columns(&value, &stored, &values)?;
        // Its amendment would be refused at every attempt.
        if amended.len() > MAX_VALUE_BYTES {
            return Err(TxnError::RowTooLarge { bytes: amended.len() }).or_sql();
        }
        amends.push(Amend::new(key, &value, amended));
    }
    Ok(amends)
}
