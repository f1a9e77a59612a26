//! Finds the keys that one run of a plan uses, before it runs.
//!
//! Constants, parameters and stable calls of built-in functions, such as `current_setting`, narrow an
//! index to some spans, a partitioned table to some partitions and a distributed one to some slots. Any
//! other condition narrows nothing.

use std::ops::Range;

use bytes::Bytes;
use sql_catalog::descriptor::distribution::{Shards, Slot};
use sql_catalog::descriptor::family::KeyRestriction;
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor, TableId};
use sql_catalog::function::{Body, Volatility};
use sql_exec::{by_parent, route};
use sql_plan::node::{Append, Insert, Scan, Values};
use sql_plan::{Effects, Expr, IndexSpan, KeyRange, Node, Plan};
use sql_rows::{Spans, row};
use sql_values::error::SqlResult;
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, SqlType, Zone};

use crate::context::StatementContext;
use crate::context::footprint::reached::Reached;
use crate::sinks::Collected;

/// A scan of more ranges, or an INSERT of more rows, counts as a use of the whole index.
const MAX_RANGES: usize = 64;

/// Returns the keys that an INSERT may add to an index, whatever its values.
pub(super) fn new_entries(insert: &Insert, index: &IndexDescriptor) -> Range<Bytes> {
    let mut span = Spans::of_index(&insert.table, index.id).cover();
    // A sequence's next value usually follows all stored keys.
    if index.primary
        && index.buckets == 0
        && insert.table.shards().is_none()
        && matches!(index.key.first(), Some((_, false)))
        && insert.input.effects() == Effects::Sequence
    {
        span.start = [&span.start[..], &[u8::MAX]].concat().into();
    }
    span
}

/// True if evaluating an expression reads no row, has no effect and needs no privilege.
fn is_stable(expr: &Expr) -> bool {
    !expr.any(&mut |part| match part {
        _ if part.ty().holds_names() => true,
        Expr::Call { function, .. } => {
            !matches!(function.body, Body::Scalar(_)) || function.volatility == Volatility::Volatile
        }
        Expr::Slot(..)
        | Expr::Outer { .. }
        | Expr::Subquery { .. }
        | Expr::Checked { .. }
        | Expr::Guarded(..) => true,
        _ => false,
    })
}

fn refers_out(expr: &Expr) -> bool {
    expr.any(&mut |part| matches!(part, Expr::Outer { .. }))
}

/// Returns a span that has all keys of a range, or `None` if that is the whole index.
fn span_of(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    range: &KeyRange,
) -> Option<Range<Bytes>> {
    if index.bucket_count() > 0 {
        // Only a whole key selects one bucket.
        let is_whole = index.unique && range.equal.len() == index.key.len();
        let key = row::point_key(table, index, is_whole.then_some(&range.equal)?).ok()?;
        return Some(key.clone()..row::after(&key));
    }
    let lower = range.lower.as_ref().map(|(value, is_inclusive)| (value, *is_inclusive));
    let upper = range.upper.as_ref().map(|(value, is_inclusive)| (value, *is_inclusive));
    row::bounded_span(table, index, &range.equal, lower, upper).ok()?
}

/// One pass over a plan.
pub(super) struct BoundKeys<'a> {
    plan: &'a Plan,
    params: &'a [Datum],
    /// The encoded tenant that rows probably have if the plan names none. Empty if there is no such guess.
    tenant: &'a [u8],
    /// The stable expressions that the pass has met, and their values if an earlier pass has found them.
    stable: Vec<Expr>,
    values: Vec<Datum>,
    pub(super) spans: Vec<Range<Bytes>>,
    /// The table and key of the row beside which an INSERT puts its first row, if nothing shows the tenant.
    pub(super) parent: Option<(TableId, Datum)>,
}

