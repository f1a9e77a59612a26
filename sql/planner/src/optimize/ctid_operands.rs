//! Translates the values that a statement compares with `ctid`: an alias becomes the address that it
//! stands for, and the bound of a range is placed among the rows (`tid::range_bound`).
//!
//! This defines what such comparisons mean, so it runs before any rule that moves conditions.

use sql_plan::{Expr, Node, Plan, SubqueryKind, node};
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, Form, SqlType, tid};

use super::facts::{Comparison, Facts};

/// What a table's addresses are made of.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyKind {
    /// One `smallint` or `integer`.
    Integer,
    /// One `bigint`, whose addresses include those of aliases.
    Bigint,
    Other,
}

impl KeyKind {
    /// Returns the kind of key, if the expression is the system column `ctid`.
    pub(super) fn of(expr: &Expr) -> Option<KeyKind> {
        let Expr::Call { function, args, .. } = expr else { return None };
        (function.oid == tid::OF_KEY_FUNCTION).then(|| match args.as_slice() {
            [only] if matches!(only.ty().form(), Form::Int2 | Form::Int4) => KeyKind::Integer,
            [only] if only.ty().form() == Form::Int8 => KeyKind::Bigint,
            _ => KeyKind::Other,
        })
    }
}

/// Returns the kind of key, if a node's slot is a `ctid` that its inputs have passed on.
fn kind_of_output(node: &Node, slot: usize, ctes: &[Row]) -> Option<KeyKind> {
    grow_stack(|| match node {
        Node::Project(node::Project { exprs, .. }) => {
            kind_of(exprs.get(slot)?, &|slot| kind_of_input(node, slot, ctes))
        }
        Node::Aggregate(node::Aggregate { keys, .. }) => {
            kind_of(keys.get(slot)?, &|slot| kind_of_input(node, slot, ctes))
        }
        Node::CteScan(scan) => *ctes.get(scan.index)?.get(slot)?,
        Node::Append(append) => {
            let kinds = append.inputs.iter().map(|input| kind_of_output(input, slot, ctes));
            // The bounds for `bigint` keys cover the addresses of every kind.
            let common = |a: KeyKind, b: KeyKind| if a == b { a } else { KeyKind::Bigint };
            kinds.collect::<Option<Vec<_>>>()?.into_iter().reduce(common)
        }
        Node::SetOp(operation) => kind_of_output(&operation.left, slot, ctes),
        Node::Filter(_)
        | Node::Sort(_)
        | Node::Limit(_)
        | Node::Distinct(_)
        | Node::Window(_)
        | Node::LockRows(_)
        | Node::LockSources(_)
        | Node::Join(_)
        | Node::Apply(_) => kind_of_input(node, slot, ctes),
        _ => None,
    })
}

/// The same for a slot of the row that the node's expressions read.
fn kind_of_input(node: &Node, mut slot: usize, ctes: &[Row]) -> Option<KeyKind> {
    let mut inputs = Vec::new();
    node.inputs(&mut |input, _| inputs.push(input));
    for input in inputs {
        match slot.checked_sub(input.types().len()) {
            None => return kind_of_output(input, slot, ctes),
            Some(later) => slot = later,
        }
    }
    None
}

fn kind_of(expr: &Expr, of_slot: &dyn Fn(usize) -> Option<KeyKind>) -> Option<KeyKind> {
    match expr {
        Expr::Slot(slot, SqlType::Tid) => of_slot(*slot),
        expr => KeyKind::of(expr),
    }
}

/// Marks the result columns that show a `ctid` through a view, which no table stores.
fn mark_results(plan: &mut Plan, ctes: &[Row]) {
    for (slot, column) in plan.columns.iter_mut().enumerate() {
        if column.ty == SqlType::Tid && kind_of_output(&plan.root, slot, ctes).is_some() {
            column.source = None;
        }
    }
}

/// For each slot of a row, the kind of key if it holds a `ctid`.
type Row = Vec<Option<KeyKind>>;

/// Rewrites the expressions of a plan and of its subqueries.
pub(super) fn translate(plan: &mut Plan, facts: &Facts<'_>) {
    plan.rereads_ctid = plan.ctes.iter().chain([&plan.root]).map(count_uses).sum::<usize>() > 1;
    let mut ctes: Vec<Row> = Vec::new();
    for cte in &mut plan.ctes {
        translate_within(cte, &[], &ctes, facts);
        let kinds = kinds_of(cte, &ctes);
        ctes.push(kinds);
    }
    translate_within(&mut plan.root, &[], &ctes, facts);
    mark_results(plan, &ctes);
}

