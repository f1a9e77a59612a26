//! Refuses a query that pairs a snapshot with a position in the change stream.
//!
//! A consumer such as Electric reads that pair, and then skips each streamed transaction whose ID the
//! snapshot shows as committed. A stream's IDs are hashes, so it would skip later changes at random.

use sql_plan::{Expr, Node};
use sql_values::error::{SqlError, SqlResult};

/// Fails if a query returns both `pg_current_snapshot()` and `pg_current_wal_lsn()`.
pub(super) fn check(root: &Node) -> SqlResult<()> {
    let (mut has_snapshot, mut has_position) = (false, false);
    root.exprs(&mut |expr| {
        if let Expr::Call { function, .. } = expr {
            has_snapshot |= function.name == "pg_current_snapshot";
            has_position |= function.name == "pg_current_wal_lsn";
        }
    });
    if !(has_snapshot && has_position) {
        return Ok(());
    }
    Err(SqlError::unsupported("reading pg_current_snapshot() together with pg_current_wal_lsn()")
        .detail(
            "The transaction IDs in a replication stream match no snapshot, so a consumer that \
             compares them would lose changes.",
        )
        .hint("Copy the rows under the snapshot that CREATE_REPLICATION_SLOT exports."))
}
