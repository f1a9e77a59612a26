//! The typed plan that the binder produces and the executor runs.
//!
//! Every node yields rows of typed slots. [`Expr::Slot`] indexes the node's input row; for a join,
//! the left slots precede the right. All names and types are resolved, so an unexpected type during
//! execution is a bug.
//!
//! A plan is immutable and takes its parameters at execution, so it can be cached and shared.
//!
//! The modules are listed in reading order.

mod children;
mod compiled;
mod domain;
mod expr;
mod frame;
mod leaves;
mod lock;
mod options;
mod privilege;
mod variants;
mod write_rules;

mod span;

pub mod search;

mod display;

pub mod node;
pub mod walk;

pub mod explain;
mod visit;

mod effects;

use std::sync::Arc;

use sql_catalog::CatalogPreload;
use sql_catalog::descriptor::policy::AppliedPolicies;
use sql_catalog::descriptor::rights::Privileges;
use sql_catalog::descriptor::{ColumnId, IndexId, TableId};
use sql_catalog::function::Body;
use sql_catalog::statistics::StatisticsStamp;
use sql_values::error::SqlError;
use sql_values::types::{Datum, Held, SqlType};

pub use compiled::Compiled;
pub use domain::DomainConstraints;
pub use effects::Effects;
pub use expr::{AggregateCall, Expr, Fold, SortKey, SubqueryKind};
pub use frame::{Frame, FrameBound, FrameExclusion, FrameOffset, FrameUnit};
pub use leaves::{Leaf, Leaves, MORE_SLOTS, Part, PartitionRouting};
pub use lock::{LockStrength, RowLock, WaitPolicy};
pub use node::Node;
pub use options::{PlanCacheMode, PlanMethod, PlanOptions};
pub use privilege::{RequiredPrivilege, merge_privileges};
pub use span::{IndexSpan, KeyBound, KeyMatch, KeyRange, KeyValues, Pattern};
pub use variants::{VariantKey, Variants};
pub use visit::conjuncts;
pub use write_rules::{
    BoundTrigger, GlobalKeys, PolicyCheck, PolicyStage, TransitionLayout, WriteRules,
};

/// A bound statement.
#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    /// The root operator.
    pub root: Node,
    /// The result columns; empty for a statement without rows.
    pub columns: Vec<OutputColumn>,
    /// Types of `$1`, `$2`, ….
    pub parameters: Vec<SqlType>,
    /// Tables (with the versions bound against) that must not have changed when it runs.
    pub tables: Vec<(TableId, u64)>,
    /// Those of `tables`, in ascending order, whose children matter only for routing inserted rows.
    pub only_filled: Vec<TableId>,
    /// Those of `tables` whose rows the plan accesses, although `tables` omits their pruned partitions.
    pub pruned_parents: Vec<TableId>,
    /// Private, so that other crates can add requirements but not remove them.
    required_privileges: Vec<RequiredPrivilege>,
    /// The policies in the plan. Only roles with the same policies may run it.
    pub row_security: Vec<AppliedPolicies>,
    /// The error to raise instead of writing to a table that is not fit for the statement, as when its
    /// replica identity does not fit its publications.
    pub refused_writes: Vec<(TableId, SqlError)>,
    /// Materialized CTEs, read by [`Node::CteScan`], in dependency order.
    pub ctes: Vec<Node>,
    /// True if the plan writes.
    pub writes: bool,
    /// The catalog data needed at run time.
    pub looks_up: CatalogPreload,
    /// The statement's literals of `regclass` and its relatives. Each must name an object when the
    /// plan starts, whether or not a row reaches it.
    pub object_names: Vec<(Datum, SqlType)>,
    /// Owns the types in a plan that may outlive its transaction.
    pub types: Held,
    /// Forces batch execution, even for a single-row plan.
    pub in_batches: bool,
    /// A user's statement reads `ctid`, and may keep it.
    pub reads_ctid: bool,
    /// A column is made from an `xmin` and has another type than `xid`. Only a client may get it.
    pub converts_xmin: bool,
    /// The statement may find a row by a `ctid` that it has read itself.
    pub rereads_ctid: bool,
    /// The columns of written rows whose large values need not be loaded, in ascending order.
    pub unread: Option<Arc<[UnreadColumn]>>,
    /// The statistics that the planner consulted. A cached plan is rebuilt when they change.
    pub statistics: Vec<StatisticsStamp>,
    /// Schemas and names that the binder searched in vain. A cached plan is rebuilt if one exists.
    pub absent_names: Vec<(String, String)>,
    /// Set if the rows of a cursor carry what WHERE CURRENT OF needs.
    pub cursor_source: Option<CursorSource>,
    /// The executor's program.
    pub compiled: Compiled,
    /// The settings and hints that it was optimized with.
    pub options: PlanOptions,
    /// The plans for particular parameter values.
    pub variants: Variants,
}

