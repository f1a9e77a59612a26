//! Matches expression and partial indexes. Their expressions and predicates are stored as hidden
//! columns, so replacing an expression with its column lets the index filter or order the scan.

use std::cell::LazyCell;
use std::sync::Arc;

use sql_catalog::descriptor::{ColumnId, TableDescriptor};
use sql_plan::{Expr, JoinKind, Node, Plan, node};
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, SqlType};

use super::disjunction::factored;
use super::facts::{Facts, conjunction, conjuncts};
use super::question::Question;
use crate::bind;

/// The use of a hidden column.
#[derive(Clone, Copy, PartialEq)]
enum Purpose {
    /// To find rows.
    Search,
    /// To output values. An expression with a user's function or text search object is still
    /// evaluated, since these may have changed after the column was computed.
    Show,
    /// To restore such expressions, which [`Purpose::Search`] replaced.
    Restore,
}

/// Returns the slots of a scan's hidden columns, with their expressions over its other slots.
fn computed(
    table: &Arc<TableDescriptor>,
    columns: &[ColumnId],
    purpose: Purpose,
    facts: &Facts<'_>,
) -> Vec<(usize, Expr)> {
    let mut found = Vec::new();
    for (slot, id) in columns.iter().enumerate() {
        let column = table.position(*id).map(|at| &table.columns[at]);
        // The column is incomplete until its index has been built, or rebuilt (KEY-ORDER-2).
        let mut current = table.indexes.iter().filter(|index| !index.is_outdated());
        let is_due = !current.any(|index| index.key.iter().any(|(key, _)| key == id));
        if is_due || !column.is_some_and(|column| column.hidden && column.generated.is_some()) {
            continue;
        }
        let environment = facts.environment();
        let bind = || bind::indexed(table, *id, &environment);
        let bound = facts.indexed.borrow_mut().entry((table.id, *id)).or_insert_with(bind).clone();
        let Some((mut expr, is_users)) = bound else { continue };
        if purpose == if is_users { Purpose::Show } else { Purpose::Restore } {
            continue;
        }
        // Drop redundant collation labels, as `simplify` did for the query.
        expr.change(0, &mut |part, _| {
            while let Expr::Checked { input, rule: None, ty: ty @ SqlType::Collated(_) } = part
                && input.ty().orders_like(*ty)
            {
                *part = (**input).clone();
            }
            true
        });
        let mut is_whole = true;
        expr.map_slots(&mut |at, ty| {
            let slot = columns.iter().position(|id| table.position(*id) == Some(at));
            is_whole &= slot.is_some();
            Expr::Slot(slot.unwrap_or_default(), ty)
        });
        if is_whole {
            found.push((slot, expr));
        }
    }
    found
}

fn is_same(known: &Expr, part: &Expr) -> bool {
    known == part
        || std::mem::discriminant(known) == std::mem::discriminant(part)
            && known.ty() == part.ty()
            && known.size() == part.size()
            && bind::with_implicit_casts(known) == bind::with_implicit_casts(part)
}

fn read(expr: &mut Expr, known: &[(usize, Expr)]) {
    expr.change(0, &mut |part, depth| {
        let column = known.iter().find(|(_, known)| depth == 0 && is_same(known, part));
        if let Some((slot, known)) = column {
            *part = Expr::Slot(*slot, known.ty());
        }
        column.is_none()
    });
}

/// Returns a test of whether the hidden column in a slot has its expression's value in every row that
/// passes `filter`. A partial index leaves its columns NULL where its predicate does not hold.
fn filled_under(
    table: &Arc<TableDescriptor>,
    columns: &[ColumnId],
    filter: Option<&Expr>,
    facts: &Facts<'_>,
) -> impl Fn(usize) -> bool {
    // This tries the predicates of all partial indexes, so it must not repeat for each of them.
    let holding = LazyCell::new(move || {
        implied(table, columns, &filter.cloned().map(conjuncts).unwrap_or_default(), facts)
    });
    move |slot| {
        let index = table.partial_index_of(columns[slot]);
        let Some((predicate, _)) = index.and_then(|index| index.key.last()) else { return true };
        holding.iter().any(|held| matches!(held, Expr::Slot(at, _) if columns[*at] == *predicate))
    }
}

