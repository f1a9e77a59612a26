//! Expressions with special syntax, such as IS tests, LIKE and EXTRACT.

use sql_parse::{name, syntax};
use sql_plan::Expr;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};
use sqlparser::ast::{self, BinaryOperator, CeilFloorKind, Value};

use super::access::bind_access;
use super::collate::{bind_collate, collated_operands};
use super::comparable::normalize_operands;
use super::compare::{bind_between, bind_distinct_from, bind_in_list, bind_null_test};
use super::resolve::{catalog_operator, operator_name};
use super::subquery::quantified_subquery;
use super::{Binder, LocatedExpr};

/// Binds an expression with special syntax.
pub(super) fn bind_special_form(binder: &mut Binder<'_>, expr: &ast::Expr) -> SqlResult<Expr> {
    use ast::Expr as E;
    match expr {
        E::IsNull(e) => {
            let e = binder.expr(e)?;
            bind_null_test(binder, e, false)
        }
        E::IsNotNull(e) => {
            let e = binder.expr(e)?;
            bind_null_test(binder, e, true)
        }
        E::IsTrue(e) => bind_truth_test(binder, e, "IS TRUE", true, false),
        E::IsNotTrue(e) => bind_truth_test(binder, e, "IS NOT TRUE", true, true),
        E::IsFalse(e) => bind_truth_test(binder, e, "IS FALSE", false, false),
        E::IsNotFalse(e) => bind_truth_test(binder, e, "IS NOT FALSE", false, true),
        E::IsUnknown(e) | E::IsNotUnknown(e) => {
            let (inner, place) = binder.located(e)?;
            let inner = binder.boolean(inner, "IS UNKNOWN", place)?;
            bind_null_test(binder, inner, matches!(expr, E::IsNotUnknown(_)))
        }
        E::IsDistinctFrom(l, r) | E::IsNotDistinctFrom(l, r) => {
            let position = binder.source_map.operator_before(r);
            let (left, right) = (binder.located(l)?, binder.located(r)?);
            bind_distinct_from(
                binder,
                left,
                right,
                matches!(expr, E::IsNotDistinctFrom(..)),
                position,
            )
        }
        E::InList { expr, list, negated } => {
            let position = list.first().and_then(|first| binder.source_map.operator_before(first));
            let input = binder.located(expr)?;
            let list = list.iter().map(|e| binder.located(e)).collect::<SqlResult<Vec<_>>>()?;
            bind_in_list(binder, input, list, *negated, position)
        }
        E::Between { expr, negated, low, high } => {
            let position = binder.source_map.operator_before(low);
            let low = syntax::lower_bound(low);
            let value = binder.located(expr)?;
            let (from, to) = (binder.located(low.expr)?, binder.located(high)?);
            if !low.is_symmetric {
                return bind_between(binder, value, from, to, *negated, position);
            }
            let again = binder.copy_located(&value)?;
            let (low, high) = (binder.copy_located(&from)?, binder.copy_located(&to)?);
            let one = bind_between(binder, again, low, high, *negated, position)?;
            let other = bind_between(binder, value, to, from, *negated, position)?;
            let both = vec![one, other];
            Ok(if *negated { Expr::And(both) } else { Expr::Or(both) })
        }
        E::Like { negated, any: false, expr, pattern, escape_char } => {
            bind_like(binder, if *negated { "!~~" } else { "~~" }, expr, pattern, escape_char)
        }
        E::ILike { negated, any: false, expr, pattern, escape_char } => {
            bind_like(binder, if *negated { "!~~*" } else { "~~*" }, expr, pattern, escape_char)
        }
        E::SimilarTo { negated, expr, pattern, escape_char } => {
            let position = binder.source_map.operator_before(pattern);
            let value = binder.located(expr)?;
            let mut args = vec![binder.located(pattern)?];
            if let Some(escape) = escape_char {
                args.push(binder.located(escape)?);
            }
            let pattern = binder.invoke("similar_to_escape", args, position)?;
            let name = if *negated { "!~" } else { "~" };
            binder.operator(name, vec![value, (pattern, position)], position)
        }
        E::AnyOp { left, compare_op, right, .. } => {
            bind_quantified(binder, left, compare_op, right, false)
        }
        E::AllOp { left, compare_op, right } => {
            bind_quantified(binder, left, compare_op, right, true)
        }
        E::AtTimeZone { timestamp, time_zone } => {
            let position = binder.pos(timestamp);
            let (timestamp, zone) = (binder.located(timestamp)?, binder.located(time_zone)?);
            binder.invoke("timezone", vec![zone, timestamp], position)
        }
        E::Extract { field, expr: source, .. } => {
            let position = binder.pos(expr);
            let field = field.to_string().trim_matches(['\'', '"']).to_ascii_lowercase();
            let source = binder.located(source)?;
            let field = (Expr::Const(Datum::text(field), SqlType::Text), None);
            binder.invoke("extract", vec![field, source], position)
        }
        E::Position { expr: needle, r#in: hay } => {
            let position = binder.pos(needle);
            let (needle, hay) = (binder.located(needle)?, binder.located(hay)?);
            binder.invoke("position", vec![hay, needle], position)
        }
        E::Substring { expr: text, substring_from, substring_for, .. } => {
            let position = binder.pos(text);
            let mut args = vec![binder.located(text)?];
            match (substring_from, substring_for) {
                (None, Some(_)) => args.push((Expr::Const(Datum::Int4(1), SqlType::Int4), None)),
                (Some(from), _) => args.push(binder.located(from)?),
                (None, None) => {}
            }
            if let Some(length) = substring_for {
                args.push(binder.located(length)?);
            }
            binder.invoke("substring", args, position)
        }
        E::Trim { trim_where, trim_what, expr: text, trim_characters } => {
            let position = binder.pos(text);
            let name = match trim_where {
                Some(ast::TrimWhereField::Leading) => "ltrim",
                Some(ast::TrimWhereField::Trailing) => "rtrim",
                _ => "btrim",
            };
            let mut args = vec![binder.located(text)?];
            let characters = trim_characters.iter().flatten();
            for what in trim_what.as_deref().into_iter().chain(characters) {
                args.push(binder.located(what)?);
            }
            binder.invoke(name, args, position)
        }
        E::Overlay { expr: text, overlay_what, overlay_from, overlay_for } => {
            let position = binder.pos(text);
            let mut args = vec![
                binder.located(text)?,
                binder.located(overlay_what)?,
                binder.located(overlay_from)?,
            ];
            if let Some(length) = overlay_for {
                args.push(binder.located(length)?);
            }
            binder.invoke("overlay", args, position)
        }
        E::Ceil { expr: number, field } | E::Floor { expr: number, field } => {
            if !matches!(field, CeilFloorKind::DateTimeField(ast::DateTimeField::NoDateTime)) {
                return Err(SqlError::unsupported(expr).at_if(binder.pos(number)));
            }
            let name = if matches!(expr, E::Ceil { .. }) { "ceil" } else { "floor" };
            let position = binder.pos(number);
            let number = binder.located(number)?;
            binder.invoke(name, vec![number], position)
        }
        E::Collate { expr, collation } => bind_collate(binder, expr, collation),
        E::IsNormalized { expr, form, negated } => {
            let form = form.map_or("nfc".to_owned(), |form| form.to_string());
            let form = (Expr::Const(Datum::text(form), SqlType::Text), None);
            let (value, position) = binder.located(expr)?;
            let test = binder.invoke("is_normalized", vec![(value, position), form], position)?;
            Ok(if *negated { Expr::Not(Box::new(test)) } else { test })
        }
        E::Interval(interval) => bind_interval(binder, interval),
        E::CompoundFieldAccess { root, access_chain } => bind_access(binder, root, access_chain),
        _ if let Some((operand, words)) = sql_parse::sql_json::postfix(expr) => {
            super::sql_json::bind_postfix(binder, operand, &words)
        }
        // A prefix operator without its own AST variant.
        E::Prefixed { prefix, value } => {
            let position = binder.source_map.operator_before(value);
            let value = binder.located(value)?;
            let name = catalog_operator(&prefix.value);
            binder.operator(name, vec![value], position)
        }
        // A row as a value.
        E::QualifiedWildcard(table, _) => {
            let table = name::object(table, &binder.source_map)?;
            binder.starred(&table.name, table.position)
        }
        E::Wildcard(_) => {
            Err(SqlError::new(SqlState::SYNTAX_ERROR, "* is only allowed in a select list"))
        }
        E::GroupingSets(_) | E::Cube(_) | E::Rollup(_) => {
            Err(SqlError::unsupported("GROUPING SETS").at_if(binder.pos(expr)))
        }
        other => {
            Err(SqlError::unsupported(format!("the expression {other}")).at_if(binder.pos(other)))
        }
    }
}

