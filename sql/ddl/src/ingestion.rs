//! Index builds and rewrites of large tables by ingestion, within a schema change's transaction.
//!
//! The transaction holds the schema lock, so the rows do not change. It must advance its snapshot
//! to see the ingested entries. If its earlier reads forbid that, `rows` writes intents instead.

use std::sync::Arc;

use sql_catalog::descriptor::{IndexDescriptor, IndexId, TableDescriptor};
use sql_catalog_store::staging::Staging;
use sql_catalog_store::store::commit_mark::Step;
use sql_catalog_store::store::concurrent_change;
use sql_exec::bulk::{BulkWriter, KeyColumns, KeyPage};
use sql_plan::Expr;
use sql_rows::pages::Pages;
use sql_rows::{OrSql, Spans};
use sql_statement::context::editor::backfill::TableScan;
use sql_statement::context::editor::{CatalogEditor, DataEditor};
use sql_values::error::SqlResult;
use txn::db::Condition;

use crate::catalog::Catalog;
use crate::change::{self, Table};
use crate::computed::IndexExpressions;
use crate::{publications, rows};

/// One request is enough to rule out a table with fewer rows.
const PROBE_ROWS: usize = 1_500;

/// Returns whether the table has enough rows for ingestion.
pub(crate) async fn is_worthwhile(
    cx: &mut CatalogEditor<'_>,
    table: &TableDescriptor,
) -> SqlResult<bool> {
    let Some(mut missing) = cx.ingest_threshold() else { return Ok(false) };
    if change::dry_run(cx.open, table.id).is_some() {
        return Ok(false);
    }
    let mut pages = Pages::with_first(Spans::of_rows(table), missing.min(PROBE_ROWS));
    while missing > 0 {
        let Some(page) = pages.next(&mut cx.open.txn).await? else { return Ok(false) };
        missing = missing.saturating_sub(page.len());
    }
    Ok(true)
}

/// Stages replacements for some indexes, and returns a writer for them.
pub(crate) async fn stage(
    cx: &mut CatalogEditor<'_>,
    table: &TableDescriptor,
    replaced: Vec<IndexId>,
) -> SqlResult<(Arc<Staging>, BulkWriter)> {
    let engine = cx.session.engine;
    let pool = cx.memory();
    let staging = Staging::begin(&engine.leases, table, replaced).await?;
    let writer = BulkWriter::new(&engine.db, staging.table.clone(), &staging.staged, pool);
    Ok((staging, writer))
}

/// Adds stored rows that need no conversion, as [`KeyColumns::add`] does.
pub(crate) fn add_page(
    writer: &mut BulkWriter,
    columns: &KeyColumns,
    page: KeyPage,
    first: u64,
) -> SqlResult<()> {
    let null = columns.add(writer, page, first)?;
    null.map_or(Ok(()), |column| Err(rows::contains_null(&columns.table, column)))
}

/// Validates the staged indexes and puts them into `table`. Returns false if the transaction
/// cannot see them.
async fn publish(
    cx: &mut CatalogEditor<'_>,
    table: &mut TableDescriptor,
    staging: &Arc<Staging>,
    mut writer: BulkWriter,
) -> SqlResult<bool> {
    let open = &mut *cx.open;
    let interrupt = cx.session.interrupt;
    let written = writer.finish(&mut open.txn, interrupt).await?;
    let ts = written.map_err(|first| rows::duplicated(table, &first.index, &first.row))?;
    if !open.txn.try_catch_up().await.or_sql()? {
        return Ok(false);
    }
    // Logical decoding reads the ingested rows just before the commit, as old values.
    open.txn.require(Condition::After(ts.next()));
    open.catalog.publish(&mut open.txn, table, staging).await?;
    Ok(true)
}

/// Like [`rows::backfill`]. The index may get another ID.
pub(crate) async fn backfill(
    cx: &mut DataEditor<'_>,
    table: &TableDescriptor,
    index: &IndexDescriptor,
) -> SqlResult<()> {
    match try_backfill(cx, table, index).await? {
        true => Ok(()),
        false => rows::backfill(cx, table, index).await,
    }
}

