//! Custom plans: one plan for each class of parameter values.
//!
//! The generic plan comes with questions about the parameters, and values with the same answers
//! form a class. Its plan is optimized with the exact answers in place, and with estimates for the
//! first values of the class. It keeps its parameters, so it is correct for the whole class.

use sql_plan::{Expr, Node, Plan, PlanCacheMode};
use sql_values::error::SqlResult;
use sql_values::stack::grow_stack;
use sql_values::types::datetime::DAY;
use sql_values::types::{Datum, SqlType};

use super::facts::conjuncts_of;
use super::few_rows::reads_by_key;
use super::optimize_with;
use super::question::{Question, is_of_parameters};
use super::simplify::value;
use super::statistics::{Column, StatisticsSource};
use crate::bind::Environment;

/// The most conditions of a statement that are decided before it is planned.
const MAX_CONDITIONS: usize = 32;
/// The elements of an array that are looked up in the statistics.
const SAMPLED_ELEMENTS: usize = 4;
/// The factor between the estimates of neighbouring classes.
const CLASS_FACTOR: f64 = 4.0;
const MINUTES_PER_DAY: f64 = 1_440.0;
const FALSE: u8 = 0;
const TRUE: u8 = 1;
const NULL: u8 = u8::MAX - 1;
const UNKNOWN: u8 = u8::MAX;

/// Classifies the parameters of a generic plan, and plans each class.
pub struct CustomPlans {
    bound: Plan,
    statistics: StatisticsSource,
    questions: Vec<Question>,
}

/// Optimizes a bound plan for all values, and prepares custom plans where they may pay.
pub(crate) fn with_variants(
    plan: &mut Plan,
    statistics: StatisticsSource,
    environment: &Environment<'_>,
) -> SqlResult<()> {
    let mode = plan.options.mode;
    let may_pay = mode != PlanCacheMode::Generic
        && !plan.parameters.is_empty()
        && roots(plan).any(|root| root.contains(&|node| matches!(node, Node::Scan(_))));
    let bound = may_pay.then(|| grow_stack(|| plan.clone()));
    let estimates = optimize_with(plan, statistics, &[], environment)?;
    let Some(mut bound) = bound else { return Ok(()) };
    // Only the generic plan is validated, so a variant may assume no more than it does.
    bound.options.tolerates_stale_entries &= plan.options.depends_on_tolerance;
    let mut questions = Vec::new();
    if !roots(plan).all(|root| reads_by_key(root, true)) {
        roots(&bound).for_each(|root| add_conditions(root, &mut questions));
        questions.extend(estimates);
    }
    if !questions.is_empty() || mode == PlanCacheMode::Custom {
        let size = roots(&bound).map(Node::size).sum();
        plan.variants.source = Some((Box::new(CustomPlans { bound, statistics, questions }), size));
    }
    Ok(())
}

fn roots(plan: &Plan) -> impl Iterator<Item = &Node> {
    plan.ctes.iter().chain([&plan.root])
}

/// Finds the tests of parameters that switch parts of a condition or a sort key on and off.
fn add_conditions(node: &Node, found: &mut Vec<Question>) {
    let mut exprs: Vec<&Expr> = Vec::new();
    match node {
        Node::Filter(_) | Node::Join(_) | Node::Apply(_) => {
            node.exprs(&mut |expr| exprs.extend(conjuncts_of(expr)))
        }
        Node::Sort(sort) if let Node::Project(project) = &*sort.input => {
            let slots = sort.keys.iter().flat_map(|key| key.expr.slots());
            exprs.extend(slots.filter_map(|slot| project.exprs.get(slot)));
        }
        _ => {}
    }
    // The generic plan tests a whole condition on parameters once.
    for expr in exprs.into_iter().filter(|expr| !is_of_parameters(expr)) {
        add_tests(expr, found);
    }
    grow_stack(|| {
        node.inputs(&mut |input, _| add_conditions(input, found));
        node.subplans().into_iter().for_each(|plan| add_conditions(plan, found));
    });
}

fn add_tests(expr: &Expr, found: &mut Vec<Question>) {
    let test = match expr {
        _ if found.len() >= MAX_CONDITIONS => return,
        _ if is_of_parameters(expr) && expr.ty() == SqlType::Bool => expr.clone(),
        _ if is_of_parameters(expr) => return,
        Expr::Coalesce(parts, _) if parts.first().is_some_and(is_of_parameters) => {
            Expr::IsNull(Box::new(parts[0].clone()))
        }
        _ => return grow_stack(|| expr.parts(&mut |part| add_tests(part, found))),
    };
    let question = Question::Holds(test);
    if !found.iter().any(|old| old.repeats(&question)) {
        found.push(question);
    }
}

