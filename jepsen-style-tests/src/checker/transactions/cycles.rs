//! Finds short dependency cycles of each kind.
//!
//! Strongly connected components show in linear time whether a cycle exists, so the budget never
//! hides one. It only limits the search for a shorter or more severe cycle in each component.

use std::collections::BTreeMap;

use super::graph::{
    Graph, Kinds, PROCESS, REALTIME, RW, RW_REALTIME, Rule, Scratch, Sets, WR, WW, WW_REALTIME,
};
use super::model::{Order, Shape};

/// Maximum edges visited per component and cycle kind.
const SET_BUDGET: u64 = 2_000_000;

/// A cycle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cycle {
    /// Each must come before the next, and the last before the first.
    pub(super) txns: Vec<usize>,
    /// The kind of dependency from each transaction to the next.
    pub(super) steps: Vec<Kinds>,
}

impl Order {
    /// Returns this order's additional dependency kinds, and its anti-dependency kinds.
    fn kinds(self) -> (Kinds, Kinds) {
        match self {
            Order::Data => (0, RW),
            Order::Process => (PROCESS, RW),
            Order::Realtime => (PROCESS | REALTIME | WW_REALTIME, RW | RW_REALTIME),
        }
    }
}

/// A cycle and its classification.
type ClassifiedCycle = (Shape, Order, Cycle);

/// Returns the shortest cycle found for each kind and strongly connected component.
pub(super) fn find(graph: &Graph) -> Vec<ClassifiedCycle> {
    let mut found = Vec::new();
    let mut scratch = graph.scratch();
    for order in [Order::Data, Order::Process, Order::Realtime] {
        let (then, rw) = order.kinds();
        let every = Rule { then: WW | WR | then, rw, adjacent: true };
        let sets = graph.components(every);
        if sets.is_empty() {
            continue;
        }
        let writes = Rule { then: WW | then, rw: 0, adjacent: true };
        let writes = CycleSearch::new(graph, writes, WW | then);
        keep(&mut found, order, writes.cycles(&mut scratch, CycleSearch::through));
        let seen = CycleSearch::new(graph, Rule { rw: 0, ..every }, WR);
        keep(&mut found, order, seen.cycles(&mut scratch, CycleSearch::through));
        let apart = CycleSearch::new(graph, Rule { adjacent: false, ..every }, rw);
        keep(&mut found, order, apart.cycles(&mut scratch, CycleSearch::through_one_rw));
        keep(&mut found, order, apart.cycles(&mut scratch, CycleSearch::through));
        let every = CycleSearch { graph, rule: every, sets, first: rw };
        keep(&mut found, order, every.cycles(&mut scratch, CycleSearch::through_two_rw));
        if !found.iter().any(|(_, other, _)| *other == order) {
            // The budget ran out before finding adjacent anti-dependencies. Accept any cycle.
            keep(&mut found, order, every.cycles(&mut scratch, CycleSearch::through));
        }
    }
    found.sort_by(|(a, less, one), (b, more, other)| {
        let key = |shape, order, cycle: &Cycle| (order, shape, cycle.txns.len());
        (key(*a, *less, one), &one.txns).cmp(&(key(*b, *more, other), &other.txns))
    });
    found.dedup();
    found
}

/// Keeps the cycles that need `order` and whose shape was not found under a weaker order.
fn keep(found: &mut Vec<ClassifiedCycle>, order: Order, cycles: Vec<Cycle>) {
    for mut cycle in cycles {
        let (shape, needs) = classify(&cycle);
        let known = found.iter().any(|(other, less, _)| *other == shape && *less < order);
        if needs == order && !known {
            let first = (0..cycle.txns.len()).min_by_key(|at| cycle.txns[*at]).unwrap_or(0);
            cycle.txns.rotate_left(first);
            cycle.steps.rotate_left(first);
            found.push((shape, order, cycle));
        }
    }
}

