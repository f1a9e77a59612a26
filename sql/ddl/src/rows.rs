//! Row work done within a schema change's own transaction. A dry run skips it (`transition`).

use std::collections::BTreeSet;

use bytes::Bytes;
use sql_catalog::descriptor::{
    CheckDescriptor, ColumnDescriptor, IndexDescriptor, TableDescriptor,
};
use sql_catalog_store::level::Level;
use sql_catalog_store::store::commit_mark::Step;
use sql_catalog_store::store::schema_notes::SchemaNote;
use sql_exec::{bulk, search, store};
use sql_plan::Expr;
use sql_planner::bind::tenant_copy;
use sql_rows::large::Loader;
use sql_rows::recorder::Recorder;
use sql_rows::{OrSql, Row, Spans, notes, pages, row};
use sql_statement::context::editor::backfill::TableScan;
use sql_statement::context::editor::{CatalogEditor, DataEditor};
use sql_statement::context::{quote, quoted};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};
use txn::db::{Access, Flush, RowLock, TxnHandle, WithPolicy, written};

use crate::change::{self, Table};
use crate::columns::column_name;
use crate::computed::IndexExpressions;
pub(crate) use crate::computed::generated_value;
use crate::errors::{about, shown_key};

/// Maximum rows indexed without a job.
pub(crate) const FEW: usize = 100;
/// The oid of `uuidv7`.
const ROW_ID: u32 = 15_520;
/// Entries read at a time.
const BATCH: usize = 1_000;

async fn clear(txn: &mut TxnHandle, spans: Spans) -> SqlResult<()> {
    let mut pages = pages::Pages::new(spans);
    while let Some(page) = pages.next(txn).await? {
        page.iter().try_for_each(|(key, _)| txn.delete(Bytes::copy_from_slice(key))).or_sql()?;
        txn.flush(Flush::IfFull).await.or_sql()?;
    }
    Ok(())
}

pub(crate) async fn clear_index(
    txn: &mut TxnHandle,
    table: &TableDescriptor,
    index: &IndexDescriptor,
) -> SqlResult<()> {
    for id in table.span_ids(index.id) {
        clear(txn, Spans::of_index(table, id)).await?;
    }
    Ok(())
}

/// Returns whether the table is large enough to justify a job.
pub(crate) async fn has_many_rows(txn: &mut TxnHandle, table: &TableDescriptor) -> SqlResult<bool> {
    has_more_rows_than(txn, table, FEW).await
}

pub(crate) async fn has_more_rows_than(
    txn: &mut TxnHandle,
    table: &TableDescriptor,
    count: usize,
) -> SqlResult<bool> {
    Ok(Spans::of_rows(table).read(txn, count + 1, Access::Plain).await?.len() > count)
}

/// Deletes every entry of every index.
pub(crate) async fn clear_table(
    cx: &mut CatalogEditor<'_>,
    table: &TableDescriptor,
) -> SqlResult<()> {
    if cx.open.is_read_committed() && !cx.open.alone && !table.is_temporary() {
        // A concurrent write would fail the commit, which this level must avoid.
        cx.open
            .catalog
            .begin_change_at(&mut cx.open.txn, cx.schema_locks, table.id, Level::Writes)
            .await?;
    }
    if notes::is_recorded(&cx.open.txn, table) {
        Box::pin(record_clearing(&mut cx.open.txn, table)).await?;
    }
    // The rest of the table's span may hold indexes that other transactions have staged.
    let ids: Vec<_> = table.maintained().flat_map(|index| table.span_ids(index.id)).collect();
    for id in ids.iter().chain(&table.layout.change_logs) {
        clear(&mut cx.open.txn, Spans::of_index(table, *id)).await?;
    }
    Box::pin(cx.open.catalog.statistics.truncate(&mut cx.open.txn, table)).await
}

