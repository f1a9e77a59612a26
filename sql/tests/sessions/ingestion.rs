//! Loads and index builds by ingestion must behave like those that write intents.

use sql::catalog::descriptor::database::DatabaseId;
use sql::row::{DATA_PREFIX, prefix_span};
use sql::session::resume_jobs;
use txn::db::TxnOptions;

use super::jobs::{comes_to, on_mortal_node, youngest};
use super::*;

const TABLES: &str = "create table p (id int primary key); insert into p values (0), (1), (2);
    create table t (a int primary key, b numeric unique check (b <> 0), c int not null references p)";
const FILL: &str = "insert into t select g, -g, g % 3 from generate_series(1, 150) g";

async fn loader(engine: &Arc<SqlEngine>) -> Session {
    let mut session = session(engine);
    ok(&mut session, "set ingest_threshold = 40").await;
    session
}

/// Returns how many indexes of `t` have been published from staged spans.
pub(super) async fn ingested(cluster: &Arc<LocalCluster>) -> usize {
    let mut txn = db(cluster).begin(TxnOptions::default());
    let tables =
        sql_catalog_store::store::descriptors_of(&mut txn, DatabaseId::FIRST).await.expect("reads");
    let table = tables
        .iter()
        .find(|table| table.name == "t")
        .and_then(|it| it.relation())
        .expect("a table");
    assert_eq!(table.layout.change_logs, []);
    table.indexes.iter().filter(|index| index.id.0 >= table.next_index).count()
}

/// Counts the live keys of all tables, staged ones included.
async fn keys(cluster: &Arc<LocalCluster>) -> usize {
    let (mut txn, span) = (db(cluster).begin(TxnOptions::default()), prefix_span(&[DATA_PREFIX]));
    txn.scan(span.start, span.end, 99_999).await.expect("reads").len()
}

async fn count(session: &mut Session) -> String {
    first(session, "select count(*) from t").await
}

/// Runs a statement. `copy` loads 150 rows and then the lines that follow the word.
async fn step(session: &mut Session, text: &str) -> Result<Vec<String>, SqlError> {
    let Some(more) = text.strip_prefix("copy") else { return run(session, text).await };
    let rows: String = (1..=150).map(|a| format!("{a},-{a},{}\n", a % 3)).collect();
    let chunks = [format!("a,b,c\n{rows}"), more.trim().replace(' ', "\n")];
    Ok(copy_chunks(session, "copy t from stdin (format csv, header)", &chunks).await?.lines)
}

