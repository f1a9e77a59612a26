//! Schema storage: the stored catalog, schema leases and schema locks.
//!
//! Versioned descriptors live in the system range (`keys`). Nodes lease one version of a table at a
//! time (`lease`), and a transaction must commit before the leases it used expire. A schema change
//! takes the table's schema lock (`schema_lock`), which blocks new leases, and waits for existing
//! leases to drain. A transaction sees its own changes immediately. Leases, locks and all
//! other state that must not outlive a dead node are claims (`claim`).
//!
//! # Example: an online index build
//!
//! Nodes A and B lease version 1 of a large table `t` (version numbers are simplified). A
//! transaction on B is updating `t` when a client of A runs `CREATE INDEX ON t (x)` outside a
//! transaction block.
//!
//! 1. A takes the schema lock: it writes a schema lock row and a heartbeat, which it keeps
//!    renewing. It also releases its own idle lease.
//! 2. B sees the schema lock at its next poll and makes new transactions on `t` wait. It keeps
//!    renewing its lease for the open transaction, and deletes the lease row after that commits.
//! 3. A finds no unexpired lease and *shuts* the schema lock, which also forbids renewals. Its
//!    change is now ordered after every commit that used a lease on version 1.
//! 4. In one transaction, A writes version 2 with the index in `building`, creates a job (`jobs`)
//!    and releases the schema lock. Both nodes lease version 2. Writers now maintain the index, but
//!    queries do not use it.
//! 5. The job backfills the index while both nodes read and write `t` (`sql_ddl::jobs::backfill`).
//!    Each batch locks its rows and commits their index entries together with a checkpoint. Every
//!    row is therefore indexed by the job or by its writer.
//! 6. The job drains the leases on version 2 as in steps 1 to 3. It then commits version 3, which
//!    makes the index readable, and marks itself as succeeded. `CREATE INDEX` returns.
//!
//! Transactions wait for the schema lock only during the two version changes. If B crashes in step
//! 2, A waits for B's lease to expire. If A crashes before step 4, its heartbeat expires, which
//! opens the schema lock and prevents its commit. If A crashes later and the cluster keeps its
//! quorum, B adopts the job and resumes from the checkpoint. If the backfill fails permanently,
//! version 3 drops the index instead, and `pending_drops` deletes its entries.
//!
//! The modules are listed in reading order.

pub mod codec;
pub mod table_lock;
pub mod zone;

mod absent_overloads;
pub mod comments;
pub mod databases;
mod ids;
pub mod level;
pub mod links;
pub mod migration_requests;
pub mod regions;
pub mod sequence;
pub mod sequence_queue;
pub mod shards;

pub mod nearby;
pub mod scope;

pub mod snapshot;

mod node_snapshot;

mod lock_notices;
mod renewals;
pub mod schema_notices;

pub mod statistics;

mod lease_use;

mod lease_state;
mod schema_lock_state;
mod warm_leases;

mod lease_writer;

pub mod lease;

mod deadlock;
mod pending_drops;
pub mod presence;

pub mod salvage;

pub mod schema_lock;
pub mod staging;

pub mod schedules;
pub mod store;

pub mod image;

pub mod damaged_catalog;
pub mod migration;
pub mod recording;
pub mod temporary;

use std::sync::Arc;

use futures::future::BoxFuture;
use sql_records::ALL_ROWS;
use sql_records::survey::Work;
use sql_records::transaction_ids;
use txn::db::{TxnError, TxnOptions};

use lease::Leases;

pub use codec::{decode_table, is_readable};

/// Maximum number of relations that depend on one object. Nothing stops a database from growing past
/// it, so a statement that shrinks a database, such as DROP SCHEMA, reads [`ALL_ROWS`].
const MAX_TABLES: usize = 50_000;

/// Cleans up after interrupted schema changes and dead sessions.
pub fn sweep(leases: &Arc<Leases>) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        // The next sweep retries on failure.
        if leases.survey().may_have(Work::PendingDrops) {
            let _ = pending_drops::sweep(leases).await;
        }
        if leases.survey().may_have(Work::Temporary) {
            let _ = temporary::sweep(leases).await;
        }
        if leases.transaction_ids().is_sweep_due() {
            let _ = drop_expired_outcomes(leases).await;
        }
    })
}

/// Hands the outcomes of expired transaction IDs to `pending_drops`.
async fn drop_expired_outcomes(leases: &Arc<Leases>) -> Result<(), TxnError> {
    loop {
        let mut txn = leases.db().begin(TxnOptions::default());
        let prefixes = transaction_ids::expire(&mut txn).await?;
        if prefixes.is_empty() {
            return Ok(());
        }
        prefixes
            .iter()
            .try_for_each(|prefix| pending_drops::record(leases, &mut txn, (prefix, &[])))?;
        txn.commit().await?;
        prefixes.into_iter().for_each(|prefix| pending_drops::clear(leases, prefix));
    }
}

#[cfg(test)]
mod tests {
    use sql_catalog::descriptor::database::DatabaseId;
    use sql_catalog::descriptor::{Object, ObjectKind, TableId};
    use sql_records::keys;
    use txn::db::{Config, Db, TxnOptions};
    use txn_testing::LocalCluster;

    use super::{MAX_TABLES, codec, store};

    #[tokio::test(start_paused = true)]
    async fn a_schema_lists_a_table_behind_the_names_of_many_indexes() {
        let cluster = LocalCluster::new();
        let db = Db::new(cluster.env.clone(), cluster.clone(), Config::default());
        let mut txn = db.begin(TxnOptions::default());
        let table = TableId(20_000);
        let indexes = (1..=MAX_TABLES as u32).map(|n| (format!("i{n}"), ObjectKind::Index, n));
        for (name, kind, offset) in indexes.chain([("t".to_owned(), ObjectKind::Table, 0)]) {
            let object = codec::encode_object(Object { kind, oid: table.0 + offset, table });
            txn.put(keys::name(DatabaseId::FIRST, "s", &name), object).unwrap();
        }
        assert_eq!(store::relations(&mut txn, DatabaseId::FIRST, "s").await.unwrap(), [table]);
    }
}
