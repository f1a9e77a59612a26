//! Schema changes: CREATE, DROP, ALTER and TRUNCATE. Each statement listed in
//! [`sql_parse::changes`] must implement `Run`, or the crate does not compile.
//!
//! Changes are transactional: immediately visible to their transaction and undone on rollback.
//! Dropped data is deleted in the background after the commit (`sql_catalog_store::pending_drops`). Adding
//! a column with a constant default or widening an integer touches no row. A standalone statement
//! on a large table processes rows online, in a job (`backfill`, `transition`). In a transaction
//! block, the block does that work and fails with 54000 beyond the transaction write limit.
//!
//! - DDL-1. A transaction changes a table only while holding its schema lock (`sql_catalog_store::lease`),
//!   unless it created the table.
//! - DDL-2. Rows are read after the schema lock is acquired, so no write under the old descriptor
//!   is missed.
//! - DDL-3. Every expression stored in a descriptor has been bound against its table.
//! - DDL-4. A change works through a `CatalogEditor`, which cannot run statements. Only one that
//!   may backfill or validate rows has a `DataEditor`, and only one that contains a query or fires
//!   triggers has a `QueryEditor` (`sql_statement::context::editor`).
//!
//! The modules are listed in reading order: the rules that are functions of the catalog (`checks`),
//! catalog access and shared steps, then the statements in `access`, `table`, `objects` and `jobs`. A
//! statement reaches a later module only through a trait in `recursion`.

mod virtual_column;

mod change;
mod columns;
mod errors;
mod object_address;

mod checks;

mod catalog;
mod level;
mod object_locks;
mod type_users;
mod unpublishing;

mod computed;
mod dispatch;
mod do_block;
mod xmin;

mod lookup;
mod names;
mod publications;
mod rights;
mod rows;

mod command_tag;
pub mod events;

mod ingestion;
mod recursion;
pub mod regions;
pub mod zone;

mod distribution;
mod index_values;

mod access;
pub mod definition;

mod bodies;
mod broken_definitions;
mod field_users;
mod lost_fields;
mod nested_rows;

mod dropped_fields;
mod relocate;

mod table;

mod jobs;
mod objects;

mod cascade;
mod first_step;
pub mod migration;
mod nested;

pub use access::login::set_initial_root_password;
pub use dispatch::{changes_schemas, run, runs_alone};
pub use distribution::database::{
    explain as explain_distribution, final_changes, misplaced_tables,
};
pub use first_step::{has_first_step, run_first_step};
pub use jobs::backfill::{validate_batch, write_batch};
pub use jobs::completion::{complete_job, revert_job};
pub use jobs::divided_scan::help_build;
pub use jobs::expire::expire_batch;
pub use jobs::rebuild::Rebuild;
pub use lookup::{all_databases, type_named};
pub use nested::run_nested;
pub use objects::database::prepare_copy;
pub use table::temporary::{drop_temporary, end_temporary};
