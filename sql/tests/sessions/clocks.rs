//! Tests a gateway whose clock stays behind the timestamps that it reads and commits at.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, LocalBoxFuture};
use kv::clock::{Clock, TimeSource};
use kv::ids::NodeId;
use sql::session::{Session, SqlEngine};
use txn::Env;
use txn_testing::{FaultTrigger, LocalCluster, MAX_OFFSET, SendFault};

use super::jobs::youngest;
use super::{code_of, engine, engine_in, ok, pause, run, session, state};

/// Differs from another clock by some milliseconds.
struct Offset(Clock, i64);

impl TimeSource for Offset {
    fn wall_ms(&self) -> u64 {
        self.0.now().wall_ms().strict_add_signed(self.1)
    }

    fn monotonic(&self) -> Duration {
        self.0.monotonic()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        self.0.sleep(duration)
    }
}

fn env_with_offset(cluster: &LocalCluster, node_id: NodeId, millis: i64) -> Env {
    let clock = Clock::new(Arc::new(Offset(cluster.env.clock.clone(), millis)), MAX_OFFSET);
    Env { node_id, clock, ..cluster.env.clone() }
}

/// Creates a node that is four fifths of the maximum offset behind.
fn node_behind(cluster: &Arc<LocalCluster>) -> Arc<SqlEngine> {
    engine_in(cluster, env_with_offset(cluster, NodeId(2), -400))
}

/// Opens a session on a node with a slow clock.
fn behind(cluster: &Arc<LocalCluster>) -> Session {
    session(&node_behind(cluster))
}

/// A job that read below its statement's commit would consider the constraint dropped.
#[tokio::test(start_paused = true)]
async fn a_constraint_is_validated_by_a_node_whose_clock_is_behind_its_commit() {
    let cluster = LocalCluster::new();
    let mut other = session(&engine(&cluster));
    ok(&mut other, "create table t (a int primary key)").await;
    ok(&mut other, "insert into t select generate_series(1, 3000)").await;
    // Let its lease expire.
    drop(other);
    pause(60_000).await;
    let mut behind = behind(&cluster);
    cluster.close(cluster.env.clock.now());
    ok(&mut behind, "alter table t add check (a > 0)").await;
    assert_eq!(youngest(&mut behind).await.1, "succeeded");
}

/// A lease must not start before its descriptor's read timestamp (SCHEMA-LEASE-9). Otherwise an old
/// transaction could use a new index whose entries lie beyond its uncertainty interval.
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

/// A separate transaction creates the temporary schema, after the block began.
#[tokio::test(start_paused = true)]
async fn an_old_block_makes_its_first_temporary_table() {
    let cluster = LocalCluster::new();
    let mut behind = behind(&cluster);
    ok(&mut behind, "begin; select 1").await;
    pause(1_000).await;
    cluster.close(cluster.env.clock.now());
    ok(&mut behind, "create temporary table t (a int); commit").await;
}

/// Creates an unleased table `t` with `rows` rows, and an empty table `u`.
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

/// Commits a row with `b = -1` ahead of the node's clock, under a lease that may block `meanwhile`.
/// Returns the rows inserted.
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

/// Commits a row with `b = -1` without a lease, ahead of the node's clock and delayed by three
/// seconds. Runs `meanwhile` during the delay. Returns the rows inserted.
async fn commit_late(cluster: &Arc<LocalCluster>, meanwhile: impl Future) -> usize {
    ok(&mut session(&engine(cluster)), "insert into u values (1)").await;
    let mut writer = behind(cluster);
    // This key is in the job's first batch, but beyond the rows that its statement counts.
    begin_without_lease(cluster, &mut writer, "insert into t values (901, -1)").await;
    read_new_row(cluster, &mut writer).await;
    pause(10).await;
    cluster.meet(FaultTrigger { request: "commit".into(), fate: SendFault::Late(3_000), times: 1 });
    let (committed, ()) = futures::join!(run(&mut writer, "commit"), async {
        pause(1).await;
        meanwhile.await;
    });
    usize::from(committed.is_ok())
}

