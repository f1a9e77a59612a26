//! The locking read of an UPDATE that need not wait until the row's last commit is durable
//! (B1 of `coordinator::provisional`).
//!
//! The statement must have a row program, so it writes only its row, fires no trigger and calls
//! only immutable functions. It must return no rows. If the program then changes both the
//! provisional and the durable row, the client receives `UPDATE 1` whichever of them survives.

use bytes::Bytes;
use sql_plan::{Node, RowLock};
use sql_values::types::Datum;
use txn::api::MAX_VALUE_BYTES;
use txn::db::TxnError;

use crate::context::Run;
use crate::eval::Evaluator;
use crate::pushdown::{RowStatement, updated_row};
use crate::store;

/// Locks and reads the row of a direct UPDATE without RETURNING.
pub(super) async fn lock_row(
    update: &Node,
    key: Bytes,
    lock: RowLock,
    run: &mut Run<'_>,
) -> Result<Option<Bytes>, TxnError> {
    let ctx = run.ctx;
    let is_blind = |rows: [&Bytes; 2]| {
        // The new rows are discarded, so any `xmin` will do.
        let xmin = Datum::Oid(u32::MAX);
        let compile = |it: RowStatement<'_>| it.compile(&xmin, &Evaluator::new(ctx, &[]));
        let Some((program, None)) = RowStatement::of(update).and_then(compile) else {
            return false;
        };
        // The error for an oversized row would show its size. The margin covers its encoding.
        let fits = |new: Bytes| new.len() < MAX_VALUE_BYTES / 2;
        rows.into_iter().all(|row| updated_row(&program, row, ctx.eval.functions).is_some_and(fits))
    };
    run.txn.get_for_blind_update(key, store::txn_lock(lock), &is_blind).await
}
