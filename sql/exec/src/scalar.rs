//! Evaluates a query that is only one expression, without a transaction or operators.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use sql_catalog::descriptor::{Descriptor, TableDescriptor, TableId};
use sql_catalog::function::{
    Body, EvalContext, ExecutorRequest, Registry, ScalarFn, UserFunctionCall, Volatility,
};
use sql_catalog::{CatalogPreload, CatalogView};
use sql_plan::{Expr, Node, Plan};
use sql_values::error::{SqlError, SqlResult};
use sql_values::interrupt::Interrupt;
use sql_values::memory::Pool;
use sql_values::types::{Datum, SqlType};

use crate::changes::ChangeLog;
use crate::context::ExecContext;
use crate::eval::{Evaluator, Stop, Value, truth};
use crate::result_cache::ResultCache;

/// Returns the only expression of a node, and the node that computes the value that it reads.
#[inline]
fn step(node: &Node) -> Option<(&Expr, Option<&Node>)> {
    let (exprs, input) = match node {
        Node::Project(project) => (&project.exprs[..], Some(&*project.input)),
        node => (only_row(node)?, None),
    };
    let [expr] = exprs else { return None };
    Some((expr, input.filter(|input| only_row(input).is_none_or(|row| !row.is_empty()))))
}

#[inline]
fn only_row(node: &Node) -> Option<&[Expr]> {
    match node {
        Node::Values(values) if values.rows.len() == 1 => Some(&values.rows[0]),
        _ => None,
    }
}

/// What a plan needs to compute its only value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Only its parameters and the session's state.
    Simple,
    /// Also calls of user-defined functions, which all have this volatility.
    Calls(Volatility),
}

/// Returns the kind of a plan that computes one value without operators, and without loading any
/// part of the catalog.
pub fn kind(plan: &Plan) -> Option<Kind> {
    /// The expression, and the conversions of its result.
    const MAX_STEPS: usize = 4;
    if !plan.ctes.is_empty()
        || plan.looks_up > CatalogPreload::Nothing
        || plan.in_batches
        || plan.columns.len() != 1
    {
        return None;
    }
    let mut node = &plan.root;
    let mut calls = None;
    let mut needs_more = |part: &Expr| match part {
        _ if part.ty().holds_names() => true,
        Expr::Subquery { .. } => true,
        Expr::Call { function, .. } => match function.body {
            Body::Request(_) => true,
            Body::UserFunction(_) => {
                *calls.get_or_insert(function.volatility) != function.volatility
            }
            _ => false,
        },
        _ => false,
    };
    for _ in 0..MAX_STEPS {
        let (expr, input) = step(node)?;
        if expr.any(&mut needs_more) {
            return None;
        }
        match input {
            Some(input) => node = input,
            None => return calls.map(Kind::Calls).or((!plan.writes).then_some(Kind::Simple)),
        }
    }
    None
}

/// Returns a plan's expression, if that computes the result in one step.
#[inline]
pub fn expression(plan: &Plan) -> Option<&Expr> {
    step(&plan.root).filter(|(_, input)| input.is_none()).map(|(expr, _)| expr)
}

/// Built-in calls over values of a fixed size. They allocate nothing and take constant time, so they
/// need none of the evaluator's accounting, which costs several times more than the calls.
pub struct Arithmetic(Term);

enum Term {
    Const(Datum),
    Param(usize),
    /// A field of a parameter.
    Field(usize, usize),
    /// Strict functions.
    Unary(ScalarFn, Box<Term>),
    Binary(ScalarFn, Box<[Term; 2]>),
    /// AND with false, or OR with true: the value that decides.
    Junction(bool, Vec<Term>),
}

impl Arithmetic {
    /// Compiles the [`expression`] of a plan, if it has this form.
    pub fn of(plan: &Plan) -> Option<Arithmetic> {
        /// Bounds the recursion, which does not grow the stack.
        const MAX_DEPTH: usize = 16;
        Term::of(expression(plan)?, MAX_DEPTH).map(Arithmetic)
    }
}