/// Replaces indexed expressions with their hidden columns, in scan filters and in the projections
/// and aggregates above.
pub(crate) fn read_columns(node: Node, facts: &Facts<'_>) -> Node {
    let mut node = super::over_inputs(node, &mut |input| read_columns(input, facts));
    match &mut node {
        Node::Scan(node::Scan { table, columns, filter: Some(filter), .. }) => {
            let known = computed(table, columns, Purpose::Search, facts);
            let (partial, total): (Vec<_>, Vec<_>) = known
                .into_iter()
                .partition(|(slot, _)| table.partial_index_of(columns[*slot]).is_some());
            read(filter, &total);
            for one in partial {
                let mut rewritten = filter.clone();
                read(&mut rewritten, std::slice::from_ref(&one));
                if rewritten != *filter
                    && filled_under(table, columns, Some(&rewritten), facts)(one.0)
                {
                    *filter = rewritten;
                }
            }
        }
        Node::Project(node::Project { input, exprs }) => {
            let known = exposed(input, facts);
            if !known.is_empty() {
                exprs.iter_mut().for_each(|expr| read(expr, &known));
            }
        }
        Node::Aggregate(node::Aggregate { input, keys, aggregates, .. }) => {
            let known = exposed(input, facts);
            let extremes =
                aggregates.iter_mut().filter(|call| matches!(&*call.function.name, "min" | "max"));
            let exprs = extremes.flat_map(|call| &mut call.args).chain(keys);
            exprs.for_each(|expr| read(expr, &known));
        }
        _ => {}
    }
    node
}

/// Like [`shown`], and appends the hidden columns to the projections of views in between.
fn exposed(node: &mut Node, facts: &Facts<'_>) -> Vec<(usize, Expr)> {
    let Node::Project(node::Project { input, exprs }) = node else { return shown(node, facts) };
    let mut known = grow_stack(|| exposed(input, facts));
    known.retain_mut(|(slot, expr)| {
        let find = |slot, ty| exprs.iter().position(|it| *it == Expr::Slot(slot, ty));
        let mut is_whole = true;
        expr.map_slots(&mut |below, ty| {
            is_whole &= find(below, ty).is_some();
            Expr::Slot(find(below, ty).unwrap_or_default(), ty)
        });
        let at = find(*slot, expr.ty()).unwrap_or(exprs.len());
        if is_whole && at == exprs.len() {
            exprs.push(Expr::Slot(*slot, expr.ty()));
        }
        *slot = at;
        is_whole
    });
    known
}

/// Returns the hidden columns that can stand for their expressions above a scan, or above joins
/// that do not pad them with NULL.
fn shown(node: &Node, facts: &Facts<'_>) -> Vec<(usize, Expr)> {
    grow_stack(|| match node {
        Node::Scan(node::Scan { table, columns, filter, .. }) => {
            let mut known = computed(table, columns, Purpose::Show, facts);
            let is_filled = filled_under(table, columns, filter.as_ref(), facts);
            known.retain(|(slot, _)| is_filled(*slot));
            known
        }
        Node::Join(join) if join.kind != JoinKind::Full => {
            let mut known = shown(&join.left, facts);
            if join.kind == JoinKind::Inner {
                for (slot, mut expr) in shown(&join.right, facts) {
                    let width = join.left.types().len();
                    expr.shift(width);
                    known.push((slot + width, expr));
                }
            }
            known
        }
        _ => Vec::new(),
    })
}

/// Makes scan filters evaluate expressions whose results may have changed, unless the scan uses the
/// index that stores those results.
pub(crate) fn restore_calls(node: &mut Node, facts: &Facts<'_>) {
    for (input, _) in node.inputs_mut() {
        grow_stack(|| restore_calls(input, facts));
    }
    let Node::Scan(node::Scan { table, index, columns, filter: Some(filter), .. }) = node else {
        return;
    };
    let is_unused = |slot: &usize| {
        table.index_computing(columns[*slot]).is_some_and(|storing| storing.id != *index)
    };
    if !filter.slots().iter().any(is_unused) {
        return;
    }
    let mut calls = computed(table, columns, Purpose::Restore, facts);
    calls.retain(|(slot, _)| is_unused(slot));
    filter.map_slots(&mut |slot, ty| match calls.iter().find(|(own, _)| *own == slot) {
        Some((_, call)) => call.clone(),
        None => Expr::Slot(slot, ty),
    });
}

