//! Jobs give a distributed table the same rows and definitions as a block gives an undistributed one.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use sql::row::{DATA_PREFIX, prefix_span};
use sql::session::{Session, SqlEngine, resume_jobs};
use txn::db::TxnOptions;
use txn_testing::LocalCluster;

use super::jobs::youngest;
use super::{db, engine, first, ok, pause, run, session, state};

const DISTRIBUTE: &str = "alter database defaultdb distribute by tenant with (shards = 4)";
const PLAIN: &str =
    "create table t (id int primary key, tenant int, b int, c text, at timestamptz, unique (c))";
const PARTITIONED: &str =
    "create table t (id int primary key, tenant int, b int, c text, at timestamptz, unique (c, id))
        partition by hash (id);
    create table t0 partition of t for values with (modulus 2, remainder 0);
    create table t1 partition of t for values with (modulus 2, remainder 1)";
/// Some rows have no tenant, and two have a large value.
const ROWS: &str = "create index on t (b); alter table t add big text;
    create table p (id int primary key, tenant int); insert into p select g, g % 7 from generate_series(0, 99) g;
    insert into t select g, nullif(g % 11, 0), g % 100, 'x' || g, '2999-01-01',
        case when g % 300 = 0 then (select string_agg(md5(g || '.' || n), '') from generate_series(1, 2000) n) end
    from generate_series(1, 600) g";

const CHANGES: &[&str] = &[
    "create index on t (b, c)",
    "create unique index on t (upper(c), id) include (big)",
    "create index on t (tenant, b) where b > 50",
    "alter table t alter b type numeric using b * 3",
    "alter table t alter tenant type bigint",
    "alter table t alter tenant type text",
    "alter table t add own uuid not null default gen_random_uuid()",
    "alter table t add d int generated always as (b * 2) stored, alter c set not null",
    "alter table t add foreign key (b) references p",
    "alter table t drop tenant",
    "reindex table t",
    "truncate t",
];

/// The writes of one turn. They are valid before and after each change.
fn writes(turn: i32, change: &str) -> Vec<String> {
    let id = 1 + turn * 37 % 600;
    let mut all = vec![match turn % 4 {
        0 => format!("update t set c = c || 'y' where id = {id}"),
        1 => format!("delete from t where id = {id}"),
        2 => format!("update t set id = -id where id = {id}"),
        _ => format!("insert into t (id, b, c) values ({}, 0, 'new {turn}')", 1_000 + turn),
    }];
    if !change.contains("drop tenant") {
        all.push(format!("update t set tenant = '{}' where id = {}", turn % 5, 600 - id));
    }
    all
}

/// Runs a change beside a writer, none of whose statements may fail or take over 2 s. Returns its turns.
async fn under_writes(
    (cluster, there): (&Arc<LocalCluster>, &Arc<SqlEngine>),
    change: &str,
    first_turn: i32,
) -> i32 {
    let is_done = Cell::new(false);
    cluster.set_apply_delay(Duration::from_millis(10));
    let changer = async {
        ok(&mut session_in_default(there).await, change).await;
        is_done.set(true);
    };
    let writer = async {
        let mut writer = session(there);
        ok(&mut writer, "set default_transaction_isolation = 'read committed'").await;
        let mut turn = first_turn;
        while !is_done.get() {
            for text in writes(turn, change) {
                let began = tokio::time::Instant::now();
                run(&mut writer, &text)
                    .await
                    .unwrap_or_else(|error| panic!("{change}: {text}: {error}"));
                assert!(
                    began.elapsed() <= Duration::from_secs(2),
                    "{change}: {:?}",
                    began.elapsed()
                );
            }
            turn += 1;
            pause(10).await;
        }
        turn
    };
    let ((), turns) = futures::join!(changer, writer);
    cluster.set_apply_delay(Duration::ZERO);
    turns
}

/// Returns a session with the `ingest_threshold` that the jobs' own sessions have.
async fn session_in_default(there: &Arc<SqlEngine>) -> Session {
    let mut one = session(there);
    let stored = first(&mut one, "select setconfig[1] from pg_db_role_setting").await;
    ok(&mut one, &format!("set {stored}")).await;
    one
}

/// Returns the definitions, and the rows through each index.
async fn contents(one: &mut Session) -> Vec<String> {
    let mut all =
        ok(one, "select indexdef from pg_indexes where tablename like 't%' order by 1").await;
    let constraints =
        "select conname, convalidated from pg_constraint where conname like 't%' order by 1";
    all.extend(ok(one, constraints).await);
    ok(one, "set enable_seqscan = off").await;
    for condition in ["true", "id > -9999", "b >= 0", "b > 50", "c > ''", "upper(c) > ''"] {
        let rows = "md5(string_agg((to_jsonb(t) - 'own')::text, '' order by id))";
        all.extend(ok(one, &format!("select count(*), {rows} from t where {condition}")).await);
    }
    all
}

/// Returns the number of keys once the cleanup has ended.
async fn keys(cluster: &Arc<LocalCluster>) -> usize {
    pause(20_000).await;
    let span = prefix_span(&[DATA_PREFIX]);
    let mut txn = db(cluster).begin(TxnOptions::default());
    txn.scan(span.start, span.end, 99_999).await.expect("reads").len()
}

async fn start(table: &str, threshold: u32) -> (Arc<LocalCluster>, Arc<SqlEngine>, Session) {
    let cluster = LocalCluster::new();
    let there = engine(&cluster);
    let mut one = session(&there);
    let setting = format!("alter database defaultdb set ingest_threshold = {threshold}");
    ok(&mut one, &format!("{setting}; {table}; {ROWS}")).await;
    (cluster, there, one)
}

