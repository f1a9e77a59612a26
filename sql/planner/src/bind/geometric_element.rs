//! The subscripts of `point` and `box`.

use sql_plan::Expr;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;

use super::{Binder, LocatedExpr};

/// Returns the element type of a `point` or `box`.
pub(super) fn element_of(ty: SqlType) -> Option<SqlType> {
    match ty.underlying() {
        SqlType::Point => Some(SqlType::Float8),
        SqlType::Box => Some(SqlType::Point),
        _ => None,
    }
}

impl Binder<'_> {
    /// Reads an element of a `point` or `box`, or replaces it with `new`. `places` has the
    /// subscripts, two for each slice.
    pub(super) fn geometric_element(
        &mut self,
        value: LocatedExpr,
        mut places: Vec<Expr>,
        new: Option<LocatedExpr>,
    ) -> SqlResult<Expr> {
        let (Some(index), true) = (places.pop(), places.is_empty()) else {
            let text = "slices of fixed-length arrays not implemented";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
        };
        let ty = value.0.ty().underlying().name();
        let position = value.1;
        let name = format!("{ty}_{}element", if new.is_some() { "set_" } else { "" });
        let args = [value, (index, position)].into_iter().chain(new);
        self.invoke(&name, args.collect(), position)
    }
}
