//! Scalar and row-wise comparisons.

use sql_catalog::function::{Function, ParamType};
use sql_plan::Expr;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, Form, SqlType};

use super::access::{field_at, row_fields};
use super::operand::SharedOperand;
use super::{Binder, LocatedExpr};

/// Returns whether a CASE is a nullable whole-row reference (`scope::whole_row`), which is NULL
/// only if all fields are.
fn is_absent_row(branches: &[(Expr, Expr)], row: &Expr) -> bool {
    let ([(Expr::And(tests), Expr::Const(Datum::Null, _))], Expr::Row(parts, _)) = (branches, row)
    else {
        return false;
    };
    let is_test = |(test, part): (&Expr, &Expr)| matches!(test, Expr::IsNull(of) if **of == *part);
    tests.len() >= parts.len() && tests.iter().zip(parts).all(is_test)
}

/// Returns a row constructor's fields, looking through casts to composite types.
fn written_parts(expr: &Expr) -> Option<&[Expr]> {
    match expr {
        Expr::Row(parts, None) => Some(parts),
        Expr::Cast { input, ty: SqlType::Composite(_), .. } => written_parts(input),
        Expr::Checked { input, ty: SqlType::Composite(_), rule: None } => written_parts(input),
        _ => None,
    }
}

/// True if `=` compares values of these types as it does after a cast to their common type.
fn compares_in_common_type(one: SqlType, other: SqlType) -> bool {
    let class = |ty: SqlType| match ty.base() {
        SqlType::Int2 | SqlType::Int4 | SqlType::Int8 => SqlType::Numeric(None),
        SqlType::Varchar(_) => SqlType::Text,
        ty => ty,
    };
    class(one) == class(other)
}

