//! Gives a statement's literals to the plan of its template.

use std::cell::LazyCell;

use sql_parse::{Literal, Query};
use sql_plan::{Expr, Plan};
use sql_values::error::SqlResult;
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, SqlType, TextFormat};

use super::expr::number;
use super::fold::{constant_cast, fold_call};
use super::{Binder, Environment};

/// Returns the type of a literal before any coercion.
pub fn literal_type(literal: &Literal) -> SqlResult<SqlType> {
    match literal {
        Literal::Number(digits) => number(digits).map(|value| value.ty()),
        Literal::String(_) => Ok(SqlType::Unknown),
    }
}

/// Reads the query's literals as values of its template's parameters, in a transaction that began at
/// `now`. Returns `None` if one is invalid, or has a meaning that a value lacks.
pub(crate) fn literal_values(
    plan: &Plan,
    query: &Query,
    now: i64,
    environment: &Environment<'_>,
) -> Option<Vec<Datum>> {
    let catalog = environment.catalog;
    let format =
        LazyCell::new(|| TextFormat::new(catalog.time_zone(), now).with_style(catalog.style()));
    let value = |(literal, ty): (&Literal, &SqlType)| match (literal, *ty) {
        // The plan looks the name up, but only if a row needs it. See `Plan::object_names`.
        (Literal::String(text), SqlType::RegClass) => {
            let name = Datum::text(&**text);
            constant_cast(name.clone(), *ty, environment.functions, catalog).ok().and(Some(name))
        }
        _ => literal_value(literal, *ty, &format),
    };
    query.literals.as_ref()?.values.iter().zip(&plan.parameters).map(value).collect()
}

/// Like [`literal_values`] for one literal, unless that needs the catalog.
pub(crate) fn literal_value(
    literal: &Literal,
    ty: SqlType,
    format: &LazyCell<TextFormat, impl FnOnce() -> TextFormat>,
) -> Option<Datum> {
    match (literal, ty) {
        (Literal::Number(digits), _) => match number(digits) {
            Ok(Expr::Const(value, _)) => Some(value),
            _ => None,
        },
        (Literal::String(text), SqlType::Unknown | SqlType::Text) => Some(Datum::text(&**text)),
        // Names add dependencies to a plan.
        (_, ty) if ty.holds_names() || ty.is_search_object() => None,
        // A value of a domain would bypass its checks.
        (_, ty) if matches!(ty.uncollated(), SqlType::Domain(_)) => None,
        // The fields of an interval's type decide how its literal is read.
        (_, ty @ SqlType::Interval(_)) if ty != ty.base() => None,
        // An empty query sends a notice.
        (Literal::String(text), SqlType::TsQuery) if text.trim_ascii().is_empty() => None,
        (Literal::String(text), ty) => {
            Datum::parse_text(ty.base(), text, format).ok()?.apply_modifier(ty, false).ok()
        }
    }
}

/// Copies a plan with the query's literals in place of its parameters, and folds the calls and
/// casts that become constant. `is_explicit` says whether the strings have casts. Returns `None`
/// after any error.
pub(crate) fn with_literals(
    plan: &Plan,
    query: &Query,
    is_explicit: bool,
    environment: &Environment<'_>,
) -> Option<Plan> {
    let mut binder = Binder::new(environment, query.source_map.clone());
    let constant = |(literal, ty): (&Literal, &SqlType)| match literal {
        Literal::Number(digits) => number(digits).ok(),
        Literal::String(text) => binder.literal(text, *ty, is_explicit).ok(),
    };
    let literals = query.literals.as_ref()?.values.iter();
    let constants = literals.zip(&plan.parameters).map(constant).collect::<Option<_>>()?;
    let mut plan = grow_stack(|| plan.clone());
    plan.parameters.clear();
    let mut substitution = Substitution { constants, environment, has_failed: false };
    for node in plan.ctes.iter_mut().chain([&mut plan.root]) {
        substitution.in_node(node);
    }
    (!substitution.has_failed).then_some(plan)
}

struct Substitution<'a, 'e> {
    constants: Vec<Expr>,
    environment: &'a Environment<'e>,
    has_failed: bool,
}

impl Substitution<'_, '_> {
    fn in_node(&mut self, node: &mut sql_plan::Node) {
        node.change(0, &mut |expr, _| {
            self.in_expr(expr);
            false
        });
    }

    /// Returns whether the expression had a parameter outside its subqueries.
    fn in_expr(&mut self, expr: &mut Expr) -> bool {
        // The constant of such a parameter has its own cast.
        if let Expr::Cast { input, ty: SqlType::RegClass, .. } = expr
            && let Expr::Param(index, SqlType::RegClass) = **input
        {
            *expr = Expr::Param(index, SqlType::RegClass);
        }
        match expr {
            Expr::Const(..) | Expr::Slot(..) => return false,
            Expr::Param(index, _) => {
                match self.constants.get(*index) {
                    Some(constant) => *expr = constant.clone(),
                    None => self.has_failed = true,
                }
                return true;
            }
            Expr::Subquery { plan, .. } => self.in_node(plan),
            _ => {}
        }
        let mut has_changed = false;
        for part in expr.parts_mut() {
            has_changed |= grow_stack(|| self.in_expr(part));
        }
        if has_changed {
            let call = std::mem::replace(expr, Expr::Const(Datum::Null, SqlType::Unknown));
            match fold_call(call, self.environment.functions, self.environment.catalog, true) {
                Ok(folded) => *expr = folded,
                Err(_) => self.has_failed = true,
            }
        }
        has_changed
    }
}