/// Tells logical decoding which deletions belong to a TRUNCATE, and keeps the rows that the
/// transaction has written itself.
async fn record_clearing(txn: &mut TxnHandle, table: &TableDescriptor) -> SqlResult<()> {
    let spans = Spans::of_rows(table);
    if !spans.iter().any(|span| written::may_have_written(txn, span)) {
        return SchemaNote::Cleared(table.id, table.primary_id()).put(txn, table.database);
    }
    let mut pages = pages::Pages::new(spans);
    while let Some(page) = pages.next(txn).await? {
        let keys = page.iter().map(|(key, _)| Bytes::copy_from_slice(key)).collect();
        Recorder::truncate(txn, table, keys).await?;
        txn.flush(Flush::IfFull).await.or_sql()?;
    }
    Ok(())
}

/// Begins a scan of a table's rows, with their large values.
fn whole_rows(table: &TableDescriptor) -> pages::Pages {
    pages::Pages::new(Spans::of_rows(table)).loading(Loader::new(table, None))
}

/// Writes entries of any total size.
pub(crate) async fn put_all(txn: &mut TxnHandle, entries: Vec<(Bytes, Bytes)>) -> SqlResult<()> {
    for (key, value) in entries {
        txn.put(key, value).or_sql()?;
        txn.flush(Flush::IfFull).await.or_sql()?;
    }
    Ok(())
}

/// Backfills a new index.
pub(crate) async fn backfill(
    cx: &mut DataEditor<'_>,
    table: &TableDescriptor,
    index: &IndexDescriptor,
) -> SqlResult<()> {
    if change::dry_run(cx.open, table.id).is_some() {
        return Ok(());
    }
    let mut pages = whole_rows(table);
    while let Some(page) = pages.next(&mut cx.open.txn).await? {
        let rows: SqlResult<Vec<Row>> =
            page.iter().map(|(_, stored)| row::decode_row(table, stored)).collect();
        add_entries(cx, table, index, &rows?).await?;
    }
    if index.is_checked_late() { check_constraint(cx, table, index).await } else { Ok(()) }
}

/// Checks all rows against an index whose entries do not enforce its constraint (23505, 23P01).
pub(crate) async fn check_constraint(
    cx: &mut DataEditor<'_>,
    table: &TableDescriptor,
    index: &IndexDescriptor,
) -> SqlResult<()> {
    if change::dry_run(cx.open, table.id).is_some() {
        return Ok(());
    }
    if index.is_exclusion() {
        let mut pages = whole_rows(table);
        while let Some(page) = pages.next(&mut cx.open.txn).await? {
            let key =
                |stored| Ok(search::key_values(table, index, &row::decode_row(table, stored)?));
            let keys: Vec<Row> = page.iter().map(|(_, row)| key(row)).collect::<SqlResult<_>>()?;
            let keys: Vec<&[Datum]> = keys.iter().map(Vec::as_slice).collect();
            cx.check_exclusion(table, index, &keys, true).await?;
        }
        return Ok(());
    }
    let ids = || index.key.iter().map(|(id, _)| *id);
    let names: Vec<_> = ids().map(|id| quote(column_name(table, id))).collect();
    let is_set: Vec<_> = names.iter().map(|name| format!("{name} is not null")).collect();
    let is_set = if index.nulls_equal { "true".to_owned() } else { is_set.join(" and ") };
    let names = names.join(", ");
    let table_name = quoted(table);
    let text = format!("only {table_name} where {is_set} group by {names} having count(*) > 1");
    match cx.first_row(&names, &text).await? {
        Some(values) => Err(duplicated_key(table, index, &values)),
        None => Ok(()),
    }
}

/// Writes the entries of rows to an inverted or vector index.
pub(crate) async fn add_search_entries(
    cx: &mut CatalogEditor<'_>,
    table: &TableDescriptor,
    index: &IndexDescriptor,
    rows: &[Row],
) -> SqlResult<()> {
    for row in rows {
        for entry in bulk::entries(table, index, row)? {
            cx.session.interrupt.spend(1)?;
            cx.open.txn.put(entry.key, entry.value).or_sql()?;
            cx.open.txn.flush(Flush::IfFull).await.or_sql()?;
        }
    }
    Ok(())
}

