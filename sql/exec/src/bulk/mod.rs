//! Writes index entries by ingestion instead of intents.
//!
//! The target is always a *staged* index: a fresh index ID that no descriptor names yet
//! (`sql_schema::staging`). Nobody else reads or writes its span, so entries need no locks.
//!
//! - B1. A writer reports the duplicate that row-by-row insertion would have met first.
//! - B2. A writer succeeds only if the leaseholders acknowledged exactly the entries that its rows
//!   produced, by count and checksum.

mod index_writer;
mod load;
mod read_back;
mod sorter;
mod writer;

pub(crate) use load::Phase;
pub use load::{Load, Stager};
pub use writer::{BulkWriter, Duplicate, Written, entries, row_of_entry};