/// Scripts, with the number of indexes that they leave ingested.
const SCRIPTS: &[(usize, &str)] = &[
    (2, "copy"),
    (2, "set debug_force_spill = on; copy 0,7,0 -5,8,1 200,,2 201,,2"),
    (2, "FILL; insert into t values (7, 7, 1); delete from p"),
    (2, "insert into t values (7, 7, 1); begin; truncate t; copy; commit"),
    (2, "begin isolation level read committed; copy; select count(*) from p; commit"),
    (2, "begin; savepoint s; copy 0,7,0; rollback to s; FILL; commit"),
    (2, "begin; copy; savepoint s; delete from t where a < 9; rollback to s; commit"),
    (0, "begin; copy; savepoint s; analyze t; rollback to s; table t; commit"),
    (0, "begin; copy; update t set b = b * 1000; copy; commit"),
    (0, "begin; copy; delete from p; commit"),
    (0, "begin; copy; analyze t; rollback"),
    (0, "create function n() returns bigint stable return (select count(*) from t); begin; copy; select n(); commit"),
    (0, "alter table t split at values (70); copy"),
    (0, "copy 3,7,0; copy 151,-9.0,0 2,7,0; copy 140,7,0 x; copy 151,0,0 3,7,0; copy 151,7,; copy 151,7,9"),
    (0, "FILL union all select 0, -3, 0; FILL union all select 0, 3, 9"),
    (1, "drop table t; create table t as select g a, -g b from generate_series(1, 150) g"),
    (3, "begin; drop table t; create table t (a int, b int, c int); copy; table t; alter table t add primary key (a);
         create index on t ((a % 7)); alter table t alter b type numeric; create unique index on t (b); table t; commit"),
    (2, "copy; create unique index on t (c); begin; create unique index on t (c); commit"),
(1, "drop table t; create table t (a int, b int, c int); copy 151,,1; alter table t add d int default 5; alter table t add primary key (b); alter table t add primary key (c); alter table t add primary key (a)"),
    (4, "copy; create index on t (c); create unique index on t ((a + 1)) where c = 1"),
];

#[tokio::test(start_paused = true)]
async fn ingestion_gives_the_same_rows_and_errors_as_intents() {
    for (expected, script) in SCRIPTS {
        let mut results = Vec::new();
        for (threshold, expected) in [(0, 0), (40, *expected)] {
            let cluster = LocalCluster::new();
            let mut one = session(&engine(&cluster));
            ok(&mut one, &format!("{TABLES}; set ingest_threshold = {threshold}")).await;
            let mut output = Vec::new();
            let all =
                format!("{script}; table t; select a from t where b = -77").replace("FILL", FILL);
            for text in all.split(';') {
                output.push(step(&mut one, text.trim()).await);
            }
            assert_eq!(ingested(&cluster).await, expected, "{script}: {output:?}");
            pause(17_000).await;
            results.push((output, keys(&cluster).await));
        }
        assert_eq!(results[0], results[1], "{script}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_load_neither_blocks_nor_loses_to_other_transactions() {
    for (other, rows, expected) in [
        ("select count(*) from t", "150", 2),
        ("truncate t", "150", 2),
        ("begin; select count(*) from t", "150", 0),
        ("insert into t values (0, 1, 1)", "151", 0),
        ("insert into t select -g, g, 0 from generate_series(1, 50) g", "200", 0),
    ] {
        let cluster = LocalCluster::new();
        let (mut one, mut two) = (loader(&engine(&cluster)).await, loader(&engine(&cluster)).await);
        ok(&mut one, TABLES).await;
        ok(&mut one, &format!("begin; {FILL}")).await;
        ok(&mut two, "set statement_timeout = '5s'").await;
        assert_eq!(count(&mut two).await, "0");
        ok(&mut two, other).await;
        ok(&mut one, "commit").await;
        ok(&mut two, "commit").await;
        assert_eq!(
            (&*count(&mut two).await, ingested(&cluster).await),
            (rows, expected),
            "{other}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_that_commits_first_fails_the_load() {
    let engine = engine(&LocalCluster::new());
    let (mut one, mut two) = (loader(&engine).await, session(&engine));
    ok(&mut one, TABLES).await;
    ok(&mut one, &format!("begin; {FILL}")).await;
    ok(&mut two, "insert into t values (0, -5, 1)").await;
    let error = run(&mut one, "commit").await.unwrap_err();
    assert_eq!(error.detail.as_deref(), Some("Key (b)=(-5) already exists."));
    assert_eq!(count(&mut one).await, "1");
}

/// The snapshot lies between the ingestion and the commit of a table's first rows.
#[tokio::test(start_paused = true)]
async fn an_older_snapshot_does_not_see_uncommitted_ingested_rows() {
    let engine = engine(&LocalCluster::new());
    let (mut one, mut two) = (loader(&engine).await, session(&engine));
    ok(&mut one, "create table other (a int)").await;
    ok(&mut one, "begin; create table t as select generate_series(1, 150) a").await;
    ok(&mut two, "begin isolation level repeatable read; table other").await;
    pause(1_000).await;
    ok(&mut one, "delete from t; insert into other values (1); commit").await;
    assert_eq!(state(&mut two, "table t").await, "40001");
}

#[tokio::test(start_paused = true)]
async fn another_node_removes_what_a_crashed_load_has_ingested() {
    let cluster = LocalCluster::new();
    let engine = engine(&cluster);
    resume_jobs(&engine);
    let load = "begin; set ingest_threshold = 40; create table t as select generate_series(1, 150); select pg_sleep(999)";
    let node = on_mortal_node(&cluster, load);
    pause(80_000).await;
    assert_eq!(keys(&cluster).await, 150);
    node.crash();
    pause(80_000).await;
    assert_eq!(keys(&cluster).await, 0);
}

/// Runs a change of `t` as a job, and commits `writes` after the job has scanned the table.
pub(super) async fn change_with_writes(
    cluster: &Arc<LocalCluster>,
    change: &'static str,
    writes: &str,
) -> Result<Vec<String>, SqlError> {
    let engine = engine(cluster);
    let (mut changer, mut writer) = (loader(&engine).await, session(&engine));
    let mut watcher = session(&engine);
    cluster.set_apply_delay(Duration::from_millis(100));
    let changed = tokio::spawn(async move { run(&mut changer, change).await });
    while !ok(&mut watcher, "show jobs").await[0].contains("running") {
        pause(20).await;
    }
    // This transaction's lease keeps the job from publishing.
    ok(&mut writer, "begin isolation level read committed; update t set a = 0 where a = 0").await;
    cluster.set_apply_delay(Duration::ZERO);
    pause(2_000).await;
    let (_, status, rows) = youngest(&mut watcher).await;
    assert!(status == "running" && rows > 0, "{change}: {status} {rows}");
    ok(&mut writer, &format!("{writes}; commit")).await;
    changed.await.expect("ends")
}

#[tokio::test(start_paused = true)]
async fn an_online_build_catches_up_with_writers() {
    for (writes, rows) in [
        (
            "update t set b = 3 - b where a < 3; update t set a = -a where a = 9; delete from t where a > 140",
            Some(140),
        ),
        ("truncate t; insert into t values (1, 2)", Some(1)),
        ("insert into t values (151, 5)", None),
    ] {
        let cluster = LocalCluster::new();
        let mut one = session(&engine(&cluster));
        ok(&mut one, "create table t (a int primary key, b int)").await;
        ok(&mut one, "insert into t select g, g from generate_series(1, 150) g").await;
        let built = change_with_writes(&cluster, "create unique index on t (b)", writes).await;
        pause(17_000).await;
        assert_eq!(keys(&cluster).await, rows.map_or(151, |rows| 2 * rows), "{writes}");
        assert_eq!(ingested(&cluster).await, usize::from(rows.is_some()), "{writes}");
        match rows {
            Some(_) => assert_eq!(ok(&mut one, "select a from t where b = 2").await[0], "1"),
            None => assert_eq!(built.unwrap_err().detail.unwrap(), "Key (b)=(5) is duplicated."),
        }
    }
}

/// Job runners use the default threshold, so this table is larger.
#[tokio::test(start_paused = true)]
async fn constraints_of_a_large_table_are_validated_by_few_requests() {
    let cluster = LocalCluster::new();
    let mut one = session(&engine(&cluster));
    ok(&mut one, "create table p (id int primary key); insert into p values (0), (1)").await;
    ok(
        &mut one,
        "create table t as select g a, nullif(g / 5000, 1) b from generate_series(1, 10000) g",
    )
    .await;
    for (change, code) in [
        ("add foreign key (b) references p", "23503"),
        ("add check (a < 10000)", "23514"),
        ("alter b set not null", "23502"),
    ] {
        assert_eq!(state(&mut one, &format!("alter table t {change}")).await, code);
    }
    ok(&mut one, "insert into p values (2)").await;
    let before = cluster.sent().len();
    ok(&mut one, "alter table t add foreign key (b) references p").await;
    let requests = cluster.sent().len() - before;
    assert!(requests < 200, "{requests}");
    comes_to(&mut one, "succeeded").await;
    assert_eq!(youngest(&mut one).await.2, 10_000);
}

/// The row that stops matching lies beyond those that the DELETE locks.
#[tokio::test(start_paused = true)]
async fn a_large_delete_spares_a_row_that_changes_after_its_scan() {
    let cluster = LocalCluster::new();
    let engine = engine(&cluster);
    let mut one = loader(&engine).await;
    ok(&mut one, "create table t (note text, b int, a int primary key, c int unique)").await;
    ok(&mut one, "insert into t select 'x', g % 3, g, -g from generate_series(1, 7500) g").await;
    let mut two = session(&engine);
    ok(&mut two, "set default_transaction_isolation = 'read committed'").await;
    ok(&mut one, "begin; select from t where a = 7498 for update").await;
    let deleted = tokio::spawn(async move { run(&mut two, "delete from t where b = 1").await });
    pause(1_000).await;
    ok(&mut one, "update t set b = 0 where a = 7498; commit").await;
    assert_eq!(deleted.await.unwrap().unwrap(), ["DELETE 2499"]);
    assert_eq!(ok(&mut one, "delete from t where b = 2").await, ["DELETE 2500"]);
    assert_eq!(ok(&mut one, "select count(*), max(b) from t").await[0], "2501,0");
    assert_eq!(keys(&cluster).await, 2 * 2_501);
}