/// A column of a written table whose old values the statement does not use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnreadColumn {
    /// The table that stores the rows.
    pub table: TableId,
    /// The column.
    pub column: ColumnId,
    /// Every updated row gets a new value. Otherwise each keeps its own.
    pub is_assigned: bool,
}

/// The table that a cursor's rows come from.
#[derive(Clone, Debug, PartialEq)]
pub struct CursorSource {
    /// The table, and those of its descendants that the query reads.
    pub tables: Vec<TableId>,
    /// The number of slots after the result columns. They hold the primary key, and then the OID of
    /// the row's table if the query reads descendants.
    pub width: usize,
}

/// Grows the stack, because the trees are as deep as the statement's nesting.
impl Drop for Plan {
    fn drop(&mut self) {
        let nothing = Node::Values(node::Values { rows: Vec::new(), types: Vec::new() });
        let trees = (std::mem::replace(&mut self.root, nothing), std::mem::take(&mut self.ctes));
        let program = std::mem::take(&mut self.compiled);
        sql_values::stack::grow_stack(|| drop((trees, program)));
    }
}

impl Plan {
    /// Fails with 0A000 unless a table or a variable may keep the result: see [`Plan::converts_xmin`].
    pub fn check_keepable(&self) -> sql_values::error::SqlResult<()> {
        use sql_values::types::tid::{KEEPING_XMIN, xmin_refused};
        if self.converts_xmin { Err(xmin_refused(KEEPING_XMIN)) } else { Ok(()) }
    }

    /// Wraps a node that has no source statement. The plan requires the privileges of its
    /// [`Expr::Guarded`] parts and EXECUTE on its calls. It has no column names.
    pub fn of(mut root: Node) -> Self {
        let mut looks_up = CatalogPreload::Nothing;
        let mut required = Vec::new();
        root.change(0, &mut |part, _| {
            while let Expr::Guarded(input, needs) = part {
                merge_privileges(&mut required, needs.to_vec());
                *part = std::mem::replace(&mut **input, Expr::Const(Datum::Null, SqlType::Unknown));
            }
            if let Expr::Call { function, .. } = part
                && let Body::UserFunction(ref written) = function.body
            {
                let mut need =
                    RequiredPrivilege::new(TableId(written.group), Some(function.oid), None);
                need.add(Privileges::EXECUTE, []);
                merge_privileges(&mut required, vec![need]);
            }
            looks_up = looks_up.max(match part {
                Expr::Call { function, .. } if function.uses_default_configuration() => {
                    CatalogPreload::Objects
                }
                _ if part.may_name_search_object() => CatalogPreload::Objects,
                Expr::Call { function, .. } => CatalogPreload::of_call(function),
                Expr::Cast { input, ty, .. } if ty.holds_names() || input.ty().holds_names() => {
                    CatalogPreload::Objects
                }
                _ => CatalogPreload::Nothing,
            });
            true
        });
        let mut plan = Plan::new(root, required);
        plan.looks_up = looks_up;
        plan
    }

    /// Returns the privileges required to execute the plan.
    pub fn required_privileges(&self) -> &[RequiredPrivilege] {
        &self.required_privileges
    }

