//! Direct execution: statements on a few rows run as compiled programs, without batches.
//!
//! A plan is compiled at its first execution and keeps its [`Program`], so every user of a cached
//! plan shares it.
//!
//! - DIRECT-1. A query runs as a [`ShortQuery`] if it has no side effects, and [`compile`] accepts
//!   all its nodes and expressions.
//! - DIRECT-2. A short query holds its rows until it ends. It can therefore give up at any point,
//!   and the plan then runs on operators. It gives up if the rows turn out to be many, and if an
//!   expression fails, because the operators may not evaluate that row.
//! - DIRECT-3. Steps with side effects can neither give up nor be repeated. They run on
//!   operators, for which the [`Program`] keeps what depends only on the plan.
//! - DIRECT-4. Rows and their order are the same as with batches. All paths share the evaluator,
//!   the encoding of spans and the write code.
//! - DIRECT-5. A pass over a query never waits. It notes each read that this node cannot answer,
//!   and continues with all that does not depend on the result. One round then makes these reads
//!   together, and the next pass starts over. Only a pass that needs no round returns rows.
//! - DIRECT-6. A plan that is no short query still runs its subqueries as such.

mod compile;
mod fetch;
mod frame;
mod generated;
mod index_read;
mod join;
mod nodes;
mod reduce;
mod reference_tables;
mod rows;
mod subprograms;
mod window;
mod window_calls;

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use sql_catalog::CatalogPreload;
use sql_plan::{Effects, Node, Plan};
use sql_rows::Row;
use sql_values::error::SqlResult;
use sql_values::stack::grow_stack;
use txn::db::TxnHandle;

pub(crate) use self::compile::has_one_row;
use self::compile::{Query, joins_one_row};
use self::fetch::Fetches;
use self::frame::{Demand, Frame, Stop};
pub use self::frame::{Inputs, MAX_SHORT_BYTES};
pub(crate) use self::index_read::MAX_ROWS as MAX_SHORT_ROWS;
use self::reference_tables::ReferenceTables;
pub use self::rows::RowList;
use self::subprograms::Parts;
use crate::access::{Access, AccessKey};
use crate::authorized::Authorized;
use crate::batch_policy::BatchPolicy;
use crate::column_uses::ColumnUses;
use crate::context::{ExecContext, Run, Subprograms};
use crate::lineage::{self, Selection};
use crate::lookup_cache::LookupCache;
use crate::read::ResolvedScan;
use crate::write::{assigns_keys, input_of};

/// What every execution of a plan would otherwise derive from it again.
pub(crate) struct Program {
    /// The root yields or writes at most one row (OP-5).
    pub(crate) is_single_row: bool,
    /// That plan has no condition or subquery that could see the statement's snapshot.
    pub(crate) is_single_read: bool,
    /// The side effects of that plan's expressions.
    pub(crate) effects: Option<Effects>,
    /// It assigns to a column that FOR KEY SHARE protects, or may delete under a weaker lock.
    pub(crate) assigns_keys: bool,
    /// The same for a write at any depth.
    pub(crate) may_assign_keys: bool,
    /// The scan of that plan, or the lookup of its last join.
    pub(crate) scan: Option<ResolvedScan>,
    pub(crate) pace: BatchPolicy,
    pub(crate) reference_tables: ReferenceTables,
    query: Option<Query>,
    /// The query, if it reads system tables and no others.
    catalog_query: Option<Query>,
    /// Copies of the WITH queries, which a running statement can keep between its fetches.
    pub(crate) ctes: Vec<Arc<Node>>,
    column_uses: OnceLock<Arc<ColumnUses>>,
    selections: OnceLock<Arc<[Selection]>>,
    parts: OnceLock<Option<Arc<dyn Subprograms>>>,
}

impl Program {
    pub(crate) fn of(plan: &Plan) -> &Program {
        plan.compiled.get_or_init(|| {
            let is_single_row = match &plan.root {
                Node::Merge(_) => false,
                root if root.is_modification() => input_of(root).is_ok_and(joins_one_row),
                root => has_one_row(root),
            };
            let reads_more = |node: &Node| {
                matches!(node, Node::Filter(_) | Node::Apply(_)) || !node.subplans().is_empty()
            };
            let roots = || plan.ctes.iter().chain([&plan.root]);
            let copy = |cte: &Node| Arc::new(grow_stack(|| cte.clone()));
            let ctes: Vec<_> = plan.ctes.iter().map(copy).collect();
            // A value that shows an object's name needs the catalog on its way to the client.
            let is_plain = !plan.writes && !plan.columns.iter().any(|it| it.ty.may_show_names());
            let is_catalog = plan.looks_up >= CatalogPreload::Objects
                && !plan.writes
                && plan.root.contains(&|it| matches!(it, Node::VirtualScan(_)));
            // Only an `Execution` begins the generation that makes later updates change a `ctid`.
            let mut query = ((is_plain || is_catalog) && !plan.reads_ctid)
                .then(|| Query::of(&plan.root, &ctes))
                .flatten();
            let catalog_query = query.take_if(|query| query.needs_statement);
            let has_steps = is_single_row && query.is_none();
            Program {
                scan: has_steps.then(|| compile::resolve_scan(&plan.root)).flatten(),
                is_single_row,
                is_single_read: is_single_row && !plan.root.contains(&reads_more),
                effects: is_single_row.then(|| plan.root.effects()),
                assigns_keys: roots().any(assigns_keys),
                may_assign_keys: roots().any(|root| root.contains(&assigns_keys)),
                pace: BatchPolicy::of(plan),
                reference_tables: ReferenceTables::of(plan),
                query,
                catalog_query: catalog_query.filter(|it| is_catalog && it.accesses.is_empty()),
                ctes,
                column_uses: OnceLock::new(),
                selections: OnceLock::new(),
                parts: OnceLock::new(),
            }
        })
    }

