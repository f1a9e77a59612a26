//! What exists: schemas, tables, columns, indexes, constraints.
//!
//! Descriptors live in the system range (`keys`) and are versioned: leases (`lease`) are on one version of a table at a
//! time, and a transaction's commit carries the ends of those that it used. A change waits behind a closed gate (`gate`)
//! until none is left. What a transaction creates is visible to itself at once.

pub(crate) mod codec;
pub(crate) mod comments;
pub(crate) mod databases;
mod debris;
mod decoded;
mod gate;
mod ids;
pub(crate) mod jobs;
pub(crate) mod keys;
pub mod lease;
pub(crate) mod links;
pub(crate) mod presence;
pub(crate) mod sequence;
pub mod store;
pub(crate) mod temporary;
#[cfg(test)]
mod testing;
pub mod view;
pub(crate) mod zone;

pub use codec::is_readable;
pub use sql_catalog::{CatalogView, descriptor};
