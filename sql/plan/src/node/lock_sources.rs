//! Locks on the stored rows that the rows of a join come from.

use std::fmt::Write;
use std::sync::Arc;

use sql_catalog::descriptor::{ColumnId, TableDescriptor};
use sql_values::types::SqlType;

use super::Node;
use crate::display::ExprFormatter;
use crate::{Expr, RowLock};

/// Yields the rows of its input, each after locking the stored rows that it comes from. A row is
/// tested again if one of those has changed since the input read it. SKIP LOCKED leaves it out if
/// one is locked.
///
/// The binder creates one without sources to [mark](LockSources::boundary) where a subquery's
/// locking clause applies.
#[derive(Clone, Debug, PartialEq)]
pub struct LockSources {
    /// Reads the tables without locks ([`super::Scan::looks`]).
    pub input: Box<Node>,
    /// The tables to lock.
    pub sources: Vec<LockSource>,
    /// The most rows that are wanted, a `bigint` without slots. NULL means no bound.
    pub limit: Option<Expr>,
    /// The number of rows wanted before those.
    pub offset: Option<Expr>,
    /// The input stops after this many rows. If none of them can be locked, it is read again.
    pub first: Option<u64>,
    /// The primary keys of the input's other tables, where a recheck needs them to find a row's
    /// partners.
    pub partner_keys: Vec<Expr>,
    /// An anti join of the input may stand for NOT IN, which a recheck evaluates again.
    pub has_not_in: bool,
    /// The rows go to a MERGE, which needs a source row even if its target no longer matches.
    pub is_merge: bool,
    /// The join condition of that MERGE. Without it, a row that may no longer match restarts the
    /// statement.
    pub merge_on: Option<Expr>,
    /// With `merge_on`: the slot that is NULL if a source row has no target row.
    pub target_marker: Option<Expr>,
    /// A target row cannot satisfy `merge_on` under another primary key.
    pub is_key_fixed: bool,
    /// A row that fails this condition is yielded without a lock.
    pub only_if: Option<Expr>,
}

/// A table whose rows are locked. Expressions are over the input's slots.
#[derive(Clone, Debug, PartialEq)]
pub struct LockSource {
    /// The table as bound.
    pub table: Arc<TableDescriptor>,
    /// How its rows are locked.
    pub lock: RowLock,
    /// The executor may have the scan take the lock instead, on all rows that it reads.
    pub scan_may_lock: bool,
    /// A query that does not skip locked rows takes the lock, or a write that finds its row by key.
    /// Unless it can test a changed row again, as at READ COMMITTED, its scan must take the lock
    /// instead.
    pub needs_recheck: bool,
    /// The primary key. It is NULL where an outer join found no row.
    pub key: Vec<Expr>,
    /// For a partition or child table: the oid of the table that the row comes from.
    pub table_oid: Option<Expr>,
    /// Columns that must still have the values that the input saw.
    pub unchanged: Vec<(ColumnId, Expr)>,
}

shape! {
    LockSources { input, sources, limit, offset, partner_keys, only_if, merge_on, target_marker }
    inputs |visit| { visit(input, 0) }
    exprs |visit| {
        for LockSource { key, table_oid, unchanged, .. } in sources {
            key.into_iter().chain(table_oid).for_each(&mut *visit);
            unchanged.into_iter().for_each(|(_, value)| visit(value));
        }
        merge_on.into_iter().chain(target_marker).for_each(&mut *visit);
        limit.into_iter().chain(offset).chain(partner_keys).chain(only_if).for_each(visit);
    }
}

impl LockSources {
    /// Creates a node that locks all rows of its input.
    pub fn new(input: Node, sources: Vec<LockSource>) -> Self {
        LockSources {
            input: Box::new(input),
            sources,
            limit: None,
            offset: None,
            first: None,
            partner_keys: Vec::new(),
            has_not_in: false,
            is_merge: false,
            merge_on: None,
            target_marker: None,
            is_key_fixed: false,
            only_if: None,
        }
    }

    /// Marks rows that are locked and rechecked before the enclosing query joins them.
    pub fn boundary(rows: Node) -> Node {
        Node::LockSources(LockSources::new(rows, Vec::new()))
    }

    /// True for a [boundary](Self::boundary), whose scans still have their locks.
    pub fn is_boundary(&self) -> bool {
        self.sources.is_empty()
    }

    pub(super) fn slot_types(&self) -> Vec<SqlType> {
        self.input.types()
    }

    pub(super) fn head(&self, show: &ExprFormatter) -> String {
        let names: Vec<_> = self.sources.iter().map(|source| source.table.name.as_str()).collect();
        let mut text = format!("Lock {}", names.join(", "));
        for (word, bound) in [("limit", &self.limit), ("offset", &self.offset)] {
            if let Some(bound) = bound {
                let _ = write!(text, " {word} {}", show.expr(bound));
            }
        }
        text
    }
}