/// Writes entries to an index being built. An existing unique key is a duplicate from this
/// build.
async fn add_entries(
    cx: &mut CatalogEditor<'_>,
    table: &TableDescriptor,
    index: &IndexDescriptor,
    rows: &[Row],
) -> SqlResult<()> {
    if !index.is_ordered() {
        return add_search_entries(cx, table, index, rows).await;
    }
    let txn = &mut cx.open.txn;
    let mut entries = Vec::new();
    let mut exclusive = Vec::new();
    let mut seen = BTreeSet::new();
    for row in rows {
        let mut entry = store::entry(table, index, row)?;
        entries.extend(store::side_entries((table, index), row, &mut entry)?);
        if entry.exclusive {
            if !seen.insert(entry.key.clone()) {
                return Err(duplicated(table, index, row));
            }
            exclusive.push((entry.key.clone(), row));
        }
        entries.push((entry.key, entry.value));
    }
    let keys: Vec<Bytes> = exclusive.iter().map(|(key, _)| key.clone()).collect();
    let (there, _) = txn.lock_newest(&keys, RowLock::UPDATE, None).await.or_sql()?;
    if let Some(at) = there.iter().position(Option::is_some) {
        return Err(duplicated(table, index, exclusive[at].1));
    }
    put_all(txn, entries).await
}

/// Returns expressions that copy each column from the old row and generate any new hidden key or tenant.
pub(crate) fn values_of_rows(old: &TableDescriptor, new: &TableDescriptor) -> SqlResult<Vec<Expr>> {
    let uuid = sql_functions::registry().function(ROW_ID);
    let uuid = uuid.ok_or_else(|| SqlError::internal("row ID function not found"))?;
    let slot = |column: &ColumnDescriptor| {
        old.position(column.id).map(|at| Expr::Slot(at, old.columns[at].ty))
    };
    let row_id = || Expr::Call { function: uuid.into(), args: Vec::new(), ty: SqlType::Uuid };
    let value =
        |column| slot(column).or_else(|| tenant_copy(new, column, slot)).unwrap_or_else(row_id);
    Ok(new.columns.iter().map(value).collect())
}

/// Rewrites every row using `values`, expressions over the old columns. Fails on a NOT NULL
/// violation.
///
/// Old and new rows share a span, and their keys may collide. All old rows are therefore
/// deleted first, and read from a snapshot that precedes the deletion.
pub(crate) async fn rewrite(
    cx: &mut DataEditor<'_>,
    old: &Table,
    new: &TableDescriptor,
    values: Vec<Expr>,
) -> SqlResult<()> {
    if change::dry_run(cx.open, old.id).is_some() {
        return Ok(());
    }
    cx.open.catalog.mark_commit(&mut cx.open.txn, old, Step::RewriteInPlace).await?;
    let begun = cx.open.txn.savepoint().or_sql()?;
    cx.open.txn.pin();
    let moved = move_rows(cx, old, new, values).await;
    cx.open.txn.unpin();
    if let Err(error) = moved {
        cx.open.txn.rollback_to(begun).or_sql()?;
        return Err(error);
    }
    cx.open.txn.release(begun).or_sql()?;
    Ok(())
}

async fn move_rows(
    cx: &mut DataEditor<'_>,
    old: &Table,
    new: &TableDescriptor,
    mut values: Vec<Expr>,
) -> SqlResult<()> {
    for index in &old.indexes {
        clear_index(&mut cx.open.txn, old, index).await?;
    }
    // Buffered writes would hide the old rows.
    cx.open.txn.flush(Flush::Complete).await.or_sql()?;
    let index_expressions = IndexExpressions::take(old, new, &mut values);
    let mut scan = TableScan::new(old, values, &cx.memory());
    // The end of a called function removes the pin, so each batch names the writes that it sees.
    let before = cx.open.txn.writes().visible;
    loop {
        let rows = cx.with_policy(before).next_rows(&mut scan, BATCH).await?;
        if rows.is_empty() {
            return Ok(());
        }
        let rows = index_expressions.complete(cx, rows).await?;
        rows.iter().try_for_each(|row| check_not_null(new, row))?;
        for index in &new.indexes {
            add_entries(cx, new, index, &rows).await?;
        }
        cx.open.txn.flush(Flush::Complete).await.or_sql()?;
    }
}

