//! Moves row locks from scans to above the joins and filters that select the rows.
//!
//! ```text
//!  Limit 1                          Limit 1
//!    Sort                             Lock job
//!      Join                 ──▶         Sort
//!        Scan job … lock                  Join
//!        Scan queue                         Scan job … look
//!                                           Scan queue
//! ```
//!
//! The rule applies to queries with a locking clause, and to the target of UPDATE, DELETE and
//! MERGE. A query's rows are thus locked after its ORDER BY has sorted them. The lock of a subquery's
//! own clause stops at that subquery's [boundary](LockSources::boundary), below the outer joins.

use sql_plan::node::{self, LockSource, LockSources, MergeAction, MergeClause};
use sql_plan::{Expr, JoinKind, Node, WaitPolicy};
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, SqlType};

use super::facts::{Comparison, Facts, conjuncts_of};
use super::few_rows::few;
use super::hidden_slots::{copy_of, expose, key_slots, oid_of};
use super::late_locking::{below_projections, bound_sort};
use super::limit::needs_reversal;
use super::subquery::only_first;
use super::{over_inputs, take};

/// The consumer of the locked rows.
#[derive(Clone, Copy, PartialEq)]
enum Consumer {
    Query,
    Limit,
    /// The boundary of a subquery. All locks rise to it, so that the outer joins see only rows that
    /// have been rechecked.
    Subquery,
    /// A join within a write. A scan there that still waits for locks keeps its lock.
    WithinWrite,
    /// UPDATE or DELETE, with the number of its table's columns. They come first in its input.
    Write(usize),
    /// MERGE often reads a whole table to write a few rows, so only a scan by key ever locks.
    Merge {
        width: usize,
        /// Its WHEN clauses may leave a matched row alone, which it then does not lock.
        is_selective: bool,
    },
}

impl Consumer {
    fn writes(self) -> bool {
        matches!(self, Consumer::Write(_)) || self.is_merge()
    }

    fn is_merge(self) -> bool {
        matches!(self, Consumer::Merge { .. })
    }

    fn takes(self, policy: WaitPolicy) -> bool {
        match self {
            Consumer::Query | Consumer::Limit => true,
            Consumer::WithinWrite => policy == WaitPolicy::Skip,
            Consumer::Subquery => policy != WaitPolicy::Skip,
            Consumer::Write(_) | Consumer::Merge { .. } => policy == WaitPolicy::Block,
        }
    }
}

/// True for a node that these rules act on.
pub(super) fn has_lock(node: &Node) -> bool {
    matches!(node, Node::Scan(node::Scan { lock: Some(_), .. }) | Node::LockSources(_))
}

/// Removes the boundaries of the locking subqueries that nothing joins.
pub(super) fn drop_unjoined_boundaries(node: Node) -> Node {
    drop_boundaries(node, false)
}

fn drop_boundaries(node: Node, is_joined: bool) -> Node {
    let is_joined = match node {
        Node::LockSources(lock) if lock.is_boundary() && !is_joined => {
            return drop_boundaries(*lock.input, false);
        }
        Node::Join(_) | Node::Apply(_) => true,
        Node::Project(_) | Node::Filter(_) | Node::Sort(_) | Node::Append(_) => is_joined,
        Node::Limit(ref limit) => is_joined && limit.is_barrier(),
        _ => false,
    };
    over_inputs(node, &mut |input| drop_boundaries(input, is_joined))
}

/// Applies the rule, from the top down.
pub(crate) fn lift(node: Node, facts: &Facts<'_>) -> Node {
    lift_for(node, Consumer::Query, facts)
}

/// `of_joins` is the consumer of the joins and filters at this level.
fn lift_for(mut node: Node, of_joins: Consumer, facts: &Facts<'_>) -> Node {
    if let Node::LockSources(lock) = &mut node
        && lock.is_boundary()
    {
        let mut rows = lift_for(take(&mut lock.input), Consumer::Query, facts);
        lift_above(&mut rows, Consumer::Subquery, facts);
        return rows;
    }
    let below = match &node {
        Node::Update(_) | Node::Delete(_) | Node::Merge(_) => Consumer::WithinWrite,
        Node::Limit(_) | Node::Sort(_) => Consumer::Query,
        _ => of_joins,
    };
    match &mut node {
        Node::Limit(limit) => lift_to_limit(limit, facts),
        Node::Update(node::Update { input, table, .. })
        | Node::Delete(node::Delete { input, table, .. }) => {
            lift_above(input, Consumer::Write(table.columns.len()), facts)
        }
        Node::Merge(merge) => lift_to_merge(merge, facts),
        Node::Sort(_) => lift_above_sort(&mut node, facts),
        Node::Join(_) | Node::Apply(_) | Node::Filter(_) => lift_above(&mut node, of_joins, facts),
        _ => {}
    }
    over_inputs(node, &mut |input| lift_for(input, below, facts))
}

