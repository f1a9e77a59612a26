//! Guards the expressions that depend on the order of `xmin` values, or take one for a transaction ID.
//!
//! `xmin` is a hash, so a copy by `xmin > last` would miss rows. A guard fails with 0A000 only when
//! it is evaluated, and lets a comparison pass whose result is the same for every `xmin`. A view can
//! therefore always be created, and its other columns read.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use sql_catalog::function::Function;
use sql_plan::{AggregateCall, Expr, Node, SortKey, SubqueryKind};
use sql_values::error::{SqlError, SqlResult};
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, SqlType, tid};

use super::Functions;
use super::collate::KEY;

/// The smallest and largest values of `xmin`.
const XMIN: RangeInclusive<i64> = 3..=i32::MAX as i64;

/// The default of `vacuum_freeze_min_age`. A monitor compares with such an age to detect wraparound,
/// and the constant age of zero answers it correctly.
const OLD_AGE: i64 = 50_000_000;

/// The range of a guard that refuses every value.
const ALL: RangeInclusive<i64> = i64::MIN..=i64::MAX;

/// The functions that return real transaction IDs.
const ID_SOURCES: [&str; 6] = [
    "pg_current_snapshot",
    "pg_current_xact_id",
    "pg_current_xact_id_if_assigned",
    "txid_current",
    "txid_current_if_assigned",
    "txid_current_snapshot",
];

/// The functions whose first argument must be a real transaction ID.
const ID_READERS: [&str; 4] =
    ["pg_visible_in_snapshot", "pg_xact_status", "txid_status", "txid_visible_in_snapshot"];

/// What a value has of an `xmin`. The later kinds allow fewer comparisons.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Trace {
    Nothing,
    /// `xmin`, possibly cast.
    Version,
    /// `age(xmin)`.
    Age,
    /// A sum, difference, row or array.
    Derived,
}

/// The trace of each slot of a row.
type Row = Vec<Trace>;

struct Tracer {
    guard: &'static Function,
    /// The operators that order or shift values, by the OIDs of their functions.
    operators: BTreeMap<u32, &'static str>,
    /// The OIDs of the functions of `=` and `<>`.
    equalities: BTreeSet<u32>,
    ctes: Vec<Row>,
    work_tables: BTreeMap<usize, Row>,
    /// The rows of the enclosing queries, the nearest last.
    outer: Vec<Row>,
    /// The values of the enclosing [`Expr::WithOperand`] expressions.
    operands: Vec<Trace>,
}

/// Adds guards to a bound statement.
pub(super) fn add_guards(
    root: &mut Node,
    ctes: &mut [Node],
    functions: &'static Functions,
) -> SqlResult<()> {
    let guard = functions.function(tid::ORDER_GUARD_FUNCTION);
    let guard = guard.ok_or_else(|| SqlError::internal("the guard for xmin is not registered"))?;
    let mut operators = BTreeMap::new();
    for name in ["<", "<=", ">", ">=", "+", "-"] {
        operators.extend(functions.operators(name).iter().map(|it| (it.function, name)));
    }
    let equalities = ["=", "<>"].into_iter().flat_map(|name| functions.operators(name));
    let mut tracer = Tracer {
        guard,
        operators,
        equalities: equalities.map(|it| it.function).collect(),
        ctes: Vec::new(),
        work_tables: BTreeMap::new(),
        outer: Vec::new(),
        operands: Vec::new(),
    };
    for cte in ctes {
        let row = tracer.node(cte);
        tracer.ctes.push(row);
    }
    tracer.node(root);
    Ok(())
}

fn at(row: &[Trace], slot: usize) -> Trace {
    row.get(slot).copied().unwrap_or(Trace::Nothing)
}

/// Combines the rows of a set operation.
fn merged(one: &[Trace], other: &[Trace]) -> Row {
    (0..one.len().max(other.len())).map(|slot| at(one, slot).max(at(other, slot))).collect()
}

fn is_age(function: &Function) -> bool {
    function.name == "age" && function.args.iter().map(|it| it.oid()).eq([SqlType::Xid.oid()])
}

