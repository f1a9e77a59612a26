//! Dissolves simple subqueries in FROM that would fix the order of a join: a single row of computed
//! values becomes a projection, and a LATERAL subquery that joins and filters becomes a join.
//! LATERAL VALUES moves next to the table that it reads.

use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog::function::Function;
use sql_plan::walk::own_slot;
use sql_plan::{Expr, JoinKind, Node, node};
use sql_values::stack::grow_stack;
use sql_values::types::Datum;

use super::facts::{Facts, conjunction, conjuncts_of, filtered, slots};
use super::properties::is_reorderable;
use super::pushdown::{MAX_SUBSTITUTED, substitute};
use super::subquery::{beside, free, refers_out};
use super::take;
use super::tested::Tested;
use crate::bind::is_leakproof;

/// Applies the rule from the inputs up, to a plan that locks no rows.
pub(super) fn subqueries(node: Node, facts: &Facts<'_>) -> Node {
    if !node.contains(&|node| matches!(node, Node::Apply(_) | Node::Join(_))) {
        return node;
    }
    rewrite(node, Tested::default(), facts)
}

fn rewrite(node: Node, mut tested: Tested, facts: &Facts<'_>) -> Node {
    tested.add_conditions(&node, facts);
    let mut below = tested.below(&node, facts).into_iter();
    let mut node = super::over_inputs(node, &mut |input| {
        rewrite(input, below.next().unwrap_or_default(), facts)
    });
    let replacement = match &mut node {
        // After a join, such a condition could see the rows that the subquery would not have yielded.
        Node::Apply(apply) if tested.may_fail_on_inner(apply) => None,
        Node::Apply(apply) => lateral(apply, facts).or_else(|| below_join(apply, facts)),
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
        if !exprs.iter().chain(&columns).all(is_movable) {
            return None;
        }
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
    let kind = apply.kind;
    let mut exprs = slots(&apply.input);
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
    let are_columns_safe = exprs[width..].iter().all(is_safe);
    if is_one_row(below) {
        return are_columns_safe
            .then(|| projected(take(&mut apply.input), exprs, apply.condition.take()));
    }
    let Node::Filter(filter) = below else { return None };
    let is_plain = is_joinable(&filter.input, facts)
        && (are_columns_safe || below.contains(&has_own_condition))
        && apply.condition.iter().chain([&filter.predicate]).all(Expr::is_pure)
        && apply.condition.iter().chain([&beside(filter.predicate.clone(), width)]).all(is_safe);
    let (right, outer) =
        (is_plain && is_reorderable(&apply.input, facts)).then(|| free(below))??;
    let mut parts: Vec<_> = outer.into_iter().map(|part| beside(part, width)).collect();
    parts.extend(apply.condition.take_if(|_| are_columns_safe).map(|it| substitute(it, &exprs)));
    let left = Box::new(take(&mut apply.input));
    let right = Box::new(right);
    let mut rows = Node::Join(node::Join::new(kind, left, right, Vec::new(), conjunction(parts)));
    // The other columns stay lateral, so that they are computed only for joined rows.
    let first = rows.types().len();
    let mut computed = Vec::<Expr>::new();
    for column in exprs.iter_mut().filter(|column| !is_safe(column)) {
        let slot = Expr::Slot(first + computed.len(), column.ty());
        column.lift(1);
        computed.push(std::mem::replace(column, slot));
    }
    if !computed.is_empty() {
        let types = computed.iter().map(Expr::ty).collect();
        let inner = Box::new(Node::Values(node::Values { rows: vec![computed], types }));
        rows = Node::Apply(node::Apply { kind, input: Box::new(rows), inner, condition: None });
    }
    Some(projected(rows, exprs, apply.condition.take()))
}

/// True for a filter that selects rows whatever the outer row is, and so could lead a join.
fn has_own_condition(node: &Node) -> bool {
    let is_own = |part: &Expr| !refers_out(part) && !part.slots().is_empty();
    matches!(node, Node::Filter(filter) if conjuncts_of(&filter.predicate).iter().any(is_own))
}

/// True for joined tables whose rows may be computed even if no outer row asks for them.
fn is_joinable(node: &Node, facts: &Facts<'_>) -> bool {
    let may_fail = |node: &Node| {
        let mut is_safe = match node {
            Node::Aggregate(all) => all.aggregates.iter().all(|call| is_total(&call.function)),
            Node::Scan(_) | Node::Values(_) | Node::Filter(_) | Node::Project(_) => true,
            Node::Join(_) | Node::Apply(_) | Node::Append(_) | Node::Sort(_) | Node::Limit(_) => {
                true
            }
            _ => false,
        };
        node.exprs(&mut |expr| is_safe = is_safe && accepts_all_rows(expr, facts));
        !is_safe
    };
    only_joins(node) && !node.contains(&may_fail)
}

/// True if a join's keys can reach the node's tables, and the node promises no order.
fn only_joins(node: &Node) -> bool {
    grow_stack(|| match node {
        Node::Scan(_) => true,
        Node::Append(append) => append.choice.is_some(),
        Node::Join(join) => only_joins(&join.left) && only_joins(&join.right),
        Node::Filter(node::Filter { input, .. })
        | Node::Project(node::Project { input, .. })
        | Node::Apply(node::Apply { input, .. }) => only_joins(input),
        _ => false,
    })
}

/// True for the built-in functions with which queries nest rows. They accept every value.
fn is_total(function: &Function) -> bool {
    const NAMES: [&str; 7] =
        ["count", "min", "max", "json_agg", "json_build_array", "row_to_json", "to_json"];
    function.oid < FIRST_USER_OID && NAMES.contains(&&*function.name)
}

fn accepts_all_rows(expr: &Expr, facts: &Facts<'_>) -> bool {
    let mut is_safe = match expr {
        Expr::And(_) | Expr::Case { .. } | Expr::Coalesce(..) | Expr::Row(..) => true,
        Expr::Call { function, .. } if is_total(function) => true,
        // `is_leakproof` takes the values of outer rows for constants.
        _ => {
            return facts.never_fails(expr)
                || expr.is_pure()
                    && !refers_out(expr)
                    && is_leakproof(expr, facts.functions, facts.catalog);
        }
    };
    grow_stack(|| expr.parts(&mut |part| is_safe = is_safe && accepts_all_rows(part, facts)));
    is_safe
}

/// True for a VALUES list that may be computed for any row.
fn is_safe_list(node: &Node, facts: &Facts<'_>) -> bool {
    !node.contains(&|node| {
        let mut is_safe = matches!(node, Node::Values(_) | Node::Project(_));
        node.exprs(&mut |expr| is_safe = is_safe && facts.never_fails(expr));
        !is_safe
    })
}

/// Moves LATERAL VALUES below a join with a table that it does not read, which can then use its keys.
fn below_join(apply: &mut node::Apply, facts: &Facts<'_>) -> Option<Node> {
    let applied = |input: &mut Node, inner: &mut Node| {
        let input = Box::new(take(input));
        let inner = Box::new(take(inner));
        let mut apply = node::Apply { kind: JoinKind::Inner, input, inner, condition: None };
        grow_stack(|| below_join(&mut apply, facts)).unwrap_or(Node::Apply(apply))
    };
    let node::Apply { kind: JoinKind::Inner, input, inner, condition } = apply else { return None };
    let width = input.types().len();
    if let Node::Join(join) = &mut **inner
        && matches!(join.kind, JoinKind::Inner | JoinKind::Left)
        && join.equal.is_empty()
        && join.condition.iter().all(Expr::is_pure)
        && is_safe_list(&join.left, facts)
        && !join.right.is_correlated()
        && is_reorderable(&join.right, facts)
    {
        *join.left = applied(input, &mut join.left);
        join.condition = join.condition.take().map(|on| beside(on, width));
        return Some(filtered(take(inner), condition.take().into_iter().collect()));
    }
    if !is_safe_list(inner, facts) || !is_reorderable(input, facts) {
        return None;
    }
    let Node::Join(node::Join { kind: JoinKind::Inner, left, right, condition: None, .. }) =
        &mut **input
    else {
        return None;
    };
    let middle = left.types().len();
    let added = inner.types().len();
    let mut read = Vec::<usize>::new();
    inner.change(1, &mut |expr, depth| {
        read.extend(own_slot(expr, depth).map(|(slot, _)| slot));
        true
    });
    let is_of_left = read.iter().all(|slot| *slot < middle);
    if is_of_left {
        **left = applied(left, inner);
    } else {
        if !read.iter().all(|slot| *slot >= middle) {
            return None;
        }
        inner.change(1, &mut |expr, _| {
            if let Expr::Outer { level: 0, slot, .. } = expr {
                *slot -= middle;
            }
            true
        });
        **right = applied(right, inner);
    }
    let mut exprs = slots(input);
    exprs[middle..].rotate_left(if is_of_left { added } else { 0 });
    Some(projected(take(input), exprs, condition.take()))
}
