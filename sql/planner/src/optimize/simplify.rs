//! Constant folding, with PostgreSQL's rules for which errors it raises or hides.
//!
//! Folding proceeds from the outside in and skips unreachable parts: operands after `false AND` or
//! `true OR`, CASE branches excluded by constants, and COALESCE arguments after a constant. Other
//! constant expressions are evaluated now, and their errors fail the statement even without rows:
//! `SELECT 1 / 0 FROM t WHERE false` fails. A strict call with a NULL argument becomes NULL, unless
//! folding another argument fails.
//!
//! A subquery is simplified after its enclosing expression, so an eliminated one raises no error.

use sql_catalog::function::Function;
use sql_plan::{Expr, Node, SubqueryKind, node};
use sql_values::error::SqlResult;
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, SqlType};

use super::subquery::rows_only;
use crate::bind::{Environment, fold_call};

/// Simplifies all expressions of a plan.
pub(crate) fn constants(node: &mut Node, env: &Environment<'_>) -> SqlResult<()> {
    if let Node::Filter(node::Filter { predicate: condition, .. }) = node {
        let taken = std::mem::replace(condition, Expr::Const(Datum::Null, SqlType::Bool));
        *condition = condition_of(simplify(taken, env)?);
    }
    for expr in node.exprs_mut() {
        let taken = std::mem::replace(expr, Expr::Const(Datum::Null, SqlType::Unknown));
        *expr = simplify(taken, env)?;
        subqueries(expr, env)?;
    }
    for (input, _) in node.inputs_mut() {
        grow_stack(|| constants(input, env))?;
    }
    Ok(())
}

/// Computes an expression over constants and parameters, unless that fails or depends on settings.
/// Without `env`, only knows constants, parameters, IS NULL and NOT.
pub(crate) fn value(expr: &Expr, params: &[Datum], env: Option<&Environment<'_>>) -> Option<Datum> {
    match expr {
        Expr::Const(value, _) => return Some(value.clone()),
        Expr::Param(at, _) => return params.get(*at).cloned(),
        Expr::IsNull(input) | Expr::Not(input) => {
            return Some(match grow_stack(|| value(input, params, env))? {
                tested if matches!(expr, Expr::IsNull(_)) => Datum::Bool(tested.is_null()),
                Datum::Bool(holds) => Datum::Bool(!holds),
                null => null,
            });
        }
        _ => {}
    }
    let mut expr = grow_stack(|| expr.clone());
    expr.change(0, &mut |part, _| {
        let known = match &*part {
            Expr::Param(at, _) => params.get(*at),
            // A field of a function's variable, such as NEW.
            Expr::Field(row, field, _) if let Expr::Param(at, _) = **row => match params.get(at) {
                Some(Datum::Record(fields)) => fields.get(*field),
                _ => None,
            },
            _ => None,
        };
        if let Some(value) = known {
            *part = Expr::Const(value.clone(), part.ty());
        }
        true
    });
    if let Expr::Const(value, _) = simplify(expr, env?).ok()? { Some(value) } else { None }
}

/// Simplifies the plans of the remaining subqueries.
fn subqueries(expr: &mut Expr, env: &Environment<'_>) -> SqlResult<()> {
    if let Expr::Subquery { kind, plan, .. } = expr {
        let exists = matches!(kind, SubqueryKind::Exists);
        let below = match &**plan {
            Node::Project(node::Project { input, .. }) => input,
            plan => plan,
        };
        // EXISTS needs only one row, whereas a sort would read all.
        if exists && !std::ptr::eq(rows_only(below), below) {
            let input = Box::new(rows_only(below).clone());
            **plan = Node::Project(node::Project { input, exprs: Vec::new() });
        }
        match &mut **plan {
            // EXISTS ignores the select list.
            Node::Project(node::Project { input, .. }) if exists => {
                grow_stack(|| constants(input, env))?
            }
            plan => grow_stack(|| constants(plan, env))?,
        }
    }
    for part in expr.parts_mut() {
        grow_stack(|| subqueries(part, env))?;
    }
    Ok(())
}

/// Simplifies a filter condition, in which a NULL conjunct is equivalent to false.
fn condition_of(condition: Expr) -> Expr {
    let is_null = |part: &Expr| matches!(part, Expr::Const(Datum::Null, _));
    match &condition {
        Expr::And(parts) if parts.iter().any(is_null) => boolean(false),
        Expr::Const(Datum::Null, _) => boolean(false),
        _ => condition,
    }
}

