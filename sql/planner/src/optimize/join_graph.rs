//! A tree of joins, flattened into relations and predicates over one row of all their slots.
//!
//! The right side of a left, semi or anti join is a dependent relation. Such a join treats each left
//! row on its own, so it may be applied to any input that has the relations which its condition
//! reads. Joins within that right side form a graph of their own.
//!
//! A relation that is not [reorderable](is_reorderable) is *pinned*, which constrains the search:
//!
//! - JOIN-GRAPH-1. A hash join with a pinned relation streams the side that was written first.
//! - JOIN-GRAPH-2. A pinned relation is looked up only if it is one table, so a subquery with
//!   effects runs once.
//! - JOIN-GRAPH-3. A join with a volatile condition is a graph of its own, in which both sides are
//!   pinned.

use std::ops::Range;

use sql_catalog::function::Function;
use sql_plan::{Expr, IndexSpan, JoinKind, Node, WaitPolicy, node};
use sql_values::stack::grow_stack;
use sql_values::types::{Form, SqlType};

use super::cost::{self, Cost};
use super::demand::{Demand, SlotSet};
use super::estimate::profile;
use super::facts::{Facts, conjuncts};
use super::few_rows::few;
use super::properties::{MAX_JOINS, has_movable_exprs, is_reorderable};
use super::selectivity::{self, JoinSelectivity, column_of};
use super::statistics::Column;
use super::unmapped;

/// Larger classes of equal columns get no implied equalities.
const MAX_CLASS: usize = 8;
/// The least selectivity of a filter on an outer join's right side, whose NULLs are not estimated.
const MIN_PADDED_SELECTIVITY: f64 = 0.1;

/// A set of relations, one bit for each.
pub(super) type Set = u64;

/// Plans one relation.
pub(super) type Planner = fn(Node, Demand<'_>, &Facts<'_>) -> Node;

pub(super) fn is_subset(part: Set, whole: Set) -> bool {
    part & !whole == 0
}

/// An input of the joins.
pub(super) struct Relation {
    /// The best plan for all its rows.
    pub(super) node: Node,
    pub(super) cost: Cost,
    /// The part of `cost` that stands for locking rows without a partner.
    pub(super) surcharge: f64,
    /// The input before planning, for trying other plans, if the planning budget allows.
    pub(super) source: Option<Node>,
    /// Its slots in the graph's row.
    pub(super) slots: Range<usize>,
    /// Those of its own slots that are read.
    pub(super) needed: SlotSet,
    /// `Inner`, or the kind of the join whose right side it is.
    pub(super) kind: JoinKind,
    /// The relations that must be joined before a dependent one.
    pub(super) requires: Set,
}

/// A conjunct of a join condition or of a filter between joins.
pub(super) struct Predicate {
    pub(super) expr: Expr,
    pub(super) relations: Set,
    /// The dependent relation in whose join condition it is. `None` if it filters joined rows.
    pub(super) owner: Option<usize>,
    pub(super) is_hashable: bool,
    /// For a hashable equality: the relations and values of each operand.
    operands: Option<[(Set, Column); 2]>,
    /// Identifies the class of equal columns that the operands belong to.
    class: Option<usize>,
    /// True if it follows from other predicates.
    is_implied: bool,
    selectivity: f64,
}

impl Predicate {
    /// Returns the position of the left operand, if this is a hash key between the two sets.
    fn left_operand(&self, left: Set, right: Set) -> Option<usize> {
        let sides = self.operands.as_ref()?;
        (0..2).find(|at| is_subset(sides[*at].0, left) && is_subset(sides[1 - at].0, right))
    }

    /// Returns the left and right operand, if this is a hash key between the two sets.
    pub(super) fn key(&self, left: Set, right: Set) -> Option<(&Expr, &Expr)> {
        let Expr::Call { args, .. } = &self.expr else { return None };
        self.left_operand(left, right).map(|at| (&args[at], &args[1 - at]))
    }
}

/// The predicates that apply where two sets are joined, by position.
#[derive(Default)]
pub(super) struct Edge {
    /// The join condition.
    pub(super) on: Vec<usize>,
    /// The filter above the join of a dependent relation.
    pub(super) after: Vec<usize>,
}

#[derive(Default)]
pub(super) struct Graph {
    pub(super) relations: Vec<Relation>,
    pub(super) predicates: Vec<Predicate>,
    /// Filters that read no relation.
    pub(super) constants: Vec<Expr>,
    /// For each slot of the original tree, its slot in the graph's row.
    pub(super) output: Vec<usize>,
    /// The types of the graph's row.
    pub(super) types: Vec<SqlType>,
    /// The pinned relations.
    pub(super) pinned: Set,
    /// The relations that lock rows.
    pub(super) locking: Set,
    /// The number of joins that may still be flattened. Deeper ones form graphs of their own.
    room: usize,
}