/// Counts the references to the system column `ctid`.
fn count_uses(node: &Node) -> usize {
    let mut count = 0;
    node.exprs(&mut |expr| {
        expr.look(&mut |part, _| count += usize::from(KeyKind::of(part).is_some()));
    });
    node.inputs(&mut |input, _| count += grow_stack(|| count_uses(input)));
    count
}

/// Describes the rows of a node. `ctes` describes those of the statement's WITH queries.
fn kinds_of(node: &Node, ctes: &[Row]) -> Row {
    let types = node.types().into_iter().enumerate();
    let slots = types.map(|(slot, ty)| (ty == SqlType::Tid).then_some(slot));
    slots.map(|slot| kind_of_output(node, slot?, ctes)).collect()
}

/// `outer` has the rows of the enclosing queries, the nearest last.
fn translate_within(node: &mut Node, outer: &[Row], ctes: &[Row], facts: &Facts<'_>) {
    let mut reads_addresses = false;
    node.exprs(&mut |expr| reads_addresses |= expr.any(&mut |part| part.ty() == SqlType::Tid));
    let mut rows = Vec::new();
    if reads_addresses || matches!(node, Node::Apply(_)) {
        let mut row = Row::new();
        node.inputs(&mut |input, _| row.extend(kinds_of(input, ctes)));
        rows = [outer, &[row]].concat();
    }
    if reads_addresses {
        let translator = Translator { rows: &rows, ctes, facts };
        node.exprs_mut().into_iter().for_each(|expr| translator.visit(expr));
    }
    for (input, further) in node.inputs_mut() {
        grow_stack(|| {
            translate_within(input, if further > 0 { &rows } else { outer }, ctes, facts)
        });
    }
}

/// Calls one of the functions that `tid` lists.
pub(super) fn call(oid: u32, args: Vec<Expr>, ty: SqlType, facts: &Facts<'_>) -> Option<Expr> {
    Some(Expr::Call { function: facts.functions.function(oid)?.into(), args, ty })
}

pub(super) fn flag(value: bool) -> Expr {
    Expr::Const(Datum::Bool(value), SqlType::Bool)
}

fn is_column(expr: &Expr) -> bool {
    matches!(expr, Expr::Slot(..) | Expr::Outer { .. })
}

struct Translator<'a> {
    /// The rows of the enclosing queries, and then the row that the expressions read.
    rows: &'a [Row],
    ctes: &'a [Row],
    facts: &'a Facts<'a>,
}