fn calls(expr: &Expr, is_wanted: fn(&Function) -> bool) -> bool {
    expr.any(&mut |it| matches!(it, Expr::Call { function, .. } if is_wanted(function)))
}

fn has_transaction_id(expr: &Expr) -> bool {
    calls(expr, |function| ID_SOURCES.contains(&&*function.name))
}

/// Returns the values of `bound` for which `value operator bound` depends on the hash.
fn refused_bounds(value: Trace, operator: &str, bound: &Expr) -> RangeInclusive<i64> {
    let excludes_equal = i64::from(matches!(operator, "<" | ">="));
    match value {
        // As text, '10' comes before '3'.
        Trace::Version if bound.ty().is_text() => 1..=i64::MAX,
        // No row is beyond a large bound, but a copy that starts there expects later rows to be.
        Trace::Version if operator.starts_with('>') => XMIN.start() + excludes_equal..=i64::MAX,
        Trace::Version => XMIN.start() + excludes_equal..=XMIN.end() - 1 + excludes_equal,
        Trace::Age if !calls(bound, is_age) => excludes_equal..=OLD_AGE - 1,
        _ => ALL,
    }
}

impl Tracer {
    /// Makes `expr` fail for the values in a range, and for those that are not numbers.
    fn refuse(&self, expr: &mut Expr, range: RangeInclusive<i64>) {
        self.guard(expr, range, "comparing or sorting rows by the order of xmin");
    }

    fn refuse_as_transaction_id(&self, expr: &mut Expr) {
        self.guard(expr, ALL, "using xmin as a transaction ID");
    }

    /// Guards `other` in a test for equality with a value that has the trace `value`.
    fn equality(&self, value: Trace, other: &mut Expr) {
        match value {
            Trace::Nothing => {}
            // In PostgreSQL this finds the rows of one recent transaction.
            Trace::Age => self.refuse(other, 0..=OLD_AGE - 1),
            _ if has_transaction_id(other) => self.refuse_as_transaction_id(other),
            _ => {}
        }
    }

    fn guard(&self, expr: &mut Expr, range: RangeInclusive<i64>, feature: &str) {
        let ty = expr.ty();
        let value = std::mem::replace(expr, Expr::Const(Datum::Null, ty));
        let limit = |limit: &i64| Expr::Const(Datum::Int8(*limit), SqlType::Int8);
        let feature = Expr::Const(Datum::text(feature), SqlType::Text);
        let args = vec![value, limit(range.start()), limit(range.end()), feature];
        *expr = Expr::Call { function: self.guard.into(), args, ty };
    }

    fn sort_key(&mut self, key: &mut SortKey, row: &[Trace]) {
        if self.expr(&mut key.expr, row) != Trace::Nothing {
            self.refuse(&mut key.expr, ALL);
        }
    }

    fn expr(&mut self, expr: &mut Expr, row: &[Trace]) -> Trace {
        grow_stack(|| self.trace_expr(expr, row))
    }

