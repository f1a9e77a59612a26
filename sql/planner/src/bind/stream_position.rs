//! Refuses the queries with which a consumer compares a snapshot with a change stream's IDs.
//!
//! A stream has only the lower half of an ID, and a hash for a transaction without one. Neither rises,
//! so such a consumer would skip or reorder changes at random. Electric reads the snapshot together with
//! a position in the stream. Debezium's read-only incremental snapshots read it as a table.

use sql_plan::{Expr, Node, node};
use sql_values::error::{SqlError, SqlResult};

const SNAPSHOT: &str = "pg_current_snapshot";

/// Fails if a query returns both `pg_current_snapshot()` and `pg_current_wal_lsn()`, or is
/// `SELECT * FROM pg_current_snapshot()`.
pub(super) fn check(root: &Node) -> SqlResult<()> {
    let mut has_snapshot = false;
    let mut has_position = false;
    root.exprs(&mut |expr| {
        if let Expr::Call { function, .. } = expr {
            has_snapshot |= function.name == SNAPSHOT;
            has_position |= function.name == "pg_current_wal_lsn";
        }
    });
    let (what, hint) = if has_snapshot && has_position {
        (
            "reading pg_current_snapshot() together with pg_current_wal_lsn()",
            "Copy the rows under the snapshot that CREATE_REPLICATION_SLOT exports.",
        )
    } else if is_snapshot_table(root) {
        (
            "SELECT * FROM pg_current_snapshot(), the query of Debezium's read-only incremental \
             snapshots,",
            "Give Debezium a signalling table. Other programs can use SELECT pg_current_snapshot().",
        )
    } else {
        return Ok(());
    };
    let detail = "The transaction IDs in a replication stream cannot be compared with a snapshot, \
                  so a consumer that does so would lose or reorder changes.";
    Err(SqlError::unsupported(what).detail(detail).hint(hint))
}

/// True if a query returns the result of a call in FROM as it is.
fn is_snapshot_table(node: &Node) -> bool {
    match node {
        Node::Project(node::Project { input, exprs }) => {
            matches!(exprs[..], [Expr::Slot(..)]) && is_snapshot_table(input)
        }
        // The form in which `from` binds a sole scalar function.
        Node::Values(node::Values { rows, .. }) => {
            let [row] = &rows[..] else { return false };
            matches!(&row[..], [Expr::Call { function, .. }] if function.name == SNAPSHOT)
        }
        _ => false,
    }
}
