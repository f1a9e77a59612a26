//! Leaves a single-row UPDATE or DELETE to the transaction's commit, which sends it to the row's
//! leaseholder in one call (`docs/internals/pushdown.md`).

use std::sync::Arc;

use sql_catalog::descriptor::{TableDescriptor, TableId};
use sql_plan::{Expr, Plan};
use sql_rows::{OrSql, Row};
use sql_values::error::{SqlError, SqlResult};
use txn::Timestamp;
use txn::db::{RowCall, Txn};

use crate::access::{Access, AccessKey};
use crate::authorized::Authorized;
use crate::context::{ExecContext, Run, Shared};
use crate::eval::Evaluator;
use crate::op::open_subplan;
use crate::pushdown::{Returning, RowStatement};
use crate::spans::{self, Keys};
use crate::{direct, store, write};

/// A statement that takes effect, and gets its result, when the transaction commits.
pub struct DeferredRow {
    call: Arc<RowCall>,
    table: Arc<TableDescriptor>,
    lookup: AccessKey,
    is_delete: bool,
    returning: Option<Returning>,
}

impl DeferredRow {
    /// A quick test that is true for every plan that [`Self::prepare`] accepts.
    pub fn may_fit(plan: &Plan) -> bool {
        plan.writes
            && plan.ctes.is_empty()
            && !plan.in_batches
            && direct::is_direct(&plan.root)
            && !plan.columns.iter().any(|column| column.ty.may_show_names())
            && RowStatement::of(&plan.root).is_some()
    }

    /// Makes the statement the transaction's commit. Returns `None`, without effect, if it must run
    /// in the ordinary way.
    #[txn::boxed]
    pub async fn prepare(
        plan: Authorized<'_>,
        txn: &mut Txn,
        ctx: &ExecContext<'_>,
    ) -> SqlResult<Option<DeferredRow>> {
        let statement = RowStatement::of(&plan.root).filter(|_| Self::may_fit(&plan));
        let Some(statement) = statement.filter(|_| txn.may_call_row()) else { return Ok(None) };
        let (scan, xmin) = (statement.scan, write::xmin_of(txn));
        // The ordinary path may evaluate the key again.
        let has_effects = |expr: &Expr| expr.waits() || expr.is_volatile();
        if scan.spans.iter().any(|span| span.exprs().into_iter().any(has_effects)) {
            return Ok(None);
        }
        let compiled = statement.compile(&xmin, &Evaluator::new(ctx, &[]));
        let (Some((program, returning)), Some(primary), Some(lock)) =
            (compiled, scan.table.primary(), scan.lock)
        else {
            return Ok(None);
        };
        let mut shared = Shared::new(ctx.eval.memory.clone(), open_subplan);
        let mut run = Run { txn: &mut *txn, ctx, shared: &mut shared, outer: Vec::new() };
        let keys = spans::keys(scan, primary, &mut run).await?;
        let [Keys::Point(key)] = &keys[..] else { return Ok(None) };
        if key.len() > sql_rows::row::MAX_KEY_LEN {
            return Ok(None);
        }
        let strength = store::txn_lock(lock).strength;
        let call = RowCall::new(key.clone(), program, strength, returning.is_some());
        txn.call_row_at_commit(call.clone()).or_sql()?;
        let (table, lookup) = (scan.table.clone(), AccessKey::of(scan));
        Ok(Some(DeferredRow { call, table, lookup, is_delete: statement.is_delete(), returning }))
    }

    /// Returns the statement's table.
    pub fn table(&self) -> TableId {
        self.table.id
    }

    /// After the commit, returns its timestamp if the statement has written the row.
    pub fn written_at(&self) -> Option<Timestamp> {
        self.call.written().map(|written| written.ts)
    }

    /// After the commit, returns the use of the primary index, and then that of the table.
    pub fn accesses(&self) -> [(AccessKey, Access); 2] {
        let rows = u64::from(self.call.written().is_some());
        let (updated, deleted) = if self.is_delete { (0, rows) } else { (rows, 0) };
        let table = AccessKey { table: self.table.id, index: 0 };
        [
            (self.lookup, Access { scans: 1, rows_read: rows, ..Access::default() }),
            (table, Access { updated, deleted, ..Access::default() }),
        ]
    }

    /// After the commit, returns the RETURNING row, if there is one.
    pub fn returned(&self) -> SqlResult<Option<Row>> {
        let (Some(returning), Some(written)) = (&self.returning, self.call.written()) else {
            return Ok(None);
        };
        let stored = written.row.as_ref();
        let stored = stored.ok_or_else(|| SqlError::internal("a row call returned no row"))?;
        returning.evaluate(&self.table, stored).map(Some)
    }
}
