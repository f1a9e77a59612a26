//! A table, and two nodes' leases on it.

use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::task::Poll;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::task::AtomicWaker;
use kv::env::TaskScope;
use sql_catalog::CatalogView;
use sql_catalog::descriptor::database::ClusterId;
use sql_catalog::descriptor::{TableDescriptor, TableId};
use sql_catalog_store::lease::{Lease, Leases};
use sql_catalog_store::level::Level;
use sql_catalog_store::schema_lock::{SchemaLockGuard, WaitOptions, release_in};
use sql_catalog_store::store::TxnCatalog;
use sql_testing::TestCatalog;
use sql_values::error::SqlResult;
use txn::Env;
use txn::db::{Config, Db, Txn, TxnOptions};
use txn_testing::LocalCluster;

#[derive(Default)]
struct Task {
    is_frozen: AtomicBool,
    waker: AtomicWaker,
}

/// A node's background tasks, which a test can stop as a crash or a long pause would.
pub(crate) struct Tasks {
    scope: Arc<dyn TaskScope>,
    spawned: Mutex<Vec<Weak<Task>>>,
}

impl TaskScope for Tasks {
    fn spawn(&self, name: &'static str, mut work: BoxFuture<'static, ()>) {
        let task = Arc::new(Task::default());
        self.spawned.lock().unwrap().push(Arc::downgrade(&task));
        let guarded = poll_fn(move |cx| {
            task.waker.register(cx.waker());
            if task.is_frozen.load(Ordering::Relaxed) {
                Poll::Pending
            } else {
                work.as_mut().poll(cx)
            }
        });
        self.scope.spawn(name, Box::pin(guarded));
    }
}

impl Tasks {
    fn running(&self) -> Vec<Arc<Task>> {
        self.spawned.lock().unwrap().iter().filter_map(Weak::upgrade).collect()
    }

    pub(crate) fn count(&self) -> usize {
        self.running().len()
    }

    /// Stops or resumes the present tasks. Later ones run either way.
    pub(crate) fn set_frozen(&self, is_frozen: bool) {
        for task in self.running() {
            task.is_frozen.store(is_frozen, Ordering::Relaxed);
            task.waker.wake();
        }
    }
}

/// Two nodes' lease sets over one database.
pub(crate) struct World {
    pub(crate) cluster: Arc<LocalCluster>,
    pub(crate) db: Db,
    pub(crate) env: Env,
    pub(crate) here: Arc<Leases>,
    /// The tasks of `here`.
    pub(crate) tasks: Arc<Tasks>,
    pub(crate) there: Arc<Leases>,
    pub(crate) table: Arc<TableDescriptor>,
}

impl World {
    pub(crate) async fn new() -> World {
        let cluster = LocalCluster::new();
        let env = cluster.env.clone();
        let db = Db::new(env.clone(), cluster.clone(), Config::default());
        let tasks = Arc::new(Tasks { scope: env.tasks.clone(), spawned: Mutex::default() });
        let leases =
            |env| Leases::new(db.clone(), env, sql_catalog_store::sweep, sql_functions::registry());
        let (here, there) =
            (leases(Env { tasks: tasks.clone(), ..env.clone() }), leases(env.clone()));
        let table = TestCatalog::new().table(None, "t").unwrap().unwrap();
        let mut txn = db.begin(TxnOptions::default());
        TxnCatalog::of_session(here.clone(), None).create(&mut txn, &table).unwrap();
        txn.commit().await.unwrap();
        World { cluster, db, env, here, tasks, there, table }
    }

    pub(crate) fn begin(&self) -> Txn {
        self.db.begin(TxnOptions::default())
    }

    pub(crate) fn id(&self) -> TableId {
        self.table.id
    }

    pub(crate) fn cluster_id(&self) -> ClusterId {
        self.table.place().cluster_id()
    }

    pub(crate) async fn sleep(&self, duration: Duration) {
        self.env.clock.sleep(duration).await;
    }

    /// Returns the elapsed time.
    pub(crate) fn time(&self) -> Duration {
        self.env.clock.monotonic()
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
        SchemaLockGuard::close(leases, self.cluster_id(), Level::Structure, options, Vec::new())
            .await
    }

    /// Commits a change under its schema lock, in a transaction that takes `pause`.
    pub(crate) async fn change(
        &self,
        schema_lock: &SchemaLockGuard,
        pause: Duration,
    ) -> Result<(), String> {
        let mut txn = self.begin();
        schema_lock.enter(&mut txn).await.map_err(|error| error.message)?;
        self.sleep(pause).await;
        release_in(&mut txn, self.cluster_id()).map_err(|error| error.message)?;
        txn.commit().await.map(|_| ()).map_err(|error| error.to_string())
    }
}
