//! Writes index entries by ingestion instead of intents.
//!
//! The target is always a *staged* index: a fresh index ID that no descriptor names yet
//! (`sql_catalog_store::staging`). Nobody else reads or writes its span, so entries need no locks. The
//! indexes of a table in use take sorted runs of intents instead (`sorted_writer`).
//!
//! - BULK-1. A writer reports the duplicate that row-by-row insertion would have met first.
//! - BULK-2. A writer succeeds only if the leaseholders acknowledged exactly the entries that its
//!   rows produced, by count and checksum.

mod copier;
mod index_writer;
mod inserter;
mod key_columns;
mod load;
mod read_back;
mod sorted_writer;
mod sorter;
mod writer;

pub use copier::copy_staged;
pub use inserter::Inserter;
pub use key_columns::{KeyColumns, KeyPage};
pub use load::{Load, Phase, Stager};
pub(crate) use sorted_writer::SortedWriter;
pub use sorter::{EntrySorter, Merge, Record};
pub use writer::{BulkWriter, Duplicate, Written, all_entries, entries, row_of_entry};
