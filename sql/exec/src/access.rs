//! Counts how a statement uses tables and indexes, for the `pg_stat_*` views.

use sql_catalog::descriptor::{IndexDescriptor, TableId};
use sql_plan::node;

/// A table, or one of its indexes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AccessKey {
    /// The table.
    pub table: TableId,
    /// The index's OID, or zero for sequential scans and writes.
    pub index: u32,
}

impl AccessKey {
    pub(crate) fn of(scan: &node::Scan) -> Self {
        // A hidden primary index may have no OID.
        let index = index_used(scan).map_or(0, |index| index.oid.max(1));
        AccessKey { table: scan.table.id, index }
    }
}

/// The use of a table or an index.
#[derive(Clone, Copy, Debug, Default)]
pub struct Access {
    /// Scans and lookups started.
    pub scans: u64,
    /// Rows read, before any filter.
    pub rows_read: u64,
    /// Rows inserted.
    pub inserted: u64,
    /// Rows updated.
    pub updated: u64,
    /// Rows deleted.
    pub deleted: u64,
}

/// Returns a scan's index, or `None` if EXPLAIN calls the scan sequential.
pub fn index_used(scan: &node::Scan) -> Option<&IndexDescriptor> {
    if scan.search.is_some() {
        return scan.searched_indexes().next();
    }
    let is_sequential =
        scan.spans.is_empty() && !scan.reverse && scan.index == scan.table.primary_id();
    scan.table.index(scan.index).filter(|_| !is_sequential)
}
