//! The catalog: schemas, tables, columns, indexes and constraints.
//!
//! Versioned descriptors live in the system range (`keys`). Nodes lease one version of a table at a
//! time (`lease`), and a transaction must commit before the leases it used expire. A schema change
//! closes the table's gate (`gate`), a lock that blocks new leases, and waits for existing leases
//! to drain. A transaction sees its own changes immediately.
//!
//! # Example: an online index build
//!
//! Nodes A and B lease version 1 of a large table `t` (version numbers are simplified). A
//! transaction on B is updating `t` when a client of A runs `CREATE INDEX ON t (x)` outside a
//! transaction block.
//!
//! 1. A closes the gate: it writes a gate row and a heartbeat, which it keeps renewing. It also
//!    releases its own idle lease.
//! 2. B sees the gate at its next poll and makes new transactions on `t` wait. It keeps renewing
//!    its lease for the open transaction, and deletes the lease row after that commits.
//! 3. A finds no unexpired lease and *shuts* the gate, which also forbids renewals. Its change is
//!    now ordered after every commit that used a lease on version 1.
//! 4. In one transaction, A writes version 2 with the index in `building`, creates a job (`jobs`)
//!    and opens the gate. Both nodes lease version 2. Writers now maintain the index, but queries
//!    do not use it.
//! 5. The job backfills the index while both nodes read and write `t` (`ddl::backfill`). Each batch
//!    locks its rows and commits their index entries together with a checkpoint. Every row is
//!    therefore indexed by the job or by its writer.
//! 6. The job drains the leases on version 2 as in steps 1 to 3. It then commits version 3, which
//!    makes the index readable, and marks itself as succeeded. `CREATE INDEX` returns.
//!
//! Transactions wait at the gate only during the two version changes. If B crashes in step 2, A
//! waits for B's lease to expire. If A crashes before step 4, its heartbeat expires, which opens
//! the gate and prevents its commit. If A crashes later and the cluster keeps its quorum, B adopts
//! the job and resumes from the checkpoint. If the backfill fails permanently, version 3 drops the
//! index instead, and `debris` deletes its entries.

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

/// Maximum number of relations and types, because `pg_catalog` reads the whole catalog. This allows
/// ten thousand tables with a sequence or two each.
const MAX_TABLES: usize = 50_000;

/// Cleans up after interrupted schema changes and dead sessions.
pub(crate) fn sweep(leases: &Arc<Leases>) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        // The next sweep retries on failure.
        let _ = debris::sweep(leases).await;
        let _ = temporary::sweep(leases).await;
    })
}