fn boolean(value: bool) -> Expr {
    Expr::Const(Datum::Bool(value), SqlType::Bool)
}

fn is_boolean(expr: &Expr, value: bool) -> bool {
    matches!(expr, Expr::Const(Datum::Bool(found), _) if *found == value)
}

pub(super) fn simplify(expr: Expr, env: &Environment<'_>) -> SqlResult<Expr> {
    grow_stack(|| simplify_here(expr, env))
}

fn simplify_here(expr: Expr, env: &Environment<'_>) -> SqlResult<Expr> {
    Ok(match expr {
        Expr::And(parts) => connected(parts, false, env)?,
        Expr::Or(parts) => connected(parts, true, env)?,
        Expr::Not(input) => match simplify(*input, env)? {
            Expr::Const(Datum::Bool(value), _) => boolean(!value),
            Expr::Const(Datum::Null, ty) => Expr::Const(Datum::Null, ty),
            input => Expr::Not(Box::new(input)),
        },
        Expr::Case { branches, otherwise, ty } => case(branches, otherwise, ty, env)?,
        Expr::Coalesce(parts, ty) => coalesce(parts, ty, env)?,
        Expr::Extreme { args, beats, ty } => extreme(all(args, env)?, beats, ty, env)?,
        Expr::IsNull(input) => match simplify(*input, env)? {
            Expr::Const(value, _) => boolean(value.is_null()),
            input => Expr::IsNull(Box::new(input)),
        },
        Expr::Call { function, args, ty } => {
            let args = all(args, env)?;
            if function.strict && args.iter().any(|arg| matches!(arg, Expr::Const(Datum::Null, _)))
            {
                return Ok(Expr::Const(Datum::Null, ty));
            }
            fold_call(Expr::Call { function, args, ty }, env.functions, env.catalog, true)?
        }
        Expr::Cast { input, ty, explicit } => {
            let input = Box::new(simplify(*input, env)?);
            let cast = Expr::Cast { input, ty, explicit };
            fold_call(cast, env.functions, env.catalog, true)?
        }
        Expr::Checked { input, rule: None, ty: ty @ SqlType::Collated(_) } => {
            relabelled(simplify(*input, env)?, ty)
        }
        mut other => {
            for part in other.parts_mut() {
                let taken = std::mem::replace(part, Expr::Const(Datum::Null, SqlType::Unknown));
                *part = simplify(taken, env)?;
            }
            compared(&other, env).unwrap_or(other)
        }
    })
}

/// Folds IN, ANY and IS DISTINCT FROM over constants.
fn compared(expr: &Expr, env: &Environment<'_>) -> Option<Expr> {
    let call = |function: &'static Function, left: &Expr, right: Expr| Expr::Call {
        function: function.into(),
        args: vec![left.clone(), right],
        ty: SqlType::Bool,
    };
    let mut is_constant = true;
    // The executor has its own rules for the fields of rows.
    expr.parts(&mut |part| {
        is_constant &= matches!(part, Expr::Const(value, _) if !matches!(value, Datum::Record(_)))
    });
    let expanded = match expr {
        _ if !is_constant => return None,
        Expr::InList { input, list, equals } => {
            Expr::Or(list.iter().map(|item| call(equals, input, item.clone())).collect())
        }
        Expr::Quantified { input, array, function, all: false } => {
            let Expr::Const(Datum::Array(items), ty) = &**array else { return None };
            let ty = ty.element()?;
            Expr::Or(
                items.iter().map(|it| call(function, input, Expr::Const(it.clone(), ty))).collect(),
            )
        }
        Expr::IsDistinct { equals, sides } => match &**sides {
            (Expr::Const(a, _), Expr::Const(b, _)) if a.is_null() || b.is_null() => {
                boolean(a.is_null() != b.is_null())
            }
            (a, b) => Expr::Not(Box::new(call(equals, a, b.clone()))),
        },
        _ => return None,
    };
    simplify(expanded, env).ok().filter(|folded| matches!(folded, Expr::Const(..)))
}

