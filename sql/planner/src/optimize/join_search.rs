//! Searches a join graph for the cheapest order and methods: by dynamic programming over all
//! connected sets of relations if there are few, and otherwise greedily.

use std::rc::Rc;

use sql_plan::node::JoinMethod;
use sql_plan::{JoinKind, Node, PlanMethod};

use super::cost::{self, Cost};
use super::facts::Facts;
use super::few_rows::is_narrow;
use super::join_graph::{Edge, Graph, Set, is_open_ended, is_subset};
use super::join_lookup::{Lookup, Lookups};
use super::properties::waits_as_safely;

/// The most relations for dynamic programming, which examines 3^n pairs of sets.
const MAX_EXHAUSTIVE: usize = 8;
/// The number of first relations that the greedy search tries.
const GREEDY_STARTS: usize = 4;
/// The most relations for several starts, each of which takes cubic time.
const MAX_RESTARTED: usize = 32;
/// Added for a departure from the written order, so that small inputs keep their row order.
const REORDERING: f64 = 5.0;
/// The most outer rows whose lookups are favoured over reading a larger input whole.
const PAGE_ROWS: f64 = 1_000.0;
/// The factor by which their round trips count less.
const PAGE_DISCOUNT: f64 = 8.0;
/// The most row-by-row lookups that get this discount. Each really takes most of its estimate, so
/// many more would lose to a cached scan.
const DISCOUNTED_LOOKUPS: f64 = 300.0;

/// A plan for a set of relations.
pub(super) struct Candidate {
    pub(super) set: Set,
    pub(super) cost: Cost,
    /// The last join. `None` for a single relation.
    pub(super) join: Option<(Rc<Candidate>, Rc<Candidate>, Method)>,
}

pub(super) enum Method {
    Hash(JoinMethod),
    /// If the left side is a semi join's subquery, its distinct keys look up the other side.
    Lookup(Rc<Lookup>),
    /// The distinct keys of a semi join's subquery look up candidates. A hash join with the same
    /// subquery then tests the whole condition, so that no row is repeated.
    Candidates(Rc<Lookup>),
}

pub(super) struct Search<'a> {
    pub(super) graph: &'a Graph,
    pub(super) facts: &'a Facts<'a>,
    pub(super) lookups: Lookups,
    /// The part of the result that will be read.
    pub(super) fraction: f64,
    /// The relation whose order the result must keep, and the cost of reading it in that order.
    pub(super) driver: Option<(usize, Cost)>,
}

