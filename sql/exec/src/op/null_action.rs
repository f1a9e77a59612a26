//! Fails a referential action that sets a NOT NULL column to NULL, before it waits for its rows.
//!
//! PostgreSQL does so too. The wait could deadlock, and would keep the parent locked for a statement
//! that is about to fail.

use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::descriptor::trigger::{Event, Timing};
use sql_plan::{Expr, Node, node};
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::db::Isolation;

use super::Input;
use super::bulk_change::is_pure;
use crate::context::Run;
use crate::eval::Evaluator;

/// True for a READ COMMITTED action that fails if it finds any row.
pub(super) fn must_fail(update: &node::Update, run: &Run<'_>) -> bool {
    if run.txn.isolation() != Isolation::ReadCommitted || run.txn.has_snapshot() {
        return false;
    }
    let is_refused = |(at, value): &(usize, Expr)| {
        update.table.columns.get(*at).is_some_and(|column| column.not_null)
            && value.slots().is_empty()
            && Evaluator::new(run.ctx, &[]).value(value, &[]).is_ok_and(|it| it.is_null())
    };
    let mut leaves = update.leaves.iter().flat_map(|leaves| &leaves.all);
    update.assignments.iter().all(|(_, value)| value.is_pure())
        && update.assignments.iter().any(is_refused)
        && update.rules.policies.is_empty()
        && !may_repair(&update.table)
        && !leaves.any(|leaf| may_repair(&leaf.table))
}

/// True if a trigger may change or skip an updated row.
fn may_repair(table: &TableDescriptor) -> bool {
    let mut early = table.triggers.iter().filter(|it| it.is_row && it.timing != Timing::After);
    early.any(|it| it.events.has(Event::Update))
}

/// Removes the locks of a plan. Returns false if it cannot run an extra time.
fn remove_locks(node: &mut Node) -> bool {
    match node {
        Node::Scan(scan) => (scan.lock, scan.looks) = (None, None),
        Node::Append(_) | Node::Filter(_) | Node::Project(_) => {}
        _ => return false,
    }
    is_pure(node) && node.inputs_mut().into_iter().all(|(input, _)| remove_locks(input))
}

/// Returns the error of the action's first committed row.
pub(super) async fn check(update: &node::Update, run: &mut Run<'_>) -> SqlResult<()> {
    let mut input = Node::clone(&update.input);
    // At an earlier timestamp, the read could find a row whose deletion has committed.
    if !remove_locks(&mut input) || !run.txn.try_catch_up().await.or_sql()? {
        return Ok(());
    }
    let bypassed = run.txn.bypass_snapshots(true);
    let (relied, awaited) = (run.txn.rely(false), run.txn.await_writers(false));
    let first = Input::new(&input).next(&input, run).await;
    run.txn.await_writers(awaited);
    run.txn.rely(relied);
    run.txn.bypass_snapshots(bypassed);
    match first? {
        // An unread large value would pass for NULL.
        Some(row) if run.shared.large_values.is_empty() => run.check_unwritten(update, &row).await,
        _ => Ok(()),
    }
}