/// Returns the function that compares a join's keys of this type.
fn key_equality(ty: SqlType, facts: &Facts<'_>) -> Option<&'static Function> {
    facts.equality(ty).or_else(|| {
        let name = match ty.form() {
            Form::Array => "array_eq",
            Form::Record => "record_eq",
            Form::Range => "range_eq",
            Form::Multirange => "multirange_eq",
            _ => return None,
        };
        facts.functions.function(facts.functions.functions(name).first()?.oid)
    })
}

/// True for a join that can be flattened, or a filter over one. A key without an equality function
/// can only be hashed, so its join stays as it is.
pub(super) fn is_root(node: &Node, facts: &Facts<'_>) -> bool {
    let node = match node {
        Node::Filter(filter) if has_movable_exprs(node) => &*filter.input,
        node => node,
    };
    matches!(node, Node::Join(join) if join.kind != JoinKind::Full
        && join.equal.iter().all(|(key, _)| key_equality(key.ty(), facts).is_some()))
}

/// Returns the slots that a projection selects, if it computes nothing.
fn selected_slots(project: &node::Project) -> Option<Vec<usize>> {
    let types = project.input.types();
    let slot = |expr: &Expr| match expr {
        Expr::Slot(slot, ty) if types.get(*slot) == Some(ty) => Some(*slot),
        _ => None,
    };
    project.exprs.iter().map(slot).collect()
}

/// True for a scan that has neither an equality nor both bounds.
pub(super) fn is_open_ended(node: &Node) -> bool {
    let is_open = |span: &IndexSpan| span.equalities() == 0 && span.bounds.len() < 2;
    matches!(node, Node::Scan(scan) if scan.spans.iter().all(is_open))
}

/// True if the rows may have been claimed from a queue. A parameter often sets their number, so no
/// estimate shows that they are fewer than the rows of the queue.
fn is_claimed(node: &Node, facts: &Facts<'_>) -> bool {
    let locks =
        |node: &Node| matches!(node, Node::Scan(scan) if scan.lock.or(scan.looks).is_some());
    node.contains(&|node| match node {
        Node::Limit(limit) => !limit.is_barrier() && limit.input.contains(&locks),
        Node::CteScan(_) => facts.has_volatile_cte,
        _ => false,
    })
}

/// Returns the surcharge for reading a locking relation whole, which locks rows without a partner.
fn locking_surcharge(relation: &Relation, is_first: bool, joins_dequeue: bool) -> f64 {
    let skips = |scan: &node::Scan| scan.lock.is_some_and(|lock| lock.policy == WaitPolicy::Skip);
    match &relation.node {
        node if few(node).is_some() => 0.0,
        // The target of MERGE and a locking subquery are often meant to be read whole.
        _ if relation.kind != JoinKind::Inner => cost::LOCKING_SCAN,
        // `lock_sources` locks only the joined rows of the tables beside a queue.
        Node::Scan(scan) if skips(scan) && !is_first => 0.0,
        node if joins_dequeue || is_open_ended(node) => cost::OPEN_LOCKING_SCAN,
        _ => cost::LOCKING_SCAN,
    }
}

fn renumbered(mut expr: Expr, slots: &[usize]) -> Expr {
    expr.map_slots(&mut |slot, ty| unmapped::slot(slots.get(slot).copied(), ty));
    expr
}

impl Graph {
    /// Flattens a tree of which the slots `needed` are read, and plans its relations.
    pub(super) fn new(root: Node, needed: SlotSet, planner: Planner, facts: &Facts<'_>) -> Graph {
        let mut graph = Graph { room: MAX_JOINS, ..Graph::default() };
        graph.output = graph.flatten(root, JoinKind::Inner, facts);
        graph.add_implied_equalities();
        let output = graph.output.iter().enumerate().filter(|(at, _)| needed.contains(*at));
        let mut read: Vec<usize> = output.map(|(_, slot)| *slot).collect();
        read.extend(graph.predicates.iter().flat_map(|predicate| predicate.expr.slots()));
        let mut columns = Vec::with_capacity(graph.types.len());
        let joins_dequeue =
            facts.writes && graph.relations.iter().any(|one| is_claimed(&one.node, facts));
        for (at, relation) in graph.relations.iter_mut().enumerate() {
            for slot in read.iter().filter(|slot| relation.slots.contains(slot)) {
                relation.needed.insert(slot - relation.slots.start);
            }
            let source = super::take(&mut relation.node);
            graph.pinned |= Set::from(!is_reorderable(&source, facts)) << at;
            let locks = source.contains(&|it| matches!(it, Node::Scan(it) if it.lock.is_some()));
            relation.source = facts.spend(source.size()).then(|| source.clone());
            relation.node = planner(source, Demand::all_rows(relation.needed), facts);
            let found = profile(&relation.node, relation.needed, facts);
            relation.cost = found.cost;
            columns.extend(found.columns);
            if locks {
                graph.locking |= 1 << at;
                relation.surcharge = locking_surcharge(relation, at == 0, joins_dequeue);
                relation.cost.startup += relation.surcharge;
            }
        }
        let mut predicates = std::mem::take(&mut graph.predicates);
        for predicate in &mut predicates {
            predicate.selectivity = selectivity::of(&predicate.expr, &columns, facts);
            if let (true, Expr::Call { args, .. }) = (predicate.is_hashable, &predicate.expr) {
                let operand = |arg| (graph.read_by(arg), column_of(arg, &columns, facts));
                predicate.operands = Some([operand(&args[0]), operand(&args[1])]);
            }
        }
        Graph { predicates, ..graph }
    }

    /// Adds a subtree, and returns the graph's slot for each of its slots.
    fn flatten(&mut self, node: Node, kind: JoinKind, facts: &Facts<'_>) -> Vec<usize> {
        let mut expands = kind == JoinKind::Inner && self.room > 0 && is_root(&node, facts);
        if expands && matches!(node, Node::Join(_)) {
            if has_movable_exprs(&node) {
                self.room -= 1;
            } else if self.room == MAX_JOINS {
                // Its condition must see exactly the pairs of its own inputs (JOIN-GRAPH-3).
                self.room = 0;
                self.pinned = Set::MAX;
            } else {
                expands = false;
            }
        }
        grow_stack(|| match node {
            Node::Join(join) if expands => self.flatten_join(join, facts),
            Node::Filter(node::Filter { input, predicate }) if expands => {
                let slots = self.flatten(*input, kind, facts);
                for part in conjuncts(predicate) {
                    self.add_predicate(renumbered(part, &slots), None, false);
                }
                slots
            }
            Node::Project(project) if let Some(selected) = selected_slots(&project) => {
                let slots = self.flatten(*project.input, kind, facts);
                selected.into_iter().map(|slot| slots[slot]).collect()
            }
            node => {
                let start = self.types.len();
                self.types.extend(node.types());
                self.relations.push(Relation {
                    node,
                    cost: Cost::default(),
                    surcharge: 0.0,
                    source: None,
                    slots: start..self.types.len(),
                    needed: SlotSet::NONE,
                    kind,
                    requires: 0,
                });
                (start..self.types.len()).collect()
            }
        })
    }

    fn flatten_join(&mut self, join: node::Join, facts: &Facts<'_>) -> Vec<usize> {
        let left = self.flatten(*join.left, JoinKind::Inner, facts);
        let owner = (join.kind != JoinKind::Inner).then_some(self.relations.len());
        let right = self.flatten(*join.right, join.kind, facts);
        for (one, other) in join.equal {
            let function = key_equality(one.ty(), facts).expect("`is_root` found the function");
            let args = vec![renumbered(one, &left), renumbered(other, &right)];
            self.add_predicate(
                Expr::Call { function: function.into(), args, ty: SqlType::Bool },
                owner,
                true,
            );
        }
        let both = [&left[..], &right[..]].concat();
        for part in join.condition.map(conjuncts).unwrap_or_default() {
            self.add_predicate(renumbered(part, &both), owner, false);
        }
        if matches!(join.kind, JoinKind::Semi | JoinKind::Anti) { left } else { both }
    }

    fn add_predicate(&mut self, expr: Expr, owner: Option<usize>, is_hashable: bool) {
        let relations = self.read_by(&expr);
        match owner {
            Some(owner) => self.relations[owner].requires |= relations & !(1 << owner),
            None if relations == 0 => return self.constants.push(expr),
            None => {}
        }
        self.predicates.push(Predicate {
            expr,
            relations,
            owner,
            is_hashable,
            operands: None,
            class: None,
            is_implied: false,
            selectivity: 1.0,
        });
    }

    /// Returns the relation that has a slot.
    pub(super) fn relation_of(&self, slot: usize) -> usize {
        self.relations.partition_point(|relation| relation.slots.end <= slot)
    }

    fn read_by(&self, expr: &Expr) -> Set {
        expr.slots().into_iter().fold(0, |set, slot| set | 1 << self.relation_of(slot))
    }

    /// Given `a = b` and `b = c`, adds `a = c`, so that `a` and `c` can be joined first.
    fn add_implied_equalities(&mut self) {
        let mut classes: Vec<usize> = (0..self.types.len()).collect();
        let mut written = Vec::new();
        for (at, predicate) in self.predicates.iter().enumerate() {
            if let Expr::Call { function, args, .. } = &predicate.expr
                && let [Expr::Slot(a, ty), Expr::Slot(b, _)] = args[..]
                && predicate.is_hashable
                && predicate.owner.is_none()
                && matches!(ty.form(), Form::Int2 | Form::Int4 | Form::Int8 | Form::Uuid)
                && [a, b].iter().all(|slot| self.types[*slot] == ty)
            {
                let from = classes[a];
                let to = classes[b];
                classes.iter_mut().filter(|class| **class == from).for_each(|class| *class = to);
                written.push((at, a, function.clone()));
            }
        }
        let mut functions = std::collections::BTreeMap::new();
        for (at, slot, function) in written {
            self.predicates[at].class = Some(classes[slot]);
            functions.insert(classes[slot], function);
        }
        for (class, function) in functions {
            let members: Vec<_> = (0..classes.len()).filter(|at| classes[*at] == class).collect();
            if !(3..=MAX_CLASS).contains(&members.len()) {
                continue;
            }
            let first = self.predicates.len();
            for (a, b) in members.iter().flat_map(|a| members.iter().map(move |b| (*a, *b))) {
                if self.relation_of(a) < self.relation_of(b) {
                    let args = [a, b].map(|slot| Expr::Slot(slot, self.types[slot])).to_vec();
                    self.add_predicate(
                        Expr::Call { function: function.clone(), args, ty: SqlType::Bool },
                        None,
                        true,
                    );
                }
            }
            for predicate in &mut self.predicates[first..] {
                predicate.class = Some(class);
                predicate.is_implied = true;
            }
        }
    }

    /// Returns the set's only relation if that is a dependent one.
    pub(super) fn dependent(&self, set: Set) -> Option<usize> {
        let at = set.trailing_zeros() as usize;
        (set.is_power_of_two() && self.relations[at].kind != JoinKind::Inner).then_some(at)
    }

    /// Returns the primary key of the set's only relation, over the graph's row, if it is a table.
    pub(super) fn row_key(&self, set: Set) -> Option<Vec<Expr>> {
        let relation = set.is_power_of_two().then(|| &self.relations[set.ilog2() as usize])?;
        let Some(Node::Scan(scan)) = &relation.source else { return None };
        let key = scan.table.primary()?.key.iter().map(|(id, _)| {
            let slot = relation.slots.start + scan.columns.iter().position(|it| it == id)?;
            Some(Expr::Slot(slot, self.types[slot]))
        });
        key.collect()
    }

    /// True if no predicate ties the set to another relation.
    pub(super) fn is_isolated(&self, set: Set) -> bool {
        self.predicates.iter().all(|one| one.relations & set == 0 || is_subset(one.relations, set))
    }

    /// Returns the predicates for a join. Each applies at the first join that has its relations.
    pub(super) fn edge(&self, left: Set, right: Set) -> Edge {
        let dependent = self.dependent(right).or(self.dependent(left));
        let mut edge = Edge::default();
        for (at, predicate) in self.predicates.iter().enumerate() {
            if predicate.owner.is_some() {
                edge.on.extend((predicate.owner == dependent).then_some(at));
                continue;
            }
            let was_applied =
                |set: Set| !set.is_power_of_two() && is_subset(predicate.relations, set);
            if !is_subset(predicate.relations, left | right)
                || was_applied(left)
                || was_applied(right)
            {
                continue;
            }
            let list = if dependent.is_some() { &mut edge.after } else { &mut edge.on };
            if !(predicate.is_implied && self.has_class(list, predicate)) {
                list.push(at);
            }
        }
        edge
    }

    fn has_class(&self, list: &[usize], of: &Predicate) -> bool {
        of.class.is_some() && list.iter().any(|at| self.predicates[*at].class == of.class)
    }

    /// Returns the selectivities of an edge's join condition and of its filter.
    pub(super) fn selectivity(&self, edge: &Edge, left: Set, right: Set) -> (JoinSelectivity, f64) {
        let mut keys = Vec::new();
        let mut residual = 1.0;
        for (count, at) in edge.on.iter().enumerate() {
            let predicate = &self.predicates[*at];
            match predicate.operands.as_ref().zip(predicate.left_operand(left, right)) {
                _ if self.has_class(&edge.on[..count], predicate) => {}
                Some((sides, at)) => keys.push((&sides[at].1, &sides[1 - at].1)),
                None => residual *= predicate.selectivity,
            }
        }
        let after =
            edge.after.iter().map(|at| &self.predicates[*at]).map(|one| match one.is_hashable {
                true => one.selectivity,
                false => one.selectivity.max(MIN_PADDED_SELECTIVITY),
            });
        (JoinSelectivity::new(&keys, residual), after.product())
    }
}