impl Binder<'_> {
    /// Binds an operator. Two row constructors compare field by field. A whole-row reference
    /// compares as one value, with NULL fields equal.
    pub(super) fn compare_or_call(
        &mut self,
        name: &str,
        left: LocatedExpr,
        right: LocatedExpr,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        match (left, right) {
            ((Expr::Row(left, _), l), (Expr::Row(right, _), r))
                if name.eq_ignore_ascii_case("overlaps") =>
            {
                let left = left.into_iter();
                let right = right.into_iter();
                let args = left.map(|part| (part, l)).chain(right.map(|part| (part, r)));
                self.invoke("overlaps", args.collect(), position)
            }
            ((Expr::Row(left, None), l), (Expr::Row(right, None), r)) => {
                self.compare_rows(name, (left, l), (right, r), position)
            }
            (left, right) => self.operator(name, vec![left, right], position),
        }
    }

    fn compare_rows(
        &mut self,
        name: &str,
        left: (Vec<Expr>, Option<u32>),
        right: (Vec<Expr>, Option<u32>),
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        if left.0.len() != right.0.len() {
            return Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                "unequal number of entries in row expressions",
            )
            .at_if(position));
        }
        let pairs: Vec<(LocatedExpr, LocatedExpr)> =
            left.0.into_iter().zip(right.0).map(|(a, b)| ((a, left.1), (b, right.1))).collect();
        match name {
            "=" => {
                let parts = self.compare_fields("=", pairs, position)?;
                Ok(Expr::And(parts))
            }
            "<>" => {
                let parts = self.compare_fields("<>", pairs, position)?;
                Ok(Expr::Or(parts))
            }
            "<" | "<=" | ">" | ">=" => self.compare_lexicographically(name, pairs, position),
            _ => Err(SqlError::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                format!("could not determine interpretation of row comparison operator {name}"),
            )
            .at_if(position)),
        }
    }

    fn compare_fields(
        &mut self,
        name: &str,
        pairs: Vec<(LocatedExpr, LocatedExpr)>,
        position: Option<u32>,
    ) -> SqlResult<Vec<Expr>> {
        pairs
            .into_iter()
            .map(|(left, right)| self.compare_or_call(name, left, right, position))
            .collect()
    }

    /// `(a, b) < (c, d)`: the first pair that is not equal decides.
    fn compare_lexicographically(
        &mut self,
        name: &str,
        pairs: Vec<(LocatedExpr, LocatedExpr)>,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let strict = name.trim_end_matches('=').to_owned();
        let mut result: Option<Expr> = None;
        for (mut left, mut right) in pairs.into_iter().rev() {
            let Some(rest) = result.take() else {
                result = Some(self.compare_or_call(name, left, right, position)?);
                continue;
            };
            let shared = SharedOperand::take_both(&mut left.0, &mut right.0);
            let one = self.budget.copy_located(&left)?;
            let other = self.budget.copy_located(&right)?;
            let before = self.compare_or_call(&strict, one, other, position)?;
            let same = self.compare_or_call("=", left, right, position)?;
            result = Some(shared.around(Expr::Or(vec![before, Expr::And(vec![same, rest])])));
        }
        result.ok_or_else(|| {
            SqlError::new(SqlState::SYNTAX_ERROR, "cannot compare rows of zero length")
                .at_if(position)
        })
    }

    /// Resolves the equality function and coerces both operands for it.
    pub(super) fn resolve_equality(
        &mut self,
        left: LocatedExpr,
        right: LocatedExpr,
        position: Option<u32>,
    ) -> SqlResult<(&'static Function, Expr, Expr)> {
        let (operands, _) = self.collated_operands("=", vec![left, right], false)?;
        let (operator, exprs, _) = self.resolve_operator("=", operands, position)?;
        let equals = self.resolver.functions.function_of(&operator)?;
        let mut exprs = self.normalize_operands(equals, exprs)?.into_iter();
        match (exprs.next(), exprs.next()) {
            (Some(left), Some(right)) => Ok((equals, left, right)),
            _ => Err(SqlError::internal("an operator without operands")),
        }
    }

    /// `IS [NOT] DISTINCT FROM`.
    pub(super) fn bind_distinct_from(
        &mut self,
        left: LocatedExpr,
        right: LocatedExpr,
        negated: bool,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let is_null = |expr: &Expr| matches!(expr, Expr::Const(Datum::Null, SqlType::Unknown));
        // Only two row constructors coerce their fields.
        let is_written = |expr: &Expr| matches!(expr, Expr::Row(_, None));
        let is_by_field = is_written(&left.0) && is_written(&right.0)
            || super::comparable::dissimilar_fields(&self.levels, &left.0, &right.0).is_none();
        let distinct = match (left, right) {
            // Against NULL it is IS NOT NULL, whatever the type.
            ((expr, _), (null, _)) | ((null, _), (expr, _)) if is_null(&null) => {
                Expr::Not(Box::new(Expr::IsNull(Box::new(expr))))
            }
            ((Expr::Row(left, _), l), (Expr::Row(right, _), r))
                if is_by_field && left.len() == right.len() =>
            {
                let mut parts = Vec::new();
                for (a, b) in left.into_iter().zip(right) {
                    parts.push(self.bind_distinct_from((a, l), (b, r), false, position)?);
                }
                Expr::Or(parts)
            }
            (left, right) => {
                let (equals, left, right) = self.resolve_equality(left, right, position)?;
                Expr::IsDistinct { equals, sides: Box::new((left, right)) }
            }
        };
        Ok(if negated { Expr::Not(Box::new(distinct)) } else { distinct })
    }

    /// Binds IS NULL or IS NOT NULL. For a row, tests every field.
    pub(super) fn bind_null_test(&mut self, expr: Expr, negated: bool) -> SqlResult<Expr> {
        let one = |expr: Expr| {
            let test = Expr::IsNull(Box::new(expr));
            if negated { Expr::Not(Box::new(test)) } else { test }
        };
        Ok(match expr {
            Expr::Row(parts, _) => {
                let mut tests = Vec::new();
                for part in parts {
                    tests.push(one(self.settle(part, None)?));
                }
                Expr::And(tests)
            }
            // A nullable whole-row reference is tested like any other row.
            Expr::Case { branches, otherwise: Some(row), ty: SqlType::Record }
                if is_absent_row(&branches, &row) =>
            {
                self.bind_null_test(*row, negated)?
            }
            // A row IS NULL if all fields are NULL, and IS NOT NULL if none is.
            mut expr if matches!(expr.ty().underlying(), SqlType::Composite(_)) => {
                let fields = row_fields(&self.levels, &expr).unwrap_or_default();
                let shared = SharedOperand::take(&mut expr);
                let mut tests = Vec::with_capacity(fields.len());
                for (at, (_, ty)) in fields.into_iter().enumerate() {
                    tests.push(one(field_at(&mut self.budget, &expr, at, ty)?));
                }
                shared.around(Expr::And(tests))
            }
            expr => one(self.settle(expr, None)?),
        })
    }

    /// IN (list). As in PostgreSQL, only several items that read no column share a type with the
    /// input. Each other item is compared by `=`, which may choose another type.
    pub(super) fn bind_in_list(
        &mut self,
        input: LocatedExpr,
        list: Vec<LocatedExpr>,
        negated: bool,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let types = list.iter().map(|(expr, _)| expr.ty()).chain(Some(input.0.ty()));
        let mut known = types.filter(|ty| *ty != SqlType::Unknown);
        let is_uniform = known.next().is_none_or(|first| {
            first.form() == Form::Record || known.all(|ty| compares_in_common_type(first, ty))
        });
        if is_uniform {
            return self.bind_whole_list(input, list, negated, position);
        }
        let reads = |item: &Expr| self.levels.last().is_some_and(|level| level.is_read_by(item));
        let has_list = list.iter().filter(|(item, _)| !reads(item)).count() > 1;
        let (fixed, single): (Vec<_>, Vec<_>) =
            list.into_iter().partition(|(item, _)| has_list && !reads(item));
        let mut tests = Vec::new();
        if has_list {
            let input = self.budget.copy_located(&input)?;
            tests.push(self.bind_whole_list(input, fixed, false, position)?);
        }
        for item in single {
            let input = self.budget.copy_located(&input)?;
            tests.push(self.compare_or_call("=", input, item, position)?);
        }
        let any = if tests.len() == 1 { tests.remove(0) } else { Expr::Or(tests) };
        Ok(if negated { Expr::Not(Box::new(any)) } else { any })
    }

    /// Binds IN with all items in their common type, if they have one.
    fn bind_whole_list(
        &mut self,
        input: LocatedExpr,
        list: Vec<LocatedExpr>,
        negated: bool,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let negate = |expr: Expr| if negated { Expr::Not(Box::new(expr)) } else { expr };
        let (mut list, _) =
            self.collated_operands("=", [input].into_iter().chain(list).collect(), false)?;
        let input = list.remove(0);
        let is_row = written_parts(&input.0).is_some() || matches!(input.0, Expr::Row(..));
        let mut types = vec![(input.0.ty(), input.1)];
        types.extend(list.iter().map(|(expr, place)| (expr.ty(), *place)));
        // With a common type, keep the list so that it can become index spans.
        let common = if is_row { None } else { self.resolver.common_type(&types, "IN").ok() };
        // PostgreSQL turns the list into an array, except that it compares arrays one by one.
        let is_one = types.iter().all(|(ty, _)| Some(*ty) == common || *ty == SqlType::Unknown);
        let stays = |ty: &SqlType| is_one || !matches!(ty, SqlType::Array(_));
        if let Some(common) =
            common.filter(|ty| *ty != SqlType::Record && !ty.is_geometric() && stays(ty))
        {
            let fits = types.iter().all(|(ty, _)| {
                self.resolver.can_coerce(*ty, common, sql_catalog::function::CastContext::Implicit)
            });
            if fits {
                let operator = self.resolver.find_operator("=", &[common, common], position)?;
                let to = match operator.right {
                    ParamType::Exact(ty) => ty,
                    _ => common,
                };
                // The input keeps its type, for which `=` may compare in a wider one, as an integer
                // and a `real` compare as `double precision`.
                let is_widened = to == SqlType::Float4
                    && self.resolver.find_operator("=", &[input.0.ty(), common], position)?.left
                        == Some(ParamType::Exact(SqlType::Float8));
                let (operator, to) = match is_widened {
                    true => {
                        let wide = SqlType::Float8;
                        (self.resolver.find_operator("=", &[wide, wide], position)?, wide)
                    }
                    false => (operator, to),
                };
                let input = self.common(input.0, to, "IN", input.1)?;
                let mut items = Vec::with_capacity(list.len());
                // Several literals are read as names of objects or as rows of the common type, and
                // compared as OIDs or records.
                let is_read_first = list.len() > 1
                    && (is_widened
                        || common.holds_names()
                        || matches!(common, SqlType::Composite(_)));
                for (expr, place) in list {
                    let expr =
                        if is_read_first { self.common(expr, common, "IN", place)? } else { expr };
                    items.push(self.common(expr, to, "IN", place)?);
                }
                let equals = self.resolver.functions.function_of(&operator)?;
                items.push(input);
                let mut list = self.normalize_operands(equals, items)?;
                let input = Box::new(
                    list.pop().ok_or_else(|| SqlError::internal("IN without its left side"))?,
                );
                return Ok(negate(Expr::InList { input, list, equals }));
            }
        }
        // PostgreSQL compares several same-typed rows that read no column as whole values in an
        // array. It compares other row constructors field by field, regardless of casts.
        let reads = |item: &Expr| self.levels.last().is_some_and(|level| level.is_read_by(item));
        let fixed: Vec<bool> = list.iter().map(|(item, _)| !reads(item)).collect();
        let types = list.iter().zip(&fixed).filter(|(_, is)| **is).map(|((item, _), _)| item.ty());
        let types: Vec<SqlType> = types.chain([input.0.ty()]).collect();
        let has_array = types.len() > 2 && !types.contains(&SqlType::Record);
        let mut tests = Vec::new();
        for (item, is_fixed) in list.into_iter().zip(fixed) {
            let mut input = self.budget.copy_located(&input)?;
            let mut item = item;
            if !(has_array && is_fixed)
                && let (Some(left), Some(right)) = (written_parts(&input.0), written_parts(&item.0))
            {
                input.0 = Expr::Row(left.to_vec(), None);
                item.0 = Expr::Row(right.to_vec(), None);
            }
            tests.push(self.compare_or_call("=", input, item, position)?);
        }
        Ok(negate(Expr::Or(tests)))
    }

    /// BETWEEN.
    pub(super) fn bind_between(
        &mut self,
        value: LocatedExpr,
        low: LocatedExpr,
        high: LocatedExpr,
        negated: bool,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let (first, second) = if negated { ("<", ">") } else { (">=", "<=") };
        let again = self.budget.copy_located(&value)?;
        let above = self.compare_or_call(first, again, low, position)?;
        let below = self.compare_or_call(second, value, high, position)?;
        let both = vec![above, below];
        Ok(if negated { Expr::Or(both) } else { Expr::And(both) })
    }
}
