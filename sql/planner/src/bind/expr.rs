//! Expressions.

use sql_catalog::system::PostgresVersion;
use sql_parse::{name, types};
use sql_plan::Expr;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Bits, Datum, Numeric, SqlType, TextFormat};
use sqlparser::ast::{self, BinaryOperator, UnaryOperator, Value};

use super::Binder;
use super::domain::without_domain;
use super::operand::SharedOperand;
use super::resolve::operator_name;
use super::user_operator::written_name;

impl Binder<'_> {
    /// Binds an expression. Its type may still be unknown.
    pub(crate) fn expr(&mut self, expr: &ast::Expr) -> SqlResult<Expr> {
        let bound = self.part(|binder| binder.expr_here(expr))?;
        if matches!(
            bound,
            Expr::Param(..) | Expr::Call { .. } | Expr::Cast { .. } | Expr::Field(..)
        ) {
            self.hidden_columns.has_other_xmin |= super::xmin_guard::holds_xid(bound.ty());
        }
        Ok(bound)
    }

    /// Binds an expression and returns its source position.
    pub(crate) fn located(&mut self, expr: &ast::Expr) -> SqlResult<(Expr, Option<u32>)> {
        Ok((self.expr(expr)?, self.pos(expr)))
    }

    fn expr_here(&mut self, expr: &ast::Expr) -> SqlResult<Expr> {
        match expr {
            ast::Expr::Identifier(ident) => {
                let (name, position) = (name::fold(ident), self.origin.source_map.of_ident(ident));
                match name.as_str() {
                    "current_role" | "current_schema" if ident.quote_style.is_none() => {
                        self.special(&name, position)
                    }
                    _ => self.column(&name, position),
                }
            }
            ast::Expr::CompoundIdentifier(idents) => self.compound(idents),
            ast::Expr::Value(value) => self.value(value),
            ast::Expr::Nested(inner) => self.expr(inner),
            ast::Expr::BinaryOp { left, op, right } => self.binary(left, op, right),
            ast::Expr::UnaryOp { op, expr: operand } => self.unary(op, operand),
            ast::Expr::Function(function) => self.call(function),
            ast::Expr::Cast { kind, expr: input, data_type, .. } => {
                self.written_cast(expr, kind, input, data_type)
            }
            ast::Expr::TypedString(typed) => {
                let ty = match &typed.data_type {
                    // The length comes from the literal.
                    ast::DataType::Bit(None) => SqlType::Bit(None),
                    ty => self.type_of(ty)?,
                };
                let literal = self.value(&typed.value)?;
                let position = self.pos(expr);
                self.explicit_cast(literal, ty, position, position)
            }
            ast::Expr::Case { operand, conditions, else_result, .. } => self
                .forbid_set_calls("CASE", |binder| {
                    binder.case(operand.as_deref(), conditions, else_result.as_deref())
                }),
            ast::Expr::Exists { subquery, negated } => self.bind_exists(subquery, *negated),
            ast::Expr::Subquery(query) => self.scalar_subquery(query),
            ast::Expr::In { expr, target: ast::InTarget::Subquery(subquery), negated, .. } => {
                self.in_subquery(expr, subquery, *negated)
            }
            ast::Expr::Tuple(exprs) => {
                let exprs = exprs.iter().map(|e| self.expr(e)).collect::<SqlResult<Vec<_>>>()?;
                self.row(exprs)
            }
            ast::Expr::Array(array) => self.array(array, None),
            other => self.bind_special_form(other),
        }
    }

    /// ROW(…): parts of unknown type become text only when nothing else decides them.
    pub(crate) fn row(&mut self, exprs: Vec<Expr>) -> SqlResult<Expr> {
        if exprs.iter().any(|expr| expr.ty().is_named()) {
            self.resolver.look_up(sql_catalog::CatalogPreload::Objects);
        }
        Ok(Expr::Row(exprs, None))
    }

    pub(crate) fn compound(&mut self, idents: &[ast::Ident]) -> SqlResult<Expr> {
        let position = idents.first().and_then(|ident| self.origin.source_map.of_ident(ident));
        let parts: Vec<String> = idents.iter().map(name::fold).collect();
        match parts.as_slice() {
            [table, column] => self.qualified_column(None, table, column, position),
            [schema, table, column] => self.qualified_column(Some(schema), table, column, position),
            [database, schema, table, column] => {
                if database != self.resolver.catalog.database() {
                    return Err(
                        name::cross_database(&[database, schema, table, column]).at_if(position)
                    );
                }
                self.qualified_column(Some(schema), table, column, position)
            }
            [column] => self.column(column, position),
            _ => Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                "improper qualified name (too many dotted names)",
            )
            .at_if(position)),
        }
    }

    fn value(&mut self, value: &ast::ValueWithSpan) -> SqlResult<Expr> {
        let position = self.origin.source_map.of_span(value.span);
        match &value.value {
            Value::Number(digits, _) => number(digits).map_err(|error| error.at_if(position)),
            Value::SingleQuotedString(s)
            | Value::EscapedStringLiteral(s)
            | Value::UnicodeStringLiteral(s)
            | Value::NationalStringLiteral(s) => Ok(self.origin.string(s, position)),
            Value::DollarQuotedString(s) => Ok(self.origin.string(&s.value, position)),
            Value::Boolean(value) => Ok(Expr::Const(Datum::Bool(*value), SqlType::Bool)),
            Value::Null => Ok(Expr::Const(Datum::Null, SqlType::Unknown)),
            Value::Placeholder(name) => {
                let index = name.strip_prefix('$').and_then(|n| n.parse::<usize>().ok());
                match index {
                    Some(index) if index > 0 => self.parameters.parameter(index - 1, position),
                    _ => Err(SqlError::new(
                        SqlState::SYNTAX_ERROR,
                        format!("syntax error at or near \"{name}\""),
                    )
                    .at_if(position)),
                }
            }
            Value::SingleQuotedByteStringLiteral(digits) => bits(&format!("b{digits}"), position),
            Value::HexStringLiteral(digits) => bits(&format!("x{digits}"), position),
            other => Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                format!("syntax error at or near \"{other}\""),
            )
            .at_if(position)),
        }
    }

    fn binary(
        &mut self,
        left: &ast::Expr,
        op: &BinaryOperator,
        right: &ast::Expr,
    ) -> SqlResult<Expr> {
        if matches!(op, BinaryOperator::And | BinaryOperator::Or) {
            return self.logical(left, op, right);
        }
        // sqlparser builds left-deep trees, so bind an operator chain iteratively.
        let mut spine = vec![(op, right)];
        let mut first = left;
        while let ast::Expr::BinaryOp { left, op, right } = first {
            if matches!(op, BinaryOperator::And | BinaryOperator::Or) {
                break;
            }
            spine.push((op, right));
            first = left;
        }
        let (mut expr, mut place) = self.located(first)?;
        for (op, right) in spine.into_iter().rev() {
            let (written, position) = (right, self.origin.source_map.operator_before(right));
            let right = match (&expr, bare(right)) {
                (Expr::Row(parts, None), ast::Expr::Subquery(query)) => {
                    (self.compared_subquery(query, parts.len(), position)?, self.pos(right))
                }
                _ => self.located(right)?,
            };
            // `||` also takes an element, so bound SQL states the constant's type.
            let is_concat = matches!(op, BinaryOperator::Custom(name) if name == "||");
            let right = self.as_collated_array(bare(written), right, expr.ty(), is_concat)?;
            let mut left =
                self.as_collated_array(bare(first), (expr, place), right.0.ty(), is_concat)?;
            if [first, written].iter().any(|side| matches!(bare(side), ast::Expr::Cast { .. })) {
                left.0 = as_record_value(left.0, &right.0);
            }
            expr = self.operate(op, left, right, position)?;
            place = position;
        }
        Ok(expr)
    }

    fn operate(
        &mut self,
        op: &BinaryOperator,
        left: (Expr, Option<u32>),
        right: (Expr, Option<u32>),
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let types = [left.0.ty(), right.0.ty()];
        if !matches!((&left.0, &right.0), (Expr::Row(_, None), Expr::Row(_, None)))
            && let Some(operator) =
                self.find_user_operator(&written_name(op), &types, None, position)?
        {
            return self.user_operation(&operator, vec![left, right], position);
        }
        self.compare_or_call(&operator_name(op), left, right, position)
    }

    /// Binds a chain of AND or OR as one list.
    fn logical(
        &mut self,
        left: &ast::Expr,
        op: &BinaryOperator,
        right: &ast::Expr,
    ) -> SqlResult<Expr> {
        let mut operands = vec![right];
        let mut first = left;
        // As in PostgreSQL, flatten only the left side. A right operand stays intact and can match
        // a group key.
        while let ast::Expr::BinaryOp { left, op: inner, right } = bare(first) {
            if inner != op {
                break;
            }
            operands.push(right);
            first = left;
        }
        operands.push(first);
        let is_and = *op == BinaryOperator::And;
        let what = if is_and { "AND" } else { "OR" };
        let mut exprs = Vec::with_capacity(operands.len());
        for operand in operands.into_iter().rev() {
            let (expr, place) = self.located(operand)?;
            exprs.push(self.boolean(expr, what, place)?);
        }
        Ok(if is_and { Expr::And(exprs) } else { Expr::Or(exprs) })
    }

    fn unary(&mut self, op: &UnaryOperator, operand: &ast::Expr) -> SqlResult<Expr> {
        let position = self.origin.source_map.operator_before(operand);
        if let (UnaryOperator::Minus, Some((negative, digits))) = (op, literal(operand)) {
            // Fold the sign so that the minimum integer keeps its type.
            let sign = if negative { "" } else { "-" };
            return number(&format!("{sign}{digits}")).map_err(|error| error.at_if(position));
        }
        let (expr, place) = self.located(operand)?;
        let name = match op {
            UnaryOperator::Not => {
                let expr = self.boolean(expr, "NOT", place)?;
                return Ok(Expr::Not(Box::new(expr)));
            }
            UnaryOperator::Minus => "-",
            UnaryOperator::Plus => "+",
            UnaryOperator::BitwiseNot => "~",
            UnaryOperator::PGAbs => "@",
            UnaryOperator::PGSquareRoot => "|/",
            UnaryOperator::PGCubeRoot => "||/",
            other => return Err(SqlError::unsupported(other).at_if(position)),
        };
        self.written_prefix(name, (operand, (expr, place)), position)
    }

    fn written_cast(
        &mut self,
        whole: &ast::Expr,
        kind: &ast::CastKind,
        input: &ast::Expr,
        ty: &ast::DataType,
    ) -> SqlResult<Expr> {
        let position = match kind {
            ast::CastKind::DoubleColon => self.origin.source_map.operator_after(input),
            _ => self.pos(whole),
        };
        let ty = match self.type_of(ty) {
            Ok(ty) => ty,
            Err(_) if types::last_name(ty).is_some_and(|name| name == "anyarray") => {
                return cast_to_any_array(self.expr(input)?).map_err(|error| error.at_if(position));
            }
            Err(error) => return Err(error.at_if(position)),
        };
        if let (ast::Expr::Array(array), Some(element)) = (bare(input), ty.element()) {
            // A domain's constraints apply to the whole array, not to each of its dimensions.
            let array = self.array(array, Some((element, ty.underlying())))?;
            return self.explicit_cast(array, ty, position, position);
        }
        let (mut expr, place) = self.located(input)?;
        // PostgreSQL 18 casts JSON null to NULL. A stored definition means the same in every session.
        if expr.ty() == SqlType::Jsonb
            && matches!(ty.category(), 'N' | 'B')
            && self.resolver.catalog.postgres_version() > PostgresVersion::V15
            && self.origin.recorder.is_none()
            && !self.is_in_stored_definition()
        {
            let null = Datum::parse_text(SqlType::Jsonb, "null", &TextFormat::UTC)?;
            let sides = vec![(expr, place), (Expr::Const(null, SqlType::Jsonb), None)];
            expr = self.conditional("nullif", sides, position)?;
        }
        if let (Expr::Param(index, SqlType::Unknown), SqlType::Domain(_)) = (&expr, ty) {
            // Describe reports the domain. The cast still checks its constraints.
            let index = *index;
            let cast = self.explicit_cast(expr, ty, place, position)?;
            self.parameters.types[index] = ty;
            return Ok(cast);
        }
        self.explicit_cast(expr, ty, place, position)
    }

    fn case(
        &mut self,
        operand: Option<&ast::Expr>,
        conditions: &[ast::CaseWhen],
        otherwise: Option<&ast::Expr>,
    ) -> SqlResult<Expr> {
        let mut operand = operand.map(|operand| self.located(operand)).transpose()?;
        let shared =
            operand.as_mut().map(|(value, _)| SharedOperand::take(value)).unwrap_or_default();
        let mut whens = Vec::new();
        let (mut results, mut places) = (Vec::new(), Vec::new());
        for branch in conditions {
            let (when, place) = self.located(&branch.condition)?;
            whens.push(match &operand {
                None => self.boolean(when, "CASE/WHEN", place)?,
                Some((value, at)) => {
                    let value = (self.budget.copy(value)?, *at);
                    self.compare_or_call("=", value, (when, place), place)?
                }
            });
            let (result, place) = self.located(&branch.result)?;
            results.push(result);
            places.push(place);
        }
        // As in PostgreSQL, ELSE (or its implicit NULL) comes first in type resolution.
        let (result, place) = match otherwise {
            Some(otherwise) => self.located(otherwise)?,
            None => (Expr::Const(Datum::Null, SqlType::Unknown), None),
        };
        results.insert(0, result);
        places.insert(0, place);
        let (results, ty) = self.unify(results, &places, "CASE")?;
        let mut results = results.into_iter();
        let otherwise = results.next().filter(|_| otherwise.is_some()).map(Box::new);
        let branches = whens.into_iter().zip(results).collect();
        Ok(shared.around(Expr::Case { branches, otherwise, ty }))
    }

    /// Binds an ARRAY constructor. An enclosing cast supplies the element type.
    fn array(&mut self, array: &ast::Array, cast: Option<(SqlType, SqlType)>) -> SqlResult<Expr> {
        let (mut exprs, mut places) = (Vec::new(), Vec::new());
        for element in &array.elem {
            let (expr, place) = match element {
                ast::Expr::Array(inner) => {
                    let place = self.pos(element);
                    (self.part(|binder| binder.array(inner, cast))?, place)
                }
                _ => self.located(element)?,
            };
            exprs.push(expr);
            places.push(place);
        }
        if let Some((element, ty)) = cast {
            let is_nested = exprs.iter().any(|expr| expr.ty().is_part_of_array_of(element));
            let mut cast = Vec::with_capacity(exprs.len());
            for (expr, place) in exprs.into_iter().zip(places) {
                let of_part = if is_nested { ty } else { element };
                expr.ty().check_field_positions(of_part)?;
                cast.push(self.explicit_cast(expr, of_part, place, place)?);
            }
            return Ok(Expr::Array(cast, ty));
        }
        if exprs.is_empty() {
            return Err(SqlError::new(
                SqlState::INDETERMINATE_DATATYPE,
                "cannot determine type of empty array",
            )
            .hint("Explicitly cast to the desired type, for example ARRAY[]::integer[]."));
        }
        let (exprs, ty) = self.unify(exprs, &places, "ARRAY")?;
        let is_nested = self.adds_dimension(ty)?;
        if is_nested {
            return Ok(Expr::Array(exprs, without_domain(ty)?));
        }
        let array = ty.array().ok_or_else(|| {
            SqlError::new(
                SqlState::UNDEFINED_OBJECT,
                format!("could not find array type for data type {}", ty.name()),
            )
        })?;
        Ok(Expr::Array(exprs, array))
    }
}

