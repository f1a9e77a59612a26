//! Estimates the rows and cost of whole plans, for the optimizer and for EXPLAIN.

use std::collections::BTreeMap;

use sql_catalog::CatalogView;
use sql_plan::node::{self, JoinMethod, SetCall, SortMethod};
use sql_plan::{Expr, JoinKind, Node, Plan, PlanCacheMode};
use sql_values::stack::grow_stack;
use sql_values::types::Datum;

use super::cost::{self, Cost, OPERATION};
use super::demand::{SlotSet, row_count};
use super::facts::{Facts, conjuncts_of};
use super::scan_cost;
use super::selectivity::{self, JoinSelectivity, column_of};
use super::statistics::{Column, DEFAULT_ROWS, StatisticsSource};
use crate::bind::Functions;

/// The assumed result size of a set-returning function.
const FUNCTION_ROWS: f64 = 20.0;
/// The assumed size of a recursive query's work table.
const WORK_TABLE_ROWS: f64 = 2.0;
/// The assumed number of iterations of a recursive query.
const ITERATIONS: f64 = 5.0;

/// The estimate for one execution of a plan node, including its inputs.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Estimate {
    /// The number of rows, at least one.
    pub rows: f64,
    /// The cost before the first row.
    pub startup_cost: f64,
    /// The cost of all rows.
    pub total_cost: f64,
    /// The average size of a row in bytes.
    pub width: u32,
}

/// The estimates for the nodes of a plan, by address.
#[derive(Debug, Default)]
pub struct Estimates(BTreeMap<usize, Estimate>);

impl Estimates {
    /// Returns the estimate for a node of the plan, which must not have moved.
    pub fn of(&self, node: &Node) -> Option<Estimate> {
        self.0.get(&std::ptr::from_ref(node).addr()).copied()
    }
}

/// Estimates all nodes of a plan, including those of its CTEs and subqueries.
pub fn estimates(
    plan: &Plan,
    params: &[Datum],
    catalog: &dyn CatalogView,
    functions: &'static Functions,
) -> Estimates {
    let mut facts = Facts::new(plan, functions, catalog, StatisticsSource::Catalog);
    facts.options.time = plan.options.time;
    if plan.options.mode != PlanCacheMode::Generic {
        facts.values = params;
    }
    let mut estimator = Estimator { facts: &facts, recorded: Some(Estimates::default()) };
    for cte in &plan.ctes {
        let rows = estimator.node(cte, SlotSet::ALL).cost.rows;
        facts.cte_rows.borrow_mut().push(rows);
    }
    estimator.node(&plan.root, SlotSet::ALL);
    estimator.recorded.unwrap_or_default()
}

/// The cost of a plan and the distribution of its output.
#[derive(Default)]
pub(super) struct Profile {
    pub(super) cost: Cost,
    pub(super) columns: Vec<Column>,
}

/// Estimates a plan of which `slots` are read.
pub(super) fn profile(node: &Node, slots: SlotSet, facts: &Facts<'_>) -> Profile {
    Estimator { facts, recorded: None }.node(node, slots)
}

struct Estimator<'a> {
    facts: &'a Facts<'a>,
    recorded: Option<Estimates>,
}

impl Estimator<'_> {
    fn node(&mut self, node: &Node, slots: SlotSet) -> Profile {
        grow_stack(|| {
            let below = slots.below(node);
            let mut inputs = Vec::new();
            node.inputs(&mut |input, _| inputs.push(self.node(input, below[inputs.len().min(1)])));
            let mut once = 0.0;
            let mut per_row = 0.0;
            node.exprs(&mut |expr| {
                if !matches!(expr, Expr::Slot(..) | Expr::Const(..) | Expr::Outer { .. }) {
                    per_row += OPERATION;
                }
            });
            for plan in node.subplans() {
                let total = self.node(plan, SlotSet::ALL).cost.total();
                *(if plan.is_correlated() { &mut per_row } else { &mut once }) += total;
            }
            let mut profile = combine(node, inputs, per_row, slots, self.facts);
            profile.cost.startup += once;
            if let Some(Estimates(recorded)) = &mut self.recorded {
                let estimate = Estimate {
                    rows: profile.cost.rows.round(),
                    startup_cost: profile.cost.startup,
                    total_cost: profile.cost.total(),
                    width: profile.columns.iter().map(Column::width).fold(0, u32::saturating_add),
                };
                recorded.insert(std::ptr::from_ref(node).addr(), estimate);
            }
            profile
        })
    }
}

