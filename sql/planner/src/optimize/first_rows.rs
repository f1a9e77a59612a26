//! Plans that yield their first rows early, for nodes that would otherwise read their whole input:
//! a merge of ordered inputs, a sort of ties only, and grouping in index order.

use sql_catalog::descriptor::IndexDescriptor;
use sql_catalog::descriptor::family::{Bound, KeySource, Strategy};
use sql_plan::node::{self, SortMethod};
use sql_plan::{Expr, Node, PlanMethod, SortKey};
use sql_values::types::{Datum, SqlType};

use super::cost;
use super::demand::{Demand, SlotSet};
use super::estimate::{Profile, profile};
use super::facts::{Facts, conjuncts_of};
use super::join_graph::Planner;
use super::limit::{needs_reversal, provide_order, through};
use super::properties::{
    has_movable_exprs, is_constant, is_reorderable, may_stop_early, waits_as_safely,
};
use super::pushdown::push;
use super::selectivity::{column_of, groups};

/// The most leading keys of a sort for which an index is sought.
const MAX_PRESORTED: usize = 3;
/// Fewer rows are grouped as quickly by hash.
const MIN_GROUPED_ROWS: f64 = 200.0;
/// The factor by which grouping in order must be cheaper, since HAVING may drop most groups.
const GROUPING_MARGIN: f64 = 2.0;

/// Plans the inputs of an Append in the demanded order, and merges them if an index has that order.
pub(super) fn merged(
    mut append: node::Append,
    demand: Demand<'_>,
    planner: Planner,
    facts: &Facts<'_>,
) -> Node {
    let keys = demand.order;
    let mut unordered = Vec::new();
    let is_divided = is_divided_by(&append, &keys[0]);

    let mut has_index = false;
    for input in &mut append.inputs {
        *input = planner(super::take(input), demand, facts);
        match provide_order(input, keys, facts) {
            true => has_index = true,
            false => unordered.push(input),
        }
    }
    if !has_index && !is_divided {
        return Node::Append(append);
    }
    for input in unordered {
        *input = node::Sort::of(super::take(input), keys.to_vec());
    }
    let method = if is_divided { SortMethod::Concatenate } else { SortMethod::Merge };
    node::Sort::by(method, Node::Append(append), keys.to_vec())
}

/// Plans ASC NULLS FIRST or DESC NULLS LAST as two scans, because an index has its NULLs at the other end.
pub(super) fn nulls_apart(
    scan: &node::Scan,
    demand: Demand<'_>,
    planner: Planner,
    facts: &Facts<'_>,
) -> Option<Node> {
    let keys = demand.rows.and(Some(demand.order))?;
    let first = keys.first().filter(|key| key.nulls_first != key.descending)?;
    let Expr::Slot(slot, _) = first.expr else { return None };
    let whole = Node::Scan(scan.clone());
    let is_null = Expr::IsNull(Box::new(first.expr.clone()));
    let decides_nulls =
        |part: &Expr| *part == is_null || facts.rejects_nulls(part, &|at| at == slot);
    let applies = keys.iter().all(|key| matches!(key.expr, Expr::Slot(..)))
        && scan.limit.is_none()
        && !facts.never_null(&first.expr, &whole)
        && !scan.filter.iter().flat_map(conjuncts_of).any(decides_nulls)
        && is_reorderable(&whole, facts);
    if !applies {
        return None;
    }
    let plan = |test: Expr| planner(push(whole.clone(), vec![test], facts), demand, facts);
    let mut values = plan(Expr::Not(Box::new(is_null.clone())));
    let has_column =
        |index: &IndexDescriptor| index.key.iter().any(|(id, _)| *id == scan.columns[slot]);
    let is_indexed =
        matches!(&values, Node::Scan(it) if it.table.index(it.index).is_some_and(has_column));
    if !is_indexed || !provide_order(&mut values, keys, facts) {
        return None;
    }
    let mut nulls = plan(is_null);
    if !provide_order(&mut nulls, keys, facts) {
        nulls = node::Sort::of(nulls, keys.to_vec());
    }
    let both = Node::Append(node::Append::of(vec![nulls, values]));
    Some(node::Sort::by(SortMethod::Concatenate, both, keys.to_vec()))
}

