//! Tests sampling, automatic refresh, and the use of statistics across nodes and cached plans.

use std::sync::Arc;

use sql::memory::Memory;
use sql::session::{Session, SqlEngine};
use txn::db::TxnOptions;
use txn_testing::{FaultTrigger, LocalCluster, SendFault};

use super::transcript::Transcript;
use super::{db, engine, first, ok, pause, session};

const CREATE: &str = "create table t (id int primary key, kind int)";
const RELTUPLES: &str = "select reltuples from pg_class where relname = 't'";
const ALL: &str = "select * from t";

/// Opens a session on a new node that maintains statistics.
fn automatic(cluster: &Arc<LocalCluster>) -> Session {
    let engine = engine(cluster);
    engine.start_statistics();
    session(&engine)
}

async fn load(session: &mut Session, first: u32, last: u32) {
    ok(session, &format!("insert into t select g, g % 4 from generate_series({first}, {last}) g"))
        .await;
}

/// Reads the row estimate as applications do, from the first line of the plan.
async fn estimate(session: &mut Session, query: &str) -> u64 {
    let line = first(session, &format!("explain {query}")).await;
    let rows = line.split_once(" rows=").and_then(|(_, rest)| rest.split_once(" width="));
    rows.expect(&line).0.parse().expect(&line)
}

async fn stored_keys(cluster: &Arc<LocalCluster>) -> usize {
    let span = sql::row::prefix_span(b"\x02w");
    let mut txn = db(cluster).begin(TxnOptions::default());
    txn.scan(span.start, span.end, 100).await.expect("a scan").len()
}

