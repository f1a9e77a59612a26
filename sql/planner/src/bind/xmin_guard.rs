//! Refuses the uses of `xmin` that need it to rise or to be a transaction ID.
//!
//! `xmin` is a hash, so a copy by `xmin > last` would miss rows. Its type has no order, so such a use
//! first converts it. The type alone cannot decide, because tools convert the `xid` columns of system
//! tables, and views give clients the text of `xmin`. This module follows the value instead:
//!
//! - XMIN-1. Nothing orders a value that is made from an `xmin`, or reads a number from it except for
//!   an equality. A guard fails with 0A000 when it is evaluated, so a stored view with such a column
//!   keeps its other columns.
//! - XMIN-2. An `xmin` leaves a statement only as an `xid`, or to the client. Each `xid` in a table, a
//!   parameter or the result of a user's function therefore counts as one.

use std::collections::BTreeMap;

use sql_catalog::function::{Body, Function, Volatility};
use sql_plan::node::MergeAction;
use sql_plan::{AggregateCall, Expr, Node};
use sql_values::error::{SqlError, SqlResult};
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, SqlType, tid};

use super::Functions;

const TO_NUMBER: &str = "converting xmin to a number";
const ORDER: &str = "comparing or sorting rows by the order of xmin";
const AS_ID: &str = "using xmin as a transaction ID";

/// What a value has to do with an `xmin`.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Mark {
    #[default]
    None,
    /// It is an `xid` that may be one, or has such elements or fields.
    Intact,
    /// It is made from one in another way.
    Converted,
}

/// The mark of each slot of a row.
type Row = Vec<Mark>;

/// True for `xid`, and for the types that have it within them.
pub(super) fn holds_xid(ty: SqlType) -> bool {
    ty.holds(SqlType::Xid.oid())
}

impl Mark {
    /// Marks a value that enters the statement (XMIN-2).
    fn of_input(ty: SqlType) -> Mark {
        if holds_xid(ty) { Mark::Intact } else { Mark::None }
    }

    fn at(row: &[Mark], slot: usize) -> Mark {
        row.get(slot).copied().unwrap_or_default()
    }

    /// Marks a value that is computed from values with this mark.
    fn of_result(self, ty: SqlType) -> Mark {
        let is_row = ty.element().unwrap_or(ty) == SqlType::Record;
        match self {
            _ if matches!(ty, SqlType::Bool | SqlType::Void) => Mark::None,
            Mark::Intact if !holds_xid(ty) && !is_row => Mark::Converted,
            mark => mark,
        }
    }

    /// True if no later statement could tell the value's origin from its type (XMIN-2).
    fn is_lost_in(self, ty: SqlType) -> bool {
        self > Mark::of_input(ty)
    }
}

struct Guards {
    functions: &'static Functions,
    guard: &'static Function,
    /// True once the system column itself has been seen.
    has_system_column: bool,
    ctes: Vec<Row>,
    work_tables: BTreeMap<usize, Row>,
    /// The rows of the enclosing queries, the nearest last.
    outer: Vec<Row>,
    /// The marks of the enclosing [`Expr::WithOperand`] expressions.
    operands: Row,
    /// True if the statement writes a value against XMIN-2.
    writes_xmin: bool,
}

/// Adds guards to a bound statement, and returns whether only a client may get its result.
pub(super) fn add(
    root: &mut Node,
    ctes: &mut [Node],
    functions: &'static Functions,
) -> SqlResult<bool> {
    let guard = functions.function(tid::XMIN_GUARD_FUNCTION);
    let guard = guard.ok_or_else(|| SqlError::internal("the guard for xmin is not registered"))?;
    let mut guards = Guards {
        functions,
        guard,
        has_system_column: false,
        ctes: Vec::new(),
        work_tables: BTreeMap::new(),
        outer: Vec::new(),
        operands: Row::new(),
        writes_xmin: false,
    };
    for cte in ctes {
        let row = guards.node(cte, &[]);
        guards.ctes.push(row);
    }
    let row = guards.node(root, &[]);
    if guards.writes_xmin {
        return Err(tid::xmin_refused(tid::KEEPING_XMIN));
    }
    Ok(is_lost(&row, root))
}

