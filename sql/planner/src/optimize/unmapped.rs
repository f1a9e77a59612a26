//! Turns a slot that a rule failed to renumber into an internal error, so that a planner bug cannot
//! read the wrong column. Rules cannot fail, so they leave a marker that is checked at the end.

use sql_plan::{Expr, Node};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::SqlType;

/// No statement has this parameter, and no rule changes parameters.
const MARKER: usize = usize::MAX;

/// Returns the marker for a slot without a mapping.
pub(super) fn marker(ty: SqlType) -> Expr {
    Expr::Param(MARKER, ty)
}

/// Returns the slot at its new position, or the marker if it has none.
pub(super) fn slot(position: Option<usize>, ty: SqlType) -> Expr {
    position.map_or_else(|| marker(ty), |slot| Expr::Slot(slot, ty))
}

/// Fails if a rule lost a column that the plan reads.
pub fn check(node: &mut Node) -> SqlResult<()> {
    let mut found = false;
    node.change(0, &mut |expr, _| {
        found |= matches!(expr, Expr::Param(MARKER, _));
        !found
    });
    match found {
        true => Err(SqlError::internal("the optimizer lost a column that the plan reads")),
        false => Ok(()),
    }
}
