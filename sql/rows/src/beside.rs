//! The records that a distributed table keeps in the side span of its locator.
//!
//! ```text
//!  slot ‖ table ‖ side ‖ 1                          the slot's block of generated IDs
//!  slot ‖ table ‖ side ‖ 2 ‖ foreign key            all strays of that key are marked (first slot only)
//!  slot ‖ table ‖ side ‖ 3 ‖ 0 ‖ number ‖ writer    any row may have strays
//!  slot ‖ table ‖ side ‖ 3 ‖ 1 ‖ key ‖ writer       this row may have strays
//! ```
//!
//! A rewrite of the table gives it another locator, and so drops them all.

use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::descriptor::distribution::Slot;

use crate::row;

/// The kinds of records. Their numbers are part of the storage format.
#[derive(Clone, Copy)]
pub enum Record {
    /// A block of IDs.
    Ids = 1,
    /// A certificate (`strays`).
    Certificate = 2,
    /// A mark (`strays`).
    Mark = 3,
}

/// Returns the prefix of a kind of records in a slot, if the table can have any.
pub fn prefix(table: &TableDescriptor, slot: Slot, record: Record) -> Option<Vec<u8>> {
    let side = row::index_prefix(table.place(), table.plain_locator()?.id.side());
    let mut prefix = row::in_slot(&side, Some(slot));
    prefix.push(record as u8);
    Some(prefix)
}
