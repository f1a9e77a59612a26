//! Compiles the plan of a short query (D1).

use sql_catalog::function::Body;
use sql_plan::node::{self, JoinMethod};
use sql_plan::{AggregateCall, Expr, JoinKind, Node, Plan};
use sql_values::stack::grow_stack;
use sql_values::types::{Form, SqlType};

use super::frame::MAX_SCANS;
use super::index_read::IndexRead;
use super::join::Pairs;
use super::pipeline::{Limit, Pipeline, Source, Stage};
use super::reduce::{Aggregate, Call, Keys};
use crate::access::AccessKey;
use crate::lookup_cache::hash_alike;

/// The most nodes and expressions that a program copies from its plan.
const MAX_PARTS: usize = 1_024;

/// A compiled query.
pub(super) struct Query {
    pub(super) root: Pipeline,
    /// What each scan reads.
    pub(super) accesses: Vec<AccessKey>,
    pub(super) is_point: bool,
    pub(super) calls_functions: bool,
}

impl Query {
    pub(super) fn of(plan: &Plan) -> Option<Query> {
        // A value that shows an object's name needs the catalog on its way to the client.
        if plan.writes
            || !plan.ctes.is_empty()
            || plan.columns.iter().any(|column| column.ty.may_show_names())
        {
            return None;
        }
        let mut compiler = Compiler { accesses: Vec::new(), calls_functions: false, parts: 0 };
        let (root, _) = compiler.pipeline(&plan.root)?;
        let is_one_row = match &root.source {
            Source::Scan(read) => read.is_point,
            Source::Values(rows, _) => rows.len() <= 1,
        };
        let keeps_row = |it: &Stage| matches!(it, Stage::Filter(_) | Stage::Project(_));
        let is_point = is_one_row && root.paged.iter().chain(&root.rest).all(keeps_row);
        let Compiler { accesses, calls_functions, .. } = compiler;
        Some(Query { root, accesses, is_point, calls_functions })
    }
}

struct Compiler {
    accesses: Vec<AccessKey>,
    calls_functions: bool,
    parts: usize,
}

impl Compiler {
    /// Returns the steps that compute a node's rows, and the width of those.
    fn pipeline(&mut self, node: &Node) -> Option<(Pipeline, usize)> {
        self.accept(node)?;
        grow_stack(|| self.steps(node))
    }

    /// Checks a node's own expressions.
    fn accept(&mut self, node: &Node) -> Option<()> {
        let mut is_accepted = true;
        self.parts += 1;
        node.exprs(&mut |expr| match expr {
            Expr::Const(..) | Expr::Slot(..) | Expr::Param(..) | Expr::Outer { .. } => {
                self.parts += 1;
            }
            _ => {
                is_accepted = is_accepted && !expr.waits() && !calls_volatile(expr);
                self.parts += expr.size();
                self.calls_functions = true;
            }
        });
        (is_accepted && self.parts <= MAX_PARTS).then_some(())
    }

    fn steps(&mut self, node: &Node) -> Option<(Pipeline, usize)> {
        match node {
            Node::Scan(scan) => self.scanning(scan.clone()),
            Node::Values(node::Values { rows, types }) => {
                Some((from(Source::Values(rows.clone(), types.len())), types.len()))
            }
            // The operator tests such a condition before it reads anything.
            Node::Filter(filter) if node::Filter::is_one_time(&filter.predicate) => None,
            Node::Filter(node::Filter { input, predicate }) => {
                let (input, width) = self.pipeline(input)?;
                Some((then(input, Stage::Filter(predicate.clone())), width))
            }
            Node::Project(node::Project { input, exprs }) => match picked(input, exprs) {
                Some(scan) => self.accept(input).and_then(|()| self.scanning(scan)),
                None => {
                    let (input, _) = self.pipeline(input)?;
                    Some((then(input, Stage::Project(exprs.clone())), exprs.len()))
                }
            },
            Node::Limit(node::Limit { input, limit, offset, ties }) if ties.is_empty() => {
                let (mut input, width) = self.pipeline(input)?;
                let limit = Limit { limit: limit.clone(), offset: offset.clone() };
                match (&input.limit, input.rest.is_empty()) {
                    // Steps keep their order, so a security barrier needs none of its own.
                    _ if limit.limit.is_none() && limit.offset.is_none() => {}
                    (None, true) => input.limit = Some(limit),
                    _ => input.rest.push(Stage::Limit(limit)),
                }
                Some((input, width))
            }
            Node::Sort(node::Sort { input, keys, .. }) if keys.is_empty() => self.pipeline(input),
            Node::Sort(node::Sort { input, keys, limit, method: node::SortMethod::Whole }) => {
                keys.iter().all(|key| is_comparable(key.expr.ty())).then_some(())?;
                let (input, width) = self.pipeline(input)?;
                Some((then(input, Stage::Sort(Keys::ordering(keys), limit.clone())), width))
            }
            Node::Distinct(node::Distinct { input, on }) => {
                let slots =
                    input.types().into_iter().enumerate().map(|(at, ty)| Expr::Slot(at, ty));
                let keys = grouping(if on.is_empty() { slots.collect() } else { on.clone() })?;
                let (input, width) = self.pipeline(input)?;
                Some((then(input, Stage::Distinct(keys)), width))
            }
            Node::Aggregate(node::Aggregate { input, keys, sets, aggregates })
                if sets.is_empty() =>
            {
                let calls = aggregates.iter().map(call).collect::<Option<_>>()?;
                let aggregate = Aggregate { keys: grouping(keys.clone())?, calls };
                let (input, _) = self.pipeline(input)?;
                self.calls_functions = true;
                Some((then(input, Stage::Aggregate(aggregate)), keys.len() + aggregates.len()))
            }
            Node::Apply(apply) => self.apply(apply),
            Node::Join(join) => self.join(join),
            _ => None,
        }
    }