    /// Takes the root of another plan for use within this one, which then also has that plan's
    /// requirements and dependencies. This plan must have no CTEs.
    pub fn absorb(&mut self, mut other: Plan) -> Node {
        self.ctes.append(&mut other.ctes);
        self.tables.append(&mut other.tables);
        self.only_filled.clear();
        self.required_privileges.append(&mut other.required_privileges);
        self.row_security.append(&mut other.row_security);
        self.object_names.append(&mut other.object_names);
        self.looks_up = self.looks_up.max(other.looks_up);
        let nothing = Node::Values(node::Values { rows: Vec::new(), types: Vec::new() });
        std::mem::replace(&mut other.root, nothing)
    }

    /// Starts the plan of a bound statement. The binder fills in the other fields.
    pub fn new(root: Node, required_privileges: Vec<RequiredPrivilege>) -> Self {
        Plan {
            root,
            columns: Vec::new(),
            parameters: Vec::new(),
            tables: Vec::new(),
            only_filled: Vec::new(),
            required_privileges,
            ctes: Vec::new(),
            writes: false,
            looks_up: CatalogPreload::Nothing,
            object_names: Vec::new(),
            types: Held::default(),
            in_batches: false,
            reads_ctid: false,
            converts_xmin: false,
            rereads_ctid: false,
            unread: None,
            row_security: Vec::new(),
            refused_writes: Vec::new(),
            statistics: Vec::new(),
            absent_names: Vec::new(),
            cursor_source: None,
            compiled: Compiled::default(),
            pruned_parents: Vec::new(),
            options: PlanOptions::default(),
            variants: Variants::default(),
        }
    }
}

/// A result column as clients see it.
#[derive(Clone, Debug, PartialEq)]
pub struct OutputColumn {
    /// Its name.
    pub name: String,
    /// Its type.
    pub ty: SqlType,
    /// The table column it comes from, if it is one unchanged.
    pub source: Option<(TableId, ColumnId)>,
    /// Of a `record`: the names and types of its fields, if they are known.
    pub fields: Option<Vec<(String, SqlType)>>,
}

impl OutputColumn {
    /// Creates a column with only a name and a type.
    pub fn new(name: impl Into<String>, ty: SqlType) -> Self {
        OutputColumn { name: name.into(), ty, source: None, fields: None }
    }

    /// Returns whether this is a `tid` that no table stores, whose binary form is then an alias.
    /// Aliases do not last, so a copy of a stored value must not be one.
    pub fn is_row_address(&self) -> bool {
        self.ty == SqlType::Tid && self.source.is_none()
    }
}

/// How two inputs are joined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinKind {
    /// Pairs that match.
    Inner,
    /// Matching pairs, plus unmatched left rows padded with NULLs.
    Left,
    /// Left rows with a match, without the right's slots.
    Semi,
    /// Left rows without a match, without the right's slots.
    Anti,
    /// Matching pairs, plus unmatched rows of both sides.
    Full,
}

impl JoinKind {
    fn name(self) -> &'static str {
        match self {
            JoinKind::Inner => "Inner",
            JoinKind::Left => "Left",
            JoinKind::Semi => "Semi",
            JoinKind::Anti => "Anti",
            JoinKind::Full => "Full",
        }
    }
}

/// ON CONFLICT.
#[derive(Clone, Debug, PartialEq)]
pub struct OnConflict {
    /// The arbiter; none means any unique index (DO NOTHING only).
    pub index: Option<IndexId>,
    /// If parameters decide which partial index is the arbiter: the indexes, starting with `index`,
    /// each with a condition over the parameters. One of the conditions must hold.
    pub candidates: Vec<(IndexId, Expr)>,
    /// DO UPDATE assignments by column position, over the existing row followed by the `excluded`
    /// row. `None` is DO NOTHING.
    pub update: Option<Vec<(usize, Expr)>>,
    /// DO UPDATE … WHERE, over the same slots.
    pub condition: Option<Expr>,
}

impl OnConflict {
    /// Returns whether a duplicate in this unique index triggers the conflict action instead of an
    /// error.
    pub fn is_arbiter(&self, index: IndexId) -> bool {
        self.index.is_none_or(|id| id == index)
    }
}
