//! Comparison of `character(n)` and collated text inside arrays and rows.
//!
//! Array and row comparisons see no types, so the binder inserts a call that normalizes such text
//! first. A [pattern](sql_values::types::pattern) locates it.

use sql_catalog::function::{Function, FunctionRef, ParamType};
use sql_plan::Expr;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::pattern::of_fields;
use sql_values::types::{DatabaseLocale, Datum, SqlType};

use super::access::row_fields;
use super::fold::fold_constant;
use super::level::Levels;
use super::{Binder, Resolver};

/// Functions of arrays that only compare their first two arguments.
const SEARCHES: [&str; 2] = ["array_position", "array_positions"];
/// Array functions that also return the compared values, and so take the pattern as an argument.
const CHANGES: [&str; 3] = ["array_remove", "array_replace", "array_sort"];
/// Other functions that order their first two arguments, and return neither.
const ORDERS: [&str; 11] = [
    "bpcharge",
    "bpchargt",
    "bpcharle",
    "bpcharlt",
    "bttextcmp",
    "jsonb_cmp",
    "text_ge",
    "text_gt",
    "text_le",
    "text_lt",
    "width_bucket",
];

/// Merges two operands' patterns. A row constructor may have less type information than the other
/// side.
fn of_both(one: Datum, other: Datum) -> Datum {
    match (one, other) {
        (Datum::Record(a), Datum::Record(b)) if a.len() == b.len() => {
            of_fields(a.iter().zip(b.iter()).map(|(a, b)| of_both(a.clone(), b.clone())))
        }
        (Datum::Array(a), Datum::Array(b)) if a.last().is_some_and(Datum::is_null) => {
            Datum::Array(b)
        }
        // A pattern for each field is more exact than one for all strings.
        (Datum::Array(_), exact @ Datum::Record(_)) => exact,
        (Datum::Null, only) | (only, _) => only,
    }
}

/// Wraps a pattern as an argument. The type is a placeholder, as only the callee reads it.
pub(super) fn constant(pattern: Datum) -> Expr {
    Expr::Const(pattern, SqlType::Record)
}

/// Returns the pattern that orders an expression's values under `locale`. Equality is the same under
/// all locales, so it takes the default one.
fn ordering_pattern(locale: &DatabaseLocale, levels: &Levels, expr: &Expr) -> Datum {
    match expr {
        Expr::Row(parts, _) => {
            of_fields(parts.iter().map(|part| ordering_pattern(locale, levels, part)))
        }
        Expr::Array(items, ty) if ty.element() == Some(SqlType::Record) => {
            common_pattern(locale, levels, items)
        }
        _ if expr.ty() == SqlType::Record
            && let Some(fields) = row_fields(levels, expr) =>
        {
            of_fields(fields.into_iter().map(|(_, ty)| locale.pattern(ty)))
        }
        _ => locale.pattern(expr.ty()),
    }
}

fn common_pattern(locale: &DatabaseLocale, levels: &Levels, exprs: &[Expr]) -> Datum {
    exprs.iter().map(|expr| ordering_pattern(locale, levels, expr)).fold(Datum::Null, of_both)
}

/// Returns the patterns that mark the first field in which the types of two rows differ. The
/// comparison itself checks nested rows, by their values.
pub(super) fn dissimilar_fields(levels: &Levels, left: &Expr, right: &Expr) -> Option<[Datum; 2]> {
    let sides = [row_fields(levels, left)?, row_fields(levels, right)?];
    let compared = |ty: SqlType| {
        let scalar = ty.element().unwrap_or(ty).underlying();
        let is_known =
            !matches!(scalar, SqlType::Unknown | SqlType::Record | SqlType::Composite(_));
        is_known.then(|| (scalar.oid(), ty.element().is_some()))
    };
    let first = sides[0]
        .iter()
        .zip(&sides[1])
        .position(|((_, a), (_, b))| compared(*a).zip(compared(*b)).is_some_and(|(a, b)| a != b))?;
    Some(sides.map(|fields| {
        of_fields(fields.iter().enumerate().map(|(at, (_, ty))| match at == first {
            true => Datum::text(ty.base().name()),
            false => Datum::Null,
        }))
    }))
}