#[tokio::test(start_paused = true)]
async fn a_loaded_table_is_counted_at_once_and_analyzed_soon() {
    let cluster = LocalCluster::new();
    let (mut one, mut two) = (automatic(&cluster), automatic(&cluster));
    ok(&mut one, CREATE).await;
    ok(&mut one, "begin").await;
    load(&mut one, 1, 600).await;
    ok(&mut one, "savepoint s").await;
    ok(&mut one, "do $$ begin insert into t select generate_series(601, 800); end $$").await;
    assert_eq!(estimate(&mut one, ALL).await, 800);
    ok(&mut one, "rollback to s; commit").await;
    assert_eq!(estimate(&mut one, ALL).await, 600);
    assert_eq!(first(&mut two, RELTUPLES).await, "-1");
    pause(15_000).await;
    assert_eq!(first(&mut two, RELTUPLES).await, "600");
    assert_eq!(estimate(&mut two, "select * from t where kind = 1").await, 150);

    load(&mut one, 601, 700).await;
    pause(70_000).await;
    assert_eq!(first(&mut one, RELTUPLES).await, "600", "too few rows have changed");
    assert_eq!(estimate(&mut one, ALL).await, 700);
    ok(&mut one, "update t set kind = 1").await;
    pause(70_000).await;
    assert_eq!(estimate(&mut two, "select * from t where kind = 1").await, 700);

    ok(&mut one, "alter table t alter kind type text").await;
    ok(&mut one, "select count(*) from t where kind = '1'; explain select * from t").await;
    pause(70_000).await;
    assert_eq!(estimate(&mut one, "select * from t where kind = '1'").await, 700);

    pause(30_000).await;
    let sent = cluster.sent().len();
    pause(600_000).await;
    assert_eq!(cluster.sent().len(), sent, "idle nodes send nothing");
    ok(&mut one, "truncate t").await;
    load(&mut one, 1, 550).await;
    assert_eq!(estimate(&mut one, ALL).await, 550);
    assert_eq!(stored_keys(&cluster).await, 1);
    ok(&mut two, "drop table t").await;
    pause(15_000).await;
    assert_eq!(stored_keys(&cluster).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_slow_or_failed_analysis_during_a_load_is_not_the_last() {
    for (fate, times, seconds) in [(SendFault::Late(5_000), 8, 15), (SendFault::Unreachable, 1, 80)]
    {
        let cluster = LocalCluster::new();
        let mut one = automatic(&cluster);
        ok(&mut one, CREATE).await;
        load(&mut one, 1, 1_000).await;
        let is_slow = fate != SendFault::Unreachable;
        cluster.meet(FaultTrigger { request: "scan".into(), fate, times });
        if is_slow {
            pause(50_000).await;
            load(&mut one, 1_001, 5_000).await;
        }
        pause(1_000 * seconds).await;
        assert_eq!(first(&mut one, RELTUPLES).await, if is_slow { "5000" } else { "1000" });
    }
}

#[tokio::test(start_paused = true)]
async fn other_nodes_learn_of_a_load_while_its_table_rests() {
    let cluster = LocalCluster::new();
    let mut one = automatic(&cluster);
    ok(&mut one, CREATE).await;
    load(&mut one, 1, 1_000).await;
    pause(10_000).await;
    ok(&mut one, "update t set kind = 1").await;
    pause(10_000).await;
    load(&mut one, 1_001, 5_000).await;
    pause(10_000).await;
    let live = "select n_live_tup from pg_stat_user_tables where relname = 't'";
    assert_eq!(first(&mut automatic(&cluster), live).await, "5000");
    assert_eq!(first(&mut one, RELTUPLES).await, "1000");
}

#[tokio::test(start_paused = true)]
async fn tiny_and_excluded_tables_are_not_analyzed() {
    let cluster = LocalCluster::new();
    let mut one = automatic(&cluster);
    ok(&mut one, CREATE).await;
    load(&mut one, 1, 200).await;
    for _ in 0..3 {
        ok(&mut one, "update t set kind = kind + 1").await;
        pause(6_000).await;
    }
    assert_eq!(stored_keys(&cluster).await, 0);
    ok(&mut one, "alter table t set (autovacuum_enabled = false)").await;
    load(&mut one, 201, 600).await;
    pause(70_000).await;
    assert_eq!(first(&mut one, RELTUPLES).await, "-1");
    assert_eq!(estimate(&mut automatic(&cluster), ALL).await, 600);
}

#[tokio::test(start_paused = true)]
async fn an_existing_table_is_analyzed_without_failing_a_writer() {
    let cluster = LocalCluster::new();
    let (mut writer, mut reader) = (session(&engine(&cluster)), automatic(&cluster));
    ok(&mut writer, CREATE).await;
    ok(&mut writer, "create table other as select 1 as n").await;
    load(&mut writer, 1, 600).await;
    estimate(&mut reader, ALL).await;
    pause(3_000).await;
    // This transaction can commit only if no later read of `t` pushes it.
    ok(&mut writer, "begin; select * from other; update t set kind = 9 where id = 1").await;
    ok(&mut reader, "update other set n = 2").await;
    pause(3_000).await;
    assert_eq!(first(&mut reader, RELTUPLES).await, "600");
    ok(&mut writer, "commit").await;
}

#[tokio::test(start_paused = true)]
async fn a_prepared_statement_is_planned_again_after_analyze() {
    async fn requests(cluster: &LocalCluster, session: &mut Session) -> usize {
        let (before, mut output) = (cluster.sent().len(), Transcript::default());
        session.bind("", "s", &[]).await.expect("binds");
        session.execute("", 0, true, &mut output).await.expect("runs");
        session.sync().await.expect("commits");
        assert_eq!(output.lines, ["1,1,1", "SELECT 1"]);
        cluster.sent()[before..].iter().map(|batch| batch.requests.len()).sum()
    }
    let cluster = LocalCluster::new();
    let mut one = session(&engine(&cluster));
    ok(&mut one, "create table t (id int primary key, a int, b int)").await;
    ok(&mut one, "create index on t (a); create index on t (b)").await;
    ok(&mut one, "insert into t select g, g, 1 from generate_series(1, 400) g; analyze t").await;
    one.parse("s", "select * from t where a = 1 and b = 1", &[]).await.expect("parses");
    assert!(requests(&cluster, &mut one).await < 20);
    ok(&mut one, "update t set a = b, b = a").await;
    assert!(requests(&cluster, &mut one).await >= 400);
    ok(&mut one, "analyze t").await;
    assert!(requests(&cluster, &mut one).await < 20);
}

#[tokio::test(start_paused = true)]
async fn a_sample_shrinks_to_the_available_memory() {
    let cluster = LocalCluster::new();
    let mut one = session(&engine(&cluster));
    // The keys choose the sample of about 300 rows. Other keys, or hidden ones, can miss these bounds.
    let create = "create table t (id int, skewed int, kind int, uniform int, a text, b text, \
        primary key (id, skewed)); \
        insert into t select g, case when g % 2 = 0 then 0 else g end, \
        nullif(g % 4, 0), g % 500, repeat('x', 250), repeat('y', 250) \
        from generate_series(1, 4000) g";
    ok(&mut one, create).await;
    let small = SqlEngine::new(db(&cluster), cluster.env.clone(), Memory::new(3 << 20));
    ok(&mut session(&small), "analyze t").await;
    assert_eq!(first(&mut one, RELTUPLES).await, "4000");
    for (column, condition) in [
        ("id", "n_distinct = -1 and histogram_bounds[51]::int between 1700 and 2300"),
        ("skewed", "most_common_vals = '{0}' and most_common_freqs[1] between 0.45 and 0.55"),
        ("kind", "n_distinct = 3 and null_frac between 0.2 and 0.3"),
        ("uniform", "n_distinct * -4000 between 450 and 600 and most_common_vals is null"),
    ] {
        let query = format!("select {condition}, * from pg_stats where attname = '{column}'");
        let row = first(&mut one, &query).await;
        assert!(row.starts_with("t,"), "{row}");
    }
}