    pub(crate) fn column_uses(&self, plan: &Plan) -> &Arc<ColumnUses> {
        self.column_uses.get_or_init(|| Arc::new(ColumnUses::of(plan)))
    }

    /// Prepares an execution for rechecks of the rows that the plan's scans lock.
    pub(crate) fn follow_locks(&self, plan: &Plan, run: &mut Run<'_>) {
        if !run.txn.reads().has_snapshot || run.shared.is_single_read {
            return;
        }
        // A scan at the root moves with its plan, but no node above it selects its rows.
        let of_root = |root| lineage::selections(root, Vec::new(), &|scan| scan.is_locking());
        let roots = [&plan.root].into_iter().chain(self.ctes.iter().map(|cte| &**cte));
        let selections = self.selections.get_or_init(|| roots.flat_map(of_root).collect());
        run.shared.selections = Some(selections.clone());
    }

    /// Runs a query of system tables. Returns `None` for other plans, and if it gives up (DIRECT-2).
    pub(crate) fn catalog_rows(
        &self,
        plan: &Plan,
        txn: &mut TxnHandle,
        ctx: &ExecContext<'_>,
    ) -> SqlResult<Option<Vec<Row>>> {
        let Some(query) = self.catalog_query.as_ref().filter(|it| it.should_try()) else {
            return Ok(None);
        };
        let inputs = Inputs {
            params: ctx.params,
            interrupt: ctx.eval.interrupt,
            tenant: ctx.tenant,
            routes: ctx.routes,
            context: Some(ctx),
        };
        let mut fetches = Fetches::default();
        let indexes = LookupCache::new();
        let mut frame = Frame::new(query, &plan.root, txn, inputs, &mut fetches);
        frame.ctes = &self.ctes;
        frame.row_indexes = Some(&indexes);
        match frame.pass(Demand::All, &|_, _| {}) {
            Ok(rows) => Ok(Some(rows.iter().map(<[_]>::to_vec).collect())),
            Err(Stop::Error(error)) => Err(*error),
            Err(_) => Ok(None),
        }
    }

    /// Returns the compiled parts of the program's plan (DIRECT-6).
    pub(crate) fn parts(&self, plan: &Plan) -> Option<Arc<dyn Subprograms>> {
        self.parts.get_or_init(|| Parts::of(&plan.root, &self.ctes)).clone()
    }
}

/// One attempt to run a query as its program (DIRECT-1).
pub struct ShortQuery<'p> {
    program: &'p Program,
    query: &'p Query,
    root: &'p Node,
}

impl<'p> ShortQuery<'p> {
    /// Returns `None` if the plan has no such program, or its last rows were many.
    pub fn of(Authorized(plan): Authorized<'p>) -> Option<Self> {
        let program = Program::of(plan);
        let query = program.query.as_ref().filter(|_| !plan.in_batches)?;
        query.should_try().then_some(ShortQuery { program, query, root: &plan.root })
    }

    /// True if a plan's program has not given up in its latest attempt because of many rows.
    pub fn suffices_for(plan: &Plan) -> bool {
        let query = Program::of(plan).query.as_ref().filter(|_| !plan.in_batches);
        query.is_some_and(|query| query.misses.load(Ordering::Relaxed) == 0)
    }

    /// True if it reads at most one row, by its key.
    pub fn is_point(&self) -> bool {
        self.query.is_point
    }

    /// True if it needs [`Inputs::context`].
    pub fn calls_functions(&self) -> bool {
        self.query.calls_functions
    }

    /// Returns the rows, and passes the use of each index to `count`. It may stop after `wanted`
    /// rows. Returns `None` if it gives up (DIRECT-2).
    pub async fn run(
        self,
        txn: &mut TxnHandle,
        inputs: Inputs<'_>,
        wanted: Option<usize>,
        count: &(dyn Fn(AccessKey, Access) + Sync),
    ) -> SqlResult<Option<RowList>> {
        let ShortQuery { program, query, root } = self;
        program.reference_tables.declare(txn);
        let demand = wanted.map_or(Demand::All, Demand::First);
        let mut fetches = Fetches::default();
        loop {
            if inputs.interrupt.is_due() {
                Box::pin(inputs.interrupt.give_way()).await?;
            }
            {
                let mut frame = Frame::new(query, root, txn, inputs, &mut fetches);
                frame.ctes = &program.ctes;
                match frame.pass(demand, count) {
                    Ok(rows) => return Ok(Some(rows)),
                    Err(Stop::Many | Stop::Unevaluated) => return Ok(None),
                    Err(Stop::Error(error)) => return Err(*error),
                    Err(Stop::Blocked) => {}
                }
            }
            if !Box::pin(fetches.round(txn)).await? {
                query.note_outcome(true);
                return Ok(None);
            }
        }
    }
}
