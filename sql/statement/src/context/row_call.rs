//! Prepares a statement that the commit runs as a row call, and accounts for it afterwards.

use sql_catalog::statistics::RowChanges;
use sql_exec::DeferredRow;
use sql_plan::Plan;
use sql_rows::Row;
use sql_schema::statistics::TxnStatistics;
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::{RunMode, StatementContext};
use crate::engine::SqlEngine;

/// A statement that waits for its transaction's commit.
pub struct DeferredStatement {
    row: DeferredRow,
    /// The transaction's own copy ends with it, before the number of rows is known.
    statistics: TxnStatistics,
}

impl StatementContext<'_> {
    /// Checks a plan's privileges and makes it the transaction's commit, which must follow at once.
    /// Returns `None` if the plan must be run instead.
    #[txn::boxed]
    pub async fn defer(
        &mut self,
        plan: &Plan,
        params: &[Datum],
    ) -> SqlResult<Option<DeferredStatement>> {
        // The leaseholder may advance the timestamp, so the descriptors must not depend on it
        // (C4 of `sql_schema::store`).
        if !self.open.catalog.covers(self.open.txn.read_ts().next()) {
            return Ok(None);
        }
        let mut row = None;
        self.execute(params, plan, RunMode::Defer(&mut row)).await?;
        let statistics = &self.open.catalog.statistics;
        Ok(row.map(|row| DeferredStatement { row, statistics: statistics.clone() }))
    }
}

impl DeferredStatement {
    /// Call after a successful commit. Returns the number of rows written, and the RETURNING row.
    pub fn finish(mut self, engine: &SqlEngine, pid: i32) -> SqlResult<(u64, Option<Row>)> {
        if let Some((key, access)) = self.row.lookup() {
            engine.monitor.count_access(pid, engine.database, key, access);
        }
        let Some(ts) = self.row.written_at() else { return Ok((0, None)) };
        let (key, access) = self.row.write();
        engine.monitor.count_access(pid, engine.database, key, access);
        let growth = access.inserted as i64 - access.deleted as i64;
        let changes = RowChanges { growth, modified: 1 };
        self.statistics.count([(self.row.table(), changes)]);
        self.statistics.committed(ts);
        Ok((1, self.row.returned()?))
    }
}