/// Estimates a node from its inputs. `per_row` is the cost of evaluating its expressions once.
fn combine(
    node: &Node,
    inputs: Vec<Profile>,
    per_row: f64,
    slots: SlotSet,
    facts: &Facts<'_>,
) -> Profile {
    let mut others = inputs.into_iter();
    let Profile { cost: input, mut columns } = others.next().unwrap_or_default();
    let generated = |rows: f64| Cost::new(rows, 0.0, rows * OPERATION + per_row);
    let evaluated = |exprs: &[Expr], columns: &[Column]| -> Vec<Column> {
        exprs.iter().map(|expr| column_of(expr, columns, facts)).collect()
    };
    let cost = match node {
        Node::Scan(scan) => {
            let (mut read, share, columns) = scan_cost::of_scan(scan, slots, facts);
            read.run += super::steering::penalty(
                scan,
                scan.index,
                !scan.spans.is_empty() || scan.search.is_some(),
                facts,
            );
            return Profile { cost: read.streaming(per_row, read.rows * share), columns };
        }
        Node::Join(join) => {
            let left = Profile { cost: input, columns };
            return of_join(join, left, others.next().unwrap_or_default(), facts);
        }
        Node::Apply(apply) => {
            let outer = Profile { cost: input, columns };
            return of_apply(apply, outer, others.next().unwrap_or_default(), facts);
        }
        Node::Values(values) => generated(values.rows.len() as f64),
        Node::VirtualScan(scan) if scan.object_keys().next().is_some() => {
            Cost { startup: cost::CATALOG_LOOKUP, ..generated(1.0) }
        }
        // Without a key, the scan may have to load every descriptor.
        Node::VirtualScan(_) => Cost { startup: cost::FULL_SCAN, ..generated(DEFAULT_ROWS) },
        Node::TableFunction(node) => {
            generated(node.calls.iter().map(|call| call_rows(call, facts)).fold(1.0, f64::max))
        }
        Node::CteScan(scan) => {
            generated(facts.cte_rows.borrow().get(scan.index).copied().unwrap_or(DEFAULT_ROWS))
        }
        Node::WorkTableScan(_) => generated(WORK_TABLE_ROWS),
        Node::Filter(filter) => {
            let share = selectivity::filter(conjuncts_of(&filter.predicate), &mut columns, facts);
            input.streaming(per_row, input.rows * share)
        }
        Node::Project(project) => {
            columns = evaluated(&project.exprs, &columns);
            input.streaming(per_row, input.rows)
        }
        Node::Aggregate(aggregate) => {
            columns = evaluated(&aggregate.keys, &columns);
            columns.iter_mut().for_each(Column::forget_frequencies);
            let sets = aggregate.sets.len().max(1) as f64;
            let grouping = if columns.is_empty() { OPERATION } else { cost::HASH_ROW * sets };
            let rows = selectivity::groups(&columns, input.rows) * sets;
            match aggregate.input_order() {
                Some(_) => input.streaming(per_row + grouping, rows),
                None => input.blocking(per_row + grouping, rows),
            }
        }
        Node::Distinct(distinct) => {
            let keys = evaluated(&distinct.on, &columns);
            let keys = if keys.is_empty() { &columns } else { &keys };
            input.streaming(per_row + cost::HASH_ROW, selectivity::groups(keys, input.rows))
        }
        Node::Sort(sort) if sort.is_whole() => input.sorted(row_count(sort.limit.as_ref(), facts)),
        Node::Sort(sort) => {
            let merged =
                sort.merged().filter(|it| sort.method == SortMethod::Merge && !it.is_single());
            let opening = merged.map_or(0.0, |it| it.inputs.len() as f64 * cost::ROUND_TRIP);
            Cost { startup: input.startup + opening, ..input.streaming(OPERATION, input.rows) }
        }
        Node::Limit(limit) => {
            let skipped = row_count(limit.offset.as_ref(), facts).unwrap_or(0.0).min(input.rows);
            let rest = input.rows - skipped;
            let rows = row_count(limit.limit.as_ref(), facts).map_or(rest, |rows| rows.min(rest));
            Cost::new(rows, input.up_to(skipped / input.rows), input.run * rows / input.rows)
        }
        Node::Sample(sample) => {
            let percent = row_count(Some(&sample.percent), facts).unwrap_or(0.0).min(100.0);
            input.streaming(OPERATION, input.rows * percent / 100.0)
        }
        Node::Append(append) => {
            let mut all = input;
            for other in others {
                all = Cost::new(
                    all.rows + other.cost.rows,
                    all.startup,
                    all.run + other.cost.total(),
                );
                for (column, more) in columns.iter_mut().zip(other.columns) {
                    column.append(&more);
                }
            }
            let parts = if append.is_single() { append.inputs.len().max(1) as f64 } else { 1.0 };
            Cost::new(all.rows / parts, all.startup, all.run / parts)
        }
        Node::SetOp(_) => input.hash_join(others.next().unwrap_or_default().cost, true, input.rows),
        Node::ScopedWith(_) => {
            let query = others.next().unwrap_or_default().cost;
            Cost::new(input.rows, input.startup + query.total(), input.run)
        }
        Node::RecursiveUnion(_) => {
            let step = others.next().unwrap_or_default().cost;
            columns.clear();
            let run = input.run + ITERATIONS * step.total();
            Cost::new(input.rows + ITERATIONS * step.rows, input.startup, run)
        }
        Node::Materialize(_) | Node::Window(_) => input.streaming(per_row + OPERATION, input.rows),
        Node::LockRows(_)
        | Node::LockSources(_)
        | Node::Insert(_)
        | Node::Update(_)
        | Node::Delete(_)
        | Node::Merge(_) => {
            columns.clear();
            input.streaming(per_row + cost::FETCH, input.rows)
        }
    };
    if columns.is_empty() || matches!(node, Node::Aggregate(_) | Node::Window(_)) {
        let added = node.types().into_iter().skip(columns.len());
        columns.extend(added.map(|ty| Column::computed(ty, cost.rows)));
    }
    Profile { cost, columns }
}