impl Translator<'_> {
    fn kind(&self, expr: &Expr) -> Option<KeyKind> {
        let of_slot = |level: usize, slot: usize| *self.rows.iter().rev().nth(level)?.get(slot)?;
        match expr {
            Expr::Outer { level, slot, .. } => of_slot(level + 1, *slot),
            expr => kind_of(expr, &|slot| of_slot(0, slot)),
        }
    }

    fn visit(&self, expr: &mut Expr) {
        if let Expr::Subquery { plan, .. } = expr {
            grow_stack(|| translate_within(plan, self.rows, self.ctes, self.facts));
        }
        if let Expr::And(parts) = expr {
            self.end_ranges(parts);
        }
        for part in expr.parts_mut() {
            grow_stack(|| self.visit(part));
        }
        match expr {
            Expr::Call { function, args, .. } => {
                let comparison = self.facts.comparison(function);
                if let [one, other] = args.as_mut_slice()
                    && comparison.or_else(|| self.facts.negated_comparison(function)).is_some()
                {
                    self.compare(one, other, comparison.is_some_and(|it| it != Comparison::Equal));
                }
            }
            Expr::IsDistinct { sides, .. } => self.compare(&mut sides.0, &mut sides.1, false),
            Expr::InList { input, list, .. } => {
                list.iter_mut().for_each(|value| self.resolve(input, value));
            }
            Expr::Quantified { input, array, function, .. } => {
                self.resolve(input, array);
                if self.facts.comparison(function).is_some_and(|it| it != Comparison::Equal) {
                    let ty = array.ty();
                    self.place(input, array, tid::RANGE_BOUNDS_FUNCTION, ty);
                }
            }
            Expr::Subquery { kind: SubqueryKind::In { input, .. }, plan, .. } => {
                if let Some(kind) = self.kind(input) {
                    self.resolve_column(plan, kind != KeyKind::Bigint);
                } else if let Some(kind) = kind_of_output(plan, 0, self.ctes) {
                    self.resolve_value(input, kind != KeyKind::Bigint);
                }
            }
            _ => {}
        }
    }

    /// Applies `tid::range_end` to `ctid >= lower AND ctid <= upper`.
    fn end_ranges(&self, parts: &mut [Expr]) {
        let compares = |function: &sql_catalog::function::Function, how| {
            self.facts.comparison(function) == Some(how)
        };
        for at in 1..parts.len() {
            if let [
                Expr::Call { function: from, args: lower, .. },
                Expr::Call { function: to, args: upper, .. },
            ] = &mut parts[at - 1..=at]
                && compares(from, Comparison::GreaterEqual)
                && compares(to, Comparison::LessEqual)
                && self.kind(&lower[0]).is_some_and(|kind| kind != KeyKind::Other)
                && lower[0] == upper[0]
                && super::constraint::is_repeatable(&lower[1])
            {
                let args = vec![lower[1].clone(), upper[1].clone()];
                if let Some(end) = call(tid::RANGE_END_FUNCTION, args, SqlType::Tid, self.facts) {
                    // A NULL lower bound leaves the upper one in force.
                    upper[1] = Expr::Coalesce(vec![end, upper[1].clone()], SqlType::Tid);
                }
            }
        }
    }

    fn compare(&self, one: &mut Expr, other: &mut Expr, is_range: bool) {
        let is_reversed =
            self.kind(one).is_none() && (self.kind(other).is_some() || !is_column(one));
        let (address, value) = if is_reversed { (other, one) } else { (one, other) };
        if self.kind(value).is_some() {
            return;
        }
        self.resolve(address, value);
        if is_range {
            self.place(address, value, tid::RANGE_BOUND_FUNCTION, SqlType::Tid);
        }
    }

    /// Places a bound of `address`, or an array of them, among the rows.
    fn place(&self, address: &Expr, value: &mut Expr, function: u32, ty: SqlType) {
        if let Some(kind) = self.kind(address) {
            let args = vec![value.clone(), flag(kind != KeyKind::Other)];
            if let Some(bound) = call(function, args, ty, self.facts) {
                *value = bound;
            }
        }
    }

    /// Resolves the aliases in a value or an array that is compared with `address`.
    fn resolve(&self, address: &Expr, value: &mut Expr) {
        match self.kind(address) {
            Some(kind) => self.resolve_value(value, kind != KeyKind::Bigint),
            // A `ctid` can also arrive through a table, a WITH query or an aggregate.
            None if address.ty() == SqlType::Tid && !is_column(value) => {
                self.resolve_value(value, false);
            }
            None => {}
        }
    }

    fn resolve_value(&self, value: &mut Expr, must_be_known: bool) {
        let oid = match value {
            Expr::Const(constant @ (Datum::Packed(..) | Datum::Null), _)
                if !tid::aliases::is_alias(constant) =>
            {
                return;
            }
            // Other rules look for the subquery itself.
            Expr::Subquery { kind: SubqueryKind::Scalar | SubqueryKind::Array, plan, .. }
                if plan.types() == [SqlType::Tid] =>
            {
                return self.resolve_column(plan, must_be_known);
            }
            _ if self.kind(value).is_some() => return,
            _ if value.ty().element().is_some() => tid::RESOLVE_ALL_FUNCTION,
            _ => tid::RESOLVE_FUNCTION,
        };
        let args = vec![value.clone(), flag(must_be_known)];
        if let Some(resolved) = call(oid, args, value.ty(), self.facts) {
            *value = resolved;
        }
    }

    fn resolve_column(&self, plan: &mut Node, must_be_known: bool) {
        let args = vec![Expr::Slot(0, SqlType::Tid), flag(must_be_known)];
        if kind_of_output(plan, 0, self.ctes).is_none()
            && let Some(resolved) = call(tid::RESOLVE_FUNCTION, args, SqlType::Tid, self.facts)
        {
            let input = Box::new(super::take(plan));
            *plan = Node::Project(node::Project { input, exprs: vec![resolved] });
        }
    }
}
