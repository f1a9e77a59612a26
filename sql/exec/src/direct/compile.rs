//! Decides what a program can run (DIRECT-1), and resolves its scans.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use sql_catalog::descriptor::locality::TableLocality;
use sql_catalog::function::{Body, SlotFunction, TABLE_RANGES, Volatility};
use sql_catalog::system::{LARGE_OBJECT_HEADERS, LARGE_OBJECT_PAGES};
use sql_plan::node::{self, JoinMethod, SortMethod};
use sql_plan::{AggregateCall, Expr, JoinKind, Node, SortKey, SubqueryKind};
use sql_values::stack::grow_stack;
use sql_values::types::{Form, SqlType};

use crate::access::AccessKey;
use crate::lookup_cache::hash_alike;
use crate::read::ResolvedScan;
use crate::result_cache::address;
use crate::write::input_of;

/// The most nodes and expressions in one query.
const MAX_PARTS: usize = 1_024;
/// The most scans in one query, unless it reads partitions.
pub(super) const MAX_SCANS: usize = 16;
/// The most nodes of a plan that is known to have one row.
const MAX_STEPS: usize = 8;
/// A query whose rows are always many is tried once in two to the power of this many executions.
const MAX_MISSES: u32 = 10;

/// What every run of a node would otherwise derive from it again.
pub(super) enum Note {
    /// A scan and its number. A projection that only rearranges a scan's columns is one too.
    Scan(Box<ResolvedScan>, usize),
    /// The number of slots that a join yields.
    Width(usize),
    /// A filter is tested before anything is read.
    OneTime,
}

/// A plan without side effects, or a part of one, that has been compiled.
#[derive(Default)]
pub(super) struct Query {
    /// By the address of the node. The top node, which may move with its plan, has zero.
    pub(super) notes: Vec<(usize, Note)>,
    /// The addresses of the subqueries that have one result for all rows.
    pub(super) uncorrelated: Vec<usize>,
    /// What each scan reads.
    pub(super) accesses: Vec<AccessKey>,
    pub(super) is_point: bool,
    pub(super) calls_functions: bool,
    pub(super) has_subqueries: bool,
    /// It runs only within an execution (DIRECT-6), because a short query's context is incomplete.
    pub(super) needs_statement: bool,
    /// How often in a row it has met many rows.
    pub(super) misses: AtomicU32,
    /// The number of executions that will not try it.
    skips: AtomicU32,
}

impl Query {
    /// Compiles `top` and the WITH queries that it may read.
    pub(super) fn of(top: &Node, ctes: &[Arc<Node>]) -> Option<Query> {
        let query = Query::default();
        let has_ctes = !ctes.is_empty();
        let mut compiler = Compiler { query, top, has_ctes, work_tables: Vec::new(), parts: 0 };
        let is_accepted = compiler.node(top) && ctes.iter().all(|cte| compiler.node(cte));
        is_accepted.then(|| {
            let is_point = has_one_row(top) && !compiler.query.has_subqueries;
            Query { is_point, ..compiler.query }
        })
    }

    /// False if its latest rows were many.
    pub(super) fn should_try(&self) -> bool {
        // Concurrent executions may lose an update, which only moves the next attempt.
        let skips = self.skips.load(Ordering::Relaxed).checked_sub(1);
        skips.inspect(|skips| self.skips.store(*skips, Ordering::Relaxed)).is_none()
    }

    pub(super) fn note_outcome(&self, were_many: bool) {
        let misses = self.misses.load(Ordering::Relaxed);
        if were_many {
            self.misses.store((misses + 1).min(MAX_MISSES), Ordering::Relaxed);
            self.skips.store((1 << misses) - 1, Ordering::Relaxed);
        } else if misses > 0 {
            self.misses.store(0, Ordering::Relaxed);
            self.skips.store(0, Ordering::Relaxed);
        }
    }
}

/// True if a plan's shape guarantees at most one row (OP-5).
pub(crate) fn has_one_row(mut node: &Node) -> bool {
    for _ in 0..MAX_STEPS {
        match node {
            Node::Filter(node::Filter { input, .. })
            | Node::Project(node::Project { input, .. }) => node = input,
            Node::Values(values) => return values.rows.len() == 1,
            // One partition at most has the row.
            Node::Append(append) => {
                return append.is_single() && append.inputs.iter().all(has_one_row);
            }
            Node::Scan(scan) => return ResolvedScan::reads_one_key(scan) && scan.limit != Some(0),
            _ => return false,
        }
    }
    false
}

