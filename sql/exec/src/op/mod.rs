//! Operators execute plan nodes. Each has one file and one entry in the list below.
//!
//! An operator holds only execution state, and the caller passes the plan node with every call. A
//! portal can therefore store the shared, immutable plan beside the state without a borrow between
//! them, and Apply restarts its inner plan by creating a new state.
//!
//! - OP-1. An operator is used only with the node that it was opened for.
//! - OP-2. An operator is not called again after it ends or fails.
//! - OP-3. Buffered rows and batches of long values are charged to the statement's memory (see
//!   [`sql_values::memory`]). Operators that buffer their input spill it ([`crate::spill`]).
//! - OP-4. Output order depends only on the plan and the data. Hash tables are read in insertion
//!   order.
//! - OP-5. A statement, a write and an Apply read an input without batches if its shape guarantees
//!   at most one row: Filter and Project over a point scan or a one-row Values.

mod aggregate;
mod append;
mod apply;
mod arguments;
mod bulk_change;
mod cte_scan;
mod distinct;
mod filter;
mod input;
mod join;
mod join_method;
mod join_output;
mod large_object_scan;
mod limit;
mod lock_rows;
mod lock_sources;
mod lookup_join;
mod materialize;
mod merge_join;
mod one_row;
mod ordered;
mod parent_tenants;
mod parts;
mod project;
mod pushed_joins;
mod recursive_union;
mod sample;
mod scan;
mod scoped_with;
mod setop;
mod sort;
mod table_function;
mod table_ranges;
mod user_aggregate;
mod values;
mod virtual_scan;
mod window;
mod work_table_scan;
mod write;

use sql_plan::node::JoinMethod;
use sql_plan::{Expr, JoinKind, Node};
use sql_values::error::{SqlError, SqlResult};
use sql_values::stack::{GrowStack, grow_stack};

pub(crate) use self::cte_scan::finish_writes;
pub(crate) use self::one_row::one_row;
pub(crate) use self::parts::announce_nextval;
use self::write::Write;
pub(crate) use self::write::{complete_write, start_on_demand, write_each};
use crate::batch::{Batch, BatchBuilder};
use crate::context::{Run, Subplan};
use crate::pushdown::{JoinFilter, Reduction};
use crate::write::WriteResult;
pub(crate) use input::Input;

/// Generates `Operator` and its dispatch from a list of nodes and operators. `whole` marks one
/// that serves several node types and receives the whole `Node`.
macro_rules! operators {
    ($($node:ident: $op:ty $(, $whole:ident)?;)*) => {
        #[allow(clippy::enum_variant_names, reason = "they are the nodes' names")]
        enum Operator { $($node(Box<$op>)),* }

        impl Operator {
            fn open_here(node: &Node) -> Self {
                match node {
                    $(Node::$node(own) => Self::$node(Box::new(<$op>::open(own!(node, own $(, $whole)?)))),)*
                }
            }

            async fn next_here(
                &mut self,
                node: &Node,
                run: &mut Run<'_>,
            ) -> SqlResult<Option<Batch>> {
                match (self, node) {
                    $((Self::$node(op), Node::$node(own)) => op.next(own!(node, own $(, $whole)?), run).await,)*
                    _ => Err(SqlError::internal("operator does not match its plan node")),
                }
            }
        }
    };
}

macro_rules! own {
    ($node:expr, $own:expr) => {
        $own
    };
    ($node:expr, $own:expr, whole) => {{
        let _ = $own;
        $node
    }};
}

operators! {
    Values: values::Values;
    Scan: scan::Scan;
    VirtualScan: virtual_scan::VirtualScan;
    TableFunction: table_function::TableFunction;
    CteScan: cte_scan::CteScan;
    WorkTableScan: work_table_scan::WorkTableScan;
    Filter: filter::Filter;
    Project: project::Project;
    Join: join_method::Join;
    Apply: join_method::Apply;
    Materialize: materialize::Materialize;
    Aggregate: aggregate::Aggregate;
    Window: window::Window;
    Distinct: distinct::Distinct;
    Sort: sort::Sort;
    Limit: limit::Limit;
    LockRows: lock_rows::LockRows;
    LockSources: lock_sources::LockSources;
    Sample: sample::Sample;
    Append: append::Append;
    SetOp: setop::SetOp;
    RecursiveUnion: recursive_union::RecursiveUnion;
    ScopedWith: scoped_with::ScopedWith;
    Insert: Write, whole;
    Update: Write, whole;
    Delete: Write, whole;
    Merge: Write, whole;
}

/// The state of a node that is being run.
pub(crate) struct Op {
    operator: Operator,
    is_started: bool,
    /// A program has returned all its rows.
    is_computed: bool,
}

/// True if the node reads no more rows than it needs for those that its consumer wants.
fn passes_demand(node: &Node) -> bool {
    matches!(
        node,
        Node::Scan(_)
            | Node::CteScan(_)
            | Node::Filter(_)
            | Node::Project(_)
            | Node::Append(_)
            | Node::Limit(_)
            | Node::LockRows(_)
            | Node::LockSources(_)
    ) || matches!(node, Node::Sort(sort) if sort.merged().is_some())
}

/// Begins to run a subquery's plan.
pub(crate) fn open_subplan(node: &Node) -> Box<dyn Subplan> {
    Box::new(Op::open(node))
}

