//! Backups, restores and database copies (`docs/internals/backup-format.md`).
//!
//! A backup copies key spans, the catalog's among them: their values at one timestamp, or all their
//! changes since an earlier backup. A restore reads the catalog at its target time, gives every
//! object a new ID, ingests the rows under those IDs and publishes the objects in one transaction.
//! The source can be the cluster itself, for a database copy or for a table from its history.
//!
//! The modules are listed in reading order: the files, the catalog, the jobs and the statements.

mod errors;
mod location;
mod retries;

pub mod memory;
mod spans;
mod task;

mod encryption;

mod data_file;
mod manifest;

mod repository;

mod secrets;
mod source;

mod row_scan;

mod rewrite;

mod selection;

mod numbering;
mod state;

mod dependents;
mod later_rights;
mod losses;
mod sequences;

mod large_objects;
mod past_copy;
mod recomputation;
mod reused_code;

mod locale;
mod roles;
mod schedules;
mod stored_oids;

mod placement;

mod kept_rights;
mod maintenance;
mod migration;
mod rekey;
mod tenant_export;

mod restore_rows;

mod backup;
mod restore;

pub mod job;
pub mod statement;

pub use manifest::upload_target;
