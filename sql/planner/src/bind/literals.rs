//! Puts a statement's literals into the plan of its template.

use sql_parse::{Literal, Query};
use sql_plan::{Expr, Plan};
use sql_values::error::SqlResult;
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, SqlType, regconfig};

use super::expr::number;
use super::fold::fold_call;
use super::{Binder, Environment};

/// Returns the type of a literal before any coercion.
pub fn literal_type(literal: &Literal) -> SqlResult<SqlType> {
    match literal {
        Literal::Number(digits) => number(digits).map(|value| value.ty()),
        Literal::String(_) => Ok(SqlType::Unknown),
    }
}

/// Converts the query's literals to the types of its template's parameters.
pub fn literal_constants(
    plan: &Plan,
    query: &Query,
    environment: &Environment<'_>,
) -> Option<Vec<Expr>> {
    let mut binder = Binder::new(environment, query.source_map.clone());
    let constant = |(literal, ty): (&Literal, &SqlType)| match literal {
        Literal::Number(digits) => number(digits).ok(),
        // Each execution looks the relation up, as it does for a parameter.
        Literal::String(text) if *ty == SqlType::RegClass && text.contains(char::is_alphabetic) => {
            let input = Box::new(Expr::Const(Datum::text(text.as_str()), SqlType::Text));
            Some(Expr::Cast { input, ty: *ty, explicit: true })
        }
        // Names add dependencies to a plan, and an interval's modifier affects how it is parsed.
        Literal::String(_) if ty.holds_names() || matches!(ty, SqlType::Interval(_)) => None,
        Literal::String(text)
            if ty.is_search_object()
                && (regconfig::built_in(*ty, text).is_none() || binder.lets_users_hide()) =>
        {
            None
        }
        // A constant of a domain would bypass its checks.
        Literal::String(_) if matches!(ty, SqlType::Domain(_)) => None,
        Literal::String(text) => binder.literal(text, *ty, false).ok(),
    };
    let literals = query.literals.as_ref()?.values.iter();
    literals.zip(&plan.parameters).map(constant).collect()
}

/// Copies a plan with the query's literals in place of its parameters, and folds the calls and
/// casts that become constant. Returns `None` after any error, which only the original text can
/// report with its position.
pub(crate) fn with_literals(
    plan: &Plan,
    query: &Query,
    environment: &Environment<'_>,
) -> Option<Plan> {
    let constants = literal_constants(plan, query, environment)?;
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