/// Returns the contents and the number of keys of an undistributed table after these writes and a change.
async fn expected(table: &str, turns: i32, change: &str) -> (Vec<String>, usize) {
    let (cluster, _, mut one) = start(table, 0).await;
    for text in (0..turns).flat_map(|turn| writes(turn, change)) {
        ok(&mut one, &text).await;
    }
    ok(&mut one, &format!("begin; {change}; commit")).await;
    (contents(&mut one).await, keys(&cluster).await)
}

#[tokio::test(start_paused = true)]
async fn an_isolation_and_its_reversal_keep_concurrent_writes() {
    for threshold in [0, 40] {
        let (cluster, there, mut one) = start(PLAIN, threshold).await;
        ok(&mut session_in_default(&there).await, DISTRIBUTE).await;
        let mut turns = 0;
        for (change, isolated) in [("alter tenant 3 isolate", "1"), ("alter tenant 3 rejoin", "0")]
        {
            let earlier = turns;
            turns = under_writes((&cluster, &there), change, turns).await;
            assert!(turns > earlier + 5, "{change}: {turns}");
            let count = "select count(*) from meridian_tenants where isolated and bytes > 0";
            assert_eq!(first(&mut one, count).await, isolated);
            let (rows, _) = expected(PLAIN, turns, "select").await;
            assert_eq!(contents(&mut one).await, rows, "{change} {threshold}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_conversion_and_its_reversal_keep_concurrent_writes() {
    let parent = format!("{PLAIN}; create table t_child () inherits (t)");
    let all = [PLAIN, PARTITIONED, &parent];
    for (table, threshold) in all.into_iter().flat_map(|table| [(table, 0), (table, 40)]) {
        let (cluster, there, mut one) = start(table, threshold).await;
        let turns = under_writes((&cluster, &there), DISTRIBUTE, 0).await;
        let jobs = ok(&mut one, "show jobs").await.join(" ");
        assert!(turns > 5 && jobs.contains("REDISTRIBUTE"), "{turns} {jobs}");
        let (rows, undistributed) = expected(table, turns, "select").await;
        assert_eq!(contents(&mut one).await, rows, "{table} {threshold}");
        // Each row of `t` and `p` has gained the entry of its declared key.
        let count: usize = first(&mut one, "select count(*) + 100 from t").await.parse().unwrap();
        assert_eq!(keys(&cluster).await, undistributed + count, "{table} {threshold}");
        let reversal = "alter database defaultdb distribute none";
        let turns = under_writes((&cluster, &there), reversal, turns).await;
        let found = (contents(&mut one).await, keys(&cluster).await);
        assert_eq!(found, expected(table, turns, "select").await, "{table} {threshold}");
    }
}

async fn check_changes(table: &str, threshold: u32) {
    for change in CHANGES {
        let (cluster, there, mut one) = start(table, threshold).await;
        ok(&mut one, DISTRIBUTE).await;
        let jobs = ok(&mut one, "show jobs").await.len();
        let mut turns = 0;
        if change.starts_with("truncate") || change.starts_with("reindex") {
            ok(&mut session_in_default(&there).await, change).await;
        } else {
            turns = under_writes((&cluster, &there), change, 0).await;
            let has_job = ok(&mut one, "show jobs").await.len() > jobs;
            assert!(has_job || change.ends_with("type bigint"), "{change}");
        }
        let (rows, undistributed) = expected(table, turns, change).await;
        assert_eq!(contents(&mut one).await, rows, "{change}");
        // This shows that no slot has kept a key.
        ok(&mut one, "alter database defaultdb distribute none").await;
        assert_eq!(keys(&cluster).await, undistributed, "{change}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_distributed_table_is_changed_in_batches() {
    Box::pin(check_changes(PLAIN, 0)).await;
}

#[tokio::test(start_paused = true)]
async fn a_distributed_table_is_changed_by_ingestion() {
    Box::pin(check_changes(PLAIN, 40)).await;
}

#[tokio::test(start_paused = true)]
async fn distributed_partitions_are_changed_in_batches() {
    Box::pin(check_changes(PARTITIONED, 0)).await;
}

#[tokio::test(start_paused = true)]
async fn distributed_partitions_are_changed_by_ingestion() {
    Box::pin(check_changes(PARTITIONED, 40)).await;
}

/// The equal values belong to different tenants.
#[tokio::test(start_paused = true)]
async fn a_failed_change_leaves_no_key_in_any_slot() {
    for threshold in [0, 40] {
        let (cluster, there, mut one) = start(PLAIN, threshold).await;
        ok(&mut one, DISTRIBUTE).await;
        let before = (contents(&mut one).await, keys(&cluster).await);
        let mut changer = session_in_default(&there).await;
        for change in [
            "create unique index on t ((id % 599))",
            "alter table t alter id type bigint using id % 599",
            "alter table t drop constraint t_pkey, add primary key (b)",
        ] {
            assert_eq!(state(&mut changer, change).await, "23505", "{change}");
            assert_eq!(youngest(&mut one).await.1, "failed", "{change}");
            assert_eq!((contents(&mut one).await, keys(&cluster).await), before, "{change}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn expired_rows_are_deleted_in_every_slot() {
    for table in [PLAIN, PARTITIONED] {
        let (_cluster, there, mut one) = start(table, 40).await;
        resume_jobs(&there);
        ok(&mut one, DISTRIBUTE).await;
        ok(&mut one, "update t set at = '2000-01-01' where id % 3 > 0").await;
        let ttl = "ttl_expiration_expression = 'at', ttl_job_cron = '* * * * *', ttl_delete_batch_size = 30";
        ok(&mut one, &format!("alter table t set ({ttl})")).await;
        pause(150_000).await;
        assert_eq!(first(&mut one, "select count(*), max(id % 3) from t").await, "200,0");
    }
}
