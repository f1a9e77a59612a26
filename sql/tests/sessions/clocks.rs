//! A gateway whose clock is behind what it reads and commits, and is not moved by that.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use kv::clock::{Clock, TimeSource};
use kv::ids::NodeId;
use sql::memory::{DEFAULT_NODE_BYTES, Memory};
use sql::session::{Session, SqlEngine};
use txn::Env;
use txn::db::{Config, Db};
use txn::testing::{LocalCluster, MAX_OFFSET};

use super::jobs::youngest;
use super::schema::pause;
use super::{engine, ok, session};

/// Four fifths of the maximum offset behind another clock.
struct Behind(Clock);

impl TimeSource for Behind {
    fn wall_ms(&self) -> u64 {
        self.0.now().wall_ms() - 400
    }

    fn monotonic(&self) -> Duration {
        self.0.monotonic()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        self.0.sleep(duration)
    }
}

/// A session of another node, with such a clock.
fn behind(cluster: &Arc<LocalCluster>) -> Session {
    let clock = Clock::new(Arc::new(Behind(cluster.env.clock.clone())), MAX_OFFSET);
    let env = Env { node_id: NodeId(2), clock, ..cluster.env.clone() };
    let db = Db::new(env.clone(), cluster.clone(), Config::default());
    session(&SqlEngine::new(db, env, Memory::new(DEFAULT_NODE_BYTES)))
}

/// Caught by seed 21: the job read the table as of its own clock, before its statement's commit, and took the constraint for dropped.
#[tokio::test(start_paused = true)]
async fn a_constraint_is_validated_by_a_node_whose_clock_is_behind_its_commit() {
    let cluster = LocalCluster::new();
    let mut other = session(&engine(&cluster));
    ok(&mut other, "create table t (a int primary key)").await;
    ok(&mut other, "insert into t select generate_series(1, 3000)").await;
    // Until its lease on the table has ended.
    drop(other);
    pause(60_000).await;
    let mut behind = behind(&cluster);
    cluster.close(cluster.env.clock.now());
    ok(&mut behind, "alter table t add check (a > 0)").await;
    assert_eq!(youngest(&mut behind).await.1, "succeeded");
}

/// Caught by seeds 644, 663, 777 and 910 at SERIALIZABLE: a lease on the table with its new index began by the gateway's clock, and so a
/// block that was too old to be uncertain of the index's entries found no row by it. L9 of `catalog::lease`.
#[tokio::test(start_paused = true)]
async fn an_index_is_not_used_below_its_entries() {
    let cluster = LocalCluster::new();
    let (mut other, mut behind) = (session(&engine(&cluster)), behind(&cluster));
    ok(&mut other, "create table t (a int primary key, b int)").await;
    ok(&mut other, "insert into t values (1, 7)").await;
    let query = "select a from t where b = 7";
    let rows = ok(&mut other, query).await;
    pause(1_000).await;
    ok(&mut behind, "begin; select 1").await;
    pause(1_000).await;
    ok(&mut other, "create index on t (b)").await;
    assert_eq!(ok(&mut behind, query).await, rows);
}

/// The session's schema is made beside its block, which has to come after that.
#[tokio::test(start_paused = true)]
async fn an_old_block_makes_its_first_temporary_table() {
    let cluster = LocalCluster::new();
    let mut behind = behind(&cluster);
    ok(&mut behind, "begin; select 1").await;
    pause(1_000).await;
    cluster.close(cluster.env.clock.now());
    ok(&mut behind, "create temporary table t (a int); commit").await;
}
