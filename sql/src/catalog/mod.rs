//! What exists: schemas, tables, columns, indexes, constraints.
//!
//! Descriptors live in the system range (`keys`) and are versioned: leases (`lease`) are on one version of a table at a
//! time, and a transaction's commit carries the ends of those that it used. A change waits behind a closed gate (`gate`)
//! until none is left. What a transaction creates is visible to itself at once.

pub(crate) mod codec;
pub(crate) mod comments;
pub(crate) mod databases;
mod deadlock;
mod debris;
mod decoded;
mod gate;
mod gate_state;
mod ids;
pub(crate) mod jobs;
pub(crate) mod keys;
pub mod lease;
mod lease_state;
pub(crate) mod level;
pub(crate) mod links;
pub(crate) mod presence;
pub(crate) mod sequence;
pub mod store;
pub(crate) mod temporary;
#[cfg(test)]
mod testing;
pub mod view;
pub(crate) mod zone;

use std::sync::Arc;

use futures::future::BoxFuture;

use self::lease::Leases;

pub use codec::is_readable;
pub use sql_catalog::{CatalogView, descriptor};

/// Relations and types that a catalog may have, as long as it is read whole for `pg_catalog`: ten thousand tables of which
/// each has a sequence or two.
const MAX_TABLES: usize = 50_000;

/// Looks for what has been left by changes and sessions that came to no end.
pub(crate) fn sweep(leases: &Arc<Leases>) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        // Without an answer there is the next time.
        let _ = debris::sweep(leases).await;
        let _ = temporary::sweep(leases).await;
    })
}