impl Subplan for Op {
    fn next<'f>(
        &'f mut self,
        plan: &'f Node,
        run: &'f mut Run<'_>,
    ) -> GrowStack<'f, SqlResult<Option<Batch>>> {
        Op::next(self, plan, run)
    }
}

impl Op {
    /// Creates the initial state for a node.
    pub(crate) fn open(node: &Node) -> Op {
        Op {
            operator: grow_stack(|| Operator::open_here(node)),
            is_started: false,
            is_computed: false,
        }
    }

    /// Like [`Op::open`], for a consumer that uses the rows only to evaluate `exprs`.
    fn open_for<'e>(node: &Node, exprs: impl IntoIterator<Item = &'e Expr>) -> Op {
        let mut op = Op::open(node);
        op.allow_nulls(node, || exprs.into_iter().flat_map(Expr::slots).collect());
        op
    }

    /// Allows an operator that has not started to return NULL in all but the slots of `read`.
    fn allow_nulls(&mut self, node: &Node, read: impl FnOnce() -> Vec<usize>) {
        match (&mut self.operator, node) {
            (Operator::Scan(op), _) => op.omissions.read = Some(read()),
            (Operator::Join(op), Node::Join(node)) => {
                if let join_method::Join::Hash(op) = &mut **op {
                    grow_stack(|| op.allow_nulls(node, read()));
                }
            }
            _ => {}
        }
    }

    /// Allows an operator that has not started to omit the rows that `filter` rejects. The filter
    /// moves down to the scan that supplies the key, where that changes no other row.
    fn offer_join_filter(&mut self, node: &Node, filter: JoinFilter) {
        let slot = filter.slot as usize;
        grow_stack(|| match (&mut self.operator, node) {
            (Operator::Scan(op), Node::Scan(scan)) if scan.limit.is_none() => {
                op.omissions.join_filters.push(filter);
            }
            (Operator::Project(op), Node::Project(node)) => {
                if let Expr::Slot(slot, _) = node.exprs[slot] {
                    op.input.offer_join_filter(&node.input, filter.for_slot(slot));
                }
            }
            (Operator::Aggregate(op), Node::Aggregate(node)) => op.offer_join_filter(node, filter),
            (Operator::Join(op), Node::Join(node)) => {
                if let join_method::Join::Hash(op) = &mut **op
                    && node.method == JoinMethod::BuildRight
                    && node.kind != JoinKind::Full
                    && slot < node.left.types().len()
                {
                    op.input.op.offer_join_filter(&node.left, filter);
                }
            }
            _ => {}
        });
    }

    /// Allows an operator that has not started to omit the rows that `reduction` drops.
    fn offer_reduction(&mut self, node: &Node, reduction: Reduction) {
        grow_stack(|| match (&mut self.operator, node) {
            (Operator::Scan(op), Node::Scan(scan)) if scan.limit.is_none() => {
                op.reduction = Some(reduction);
            }
            (Operator::Project(op), Node::Project(node)) => {
                if let Some(reduction) = reduction.below(&node.exprs) {
                    op.input.offer_reduction(&node.input, reduction);
                }
            }
            _ => {}
        });
    }

    fn as_scan(&mut self) -> Option<&mut scan::Scan> {
        match &mut self.operator {
            Operator::Scan(scan) => Some(scan),
            _ => None,
        }
    }

    /// Returns the place for the result of a write operator.
    pub(crate) fn written(&mut self) -> Option<&mut Option<WriteResult>> {
        match &mut self.operator {
            Operator::Insert(op)
            | Operator::Update(op)
            | Operator::Delete(op)
            | Operator::Merge(op) => Some(&mut op.done),
            _ => None,
        }
    }

    /// Returns the next batch, or `None` at the end.
    pub(crate) fn next<'f>(
        &'f mut self,
        node: &'f Node,
        run: &'f mut Run<'_>,
    ) -> GrowStack<'f, SqlResult<Option<Batch>>> {
        GrowStack::with(move || async move {
            run.step().await?;
            let is_first = !std::mem::replace(&mut self.is_started, true);
            if let Some(row) = run.shared.kept_row(node) {
                let mut builder = BatchBuilder::new(&node.types(), &run.shared.pool);
                if is_first {
                    builder.push(row)?;
                }
                return Ok(builder.finish());
            }
            if self.is_computed {
                return Ok(None);
            }
            if is_first && let Some(rows) = run.compiled_rows(node).await? {
                self.is_computed = true;
                let mut batch =
                    BatchBuilder::with_capacity(&node.types(), rows.len(), &run.shared.pool);
                rows.iter().try_for_each(|row| batch.push(row))?;
                return Ok(batch.finish());
            }
            // Release temporaries afterwards. The returned batch has its own reservation.
            let scratch = run.shared.pool.scratch();
            let measurement = run.begin_measuring();
            let demand = run.shared.demand;
            let joined = run.shared.likely_demand;
            if !passes_demand(node) {
                run.shared.demand = u64::MAX;
                run.shared.likely_demand =
                    if matches!(node, Node::Apply(_)) { joined.min(demand) } else { u64::MAX };
            }
            let batch = self.operator.next_here(node, run).await;
            run.shared.demand = demand;
            run.shared.likely_demand = joined;
            if measurement.is_some() {
                let rows = batch.iter().flatten().map(Batch::len).sum();
                run.end_measuring(measurement, node, is_first.into(), rows);
            }
            run.shared.pool.set_scratch(scratch);
            batch
        })
    }
}