impl CustomPlans {
    /// Returns the custom plans of a generic plan, if it has any.
    pub fn of(plan: &Plan) -> Option<&CustomPlans> {
        plan.variants.source.as_ref()?.0.downcast_ref()
    }

    /// True if [`Self::class`] needs no environment.
    pub fn is_simple(&self) -> bool {
        let mut exprs = self.questions.iter().flat_map(Question::exprs);
        let mut needs_more = |part: &Expr| {
            !matches!(part, Expr::Param(..) | Expr::Const(..) | Expr::IsNull(_) | Expr::Not(_))
        };
        exprs.all(|expr| !expr.any(&mut needs_more))
    }

    /// Returns the class of these values.
    pub fn class(&self, params: &[Datum], environment: Option<&Environment<'_>>) -> Vec<u8> {
        let value = |expr: &Expr| value(expr, params, environment);
        self.questions.iter().map(|it| answer(it, &value).unwrap_or(UNKNOWN)).collect()
    }

    /// Plans the class of `params`, or only these values if custom plans are forced.
    pub fn plan(
        &self,
        class: &[u8],
        params: &[Datum],
        environment: &Environment<'_>,
    ) -> SqlResult<Plan> {
        let mut plan = grow_stack(|| self.bound.clone());
        let inlined = if plan.options.mode == PlanCacheMode::Custom { params } else { &[] };
        for root in plan.ctes.iter_mut().chain([&mut plan.root]) {
            root.change(0, &mut |expr, _| {
                // Folding must not drop a call that the generic plan makes.
                if matches!(expr, Expr::Or(_) | Expr::Call { .. }) && expr.has_effects() {
                    return false;
                }
                for (question, answer) in self.questions.iter().zip(class) {
                    apply(question, *answer, expr);
                }
                if let Expr::Param(at, ty) = *expr
                    && let Some(value) = inlined.get(at)
                    && !ty.may_show_names()
                {
                    *expr = Expr::Const(value.clone(), ty);
                }
                true
            });
        }
        optimize_with(&mut plan, self.statistics, params, environment)?;
        Ok(plan)
    }
}

fn answer(question: &Question, value: &dyn Fn(&Expr) -> Option<Datum>) -> Option<u8> {
    let magnitude = |count: f64| count.max(1.0).log(CLASS_FACTOR) as u8;
    let rows =
        |column: &Column, share: f64| Some(magnitude(column.source?.1 * share / CLASS_FACTOR));
    match question {
        Question::Holds(condition) => match value(condition)? {
            Datum::Bool(holds) => Some(holds.into()),
            other => other.is_null().then_some(NULL),
        },
        Question::Is(parameter, constant) => Some((value(parameter)? == value(constant)?).into()),
        Question::Size(size) => Some(magnitude(match value(size)? {
            Datum::Array(items) => items.len() as f64,
            Datum::Interval { months, days, micros } => {
                let days = 30.0 * f64::from(months) + f64::from(days) + micros as f64 / DAY as f64;
                (days * MINUTES_PER_DAY).abs()
            }
            number => number.as_f64()?,
        })),
        Question::Equal(column, other) => match value(other)? {
            Datum::Array(items) if column.ty.element().is_none() => rows(
                column,
                items.iter().take(SAMPLED_ELEMENTS).map(|it| column.equal(Some(it))).sum(),
            ),
            other => rows(column, column.equal(Some(&other))),
        },
        Question::Prefix(column, text, pattern) => {
            let (from, to) = column.prefixed(&value(text)?, *pattern)?;
            rows(column, to - from)
        }
        Question::Between(column, [lower, upper]) => {
            let below =
                |bound: &Option<Expr>, inclusive| column.below(&value(bound.as_ref()?)?, inclusive);
            let present = 1.0 - column.null_fraction;
            rows(column, below(upper, true).unwrap_or(present) - below(lower, false).unwrap_or(0.0))
        }
    }
}

/// Rewrites an expression that an exact answer decides.
fn apply(question: &Question, answer: u8, expr: &mut Expr) {
    match (question, answer, &mut *expr) {
        (Question::Holds(condition), FALSE | TRUE | NULL, found) if *condition == *found => {
            let value = if answer == NULL { Datum::Null } else { Datum::Bool(answer == TRUE) };
            *found = Expr::Const(value, SqlType::Bool);
        }
        (Question::Holds(Expr::IsNull(tested)), FALSE | TRUE, Expr::Coalesce(parts, _))
            if parts.len() > 1 && parts[0] == **tested =>
        {
            match answer {
                TRUE => drop(parts.remove(0)),
                _ => parts.truncate(1),
            }
        }
        (Question::Is(parameter, constant), TRUE, found) if *parameter == *found => {
            *found = constant.clone()
        }
        _ => {}
    }
}