fn is_lost(row: &[Mark], node: &Node) -> bool {
    row.iter().zip(node.types()).any(|(mark, ty)| mark.is_lost_in(ty))
}

fn is_users(function: &Function) -> bool {
    matches!(function.body, Body::UserFunction(_) | Body::UserAggregate(_))
}

/// True if a function may store its arguments. A notification only reaches clients.
fn keeps_arguments(function: &Function) -> bool {
    is_users(function)
        || function.volatility == Volatility::Volatile && function.name != "pg_notify"
}

fn is_number(ty: SqlType) -> bool {
    let ty = ty.element().unwrap_or(ty);
    ty.category() == 'N' || ty == SqlType::Xid8
}

/// Returns whether an expression changes only the type of its operand, or reads a number from it.
fn is_conversion(expr: &Expr) -> bool {
    match expr {
        Expr::Cast { .. } | Expr::Checked { .. } => true,
        // The function of a cast has the name of its result type.
        Expr::Call { function, .. } => {
            function.name == "to_number" || SqlType::from_typname(&function.name).is_some()
        }
        _ => false,
    }
}

fn has_transaction_id(expr: &Expr) -> bool {
    let is_source =
        |name: &str| ["txid_current", "pg_current_xact_id"].iter().any(|it| name.starts_with(it));
    expr.any(&mut |it| matches!(it, Expr::Call { function, .. } if is_source(&function.name)))
}

impl Guards {
    fn refuse(&self, expr: &mut Expr, feature: &str) {
        let ty = expr.ty();
        let value = std::mem::replace(expr, Expr::Const(Datum::Null, ty));
        let args = vec![value, Expr::Const(Datum::text(feature), SqlType::Text)];
        *expr = Expr::Call { function: self.guard.into(), args, ty };
    }

    /// Returns whether an expression applies one of these operators.
    fn applies(&self, expr: &Expr, names: &[&str]) -> bool {
        let oid = match expr {
            Expr::Call { function, .. } => function.oid,
            Expr::Quantified { function, .. }
            | Expr::InList { equals: function, .. }
            | Expr::IsDistinct { equals: function, .. }
            | Expr::Extreme { beats: function, .. } => function.oid,
            _ => return false,
        };
        names.iter().flat_map(|name| self.functions.operators(name)).any(|it| it.function == oid)
    }