/// True if the inputs are partitions with ascending ranges of the key, none of which has a NULL.
fn is_divided_by(append: &node::Append, key: &SortKey) -> bool {
    let Some(node::Choice { table, places, .. }) = &append.choice else { return false };
    let by = table.family.partitioning.as_ref().filter(|by| by.strategy == Strategy::Range);
    let Some([part]) = by.map(|by| &by.key[..]) else { return false };
    let (KeySource::Column(id), Expr::Slot(slot, _)) = (&part.of, &key.expr) else { return false };
    table.position(*id) == Some(*slot)
        && part.ty.orders_like(key.ty())
        && places
            .iter()
            .all(|at| matches!(table.family.children[*at].bound, Some(Bound::Range(..))))
}

/// Plans `min` or `max` from one index entry if conditions leave one group, as those of a lookup do.
pub(super) fn extreme_of_group(node: &Node, planner: Planner, facts: &Facts<'_>) -> Option<Node> {
    let Node::Aggregate(all) = node else { return None };
    let ([call], Node::Scan(_)) = (&all.aggregates[..], &*all.input) else { return None };
    let key = facts.extreme_key(call)?;
    let column = &key.expr;
    let applies = all.sets.is_empty()
        && !all.keys.is_empty()
        && all.keys.iter().all(|key| is_constant(key, &all.input, facts))
        && facts.never_null(column, &all.input)
        && is_reorderable(node, facts);
    if !applies {
        return None;
    }
    let (order, [slots, _]) = (std::slice::from_ref(&key), SlotSet::ALL.below(node));
    let mut input = planner((*all.input).clone(), Demand { order, rows: Some(1.0), slots }, facts);
    // An index of the column alone could be read to its end for each group.
    let has_key =
        matches!(&input, Node::Scan(scan) if scan.spans.iter().any(|it| it.equalities() > 0));
    (has_key && provide_order(&mut input, order, facts)).then(|| {
        let limit = Some(Expr::Const(Datum::Int8(1), SqlType::Int8));
        let first = node::Limit { input: Box::new(input), limit, offset: None, ties: Vec::new() };
        Node::Aggregate(node::Aggregate { input: Box::new(Node::Limit(first)), ..all.clone() })
    })
}

/// Returns a copy of the unplanned input of a node for which [`improve`] may find a better plan.
pub(super) fn source(node: &Node, demand: Demand<'_>, facts: &Facts<'_>) -> Option<Node> {
    demand.rows?;
    let input = match node {
        Node::Sort(_) if facts.avoids(PlanMethod::IncrementalSort) => return None,
        Node::Sort(sort)
            if sort.is_whole() && sort.keys.len() > 1 && sort.keys.starts_with(demand.order) =>
        {
            &sort.input
        }
        Node::Aggregate(all) if all.sets.is_empty() && !all.keys.is_empty() => &all.input,
        Node::Distinct(distinct) => &distinct.input,
        _ => return None,
    };
    let may_stop = is_reorderable(node, facts)
        || matches!(node, Node::Sort(_)) && has_movable_exprs(node) && may_stop_early(input, facts);
    (may_stop && facts.spend(input.size())).then(|| (**input).clone())
}