fn lift_above(node: &mut Node, consumer: Consumer, facts: &Facts<'_>) {
    lift_and_adjust(node, consumer, facts, &|_| {});
}

/// Like [`lift_above`], and lets `adjust` complete the new node.
fn lift_and_adjust(
    node: &mut Node,
    consumer: Consumer,
    facts: &Facts<'_>,
    adjust: &dyn Fn(&mut LockSources),
) {
    if locked_scans(node, consumer).is_empty() {
        return;
    }
    let types = node.types();
    let sources = take_locks(node, consumer, facts);
    if !sources.is_empty() {
        let mut lock = LockSources::new(take(node), sources);
        adjust(&mut lock);
        *node = Node::LockSources(lock);
    }
    *node = only_first(take(node), types);
}

fn lift_to_merge(merge: &mut node::Merge, facts: &Facts<'_>) {
    let only_if = acts_on_target(&merge.clauses);
    let width = merge.table.columns.len();
    let is_selective = only_if.is_some();
    let table = &merge.table;
    let key = table.primary().into_iter().flat_map(|index| &index.key);
    let key: Vec<usize> = key.filter_map(|(id, _)| table.position(*id)).collect();
    let marker = match merge.leaves {
        Some(_) => Some(Expr::Slot(width, SqlType::Oid)),
        None => key.first().map(|at| Expr::Slot(*at, table.columns[*at].ty)),
    };
    let on = merge.on.take().filter(|_| marker.is_some());
    let is_fixed = |at: &usize| match table.columns[*at].hidden {
        // No statement assigns to a hidden column, but the children may have keys of their own.
        true => merge.leaves.is_none(),
        false => on.as_ref().is_some_and(|on| equates(on, *at, width, facts)),
    };
    let is_key_fixed =
        (merge.leaves.is_none() || table.is_partitioned()) && key.iter().all(is_fixed);
    lift_and_adjust(&mut merge.input, Consumer::Merge { width, is_selective }, facts, &|lock| {
        lock.is_merge = true;
        lock.only_if = only_if.clone();
        if on.is_some() {
            lock.merge_on = on.clone();
            lock.target_marker = marker.clone();
            lock.is_key_fixed = is_key_fixed;
        }
    });
}

/// True if a condition equates a slot with a value that reads none of the first `width` slots.
fn equates(condition: &Expr, slot: usize, width: usize, facts: &Facts<'_>) -> bool {
    let fixes = |column: &Expr, value: &Expr| {
        matches!(column, Expr::Slot(found, _) if *found == slot)
            && value.slots().into_iter().all(|read| read >= width)
    };
    conjuncts_of(condition).iter().any(|part| match part {
        Expr::Call { function, args, .. } => {
            facts.comparison(function) == Some(Comparison::Equal)
                && matches!(args.as_slice(), [a, b] if fixes(a, b) || fixes(b, a))
        }
        _ => false,
    })
}

/// Returns the condition under which a MERGE updates or deletes a target row. Returns `None` if it
/// always does, or if the condition may not be evaluated twice.
fn acts_on_target(clauses: &[MergeClause]) -> Option<Expr> {
    let boolean = |value: bool| Expr::Const(Datum::Bool(value), SqlType::Bool);
    let mut branches = Vec::new();
    let mut otherwise = false;
    let mut always_acts = true;
    for MergeClause { condition, action, .. } in clauses.iter().filter(|clause| clause.matched) {
        let acts = !matches!(action, MergeAction::Nothing);
        always_acts &= acts;
        match condition {
            Some(condition) if condition.is_volatile() => return None,
            Some(condition) => branches.push((condition.clone(), boolean(acts))),
            None => {
                otherwise = acts;
                break;
            }
        }
    }
    if otherwise && always_acts {
        return None;
    }
    let otherwise = boolean(otherwise);
    Some(match branches.is_empty() {
        true => otherwise,
        false => Expr::Case { branches, otherwise: Some(Box::new(otherwise)), ty: SqlType::Bool },
    })
}

