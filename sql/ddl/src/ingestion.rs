//! Index builds and rewrites of large tables by ingestion, within a schema change's transaction.
//!
//! The transaction holds the schema lock, so the rows do not change. It must advance its snapshot
//! to see the ingested entries. If its earlier reads forbid that, `rows` writes intents instead.

use std::sync::Arc;

use sql_catalog::descriptor::{ColumnId, IndexDescriptor, IndexId, TableDescriptor};
use sql_exec::bulk::{BulkWriter, Pages};
use sql_exec::{Execution, OrSql, Row, row};
use sql_plan::Expr;
use sql_schema::staging::Staging;
use sql_statement::context::loads;
use sql_values::error::SqlResult;
use sql_values::types::Datum;
use txn::rows::Rows;

use crate::changer::{SchemaChanger, Table};
use crate::computed::IndexExpressions;
use crate::rows;

/// One request is enough to rule out a table with fewer rows.
const PROBE_ROWS: usize = 1_500;

/// Returns whether the table has enough rows for ingestion.
pub(crate) async fn is_worthwhile(
    changer: &mut SchemaChanger<'_>,
    table: &TableDescriptor,
) -> SqlResult<bool> {
    let Some(mut missing) = loads::threshold(&changer.cx) else { return Ok(false) };
    if changer.dry_run(table.id).is_some() {
        return Ok(false);
    }
    let span = row::index_span(table.place(), table.primary_id());
    let mut pages = Pages::with_first(span, missing.min(PROBE_ROWS));
    while missing > 0 {
        let Some(page) = pages.next(&mut changer.cx.open.txn).await? else { return Ok(false) };
        missing = missing.saturating_sub(page.len());
    }
    Ok(true)
}

/// Stages replacements for some indexes, and returns a writer for them.
pub(crate) async fn stage(
    changer: &mut SchemaChanger<'_>,
    table: &TableDescriptor,
    replaced: Vec<IndexId>,
) -> SqlResult<(Arc<Staging>, BulkWriter)> {
    let (engine, pool) = (changer.cx.session.engine, changer.cx.memory());
    let staging = Staging::begin(&engine.leases, table, replaced).await?;
    let writer = BulkWriter::new(&engine.db, staging.table.clone(), &staging.staged, pool);
    Ok((staging, writer))
}

/// Adds stored rows that need no conversion, decoding only the columns that the staged keys and new
/// NOT NULL constraints need. `first` is the number of the first row.
pub(crate) fn add_page(
    writer: &mut BulkWriter,
    staging: &Staging,
    page: &Rows,
    first: u64,
) -> SqlResult<()> {
    let table = &*staging.table;
    let not_null = table.layout.transition.as_ref().map_or(&[][..], |next| &next.not_null);
    let mut needed = not_null.to_vec();
    for index in table.maintained().filter(|index| staging.staged.contains(&index.id)) {
        for part in table.primary_for(index).into_iter().chain([index]) {
            needed.extend(part.key.iter().map(|(id, _)| *id));
        }
    }
    let all = table.columns.iter().map(|column| column.id).enumerate();
    let (places, wanted): (Vec<usize>, Vec<ColumnId>) =
        all.filter(|(_, id)| needed.contains(id)).unzip();
    let mut row: Row = vec![Datum::Null; table.columns.len()];
    for (number, (_, value)) in (first..).zip(page.iter()) {
        for (at, value) in places.iter().zip(row::decode_wanted(table, &wanted, value)?) {
            let column = &table.columns[*at];
            if value.is_null() && not_null.contains(&column.id) {
                return Err(rows::contains_null(table, &column.name));
            }
            row[*at] = value;
        }
        writer.add_stored(&row, Some(value), number)?;
    }
    Ok(())
}

/// Validates the staged indexes and puts them into `table`. Returns false if the transaction
/// cannot see them.
async fn publish(
    changer: &mut SchemaChanger<'_>,
    table: &mut TableDescriptor,
    staging: &Arc<Staging>,
    mut writer: BulkWriter,
) -> SqlResult<bool> {
    let (open, interrupt) = (&mut *changer.cx.open, changer.cx.session.interrupt);
    let written = writer.finish(&mut open.txn, interrupt).await?;
    let ts = written.map_err(|first| rows::duplicated(table, &first.index, &first.row))?;
    writer.verify(ts, interrupt).await?;
    if !open.txn.try_catch_up().await.or_sql()? {
        return Ok(false);
    }
    open.catalog.publish(&mut open.txn, table, staging).await?;
    Ok(true)
}

/// Like [`rows::backfill`]. The index may get another ID.
pub(crate) async fn backfill(
    changer: &mut SchemaChanger<'_>,
    table: &TableDescriptor,
    index: &IndexDescriptor,
) -> SqlResult<()> {
    match try_backfill(changer, table, index).await? {
        true => Ok(()),
        false => rows::backfill(changer, table, index).await,
    }
}

/// Replaces an index with an ingested one. Returns false if the caller must write the entries.
pub(crate) async fn try_backfill(
    changer: &mut SchemaChanger<'_>,
    table: &TableDescriptor,
    index: &IndexDescriptor,
) -> SqlResult<bool> {
    if !is_worthwhile(changer, table).await? {
        return Ok(false);
    }
    let old = changer.cx.follow_change(table.id).await?;
    let (staging, mut writer) = stage(changer, &old, vec![index.id]).await?;
    let (mut pages, mut count) = (Pages::new(row::index_span(old.place(), old.primary_id())), 0);
    while let Some(page) = pages.next(&mut changer.cx.open.txn).await? {
        add_page(&mut writer, &staging, &page, count)?;
        count += page.len() as u64;
        writer.make_room(changer.cx.session.interrupt).await?;
        changer.cx.session.interrupt.give_way().await?;
    }
    let mut new = (*old).clone();
    if !publish(changer, &mut new, &staging, writer).await? {
        return Ok(false);
    }
    changer.put_table(&old, new.clone())?;
    if let Some(index) = new.indexes.iter().find(|it| it.oid == index.oid && it.is_checked_late()) {
        rows::check_constraint(changer, &new, index).await?;
    }
    Ok(true)
}

/// Like [`rows::rewrite`]. The indexes of `new`, which the caller then writes, may get other IDs.
pub(crate) async fn rewrite(
    changer: &mut SchemaChanger<'_>,
    old: &Table,
    new: &mut TableDescriptor,
    values: Vec<Expr>,
) -> SqlResult<()> {
    if !old.building.is_empty() || !is_worthwhile(changer, old).await? {
        return rows::rewrite(changer, old, new, values).await;
    }
    let replaced = new.indexes.iter().map(|index| index.id).collect();
    let (staging, mut writer) = stage(changer, new, replaced).await?;
    let mut planned = values.clone();
    let index_expressions = IndexExpressions::take(old, new, &mut planned);
    let plan = rows::plan_of_rewrite(old, planned);
    let (mut execution, mut count) = (Execution::new(&plan, &changer.cx.memory()), 0);
    while !execution.is_done() {
        let batch = changer.cx.fetch_rows(&plan, &mut execution, &[], sql_exec::MAX_ROWS).await?;
        for row in index_expressions.complete(changer, batch).await? {
            rows::check_not_null(new, &row)?;
            writer.add(&row, count)?;
            count += 1;
        }
        writer.make_room(changer.cx.session.interrupt).await?;
    }
    match publish(changer, new, &staging, writer).await? {
        true => Ok(()),
        false => rows::rewrite(changer, old, new, values).await,
    }
}
