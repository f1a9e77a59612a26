//! Plan nodes. Each has one file, with its fields, children, output types and EXPLAIN line, and one
//! entry in the list below. Its operator is in `sql-exec`.

/// Generates a node's shared and mutable visitors. `inputs` visits each input with its added
/// correlation depth (1 for an Apply's inner plan). `exprs` visits the node's own expressions.
macro_rules! shape {
    (
        $node:ident { $($field:ident),* }
        inputs |$see:ident| $inputs:block
        exprs |$visit:ident| $exprs:block
    ) => {
        #[allow(unused_variables, reason = "not all are named by both")]
        #[allow(clippy::into_iter_on_ref, reason = "by whichever reference")]
        impl $node {
            pub(super) fn inputs<'n>(&'n self, $see: &mut dyn FnMut(&'n crate::Node, usize)) {
                let $node { $($field,)* .. } = self;
                $inputs
            }

            pub(super) fn inputs_mut<'n>(
                &'n mut self,
                $see: &mut dyn FnMut(&'n mut crate::Node, usize),
            ) {
                let $node { $($field,)* .. } = self;
                $inputs
            }

            pub(super) fn exprs<'n>(&'n self, $visit: &mut dyn FnMut(&'n crate::Expr)) {
                let $node { $($field,)* .. } = self;
                $exprs
            }

            pub(super) fn exprs_mut<'n>(&'n mut self, $visit: &mut dyn FnMut(&'n mut crate::Expr)) {
                let $node { $($field,)* .. } = self;
                $exprs
            }
        }
    };
}

mod aggregate;
mod append;
mod apply;
mod cte_scan;
mod delete;
mod distinct;
mod filter;
mod insert;
mod join;
mod limit;
mod lock_rows;
mod lock_sources;
mod materialize;
mod merge;
mod project;
mod recursive_union;
mod sample;
mod scan;
mod scoped_with;
mod set_op;
mod sort;
mod table_function;
mod update;
mod values;
mod virtual_scan;
mod window;
mod work_table_scan;

use sql_catalog::descriptor::{ColumnId, TableDescriptor};
use sql_values::stack::grow_stack;
use sql_values::types::SqlType;

use super::{Expr, JoinKind};
use crate::display::ExprFormatter;

pub use append::Choice;
pub use join::JoinMethod;
pub use lock_sources::LockSource;
pub use merge::{MergeAction, MergeClause};
pub use sort::SortMethod;
pub use table_function::SetCall;

/// Generates `Node` and its dispatch methods from a list of nodes.
macro_rules! nodes {
    ($($file:ident::$node:ident)*) => {
        $(pub use $file::$node;)*

        /// An operator of a plan.
        #[derive(Clone, Debug, PartialEq)]
        #[allow(missing_docs, reason = "each is the node of the same name")]
        pub enum Node { $($node($node)),* }

        impl Node {
            /// Visits each input with its added correlation depth (1 for an Apply's inner plan).
            pub fn inputs<'n>(&'n self, visit: &mut dyn FnMut(&'n Node, usize)) {
                match self { $(Node::$node(node) => node.inputs(visit)),* }
            }

            fn each_input_mut<'n>(&'n mut self, visit: &mut dyn FnMut(&'n mut Node, usize)) {
                match self { $(Node::$node(node) => node.inputs_mut(visit)),* }
            }

            /// Calls `visit` with its expressions (not those of its inputs).
            pub fn exprs<'n>(&'n self, visit: &mut dyn FnMut(&'n Expr)) {
                match self { $(Node::$node(node) => node.exprs(visit)),* }
            }

            fn each_expr_mut<'n>(&'n mut self, visit: &mut dyn FnMut(&'n mut Expr)) {
                match self { $(Node::$node(node) => node.exprs_mut(visit)),* }
            }

            /// The types of the slots that it yields.
            pub fn types(&self) -> Vec<SqlType> {
                match self { $(Node::$node(node) => node.types()),* }
            }

            /// Returns the node's EXPLAIN line.
            pub(crate) fn head(&self, show: &ExprFormatter) -> String {
                match self { $(Node::$node(node) => node.head(show)),* }
            }
        }

        $(impl $node {
            /// The types of the slots that it yields.
            pub fn types(&self) -> Vec<SqlType> {
                grow_stack(|| self.slot_types())
            }
        })*
    };
}

nodes! {
    values::Values
    scan::Scan
    virtual_scan::VirtualScan
    table_function::TableFunction
    cte_scan::CteScan
    work_table_scan::WorkTableScan
    filter::Filter
    project::Project
    join::Join
    apply::Apply
    materialize::Materialize
    aggregate::Aggregate
    window::Window
    distinct::Distinct
    sort::Sort
    limit::Limit
    lock_rows::LockRows
    lock_sources::LockSources
    sample::Sample
    append::Append
    set_op::SetOp
    recursive_union::RecursiveUnion
    scoped_with::ScopedWith
    insert::Insert
    update::Update
    delete::Delete
    merge::Merge
}

impl Node {
    /// Returns mutable references to the node's own expressions.
    pub fn exprs_mut(&mut self) -> Vec<&mut Expr> {
        let mut exprs = Vec::new();
        self.each_expr_mut(&mut |expr| exprs.push(expr));
        exprs
    }

    /// Returns mutable references to the inputs, with their added correlation depths.
    pub fn inputs_mut(&mut self) -> Vec<(&mut Node, usize)> {
        let mut inputs = Vec::new();
        self.each_input_mut(&mut |input, further| inputs.push((input, further)));
        inputs
    }
}

fn types_of(exprs: &[Expr]) -> Vec<SqlType> {
    exprs.iter().map(Expr::ty).collect()
}

fn returned(exprs: Option<&[Expr]>) -> Vec<SqlType> {
    exprs.map(types_of).unwrap_or_default()
}

fn column_types(table: &TableDescriptor, columns: &[ColumnId]) -> Vec<SqlType> {
    let column = |id: &ColumnId| table.position(*id).map(|at| table.columns[at].ty);
    columns.iter().map(|id| column(id).unwrap_or(SqlType::Unknown)).collect()
}

fn joined(kind: JoinKind, left: &Node, right: &Node) -> Vec<SqlType> {
    let mut types = left.types();
    if !matches!(kind, JoinKind::Semi | JoinKind::Anti) {
        types.extend(right.types());
    }
    types
}