fn lift_above_sort(node: &mut Node, facts: &Facts<'_>) {
    if locked_scans(node, Consumer::Query).is_empty() {
        return;
    }
    let Some((mut found, exprs)) = below_projections(node, &Node::clone) else { return };
    let sources = take_locks(&mut found, Consumer::Query, facts);
    if !sources.is_empty() {
        let input = Box::new(Node::LockSources(LockSources::new(found, sources)));
        *node = Node::Project(node::Project { input, exprs });
    }
}

fn lift_to_limit(limit: &mut node::Limit, facts: &Facts<'_>) {
    if !limit.ties.is_empty() || locked_scans(&mut limit.input, Consumer::Limit).is_empty() {
        return;
    }
    let Some((mut found, exprs)) = below_projections(&limit.input, &Node::clone) else { return };
    let sources = take_locks(&mut found, Consumer::Limit, facts);
    if sources.is_empty() {
        return;
    }
    // A query that waits would find the same candidates again, so its sort must keep them all.
    let skips = sources.iter().all(|source| source.lock.policy == WaitPolicy::Skip);
    let first = if skips { bound_sort(&mut found, limit) } else { None };
    let locked = Node::LockSources(LockSources {
        first,
        limit: limit.limit.clone(),
        offset: limit.offset.clone(),
        ..LockSources::new(found, sources)
    });
    *limit.input = Node::Project(node::Project { input: Box::new(locked), exprs });
}

/// A locking scan below a node.
struct LockedScan<'n> {
    scan: &'n mut node::Scan,
    /// For each column of the scan, the slot in which the node yields it.
    slots: Vec<Option<usize>>,
    /// The slot with the table's oid.
    oid_slot: Option<usize>,
    /// Other tables yield their rows in the same slots.
    is_appended: bool,
    /// A node in between may drop rows of the scan.
    is_filtered: bool,
    /// A write finds the rows by a unique key, or by a lookup without a join condition.
    is_keyed: bool,
}

/// Returns the slots of a scan that its lock needs. SKIP LOCKED compares all columns.
fn needed_slots(scan: &node::Scan) -> Vec<usize> {
    match scan.lock.is_some_and(|lock| lock.policy == WaitPolicy::Skip) {
        true => (0..scan.columns.len()).collect(),
        false => key_slots(scan),
    }
}

impl LockedScan<'_> {
    /// True if a projection omits something that the lock needs.
    fn is_hidden(&self) -> bool {
        self.is_appended && self.oid_slot.is_none()
            || needed_slots(self.scan).into_iter().any(|slot| self.slots[slot].is_none())
    }

    fn move_slots(&mut self, to: impl Fn(usize) -> Option<usize>) {
        for slot in self.slots.iter_mut().chain([&mut self.oid_slot]) {
            *slot = slot.and_then(&to);
        }
    }
}

/// Removes the locks from the scans that would lock unwanted rows, and describes them over the
/// node's slots. The node may get further slots for that.
fn take_locks(node: &mut Node, consumer: Consumer, facts: &Facts<'_>) -> Vec<LockSource> {
    if locked_scans(node, consumer).is_empty() {
        return Vec::new();
    }
    let is_sorted = matches!(node, Node::Sort(_));
    let is_reordered = matches!(&*node, Node::Sort(sort) if !consumer.writes()
        && few(&sort.input) != Some(1)
        && needs_reversal(&sort.input, &sort.keys, facts).is_none());
    let is_lifted = |reached: &LockedScan<'_>| {
        // `late_locking` handles single tables, except those with a volatile filter.
        let is_volatile = is_sorted && reached.scan.filter.iter().any(Expr::is_volatile);
        let is_required = match consumer {
            Consumer::Limit => reached.is_appended || is_volatile,
            Consumer::Subquery => true,
            Consumer::Merge { is_selective, .. } => is_selective,
            _ => false,
        };
        let is_target = matches!(consumer, Consumer::Write(width) | Consumer::Merge { width, .. }
            if reached.slots.iter().flatten().any(|slot| *slot < width));
        (reached.is_filtered || is_reordered || is_required) && (!reached.is_keyed || is_target)
    };
    if locked_scans(node, consumer).iter().any(|reached| is_lifted(reached) && reached.is_hidden())
    {
        expose(node, &|scan, _| match scan.lock {
            Some(lock) if consumer.takes(lock.policy) => needed_slots(scan),
            _ => Vec::new(),
        });
    }
    let types = node.types();
    let take_lock = |reached: LockedScan<'_>| {
        if !is_lifted(&reached) {
            return None;
        }
        let LockedScan { scan, slots, oid_slot, is_appended, is_keyed, .. } = reached;
        let lock = scan.lock?;
        let skips = lock.policy == WaitPolicy::Skip;
        let slot = |slot: Option<usize>| slot.map(|slot| Expr::Slot(slot, types[slot]));
        let column = |id| slot(slots[scan.columns.iter().position(|known| *known == id)?]);
        let key = scan.table.primary()?.key.iter().map(|(id, _)| column(*id));
        let compared = scan.columns.iter().filter(|_| skips);
        let source = LockSource {
            table: scan.table.clone(),
            lock,
            scan_may_lock: matches!(consumer, Consumer::Write(_)),
            needs_recheck: is_keyed || !skips && !consumer.writes(),
            key: key.collect::<Option<_>>()?,
            table_oid: if is_appended { Some(slot(oid_slot)?) } else { None },
            unchanged: compared.map(|id| Some((*id, column(*id)?))).collect::<Option<_>>()?,
        };
        scan.looks = scan.lock.take().filter(|_| is_keyed || !consumer.is_merge());
        Some(source)
    };
    locked_scans(node, consumer).into_iter().filter_map(take_lock).collect()
}