/// Replaces an index with an ingested one. Returns false if the caller must write the entries.
pub(crate) async fn try_backfill(
    cx: &mut DataEditor<'_>,
    table: &TableDescriptor,
    index: &IndexDescriptor,
) -> SqlResult<bool> {
    if !is_worthwhile(cx, table).await? {
        return Ok(false);
    }
    let old = cx.follow_change(table.id).await?;
    let (staging, mut writer) = stage(cx, &old, vec![index.id]).await?;
    let mut pages = Pages::new(Spans::of_rows(&old));
    let mut count = 0;
    let columns = KeyColumns::new(&staging.table, &staging.staged, old.primary_id());
    pages = pages.loading(columns.loader.clone());
    while let Some(page) = pages.next(&mut cx.open.txn).await? {
        let rows = page.len() as u64;
        add_page(&mut writer, &columns, page.into(), count)?;
        count += rows;
        writer.make_room(cx.session.interrupt).await?;
        cx.session.interrupt.give_way().await?;
    }
    let mut new = (*old).clone();
    if !publish(cx, &mut new, &staging, writer).await? {
        return Ok(false);
    }
    Catalog::of(cx).update(&old, new.clone())?;
    if let Some(index) = new.indexes.iter().find(|it| it.oid == index.oid && it.is_checked_late()) {
        rows::check_constraint(cx, &new, index).await?;
    }
    Ok(true)
}

/// Returns whether a rewrite must replace the indexes however small the table is. Logical decoding
/// could otherwise not tell it from the transaction's other writes (COMMIT-MARK-3).
async fn must_move(cx: &mut CatalogEditor<'_>, table: &TableDescriptor) -> SqlResult<bool> {
    let is_possible = cx.open.catalog.needs_commit_mark(table) && can_move(cx, table);
    Ok(is_possible && publications::may_include(cx, table).await?)
}

fn can_move(cx: &mut CatalogEditor<'_>, table: &TableDescriptor) -> bool {
    cx.open.catalog.has_exclusive_use(table.id)
        && table.building.is_empty()
        && change::dry_run(cx.open, table.id).is_none()
}

/// Like [`must_move`], and also true if a rewrite in place could hide the order of other statements'
/// changes. A rewrite that cannot move then proceeds in place.
pub(crate) async fn should_move(
    cx: &mut CatalogEditor<'_>,
    table: &TableDescriptor,
) -> SqlResult<bool> {
    let is_recorded = !cx.open.alone && sql_rows::notes::is_recorded(&cx.open.txn, table);
    Ok(is_recorded && can_move(cx, table) || must_move(cx, table).await?)
}

/// Like [`rewrite`], but keeps the indexes of a large table too, unless it [`should_move`].
pub(crate) async fn rewrite_preferring_intents(
    cx: &mut DataEditor<'_>,
    old: &Table,
    new: &mut TableDescriptor,
    values: Vec<Expr>,
) -> SqlResult<()> {
    match should_move(cx, old).await? {
        true => Box::pin(rewrite(cx, old, new, values)).await,
        false => rows::rewrite(cx, old, new, values).await,
    }
}

/// Like [`rows::rewrite`]. The indexes of `new`, which the caller then writes, may get other IDs.
pub(crate) async fn rewrite(
    cx: &mut DataEditor<'_>,
    old: &Table,
    new: &mut TableDescriptor,
    values: Vec<Expr>,
) -> SqlResult<()> {
    let should_move = should_move(cx, old).await?;
    if !should_move && (!old.building.is_empty() || !is_worthwhile(cx, old).await?) {
        return rows::rewrite(cx, old, new, values).await;
    }
    let replaced = new.indexes.iter().map(|index| index.id).collect();
    let (staging, mut writer) = stage(cx, new, replaced).await?;
    let mut planned = values.clone();
    let index_expressions = IndexExpressions::take(old, new, &mut planned);
    let mut scan = TableScan::new(old, planned, &cx.memory());
    let mut count = 0;
    while !scan.is_done() {
        let batch = cx.next_rows(&mut scan, sql_exec::MAX_ROWS).await?;
        for row in index_expressions.complete(cx, batch).await? {
            rows::check_not_null(new, &row)?;
            writer.add(&row, count)?;
            count += 1;
        }
        writer.make_room(cx.session.interrupt).await?;
    }
    match publish(cx, new, &staging, writer).await? {
        true => {
            // The publication has dropped these IDs only in the slots that `new` has.
            if old.shards() != new.shards() {
                old.indexes.iter().try_for_each(|it| Catalog::of(cx).drop_index(old, it.id))?;
            }
            cx.open.catalog.mark_commit(&mut cx.open.txn, old, Step::Rewrite).await
        }
        false if should_move && must_move(cx, old).await? => Err(concurrent_change()),
        false => rows::rewrite(cx, old, new, values).await,
    }
}
