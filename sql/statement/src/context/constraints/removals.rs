//! Decides how a READ COMMITTED statement protects the referenced keys that it removes.
//!
//! An intent (CONSTRAINTS-4) costs a round of consensus, and rules out a one-phase commit. A
//! transaction that the server can retry has its commit validate the check instead, as at
//! REPEATABLE READ, which needs no request. Any other fences its locks (FENCE-1), if they are few and in one range.

use std::ops::Range;

use bytes::Bytes;
use sql_catalog::descriptor::{ColumnId, Descriptor, IndexDescriptor, TableDescriptor};
use sql_catalog_store::store::TxnCatalog;
use sql_rows::Spans;

/// The checks of more keys cost more to validate than the intents do.
const MAX_KEYS: usize = 32;

/// Returns whether a check for references to `keys` keys in these columns should pass its validation.
pub(super) fn is_easy_to_validate(
    child: &TableDescriptor,
    columns: &[ColumnId],
    keys: usize,
) -> bool {
    // Without an index, any write to the table would fail the commit.
    let serves = |index: &IndexDescriptor| {
        let leading =
            index.key.get(..columns.len()).filter(|_| index.is_ordered() && !index.partial);
        leading.is_some_and(|leading| leading.iter().all(|(id, _)| columns.contains(id)))
    };
    // A trigger may keep a row from a referential action, which the check would report.
    let has_no_trigger = child.triggers.is_empty() && !child.is_partitioned();
    keys <= MAX_KEYS && has_no_trigger && child.indexes.iter().any(serves)
}

/// Returns spans that have all the rows that the transaction has removed from `parent`.
pub(super) fn row_spans(catalog: &TxnCatalog, parent: &TableDescriptor) -> Vec<Range<Bytes>> {
    let mut spans = Spans::of_rows(parent).to_vec();
    if parent.is_partitioned() {
        // A statement may have written a partition without using the tables above it.
        for table in catalog.known().filter_map(Descriptor::relation) {
            if table.family.is_partition && !table.is_partitioned() {
                spans.extend(Spans::of_rows(table));
            }
        }
    }
    spans
}