/// The locking scans whose rows become part of the node's rows.
fn locked_scans(node: &mut Node, consumer: Consumer) -> Vec<LockedScan<'_>> {
    grow_stack(move || locked_scans_here(node, consumer))
}

fn locked_scans_here(node: &mut Node, consumer: Consumer) -> Vec<LockedScan<'_>> {
    let writes = consumer.writes();
    let is_keyed = writes && matches!(node, Node::Scan(_)) && few(node).is_some();
    match node {
        Node::Scan(scan) if scan.lock.is_some_and(|lock| consumer.takes(lock.policy)) => {
            let slots = (0..scan.columns.len()).map(Some).collect();
            let is_appended = false;
            let is_filtered = false;
            vec![LockedScan { scan, slots, oid_slot: None, is_appended, is_filtered, is_keyed }]
        }
        Node::Sort(node::Sort { input, limit: None, .. }) => locked_scans(input, consumer),
        Node::Project(project) => scans_of_project(project, consumer),
        Node::Append(append) => {
            let all = append.inputs.iter_mut().flat_map(|input| locked_scans(input, consumer));
            all.map(|reached| LockedScan { is_appended: true, ..reached }).collect()
        }
        Node::Filter(filter) => scans_of_join(&mut filter.input, None, consumer),
        Node::Join(node::Join { kind, left, right, .. }) => {
            let is_outer = matches!(kind, JoinKind::Left | JoinKind::Full);
            let has_right = *kind == JoinKind::Inner || writes && is_outer;
            scans_of_join(left, has_right.then_some(&mut **right), consumer)
        }
        Node::Apply(apply) => scans_of_apply(apply, consumer),
        _ => Vec::new(),
    }
}

fn scans_of_apply(apply: &mut node::Apply, consumer: Consumer) -> Vec<LockedScan<'_>> {
    let node::Apply { kind, input, inner, condition } = apply;
    let has_inner = *kind == JoinKind::Inner || *kind == JoinKind::Left && consumer.is_merge();
    if !(has_inner && condition.is_none() && consumer.writes()) {
        return scans_of_join(input, has_inner.then_some(&mut **inner), consumer);
    }
    // This join drops no row that its lookup finds. Unless another node does, the scan keeps its
    // lock, which saves a read.
    let width = input.types().len();
    let mut found = locked_scans(inner, consumer);
    for reached in &mut found {
        reached.move_slots(|slot| Some(slot + width));
        reached.is_keyed = true;
    }
    scans_of_join(input, None, consumer).into_iter().chain(found).collect()
}

fn scans_of_project(project: &mut node::Project, consumer: Consumer) -> Vec<LockedScan<'_>> {
    let node::Project { input, exprs } = project;
    let mut all = locked_scans(input, consumer);
    for reached in &mut all {
        reached.move_slots(|below| copy_of(exprs, below));
        if reached.oid_slot.is_none() && !reached.is_appended {
            reached.oid_slot = oid_of(exprs, reached.scan);
        }
    }
    all
}

fn scans_of_join<'n>(
    left: &'n mut Node,
    right: Option<&'n mut Node>,
    consumer: Consumer,
) -> Vec<LockedScan<'n>> {
    let mut of_right = right.map(|right| locked_scans(right, consumer)).unwrap_or_default();
    if !of_right.is_empty() {
        let width = left.types().len();
        of_right.iter_mut().for_each(|reached| reached.move_slots(|slot| Some(slot + width)));
    }
    let all = locked_scans(left, consumer).into_iter().chain(of_right);
    all.map(|reached| LockedScan { is_filtered: true, ..reached }).collect()
}