/// Classifies a cycle.
fn classify(cycle: &Cycle) -> (Shape, Order) {
    let is_rw = |kind: &Kinds| kind & (RW | RW_REALTIME) != 0;
    let rw = cycle.steps.iter().filter(|kind| is_rw(kind)).count();
    let next = cycle.steps.iter().cycle().skip(1);
    let adjacent = cycle.steps.iter().zip(next).any(|(kind, next)| is_rw(kind) && is_rw(next));
    let shape = match rw {
        0 if cycle.steps.contains(&WR) => Shape::G1c,
        0 => Shape::G0,
        1 => Shape::GSingle,
        _ if adjacent => Shape::G2Item,
        _ => Shape::GNonadjacent,
    };
    let needs = |kinds: Kinds| cycle.steps.iter().any(|kind| kind & kinds != 0);
    let order = if needs(REALTIME | WW_REALTIME | RW_REALTIME) {
        Order::Realtime
    } else if needs(PROCESS) {
        Order::Process
    } else {
        Order::Data
    };
    (shape, order)
}

/// The search for cycles of one rule.
struct CycleSearch<'a> {
    graph: &'a Graph,
    rule: Rule,
    sets: Sets,
    /// Some step must be of these kinds.
    first: Kinds,
}

impl<'a> CycleSearch<'a> {
    fn new(graph: &'a Graph, rule: Rule, first: Kinds) -> Self {
        CycleSearch { graph, rule, sets: graph.components(rule), first }
    }

    /// Returns the highest-priority kind in `kinds` that the rule allows.
    fn kind(&self, kinds: Kinds) -> Kinds {
        let then = [WW, WR, PROCESS, REALTIME, WW_REALTIME].map(|kind| kind & self.rule.then);
        let rw = [RW, RW_REALTIME].map(|kind| kind & self.rule.rw);
        then.into_iter().chain(rw).find(|kind| kinds & kind != 0).unwrap_or(0)
    }

    /// Returns each component's shortest cycle that `through` finds from any starting edge.
    fn cycles(
        &self,
        scratch: &mut Scratch,
        through: impl Fn(&Self, usize, usize, &mut Scratch) -> Option<Vec<usize>>,
    ) -> Vec<Cycle> {
        let mut best: BTreeMap<u32, Cycle> = BTreeMap::new();
        let mut spent: BTreeMap<u32, u64> = BTreeMap::new();
        for from in 0..self.graph.len() {
            for (to, kinds) in self.graph.from(from) {
                let kind = self.kind(kinds);
                if kind & self.first == 0 {
                    continue;
                }
                let set = self.sets.of(from, true);
                let free = kind & self.rule.then != 0 || self.rule.adjacent;
                if set == 0 || set != self.sets.of(to, free) {
                    continue;
                }
                let known = best.get(&set).map_or(usize::MAX, |cycle| cycle.txns.len());
                let spent = spent.entry(set).or_default();
                if known == 2 || *spent > SET_BUDGET {
                    continue;
                }
                let begin = scratch.steps;
                let walk = through(self, from, to, scratch);
                *spent += scratch.steps - begin;
                let cycle = walk.map(|txns| self.cycle(txns));
                if let Some(cycle) = cycle.filter(|cycle| cycle.txns.len() < known) {
                    best.insert(set, cycle);
                }
            }
        }
        best.into_values().collect()
    }

    /// The shortest cycle that begins with this step.
    fn through(&self, from: usize, to: usize, scratch: &mut Scratch) -> Option<Vec<usize>> {
        let is_rw = self.kind(self.graph.kinds(from, to)) & self.rule.then == 0;
        let start = (to, !is_rw || self.rule.adjacent);
        let end = (from, is_rw && !self.rule.adjacent);
        let walk = self.graph.walk((self.rule, &self.sets), start, end, None, scratch)?;
        Some(if self.rule.adjacent { walk } else { self.trim(walk) })
    }

    /// Finds the shortest cycle whose only anti-dependency is this edge.
    fn through_one_rw(&self, from: usize, to: usize, scratch: &mut Scratch) -> Option<Vec<usize>> {
        let rule = Rule { rw: 0, ..self.rule };
        self.graph.walk((rule, &self.sets), (to, false), (from, true), None, scratch)
    }

    /// Finds the shortest cycle that starts with this anti-dependency followed by another.
    fn through_two_rw(&self, from: usize, to: usize, scratch: &mut Scratch) -> Option<Vec<usize>> {
        let mut best: Option<Vec<usize>> = None;
        for (next, kinds) in self.graph.from(to) {
            let is_rw = self.kind(kinds) & self.rule.rw != 0;
            if !is_rw || self.sets.of(next, true) != self.sets.of(to, true) {
                continue;
            }
            let (start, end) = ((next, true), (from, false));
            let walk = self.graph.walk((self.rule, &self.sets), start, end, Some(to), scratch);
            if let Some(mut walk) = walk
                && best.as_ref().is_none_or(|best| walk.len() + 1 < best.len())
            {
                walk.insert(0, to);
                best = Some(walk);
            }
        }
        best
    }

