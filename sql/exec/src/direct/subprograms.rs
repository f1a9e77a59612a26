//! The compiled parts of a plan that does not run as one query: its subqueries, the inner plans of
//! its Applies, and its recursions (DIRECT-6).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use sql_plan::{Expr, JoinKind, Node, SubqueryKind, node};
use sql_rows::Row;
use sql_rows::row::encode_passing;
use sql_values::error::SqlResult;
use sql_values::memory::row_bytes;
use sql_values::stack::grow_stack;

use super::compile::Query;
use super::fetch::Fetches;
use super::frame::{Demand, Frame, Inputs, Stop};
use super::join::inner_demand;
use super::nodes::demand_of;
use crate::batch::{FULL_BYTES, MAX_ROWS};
use crate::context::{Computed, Run, Subprograms};
use crate::read::ResolvedScan;
use crate::result_cache::address;

/// The most parts of one plan that the compiler tries.
const MAX_ATTEMPTS: usize = 64;

/// The compiled parts of a plan, by the address of their top node.
#[derive(Default)]
pub(super) struct Parts {
    parts: BTreeMap<usize, Part>,
    attempts: usize,
}

struct Part {
    query: Query,
    demand: Demand,
    /// The level and slot of each outer value that it reads.
    outer: BTreeSet<(usize, usize)>,
}

/// Returns the input that every run of a node reads, and how much of it.
fn first_input(node: &Node, demand: Demand) -> Option<(&Node, Demand)> {
    match node {
        Node::Project(node::Project { input, .. }) => Some((input, demand)),
        Node::Sort(sort) if sort.is_whole() => Some((&sort.input, Demand::All)),
        Node::Aggregate(node::Aggregate { input, .. }) => Some((input, Demand::All)),
        Node::Limit(limit) if matches!(&*limit.input, Node::Sort(sort) if sort.is_whole()) => {
            first_input(&limit.input, demand)
        }
        Node::Apply(node::Apply { input, .. }) if demand == Demand::All => Some((input, demand)),
        _ => None,
    }
}

fn without_cache(plan: &Node) -> &Node {
    if let Node::Materialize(cache) = plan { &cache.input } else { plan }
}

/// Adds the outer values that a node reads, which is `depth` levels within a part.
fn outer_slots(node: &Node, depth: usize, found: &mut BTreeSet<(usize, usize)>) {
    node.exprs(&mut |expr| {
        expr.look(&mut |part, further| {
            if let Expr::Outer { level, slot, .. } = part {
                found.extend(level.checked_sub(depth + further).map(|level| (level, *slot)));
            }
        });
    });
    grow_stack(|| node.inputs(&mut |input, further| outer_slots(input, depth + further, found)));
}

impl Parts {
    pub(super) fn of(root: &Node, ctes: &[Arc<Node>]) -> Option<Arc<dyn Subprograms>> {
        let mut parts = Parts::default();
        ctes.iter().map(|cte| &**cte).chain([root]).for_each(|node| parts.search(node));
        if parts.parts.is_empty() { None } else { Some(Arc::new(parts)) }
    }

    fn search(&mut self, node: &Node) {
        let is_recursion = |node: &Node| matches!(node, Node::RecursiveUnion(_));
        match node {
            _ if self.attempts >= MAX_ATTEMPTS => return,
            // The operator stops at a row that only it can tell.
            Node::Apply(node::Apply {
                kind: JoinKind::Semi | JoinKind::Anti,
                condition: Some(_),
                ..
            }) => {}
            Node::Apply(apply) if apply.batched_scan().is_none() => {
                self.add(&apply.inner, inner_demand(apply));
            }
            Node::Sort(sort) if sort.is_whole() && sort.input.contains(&is_recursion) => {
                self.add(&sort.input, Demand::All);
            }
            _ => {}
        }
        grow_stack(|| {
            node.exprs(&mut |expr| self.search_expr(expr));
            node.inputs(&mut |input, _| self.search(input));
        });
    }

    fn search_expr(&mut self, expr: &Expr) {
        if let Expr::Subquery { kind, plan, .. } = expr {
            if *kind != SubqueryKind::Any {
                self.add(plan, demand_of(kind));
            }
            self.search(plan);
        }
        expr.parts(&mut |part| grow_stack(|| self.search_expr(part)));
    }

    /// Compiles a plan, or else the largest part that its every run begins with.
    fn add(&mut self, plan: &Node, demand: Demand) {
        // The operators cache the rows of such a scan for all outer rows.
        let is_repeated = |node: &Node| {
            let Node::Scan(scan) = node else {
                return matches!(node, Node::VirtualScan(_)) && !node.is_correlated();
            };
            let mut keys = scan.spans.iter().flat_map(|span| span.exprs());
            !ResolvedScan::reads_one_key(scan)
                && !keys.any(|key| key.any(&mut |part| matches!(part, Expr::Outer { .. })))
        };
        let mut next = Some((without_cache(plan), demand));
        while let Some((node, demand)) = next.filter(|_| self.attempts < MAX_ATTEMPTS) {
            self.attempts += 1;
            if let Some(query) = Query::of(node, &[]) {
                let mut outer = BTreeSet::new();
                outer_slots(node, 0, &mut outer);
                if outer.is_empty() && !plan.is_correlated() || !node.contains(&is_repeated) {
                    self.parts.insert(address(node), Part { query, demand, outer });
                    return;
                }
            }
            next = first_input(node, demand);
        }
    }