    fn trace_expr(&mut self, expr: &mut Expr, row: &[Trace]) -> Trace {
        if let Expr::WithOperand(parts) = expr {
            let operand = self.expr(&mut parts.0, row);
            self.operands.push(operand);
            let result = self.expr(&mut parts.1, row);
            self.operands.pop();
            return result;
        }
        let parts: Row = expr.parts_mut().into_iter().map(|part| self.expr(part, row)).collect();
        let any = parts.iter().copied().max().unwrap_or(Trace::Nothing);
        match expr {
            Expr::Slot(slot, _) => at(row, *slot),
            Expr::Outer { level, slot, .. } => {
                self.outer.iter().rev().nth(*level).map_or(Trace::Nothing, |row| at(row, *slot))
            }
            Expr::Operand(_) => self.operands.last().copied().unwrap_or(Trace::Nothing),
            Expr::Subquery { kind, plan, .. } => {
                self.outer.push(row.to_vec());
                let first = at(&self.node(plan), 0);
                self.outer.pop();
                match kind {
                    SubqueryKind::Scalar | SubqueryKind::Shared(_) | SubqueryKind::Array => first,
                    _ => Trace::Nothing,
                }
            }
            // Only the rows of tables store it. Tools that order those of system tables still work.
            Expr::Call { function, args, .. } if function.oid == tid::ROW_VERSION_FUNCTION => {
                match args.first() {
                    Some(Expr::Const(..)) | None => Trace::Nothing,
                    Some(_) => Trace::Version,
                }
            }
            _ if any == Trace::Nothing => any,
            Expr::Call { function, args, .. } => self.call(function, args, &parts),
            Expr::Quantified { input, function, .. } => {
                if self.operators.contains_key(&function.oid) || at(&parts, 0) == Trace::Age {
                    self.refuse(input, ALL);
                }
                Trace::Nothing
            }
            Expr::InList { list, .. } => {
                list.iter_mut().for_each(|item| self.equality(at(&parts, 0), item));
                Trace::Nothing
            }
            Expr::IsDistinct { sides, .. } => {
                self.equality(at(&parts, 0), &mut sides.1);
                self.equality(at(&parts, 1), &mut sides.0);
                Trace::Nothing
            }
            Expr::Extreme { args, .. } => {
                for (arg, _) in args.iter_mut().zip(&parts).filter(|it| *it.1 != Trace::Nothing) {
                    self.refuse(arg, ALL);
                }
                Trace::Nothing
            }
            Expr::Cast { .. } | Expr::Checked { .. } | Expr::Coalesce(..) | Expr::Case { .. } => {
                any
            }
            Expr::Row(..) | Expr::Array(..) => Trace::Derived,
            _ => Trace::Nothing,
        }
    }

    /// Traces a call of which at least one argument has a trace.
    fn call(&self, function: &Function, args: &mut [Expr], traces: &[Trace]) -> Trace {
        match (self.operators.get(&function.oid).copied(), args, traces) {
            (Some("+" | "-"), ..) => return Trace::Derived,
            // A real ID is above every `xmin`, which would pass for a harmless bound.
            (Some(_), [_, bound], [_, Trace::Nothing])
            | (Some(_), [bound, _], [Trace::Nothing, _])
                if has_transaction_id(bound) =>
            {
                self.refuse_as_transaction_id(bound);
            }
            (Some(operator), [_, bound], [value, Trace::Nothing]) => {
                let range = refused_bounds(*value, operator, bound);
                self.refuse(bound, range);
            }
            (Some(operator), [bound, _], [Trace::Nothing, value]) => {
                let reversed = match operator {
                    "<" => ">",
                    "<=" => ">=",
                    ">" => "<",
                    _ => "<=",
                };
                let range = refused_bounds(*value, reversed, bound);
                self.refuse(bound, range);
            }
            (Some(_), [value, _], _) => self.refuse(value, ALL),
            (None, [left, right], [of_left, of_right])
                if self.equalities.contains(&function.oid) =>
            {
                self.equality(*of_left, right);
                self.equality(*of_right, left);
            }
            (None, [id, ..], [Trace::Version | Trace::Derived, ..])
                if ID_READERS.contains(&&*function.name) =>
            {
                self.refuse_as_transaction_id(id);
            }
            _ if is_age(function) => return Trace::Age,
            _ if function.name == KEY => return Trace::Derived,
            // The function of a cast has the name of its result type.
            _ if SqlType::from_typname(&function.name).is_some() => return at(traces, 0),
            _ => {}
        }
        Trace::Nothing
    }

    /// Traces a call of an aggregate or window function.
    fn aggregate(&mut self, call: &mut AggregateCall, row: &[Trace]) -> Trace {
        let args: Row = call.args.iter_mut().map(|arg| self.expr(arg, row)).collect();
        if let Some(filter) = &mut call.filter {
            self.expr(filter, row);
        }
        // DISTINCT sorts only to find equal values.
        for key in call.order.iter_mut().filter(|_| !call.distinct) {
            self.sort_key(key, row);
        }
        match (&*call.function.name, at(&args, 0)) {
            // The greatest age is a measure of wraparound, for which zero is right.
            ("max", Trace::Age) => Trace::Age,
            ("min" | "max", Trace::Version | Trace::Age | Trace::Derived) => {
                self.refuse(&mut call.args[0], ALL);
                Trace::Nothing
            }
            ("any_value" | "first_value" | "last_value" | "nth_value" | "lag" | "lead", it) => it,
            _ => Trace::Nothing,
        }
    }