    /// Reduces a walk without adjacent anti-dependencies to a simple cycle. If it visits a
    /// transaction twice, one of its two subcycles has the same property.
    fn trim(&self, mut walk: Vec<usize>) -> Vec<usize> {
        loop {
            let again = (0..walk.len()).find_map(|at| {
                Some((at, at + 1 + walk[at + 1..].iter().position(|t| *t == walk[at])?))
            });
            let Some((first, second)) = again else { return walk };
            let inner = walk[first..second].to_vec();
            let steps = self.cycle(inner.clone()).steps;
            let ends = [steps.first(), steps.last()];
            let joined = ends.iter().all(|kind| kind.is_some_and(|kind| kind & self.rule.rw != 0));
            if joined {
                walk.drain(first..second);
            } else {
                walk = inner;
            }
        }
    }

    fn cycle(&self, txns: Vec<usize>) -> Cycle {
        let next = txns.iter().cycle().skip(1);
        let kinds = txns.iter().zip(next).map(|(from, to)| self.graph.kinds(*from, *to));
        let steps = kinds.map(|kinds| self.kind(kinds)).collect();
        Cycle { txns, steps }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(txns: usize, edges: &[(usize, usize, Kinds)]) -> Vec<(Shape, Order, usize)> {
        let graph = Graph::new(txns, edges.to_vec());
        find(&graph)
            .into_iter()
            .map(|(shape, order, cycle)| (shape, order, cycle.txns.len()))
            .collect()
    }

    #[test]
    fn each_shape_has_its_name() {
        use Order::{Data, Process, Realtime};
        use Shape::{G0, G1c, G2Item, GNonadjacent, GSingle};
        assert_eq!(found(2, &[(0, 1, WW), (1, 0, WW)]), [(G0, Data, 2)]);
        assert_eq!(found(2, &[(0, 1, WW), (1, 0, WR)]), [(G1c, Data, 2)]);
        assert_eq!(found(2, &[(0, 1, WR), (1, 0, RW)]), [(GSingle, Data, 2)]);
        assert_eq!(found(2, &[(0, 1, RW), (1, 0, RW)]), [(G2Item, Data, 2)]);
        let fork = [(0, 2, WR), (2, 1, RW), (1, 3, WR), (3, 0, RW)];
        assert_eq!(found(4, &fork), [(GNonadjacent, Data, 4)]);
        assert_eq!(found(2, &[(0, 1, RW), (1, 0, PROCESS)]), [(GSingle, Process, 2)]);
        assert_eq!(found(2, &[(0, 1, WW), (1, 0, REALTIME)]), [(G0, Realtime, 2)]);
        assert_eq!(found(3, &[(0, 1, RW), (1, 2, RW), (2, 0, WR)]), [(G2Item, Data, 3)]);
        assert_eq!(found(3, &[(0, 1, RW), (1, 2, WW), (0, 2, REALTIME)]), []);
    }

    #[test]
    fn several_kinds_in_one_set_are_all_named() {
        let edges = [(0, 1, WW), (1, 0, WR), (1, 2, RW), (2, 0, RW), (2, 1, WR)];
        let shapes: Vec<Shape> = found(3, &edges).into_iter().map(|(shape, ..)| shape).collect();
        assert_eq!(shapes, [Shape::G1c, Shape::GSingle, Shape::G2Item]);
    }

    #[test]
    fn a_walk_through_a_transaction_twice_is_cut_to_a_cycle() {
        // 0 rw 1 ww 2 rw 3 ww 1 ww 0: through 1 with and without an anti-dependency before it.
        let edges = [(0, 1, RW), (1, 2, WW), (2, 3, RW), (3, 1, WW), (1, 0, WW)];
        for (shape, _, cycle) in find(&Graph::new(4, edges.to_vec())) {
            assert_eq!(shape, Shape::GSingle);
            let mut txns = cycle.txns.clone();
            txns.sort_unstable();
            txns.dedup();
            assert_eq!(txns.len(), cycle.txns.len());
        }
    }
}
