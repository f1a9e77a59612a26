//! WITHIN GROUP: ordered-set and hypothetical-set aggregates.

use sql_catalog::function::Body;
use sql_parse::syntax;
use sql_plan::{AggregateCall, Expr, SortKey};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::pattern::pattern_of;
use sql_values::types::{Datum, SqlType};

use super::aggregate::{nested_aggregate, query_of};
use super::comparable::constant;
use super::level::{AGGREGATES, Levels};
use super::{Binder, LocatedExpr, direct_arguments, output};

/// A WITHIN GROUP key and its value in the hypothetical row.
struct Pair {
    column: Expr,
    given: Expr,
    descending: bool,
    nulls_first: bool,
}

impl Binder<'_> {
    /// Binds a call with WITHIN GROUP.
    pub(super) fn bind_ordered_set(
        &mut self,
        name: &str,
        call: &syntax::Call,

        position: Option<u32>,
    ) -> SqlResult<Expr> {
        if call.over.is_some() {
            let text = format!("OVER is not supported for ordered-set aggregate {name}");
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text).at_if(position));
        }
        let is_within = self.levels.enter_aggregate()?;
        let noted = self.ordered_rows(name, call, position)?;
        set_in_aggregate(&mut self.levels, is_within);
        // A nested aggregate is allowed if it belongs to an outer query.
        match is_within && noted.slots().iter().any(|slot| *slot >= AGGREGATES) {
            true => Err(nested_aggregate(position)),
            false => Ok(noted),
        }
    }

    /// Binds the arguments and registers the aggregate.
    fn ordered_rows(
        &mut self,
        name: &str,
        call: &syntax::Call,

        position: Option<u32>,
    ) -> SqlResult<Expr> {
        // Direct arguments are per-group values, like expressions outside aggregates.
        set_in_aggregate(&mut self.levels, false);
        let mut direct = self.arguments(name, &call.args, position)?;
        let nested = |expr: &Expr| expr.slots().iter().any(|slot| *slot >= AGGREGATES);
        if direct.iter().any(|(expr, _)| nested(expr)) {
            return Err(nested_aggregate(position));
        }
        set_in_aggregate(&mut self.levels, true);
        let mut columns: Vec<LocatedExpr> = Vec::with_capacity(call.within_group.len());
        let mut options = Vec::with_capacity(call.within_group.len());
        for key in &call.within_group {
            columns.push(self.located(&key.expr)?);
            options.push(&key.options);
        }
        let filter = self.filter(call)?;
        set_in_aggregate(&mut self.levels, false);
        if let Some(level) = self.levels.last_mut() {
            let is_own = query_of(columns.iter().map(|(expr, _)| expr).chain(&filter)) == 0;
            for (argument, _) in &mut direct {
                direct_arguments::register(level, argument, is_own);
            }
        }
        if matches!(name, "rank" | "dense_rank" | "percent_rank" | "cume_dist") {
            let pairs = self.pair_arguments(name, direct, columns, &options, position)?;
            return self.bind_hypothetical(name, &pairs, filter, position);
        }
        let count = direct.len();
        let args = direct.into_iter().chain(columns).collect();
        let (function, mut args, ty) = self.function(name, args, position)?;
        if !matches!(function.body, Body::OrderedSet(_)) {
            let text =
                format!("{name} is not an ordered-set aggregate, so it cannot have WITHIN GROUP");
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text).at_if(position));
        }
        let keys = args[count..].iter().zip(options);
        let order = keys.map(|(key, options)| self.sort_key(key.clone(), options));
        let order = order.collect::<SqlResult<Vec<SortKey>>>()?;
        // `mode` compares its values, so it needs their collation.
        let pattern = Some(pattern_of(ty)).filter(|pattern| name == "mode" && !pattern.is_null());
        args.extend(pattern.map(constant));
        self.levels.note_aggregate(
            AggregateCall { function, args, distinct: false, filter, order, ty, fold: None },
            position,
        )
    }

    /// Pairs each sort key with its direct argument, coerced to a common type.
    fn pair_arguments(
        &mut self,
        name: &str,
        direct: Vec<LocatedExpr>,
        columns: Vec<LocatedExpr>,
        options: &[&syntax::OrderOptions],
        position: Option<u32>,
    ) -> SqlResult<Vec<Pair>> {
        if direct.len() != columns.len() {
            let types = direct.iter().chain(&columns).map(|(expr, _)| expr.ty().base().name());
            let types = types.collect::<Vec<_>>().join(", ");
            let text = format!("function {name}({types}) does not exist");
            return Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, text).at_if(position).hint(
                format!(
                    "To use the hypothetical-set aggregate {name}, the number of hypothetical direct arguments (here {}) must match the number of ordering columns (here {}).",
                    direct.len(),
                    columns.len()
                ),
            ));
        }
        let mut pairs = Vec::with_capacity(columns.len());
        for ((given, column), options) in direct.into_iter().zip(columns).zip(options) {
            let places = [column.1, given.1];
            let (both, _) = self.unify(vec![column.0, given.0], &places, "WITHIN GROUP")?;
            let mut both = both.into_iter();
            let (Some(column), Some(given)) = (both.next(), both.next()) else {
                return Err(SqlError::internal("expected two operands"));
            };
            let key = output::written_key(column, options)?;
            let SortKey { expr: column, descending, nulls_first, .. } = key;
            pairs.push(Pair { column, given, descending, nulls_first });
        }
        Ok(pairs)
    }

    /// Computes a hypothetical row's rank by counting the rows before it.
    fn bind_hypothetical(
        &mut self,
        name: &str,
        pairs: &[Pair],
        filter: Option<Expr>,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let with_equal = name == "cume_dist";
        let before = self.comes_before(pairs, with_equal, position)?;
        let among = match &filter {
            None => before,
            Some(filter) => Expr::And(vec![filter.clone(), before]),
        };
        let row = Expr::Row(pairs.iter().map(|pair| pair.column.clone()).collect(), None);
        let distinct = name == "dense_rank";
        let args = if distinct { vec![(row, None)] } else { Vec::new() };
        let count = |binder: &mut Binder<'_>, args, distinct, filter| {
            let (function, args, ty) = binder.function("count", args, position)?;
            let order = Vec::new();
            binder.levels.note_aggregate(
                AggregateCall { function, args, distinct, filter, order, ty, fold: None },
                position,
            )
        };
        let before = count(self, args, distinct, Some(among))?;
        let one = || (Expr::Const(Datum::Int8(1), SqlType::Int8), None);
        if matches!(name, "rank" | "dense_rank") {
            return self.operator("+", vec![(before, None), one()], position);
        }
        let all = count(self, Vec::new(), false, filter)?;
        let float = |binder: &mut Binder<'_>, expr| {
            binder.explicit_cast(expr, SqlType::Float8, position, position)
        };
        if with_equal {
            let rank = self.operator("+", vec![(before, None), one()], position)?;
            let all = self.operator("+", vec![(all, None), one()], position)?;
            let sides = vec![(float(self, rank)?, None), (float(self, all)?, None)];
            return self.operator("/", sides, position);
        }
        let zero = (Expr::Const(Datum::Int8(0), SqlType::Int8), None);
        let is_empty = self.operator("=", vec![(all.clone(), None), zero], position)?;
        let sides = vec![(float(self, before)?, None), (float(self, all)?, None)];
        let share = self.operator("/", sides, position)?;
        let none = Expr::Const(Datum::Float8(0.0), SqlType::Float8);
        let branches = vec![(is_empty, none)];
        let otherwise = Some(Box::new(share));
        Ok(Expr::Case { branches, otherwise, ty: SqlType::Float8 })
    }

    /// Builds the test that a row sorts before the hypothetical row, or equals it if `with_equal`.
    fn comes_before(
        &mut self,
        pairs: &[Pair],
        with_equal: bool,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let mut rest = Expr::Const(Datum::Bool(with_equal), SqlType::Bool);
        for Pair { column, given, descending, nulls_first } in pairs.iter().rev() {
            let sides = || vec![(column.clone(), None), (given.clone(), None)];
            let name = if *descending { ">" } else { "<" };
            let order = self.operator(name, sides(), position)?;
            let is_null = |expr: &Expr| Expr::IsNull(Box::new(expr.clone()));
            let (null, other) = if *nulls_first { (column, given) } else { (given, column) };
            let by_null = Expr::And(vec![is_null(null), Expr::Not(Box::new(is_null(other)))]);
            let before = Expr::Coalesce(vec![order, by_null], SqlType::Bool);
            let mut both = sides().into_iter();
            let (Some(left), Some(right)) = (both.next(), both.next()) else {
                return Err(SqlError::internal("expected two operands"));
            };
            let same = self.bind_distinct_from(left, right, true, position)?;
            rest = Expr::Or(vec![before, Expr::And(vec![same, rest])]);
        }
        Ok(rest)
    }
}

pub(super) fn set_in_aggregate(levels: &mut Levels, is: bool) {
    if let Some(level) = levels.last_mut() {
        level.in_aggregate = is;
    }
}
