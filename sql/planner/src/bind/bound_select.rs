//! The bound expressions of a SELECT, before plan nodes are built.

use sql_parse::syntax;
use sql_plan::Expr;

use super::level::Level;
use super::output::Output;

/// The expressions of a SELECT over its FROM's row.
pub(crate) struct BoundSelect {
    pub(crate) outputs: Vec<Output>,
    pub(crate) filter: Option<Expr>,
    pub(crate) groups: Vec<Expr>,
    /// Grouping sets, as positions in `groups`. Empty for a plain GROUP BY.
    pub(crate) sets: Vec<Vec<usize>>,
    /// With grouping sets: the outputs that GROUP BY names, each with its position in `groups`.
    pub(crate) output_keys: Option<Vec<(usize, usize)>>,
    /// There is a GROUP BY.
    pub(crate) is_grouped: bool,
    pub(crate) having: Option<Expr>,
    /// ORDER BY keys, as indexes into `outputs` followed by `extras`.
    pub(crate) order: Vec<(usize, syntax::OrderOptions)>,
    pub(crate) distinct_on: Vec<usize>,
    /// Sort keys that are not in the select list.
    pub(crate) extras: Vec<Expr>,
    /// The number of trailing `extras` that hold the primary key and are also returned.
    pub(crate) key: usize,
}

impl BoundSelect {
    /// Everything that is computed from the rows of FROM, or from their groups.
    pub(crate) fn over_rows<'a>(&'a mut self, level: &'a mut Level) -> Vec<&'a mut Expr> {
        let mut exprs: Vec<&mut Expr> = Vec::new();
        exprs.extend(self.outputs.iter_mut().map(|output| &mut output.expr));
        exprs.extend(&mut self.having);
        exprs.extend(&mut self.extras);
        exprs.extend(&mut self.groups);
        // A call that GROUP BY has expanded no longer evaluates its arguments.
        let pending = level.sets.iter_mut().filter(|set| set.place.is_none());
        exprs.extend(pending.flat_map(|set| &mut set.args));
        for (window, call) in &mut level.windows {
            exprs.extend(window.exprs_mut());
            exprs.extend(call.args.iter_mut().chain(&mut call.filter));
        }
        exprs
    }
}
