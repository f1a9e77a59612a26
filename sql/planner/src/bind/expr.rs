//! Expressions.

use sql_catalog::system::PostgresVersion;
use sql_parse::name;
use sql_parse::syntax::{self, Connective, Literal, Operator, TypeName, Value};
use sql_plan::Expr;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Bits, Datum, Numeric, SqlType, TextFormat};

use super::Binder;
use super::domain::without_domain;
use super::operand::SharedOperand;
use super::resolve::catalog_operator;

impl Binder<'_> {
    /// Binds an expression. Its type may still be unknown.
    pub(crate) fn expr(&mut self, expr: &syntax::Expr) -> SqlResult<Expr> {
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
    pub(crate) fn located(&mut self, expr: &syntax::Expr) -> SqlResult<(Expr, Option<u32>)> {
        Ok((self.expr(expr)?, expr.position()))
    }

    fn expr_here(&mut self, expr: &syntax::Expr) -> SqlResult<Expr> {
        use syntax::Expr as E;
        match expr {
            E::Identifier(word)
                if word.is_keyword("current_role") || word.is_keyword("current_schema") =>
            {
                self.special(&word.name, word.position)
            }
            E::Identifier(ident) => self.column(&ident.name, ident.position),
            E::Qualified(idents) => self.compound(idents),
            E::WholeRow(table) => self.starred(&table.name, table.position),
            E::Literal(literal) => self.value(literal),
            E::TypedLiteral { ty, literal } => self.typed_literal(ty, literal),
            E::Interval { ty, text, position } => {
                self.literal(text, *ty, true).map_err(|error| error.at_if(*position))
            }
            E::Nested(inner) => self.expr(inner),
            E::Logic { left, connective, right } => self.logical(left, *connective, right),
            E::Not(operand) => self.negation(operand),
            E::Infix { left, operator, right } => self.infix(left, operator, right),
            E::Prefix { operator, operand } => self.prefix(operator, operand),
            E::Is { operand, negated, test } => self.bind_test(operand, *test, *negated),
            E::DistinctFrom { left, negated, right, position } => {
                let left = self.located(left)?;
                let right = self.located(right)?;
                self.bind_distinct_from(left, right, *negated, *position)
            }
            E::InList { value, negated, list, position } => {
                let value = self.located(value)?;
                let list = list.iter().map(|item| self.located(item)).collect::<SqlResult<_>>()?;
                self.bind_in_list(value, list, *negated, *position)
            }
            E::InQuery { value, negated, query } => self.in_subquery(value, query, *negated),
            E::Between { value, negated, is_symmetric, low, high, position } => {
                self.written_between([value, low, high], *negated, *is_symmetric, *position)
            }
            E::Pattern(pattern) => self.bind_pattern(pattern),
            E::Quantified { left, operator, all, right } => {
                self.bind_quantified(left, operator, right, *all)
            }
            E::Cast { operand, ty, position } => self.written_cast(operand, ty, *position),
            E::Collate { operand, collation } => self.bind_collate(operand, collation),
            E::Case(case) => self.forbid_set_calls("CASE", |binder| binder.case(case)),
            E::Exists { negated, query } => self.bind_exists(query, *negated),
            E::Subquery(query) => self.scalar_subquery(query),
            E::ArrayQuery { query, position: _ } => self.array_subquery(query),
            E::Array(elements) => self.array(elements, None),
            E::Row(fields) => {
                let fields =
                    fields.iter().map(|field| self.expr(field)).collect::<SqlResult<_>>()?;
                self.row(fields)
            }
            E::Call(call) => self.call(call),
            E::ValueFunction(word) => self.special(&word.name, word.position),
            E::Form(form) => self.bind_form(form, expr.position()),
            E::Access { root, steps } => self.bind_access(root, steps),
        }
    }

    /// ROW(…): parts of unknown type become text only when nothing else decides them.
    pub(crate) fn row(&mut self, exprs: Vec<Expr>) -> SqlResult<Expr> {
        if exprs.iter().any(|expr| expr.ty().is_named()) {
            self.resolver.look_up(sql_catalog::CatalogPreload::Objects);
        }
        Ok(Expr::Row(exprs, None))
    }

    fn compound(&mut self, idents: &[syntax::Ident]) -> SqlResult<Expr> {
        let position = idents.first().and_then(|ident| ident.position);
        let parts: Vec<&str> = idents.iter().map(|ident| ident.name.as_str()).collect();
        match *parts.as_slice() {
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

    fn value(&mut self, literal: &Literal) -> SqlResult<Expr> {
        let position = literal.position;
        match &literal.value {
            Value::Number(digits) => number(digits).map_err(|error| error.at_if(position)),
            Value::String(text) => Ok(self.origin.string(text, position)),
            Value::Bits(text) => bits(text, position),
            Value::Boolean(value) => Ok(Expr::Const(Datum::Bool(*value), SqlType::Bool)),
            Value::Null => Ok(Expr::Const(Datum::Null, SqlType::Unknown)),
            Value::Parameter(index) => self.parameters.parameter(*index, position),
        }
    }

    fn typed_literal(&mut self, ty: &TypeName, literal: &Literal) -> SqlResult<Expr> {
        // A plain BIT takes its length from the literal.
        let ty = if ty.is_plain_bit() { SqlType::Bit(None) } else { self.type_of(ty)? };
        let value = self.value(literal)?;
        self.explicit_cast(value, ty, literal.position, literal.position)
    }

    /// Binds a chain of infix operators, which is deep on its left side, without recursion.
    fn infix(
        &mut self,
        left: &syntax::Expr,
        operator: &Operator,
        right: &syntax::Expr,
    ) -> SqlResult<Expr> {
        let mut spine = vec![(operator, right)];
        let mut first = left;
        while let syntax::Expr::Infix { left, operator, right } = first {
            spine.push((operator, right));
            first = left;
        }
        let (mut expr, mut place) = self.located(first)?;
        for (operator, right) in spine.into_iter().rev() {
            let written = right;
            let position = operator.position;
            let right = match (&expr, right.bare()) {
                (Expr::Row(parts, None), syntax::Expr::Subquery(query)) => {
                    (self.compared_subquery(query, parts.len(), position)?, right.position())
                }
                _ => self.located(right)?,
            };
            // `||` also takes an element, so bound SQL states the constant's type.
            let is_concat = operator.name == "||";
            let right = self.as_collated_array(written.bare(), right, expr.ty(), is_concat)?;
            let mut left =
                self.as_collated_array(first.bare(), (expr, place), right.0.ty(), is_concat)?;
            if [first, written].iter().any(|side| matches!(side.bare(), syntax::Expr::Cast { .. }))
            {
                left.0 = as_record_value(left.0, &right.0);
            }
            expr = self.operate(&operator.name, left, right, position)?;
            place = position;
        }
        Ok(expr)
    }

    fn operate(
        &mut self,
        name: &str,
        left: (Expr, Option<u32>),
        right: (Expr, Option<u32>),
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let types = [left.0.ty(), right.0.ty()];
        if !matches!((&left.0, &right.0), (Expr::Row(_, None), Expr::Row(_, None)))
            && let Some(operator) = self.find_user_operator(name, &types, None, position)?
        {
            return self.user_operation(&operator, vec![left, right], position);
        }
        self.compare_or_call(catalog_operator(name), left, right, position)
    }

    /// Binds a chain of AND or OR as one list.
    fn logical(
        &mut self,
        left: &syntax::Expr,
        connective: Connective,
        right: &syntax::Expr,
    ) -> SqlResult<Expr> {
        let mut operands = vec![right];
        let mut first = left;
        // As in PostgreSQL, flatten only the left side. A right operand stays intact and can match
        // a group key.
        while let syntax::Expr::Logic { left, connective: inner, right } = first.bare()
            && *inner == connective
        {
            operands.push(right);
            first = left;
        }
        operands.push(first);
        let mut exprs = Vec::with_capacity(operands.len());
        for operand in operands.into_iter().rev() {
            let (expr, place) = self.located(operand)?;
            exprs.push(self.boolean(expr, connective.keyword(), place)?);
        }
        Ok(if connective == Connective::And { Expr::And(exprs) } else { Expr::Or(exprs) })
    }

    fn negation(&mut self, operand: &syntax::Expr) -> SqlResult<Expr> {
        let (expr, place) = self.located(operand)?;
        Ok(Expr::Not(Box::new(self.boolean(expr, "NOT", place)?)))
    }

    fn prefix(&mut self, operator: &Operator, operand: &syntax::Expr) -> SqlResult<Expr> {
        let position = operator.position;
        if operator.name == "-"
            && let Some((negative, digits)) = signed_number(operand)
        {
            // Fold the sign so that the minimum integer keeps its type.
            let sign = if negative { "" } else { "-" };
            return number(&format!("{sign}{digits}")).map_err(|error| error.at_if(position));
        }
        let bound = self.located(operand)?;
        self.written_prefix(&operator.name, (operand, bound), position)
    }

    fn written_cast(
        &mut self,
        input: &syntax::Expr,
        ty: &TypeName,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let ty = match self.type_of(ty) {
            Ok(ty) => ty,
            Err(_) if ty.typname().is_some_and(|name| name == "anyarray") => {
                return cast_to_any_array(self.expr(input)?).map_err(|error| error.at_if(position));
            }
            Err(error) => return Err(error.at_if(position)),
        };
        if let (syntax::Expr::Array(array), Some(element)) = (input.bare(), ty.element()) {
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

    fn case(&mut self, case: &syntax::Case) -> SqlResult<Expr> {
        let mut operand = case.operand.as_ref().map(|operand| self.located(operand)).transpose()?;
        let shared =
            operand.as_mut().map(|(value, _)| SharedOperand::take(value)).unwrap_or_default();
        let mut whens = Vec::new();
        let mut results = Vec::new();
        let mut places = Vec::new();
        for (when, then) in &case.branches {
            let (when, place) = self.located(when)?;
            whens.push(match &operand {
                None => self.boolean(when, "CASE/WHEN", place)?,
                Some((value, at)) => {
                    let value = (self.budget.copy(value)?, *at);
                    self.compare_or_call("=", value, (when, place), place)?
                }
            });
            let (result, place) = self.located(then)?;
            results.push(result);
            places.push(place);
        }
        // As in PostgreSQL, ELSE (or its implicit NULL) comes first in type resolution.
        let (result, place) = match &case.otherwise {
            Some(otherwise) => self.located(otherwise)?,
            None => (Expr::Const(Datum::Null, SqlType::Unknown), None),
        };
        results.insert(0, result);
        places.insert(0, place);
        let (results, ty) = self.unify(results, &places, "CASE")?;
        let mut results = results.into_iter();
        let otherwise = results.next().filter(|_| case.otherwise.is_some()).map(Box::new);
        let branches = whens.into_iter().zip(results).collect();
        Ok(shared.around(Expr::Case { branches, otherwise, ty }))
    }

    /// Binds an ARRAY constructor. An enclosing cast supplies the element type.
    fn array(
        &mut self,
        elements: &[syntax::Expr],
        cast: Option<(SqlType, SqlType)>,
    ) -> SqlResult<Expr> {
        let mut exprs = Vec::new();
        let mut places = Vec::new();
        for element in elements {
            let (expr, place) = match element {
                syntax::Expr::Array(inner) => {
                    let place = element.position();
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

/// Matches a signed numeric literal. Returns whether it is negative, and its digits.
fn signed_number(expr: &syntax::Expr) -> Option<(bool, &str)> {
    match expr.bare() {
        syntax::Expr::Prefix { operator, operand } if operator.name == "-" => {
            signed_number(operand).map(|(negative, digits)| (!negative, digits))
        }
        syntax::Expr::Literal(Literal { value: Value::Number(digits), .. }) => {
            Some((false, digits))
        }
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