impl Search<'_> {
    pub(super) fn best(&mut self) -> Rc<Candidate> {
        let count = self.graph.relations.len();
        let is_small = count <= MAX_EXHAUSTIVE
            && self.facts.may_continue(1 << count)
            && self.facts.spend((1 << count) * self.graph.predicates.len().max(1));
        is_small.then(|| self.exhaustive()).flatten().unwrap_or_else(|| self.greedy())
    }

    fn relation(&self, at: usize) -> Rc<Candidate> {
        let ordered = self.driver.filter(|(driver, _)| *driver == at);
        let cost = ordered.map_or(self.graph.relations[at].cost, |(_, cost)| cost);
        Rc::new(Candidate { set: 1 << at, cost, join: None })
    }

    fn has_driver(&self, set: Set) -> bool {
        self.driver.is_some_and(|(at, _)| is_subset(1 << at, set))
    }

    /// Returns the cost by which plans for one set are compared.
    fn price(&self, candidate: &Candidate) -> f64 {
        let is_buffered = self.driver.is_some() && !self.has_driver(candidate.set);
        candidate.cost.up_to(if is_buffered { 1.0 } else { self.fraction })
    }

    /// Returns `None` if the predicates leave no way without a cross product.
    fn exhaustive(&mut self) -> Option<Rc<Candidate>> {
        let mut best: Vec<Option<Rc<Candidate>>> = vec![None];
        let mut found = Vec::new();
        for set in 1..1usize << self.graph.relations.len() {
            if set.is_power_of_two() {
                best.push(Some(self.relation(set.trailing_zeros() as usize)));
                continue;
            }
            let mut part = (set - 1) & set;
            while part > 0 {
                if let (Some(left), Some(right)) = (&best[part], &best[set ^ part]) {
                    self.joins(left, right, false, &mut found);
                }
                part = (part - 1) & set;
            }
            // Estimates differ between orders. The largest has assumed the least independence.
            let rows = found.iter().map(|one: &Candidate| one.cost.rows).fold(1.0, f64::max);
            let cheapest = found.drain(..).min_by(|a, b| self.price(a).total_cmp(&self.price(b)));
            best.push(
                cheapest.map(|one| Rc::new(Candidate { cost: Cost { rows, ..one.cost }, ..one })),
            );
        }
        best.pop().flatten()
    }

    fn greedy(&mut self) -> Rc<Candidate> {
        let all: Vec<_> = (0..self.graph.relations.len()).map(|at| self.relation(at)).collect();
        let mut starts = all.clone();
        starts.retain(|one| match self.driver {
            Some(_) => self.has_driver(one.set),
            None => self.graph.dependent(one.set).is_none(),
        });
        starts.sort_by(|a, b| self.outlook(a).total_cmp(&self.outlook(b)));
        let restarts = self.facts.spend(all.len().pow(2)) && all.len() <= MAX_RESTARTED;
        starts.truncate(if restarts { GREEDY_STARTS } else { 1 });
        let plans: Vec<_> = starts.into_iter().map(|start| self.extend(start, &all)).collect();
        let best = plans.into_iter().min_by(|a, b| self.price(a).total_cmp(&self.price(b)));
        best.expect("the first relation is independent")
    }

    /// Ranks plans for different sets by their cost and that of one more lookup for each row.
    fn outlook(&self, candidate: &Candidate) -> f64 {
        self.price(candidate) + candidate.cost.rows * self.fraction * cost::FETCH
    }

    /// Adds the most promising relation until none is left.
    fn extend(&mut self, mut joined: Rc<Candidate>, all: &[Rc<Candidate>]) -> Rc<Candidate> {
        for _ in 1..all.len() {
            let mut found = Vec::new();
            let is_cancelled = !self.facts.may_continue(all.len() + self.graph.predicates.len());
            for allow_product in [false, true] {
                for next in all.iter().filter(|next| !is_subset(next.set, joined.set)) {
                    self.joins(&joined, next, allow_product, &mut found);
                    self.joins(next, &joined, allow_product, &mut found);
                    if is_cancelled && !found.is_empty() {
                        break;
                    }
                }
                if !found.is_empty() {
                    break;
                }
            }
            let best = found.into_iter().min_by(|a, b| self.outlook(a).total_cmp(&self.outlook(b)));
            joined = Rc::new(best.expect("the first missing relation requires only earlier ones"));
        }
        joined
    }

    /// Adds the valid ways to join `left` with `right`.
    fn joins(
        &mut self,
        left: &Rc<Candidate>,
        right: &Rc<Candidate>,
        allow_product: bool,
        found: &mut Vec<Candidate>,
    ) {
        let graph = self.graph;
        if self.has_driver(right.set) {
            return;
        }
        if let Some(subquery) = graph.dependent(left.set) {
            return found.extend(self.reversed_semi_join(subquery, left, right));
        }
        let kind = match graph.dependent(right.set).map(|at| &graph.relations[at]) {
            Some(relation) if !is_subset(relation.requires, left.set) => return,
            Some(relation) => relation.kind,
            None => JoinKind::Inner,
        };
        let edge = graph.edge(left.set, right.set);
        let is_product = kind == JoinKind::Inner && edge.on.is_empty();
        if is_product
            && !allow_product
            && !(graph.is_isolated(left.set) && graph.is_isolated(right.set))
        {
            return;
        }
        let (matching, kept) = graph.selectivity(&edge, left.set, right.set);
        let rows = matching.rows(kind, left.cost.rows, right.cost.rows);
        let facts = self.facts;
        let mut add = |method, cost: Cost| {
            found.push(candidate(left, right, method, cost.streaming(0.0, rows * kept), facts));
        };
        let has_keys =
            edge.on.iter().any(|at| graph.predicates[*at].key(left.set, right.set).is_some());
        let is_pinned = graph.pinned & (left.set | right.set) != 0;
        let is_commuted = kind == JoinKind::Inner
            && !self.has_driver(left.set)
            && right.set.trailing_zeros() < left.set.trailing_zeros();
        // JOIN-GRAPH-1. The caller also tries the opposite order.
        if !(is_pinned && is_commuted) {
            let cost = left.cost.hash_join(right.cost, has_keys, rows);
            add(Method::Hash(JoinMethod::BuildRight), cost);
        }
        if kind != JoinKind::Inner && has_keys && !is_pinned && !self.has_driver(left.set) {
            add(Method::Hash(JoinMethod::BuildLeft), left.cost.build_left_join(right.cost, rows));
        }
        // A subquery with SKIP LOCKED or NOWAIT must run before the left side waits for its row.
        let runs_first = kind == JoinKind::Semi
            && graph.locking & left.set != 0
            && graph.locking & right.set != 0
            && is_narrow(&graph.relations[right.set.trailing_zeros() as usize].node);
        if !runs_first && let Some(lookup) = self.lookup(right.set, &edge) {
            // The lookup's own estimate assumes that every unique key exists. A semi or anti join
            // stops early only if the join's estimate also expects many matches.
            let matches = matching.rows(JoinKind::Inner, 1.0, right.cost.rows);
            let mut inner =
                Cost { rows: cost::clamp_rows(matches).min(lookup.cost.rows), ..lookup.cost };
            // A page of lookups costs the same however large the table grows, and needs no column cache.
            let lookups = left.cost.rows * self.fraction;
            if !is_pinned && lookups <= PAGE_ROWS && right.cost.rows > 2.0 * PAGE_ROWS {
                let share = (DISCOUNTED_LOOKUPS / lookups).min(1.0);
                match lookup.is_batched {
                    true => inner.run -= inner.run.min(cost::SEEK) / 2.0,
                    false => inner.startup *= share / PAGE_DISCOUNT + (1.0 - share),
                }
            }
            let mut cost = left.cost.apply(kind, inner, lookup.is_batched, rows);
            // Each open-ended lookup may lock as much as the scan that it replaces.
            if is_open_ended(&lookup.node) {
                cost.startup += graph.relations[right.set.trailing_zeros() as usize].surcharge;
            }
            add(Method::Lookup(lookup), cost);
        }
    }

    fn lookup(&mut self, set: Set, edge: &Edge) -> Option<Rc<Lookup>> {
        let relation = set.is_power_of_two().then_some(set.trailing_zeros() as usize)?;
        self.lookups.get(self.graph, relation, &edge.on, self.facts)
    }

    /// If a semi join has only equalities, each distinct key of its subquery finds different rows.
    /// Otherwise the rows are made distinct by their primary key.
    fn reversed_semi_join(
        &mut self,
        subquery: usize,
        left: &Rc<Candidate>,
        right: &Rc<Candidate>,
    ) -> Option<Candidate> {
        let graph = self.graph;
        let relation = &graph.relations[subquery];
        if relation.kind != JoinKind::Semi
            || relation.requires != right.set
            || graph.dependent(right.set).is_some()
        {
            return None;
        }
        let edge = graph.edge(left.set, right.set);
        if !edge.on.iter().all(|at| graph.predicates[*at].key(left.set, right.set).is_some()) {
            // The conditions now see the pairs after a row's first match too.
            let is_safe = |at: &usize| self.facts.never_fails(&graph.predicates[*at].expr);
            if graph.pinned != 0
                || !edge.on.iter().all(is_safe)
                || graph.row_key(right.set).is_none()
            {
                return self.semi_join_of_candidates(edge, left, right);
            }
        }
        let lookup = self.lookup(right.set, &edge)?;
        let (matching, kept) = graph.selectivity(&edge, right.set, left.set);
        let rows = matching.rows(JoinKind::Semi, right.cost.rows, left.cost.rows) * kept;
        let keys = left.cost.streaming(cost::HASH_ROW, left.cost.rows);
        let cost = keys.apply(JoinKind::Inner, lookup.cost, lookup.is_batched, rows);
        Some(candidate(left, right, Method::Lookup(lookup), cost, self.facts))
    }

    /// See [`Method::Candidates`]. Row locks and rechecks treat it as two ordinary joins.
    fn semi_join_of_candidates(
        &mut self,
        mut edge: Edge,
        left: &Rc<Candidate>,
        right: &Rc<Candidate>,
    ) -> Option<Candidate> {
        let graph = self.graph;
        let facts = self.facts;
        let [subquery, table] = [left, right].map(|it| &graph.relations[it.set.ilog2() as usize]);
        // Both runs of the subquery must yield the same rows.
        let may_differ = |node: &Node| match node {
            Node::Limit(limit) => !limit.is_barrier(),
            Node::Distinct(_) | Node::Window(_) | Node::Aggregate(_) => true,
            Node::WorkTableScan(_) | Node::ScopedWith(_) => true,
            _ => false,
        };
        if graph.pinned & left.set != 0 || subquery.source.as_ref()?.contains(&may_differ) {
            return None;
        }
        let (matching, kept) = graph.selectivity(&edge, right.set, left.set);
        let rows = matching.rows(JoinKind::Semi, right.cost.rows, left.cost.rows) * kept;
        edge.on.retain(|at| graph.predicates[*at].key(left.set, right.set).is_some());
        let lookup = self.lookup(right.set, &edge)?;
        let keys = left.cost.streaming(cost::HASH_ROW, left.cost.rows);
        let count = keys.rows * lookup.cost.rows;
        let found = keys.apply(JoinKind::Inner, lookup.cost, lookup.is_batched, count);
        // The lookups may lock candidates that fail the test, so the scan's surcharge does not count.
        let pays = waits_as_safely(&lookup.node, &table.node, facts)
            && found.total() - keys.total() < right.cost.total() - table.surcharge
            && facts.spend(subquery.node.size());
        let cost = found.hash_join(left.cost, true, rows);
        pays.then(|| candidate(left, right, Method::Candidates(lookup), cost, facts))
    }
}

fn candidate(
    left: &Rc<Candidate>,
    right: &Rc<Candidate>,
    method: Method,
    mut cost: Cost,
    facts: &Facts<'_>,
) -> Candidate {
    let is_as_written = left.set >> right.set.trailing_zeros() == 0
        && !matches!(method, Method::Hash(JoinMethod::BuildLeft));
    if !is_as_written {
        cost.startup += REORDERING;
    }
    // Either side of a join may be hashed, as long as the same tables meet.
    let joined = left.set | right.set;
    let last = 1 << joined.ilog2();
    if joined & joined.wrapping_add(1) != 0 || ![left.set, right.set].contains(&last) {
        cost.startup += facts.penalty(PlanMethod::JoinReordering);
    }
    cost.startup += facts.penalty(match method {
        Method::Hash(_) => PlanMethod::HashJoin,
        Method::Lookup(_) | Method::Candidates(_) => PlanMethod::LookupJoin,
    });
    Candidate { set: left.set | right.set, cost, join: Some((left.clone(), right.clone(), method)) }
}