/// The expected effect of a change on an earlier row with `b = -1`.
#[derive(Clone, Copy)]
enum Outcome {
    /// It is found by this condition.
    Found(&'static str),
    /// The change fails with this SQLSTATE.
    Refused(&'static str),
}

/// One change for each way of processing rows.
const CHANGES: [(&str, Outcome); 7] = [
    ("create index on t (b)", Outcome::Found("b = -1")),
    ("create index on t ((b + 1))", Outcome::Found("b + 1 = 0")),
    ("alter table t alter b type bigint using 2 * b", Outcome::Found("b = -2")),
    ("alter table t add c serial", Outcome::Found("b = -1 and c > 0")),
    ("alter table t drop constraint t_pkey, add primary key (b, a)", Outcome::Found("b = -1")),
    ("alter table t add check (b > 0)", Outcome::Refused("23514")),
    ("alter table t add foreign key (b) references t", Outcome::Refused("23503")),
];

/// Races each change against a commit, at each isolation level, with and without a job.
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
                refusal = run(&mut changer, change).await.err().map(|error| code_of(error.state))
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

/// A job must scan above its statement's commit, or it misses rows in between
/// (BACKFILL-6).
#[tokio::test(start_paused = true)]
async fn no_row_arrives_where_a_change_has_been() {
    Box::pin(change_beside(async |cluster, change| commit_late(cluster, change).await)).await;
}

/// The scan timestamp rule (BACKFILL-6) also holds without a lease to wait for. The test loses each
/// of the node's commits in turn.
#[tokio::test(start_paused = true)]
async fn no_row_arrives_where_a_job_without_a_lease_has_been() {
    for spared in 1..16 {
        let cluster = LocalCluster::new();
        tables(&cluster, 600).await;
        let mut changer = behind(&cluster);
        let made = commit_late(&cluster, async {
            for (fate, times) in [(SendFault::Late(0), spared), (SendFault::Unreachable, 1)] {
                cluster.meet(FaultTrigger { request: "commit".into(), fate, times });
            }
            // A failed build leaves no index, which is also correct.
            let _ = run(&mut changer, "create index on t (b)").await;
        })
        .await;
        assert_eq!(rows_where(&mut changer, "b = -1").await, made, "after {spared} commits");
    }
}

/// A lease released at the local time would let the change run below the commit
/// (SCHEMA-LEASE-10).
#[tokio::test(start_paused = true)]
async fn a_change_sees_the_row_of_a_commit_that_it_has_waited_for() {
    change_beside(async |cluster, change| commit_pushed(cluster, change).await).await;
}

/// An unleased writer commits before the lock's owner reads, or not at all.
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

/// An unleased writer that reads above the lock has nothing to refresh, so it must see the cutoff.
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

/// After a transaction releases its lease to wait for a lock, no change may commit below its reads.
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

/// An advisory lock's new holder sees the previous holder's writes.
#[tokio::test(start_paused = true)]
async fn a_lock_waiter_sees_commits_made_during_its_wait() {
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

/// NODE-SNAPSHOT-2. No message advances a clock here.
#[tokio::test(start_paused = true)]
async fn a_catalog_query_sees_the_changes_of_a_node_whose_clock_is_ahead() {
    let cluster = LocalCluster::new();
    let mut reader = behind(&cluster);
    let mut writer = session(&engine_in(&cluster, env_with_offset(&cluster, NodeId(3), 90)));
    let query =
        "select string_agg(relname || coalesce(obj_description(oid), ''), ',' order by relname)
                 from pg_class where relname like 'made%'";
    ok(&mut writer, "create table made_a ()").await;
    pause(2_000).await;
    assert_eq!(ok(&mut reader, query).await[0], "made_a");
    for (change, expected) in [
        ("create table made_b ()", "made_a,made_b"),
        ("comment on table made_a is '!'", "made_a!,made_b"),
        ("drop table made_b", "made_a!"),
    ] {
        pause(2_000).await;
        ok(&mut writer, change).await;
        assert_eq!(ok(&mut reader, query).await[0], expected, "{change}");
    }
}

/// NODE-SNAPSHOT-2. The fast node's messages advance no clock here, but its read pushes the commit.
#[tokio::test(start_paused = true)]
async fn a_catalog_query_sees_a_table_whose_commit_is_ahead_of_every_clock() {
    let cluster = LocalCluster::new();
    let on_node =
        |id, millis| session(&engine_in(&cluster, env_with_offset(&cluster, NodeId(id), millis)));
    let (mut reader, mut writer, mut fast) = (on_node(2, 0), on_node(3, 0), on_node(4, 400));
    let query = "select count(*) from pg_class where relname like 'made%'";
    ok(&mut writer, "create table made_first ()").await;
    pause(2_000).await;
    assert_eq!(ok(&mut reader, query).await[0], "1");
    ok(&mut writer, "begin; create table made_ahead ()").await;
    assert_eq!(ok(&mut fast, query).await[0], "1");
    ok(&mut writer, "commit").await;
    assert_eq!(ok(&mut reader, query).await[0], "2");
}
