//! Uses range tombstones for a large DELETE of a whole table or primary key span.
//!
//! The DELETE starts row by row. At a threshold, it counts the rows in the span and replaces its
//! writes with a deletion of the span, and of the secondary indexes if the whole table is deleted
//! ([`txn::db::bulk::delete_spans`]).
//!
//! - DELETE-RANGE-1. This applies only to a retryable single-statement transaction. Nothing else
//!   can follow in the transaction, and if the commit fails, the statement is retried row by row.
//! - DELETE-RANGE-2. The count is a transactional read, so at commit the span still holds exactly
//!   these rows.

use bytes::Bytes;
use sql_plan::Node;
use sql_plan::node::{Delete, Scan};
use sql_rows::{OrSql, Spans, row};
use sql_values::error::SqlResult;
use txn::api::MAX_DELETED_KEYS;
use txn::db::{Access, At, WithPolicy, bulk};
use txn::mvcc::Order;

use super::WriteResult;
use crate::context::Run;
use crate::read::{self, Keys};

/// Rows that are counted by one read.
const PAGE: usize = 10_000;

/// A half-open span of keys.
type KeySpan = (Bytes, Bytes);

/// Tries to replace the statement's row deletions with span deletions. Returns false if it must
/// continue row by row.
pub(crate) async fn try_delete_range(
    run: &mut Run<'_>,
    node: &Node,
    written: &mut WriteResult,
) -> SqlResult<bool> {
    // A referential action follows the writes of its statement.
    let is_all = run.ctx.may_repeat && !run.txn.writes().has_writes && !run.shared.has_ctes;
    if !is_all || run.shared.pending.has_written_through() {
        return Ok(false);
    }
    let Some((rows, others)) = whole_spans(run, node).await? else { return Ok(false) };
    // The commit does not validate the reads of a statement's snapshot (DELETE-RANGE-2).
    let count = count_rows(&mut run.with_policy(At::Transaction), rows.clone()).await?;
    let Some(count) = count else { return Ok(false) };
    run.shared.pending.drop_entries();
    bulk::delete_spans(run.txn, std::iter::once(rows).chain(others)).or_sql()?;
    if let Node::Delete(Delete { table, .. }) = node {
        let uncounted = count.saturating_sub(written.affected);
        run.ctx.changes.count(table.id, uncounted, -(uncounted as i64));
    }
    written.affected = count;
    Ok(true)
}

/// Returns the primary and secondary index spans to delete, if they contain only deleted rows.
async fn whole_spans(run: &mut Run<'_>, node: &Node) -> SqlResult<Option<(KeySpan, Vec<KeySpan>)>> {
    let Node::Delete(Delete { table, input, leaves: None, returning: None, .. }) = node else {
        return Ok(None);
    };
    let Node::Scan(scan @ Scan { index, spans, filter: None, limit: None, .. }) = &**input else {
        return Ok(None);
    };
    // Referencing foreign keys, triggers and change logs need the individual rows.
    if !table.references.is_empty()
        || !table.triggers.is_empty()
        || !table.layout.change_logs.is_empty()
    {
        return Ok(None);
    }
    let Some(primary) = table.primary().filter(|primary| primary.id == *index) else {
        return Ok(None);
    };
    let others = table.maintained().skip(1).flat_map(|index| table.span_ids(index.id));
    let others = others.flat_map(|id| Spans::of_index(table, id));
    let others: Vec<_> = others.map(|span| (span.start, span.end)).collect();
    if !others.is_empty() && !spans.is_empty() {
        return Ok(None);
    }
    Ok(match &read::keys(scan, primary, run).await?[..] {
        [Keys::Span(start, end)] => Some(((start.clone(), end.clone()), others)),
        _ => None,
    })
}

/// Counts the rows in a span. Returns `None` above `MAX_DELETED_KEYS`.
async fn count_rows(run: &mut Run<'_>, (mut start, end): KeySpan) -> SqlResult<Option<u64>> {
    let mut count = 0;
    loop {
        let span = (start, end.clone());
        let rows = run.txn.read_span(span, Order::Ascending, PAGE, Access::Plain).await.or_sql()?;
        count += rows.len();
        run.ctx.eval.interrupt.spend(rows.len() as u32)?;
        run.step().await?;
        match rows.last_key() {
            _ if count > MAX_DELETED_KEYS => return Ok(None),
            Some(last) if rows.len() == PAGE => start = row::after(last),
            _ => return Ok(Some(count as u64)),
        }
    }
}