    /// Adds the guards, and returns the value's mark. One that is only tested for equality may be a
    /// number.
    fn expr(&mut self, expr: &mut Expr, row: &[Mark], is_equated: bool) -> Mark {
        if let Expr::WithOperand(parts) = expr {
            let operand = grow_stack(|| self.expr(&mut parts.0, row, false));
            self.operands.push(operand);
            let mark = grow_stack(|| self.expr(&mut parts.1, row, is_equated));
            self.operands.pop();
            return mark;
        }
        let is_equality = self.applies(expr, &["=", "<>"]);
        let converts = is_conversion(expr);
        let mut mark = Mark::None;
        let mut is_lost = false;
        for part in expr.parts_mut() {
            let own = grow_stack(|| self.expr(part, row, is_equality || is_equated && converts));
            (mark, is_lost) = (mark.max(own), is_lost || own.is_lost_in(part.ty()));
        }
        let ty = expr.ty();
        match expr {
            Expr::Slot(slot, _) => return Mark::at(row, *slot),
            Expr::Outer { level, slot, .. } => {
                let row = self.outer.iter().rev().nth(*level);
                return row.map_or(Mark::None, |row| Mark::at(row, *slot));
            }
            Expr::Operand(_) => return self.operands.last().copied().unwrap_or_default(),
            Expr::Param(..) => return Mark::of_input(ty),
            // Tools order the `xmin` of system tables, which stays possible.
            Expr::Call { function, args, .. } if function.oid == tid::ROW_VERSION_FUNCTION => {
                let is_stored = !matches!(args.first(), Some(Expr::Const(_, SqlType::Oid)));
                self.has_system_column |= is_stored;
                return if is_stored { Mark::Intact } else { Mark::None };
            }
            // A `ctid` has its own guards.
            Expr::Call { function, .. } if function.oid == tid::OF_ROW_FUNCTION => {
                return Mark::None;
            }
            Expr::Call { function, .. } if is_lost && keeps_arguments(function) => {
                self.refuse(expr, tid::KEEPING_XMIN);
                return Mark::None;
            }
            Expr::Call { function, .. } if is_users(function) => return Mark::of_input(ty),
            // The other fields of a row have nothing to do with its `xid`.
            Expr::Field(..) if mark == Mark::Intact && ty != SqlType::Record => {
                return Mark::of_input(ty);
            }
            Expr::Subquery { plan, .. } => {
                self.outer.push(row.to_vec());
                mark = mark.max(Mark::at(&self.node(plan, &[]), 0));
                self.outer.pop();
            }
            _ => {}
        }
        let feature = match &*expr {
            _ if mark == Mark::None => return Mark::None,
            // Monitors keep other transaction IDs in tables, and ask for their age.
            Expr::Call { function, .. }
                if matches!(&*function.name, "age" | "mxid_age") && is_number(ty) =>
            {
                if !self.has_system_column {
                    return Mark::None;
                }
                TO_NUMBER
            }
            _ if converts && is_number(ty) && !is_equated => TO_NUMBER,
            _ if is_equality && has_transaction_id(expr) => AS_ID,
            _ if self.applies(expr, &["<", "<=", ">", ">="]) => ORDER,
            // A length or a position says nothing about the order.
            Expr::Call { .. } if is_number(ty) && !converts => return Mark::None,
            _ => return mark.of_result(ty),
        };
        self.refuse(expr, feature);
        Mark::None
    }

    /// Returns the mark of a call of an aggregate or a window function.
    fn call(&mut self, call: &mut AggregateCall, row: &[Mark]) -> Mark {
        let marks = call.args.iter_mut().map(|arg| self.expr(arg, row, false));
        match marks.max().unwrap_or_default() {
            _ if call.function.name == "count" => Mark::None,
            mark => mark.of_result(call.ty),
        }
    }

    /// Notes whether a write stores a value against XMIN-2. Its expressions read `row`.
    fn check_write(&mut self, node: &mut Node, input: &[Mark], row: &[Mark]) {
        let mut stored: Vec<&mut Expr> = Vec::new();
        match node {
            Node::Insert(insert) => {
                self.writes_xmin |= is_lost(input, &insert.input);
                let updates = insert.on_conflict.iter_mut().flat_map(|it| &mut it.update);
                stored.extend(updates.flatten().map(|(_, value)| value));
            }
            Node::Update(update) => {
                stored.extend(update.assignments.iter_mut().map(|it| &mut it.1))
            }
            Node::Merge(merge) => {
                for clause in &mut merge.clauses {
                    match &mut clause.action {
                        MergeAction::Update(set) => {
                            stored.extend(set.iter_mut().map(|it| &mut it.1))
                        }
                        MergeAction::Insert(values) => stored.extend(values),
                        MergeAction::Delete | MergeAction::Nothing => {}
                    }
                }
            }
            _ => {}
        }
        for value in stored {
            let mark = self.expr(value, row, false);
            self.writes_xmin |= mark.is_lost_in(value.ty());
        }
    }