    /// Returns what [`Parts::add`] has compiled of a plan.
    fn part_of<'n>(&self, plan: &'n Node) -> Option<(&'n Node, &Part)> {
        let mut node = without_cache(plan);
        loop {
            if let Some(part) = self.parts.get(&address(node)) {
                return Some((node, part));
            }
            node = first_input(node, Demand::All)?.0;
        }
    }

    async fn run_one(&self, node: &Node, run: &mut Run<'_>) -> SqlResult<Option<Vec<Row>>> {
        let Some(part) = self.parts.get(&address(node)) else { return Ok(None) };
        if let Some(known) = run.shared.computed.get(&address(node))
            && let Some(computed) = part.key(&run.outer).and_then(|key| known.get(&key))
        {
            if let Some(profile) = &mut run.shared.profile {
                computed.row_counts.iter().for_each(|(node, rows)| profile.count(*node, *rows));
            }
            return Ok(computed.rows.clone());
        }
        // The operators measure each node.
        if run.shared.profile.is_some() || !part.query.should_try() {
            return Ok(None);
        }
        let mut fetches = Fetches::default();
        loop {
            if let Some(computed) = part.pass(node, &mut fetches, run)? {
                return Ok(computed.rows);
            }
            if !fetches.round(run.txn).await? {
                part.query.note_outcome(true);
                return Ok(None);
            }
        }
    }

    async fn run_many(&self, runs: Vec<(&Node, Row)>, run: &mut Run<'_>) -> SqlResult<()> {
        let mut waiting = Vec::new();
        let mut seen = BTreeSet::new();
        for (plan, row) in runs {
            let Some((node, part)) = self.part_of(plan) else { continue };
            run.shared.computed.remove(&address(node));
            run.outer.push(row);
            let (Some(key), Some(row)) = (part.key(&run.outer), run.outer.pop()) else { continue };
            let is_cached = matches!(plan, Node::Materialize(cache)
                if run.shared.materialized.get(&(std::ptr::from_ref(cache).addr(), key.clone()), 0).is_some());
            if !is_cached && seen.insert((address(node), key.clone())) && part.query.should_try() {
                waiting.push((node, part, key, row));
            }
        }
        let [(first, ..), _, ..] = waiting[..] else { return Ok(()) };
        let measurement = run.begin_measuring();
        let mut fetches = Fetches::default();
        let mut bytes = 0;
        loop {
            for (node, part, key, row) in std::mem::take(&mut waiting) {
                run.step().await?;
                run.outer.push(row);
                let computed = part.pass(node, &mut fetches, run);
                let row = run.outer.pop().unwrap_or_default();
                let Some(mut computed) = computed? else {
                    waiting.push((node, part, key, row));
                    continue;
                };
                let rows = computed.rows.iter().flatten();
                let size = key.len() + rows.map(|row| row_bytes(row)).sum::<usize>();
                bytes += size;
                // The remaining rows run when they are needed.
                if bytes > FULL_BYTES || computed.held.grow(size).is_err() {
                    waiting.clear();
                    break;
                }
                run.shared.computed.entry(address(node)).or_default().insert(key, computed);
            }
            if waiting.is_empty() || !fetches.round(run.txn).await? {
                run.end_measuring(measurement, first, 0, 0);
                return Ok(());
            }
        }
    }
}

impl Part {
    /// Encodes the outer values that decide the rows, as a Materialize does.
    fn key(&self, outer: &[Row]) -> Option<Bytes> {
        let mut key = BytesMut::new();
        for (level, slot) in &self.outer {
            key.unsplit(encode_passing(outer.iter().nth_back(*level)?.get(*slot)?).ok()?);
        }
        Some(key.freeze())
    }

    /// Makes one pass. Returns `None` if it needs a round of `fetches`.
    fn pass(
        &self,
        node: &Node,
        fetches: &mut Fetches,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Computed>> {
        let ctx = run.ctx;
        let inputs = Inputs {
            params: ctx.params,
            interrupt: ctx.eval.interrupt,
            tenant: ctx.tenant,
            routes: ctx.routes,
            context: Some(ctx),
        };
        let mut frame = Frame::new(&self.query, node, run.txn, inputs, fetches);
        frame.outer = std::mem::take(&mut run.outer);
        frame.row_indexes = Some(&run.shared.row_indexes);
        frame.row_counts = run.shared.profile.as_ref().map(|_| Vec::new());
        let rows = frame.pass(self.demand, &|key, access| ctx.changes.count_access(key, access));
        run.outer = std::mem::take(&mut frame.outer);
        let (rows, row_counts) = match rows {
            // An operator returns them as one batch.
            Ok(rows) if rows.len() <= MAX_ROWS => {
                (Some(rows.iter().map(<[_]>::to_vec).collect()), frame.row_counts.take())
            }
            Ok(_) | Err(Stop::Many | Stop::Unevaluated) => (None, None),
            Err(Stop::Blocked) => return Ok(None),
            Err(Stop::Error(error)) => return Err(*error),
        };
        let row_counts = row_counts.unwrap_or_default();
        let held = run.shared.pool.reserve();
        Ok(Some(Computed { rows, row_counts, held }))
    }
}

impl Subprograms for Parts {
    fn has(&self, node: &Node) -> bool {
        self.parts.contains_key(&address(node))
    }

    fn reads_for_each_row(&self, plan: &Node) -> bool {
        self.part_of(plan)
            .is_some_and(|(_, it)| !it.outer.is_empty() && !it.query.accesses.is_empty())
    }

    fn rows<'f>(
        &'f self,
        node: &'f Node,
        run: &'f mut Run<'_>,
    ) -> BoxFuture<'f, SqlResult<Option<Vec<Row>>>> {
        Box::pin(self.run_one(node, run))
    }

    fn run_ahead<'f>(
        &'f self,
        runs: Vec<(&'f Node, Row)>,
        run: &'f mut Run<'_>,
    ) -> BoxFuture<'f, SqlResult<()>> {
        Box::pin(self.run_many(runs, run))
    }
}