impl Term {
    fn of(expr: &Expr, depth: usize) -> Option<Term> {
        use SqlType::{Bool, Date, Float4, Float8, Int2, Int4, Int8};
        let is_fixed = matches!(expr.ty(), Bool | Int2 | Int4 | Int8 | Float4 | Float8 | Date);
        let depth = depth.checked_sub(1).filter(|_| is_fixed)?;
        let part = |part: &Expr| Term::of(part, depth);
        Some(match expr {
            Expr::Const(value, _) => Term::Const(value.clone()),
            Expr::Param(at, _) => Term::Param(*at),
            Expr::Field(row, field, _) if let Expr::Param(at, _) = **row => Term::Field(at, *field),
            Expr::Call { function, args, .. } if function.strict => {
                match (&function.body, &args[..]) {
                    (Body::Scalar(body), [only]) => Term::Unary(*body, Box::new(part(only)?)),
                    (Body::Scalar(body), [left, right]) => {
                        Term::Binary(*body, Box::new([part(left)?, part(right)?]))
                    }
                    _ => return None,
                }
            }
            Expr::And(parts) | Expr::Or(parts) => {
                let parts = parts.iter().map(part).collect::<Option<_>>()?;
                Term::Junction(matches!(expr, Expr::Or(_)), parts)
            }
            _ => return None,
        })
    }

    /// Follows EVAL-2 and EVAL-3.
    fn value(&self, eval: &EvalContext<'_>, params: &[Datum]) -> SqlResult<Datum> {
        // A leaf is read in place, without a call and a result to unwrap.
        macro_rules! operand {
            ($term:expr) => {
                match $term {
                    Term::Param(at) => copy(&params[*at]),
                    Term::Const(value) => copy(value),
                    term => term.value(eval, params)?,
                }
            };
        }
        match self {
            Term::Binary(body, terms) => match [operand!(&terms[0]), operand!(&terms[1])] {
                [Datum::Null, _] | [_, Datum::Null] => Ok(Datum::Null),
                ref args => body(eval, args),
            },
            Term::Unary(body, term) => match [operand!(&**term)] {
                [Datum::Null] => Ok(Datum::Null),
                ref args => body(eval, args),
            },
            Term::Const(value) => Ok(copy(value)),
            Term::Param(at) => Ok(copy(&params[*at])),
            Term::Field(at, field) => Ok(match &params[*at] {
                Datum::Record(fields) => fields.get(*field).map_or(Datum::Null, copy),
                _ => Datum::Null,
            }),
            Term::Junction(decides, terms) => {
                let mut result = Datum::Bool(!decides);
                for term in terms {
                    match truth(&term.value(eval, params)?)? {
                        Some(value) if value == *decides => return Ok(Datum::Bool(value)),
                        Some(_) => {}
                        None => result = Datum::Null,
                    }
                }
                Ok(result)
            }
        }
    }
}

/// Clones a value, and the most common ones without a call.
#[inline(always)]
fn copy(value: &Datum) -> Datum {
    match value {
        Datum::Int4(value) => Datum::Int4(*value),
        Datum::Int8(value) => Datum::Int8(*value),
        value => value.clone(),
    }
}

/// An evaluation that waits for calls of user-defined functions.
#[derive(Default)]
pub struct Evaluation {
    /// The values of its calls so far, by their addresses (REQUEST-1).
    values: BTreeMap<usize, Datum>,
    waits_for: usize,
}

impl Evaluation {
    /// Supplies the result of the call that it waits for.
    pub fn answer(&mut self, value: Datum) {
        self.values.insert(self.waits_for, value);
    }
}

/// How far an [`Evaluation`] has come.
pub enum Attempt {
    /// It has a value.
    Done(Datum),
    /// It needs the result of this call.
    Call(Box<UserFunctionCall>),
}

/// Evaluates plans that have a [`Kind`].
pub struct Scalars<'a>(ExecContext<'a>);

impl<'a> Scalars<'a> {
    /// Creates an evaluator. It owns the scratch memory of `eval`.
    pub fn new(eval: EvalContext<'a>, changes: &'a ChangeLog) -> Self {
        Scalars(ExecContext::without_session(eval, changes))
    }

    /// Returns the value of a [`Kind::Simple`] plan.
    pub fn value(&self, plan: &Plan, params: &[Datum]) -> SqlResult<Datum> {
        let context = ExecContext { params, ..self.0 };
        let value = value_of(&Evaluator::new(&context, &[]), &plan.root);
        context.eval.memory.set_scratch(0);
        value
    }

