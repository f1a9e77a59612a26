//! Partition pruning: at plan time for constants, and at run time for parameters and outer rows.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use sql_catalog::descriptor::family::{KeyRestriction, KeySource};
use sql_plan::node::Choice;
use sql_plan::{Expr, IndexSpan, Node, Plan, node};
use sql_values::types::{SqlType, Zone};

use super::constraint::KeyColumn;
use super::facts::Facts;
use crate::bind;

/// The first placeholder slot for partition key expressions.
const EXPRESSIONS: usize = 1 << 30;
/// With fewer partitions, checking all of them costs no more than finding a variant.
const MANY_PARTITIONS: usize = 8;

/// If a bound plan reaches many leaf partitions only through their parents, notes its other tables.
pub(crate) fn note_partitions(plan: &mut Plan) {
    if plan.tables.len() < MANY_PARTITIONS {
        return;
    }
    let leaves = RefCell::new(BTreeSet::new());
    let parents = RefCell::new(Vec::new());
    let is_unsupported = |node: &Node| {
        let mut found = leaves.borrow_mut();
        match node {
            Node::Append(append) if let Some(choice) = &append.choice => {
                parents.borrow_mut().push(choice.table.id);
                let scans = (0..append.inputs.len()).filter_map(|at| append.scan(at));
                found.extend(scans.map(|scan| scan.table.id));
            }
            Node::Insert(insert) if let Some(leaves) = &insert.leaves => {
                parents.borrow_mut().push(insert.table.id);
                found.extend(leaves.all.iter().map(|leaf| leaf.table.id));
            }
            _ => {}
        }
        // A global key involves every partition.
        matches!(node, Node::Append(node::Append { choice: Some(it), .. }) if it.table.has_global_keys())
    };
    if plan.ctes.iter().chain([&plan.root]).any(|root| root.contains(&is_unsupported)) {
        return;
    }
    let mut leaves = leaves.into_inner();
    for need in plan.required_privileges() {
        leaves.remove(&need.table);
    }
    let others = plan.tables.iter().filter(|(id, _)| !leaves.contains(id));
    plan.variants.common_tables =
        (leaves.len() >= MANY_PARTITIONS).then(|| others.copied().collect());
    plan.variants.parents = parents.into_inner();
}

/// Prunes an Append's inputs by `parts`, which the caller also pushes into them.
pub(super) fn choose(mut append: node::Append, parts: &[Expr], facts: &Facts<'_>) -> node::Append {
    let Some(choice) = append.choice.as_mut().filter(|choice| choice.spans.is_empty()) else {
        return append;
    };
    let Some(spans) = spans_of(choice, parts, facts) else { return append };
    let Some(asked) = constant(&spans, &choice.key_types()) else {
        choice.spans = spans;
        return append;
    };
    let family = &choice.table.family;
    let left = |at: &usize| asked.iter().any(|asked| family.may_have(*at, asked));
    let mut inputs = Vec::new();
    let mut places = Vec::new();
    for (input, at) in append.inputs.drain(..).zip(&choice.places) {
        if left(at) {
            inputs.push(input);
            places.push(*at);
        }
    }
    choice.places = places;
    append.inputs = inputs;
    append
}

/// Simplifies an Append with zero inputs or one.
pub(super) fn tidy(mut append: node::Append, types: Vec<SqlType>) -> Node {
    match (append.inputs.len(), &append.choice) {
        (0, _) => Node::Values(node::Values { rows: Vec::new(), types }),
        // The remaining input checks the conditions itself.
        (1, Some(_)) => super::take(&mut append.inputs[0]),
        _ => Node::Append(append),
    }
}

/// Evaluates the spans, unless they depend on parameters, outer rows or the time zone.
fn constant(spans: &[IndexSpan], key: &[SqlType]) -> Option<Vec<KeyRestriction>> {
    let value = |expr: &Expr| match expr {
        Expr::Const(value, _) => Some(value.clone()),
        _ => None,
    };
    let needs_zone = Cell::new(false);
    let zone = || {
        needs_zone.set(true);
        Zone::UTC
    };
    let mut asked = Vec::new();
    for span in spans {
        let values = span.exprs().into_iter().map(value).collect::<Option<_>>()?;
        asked.extend(span.ranges(values, key, &zone).into_iter().map(KeyRestriction::from));
    }
    (!needs_zone.get()).then_some(asked)
}

/// Returns the partition key spans, or `None` if the conditions do not restrict the key.
fn spans_of(choice: &Choice, parts: &[Expr], facts: &Facts<'_>) -> Option<Vec<IndexSpan>> {
    let table = &choice.table;
    let key = &table.family.partitioning.as_ref()?.key;
    // Skip conditions with subqueries, which are not optimized yet.
    let mut parts: Vec<Expr> = parts.iter().filter(|part| !part.has_subquery()).cloned().collect();
    let mut slots = Vec::with_capacity(key.len());
    for (number, part) in key.iter().enumerate() {
        slots.push(match &part.of {
            KeySource::Column(id) => table.position(*id)?,
            KeySource::Expression(text) => {
                let text = sql_parse::parse_expression(text).ok()?;
                let known = bind::bind_any(&text, table, &facts.environment()).ok()?;
                let slot = EXPRESSIONS + number;
                for expr in &mut parts {
                    expr.change(0, &mut |part, depth| {
                        let is_it = depth == 0 && part.is_same_as(&known);
                        if is_it {
                            *part = Expr::Slot(slot, known.ty());
                        }
                        !is_it
                    });
                }
                slot
            }
        });
    }
    let columns = slots.into_iter().zip(key);
    let columns =
        columns.map(|(slot, part)| KeyColumn { slot, ty: part.ty, is_partition_key: true });
    let spans = super::span::spans_of(&columns.collect::<Vec<_>>(), &parts, facts).spans;
    (!spans.is_empty()).then_some(spans)
}