/// Like [`has_one_row`], but the row may also be joined with rows that it looks up by their keys.
pub(super) fn joins_one_row(mut node: &Node) -> bool {
    fn has_locking_scan(node: &Node) -> bool {
        let mut found = matches!(node, Node::Scan(scan) if scan.is_locking());
        node.inputs(&mut |input, _| found = found || has_locking_scan(input));
        found
    }
    let mut is_joined = false;
    for _ in 0..MAX_STEPS {
        match node {
            Node::Filter(node::Filter { input, .. })
            | Node::Project(node::Project { input, .. }) => node = input,
            Node::Apply(apply) if apply.kind == JoinKind::Inner && has_one_row(&apply.inner) => {
                is_joined = true;
                node = &apply.input;
            }
            // Only a scan's operator watches for the move of a locked row that a join has used.
            _ => return has_one_row(node) && !(is_joined && has_locking_scan(node)),
        }
    }
    false
}

/// Resolves the scan of a plan of one row, or the lookup of its last join, unless it has none or
/// chooses among partitions.
pub(super) fn resolve_scan(root: &Node) -> Option<ResolvedScan> {
    let mut node = if root.is_modification() { input_of(root).ok()? } else { root };
    loop {
        node = match node {
            Node::Filter(node::Filter { input, .. })
            | Node::Project(node::Project { input, .. }) => input,
            Node::Apply(apply) => &apply.inner,
            Node::Scan(scan) => return ResolvedScan::new(scan),
            _ => return None,
        };
    }
}

/// True if a program yields a node's rows as its operator does (DIRECT-4), given those of its
/// inputs.
fn supports(node: &Node) -> bool {
    let can_sort = |keys: &[SortKey]| keys.iter().all(|key| is_comparable(key.expr.ty()));
    let can_group = |exprs: &[Expr]| exprs.iter().all(|expr| is_comparable(expr.ty()));
    let can_dedup = || node.types().into_iter().all(is_comparable);
    match node {
        Node::Values(_) | Node::Filter(_) | Node::Project(_) | Node::Materialize(_) => true,
        Node::Scan(scan) => !scan.is_locking() && scan.search.is_none(),
        // Without a key or an outer row, these often have many rows.
        Node::VirtualScan(scan) => {
            let is_stored = [LARGE_OBJECT_HEADERS, LARGE_OBJECT_PAGES].contains(&scan.table.id);
            let is_small =
                matches!(scan.table.name.as_str(), "pg_namespace" | "pg_am" | "pg_roles");
            let has_few = is_small || node.is_correlated() || scan.object_keys().next().is_some();
            scan.table.is_virtual() && !is_stored && has_few
        }
        Node::TableFunction(functions) => {
            let is_pure = |call: &node::SetCall| {
                matches!(call.function.body, Body::Set(..))
                    && call.function.volatility != Volatility::Volatile
                    && call.function.oid != TABLE_RANGES
                    && SlotFunction::of_set(call.function.oid).is_none()
            };
            functions.calls.iter().all(is_pure) && node.is_correlated()
        }
        Node::Limit(limit) => limit.ties.is_empty(),
        Node::Sort(sort) => {
            let is_known = match (sort.method, &*sort.input) {
                (SortMethod::Whole | SortMethod::Incremental(_), _) => true,
                (SortMethod::Merge, Node::Append(_)) => true,
                (SortMethod::Concatenate, Node::Append(append)) => append.is_single(),
                _ => false,
            };
            is_known && can_sort(&sort.keys)
        }
        Node::Distinct(distinct) if distinct.on.is_empty() => can_dedup(),
        Node::Distinct(distinct) => can_group(&distinct.on),
        Node::Append(append) => {
            // Only the operator begins with the partitions of its own region.
            let has_home = |node: &Node| {
                let Node::Scan(scan) = node else { return false };
                let locality = scan.table.locality();
                locality == TableLocality::Global || locality.region().is_some()
            };
            append.choice.is_none()
                || node.is_correlated() && (append.is_single() || !node.contains(&has_home))
        }
        Node::RecursiveUnion(union) => !union.distinct || can_dedup(),
        Node::Apply(apply) => apply.kind != JoinKind::Full,
        Node::Aggregate(node::Aggregate { keys, sets, aggregates, .. }) => {
            let can_call = |call: &AggregateCall| {
                matches!((&call.function.body, &call.fold), (Body::Aggregate(_), None))
                    && can_sort(&call.order)
                    && (!call.distinct || can_group(&call.args))
            };
            sets.is_empty() && can_group(keys) && aggregates.iter().all(can_call)
        }
        Node::Window(window) => {
            let is_built_in = |call: &AggregateCall| {
                matches!(call.function.body, Body::Aggregate(_) | Body::Window(_))
                    && !call.is_volatile()
            };
            can_group(&window.partition)
                && can_sort(&window.order)
                && window.calls.iter().all(is_built_in)
        }
        Node::Join(join) => {
            let compares_alike = |(left, right): &(Expr, Expr)| {
                let left = left.ty();
                let right = right.ty();
                let is_plain = left.text_order().is_none() && right.text_order().is_none();
                is_comparable(left) && hash_alike(left, right) && is_plain
            };
            // The rows of a join that buffers its left input come in another order.
            join.method != JoinMethod::BuildLeft
                && join.kind != JoinKind::Full
                && join.equal.iter().all(compares_alike)
        }
        _ => false,
    }
}