/// Binds IS TRUE, IS FALSE and their negations. NULL counts as the opposite of the tested
/// value.
fn bind_truth_test(
    binder: &mut Binder<'_>,
    e: &ast::Expr,
    what: &str,
    is: bool,
    negated: bool,
) -> SqlResult<Expr> {
    let (expr, place) = binder.located(e)?;
    let expr = binder.boolean(expr, what, place)?;
    let default = Expr::Const(Datum::Bool(!is), SqlType::Bool);
    let known = Expr::Coalesce(vec![expr, default], SqlType::Bool);
    Ok(if is == negated { Expr::Not(Box::new(known)) } else { known })
}

fn bind_like(
    binder: &mut Binder<'_>,
    operator: &str,
    value: &ast::Expr,
    pattern: &ast::Expr,
    escape: &Option<Box<ast::Expr>>,
) -> SqlResult<Expr> {
    let position = binder.source_map.operator_before(pattern);
    let value = binder.located(value)?;
    let mut pattern = binder.located(pattern)?;
    if let Some(escape) = escape {
        let escape = binder.located(escape)?;
        pattern = (binder.invoke("like_escape", vec![pattern, escape], position)?, position);
    }
    binder.operator(operator, vec![value, pattern], position)
}

/// `x op ANY (…)`, `x op ALL (…)`: over a subquery or an array.
fn bind_quantified(
    binder: &mut Binder<'_>,
    left: &ast::Expr,
    op: &BinaryOperator,
    right: &ast::Expr,
    all: bool,
) -> SqlResult<Expr> {
    let name = operator_name(op);
    let position = binder.source_map.operator_before(right);
    let mut right = right;
    while let ast::Expr::Nested(inner) = right {
        right = inner;
    }
    let input = binder.located(left)?;
    if let ast::Expr::Subquery(query) = right {
        return quantified_subquery(binder, &name, input, query, all, position);
    }
    let (array, wanted) = (binder.located(right)?, input.0.ty().base().array());
    let wanted = wanted.unwrap_or(sql_values::types::TypeId::Text.array());
    let (array, place) = super::collate::as_collated_array(binder, right, array, wanted)?;
    let array = match (array.ty(), &array) {
        (SqlType::Unknown, _) => {
            // Infer an array of the left operand's type.
            let element = match input.0.ty() {
                SqlType::Unknown => SqlType::Text,
                ty => ty.base(),
            };
            let ty = element.array().unwrap_or(sql_values::types::TypeId::Text.array());
            binder.common(array, ty, "ANY", place)?
        }
        _ => array,
    };
    let operands = vec![input, (array, place)];
    let name = super::extension::plain_operator(&name, &operands).to_owned();
    let (operands, _) = collated_operands(binder, &name, operands, true)?;
    let rules = super::collate::case_rules(&operands);
    let Ok([input, (array, _)]) = <[LocatedExpr; 2]>::try_from(operands) else {
        return Err(SqlError::internal("an operator without its operands"));
    };
    let Some(element) = array.ty().element() else {
        return Err(SqlError::new(
            SqlState::WRONG_OBJECT_TYPE,
            "op ANY/ALL (array) requires array on right side",
        )
        .at_if(position));
    };
    let operator = binder.find_operator(&name, &[input.0.ty(), element], position)?;
    if operator.result != sql_catalog::function::ParamType::Exact(SqlType::Bool) {
        return Err(SqlError::new(
            SqlState::WRONG_OBJECT_TYPE,
            "op ANY/ALL (array) requires operator to yield boolean",
        )
        .at_if(position));
    }
    let param = |param: Option<sql_catalog::function::ParamType>, own: SqlType| match param {
        Some(sql_catalog::function::ParamType::Exact(ty)) => ty,
        _ => own,
    };
    let left_ty =
        param(operator.left, if input.0.ty() == SqlType::Unknown { element } else { input.0.ty() });
    let right_ty = param(Some(operator.right), element);
    let input = binder.common(input.0, left_ty, "ANY", input.1)?;
    let array = if right_ty.base() == element.base() || right_ty == SqlType::Record {
        array
    } else {
        let ty = right_ty.array().unwrap_or(array.ty());
        binder.common(array, ty, "ANY", place)?
    };
    let function = binder.functions.function_of(&operator)?;
    let function = super::collate::matching_function(binder, function, rules, None)?;
    let Ok([input, array]) =
        <[Expr; 2]>::try_from(normalize_operands(binder, function, vec![input, array])?)
    else {
        return Err(SqlError::internal("an operator without its operands"));
    };
    Ok(Expr::Quantified { input: Box::new(input), array: Box::new(array), function, all })
}

/// `INTERVAL '…' [field]`.
fn bind_interval(binder: &mut Binder<'_>, interval: &ast::Interval) -> SqlResult<Expr> {
    let position = binder.pos(&interval.value);
    let ast::Expr::Value(value) = &*interval.value else {
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, "an interval's value must be a string")
            .at_if(position));
    };
    let text = match &value.value {
        Value::SingleQuotedString(text) | Value::EscapedStringLiteral(text) => text,
        other => {
            return Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                format!("syntax error at or near \"{other}\""),
            )
            .at_if(position));
        }
    };
    let ty = syntax::interval_type(interval).ok_or_else(|| {
        SqlError::new(SqlState::SYNTAX_ERROR, "an interval cannot have these fields")
            .at_if(position)
    })?;
    binder.literal(text, ty, true).map_err(|error| error.at_if(position))
}
