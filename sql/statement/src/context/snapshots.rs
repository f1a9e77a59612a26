//! Chooses the snapshot at which a statement reads its tables (`coordinator::snapshot` and
//! `coordinator::certainty` of `txn`).

use sql_catalog::descriptor::{TableDescriptor, TableId};
use sql_catalog_store::store::TxnCatalog;
use sql_exec::Execution;
use sql_plan::{Node, Plan};
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use sql_values::types::Datum;
use txn::Timestamp;
use txn::db::{At, Expect, PlanReads, StatementSnapshot, TxnHandle};

use super::footprint::pruned::{Selection, scanned_by};
use super::transaction::OpenTxn;
use crate::engine::SqlEngine;

/// Where a statement's snapshot comes from.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum SnapshotSource {
    /// The transaction's read timestamp, which the statement has just advanced.
    #[default]
    Transaction,
    /// The statement that calls a STABLE or IMMUTABLE function.
    Caller,
    /// The present, for a statement of a volatile function.
    Latest,
    /// The present without uncertainty, for such a statement after failed attempts, or if it cannot
    /// restart.
    Certain,
    /// None. A constraint check reads at the transaction's timestamp.
    Omitted,
}

/// Returns the statement's own snapshot, which may be absent, or `None` if it shares its caller's.
pub(super) async fn choose(
    open: &mut OpenTxn,
    source: SnapshotSource,
    plan: &Plan,
) -> SqlResult<Option<Option<StatementSnapshot>>> {
    let txn = &mut open.txn;
    let snapshot = match source {
        SnapshotSource::Omitted => None,
        SnapshotSource::Transaction => StatementSnapshot::take(txn),
        SnapshotSource::Latest => StatementSnapshot::take_latest(txn).await.or_sql()?,
        SnapshotSource::Certain => {
            let mut snapshot = StatementSnapshot::take_latest(txn).await.or_sql()?;
            StatementSnapshot::resolve(txn, &mut snapshot).await.or_sql()?;
            snapshot
        }
        SnapshotSource::Caller => match txn.reads().snapshot_ts {
            None => StatementSnapshot::take(txn),
            Some(ts) if ts == txn.read_ts() => return Ok(None),
            Some(ts) => return Box::pin(check_tables(open, plan, ts)).await.map(|()| None),
        },
    };
    Ok(Some(snapshot))
}

/// Advances the caller's snapshot, or restarts the caller, if a table has changed between that
/// snapshot and the planning of the function's statement.
async fn check_tables(open: &mut OpenTxn, plan: &Plan, ts: Timestamp) -> SqlResult<()> {
    for (id, _) in &plan.tables {
        if open.catalog.is_known_at(*id, ts) || open.call_state.lock().is_checked(*id, ts) {
            continue;
        }
        if open.catalog.describes_rows_at(*id, ts).await? {
            open.call_state.lock().note_checked(*id, ts);
            continue;
        }
        if ts > open.txn.read_ts() {
            return Err(sql_catalog_store::store::concurrent_change());
        }
        return open.txn.with(At::Snapshot).advance_snapshot().await.or_sql();
    }
    Ok(())
}

/// Ensures that the remaining fetches of a restartable statement need no retry.
#[txn::boxed]
pub async fn resolve_uncertainty(txn: &mut TxnHandle, execution: &mut Execution) -> SqlResult<()> {
    // After the last read, an advance of the snapshot would only restart the statement.
    let mut none = None;
    let snapshot = if execution.has_ended() { &mut none } else { &mut execution.snapshot };
    txn.with((At::Snapshot, snapshot)).resolve_uncertainty().await.or_sql()
}

/// Lets the transaction end its uncertainty before `plan` runs.
pub(super) async fn begin_plan(
    open: &mut OpenTxn,
    engine: &SqlEngine,
    plan: &Plan,
    params: &[Datum],
) -> SqlResult<()> {
    let reads = BoundPlan { engine, catalog: &open.catalog, plan, params };
    open.txn.begin_plan(&reads).await.or_sql()
}

/// A plan that is about to run.
struct BoundPlan<'a> {
    engine: &'a SqlEngine,
    catalog: &'a TxnCatalog,
    plan: &'a Plan,
    params: &'a [Datum],
}

impl PlanReads for BoundPlan<'_> {
    fn locks_rows(&self) -> bool {
        has(self.plan, locks_rows)
    }

    fn has_tables(&self) -> bool {
        !self.plan.tables.is_empty()
    }

    fn has_full_scan(&self) -> bool {
        has(self.plan, is_full_scan)
    }

    fn stays_in_region(&self) -> Option<bool> {
        let regions = self.engine.regions()?;
        let own = self.engine.env.regions.own();
        let scanned = scanned_by(self.plan, Selection::By(self.params)).into_iter();
        let tables = scanned.filter_map(|id| self.catalog.known_by_id(id)?.relation());
        let mut has_local = false;
        let mut has_remote = false;
        for table in tables.filter(|table| !is_quiet(table)) {
            let is_local = own.as_deref() == Some(regions.home(table.locality().region()));
            has_local |= is_local;
            has_remote |= !is_local;
        }
        // A lookup that finds its row in the region must not pay for a poll of the cluster.
        (has_local || has_remote)
            .then(|| !has_remote || has_local && has(self.plan, may_skip_partitions))
    }
}

fn has(plan: &Plan, test: fn(&Node) -> bool) -> bool {
    plan.ctes.iter().chain([&plan.root]).any(|root| root.contains(&test))
}

fn locks_rows(node: &Node) -> bool {
    node.is_modification() || matches!(node, Node::Scan(scan) if scan.is_locking())
}

/// True for a plain scan of a whole index that other sessions may write often.
fn is_full_scan(node: &Node) -> bool {
    let Node::Scan(scan) = node else { return false };
    let is_narrowed = !scan.spans.is_empty() || scan.limit.is_some() || scan.search.is_some();
    !(is_narrowed || scan.is_locking() || is_quiet(&scan.table))
}

/// True if other sessions seldom or never write the table.
fn is_quiet(table: &TableDescriptor) -> bool {
    table.is_temporary() || table.is_reference()
}

/// True if a run may skip partitions that the parameters do not rule out. It reads the local ones
/// first.
fn may_skip_partitions(node: &Node) -> bool {
    let Node::Append(append) = node else { return matches!(node, Node::Limit(_)) };
    append.global_key().is_some() || append.choice.as_ref().is_some_and(|it| !it.spans.is_empty())
}

impl OpenTxn {
    /// Tells the transaction whether a plan's rows live in the gateway's region. That only decides which
    /// nodes it polls before it sends rows (CERTAINTY-3).
    pub(super) fn note_locality(&mut self, engine: &SqlEngine, tables: &[(TableId, u64)]) {
        let Some(regions) = engine.regions() else { return };
        let own = engine.env.regions.own();
        let catalog = &self.catalog;
        let accessed = tables.iter().filter(|(id, _)| !catalog.is_glanced(*id));
        let mut objects = accessed.filter_map(|(id, _)| catalog.known_by_id(*id));
        let are_local = objects.all(|object| match object.relation() {
            Some(table) if table.is_stored() && !table.is_partitioned() => {
                table.is_reference()
                    || own.as_deref() == Some(regions.home(table.locality().region()))
            }
            // A function may read any table.
            _ => !object.is_routine_group(),
        });
        self.txn.expect(if are_local { Expect::LocalReads } else { Expect::RemoteReads });
    }
}