fn call_rows(call: &SetCall, facts: &Facts<'_>) -> f64 {
    match (&*call.function.name, call.args.as_slice()) {
        ("generate_series", [Expr::Const(first, _), Expr::Const(last, _)]) => {
            let ends = first.as_f64().zip(last.as_f64());
            ends.map_or(FUNCTION_ROWS, |(first, last)| last - first + 1.0)
        }
        ("unnest", [array]) => selectivity::array_length(array, facts),
        _ => FUNCTION_ROWS,
    }
}

fn of_join(join: &node::Join, left: Profile, right: Profile, facts: &Facts<'_>) -> Profile {
    let pair = |(a, b): &(Expr, Expr)| {
        (column_of(a, &left.columns, facts), column_of(b, &right.columns, facts))
    };
    let keys: Vec<_> = join.equal.iter().map(pair).collect();
    let keys: Vec<_> = keys.iter().map(|(left, right)| (left, right)).collect();
    let width = left.columns.len();
    let mut columns = left.columns;
    columns.extend(right.columns);
    let residual = join.condition.as_ref().map_or(1.0, |on| selectivity::of(on, &columns, facts));
    let matching = JoinSelectivity::new(&keys, residual);
    let rows = matching.rows(join.kind, left.cost.rows, right.cost.rows);
    let cost = match join.method {
        JoinMethod::BuildRight => left.cost.hash_join(right.cost, !keys.is_empty(), rows),
        JoinMethod::BuildLeft => left.cost.build_left_join(right.cost, rows),
        JoinMethod::Merge { .. } => left.cost.merge_join(right.cost, rows),
    };
    pad(join.kind, &mut columns, width, matching.unmatched(right.cost.rows));
    Profile { cost, columns }
}

fn of_apply(apply: &node::Apply, outer: Profile, inner: Profile, facts: &Facts<'_>) -> Profile {
    let width = outer.columns.len();
    let mut columns = outer.columns;
    // Each execution may find other values.
    columns.extend(inner.columns.into_iter().map(|mut column| {
        if column.distinct <= 1.0 {
            column.distinct = column.source.map_or(outer.cost.rows, |(_, rows)| rows);
        }
        column
    }));
    let mut residual =
        apply.condition.as_ref().map_or(1.0, |on| selectivity::of(on, &columns, facts));
    if let Node::Scan(scan) = &*apply.inner {
        // A lookup may find less than one row on average, which the inner estimate rounds up.
        let (read, share, _) = scan_cost::of_scan(scan, SlotSet::ALL, facts);
        residual *= (read.rows * share).min(1.0);
    }
    let matching = JoinSelectivity::of_apply(residual);
    let rows = matching.rows(apply.kind, outer.cost.rows, inner.cost.rows);
    pad(apply.kind, &mut columns, width, matching.unmatched(inner.cost.rows));
    let cost = outer.cost.apply(apply.kind, inner.cost, apply.batched_scan().is_some(), rows);
    Profile { cost, columns }
}

/// Adjusts the columns of a join's right side, which start at `width`.
fn pad(kind: JoinKind, columns: &mut Vec<Column>, width: usize, unmatched: f64) {
    match kind {
        JoinKind::Inner => {}
        JoinKind::Semi | JoinKind::Anti => columns.truncate(width),
        JoinKind::Left | JoinKind::Full => {
            for column in &mut columns[width..] {
                column.null_fraction = column.null_fraction.max(unmatched);
            }
        }
    }
}