/// Applies a collation label, or drops it if it does not change the order. Only the binder needs
/// such labels.
fn relabelled(value: Expr, ty: SqlType) -> Expr {
    match value {
        Expr::Const(value, _) => Expr::Const(value, ty),
        value if value.ty().orders_like(ty) => value,
        value => Expr::Checked { input: Box::new(value), rule: None, ty },
    }
}

/// Folds GREATEST or LEAST over constants.
fn extreme(
    args: Vec<Expr>,
    beats: &'static Function,
    ty: SqlType,
    env: &Environment<'_>,
) -> SqlResult<Expr> {
    let mut best = Expr::Const(Datum::Null, ty);
    for arg in &args {
        let test = match (arg, &best) {
            (Expr::Const(value, _), _) if value.is_null() => continue,
            (Expr::Const(..), Expr::Const(value, _)) if value.is_null() => boolean(true),
            (Expr::Const(..), _) => {
                let args = vec![arg.clone(), best.clone()];
                let call = Expr::Call { function: beats.into(), args, ty: SqlType::Bool };
                fold_call(call, env.functions, env.catalog, true)?
            }
            _ => return Ok(Expr::Extreme { args, beats, ty }),
        };
        if is_boolean(&test, true) {
            best = arg.clone();
        } else if !is_boolean(&test, false) {
            return Ok(Expr::Extreme { args, beats, ty });
        }
    }
    Ok(best)
}

fn all(exprs: Vec<Expr>, env: &Environment<'_>) -> SqlResult<Vec<Expr>> {
    exprs.into_iter().map(|expr| simplify(expr, env)).collect()
}

/// Simplifies an OR if `decides` is true, and an AND otherwise.
fn connected(parts: Vec<Expr>, decides: bool, env: &Environment<'_>) -> SqlResult<Expr> {
    let mut left = Vec::with_capacity(parts.len());
    for part in parts {
        let part = simplify(part, env)?;
        if is_boolean(&part, decides) {
            return Ok(part);
        }
        match (part, decides) {
            (Expr::And(inner), false) | (Expr::Or(inner), true) => left.extend(inner),
            (part, _) if is_boolean(&part, !decides) => {}
            (part, _) => left.push(part),
        }
    }
    Ok(match (left.len(), left.pop()) {
        (_, None) => boolean(!decides),
        (1, Some(only)) => only,
        (_, Some(last)) => {
            left.push(last);
            if left.iter().all(|part| matches!(part, Expr::Const(Datum::Null, _))) {
                Expr::Const(Datum::Null, SqlType::Bool)
            } else if decides {
                Expr::Or(left)
            } else {
                Expr::And(left)
            }
        }
    })
}

fn case(
    branches: Vec<(Expr, Expr)>,
    otherwise: Option<Box<Expr>>,
    ty: SqlType,
    env: &Environment<'_>,
) -> SqlResult<Expr> {
    let mut left = Vec::with_capacity(branches.len());
    let mut last = None;
    let mut decided = false;
    for (condition, result) in branches {
        match simplify(condition, env)? {
            Expr::Const(Datum::Bool(true), _) => {
                last = Some(Box::new(simplify(result, env)?));
                decided = true;
                break;
            }
            Expr::Const(Datum::Bool(false) | Datum::Null, _) => {}
            condition => left.push((condition, simplify(result, env)?)),
        }
    }
    if !decided && let Some(otherwise) = otherwise {
        last = Some(Box::new(simplify(*otherwise, env)?));
    }
    if left.is_empty() {
        return Ok(last.map_or(Expr::Const(Datum::Null, ty), |last| *last));
    }
    Ok(Expr::Case { branches: left, otherwise: last, ty })
}

fn coalesce(parts: Vec<Expr>, ty: SqlType, env: &Environment<'_>) -> SqlResult<Expr> {
    let mut left = Vec::with_capacity(parts.len());
    for part in parts {
        match simplify(part, env)? {
            Expr::Const(Datum::Null, _) => {}
            part @ Expr::Const(..) => {
                left.push(part);
                break;
            }
            part => left.push(part),
        }
    }
    Ok(match (left.len(), left.pop()) {
        (_, None) => Expr::Const(Datum::Null, ty),
        (1, Some(only)) => only,
        (_, Some(last)) => {
            left.push(last);
            Expr::Coalesce(left, ty)
        }
    })
}
