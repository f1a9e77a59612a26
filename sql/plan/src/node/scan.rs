//! A scan of a stored table.

use std::fmt::Write;
use std::sync::Arc;

use sql_catalog::descriptor::{ColumnId, IndexDescriptor, IndexId, TableDescriptor};
use sql_values::types::{Datum, Form, SqlType};

use super::column_types;
use crate::display::{ExprFormatter, names};
use crate::search::{IndexSearch, SearchExprs};
use crate::span::span_exprs;
use crate::{Expr, IndexSpan, RowLock};

/// Rows of a stored table. Yields the given columns.
#[derive(Clone, Debug, PartialEq)]
pub struct Scan {
    /// The table as bound.
    pub table: Arc<TableDescriptor>,
    /// The index to scan. A secondary index scan fetches rows from the primary index, unless it
    /// [is index-only](Self::is_index_only).
    pub index: IndexId,
    /// The union of these is read, in index order. Empty means the whole index.
    pub spans: Vec<IndexSpan>,
    /// Columns to yield, as slots.
    pub columns: Vec<ColumnId>,
    /// The row filter, over the yielded slots.
    pub filter: Option<Expr>,
    /// Lock the rows (FOR UPDATE, and the rows that are about to be written).
    pub lock: Option<RowLock>,
    /// The lock that a parent node takes on the rows it keeps ([`super::LockRows`],
    /// [`super::LockSources`]). With SKIP LOCKED, the commit does not depend on this read, and rows
    /// that cannot be locked now are skipped.
    pub looks: Option<RowLock>,
    /// At most this many rows are wanted, if known.
    pub limit: Option<u64>,
    /// Read in descending order.
    pub reverse: bool,
    /// Narrows a scan of the whole primary index to the rows that other indexes list.
    pub search: Option<Box<IndexSearch>>,
    /// For an index with predicate buckets: a condition over parameters, under which all wanted
    /// rows satisfy the index's predicate.
    pub implies_predicate: Option<Box<Expr>>,
    /// For a distributed table: conditions on the tenant column, of which each wanted row satisfies one.
    /// They only select the slots to read, so the spans or the filter repeat them.
    pub tenants: Vec<IndexSpan>,
    /// For a distributed table: nothing relies on the order of the rows, so its slots need no merge.
    pub is_unordered: bool,
}

shape! {
    Scan { spans, filter, search, implies_predicate, tenants }
    inputs |_visit| {}
    exprs |visit| {
        for span in spans {
            span_exprs!(span, visit);
        }
        for span in tenants {
            span_exprs!(span, visit);
        }
        search.visit_exprs(visit);
        if let Some(proof) = implies_predicate {
            visit(proof);
        }
        filter.into_iter().for_each(visit);
    }
}

impl Scan {
    /// Returns a plain scan of all rows and columns.
    pub fn of(table: &Arc<TableDescriptor>) -> Scan {
        Scan {
            table: table.clone(),
            index: table.primary_id(),
            spans: Vec::new(),
            columns: table.columns.iter().map(|column| column.id).collect(),
            filter: None,
            lock: None,
            limit: None,
            looks: None,
            search: None,
            implies_predicate: None,
            tenants: Vec::new(),
            is_unordered: false,
            reverse: false,
        }
    }

    /// True if it reads a secondary index whose entries contain all its columns.
    pub fn is_index_only(&self) -> bool {
        self.is_covered(self.index, self.columns.iter().copied())
    }

    /// True if the scan could take `columns` from the entries of a secondary index.
    pub fn is_covered(&self, index: IndexId, mut columns: impl Iterator<Item = ColumnId>) -> bool {
        let table = &self.table;
        let index = table.index(index).filter(|index| !table.holds_rows(index));
        let Some(index) = index.filter(|_| !self.is_locking()) else { return false };
        let Some(primary) = table.primary_for(index) else { return false };
        columns.all(|id| {
            index.key.iter().chain(&primary.key).any(|(key, _)| *key == id)
                && table.position(id).is_some_and(|at| has_exact_keys(table.columns[at].ty))
        })
    }

    /// True if the scan could take `columns` from the covering copies of an index.
    pub fn is_copied(
        &self,
        index: &IndexDescriptor,
        mut columns: impl Iterator<Item = ColumnId>,
    ) -> bool {
        self.table.has_copies(index)
            && !self.is_locking()
            && columns.all(|id| self.table.is_copied(index, id))
    }

    /// True if it reads only the entries of a secondary index, or only their covering copies.
    pub fn reads_no_rows(&self) -> bool {
        self.is_index_only() || self.table.index(self.index).is_some_and(|index| index.is_side)
    }

    /// Returns the indexes that its search reads.
    pub fn searched_indexes(&self) -> impl Iterator<Item = &IndexDescriptor> {
        let all = self.search.iter().flat_map(|search| search.condition.indexes());
        all.filter_map(|id| self.table.index(id))
    }

    /// True if the scan or a parent locks its rows.
    pub fn is_locking(&self) -> bool {
        self.lock.is_some() || self.looks.is_some()
    }

    /// True if it reads only the matching rows of a partial index, whatever the parameters.
    pub fn always_implies_predicate(&self) -> bool {
        matches!(self.implies_predicate.as_deref(), Some(Expr::Const(Datum::Bool(true), _)))
    }

    /// True if the spans of several executions may be read in one request.
    pub fn allows_batched_lookups(&self) -> bool {
        let Some(index) = self.table.index(self.index) else { return false };
        let is_point = |span: &IndexSpan| index.unique && span.is_point(index.key.len());
        let mut is_simple = !self.is_locking() && !self.reverse && self.limit.is_none();
        self.exprs(&mut |expr| is_simple = is_simple && !expr.waits() && !expr.is_volatile());
        is_simple
            && !self.spans.is_empty()
            && (index.bucket_count() == 0
                || self.always_implies_predicate()
                || self.spans.iter().all(is_point))
    }

    pub(super) fn slot_types(&self) -> Vec<SqlType> {
        column_types(&self.table, &self.columns)
    }

    pub(super) fn head(&self, show: &ExprFormatter) -> String {
        let Scan { table, index, spans, columns, filter, lock, looks, limit, reverse, .. } = self;
        let mut text = format!("Scan {}", table.name);
        match table.index(*index) {
            Some(found) if table.primary().map(|p| p.id) != Some(*index) => {
                let _ = write!(text, " by {}", found.name);
            }
            _ => {}
        }
        let _ = write!(text, " ({})", names(table, columns));
        for span in spans {
            let _ = write!(text, " {}", show.span(span));
        }
        for span in &self.tenants {
            let _ = write!(text, " tenant {}", show.span(span));
        }
        for index in self.searched_indexes() {
            let _ = write!(text, " search {}", index.name);
        }
        show.filter(&mut text, filter.as_ref());
        if let Some(limit) = limit {
            let _ = write!(text, " limit {limit}");
        }
        if self.reads_no_rows() {
            text.push_str(" index-only");
        }
        if *reverse {
            text.push_str(" reverse");
        }
        if lock.is_some() {
            text.push_str(" lock");
        }
        if looks.is_some() {
            text.push_str(" look");
        }
        text
    }
}

/// True if a key preserves the value. Keys do not distinguish 1.0 from 1.00, or -0 from 0.
fn has_exact_keys(ty: SqlType) -> bool {
    use Form as F;
    match ty.form() {
        F::Bool | F::Int2 | F::Int4 | F::Int8 | F::Uuid | F::Bytea => true,
        F::Date | F::Time | F::Timestamp | F::TimestampTz => true,
        F::Text => ty.text_order().is_none(),
        _ => false,
    }
}
