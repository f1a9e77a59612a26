//! Plans that statements share when they differ only in literals.
//!
//! A template is planned and run like a prepared statement. It is shared only if putting one
//! statement's literals into it gives exactly that statement's own bound plan, which shows that none
//! of them has a meaning that a parameter lacks.
//!
//! An expression over constants fails its statement even if no row needs it. Each expression over
//! only parameters and constants therefore becomes a further parameter, computed before the run.

use std::cell::LazyCell;

use sql_parse::{Literals, Query};
use sql_plan::{Expr, Plan, PlanCacheMode, PlanOptions};
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, SqlType, TextFormat};

use crate::bind::{self, Environment, literal_value, literal_values, with_literals};
use crate::optimize::{StatisticsSource, is_of_parameters, value_with_parameters, with_variants};

/// Plans the template of `query`, given the same statement as parsed from its own text. The
/// environment's parameters have the literals' types. Returns `None` if no plan can be shared.
pub fn plan(
    query: &Query,
    original: &Query,
    options: &PlanOptions,
    environment: &Environment<'_>,
) -> Option<Plan> {
    let mut own = bind::bind(original, &Environment { parameters: &[], ..*environment }).ok()?;
    let mut plan = bind::bind(query, environment).ok()?;
    // `literal_values` looks up the names that have become parameters.
    own.object_names.retain(|name| plan.object_names.contains(name));
    let gives_own = |is_explicit| {
        grow_stack(|| with_literals(&plan, query, is_explicit, environment).as_ref() == Some(&own))
    };
    if !gives_own(false) && !gives_own(true) {
        return None;
    }
    // These values only show which expressions can be computed ahead, so any time serves.
    let sample = literal_values(&plan, query, 0, environment)?;
    let derived = derive_parameters(&mut plan, &sample, environment)?;
    // `plan_cache_mode` is for prepared statements.
    plan.options = PlanOptions { mode: PlanCacheMode::Auto, ..options.clone() };
    with_variants(&mut plan, StatisticsSource::Catalog, environment).ok()?;
    plan.variants.derived_parameters = derived;
    Some(plan)
}

/// Replaces the largest expressions that have a value for `sample` with new parameters, and returns
/// them. Returns `None` if the plan needs the text of a literal.
fn derive_parameters(
    plan: &mut Plan,
    sample: &[Datum],
    environment: &Environment<'_>,
) -> Option<Vec<Expr>> {
    let mut derived = Vec::<Expr>::new();
    let mut needs_text = false;
    for root in plan.ctes.iter_mut().chain([&mut plan.root]) {
        root.change(0, &mut |expr, _| {
            // A parameter that names an object holds text until the run casts it.
            let mut is_name = |part: &Expr| matches!(part, Expr::Param(_, SqlType::RegClass));
            if matches!(expr, Expr::Param(..)) || !is_of_parameters(expr) || expr.any(&mut is_name)
            {
                return true;
            }
            // The fields of an interval's type decide how its literal is read.
            needs_text |= expr.any(&mut |part| {
                matches!(part, Expr::Cast { ty: ty @ SqlType::Interval(_), .. } if *ty != ty.base())
            });
            if value_with_parameters(expr, sample, Some(environment)).is_none() {
                return true;
            }
            let parameter = Expr::Param(sample.len() + derived.len(), expr.ty());
            derived.push(std::mem::replace(expr, parameter));
            false
        });
    }
    plan.parameters.extend(derived.iter().map(Expr::ty));
    (!needs_text).then_some(derived)
}

/// Returns the parameters with which a template's plan runs `query`, in a transaction that began at
/// `now`. Returns `None` after any error, which only the original text can report with its position.
pub fn parameters(
    plan: &Plan,
    query: &Query,
    now: i64,
    environment: &Environment<'_>,
) -> Option<Vec<Datum>> {
    let mut values = literal_values(plan, query, now, environment)?;
    for expr in &plan.variants.derived_parameters {
        values.push(value_with_parameters(expr, &values, Some(environment))?);
    }
    Some(values)
}

/// Like [`parameters`]. Also returns `None` if a value needs the catalog.
pub fn plain_parameters(
    plan: &Plan,
    literals: &Literals,
    format: impl FnOnce() -> TextFormat,
) -> Option<Vec<Datum>> {
    if !plan.variants.derived_parameters.is_empty() || !plan.types.is_empty() {
        return None;
    }
    let format = LazyCell::new(format);
    let pairs = literals.values.iter().zip(&plan.parameters);
    pairs.map(|(literal, ty)| literal_value(literal, *ty, &format)).collect()
}