    /// Returns the value of a plan that has been compiled. `params` has all its parameters.
    #[inline]
    pub fn compute(&self, arithmetic: &Arithmetic, params: &[Datum]) -> SqlResult<Datum> {
        arithmetic.0.value(&self.0.eval, params)
    }

    /// Evaluates a plan of [`Kind::Calls`] up to its next call.
    pub fn attempt(
        &self,
        plan: &Plan,
        params: &[Datum],
        evaluation: &mut Evaluation,
    ) -> SqlResult<Attempt> {
        let context = ExecContext { params, ..self.0 };
        let none = BTreeMap::new();
        let evaluated = RefCell::default();
        let answers = ResultCache::new(&none, &none, &evaluation.values);
        let evaluator = Evaluator::new(&context, &[]).repeating(answers, &evaluated);
        let value = attempt_of(&evaluator, &plan.root);
        context.eval.memory.set_scratch(0);
        match value {
            Ok(value) => Ok(Attempt::Done(value)),
            Err(Stop::Error(error)) => Err(error),
            Err(Stop::Request(expr, ExecutorRequest::Written(call))) => {
                evaluation.values.extend(evaluated.into_inner());
                evaluation.waits_for = std::ptr::from_ref(expr).addr();
                Ok(Attempt::Call(call))
            }
            Err(_) => Err(SqlError::internal("an expression waits for more than a function")),
        }
    }

    /// Returns the value of a part of a plan's [`expression`].
    pub fn part(&self, expr: &Expr, params: &[Datum]) -> SqlResult<Datum> {
        let context = ExecContext { params, ..self.0 };
        let value = Evaluator::new(&context, &[]).value(expr, &[]);
        context.eval.memory.set_scratch(0);
        value
    }
}

fn value_of(evaluator: &Evaluator<'_>, node: &Node) -> SqlResult<Datum> {
    match step(node) {
        Some((expr, None)) => evaluator.value(expr, &[]),
        Some((expr, Some(input))) => evaluator.value(expr, &[value_of(evaluator, input)?]),
        None => Err(SqlError::internal("expected a simple expression")),
    }
}

fn attempt_of<'p>(evaluator: &Evaluator<'_>, node: &'p Node) -> Value<'p> {
    match step(node) {
        Some((expr, None)) => evaluator.eval(expr, &[]),
        Some((expr, Some(input))) => evaluator.eval(expr, &[attempt_of(evaluator, input)?]),
        None => Err(SqlError::internal("expected one expression").into()),
    }
}

/// Evaluates an expression that never waits.
pub fn evaluate(expr: &Expr, eval: EvalContext<'_>, params: &[Datum]) -> SqlResult<Datum> {
    let changes = ChangeLog::new(eval.memory);
    let context = ExecContext { params, ..ExecContext::without_session(eval, &changes) };
    Evaluator::new(&context, &[]).value(expr, &[])
}

/// Returns a context for immutable built-in functions, without a session, a clock or a catalog.
pub fn detached_context<'a>(
    functions: &'static Registry,
    interrupt: &'a Interrupt,
    memory: &'a Pool,
) -> EvalContext<'a> {
    EvalContext::detached(functions, &NoCatalog, interrupt, memory)
}

/// Fails every lookup, so that an expression that needs the catalog is left to a session.
pub struct NoCatalog;

fn no_catalog<T>() -> SqlResult<T> {
    Err(SqlError::internal("an expression without a session cannot read the catalog"))
}

impl CatalogView for NoCatalog {
    fn table(&self, _: Option<&str>, _: &str) -> SqlResult<Option<Arc<TableDescriptor>>> {
        no_catalog()
    }

    fn descriptor_by_id(&self, _: TableId) -> SqlResult<Option<Descriptor>> {
        no_catalog()
    }

    fn descriptors(&self, _: &str) -> SqlResult<Vec<Descriptor>> {
        no_catalog()
    }

    fn type_named(&self, _: &str) -> SqlResult<SqlType> {
        no_catalog()
    }

    fn search_path(&self) -> Vec<String> {
        Vec::new()
    }

    fn database(&self) -> &str {
        ""
    }

    fn user(&self) -> &str {
        ""
    }
}