impl<'a> BoundKeys<'a> {
    fn of(
        (plan, params, tenant): (&'a Plan, &'a [Datum], &'a [u8]),
        stable: Vec<Expr>,
        values: Vec<Datum>,
    ) -> Self {
        let mut keys =
            BoundKeys { plan, params, tenant, stable, values, spans: Vec::new(), parent: None };
        plan.ctes.iter().chain([&plan.root]).for_each(|root| keys.add(root));
        keys
    }

    /// Returns the keys, unless they depend on a stable expression.
    pub(super) fn known(plan: &'a Plan, params: &'a [Datum], tenant: &'a [u8]) -> Option<Self> {
        let keys = BoundKeys::of((plan, params, tenant), Vec::new(), Vec::new());
        keys.stable.is_empty().then_some(keys)
    }

    /// Returns the keys, after evaluating the stable expressions.
    pub(super) async fn evaluated(
        cx: &mut StatementContext<'_>,
        plan: &'a Plan,
        params: &'a [Datum],
        tenant: &'a [u8],
    ) -> SqlResult<Self> {
        let keys = BoundKeys::of((plan, params, tenant), Vec::new(), Vec::new());
        if keys.stable.is_empty() {
            return Ok(keys);
        }
        let stable = keys.stable;
        let types = stable.iter().map(Expr::ty).collect();
        let mut rows = Collected::default();
        let values = Plan::of(Node::Values(Values { rows: vec![stable.clone()], types }));
        cx.run(&values, params, &mut rows).await?;
        Ok(BoundKeys::of((plan, params, tenant), stable, rows.0.pop().unwrap_or_default()))
    }

    fn value(&mut self, expr: &Expr) -> Option<Datum> {
        match expr {
            Expr::Const(value, _) => Some(value.clone()),
            Expr::Param(at, _) => self.params.get(*at).cloned(),
            _ => {
                let at = self.stable.iter().position(|known| known == expr);
                if at.is_none() && self.stable.len() < MAX_RANGES && is_stable(expr) {
                    self.stable.push(expr.clone());
                }
                self.values.get(at?).cloned()
            }
        }
    }

    /// Returns the ranges of some conditions, or `None` if they may select any key.
    fn ranges(&mut self, spans: &[IndexSpan], key: &[SqlType]) -> Option<Vec<KeyRange>> {
        let spans = Some(spans).filter(|spans| (1..=MAX_RANGES).contains(&spans.len()))?;
        // The first pass must meet all expressions.
        let values_of = |span: &IndexSpan| -> Vec<_> {
            span.exprs().into_iter().map(|expr| self.value(expr)).collect()
        };
        let values: Vec<_> = spans.iter().map(values_of).collect();
        let mut ranges = Vec::new();
        for (span, values) in spans.iter().zip(values) {
            // Another time zone moves a bound by some hours at most.
            ranges.extend(
                span.ranges(values.into_iter().collect::<Option<_>>()?, key, &|| Zone::UTC),
            );
            if ranges.len() > MAX_RANGES {
                return None;
            }
        }
        Some(ranges)
    }

    fn add(&mut self, node: &Node) {
        match node {
            // Any replica serves a plain read of a reference table.
            Node::Scan(scan) if scan.table.is_reference() && !scan.is_locking() => {}
            Node::Scan(scan) => self.add_scan(scan),
            Node::Append(append) if let Some(inputs) = self.chosen(append) => {
                return grow_stack(|| inputs.into_iter().for_each(|input| self.add(input)));
            }
            Node::Insert(insert) => self.add_insert(insert),
            Node::Update(update) if update.leaves.is_none() => {
                let table = &update.table;
                let is_assigned = |at| update.assignments.iter().any(|it| Some(it.0) == at);
                self.add_indexes(table, |index| {
                    index.key.iter().any(|(id, _)| is_assigned(table.position(*id)))
                });
            }
            Node::Delete(delete) if delete.leaves.is_none() => {
                self.add_indexes(&delete.table, |index| !index.primary);
            }
            _ => {}
        }
        grow_stack(|| {
            node.inputs(&mut |input, _| self.add(input));
            node.subplans().into_iter().for_each(|subplan| self.add(subplan));
        });
    }

    fn add_indexes(&mut self, table: &TableDescriptor, is_used: impl Fn(&IndexDescriptor) -> bool) {
        // The other entries of a distributed table mostly lie with their rows.
        let used = table.indexes.iter().filter(|index| is_used(index) && table.shards().is_none());
        self.spans.extend(used.map(|index| row::index_span(table.place(), index.id)));
    }

    /// Returns the partitions that an Append reads, if its conditions choose among them.
    fn chosen<'n>(&mut self, append: &'n Append) -> Option<Vec<&'n Node>> {
        let choice = append.choice.as_ref()?;
        let ranges = self.ranges(&choice.spans, &choice.key_types())?;
        let asked: Vec<_> = ranges.into_iter().map(KeyRestriction::from).collect();
        let is_read = |place| asked.iter().any(|asked| choice.table.family.may_have(place, asked));
        let inputs = append.inputs.iter().zip(&choice.places);
        Some(inputs.filter(|(_, place)| is_read(**place)).map(|(input, _)| input).collect())
    }

    fn add_scan(&mut self, scan: &Scan) {
        let table = &*scan.table;
        let Some(index) = table.index(scan.index).filter(|_| scan.search.is_none()) else {
            return self.spans.push(Spans::of_table(table).cover());
        };
        let types = (0..index.key.len()).map(|at| Some(row::key_column(table, index, at).ok()?.0));
        let ranges = types.collect::<Option<Vec<_>>>().and_then(|it| self.ranges(&scan.spans, &it));
        if let Some((shards, _)) = table.shards_for(index) {
            let slots = self.slots_of(scan, (index, shards), ranges);
            return self.add_slots(table, slots);
        }
        let spans = ranges.and_then(|all| all.iter().map(|it| span_of(table, index, it)).collect());
        self.spans.extend(spans.unwrap_or_else(|| vec![row::index_span(table.place(), index.id)]));
        self.add_indexes(table, |other| other.primary && !index.primary && !scan.is_index_only());
    }

    /// Adds the rows of a distributed table in some slots, or in all.
    fn add_slots(&mut self, table: &TableDescriptor, slots: Option<Vec<Slot>>) {
        let rows = row::index_span(table.place(), table.primary_id());
        match slots {
            Some(slots) => self.spans.extend(slots.iter().map(|it| row::span_in_slot(&rows, *it))),
            None => self.spans.push(Spans::of_rows(table).cover()),
        }
    }

    /// Returns the slot of the guessed tenant, if there is one.
    fn guessed(&self, shards: &Shards) -> Option<Vec<Slot>> {
        (!self.tenant.is_empty()).then(|| vec![shards.of_tenant(self.tenant)])
    }

    /// Returns the slots in which a scan's rows probably lie. Without a guess, a global key is read first.
    fn slots_of(
        &mut self,
        scan: &Scan,
        (index, shards): (&IndexDescriptor, &Shards),
        ranges: Option<Vec<KeyRange>>,
    ) -> Option<Vec<Slot>> {
        let table = &*scan.table;
        let tenants = self.ranges(&scan.tenants, &route::key(table).ok()?);
        if let Some(slots) = tenants.and_then(|all| route::slots_of(table, &all).ok()?) {
            return Some(slots);
        }
        let has_parent = by_parent::keys_of(table, index).next().is_some();
        let names_row = |span: &IndexSpan| match has_parent {
            true => !span.prefix.is_empty(),
            false => route::is_located(scan) && span.prefix.len() == index.key.len(),
        };
        if !scan.spans.is_empty() && scan.spans.iter().all(names_row) {
            // A key that comes from another table's row leads to that row's tenant, whichever it is.
            if ranges.is_none() && scan.spans.iter().flat_map(IndexSpan::exprs).any(refers_out) {
                return Some(Vec::new());
            } else if let Some(guessed) = self.guessed(shards) {
                return Some(guessed);
            }
        }
        let mut slots = Vec::new();
        for range in ranges? {
            let in_predicate = scan.always_implies_predicate();
            let found =
                route::slots_of_range((table, index, shards), &range.equal, in_predicate, None);
            slots.extend(Some(found.ok()?).filter(|found| found.len() == 1)?);
        }
        Some(slots)
    }

    fn add_insert(&mut self, insert: &Insert) {
        let Some(leaves) = &insert.leaves else {
            return self.add_entries(insert, &insert.table, &Some);
        };
        let reached = Reached::by(self.plan, self.params).tables;
        for leaf in leaves.all.iter().filter(|leaf| reached.contains(&leaf.table.id)) {
            let source = |at: usize| leaf.places.iter().position(|place| *place == Some(at));
            self.add_entries(insert, &leaf.table, &source);
        }
    }

    /// Adds the entries that an INSERT may add to `table`. `source` finds its columns in the input.
    fn add_entries(
        &mut self,
        insert: &Insert,
        table: &TableDescriptor,
        source: &dyn Fn(usize) -> Option<usize>,
    ) {
        if let Some((shards, tenant)) = table.shards().zip(table.tenant()) {
            let slot_of = |row: usize| {
                let tenant = self.inserted(&insert.input, row, source(table.position(tenant)?)?)?;
                row::slot_of_tenant(table, &tenant).ok()?
            };
            let slots = row_count(&insert.input).map(|rows| Vec::from_iter((0..rows).map(slot_of)));
            let slots = slots.and_then(|slots| slots.into_iter().collect());
            let slots = slots.or_else(|| self.guessed(shards));
            if slots.is_none()
                && let Some(column) = shards.through
                && let Some(key) = table.key_of_column(column)
                && let Some(at) = table.position(column).and_then(source)
            {
                self.parent = self.inserted(&insert.input, 0, at).map(|value| (key.target, value));
            }
            return self.add_slots(table, slots);
        }
        for index in &table.indexes {
            let entry_of = |row: usize| {
                let column = |id| self.inserted(&insert.input, row, source(table.position(id)?)?);
                let values: Vec<_> = index.key.iter().map(|(id, _)| *id).map(column).collect();
                let equal: Vec<_> = values.into_iter().map_while(|value| value).collect();
                let range = KeyRange { equal, ..KeyRange::default() };
                span_of(table, index, Some(&range).filter(|it| !it.equal.is_empty())?)
            };
            let rows = row_count(&insert.input).filter(|_| index.is_ordered());
            let spans: Vec<_> = (0..rows.unwrap_or(0)).map(entry_of).collect();
            let spans = spans.into_iter().collect::<Option<Vec<_>>>().filter(|_| rows.is_some());
            let any = || match insert.leaves {
                Some(_) => row::index_span(table.place(), index.id),
                None => new_entries(insert, index),
            };
            self.spans.extend(spans.unwrap_or_else(|| vec![any()]));
        }
    }

    /// Returns a column's value in a row of VALUES.
    fn inserted(&mut self, mut node: &Node, row: usize, mut column: usize) -> Option<Datum> {
        loop {
            match node {
                Node::Values(values) => return self.value(values.rows.get(row)?.get(column)?),
                Node::Project(project) => match project.exprs.get(column)? {
                    Expr::Slot(at, _) => (node, column) = (&*project.input, *at),
                    expr => return self.value(expr),
                },
                _ => return None,
            }
        }
    }
}

/// Returns the number of rows of a short VALUES list.
fn row_count(mut node: &Node) -> Option<usize> {
    while let Node::Project(project) = node {
        node = &project.input;
    }
    let Node::Values(values) = node else { return None };
    Some(values.rows.len()).filter(|count| *count <= MAX_RANGES)
}
