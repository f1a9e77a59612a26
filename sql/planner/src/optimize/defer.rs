//! Evaluates the subqueries in a derived table's select list above a join, so that they run only
//! for the rows that the join keeps.

use sql_plan::{Expr, JoinKind, Node, node};

use super::constraint::is_repeatable;

/// Applies the rule from the inputs up.
pub(super) fn subqueries(node: Node) -> Node {
    let node = super::over_inputs(node, &mut subqueries);
    let Node::Join(mut join) = node else { return node };
    // A side that an outer join pads with NULLs must be computed below it.
    let from_left = join.kind != JoinKind::Full && has_subqueries(&join.left);
    let from_right = join.kind == JoinKind::Inner && has_subqueries(&join.right);
    if !from_left && !from_right {
        return Node::Join(join);
    }
    let width = join.left.types().len();
    let mut read: Vec<usize> = join.condition.iter().flat_map(Expr::slots).collect();
    for (left, right) in &join.equal {
        read.extend(left.slots());
        read.extend(right.slots().into_iter().map(|slot| slot + width));
    }
    let mut exprs = take_out(&mut join.left, &|slot| from_left && !read.contains(&slot));
    let new_width = join.left.types().len();
    if let Some(condition) = &mut join.condition {
        let moved = |slot| if slot < width { slot } else { slot - width + new_width };
        condition.map_slots(&mut |slot, ty| Expr::Slot(moved(slot), ty));
    }
    if !matches!(join.kind, JoinKind::Semi | JoinKind::Anti) {
        let may_move = |slot| from_right && !read.contains(&(slot + width));
        for mut expr in take_out(&mut join.right, &may_move) {
            expr.shift(new_width);
            exprs.push(expr);
        }
    }
    Node::Project(node::Project { input: Box::new(Node::Join(join)), exprs })
}

fn is_movable(expr: &Expr) -> bool {
    expr.has_subquery() && !expr.slots().is_empty() && is_repeatable(expr)
}

fn has_subqueries(node: &Node) -> bool {
    matches!(node, Node::Project(project) if project.exprs.iter().any(is_movable))
}

/// Replaces a projection's subqueries by NULL and appends the columns that they read. Returns the
/// node's former columns as expressions over its new ones.
fn take_out(node: &mut Node, may_move: &dyn Fn(usize) -> bool) -> Vec<Expr> {
    let types = node.types().into_iter().enumerate();
    let mut above: Vec<Expr> = types.map(|(slot, ty)| Expr::Slot(slot, ty)).collect();
    let Node::Project(node::Project { exprs, .. }) = node else { return above };
    for (slot, column) in above.iter_mut().enumerate() {
        if may_move(slot) && is_movable(&exprs[slot]) {
            let null = Expr::Const(sql_values::types::Datum::Null, column.ty());
            *column = std::mem::replace(&mut exprs[slot], null);
            column.map_slots(&mut |slot, ty| {
                exprs.push(Expr::Slot(slot, ty));
                Expr::Slot(exprs.len() - 1, ty)
            });
        }
    }
    above
}
