//! The cluster's own records: jobs, replication slots, credentials and transaction IDs.
//!
//! They live in the system range beside the catalog, and share its key space (`keys`) and its
//! encoding (`codec`). A record that must not outlive a dead node is a claim (`claim`). This crate
//! reads no descriptor and takes no schema lease: `sql-catalog-store` builds those on top of it.
//!
//! The modules are listed in reading order.

pub mod codec;
pub mod keys;
pub mod share;

pub mod claim;
pub mod restart;
pub mod survey;

pub mod credentials;
pub mod division;
pub mod jobs;
pub mod slots;
pub mod transaction_ids;

/// The limit of a read whose caller needs every row.
pub const ALL_ROWS: usize = u32::MAX as usize;
