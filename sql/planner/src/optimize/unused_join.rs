//! Removes a join that yields each left row once and supplies no column that is read.

use sql_plan::{Expr, JoinKind, Node, node};
use sql_values::stack::grow_stack;
use sql_values::types::Datum;

use super::demand::SlotSet;
use super::facts::{Facts, slots};
use super::properties::{extended_input, has_movable_exprs};
use super::pushdown::substitute;
use super::take;

/// A node's former columns as expressions over its new ones, if they have changed. Projections
/// between joins would keep these from being reordered.
type Columns = Option<Vec<Expr>>;

/// Applies the rule to a plan that locks no rows.
pub(super) fn remove(node: &mut Node, facts: &Facts<'_>) {
    if node.contains(&|node| right_side(node).is_some()) {
        keeping_columns(node, SlotSet::ALL, facts);
    }
}

fn right_side(node: &Node) -> Option<&Node> {
    match node {
        Node::Join(node::Join { kind: JoinKind::Left, right, .. })
        | Node::Apply(node::Apply {
            kind: JoinKind::Left | JoinKind::Inner, inner: right, ..
        }) => Some(right),
        _ => None,
    }
}

fn keeping_columns(node: &mut Node, read: SlotSet, facts: &Facts<'_>) {
    if let Some(exprs) = reduce(node, read, facts) {
        *node = Node::Project(node::Project { input: Box::new(take(node)), exprs });
    }
}

fn is_unused(node: &Node, right: &Node, read: SlotSet, facts: &Facts<'_>) -> bool {
    let end = node.types().len();
    !(end - right.types().len()..end).any(|slot| read.contains(slot))
        && has_movable_exprs(node)
        && super::with::is_free(right)
        && !(facts.has_volatile_cte && node.contains(&|it| matches!(it, Node::CteScan(_))))
        && extended_input(node, facts).is_some()
}

fn reduce(node: &mut Node, read: SlotSet, facts: &Facts<'_>) -> Columns {
    facts.may_continue(1).then(|| grow_stack(|| reduce_here(node, read, facts)))?
}

fn reduce_here(node: &mut Node, read: SlotSet, facts: &Facts<'_>) -> Columns {
    if let Some(right) = right_side(node).filter(|right| is_unused(node, right, read, facts)) {
        let nulls = right.types().into_iter().map(|ty| Expr::Const(Datum::Null, ty));
        let left = take(node.inputs_mut().swap_remove(0).0);
        *node = left;
        let mut columns = reduce(node, read, facts).unwrap_or_else(|| slots(node));
        columns.extend(nulls);
        return Some(columns);
    }
    let [first, others] = read.below(node);
    let rewrite = |expr: &mut Expr, columns: &[Expr]| *expr = substitute(expr.clone(), columns);
    match node {
        Node::Filter(filter) => {
            let columns = reduce(&mut filter.input, first, facts)?;
            rewrite(&mut filter.predicate, &columns);
            Some(columns)
        }
        Node::Project(node::Project { input, exprs }) => {
            // A call with side effects runs even if its result is not read.
            let first = exprs
                .iter()
                .filter(|it| it.is_volatile() || it.has_effects())
                .fold(first, SlotSet::with);
            let columns = reduce(input, first, facts)?;
            let only_selects =
                exprs.iter().all(|it| matches!(it, Expr::Slot(at, ty) if columns[*at].ty() == *ty));
            exprs.iter_mut().for_each(|expr| rewrite(expr, &columns));
            if !only_selects {
                return None;
            }
            let columns = std::mem::take(exprs);
            *node = take(input);
            Some(columns)
        }
        Node::Join(join) => {
            let left = reduce(&mut join.left, first, facts);
            let right = reduce(&mut join.right, others, facts);
            left.as_ref().or(right.as_ref())?;
            let left = left.unwrap_or_else(|| slots(&join.left));
            let mut right = right.unwrap_or_else(|| slots(&join.right));
            for (one, other) in &mut join.equal {
                rewrite(one, &left);
                rewrite(other, &right);
            }
            let width = join.left.types().len();
            right.iter_mut().for_each(|expr| expr.shift(width));
            let both = [&left[..], &right[..]].concat();
            join.condition.iter_mut().for_each(|condition| rewrite(condition, &both));
            Some(if matches!(join.kind, JoinKind::Semi | JoinKind::Anti) { left } else { both })
        }
        node => {
            for (at, (input, _)) in node.inputs_mut().into_iter().enumerate() {
                keeping_columns(input, if at == 0 { first } else { others }, facts);
            }
            None
        }
    }
}