/// Looks up an internal helper function.
pub(super) fn internal_function(
    resolver: &Resolver<'_>,
    name: &str,
) -> SqlResult<&'static Function> {
    let found = resolver.functions.functions(name).first().and_then(FunctionRef::built_in);
    found.ok_or_else(|| SqlError::internal(format!("no function {name}")))
}

impl Binder<'_> {
    /// Normalizes values so that they compare for equality without type information.
    pub(super) fn normalize_values(&self, exprs: Vec<Expr>) -> SqlResult<Vec<Expr>> {
        self.normalize_under(&DatabaseLocale::default(), exprs)
    }

    /// Like [`Self::normalize_values`], for values that are ordered.
    fn normalize_ordered(&self, exprs: Vec<Expr>) -> SqlResult<Vec<Expr>> {
        let has_own =
            |expr: &Expr| expr.ty().is_collatable() && !self.resolver.locale.affects(expr.ty());
        match exprs.iter().any(has_own) {
            true => self.normalize_values(exprs),
            false => self.normalize_under(&self.resolver.locale, exprs),
        }
    }

    fn normalize_under(&self, locale: &DatabaseLocale, exprs: Vec<Expr>) -> SqlResult<Vec<Expr>> {
        let pattern = common_pattern(locale, &self.levels, &exprs);
        if pattern.is_null() {
            return Ok(exprs);
        }
        let function = internal_function(&self.resolver, "comparable_form")?;
        let made = |expr: Expr| {
            let ty = expr.ty().base();
            fold_constant(
                &self.resolver,
                Expr::Call {
                    function: function.into(),
                    args: vec![expr, constant(pattern.clone())],
                    ty,
                },
                None,
            )
        };
        exprs.into_iter().map(made).collect()
    }

    /// Normalizes the operands of an array or row comparison.
    pub(super) fn normalize_operands(
        &self,
        function: &Function,
        exprs: Vec<Expr>,
    ) -> SqlResult<Vec<Expr>> {
        let takes_parts = matches!(
            *function.args,
            [ParamType::AnyArray, ParamType::AnyArray]
                | [ParamType::Exact(SqlType::Record), ParamType::Exact(SqlType::Record)]
        );
        // Record image operators compare the stored values.
        let compares = function.result == ParamType::Exact(SqlType::Bool)
            && !function.name.starts_with("record_image");
        let orders = ["_lt", "_le", "_gt", "_ge"].iter().any(|end| function.name.ends_with(end));
        if orders && *function.args == [ParamType::Exact(SqlType::Jsonb); 2] {
            return self.normalize_ordered(exprs);
        }
        if !takes_parts || !compares {
            return Ok(exprs);
        }
        let marks = match &exprs[..] {
            [left, right] => dissimilar_fields(&self.levels, left, right),
            _ => None,
        };
        let exprs =
            if orders { self.normalize_ordered(exprs) } else { self.normalize_values(exprs) }?;
        let Some(marks) = marks else { return Ok(exprs) };
        let function = internal_function(&self.resolver, "comparable_form")?;
        let marked = |(expr, mark): (Expr, Datum)| Expr::Call {
            function: function.into(),
            args: vec![expr, constant(mark)],
            ty: SqlType::Record,
        };
        Ok(exprs.into_iter().zip(marks).map(marked).collect())
    }

    /// Adapts the arguments of a function that searches an array.
    pub(super) fn normalize_search_arguments(
        &self,
        function: &Function,
        mut args: Vec<Expr>,
    ) -> SqlResult<Vec<Expr>> {
        if self.resolver.functions.function(function.oid).is_none() {
            return Ok(args);
        }
        if SEARCHES.contains(&&*function.name) {
            return self.normalize_values(args);
        }
        if ORDERS.contains(&&*function.name) && args.len() == 2 {
            return self.normalize_ordered(args);
        }
        if CHANGES.contains(&&*function.name) {
            let pattern = common_pattern(&self.resolver.locale, &self.levels, &args);
            args.extend((!pattern.is_null()).then(|| constant(pattern)));
        }
        Ok(args)
    }
}