    /// Adds the guards to a node and its inputs, and describes its rows. A sort by the keys `grouped`
    /// only brings equal values together.
    fn node(&mut self, node: &mut Node, grouped: &[Expr]) -> Row {
        if let Node::ScopedWith(with) = node {
            let row = grow_stack(|| self.node(&mut with.query, &[]));
            self.work_tables.insert(with.number, row);
            return grow_stack(|| self.node(&mut with.body, &[]));
        }
        let partition = if let Node::Window(it) = node { it.partition.clone() } else { Vec::new() };
        let (mut inputs, recursion): (Vec<Row>, _) =
            (Vec::new(), if let Node::RecursiveUnion(it) = node { Some(it.number) } else { None });
        for (input, further) in node.inputs_mut() {
            let depth = self.outer.len();
            self.outer.extend((further > 0).then(|| inputs.concat()));
            inputs.push(grow_stack(|| self.node(input, &partition)));
            self.outer.truncate(depth);
            self.work_tables.extend(recursion.map(|number| (number, inputs[0].clone())));
        }
        let types = node.types();
        let input = inputs.concat();
        let row: Row = match node {
            // Its expressions read a row of the table, and then that of `excluded`.
            Node::Insert(insert) => {
                let own = insert.table.columns.iter().map(|column| Mark::of_input(column.ty));
                own.clone().chain(own).collect()
            }
            _ => input.clone(),
        };
        let mut marks: Row =
            node.exprs_mut().into_iter().map(|it| self.expr(it, &row, false)).collect();
        self.check_write(node, &input, &row);
        let mut ordered: Vec<&mut Expr> = Vec::new();
        let mut result = match node {
            Node::Scan(_) => types.iter().copied().map(Mark::of_input).collect(),
            Node::TableFunction(functions) => {
                let mark = marks.into_iter().max().unwrap_or_default();
                let is_kept = functions.calls.iter().any(|call| keeps_arguments(&call.function));
                self.writes_xmin |= is_kept && mark == Mark::Converted;
                let result = |ty: &SqlType| match mark {
                    _ if is_kept => Mark::of_input(*ty),
                    mark => mark.of_result(*ty),
                };
                types[..types.len() - usize::from(functions.ordinality)]
                    .iter()
                    .map(result)
                    .collect()
            }
            Node::CteScan(scan) => self.ctes.get(scan.index).cloned().unwrap_or_default(),
            Node::Append(_) | Node::SetOp(_) | Node::RecursiveUnion(_) => {
                let mark = |slot| inputs.iter().map(|row| Mark::at(row, slot)).max();
                (0..types.len()).map(|slot| mark(slot).unwrap_or_default()).collect()
            }
            Node::WorkTableScan(scan) => {
                self.work_tables.get(&scan.number).cloned().unwrap_or_default()
            }
            Node::Project(_) => marks,
            Node::Values(_) => {
                let mark = |slot| marks.iter().skip(slot).step_by(types.len()).copied().max();
                (0..types.len()).map(|slot| mark(slot).unwrap_or_default()).collect()
            }
            // RETURNING comes last.
            Node::Insert(_) | Node::Update(_) | Node::Delete(_) | Node::Merge(_) => {
                marks.split_off(marks.len().saturating_sub(types.len()))
            }
            Node::Aggregate(group) => {
                let mut result: Row =
                    group.keys.iter_mut().map(|key| self.expr(key, &row, false)).collect();
                result.extend(group.aggregates.iter_mut().map(|call| self.call(call, &row)));
                for call in &mut group.aggregates {
                    let is_extreme = matches!(&*call.function.name, "min" | "max");
                    ordered.extend(call.args.iter_mut().filter(|_| is_extreme));
                    let keys = call.order.iter_mut().filter(|_| !call.distinct);
                    ordered.extend(keys.map(|key| &mut key.expr));
                }
                result
            }
            Node::Window(window) => {
                let calls = window.calls.iter_mut().map(|call| self.call(call, &row));
                row.iter().copied().chain(calls).collect()
            }
            Node::Sort(sort) => {
                let keys = sort.keys.iter_mut().map(|key| &mut key.expr);
                ordered.extend(keys.filter(|key| !grouped.contains(key)));
                row.clone()
            }
            _ => row.clone(),
        };
        for expr in ordered {
            if self.expr(expr, &row, false) != Mark::None {
                self.refuse(expr, ORDER);
            }
        }
        result.resize(types.len(), Mark::None);
        result
    }
}
