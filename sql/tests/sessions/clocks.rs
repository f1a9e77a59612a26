//! A gateway whose clock is behind what it reads and commits, and is not moved by that.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, LocalBoxFuture};
use kv::clock::{Clock, TimeSource};
use kv::ids::NodeId;
use sql::memory::{DEFAULT_NODE_BYTES, Memory};
use sql::session::{Session, SqlEngine};
use txn::Env;
use txn::db::{Config, Db};
use txn::testing::{LocalCluster, MAX_OFFSET, Meeting, Way};

use super::jobs::youngest;
use super::schema::pause;
use super::{engine, ok, run, session, state};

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

/// Another node, with such a clock.
fn node_behind(cluster: &Arc<LocalCluster>) -> Arc<SqlEngine> {
    let clock = Clock::new(Arc::new(Behind(cluster.env.clock.clone())), MAX_OFFSET);
    let env = Env { node_id: NodeId(2), clock, ..cluster.env.clone() };
    let db = Db::new(env.clone(), cluster.clone(), Config::default());
    SqlEngine::new(db, env, Memory::new(DEFAULT_NODE_BYTES))
}

/// A session there.
fn behind(cluster: &Arc<LocalCluster>) -> Session {
    session(&node_behind(cluster))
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

/// The table `t` with so many rows, on which nobody has a lease, and an empty `u`.
async fn tables(cluster: &Arc<LocalCluster>, rows: u32) {
    let mut maker = session(&engine(cluster));
    ok(&mut maker, "create table t (a int primary key, b int); create table u (a int)").await;
    ok(&mut maker, &format!("insert into t select 2 * generate_series(1, {rows}), 2")).await;
    pause(60_000).await;
}

/// How many rows of `t` a condition finds: by an index, if there is one.
async fn rows_where(session: &mut Session, condition: &str) -> usize {
    let lines = ok(session, &format!("select 'found' from t where {condition}")).await;
    lines.iter().filter(|line| line.contains("found")).count()
}

/// Commits a row of `t` with `b = -1` ahead of its node's clock, by a lease that `meanwhile` may wait for. Gives how many rows that has made.
async fn commit_pushed(cluster: &Arc<LocalCluster>, meanwhile: impl Future) -> usize {
    let mut writer = behind(cluster);
    ok(&mut writer, "begin; insert into t values (100001, -1); insert into u values (1)").await;
    futures::join!(meanwhile, async {
        pause(1_000).await;
        // The commit has to be above this read.
        ok(&mut session(&engine(cluster)), "select from u").await;
        ok(&mut writer, "commit").await;
    });
    1
}

/// Opens a block whose `statement` gets no lease on `t`, because it arrives while a change waits.
async fn begin_without_lease(cluster: &Arc<LocalCluster>, user: &mut Session, statement: &str) {
    let (mut reader, mut changer) = (session(&engine(cluster)), session(&engine(cluster)));
    ok(&mut reader, "create table v (a int primary key)").await;
    ok(&mut reader, "begin; select from t limit 1").await;
    let change = state(&mut changer, "set lock_timeout = '2s'; alter table t add never int");
    futures::join!(change, async {
        pause(500).await;
        ok(user, &format!("begin; select from u; delete from v where a = 0; {statement}")).await;
    });
    ok(&mut reader, "commit").await;
}

/// Moves the reads of a block from [`begin_without_lease`] ahead of its node's clock.
async fn read_new_row(cluster: &Arc<LocalCluster>, user: &mut Session) {
    ok(&mut session(&engine(cluster)), "insert into v values (1)").await;
    assert_eq!(ok(user, "delete from v where a = 1").await, ["DELETE 1"]);
}

/// Commits a row of `t` with `b = -1`: ahead of its node's clock, three seconds on its way, and without a lease, so that nobody waits for it.
/// `meanwhile` begins when it has left. Gives how many rows that has made.
async fn commit_late(cluster: &Arc<LocalCluster>, meanwhile: impl Future) -> usize {
    ok(&mut session(&engine(cluster)), "insert into u values (1)").await;
    let mut writer = behind(cluster);
    // Within a job's first portion, and beyond the rows that its statement counts.
    begin_without_lease(cluster, &mut writer, "insert into t values (901, -1)").await;
    read_new_row(cluster, &mut writer).await;
    pause(10).await;
    cluster.meet(Meeting { request: "commit".into(), fate: Way::Late(3_000), times: 1 });
    let (committed, ()) = futures::join!(run(&mut writer, "commit"), async {
        pause(1).await;
        meanwhile.await;
    });
    usize::from(committed.is_ok())
}

/// What a change makes of a row with `b = -1` that was committed before it.
#[derive(Clone, Copy)]
enum Outcome {
    /// It is found by this condition.
    Found(&'static str),
    /// The change fails with this SQLSTATE.
    Refused(&'static str),
}

/// One for each way in which a change goes through rows.
const CHANGES: [(&str, Outcome); 7] = [
    ("create index on t (b)", Outcome::Found("b = -1")),
    ("create index on t ((b + 1))", Outcome::Found("b + 1 = 0")),
    ("alter table t alter b type bigint using 2 * b", Outcome::Found("b = -2")),
    ("alter table t add c serial", Outcome::Found("b = -1 and c > 0")),
    ("alter table t drop constraint t_pkey, add primary key (b, a)", Outcome::Found("b = -1")),
    ("alter table t add check (b > 0)", Outcome::Refused("23514")),
    ("alter table t add foreign key (b) references t", Outcome::Refused("23503")),
];

/// Makes each change beside a commit: at each level, of so few rows that its statement goes through them, and of so many that a job does.
async fn change_beside(commit: impl AsyncFn(&Arc<LocalCluster>, LocalBoxFuture<'_, ()>) -> usize) {
    let mut wrong = Vec::new();
    for level in ["serializable", "repeatable read", "read committed"] {
        for ((change, outcome), rows) in
            CHANGES.into_iter().flat_map(|each| [(each, 10), (each, 600)])
        {
            let cluster = LocalCluster::new();
            tables(&cluster, rows).await;
            let (mut changer, mut refusal) = (behind(&cluster), None);
            ok(&mut changer, &format!("set default_transaction_isolation = '{level}'")).await;
            let changed = async {
                refusal = run(&mut changer, change).await.err().map(|error| error.state.0)
            };
            let made = commit(&cluster, Box::pin(changed)).await;
            let (condition, expected) = match outcome {
                Outcome::Found(condition) => (condition, (None, made)),
                Outcome::Refused(state) => ("b = -1", ((made > 0).then_some(state), made)),
            };
            let found = (refusal, rows_where(&mut changer, condition).await);
            if found != expected {
                wrong.push(format!("{change}, {rows} rows, {level}: {found:?}, not {expected:?}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// Caught by seed 281: a job looked for rows by its node's clock, below its statement's commit, and one came to lie between the two.
/// U6 of `ddl::backfill`.
#[tokio::test(start_paused = true)]
async fn no_row_arrives_where_a_change_has_been() {
    change_beside(async |cluster, change| commit_late(cluster, change).await).await;
}

/// U6 of `ddl::backfill` for a job that gets no lease, whose start would have made it wait: each commit of the change's node is lost
/// in turn.
#[tokio::test(start_paused = true)]
async fn no_row_arrives_where_a_job_without_a_lease_has_been() {
    for spared in 1..16 {
        let cluster = LocalCluster::new();
        tables(&cluster, 600).await;
        let mut changer = behind(&cluster);
        let made = commit_late(&cluster, async {
            for (fate, times) in [(Way::Late(0), spared), (Way::Unreachable, 1)] {
                cluster.meet(Meeting { request: "commit".into(), fate, times });
            }
            // If it fails there is no index to lack a row.
            let _ = run(&mut changer, "create index on t (b)").await;
        })
        .await;
        assert_eq!(rows_where(&mut changer, "b = -1").await, made, "after {spared} commits");
    }
}

/// L10 of `catalog::lease`: given back by its node's clock, the lease would let the change go on below the commit.
#[tokio::test(start_paused = true)]
async fn a_change_sees_the_row_of_a_commit_that_it_has_waited_for() {
    change_beside(async |cluster, change| commit_pushed(cluster, change).await).await;
}

/// Who could not be waited for commits before the lock's owner looks, or not at all.
#[tokio::test(start_paused = true)]
async fn no_row_arrives_in_a_table_that_is_locked() {
    let cluster = LocalCluster::new();
    tables(&cluster, 1).await;
    let (mut behind, mut before) = (behind(&cluster), 0);
    commit_late(&cluster, async {
        ok(&mut behind, "begin isolation level read committed; lock table t").await;
        before = rows_where(&mut behind, "b = -1").await;
    })
    .await;
    assert_eq!(rows_where(&mut behind, "b = -1").await, before);
}

/// A transaction without a lease whose reads are later than a lock has nothing to refresh: it has to find the fence.
#[tokio::test(start_paused = true)]
async fn a_table_that_was_locked_below_a_writers_reads_is_not_written() {
    let cluster = LocalCluster::new();
    tables(&cluster, 1).await;
    ok(&mut session(&engine(&cluster)), "insert into u values (1)").await;
    let (mut writer, mut locker) = (behind(&cluster), behind(&cluster));
    begin_without_lease(&cluster, &mut writer, "select from t").await;
    ok(&mut locker, "begin; lock table t").await;
    read_new_row(&cluster, &mut writer).await;
    assert_eq!(state(&mut writer, "insert into t values (1, -1); commit").await, "40001");
}

/// Who gives its lease back to wait for a lock goes on as if it had read the descriptor: no change may come to lie below its reads.
#[tokio::test(start_paused = true)]
async fn a_lease_is_not_given_up_below_the_reads_of_its_transaction() {
    let cluster = LocalCluster::new();
    tables(&cluster, 1).await;
    let node = node_behind(&cluster);
    let (mut writer, mut changer) = (session(&node), session(&node));
    ok(&mut changer, "begin; lock table t in share update exclusive mode").await;
    ok(&mut session(&engine(&cluster)), "insert into u values (1)").await;
    ok(&mut writer, "begin; insert into t values (1, -1); select from u").await;
    let (committed, _) = futures::join!(
        run(&mut writer, "lock table t in share update exclusive mode; commit"),
        ok(&mut changer, "create index on t (b); commit"),
    );
    assert_eq!(rows_where(&mut changer, "b = -1").await, usize::from(committed.is_ok()));
}

/// Who had an advisory lock has written something for who has it next.
#[tokio::test(start_paused = true)]
async fn who_has_waited_for_a_lock_sees_what_was_committed_meanwhile() {
    let cluster = LocalCluster::new();
    tables(&cluster, 1).await;
    let (mut other, mut behind) = (session(&engine(&cluster)), behind(&cluster));
    assert_eq!(rows_where(&mut behind, "b = -1").await, 0);
    ok(&mut other, "select pg_advisory_lock(1)").await;
    futures::join!(ok(&mut behind, "begin; select pg_advisory_xact_lock(1)"), async {
        pause(1_000).await;
        ok(&mut other, "insert into t values (1, -1)").await;
        ok(&mut other, "select pg_advisory_unlock(1)").await;
    });
    assert_eq!(rows_where(&mut behind, "b = -1").await, 1);
}
