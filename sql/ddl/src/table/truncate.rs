//! Empties a large table by giving it new index IDs. The old indexes are then dropped by span.

use crate::catalog::Catalog;
use sql_catalog::descriptor::TableDescriptor;
use sql_catalog_store::staging::Staging;
use sql_rows::{OrSql, Spans, row};
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::{SqlResult, SqlState};
use txn::db::{Access, RowLock, TxnHandle, WaitPolicy};

/// A table of this size is large, however few rows it has.
const LARGE_BYTES: usize = 4 << 20;
const PAGE_ROWS: usize = 250;

/// Returns false if the caller must delete the rows instead: the table is small or split manually,
/// a job is changing it, or another transaction keeps using it.
pub(super) async fn by_span(
    cx: &mut CatalogEditor<'_>,
    table: &TableDescriptor,
) -> SqlResult<bool> {
    let Some(rows) = cx.ingest_threshold() else { return Ok(false) };
    if has_job(table) || !is_large(&mut cx.open.txn, table, rows).await? {
        return Ok(false);
    }
    let ids = |table: &TableDescriptor| Vec::from_iter(table.indexes.iter().map(|index| index.id));
    let engine = cx.session.engine;
    for id in ids(table) {
        let ranges = engine.db.ranges(row::index_span(table.place(), id)).await.or_sql()?;
        // New indexes would lose the boundaries that SPLIT AT has set.
        if ranges.iter().skip(1).any(|range| range.is_manual) {
            return Ok(false);
        }
    }
    let staging = Staging::begin(&engine.leases, table, ids(table)).await?;
    let open = &mut *cx.open;
    if !open.catalog.try_begin_change(&mut open.txn, cx.schema_locks, table.id).await? {
        return Ok(false);
    }
    let old = match cx.follow_change(table.id).await {
        // The table has pending trigger events.
        Err(error) if error.state == SqlState::OBJECT_IN_USE => return Ok(false),
        old => old?,
    };
    if has_job(&old) || ids(&old) != staging.replaced {
        return crate::rows::clear_table(cx, &old).await.map(|()| true);
    }
    let open = &mut *cx.open;
    let mut new = (*old).clone();
    open.catalog.publish(&mut open.txn, &mut new, &staging).await?;
    open.catalog.statistics.truncate(&mut open.txn, &new).await?;
    Catalog::of(cx).update(&old, new).map(|()| true)
}

fn has_job(table: &TableDescriptor) -> bool {
    let layout = &table.layout;
    !table.building.is_empty() || layout.transition.is_some() || !layout.change_logs.is_empty()
}

/// Looks for `rows` rows, without waiting for locks or adding to the read set.
async fn is_large(
    txn: &mut TxnHandle,
    table: &TableDescriptor,
    mut rows: usize,
) -> SqlResult<bool> {
    let mut unread = Spans::of_rows(table);
    let mut bytes = 0;
    let skip = RowLock { policy: WaitPolicy::Skip, ..RowLock::UPDATE };
    loop {
        let page = unread.read(txn, PAGE_ROWS, Access::Look(skip)).await?;
        (rows, bytes) = (rows.saturating_sub(page.len()), bytes + page.bytes());
        for (_, stored) in page.iter() {
            bytes += row::references(stored)?.iter().map(|it| it.bytes).sum::<usize>();
        }
        match page.last_key() {
            _ if rows == 0 || bytes >= LARGE_BYTES => return Ok(true),
            Some(last) if page.len() == PAGE_ROWS => unread.skip_to(&row::after(last)),
            _ => return Ok(false),
        }
    }
}
