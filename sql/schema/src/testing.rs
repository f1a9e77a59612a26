//! A table, and two nodes' leases on it.

use std::sync::Arc;
use std::time::Duration;

use sql_catalog::CatalogView;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::{TableDescriptor, TableId};
use sql_testing::TestCatalog;
use sql_values::error::SqlResult;
use txn::db::{Config, Db, TxnOptions};
use txn_testing::LocalCluster;

use crate::lease::Leases;
use crate::lease_state::Lease;
use crate::level::Level;
use crate::schema_lock::{SchemaLockGuard, WaitOptions, release_in};
use crate::store::TxnCatalog;

/// Two nodes' lease sets over one database.
pub(crate) struct World {
    pub(crate) db: Db,
    pub(crate) here: Arc<Leases>,
    pub(crate) there: Arc<Leases>,
    pub(crate) table: Arc<TableDescriptor>,
}

impl World {
    pub(crate) async fn new() -> World {
        let cluster = LocalCluster::new();
        let db = Db::new(cluster.env.clone(), cluster.clone(), Config::default());
        let leases = || Leases::new(db.clone(), cluster.env.clone(), crate::sweep, sql_functions::registry());
        let (here, there) = (leases(), leases());
        let table = TestCatalog::new().table(None, "t").unwrap().unwrap();
        let mut txn = db.begin(TxnOptions::default());
        TxnCatalog::new(here.clone(), DatabaseId::FIRST)
            .create(&mut txn, (*table).clone())
            .unwrap();
        txn.commit().await.unwrap();
        World { db, here, there, table }
    }

    pub(crate) fn id(&self) -> TableId {
        self.table.id
    }

    pub(crate) async fn sleep(&self, duration: Duration) {
        self.here.env().clock.sleep(duration).await;
    }

    /// Returns the elapsed time.
    pub(crate) fn time(&self) -> Duration {
        self.here.env().clock.monotonic()
    }

    /// Requests a lease and waits for it.
    pub(crate) async fn lease(&self, leases: &Arc<Leases>) {
        leases.want(self.table.place());
        self.sleep(Duration::from_millis(10)).await;
        assert!(self.has_lease(leases));
    }

    /// Holds a lease on `here`, as a transaction would.
    pub(crate) async fn used_here(&self) -> Lease {
        self.lease(&self.here).await;
        self.here.by_id(self.table.place(), Level::Structure).unwrap()
    }

    pub(crate) fn has_lease(&self, leases: &Arc<Leases>) -> bool {
        leases.by_id(self.table.place(), Level::Structure).is_some()
    }

    pub(crate) async fn close(&self, leases: &Arc<Leases>) -> SchemaLockGuard {
        self.try_close(leases, WaitOptions::default()).await.unwrap()
    }

    pub(crate) async fn try_close(
        &self,
        leases: &Arc<Leases>,
        options: WaitOptions,
    ) -> SqlResult<SchemaLockGuard> {
        SchemaLockGuard::close(leases, self.id(), Level::Structure, options, Vec::new()).await
    }

    /// Commits a change under its schema lock, in a transaction that takes `pause`.
    pub(crate) async fn change(
        &self,
        schema_lock: &SchemaLockGuard,
        pause: Duration,
    ) -> Result<(), String> {
        let mut txn = self.db.begin(TxnOptions::default());
        schema_lock.enter(&mut txn).await.map_err(|error| error.message)?;
        self.sleep(pause).await;
        release_in(&mut txn, self.id()).map_err(|error| error.message)?;
        txn.commit().await.map(|_| ()).map_err(|error| error.to_string())
    }
}