    /// Traces the input of a window, whose sort by the partition keys only groups equal values.
    fn partitioned(&mut self, input: &mut Node, partition: &[Expr]) -> Row {
        let Node::Sort(sort) = input else { return self.node(input) };
        let row = self.node(&mut sort.input);
        for key in sort.keys.iter_mut().filter(|key| !partition.contains(&key.expr)) {
            self.sort_key(key, &row);
        }
        row
    }

    /// Returns the traces of all slots that a node yields.
    fn node(&mut self, node: &mut Node) -> Row {
        let mut row = grow_stack(|| self.trace_node(node));
        row.resize(node.types().len(), Trace::Nothing);
        row
    }

    /// Returns the rows of a node's inputs, side by side.
    fn inputs(&mut self, node: &mut Node) -> Row {
        let mut row = Row::new();
        for (input, further) in node.inputs_mut() {
            let depth = self.outer.len();
            self.outer.extend((further > 0).then(|| row.clone()));
            row.extend(self.node(input));
            self.outer.truncate(depth);
        }
        row
    }

    fn trace_node(&mut self, node: &mut Node) -> Row {
        match node {
            Node::CteScan(scan) => self.ctes.get(scan.index).cloned().unwrap_or_default(),
            Node::WorkTableScan(scan) => {
                self.work_tables.get(&scan.number).cloned().unwrap_or_default()
            }
            Node::ScopedWith(with) => {
                let row = self.node(&mut with.query);
                self.work_tables.insert(with.number, row);
                self.node(&mut with.body)
            }
            Node::RecursiveUnion(union) => {
                let base = self.node(&mut union.base);
                self.work_tables.insert(union.number, base.clone());
                merged(&base, &self.node(&mut union.step))
            }
            Node::Append(_) | Node::SetOp(_) => {
                let inputs = node.inputs_mut().into_iter();
                inputs.fold(Row::new(), |row, (input, _)| merged(&row, &self.node(input)))
            }
            Node::Values(values) => values.rows.iter_mut().fold(Row::new(), |row, exprs| {
                merged(&row, &exprs.iter_mut().map(|it| self.expr(it, &[])).collect::<Row>())
            }),
            Node::Project(project) => {
                let row = self.node(&mut project.input);
                project.exprs.iter_mut().map(|expr| self.expr(expr, &row)).collect()
            }
            Node::Sort(_) => self.partitioned(node, &[]),
            Node::Aggregate(group) => {
                let row = self.node(&mut group.input);
                let mut out: Row = group.keys.iter_mut().map(|key| self.expr(key, &row)).collect();
                out.extend(group.aggregates.iter_mut().map(|call| self.aggregate(call, &row)));
                out
            }
            Node::Window(window) => {
                let row = self.partitioned(&mut window.input, &window.partition);
                for key in window.order.iter_mut().filter(|it| !window.partition.contains(&it.expr))
                {
                    self.sort_key(key, &row);
                }
                let calls = window.calls.iter_mut().map(|call| self.aggregate(call, &row));
                row.iter().copied().chain(calls).collect()
            }
            Node::Insert(_) | Node::Update(_) | Node::Delete(_) | Node::Merge(_) => {
                self.write(node)
            }
            _ => {
                let row = self.inputs(node);
                for expr in node.exprs_mut() {
                    self.expr(expr, &row);
                }
                row
            }
        }
    }

    /// Traces a write. Most of its expressions read a row of the table, and not the input.
    fn write(&mut self, node: &mut Node) -> Row {
        let input = self.inputs(node);
        let width = node.types().len();
        let mut traces: Row = node.exprs_mut().into_iter().map(|it| self.expr(it, &[])).collect();
        if let Node::Merge(merge) = node {
            for condition in merge.clauses.iter_mut().filter_map(|it| it.condition.as_mut()) {
                self.expr(condition, &input);
            }
        }
        // RETURNING comes last.
        traces.split_off(traces.len().saturating_sub(width))
    }
}
