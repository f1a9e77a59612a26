//! Stores the writing transaction's `xmin` in rows.
//!
//! If the statement reads `xmin`, its descriptors list the column and [`assign`] sets it. Otherwise
//! updated rows get [`of_update`] as a further column, and inserted rows have none.

use sql_catalog::descriptor::layout::XMIN;
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use sql_values::types::Datum;
use txn::db::TxnHandle;

/// Hashes the transaction's ID (FNV-1a) to 31 bits, avoiding PostgreSQL's reserved IDs. Each generation
/// of its writes gets the next value, so that `ctid` changes too.
pub(crate) fn of(txn: &TxnHandle) -> Datum {
    let step = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
    let hash = txn.meta().id.iter().fold(0x811c_9dc5, step);
    Datum::Oid((hash.wrapping_add(txn.writes().generation << 1) >> 1).max(3))
}

/// Sets the column in a new row, if the descriptor lists it.
pub(super) fn assign(txn: &TxnHandle, table: &TableDescriptor, row: &mut [Datum]) {
    if let Some(place) = table.position(XMIN).and_then(|at| row.get_mut(at)) {
        *place = of(txn);
    }
}

/// Returns the `xmin` that an updated row's entry in an index needs besides the row's columns.
pub(super) fn of_update(
    txn: &TxnHandle,
    table: &TableDescriptor,
    index: &IndexDescriptor,
) -> Option<Datum> {
    (table.holds_rows(index) && table.position(XMIN).is_none()).then(|| of(txn))
}