/// Asks whether parameters complete an indexed expression, as in `document ->> $1`.
pub(super) fn ask_about_arguments(plan: &mut Plan, facts: &Facts<'_>) {
    let mut constants = Vec::new();
    for (indexed, _) in facts.indexed.borrow().values().flatten() {
        indexed.look(&mut |part, _| {
            let Expr::Call { function, args, .. } = part else { return };
            for (at, arg) in args.iter().enumerate() {
                // Other types have equal values that a function can tell apart.
                if matches!(arg, Expr::Const(Datum::Text(_) | Datum::Int4(_) | Datum::Oid(_), _))
                    && facts.comparison(function).is_none()
                    && !constants.contains(&(function.oid, at, arg.clone()))
                {
                    constants.push((function.oid, at, arg.clone()));
                }
            }
        });
    }
    if constants.is_empty() || plan.parameters.is_empty() {
        return;
    }
    for root in plan.ctes.iter_mut().chain([&mut plan.root]) {
        root.change(0, &mut |part, _| {
            let Expr::Call { function, args, .. } = part else { return true };
            for (_, at, constant) in constants.iter().filter(|it| it.0 == function.oid) {
                if let Some(arg) = args.get(*at).filter(|arg| arg.ty() == constant.ty()) {
                    facts.ask(Question::Is(arg.clone(), constant.clone()));
                }
            }
            true
        });
    }
}

/// Returns the predicate columns of the partial indexes that a scan's conditions imply.
pub(super) fn implied(
    table: &Arc<TableDescriptor>,
    columns: &[ColumnId],
    parts: &[Expr],
    facts: &Facts<'_>,
) -> Vec<Expr> {
    predicate_proofs(table, columns, parts, facts).iter().filter_map(Proof::column).collect()
}

/// Shows that a scan's conditions imply the predicate of a partial index.
pub(super) struct Proof {
    /// The slot of the predicate's column.
    pub(super) slot: usize,
    /// Constant true, or the condition that the parameters must satisfy.
    pub(super) condition: Expr,
}

impl Proof {
    /// Returns the predicate's column if it is true whatever the parameters.
    pub(super) fn column(&self) -> Option<Expr> {
        matches!(self.condition, Expr::Const(..)).then_some(Expr::Slot(self.slot, SqlType::Bool))
    }
}

/// Returns a proof for each partial index whose predicate the conditions can imply.
pub(super) fn predicate_proofs(
    table: &Arc<TableDescriptor>,
    columns: &[ColumnId],
    parts: &[Expr],
    facts: &Facts<'_>,
) -> Vec<Proof> {
    if parts.is_empty() || !table.indexes.iter().any(|index| index.partial) {
        return Vec::new();
    }
    let known = computed(table, columns, Purpose::Search, facts).into_iter();
    let given = Expr::And(parts.to_vec());
    let follows = known.filter_map(|(slot, expr)| {
        let is_last = |index: &sql_catalog::descriptor::IndexDescriptor| {
            index.partial && index.key.last().is_some_and(|(id, _)| *id == columns[slot])
        };
        let Expr::Case { mut branches, .. } = expr else { return None };
        let (condition, _) = branches.pop().filter(|_| table.indexes.iter().any(is_last))?;
        // The scan's conditions have usually been rewritten in this way.
        let condition = match conjunction(factored(condition.clone(), facts)) {
            Some(rewritten) if rewritten != condition => Expr::Or(vec![condition, rewritten]),
            _ => condition,
        };
        let proof = bind::implies(&given, &condition, facts.functions, facts.catalog);
        let may_hold = match &proof {
            Expr::Const(value, _) => *value == Datum::Bool(true),
            proof => !proof.waits() && !proof.is_volatile() && !super::subquery::refers_out(proof),
        };
        may_hold.then_some(Proof { slot, condition: proof })
    });
    follows.collect()
}