/// A cast to `anyarray` accepts any array and keeps its type.
fn cast_to_any_array(expr: Expr) -> SqlResult<Expr> {
    if expr.ty().base().element().is_some() {
        return Ok(expr);
    }
    let text = format!("cannot cast type {} to anyarray", expr.ty().name());
    Err(SqlError::new(SqlState::CANNOT_COERCE, text))
}

/// A row constructor under a cast to `record` compares as one value, with NULL fields equal. Rows with
/// unlike fields keep comparing field by field, because they could not compare as values.
fn as_record_value(expr: Expr, other: &Expr) -> Expr {
    let types = |parts: &[Expr]| parts.iter().map(|part| part.ty().base()).collect::<Vec<_>>();
    let is_alike = matches!((&expr, other), (Expr::Row(one, None), Expr::Row(other, None))
        if types(one) == types(other) && !types(one).contains(&SqlType::Unknown));
    if is_alike { Expr::Coalesce(vec![expr], SqlType::Record) } else { expr }
}

/// Strips enclosing parentheses.
pub(super) fn bare(mut expr: &ast::Expr) -> &ast::Expr {
    while let ast::Expr::Nested(inner) = expr {
        expr = inner;
    }
    expr
}

/// Matches a signed numeric literal. Returns whether it is negative, and its digits.
fn literal(expr: &ast::Expr) -> Option<(bool, &str)> {
    match expr {
        ast::Expr::Nested(inner) => literal(inner),
        ast::Expr::UnaryOp { op: UnaryOperator::Minus, expr } => {
            literal(expr).map(|(negative, digits)| (!negative, digits))
        }
        ast::Expr::Value(value) => match &value.value {
            Value::Number(digits, _) => Some((false, digits)),
            _ => None,
        },
        _ => None,
    }
}

/// Parses a bit string prefixed with `b` or `x`.
fn bits(text: &str, position: Option<u32>) -> SqlResult<Expr> {
    let ty = SqlType::Bit(None);
    let bits = Bits::parse(text).map_err(|error| error.at_if(position))?;
    Ok(Expr::Const(bits.datum(ty), ty))
}

/// A number's type: the smallest of integer, bigint and numeric that holds it.
pub(crate) fn number(digits: &str) -> SqlResult<Expr> {
    let digits = &digits.replace('_', "");
    if let Ok(value) = digits.parse::<i32>() {
        return Ok(Expr::Const(Datum::Int4(value), SqlType::Int4));
    }
    if let Ok(value) = digits.parse::<i64>() {
        return Ok(Expr::Const(Datum::Int8(value), SqlType::Int8));
    }
    Ok(Expr::Const(Datum::Numeric(Numeric::parse(digits)?), SqlType::Numeric(None)))
}
