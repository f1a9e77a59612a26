//! Runs the nodes of a query. Each passes pages of rows to its parent until that has enough.

use std::collections::BTreeMap;

use sql_plan::node::SortMethod;
use sql_plan::{Expr, Node, SubqueryKind, node};
use sql_values::stack::grow_stack;
use sql_values::types::Datum;

use super::frame::{Demand, Frame, Sink, Step, Stop, Waits};
use super::index_read::{IndexRead, MAX_ROWS};
use super::reduce::Keys;
use super::rows::RowList;
use crate::eval::result_of_rows;
use crate::result_cache::{SubqueryResult, address};
use crate::spans;

/// Returns the rows that decide the value of a subquery.
pub(super) fn demand_of(kind: &SubqueryKind) -> Demand {
    match kind {
        SubqueryKind::Exists => Demand::First(1),
        SubqueryKind::Scalar | SubqueryKind::Shared(_) => Demand::First(2),
        _ => Demand::All,
    }
}

impl Frame<'_> {
    /// Returns the demanded rows of a node.
    pub(super) fn collect(&mut self, node: &Node, demand: Demand) -> Step<RowList> {
        let mut all = RowList::default();
        self.rows(node, demand, &mut |rows, _| {
            all.append(rows);
            Ok(!matches!(demand, Demand::First(count) if all.len() >= count))
        })?;
        if let Demand::First(count) = demand {
            all.truncate(count);
        }
        Ok(all)
    }

    /// Passes a node's rows to `sink`. Returns false if that wanted no more.
    pub(super) fn rows(&mut self, node: &Node, demand: Demand, sink: Sink<'_>) -> Step<bool> {
        self.spend(1)?;
        let mut count = 0;
        let sink: Sink<'_> = &mut |rows, frame| {
            count += rows.len();
            if rows.is_empty() { Ok(true) } else { sink(rows, frame) }
        };
        let read = IndexRead::of(node, self);
        let more = match &read {
            Some(read) => read.rows(demand, self, sink),
            None => grow_stack(|| self.compute_rows(node, demand, sink)),
        };
        if let Some(row_counts) = &mut self.row_counts {
            row_counts.push((address(node), count));
            if let (Node::Project(project), Some(_)) = (node, read) {
                row_counts.push((address(&project.input), count));
            }
        }
        more
    }

    fn compute_rows(&mut self, node: &Node, demand: Demand, sink: Sink<'_>) -> Step<bool> {
        let rows = match node {
            Node::Filter(filter) if self.note(node).is_some() => {
                let holds = self.holds(&filter.predicate, &[])?;
                return if holds { self.rows(&filter.input, demand, sink) } else { Ok(true) };
            }
            Node::Filter(node::Filter { input, predicate }) => {
                return self.rows(input, demand.before_filter(), &mut |mut rows, frame| {
                    frame.filter(predicate, &mut rows)?;
                    sink(rows, frame)
                });
            }
            Node::Project(node::Project { input, exprs }) => {
                return self.rows(input, demand, &mut |rows, frame| {
                    sink(frame.project(exprs.iter(), &rows)?, frame)
                });
            }
            Node::Append(append) => {
                let mut waits = Waits::reading(demand == Demand::All);
                let mut more = true;
                for input in self.inputs_of(append)? {
                    more = more && waits.pass(self.rows(input, demand, sink))? != Some(false);
                }
                return waits.end(more);
            }
            Node::Limit(limit) => return self.limit(limit, demand, sink),
            Node::Apply(apply) => return self.apply(node, apply, demand, sink),
            Node::Join(join) => return self.join(node, join, demand, sink),
            Node::Window(window) => return self.window(window, demand, sink),
            Node::RecursiveUnion(union) => return self.recurse(union, demand, sink),
            Node::Materialize(node) if node.by.is_empty() && demand == Demand::All => {
                self.once(&node.input)?
            }
            Node::Materialize(node) => return self.rows(&node.input, demand, sink),
            Node::CteScan(scan) => {
                let ctes = self.ctes;
                self.once(ctes.get(scan.index).ok_or(Stop::Unevaluated)?)?
            }
            Node::WorkTableScan(scan) => {
                let table = self.work_tables.iter().rfind(|(number, _)| *number == scan.number);
                let rows = table.ok_or(Stop::Unevaluated)?.1.clone();
                self.charge_rows(rows.len(), rows.width()).map(|()| rows)?
            }
            Node::Values(node::Values { rows, types }) => {
                self.charge_rows(rows.len(), types.len())?;
                let mut out = RowList::with_capacity(types.len(), rows.len());
                self.each(rows.len(), |at, frame| frame.push(rows[at].iter(), &[], &mut out))?;
                out
            }
            Node::Sort(sort) if sort.keys.is_empty() => {
                return self.rows(&sort.input, demand, sink);
            }
            Node::Sort(sort) => {
                let mut limit = self.bound(sort.limit.as_ref())?.unwrap_or(usize::MAX);
                let rows = match (sort.method, &*sort.input) {
                    (SortMethod::Merge | SortMethod::Concatenate, Node::Append(append)) => {
                        if let Demand::First(rows) = demand {
                            limit = limit.min(rows);
                        }
                        self.first_of_each(append, limit, demand)?
                    }
                    _ => self.sort_input(sort, limit)?,
                };
                let keys = self.project(sort.keys.iter().map(|key| &key.expr), &rows)?;
                let mut positions: Vec<usize> = (0..rows.len()).collect();
                Keys::ordering(&sort.keys).sort(&mut positions, &keys, self)?;
                positions.truncate(limit);
                rows.pick(&positions)
            }
            Node::Distinct(node::Distinct { input, on }) => {
                let rows = self.collect(input, Demand::All)?;
                let positions = if on.is_empty() {
                    Keys::grouping(input.types()).distinct(&rows, self)?
                } else {
                    let keys = self.project(on.iter(), &rows)?;
                    Keys::grouping(on.iter().map(Expr::ty)).distinct(&keys, self)?
                };
                rows.pick(&positions)
            }
            Node::VirtualScan(scan) => self.system_rows(scan)?,
            Node::TableFunction(function) => return self.function_rows(function, sink),
            Node::Aggregate(aggregate) => self.aggregate(aggregate)?,
            _ => return Err(Stop::Unevaluated),
        };
        sink(rows, self)
    }

    /// Returns the inputs of an Append, without the partitions that the outer rows rule out.
    fn inputs_of<'n>(&mut self, append: &'n node::Append) -> Step<Vec<&'n Node>> {
        let Some(choice) = append.choice.as_ref().filter(|choice| !choice.spans.is_empty()) else {
            return Ok(append.inputs.iter().collect());
        };
        let context = self.context()?;
        let types = choice.key_types();
        let mut ranges = Vec::new();
        for span in &choice.spans {
            let values = span.exprs().into_iter().map(|expr| self.value(expr, &[]));
            let values = values.collect::<Step<Vec<_>>>()?;
            ranges.extend(span.ranges(values, &types, &|| context.eval.zone()));
            self.spend(ranges.len())?;
        }
        Ok(spans::inputs_within(choice, ranges).into_iter().map(|at| &append.inputs[at]).collect())
    }

    /// Returns the first rows of each ordered input. They include the first rows of the merge.
    fn first_of_each(
        &mut self,
        append: &node::Append,
        rows: usize,
        demand: Demand,
    ) -> Step<RowList> {
        let inputs = self.inputs_of(append)?;
        let mut all = RowList::default();
        // The operator reads only a share of each input. Partitions are exempt, because a
        // program has them only for each outer row, where the operator would take a round trip.
        let is_wasteful = demand != Demand::All && rows.saturating_mul(inputs.len()) > MAX_ROWS;
        if is_wasteful && append.choice.is_none() {
            return Err(Stop::Many);
        }
        let demand = if rows == usize::MAX { Demand::All } else { Demand::First(rows) };
        self.each(inputs.len(), |at, frame| {
            let rows = frame.collect(inputs[at], demand)?;
            if !rows.is_empty() {
                all.append(rows);
            }
            Ok(())
        })?;
        Ok(all)
    }

    fn limit(&mut self, node: &node::Limit, demand: Demand, sink: Sink<'_>) -> Step<bool> {
        let mut skip = self.bound(node.offset.as_ref())?.unwrap_or(0);
        let mut keep = self.bound(node.limit.as_ref())?.unwrap_or(usize::MAX);
        let demand = match (demand, keep) {
            (_, 0) => return Ok(true),
            (Demand::First(rows), _) => Demand::First(rows.min(keep).saturating_add(skip)),
            (_, usize::MAX) => demand,
            _ => Demand::First(keep.saturating_add(skip)),
        };
        let mut more = true;
        self.rows(&node.input, demand, &mut |mut rows, frame| {
            skip -= rows.skip(skip);
            rows.truncate(keep);
            keep -= rows.len();
            more = sink(rows, frame)?;
            Ok(more && keep > 0)
        })?;
        Ok(more)
    }

    /// Returns the rows of an uncorrelated node, which runs for its first reader.
    fn once(&mut self, node: &Node) -> Step<RowList> {
        let rows = match self.kept.get(&address(node)) {
            Some(rows) => rows.clone(),
            None => self.collect(node, Demand::All)?,
        };
        self.charge_rows(rows.len(), rows.width())?;
        self.kept.entry(address(node)).or_insert_with(|| rows.clone());
        Ok(rows)
    }

    fn recurse(
        &mut self,
        node: &node::RecursiveUnion,
        demand: Demand,
        sink: Sink<'_>,
    ) -> Step<bool> {
        let keys = node.distinct.then(|| Keys::grouping(node.base.types()));
        let mut seen = RowList::default();
        let mut waits = Waits::reading(demand == Demand::All);
        let mut rows = self.collect(&node.base, Demand::All)?;
        loop {
            if let Some(keys) = &keys {
                let known = seen.len();
                seen.append(rows.clone());
                let first = keys.distinct(&seen, self)?;
                let new: Vec<_> = first.iter().filter_map(|at| at.checked_sub(known)).collect();
                rows = rows.pick(&new);
            }
            if rows.is_empty() || waits.pass(sink(rows.clone(), self))? == Some(false) {
                return waits.end(rows.is_empty());
            }
            self.work_tables.push((node.number, rows));
            let next = self.collect(&node.step, Demand::All);
            self.work_tables.pop();
            rows = next?;
        }
    }

    /// Runs a subquery unless its result is known. One that holds only for `row` goes to `local`.
    pub(super) fn answer(
        &mut self,
        subquery: &Expr,
        row: &[Datum],
        local: &mut BTreeMap<usize, SubqueryResult>,
    ) -> Step<()> {
        let Expr::Subquery { kind, plan, .. } = subquery else { return Err(Stop::Unevaluated) };
        let id = address(plan);
        let bytes_left = self.bytes_left;
        if local.contains_key(&id) || self.answers.contains_key(&id) {
            return Ok(());
        }
        let rows = self.with_outer(row, |frame| frame.collect(plan, demand_of(kind)));
        let lasts = rows.is_ok() && self.query.uncorrelated.contains(&id);
        if !lasts {
            // Only the expression's value outlives the row.
            self.bytes_left = bytes_left;
        }
        let result = result_of_rows(kind, plan, &mut rows?.iter(), &self.context()?.eval);
        let results = if lasts { &mut self.answers } else { local };
        results.insert(id, result.map_err(Stop::of_call)?);
        Ok(())
    }
}
