//! Blanks at the end of `character(n)` within arrays and rows.
//!
//! What compares arrays and rows sees values and no types. So the binder, which knows where the padded ones are, has their blanks
//! taken off before they are compared. Where they are is said by a *pattern*: true for a padded text, a row of patterns for a row,
//! NULL for all else. An array has the pattern of its elements.

use sql_catalog::function::{Function, ParamType};
use sql_plan::Expr;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, Form, SqlType};

use super::Binder;

/// Functions of arrays that only compare their first two arguments.
const SEARCHES: [&str; 2] = ["array_position", "array_positions"];
/// Those that also give what they compare: they are told the pattern.
const CHANGES: [&str; 2] = ["array_remove", "array_replace"];

fn pattern_of(ty: SqlType) -> Datum {
    match ty.underlying() {
        SqlType::Composite(ty) => of_fields(ty.fields.iter().map(|field| pattern_of(field.ty))),
        ty if ty.form() == Form::Padded => Datum::Bool(true),
        ty => ty.element().map_or(Datum::Null, pattern_of),
    }
}

fn of_fields(fields: impl Iterator<Item = Datum>) -> Datum {
    let fields: Vec<Datum> = fields.collect();
    if fields.iter().all(Datum::is_null) { Datum::Null } else { Datum::record(fields) }
}

fn constant(pattern: Datum) -> Expr {
    let ty = if matches!(pattern, Datum::Record(_)) { SqlType::Record } else { SqlType::Bool };
    Expr::Const(pattern, ty)
}

impl Binder<'_> {
    fn pattern(&self, expr: &Expr) -> Datum {
        match expr {
            Expr::Row(parts, _) => of_fields(parts.iter().map(|part| self.pattern(part))),
            Expr::Array(items, ty) if ty.element() == Some(SqlType::Record) => {
                items.first().map_or(Datum::Null, |item| self.pattern(item))
            }
            _ if expr.ty() == SqlType::Record => {
                let fields = self.fields(expr).unwrap_or_default();
                of_fields(fields.into_iter().map(|(_, ty)| pattern_of(ty)))
            }
            _ => pattern_of(expr.ty()),
        }
    }

    fn unpadded(&self, expr: Expr) -> SqlResult<Expr> {
        let pattern = self.pattern(&expr);
        if pattern.is_null() {
            return Ok(expr);
        }
        let function = self.functions.functions("without_padding").first();
        let function = function.ok_or_else(|| SqlError::internal("nothing takes blanks off"))?;
        let ty = expr.ty();
        self.fold(Expr::Call { function, args: vec![expr, constant(pattern)], ty }, None)
    }

    /// A value as an operator's function has to see it.
    pub(crate) fn compared_by(&self, function: &Function, expr: Expr) -> SqlResult<Expr> {
        let takes_parts = matches!(
            function.args,
            [ParamType::AnyArray, ParamType::AnyArray]
                | [ParamType::Exact(SqlType::Record), ParamType::Exact(SqlType::Record)]
        );
        // Images are compared as they are stored.
        let compares = function.result == ParamType::Exact(SqlType::Bool)
            && !function.name.starts_with("record_image");
        if takes_parts && compares { self.unpadded(expr) } else { Ok(expr) }
    }

    /// The same of all its operands.
    pub(crate) fn all_compared_by(
        &self,
        function: &Function,
        exprs: Vec<Expr>,
    ) -> SqlResult<Vec<Expr>> {
        exprs.into_iter().map(|expr| self.compared_by(function, expr)).collect()
    }

    /// The arguments of a function, which may look for an element in an array.
    pub(crate) fn searched_by(
        &self,
        function: &Function,
        mut args: Vec<Expr>,
    ) -> SqlResult<Vec<Expr>> {
        if self.functions.function(function.oid).is_none() {
            return Ok(args);
        }
        if SEARCHES.contains(&function.name) {
            return args.into_iter().map(|arg| self.unpadded(arg)).collect();
        }
        if CHANGES.contains(&function.name) {
            let pattern = args.first().map(|array| self.pattern(array));
            args.extend(pattern.filter(|pattern| !pattern.is_null()).map(constant));
        }
        Ok(args)
    }
}