    fn read(&mut self, scan: node::Scan) -> Option<Box<IndexRead>> {
        if scan.is_locking()
            || scan.search.is_some()
            || scan.limit == Some(0)
            || self.accesses.len() == MAX_SCANS
        {
            return None;
        }
        let read = IndexRead::new(scan, self.accesses.len())?;
        self.accesses.push(AccessKey::of(&read.scan));
        self.calls_functions |= read.needs_zone();
        Some(Box::new(read))
    }

    fn scanning(&mut self, scan: node::Scan) -> Option<(Pipeline, usize)> {
        let width = scan.columns.len();
        Some((from(Source::Scan(self.read(scan)?)), width))
    }

    fn apply(&mut self, apply: &node::Apply) -> Option<(Pipeline, usize)> {
        let (input, left) = self.pipeline(&apply.input)?;
        let pairs = |right| pairs(apply.kind, apply.condition.as_ref(), left, right);
        let (width, stage) = match apply.batched_scan() {
            Some(scan) => {
                self.accept(&apply.inner)?;
                let pairs = pairs(scan.columns.len())?;
                (pairs.width, Stage::Lookup(pairs, self.read(scan.clone())?))
            }
            None => {
                let (inner, right) = self.pipeline(&apply.inner)?;
                let pairs = pairs(right)?;
                (pairs.width, Stage::Apply(pairs, Box::new(inner)))
            }
        };
        Some((then(input, stage), width))
    }

    fn join(&mut self, join: &node::Join) -> Option<(Pipeline, usize)> {
        let compares_alike = |(left, right): &(Expr, Expr)| {
            let (left, right) = (left.ty(), right.ty());
            let is_plain = left.text_order().is_none() && right.text_order().is_none();
            is_comparable(left) && hash_alike(left, right) && is_plain
        };
        // The rows of a join that buffers its left input come in another order (D4).
        if join.method == JoinMethod::BuildLeft || !join.equal.iter().all(compares_alike) {
            return None;
        }
        let ((input, left), (other, right)) =
            (self.pipeline(&join.left)?, self.pipeline(&join.right)?);
        let pairs = pairs(join.kind, join.condition.as_ref(), left, right)?;
        let (width, (left_keys, right_keys)) = (pairs.width, join.equal.iter().cloned().unzip());
        Some((then(input, Stage::Join(pairs, Box::new(other), [left_keys, right_keys])), width))
    }
}

fn calls_volatile(expr: &Expr) -> bool {
    use sql_catalog::function::Volatility::Volatile;
    expr.any(
        &mut |part| matches!(part, Expr::Call { function, .. } if function.volatility == Volatile),
    )
}

fn from(source: Source) -> Pipeline {
    Pipeline { source, paged: Vec::new(), limit: None, rest: Vec::new() }
}

fn then(mut pipeline: Pipeline, stage: Stage) -> Pipeline {
    match stage.is_paged() && pipeline.limit.is_none() && pipeline.rest.is_empty() {
        true => pipeline.paged.push(stage),
        false => pipeline.rest.push(stage),
    }
    pipeline
}

/// If a projection only rearranges the columns of a scan, returns the scan that yields them so.
fn picked(input: &Node, exprs: &[Expr]) -> Option<node::Scan> {
    let Node::Scan(scan @ node::Scan { filter: None, .. }) = input else { return None };
    let column = |expr: &Expr| match expr {
        Expr::Slot(slot, _) => scan.columns.get(*slot).copied(),
        _ => None,
    };
    let columns = exprs.iter().map(column).collect::<Option<_>>()?;
    Some(node::Scan { columns, ..scan.clone() })
}

/// The operators normalize nested values before they compare them, and may fail on a record.
fn is_comparable(ty: SqlType) -> bool {
    !matches!(ty.form(), Form::Array | Form::Record)
}

fn grouping(exprs: Vec<Expr>) -> Option<Keys> {
    exprs.iter().all(|expr| is_comparable(expr.ty())).then(|| Keys::grouping(exprs))
}

fn call(call: &AggregateCall) -> Option<Call> {
    let AggregateCall { function, args, distinct, filter, order, ty: _, fold } = call;
    let (Body::Aggregate(make), None, []) = (&function.body, fold, &order[..]) else { return None };
    Some(Call {
        make: *make,
        is_strict: function.strict,
        args: if *distinct { grouping(args.clone())? } else { Keys::grouping(args.clone()) },
        is_distinct: *distinct,
        filter: filter.clone(),
    })
}

fn pairs(kind: JoinKind, condition: Option<&Expr>, left: usize, right: usize) -> Option<Pairs> {
    let width = match kind {
        JoinKind::Inner | JoinKind::Left => left + right,
        JoinKind::Semi | JoinKind::Anti => left,
        JoinKind::Full => return None,
    };
    Some(Pairs { kind, condition: condition.cloned(), width })
}