/// Replaces the planned input of a node by a plan of `source` that stops early, if that is cheaper.
pub(super) fn improve(
    node: &mut Node,
    source: &Node,
    demand: Demand<'_>,
    planner: Planner,
    facts: &Facts<'_>,
) -> Option<()> {
    let ([slots, _], wanted) = (demand.slots.below(node), demand.rows?);
    let trial =
        |input: &Node| Trial { source, whole: profile(input, slots, facts), slots, planner, facts };
    match node {
        Node::Sort(sort) if needs_reversal(&sort.input, &sort.keys, facts).is_none() => {
            let trial = trial(&sort.input);
            let most = MAX_PRESORTED.min(sort.keys.len() - 1);
            (*sort.input, sort.method) = (1..=most).rev().find_map(|count| {
                let keys = &sort.keys[..count];
                let ties = trial.group_size(keys.iter().map(|key| &key.expr));
                let input = trial.plan(keys, wanted + ties, 1.0)?;
                waits_as_safely(&input, &sort.input, facts)
                    .then_some((input, SortMethod::Incremental(count)))
            })?;
        }
        Node::Aggregate(node::Aggregate { input, keys, .. }) => {
            let order = match demand.order {
                [] => {
                    // Any order groups the rows, and this is the one that indexes have.
                    let ordered_as = facts.catalog.locale().reordered(keys[0].ty());
                    vec![SortKey { ordered_as, ..SortKey::of(keys[0].clone(), false) }]
                }
                order => through(keys, order)?,
            };
            **input = trial(input).grouped(keys, order, wanted)?;
        }
        Node::Distinct(node::Distinct { input, on })
            if on.is_empty() && !demand.order.is_empty() =>
        {
            let all = super::facts::slots(input);
            **input = trial(input).grouped(&all, demand.order.to_vec(), wanted)?;
        }
        // The input's own sort decides which row of each group is kept.
        Node::Distinct(node::Distinct { input, on }) if !on.is_empty() => {
            let Node::Sort(sort) = source else { return None };
            if !sort.keys.starts_with(demand.order) {
                return None;
            }
            let rows = Some(wanted * trial(input).group_size(on.iter()));
            **input = planner(source.clone(), Demand { order: &[], rows, slots }, facts);
        }
        _ => {}
    }
    Some(())
}

/// Compares ordered plans of an input with the plan for all its rows.
struct Trial<'a> {
    source: &'a Node,
    whole: Profile,
    slots: SlotSet,
    planner: Planner,
    facts: &'a Facts<'a>,
}

impl Trial<'_> {
    fn group_size<'e>(&self, keys: impl Iterator<Item = &'e Expr>) -> f64 {
        let keys: Vec<_> =
            keys.map(|key| column_of(key, &self.whole.columns, self.facts)).collect();
        self.whole.cost.rows / cost::clamp_rows(groups(&keys, self.whole.cost.rows))
    }

    /// Returns a plan in this order, if its first `rows` rows are `margin` times cheaper than all.
    fn plan(&self, order: &[SortKey], rows: f64, margin: f64) -> Option<Node> {
        let Trial { source, slots, facts, .. } = *self;
        let fraction = cost::fraction(Some(rows), self.whole.cost.rows);
        let is_stored = |key: &SortKey| {
            matches!(key.expr, Expr::Slot(..))
                && column_of(&key.expr, &self.whole.columns, facts).source.is_some()
        };
        if fraction >= 1.0 || !order.iter().all(is_stored) || !facts.spend(source.size()) {
            return None;
        }
        let mut node =
            (self.planner)(source.clone(), Demand { order, rows: Some(rows), slots }, facts);
        let price = margin * profile(&node, slots, facts).cost.up_to(fraction);
        (price < self.whole.cost.total() && provide_order(&mut node, order, facts)).then_some(node)
    }

    /// Returns the input for the first `wanted` groups of `keys`, in an order by some of them.
    fn grouped(&self, keys: &[Expr], order: Vec<SortKey>, wanted: f64) -> Option<Node> {
        if self.whole.cost.rows < MIN_GROUPED_ROWS {
            return None;
        }
        let ties = self.group_size(order.iter().map(|key| &key.expr));
        let node =
            self.plan(&order, wanted * self.group_size(keys.iter()) + ties, GROUPING_MARGIN)?;
        // A sort of one joined table would read it whole, on the strength of a join estimate.
        let sorts = node.contains(&|it| matches!(it, Node::Sort(sort) if sort.is_whole()));
        (!sorts).then(|| node::Sort::by(SortMethod::Grouped, node, order))
    }
}
