//! Recognizes the calls of `min` and `max` that an index's first entry can answer.

use sql_catalog::function::Body;
use sql_plan::{AggregateCall, Expr, SortKey};
use sql_values::types::SqlType;
use sql_values::types::pattern::pattern_of;

use super::facts::Facts;

impl Facts<'_> {
    /// Returns the order whose first value is the result of `min` or `max` over a column.
    pub(super) fn extreme_key(&self, call: &AggregateCall) -> Option<SortKey> {
        let descending = match (&*call.function.name, &call.function.body) {
            ("min" | "collated_min", Body::Aggregate(_)) => false,
            ("max" | "collated_max", Body::Aggregate(_)) => true,
            _ => return None,
        };
        let (None, [arg, pattern @ ..]) = (&call.filter, call.args.as_slice()) else { return None };
        let column = match arg {
            Expr::Cast { input, ty: SqlType::Text, .. }
                if matches!(input.ty(), SqlType::Varchar(_)) =>
            {
                &**input
            }
            arg => arg,
        };
        let Expr::Slot(..) = column else { return None };
        let ordered_as = match pattern {
            [] => None,
            // The optimizer drops some labels of collations, so the pattern decides.
            [Expr::Const(pattern, _)] => {
                let ty = self.catalog.locale().ordered(column.ty());
                Some((ty.text_order().is_some() && pattern_of(ty) == *pattern).then_some(ty)?)
            }
            _ => return None,
        };
        Some(SortKey { ordered_as, ..SortKey::of(column.clone(), descending) })
    }
}
