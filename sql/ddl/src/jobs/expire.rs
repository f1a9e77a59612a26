//! One batch of a row-level TTL job.
//!
//! A separate transaction finds the expired rows, so live rows are neither locked nor validated.
//!
//! - EXPIRE-1. A row is deleted only if it is still expired under its lock.

use std::ops::Range;

use bytes::Bytes;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::ttl::Ttl;
use sql_plan::{Expr, IndexSpan, KeyValues, Node, Plan, RowLock, WaitPolicy, node};
use sql_records::jobs::Progress;
use sql_rows::large::{self, Loader};
use sql_rows::{OrSql, Row, Spans, row};
use sql_statement::context::editor::{QueryEditor, WithRows};
use sql_statement::context::quoted;
use sql_statement::context::roles::exemption::Exemption;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::Datum;
use txn::Mutant;
use txn::db::TxnOptions;

use crate::catalog::Catalog;
use crate::change::Table;
use crate::table::ttl;

/// Examines the rows after `progress` and deletes the expired ones, as DELETE would. Each of the
/// preceding `failures` halves the batch.
#[txn::boxed]
pub async fn expire_batch(
    cx: &mut QueryEditor<'_>,
    id: TableId,
    progress: &Progress,
    failures: u32,
) -> SqlResult<Progress> {
    let finished = Progress { is_through: true, ..progress.clone() };
    let Some(root) = Catalog::of(cx).table_by_id(id).await? else {
        return Ok(finished);
    };
    let start = progress.next.clone().unwrap_or_default();
    let (Some(settings), Some((table, span))) =
        (Ttl::of(&root), next_span(&mut Catalog::of(cx), id, &start).await?)
    else {
        return Ok(finished);
    };
    let limit = settings.batch_size.unbounded_shr(failures).max(1);
    let mut reader = cx.session.engine.db.begin(TxnOptions::default());
    let mut found = reader.scan(span.start, span.end.clone(), limit).await.or_sql()?;
    let count = Loader::new(&table, None).group(found.iter().map(|row| &row.value[..]))?;
    let limit = if count < found.len() { count } else { limit };
    found.truncate(limit);
    let next = found.get(limit - 1).map_or(span.end, |last| row::after(&last.key));
    let found = found.into_iter().map(|row| row.value).collect();
    let rows: Vec<Row> = large::decode_rows(&mut reader, &table, found).await?;
    let is_expired = cx.bind_condition(&ttl::condition(&settings)?, &table).await?;
    let expired = cx.narrow::<WithRows>().filter(&table, &rows, is_expired.clone()).await?;
    let deleted = delete(cx, &table, &expired, is_expired).await?;
    Ok(Progress { next: Some(next), rows: progress.rows + deleted, ..Progress::default() })
}

/// Among a table and its descendants, returns the first span of rows at or after `start`.
async fn next_span(
    catalog: &mut Catalog<'_>,
    root: TableId,
    start: &Bytes,
) -> SqlResult<Option<(Table, Range<Bytes>)>> {
    let mut pending = vec![root];
    let mut remaining = Vec::new();
    while let Some(id) = pending.pop() {
        let Some(table) = catalog.table_by_id(id).await? else {
            continue;
        };
        pending.extend(table.family.children.iter().map(|child| child.table));
        if !table.is_partitioned() && !table.is_temporary() {
            let first = Spans::of_rows(&table).starting_at(Some(start)).into_iter().next();
            remaining.extend(first.map(|span| (table, span)));
        }
    }
    Ok(remaining.into_iter().min_by(|a, b| a.1.end.cmp(&b.1.end)))
}

/// Deletes rows by primary key (EXPIRE-1), which SQL text cannot do for a hidden key. Locked rows
/// are left to the next run.
async fn delete(
    cx: &mut QueryEditor<'_>,
    table: &Table,
    rows: &[Row],
    mut is_expired: Expr,
) -> SqlResult<u64> {
    let Some(primary) = table.primary().filter(|_| !rows.is_empty()) else { return Ok(0) };
    let mut plan = cx.bind_text(&format!("DELETE FROM ONLY {}", quoted(table))).await?;
    let Node::Delete(delete) = &plan.root else {
        return Err(SqlError::internal("unexpected plan for a TTL batch"));
    };
    let point = |row: &Row| {
        let key = primary.key.iter().filter_map(|(id, _)| table.position(*id));
        let value = |at: usize| match &row[at] {
            Datum::Null => KeyValues::Null,
            value => KeyValues::One(Expr::Const(value.clone(), table.columns[at].ty)),
        };
        IndexSpan { prefix: key.map(value).collect(), bounds: Vec::new() }
    };
    let scan = node::Scan {
        index: primary.id,
        spans: rows.iter().map(point).collect(),
        columns: table.columns.iter().map(|column| column.id).collect(),
        lock: Some(RowLock { policy: WaitPolicy::Skip, ..RowLock::UPDATE }),
        ..node::Scan::of(&delete.table)
    };
    if cx.session.engine.env.mutation(Mutant::ExpirationNotRechecked) {
        is_expired = Expr::Const(Datum::Bool(true), sql_values::types::SqlType::Bool);
    }
    let filter = node::Filter { input: Box::new(Node::Scan(scan)), predicate: is_expired };
    let input = plan.absorb(Plan::of(Node::Filter(filter)));
    if let Node::Delete(delete) = &mut plan.root {
        *delete.input = input;
    }
    cx.write_rows(&plan, Exemption::None).await
}
