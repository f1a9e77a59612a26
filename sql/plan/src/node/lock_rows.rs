//! Late row locking, after the rows have been selected.

use std::fmt::Write;
use std::sync::Arc;

use sql_catalog::descriptor::{ColumnId, TableDescriptor};
use sql_values::types::SqlType;

use super::{Node, column_types};
use crate::display::{ExprFormatter, names};
use crate::{Expr, RowLock};

/// Locks and rereads rows found by an unlocked read, in input order and up to the limit. Yields
/// `columns` as read under the lock.
#[derive(Clone, Debug, PartialEq)]
pub struct LockRows {
    /// Finds the rows.
    pub input: Box<Node>,
    /// The table as bound.
    pub table: Arc<TableDescriptor>,
    /// The values of its primary key, over the input's slots.
    pub key: Vec<Expr>,
    /// Columns to yield, as slots.
    pub columns: Vec<ColumnId>,
    /// The condition to recheck, over the yielded slots.
    pub filter: Option<Expr>,
    /// The lock mode. Skipped rows do not count toward the limit.
    pub lock: RowLock,
    /// The row limit, a `bigint` that reads no slots. NULL means no bound.
    pub limit: Option<Expr>,
    /// The OFFSET, added to the limit.
    pub offset: Option<Expr>,
    /// The input stops after this many rows. If none can be locked, it is read again.
    pub first: Option<u64>,
}

shape! {
    LockRows { input, key, filter, limit, offset }
    inputs |visit| { visit(input, 0) }
    exprs |visit| {
        key.into_iter().for_each(&mut *visit);
        filter.into_iter().chain(limit).chain(offset).for_each(visit);
    }
}

impl LockRows {
    pub(super) fn slot_types(&self) -> Vec<SqlType> {
        column_types(&self.table, &self.columns)
    }

    pub(super) fn head(&self, show: &ExprFormatter) -> String {
        let mut text = format!("Lock {} ({})", self.table.name, names(&self.table, &self.columns));
        show.filter(&mut text, self.filter.as_ref());
        for (word, bound) in [("limit", &self.limit), ("offset", &self.offset)] {
            if let Some(bound) = bound {
                let _ = write!(text, " {word} {}", show.expr(bound));
            }
        }
        text
    }
}