/// The operators normalize nested values before they compare them, and may fail on a record.
fn is_comparable(ty: SqlType) -> bool {
    !matches!(ty.form(), Form::Array | Form::Record)
}

struct Compiler<'p> {
    query: Query,
    top: &'p Node,
    has_ctes: bool,
    /// The numbers of the recursions so far.
    work_tables: Vec<usize>,
    parts: usize,
}

impl Compiler<'_> {
    /// Compiles a node and all below it. Returns false if a program cannot run them.
    fn node(&mut self, node: &Node) -> bool {
        self.parts += 1;
        let mut is_accepted = self.parts <= MAX_PARTS
            && match node {
                Node::CteScan(_) => self.has_ctes,
                Node::WorkTableScan(scan) => self.work_tables.contains(&scan.number),
                node => supports(node),
            };
        node.exprs(&mut |expr| is_accepted = is_accepted && self.expr(expr));
        match node {
            _ if !is_accepted => return false,
            Node::Scan(scan) => return self.scan(node, scan, ResolvedScan::new(scan)),
            Node::Project(project) => {
                if let Node::Scan(scan) = &*project.input
                    && supports(&project.input)
                    && let Some(picked) = ResolvedScan::picking(scan, &project.exprs)
                {
                    project.input.exprs(&mut |expr| is_accepted = is_accepted && self.expr(expr));
                    return is_accepted && self.scan(node, scan, Some(picked));
                }
            }
            Node::Filter(filter) if node::Filter::is_one_time(&filter.predicate) => {
                self.note(node, Note::OneTime);
            }
            Node::VirtualScan(_)
            | Node::TableFunction(_)
            | Node::Append(node::Append { choice: Some(_), .. }) => {
                self.query.needs_statement = true
            }
            Node::Aggregate(_) | Node::Window(_) => self.query.calls_functions = true,
            Node::RecursiveUnion(union) => self.work_tables.push(union.number),
            _ => {}
        }
        grow_stack(|| node.inputs(&mut |input, _| is_accepted = is_accepted && self.node(input)));
        if is_accepted && matches!(node, Node::Join(_) | Node::Apply(_)) {
            self.note(node, Note::Width(node.types().len()));
        }
        is_accepted
    }

    fn expr(&mut self, expr: &Expr) -> bool {
        self.parts += 1;
        let mut is_accepted = match expr {
            _ if self.parts > MAX_PARTS => return false,
            Expr::Const(..) | Expr::Slot(..) | Expr::Param(..) | Expr::Outer { .. } => return true,
            Expr::Call { function, .. } => {
                function.volatility != Volatility::Volatile
                    && !matches!(function.body, Body::Request(_) | Body::UserFunction(_))
            }
            Expr::Subquery { kind: SubqueryKind::Any | SubqueryKind::Shared(_), .. } => false,
            Expr::Subquery { plan, .. } => {
                self.query.has_subqueries = true;
                let is_accepted = grow_stack(|| self.node(plan));
                if is_accepted && !plan.is_correlated() && !plan.reads_outer_work_table() {
                    self.query.uncorrelated.push(address(plan));
                }
                is_accepted
            }
            _ => true,
        };
        self.query.calls_functions = true;
        grow_stack(|| expr.parts(&mut |part| is_accepted = is_accepted && self.expr(part)));
        is_accepted
    }

    fn scan(&mut self, node: &Node, scan: &node::Scan, resolved: Option<ResolvedScan>) -> bool {
        let number = self.query.accesses.len();
        let has_room = number < MAX_SCANS || self.query.needs_statement;
        let Some(resolved) = resolved.filter(|_| has_room) else { return false };
        self.query.accesses.push(AccessKey::of(scan));
        self.query.calls_functions |= resolved.needs_zone;
        self.note(node, Note::Scan(Box::new(resolved), number));
        true
    }

    fn note(&mut self, node: &Node, note: Note) {
        let key = if std::ptr::eq(node, self.top) { 0 } else { address(node) };
        self.query.notes.push((key, note));
    }
}
