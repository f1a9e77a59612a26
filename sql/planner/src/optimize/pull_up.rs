//! Dissolves simple subqueries in FROM that would fix the order of a join: a single row of computed
//! values becomes a projection, and a LATERAL subquery that only filters becomes a plain join.

use sql_plan::{Expr, JoinKind, Node, node};
use sql_values::types::Datum;

use super::facts::{Facts, conjunction, filtered, slots};
use super::properties::is_reorderable;
use super::pushdown::{MAX_SUBSTITUTED, substitute};
use super::subquery::{beside, free};
use super::take;
use crate::bind::is_leakproof;

/// Applies the rule from the inputs up, to a plan that locks no rows.
pub(super) fn subqueries(node: Node, facts: &Facts<'_>) -> Node {
    let mut node = super::over_inputs(node, &mut |input| subqueries(input, facts));
    let replacement = match &mut node {
        Node::Apply(apply) => lateral(apply, facts),
        Node::Join(join) if join.kind == JoinKind::Inner && join.equal.is_empty() => {
            constants(join)
        }
        _ => None,
    };
    replacement.unwrap_or(node)
}

fn is_movable(expr: &Expr) -> bool {
    !expr.is_volatile() && !expr.waits() && expr.size() <= MAX_SUBSTITUTED
}

/// Returns the node below any projections, and the columns as expressions over it.
fn unprojected(mut node: &Node) -> Option<(&Node, Vec<Expr>)> {
    let mut columns = slots(node);
    loop {
        let (exprs, input) = match node {
            Node::Project(project) => (&project.exprs, Some(&*project.input)),
            Node::Values(values) if values.rows.len() == 1 => (&values.rows[0], None),
            _ => return Some((node, columns)),
        };
        exprs.iter().chain(&columns).all(is_movable).then_some(())?;
        columns = columns.into_iter().map(|column| substitute(column, exprs)).collect();
        let Some(input) = input else { return Some((node, columns)) };
        node = input;
    }
}

fn is_one_row(mut node: &Node) -> bool {
    while let Node::Project(project) = node {
        node = &project.input;
    }
    matches!(node, Node::Values(values) if values.rows.len() == 1)
}

fn projected(input: Node, exprs: Vec<Expr>, condition: Option<Expr>) -> Node {
    filtered(
        Node::Project(node::Project { input: Box::new(input), exprs }),
        condition.into_iter().collect(),
    )
}

fn constants(join: &mut node::Join) -> Option<Node> {
    // The join computes any other value once, and a projection would do so for each row.
    let values = |side: &Node| {
        let (_, values) = is_one_row(side).then(|| unprojected(side))??;
        values.iter().all(|it| matches!(it, Expr::Const(..) | Expr::Param(..))).then_some(values)
    };
    let (exprs, input) = match values(&join.right) {
        Some(values) => ([slots(&join.left), values].concat(), &mut join.left),
        None => ([values(&join.left)?, slots(&join.right)].concat(), &mut join.right),
    };
    Some(projected(take(input), exprs, join.condition.take()))
}

fn lateral(apply: &mut node::Apply, facts: &Facts<'_>) -> Option<Node> {
    let (below, columns) = unprojected(&apply.inner)?;
    let (kind, mut exprs) = (apply.kind, slots(&apply.input));
    let width = exprs.len();
    let is_unconditional =
        matches!(apply.condition, None | Some(Expr::Const(Datum::Bool(true), _)));
    // A left join must pad a computed column with NULL too.
    let keeps_nulls = match is_one_row(below) {
        true => is_unconditional,
        false => columns.iter().all(|column| matches!(column, Expr::Slot(..))),
    };
    if !(kind == JoinKind::Inner || kind == JoinKind::Left && keeps_nulls) {
        return None;
    }
    // A condition on a column may now run before the conditions that guard it.
    let is_safe =
        |it: &Expr| facts.never_fails(it) || is_leakproof(it, facts.functions, facts.catalog);
    exprs.extend(columns.into_iter().map(|column| beside(column, width)));
    exprs[width..].iter().all(is_safe).then_some(())?;
    if is_one_row(below) {
        return Some(projected(take(&mut apply.input), exprs, apply.condition.take()));
    }
    let Node::Filter(filter) = below else { return None };
    let is_plain = matches!(*filter.input, Node::Scan(_))
        && apply.condition.iter().chain([&filter.predicate]).all(|it| facts.never_fails(it));
    let (right, outer) =
        (is_plain && is_reorderable(&apply.input, facts)).then(|| free(below))??;
    let mut parts: Vec<_> = outer.into_iter().map(|part| beside(part, width)).collect();
    parts.extend(apply.condition.take().map(|condition| substitute(condition, &exprs)));
    let (left, right) = (Box::new(take(&mut apply.input)), Box::new(right));
    let join = node::Join::new(kind, left, right, Vec::new(), conjunction(parts));
    Some(projected(Node::Join(join), exprs, None))
}