/// Fails with 55006 during an index backfill, which a rewrite of the rows would invalidate.
pub(crate) fn check_no_index_build(table: &TableDescriptor) -> SqlResult<()> {
    if table.building.is_empty() {
        return Ok(());
    }
    let text = format!("an index of table \"{}\" is being built", table.name);
    Err(SqlError::new(SqlState::OBJECT_IN_USE, text))
}

/// Fails with 23502 if an existing row violates NOT NULL.
pub(crate) fn check_not_null(table: &TableDescriptor, row: &Row) -> SqlResult<()> {
    for (column, value) in table.columns.iter().zip(row) {
        if column.requires_stored_value() && value.is_null() {
            return Err(contains_null(table, &column.name));
        }
    }
    Ok(())
}

/// Returns error 23502 for existing NULL values.
pub(crate) fn contains_null(table: &TableDescriptor, column: &str) -> SqlError {
    let text = format!("column \"{column}\" of relation \"{}\" contains null values", table.name);
    SqlError::new(SqlState::NOT_NULL_VIOLATION, text).about(about(table, Some(column), None))
}

/// Returns error 23505 for existing duplicates.
pub(crate) fn duplicated(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    row: &[Datum],
) -> SqlError {
    let index = table.shown_index(index);
    let positions = index.declared().iter().filter_map(|(id, _)| table.position(*id));
    let values: Vec<Datum> = positions.map(|at| row[at].clone()).collect();
    duplicated_key(table, index, &values)
}

/// Returns error 23505 for a key that two existing rows have.
pub(crate) fn duplicated_key(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    values: &[Datum],
) -> SqlError {
    let text = format!("could not create unique index \"{}\"", index.name);
    let key = shown_key(table, index.declared().iter().map(|(id, _)| *id), values);
    let detail = format!("{key} is duplicated.");
    SqlError::new(SqlState::UNIQUE_VIOLATION, text).detail(detail).about(about(
        table,
        None,
        Some(&index.name),
    ))
}

/// Returns error 23514 for an existing row that violates a check.
pub(crate) fn violated(table: &Table, check: &str) -> SqlError {
    let text = format!(
        "check constraint \"{check}\" of relation \"{}\" is violated by some row",
        table.name
    );
    SqlError::new(SqlState::CHECK_VIOLATION, text).about(about(table, None, Some(check)))
}

/// 23514 if a row does not satisfy a check.
pub(crate) async fn check_rows(
    cx: &mut DataEditor<'_>,
    table: &Table,
    check: &CheckDescriptor,
) -> SqlResult<()> {
    if let Some(dry_run) = change::dry_run(cx.open, table.id) {
        dry_run.checks.push(check.name.clone());
        return Ok(());
    }
    let text = format!("only {} where not ({})", quoted(table), check.expr);
    if cx.first_row("1", &text).await?.is_none() {
        Ok(())
    } else {
        Err(violated(table, &check.name))
    }
}

pub(crate) async fn check_no_nulls(
    cx: &mut DataEditor<'_>,
    table: &Table,
    name: &str,
) -> SqlResult<()> {
    if change::dry_run(cx.open, table.id).is_some() {
        return Ok(());
    }
    let target = quoted(table);
    let column = quote(name);
    // IS NULL would test each field of a composite value.
    let text = format!("only {target} where {column} is not distinct from null");
    if cx.first_row("1", &text).await?.is_none() { Ok(()) } else { Err(contains_null(table, name)) }
}
