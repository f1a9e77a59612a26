//! Large changes as sorted runs must behave like those that go row by row.

use kv::keys::Space;
use txn::db::Config;

use super::*;

const TABLES: &str = "create table p (id int primary key); insert into p values (0), (1), (2);
    create table t (a int primary key, b numeric unique check (b <> 0), c int not null references p, d int);
    create index on t (d, c); insert into t select g, -g, g % 3, g * 7 % 20 from generate_series(2, 120, 2) g";
const FILL: &str = "insert into t select g, -g, g % 3, g % 9 from generate_series(1, 119, 2) g";
/// The rows, and the contents of each secondary index.
const CONTENTS: &str = "table t; set enable_seqscan = off; select b, a from t where b < 1e9 order by b; \
    select d, c, a from t where d < 1000000 order by d, c, a";

/// A node that sends a few writes as a run.
async fn eager(cluster: &Arc<LocalCluster>, flush_keys: usize) -> Session {
    let mut config =
        Config { flush_keys, flush_locks: flush_keys, erase_from: 5, ..Config::default() };
    config.memory.run_keys = 2;
    let mut session = session(&configured(cluster, config));
    ok(&mut session, "set ingest_threshold = 10").await;
    session
}

/// Runs a statement. `copy` loads the odd rows and then the lines that follow the word.
async fn step(session: &mut Session, text: &str) -> Result<Vec<String>, SqlError> {
    let Some(more) = text.strip_prefix("copy") else { return run(session, text).await };
    let rows: String =
        (1..120).step_by(2).map(|a| format!("{a},-{a},{},{}\n", a % 3, a % 9)).collect();
    let chunks = [format!("a,b,c,d\n{rows}"), more.trim().replace(' ', "\n")];
    Ok(copy_chunks(session, "copy t from stdin (format csv, header)", &chunks).await?.lines)
}

const SCRIPTS: &[&str] = &[
    "copy 0,7,0,0 200,,2, 201,,2,; copy",
    "set debug_force_spill = on; copy 0,7,0,0; update t set d = 50 - d; delete from t where a % 3 = 0",
    "copy 3,7,0,0; copy 151,-8.0,0,0 2,7,0,0; copy 151,-9,0,0; copy 4,7,0,0 x; copy 151,0,0,0 4,7,0,0; copy 151,7,9,0",
    "FILL union all select 0, -4, 0, 0; FILL union all select 0, 3, 9, 0; FILL union all select 8, 3, 0, 0; FILL",
    "insert into t select a + 1, b - 1, c, (select count(*) from t u where u.a <= t.a) from t",
    "begin; savepoint s; copy 0,7,0,0; rollback to s; savepoint s; copy 2,7,0,0; rollback to s; FILL; commit",
    "begin isolation level read committed; delete from t where a < 99; insert into t select g, g, 0, g \
     from generate_series(1, 98) g; update t set d = d + 1; update t set d = d - 1 where a > 9; commit",
    "begin isolation level repeatable read; copy; savepoint s; delete from t where d < 9; rollback to s; commit",
    "update t set a = a + 2; update t set b = b - 2; update t set a = 7; update t set d = 1 / (a - 100)",
    "update t set d = d + 30 where d > 3; update t set c = (c + 1) % 3; update t set c = c + 1; \
     update t set d = null where a > 50; update t set c = nullif(a, 100) % 3",
    "create function n(int) returns bigint language sql as 'select count(*) from t where d = $1'; \
     update t set d = case when a > 100 then n(77) else 77 end",
];

#[tokio::test(start_paused = true)]
async fn runs_give_the_same_rows_and_errors_as_single_writes() {
    for script in SCRIPTS {
        let mut results = Vec::new();
        for has_runs in [false, true] {
            let cluster = LocalCluster::new();
            let mut one =
                if has_runs { eager(&cluster, 16).await } else { session(&engine(&cluster)) };
            ok(&mut session(&engine(&cluster)), TABLES).await;
            cluster.take_work();
            let mut output = Vec::new();
            for text in format!("{script}; {CONTENTS}").replace("FILL", FILL).split(';') {
                output.push(step(&mut one, text.trim()).await);
            }
            pause(5_000).await;
            assert_eq!(cluster.take_work().run_entries > 0, has_runs, "{script}");
            assert_eq!(cluster.count(Space::Lock), 0, "{script}");
            results.push(output);
        }
        assert_eq!(results[0], results[1], "{script}");
    }
}

/// The statements flush several times, so the indexes get their entries from the sorter.
#[tokio::test(start_paused = true)]
async fn deferred_index_entries_match_their_rows() {
    let cluster = LocalCluster::new();
    let mut one = eager(&cluster, 500).await;
    let fill = "insert into t select g, g % 50, g from generate_series(1, 3100) g";
    ok(&mut one, "create table t (a int primary key, b int, c int unique); create index on t (b)")
        .await;
    ok(&mut one, fill).await;
    let count =
        "create function n() returns bigint language sql as 'select count(*) from t where b = 99'";
    ok(&mut one, count).await;
    for (text, indexed) in [
        // A row takes over the primary key, and so the entry, of the next.
        ("update t set a = a + 50", "3100"),
        ("begin; savepoint s; update t set b = b + 1; rollback to s; commit", "3100"),
        ("update t set b = case when a = 3150 then -n() else 99 end", "3100"),
        ("begin; select; delete from t where a % 10 < 8 and b > 0; commit", "621"),
    ] {
        ok(&mut one, text).await;
        let by_index = "select count(*) from t where b between -9999 and 9999 and a + 0 > 0";
        assert_eq!(first(&mut one, by_index).await, indexed, "{text}");
        pause(5_000).await;
        let mut txn = db(&cluster).begin(txn::db::TxnOptions::default());
        let span = sql::row::prefix_span(&[sql::row::DATA_PREFIX]);
        let entries = txn.scan(span.start, span.end, 99_999).await.unwrap().len();
        assert_eq!(entries, 3 * indexed.parse::<usize>().unwrap(), "{text}");
    }
    assert_eq!(first(&mut one, "select min(b) from t").await, "-3099");
}

#[tokio::test(start_paused = true)]
async fn a_changed_row_costs_few_log_bytes_and_lookups() {
    const ROWS: usize = 6_000;
    let cluster = LocalCluster::new();
    let mut one = eager(&cluster, 4_000).await;
    let table = "create table t (id int primary key, k int, n int); create index on t (k); create index on t (n)";
    let fill = |first| {
        format!(
            "insert into t select g, g * 7919 % 6000, g from generate_series({first}, {ROWS}, 2) g"
        )
    };
    ok(&mut one, table).await;
    ok(&mut one, &fill(1)).await;
    // The rows, the keys of each, and the most log bytes for each, cleanup included.
    let cases = [
        (fill(2), ROWS / 2, 3, 120),
        ("update t set k = k + 1".to_owned(), ROWS, 3, 200),
        ("delete from t where id % 10 < 6".to_owned(), ROWS * 6 / 10, 3, 160),
    ];
    let mut works = Vec::new();
    for (text, ..) in &cases {
        pause(5_000).await;
        cluster.take_work();
        ok(&mut one, text).await;
        pause(5_000).await;
        works.push(cluster.take_work());
    }
    for ((text, rows, keys, log_bytes), work) in cases.into_iter().zip(works) {
        assert!(work.log_bytes < log_bytes * rows, "{text}: {work:?}");
        // An intent, its removal, a version and at most one predecessor.
        let entries = work.run_entries + work.single_entries;
        assert!((3 * keys * rows..4 * keys * rows + 50).contains(&entries), "{text}: {work:?}");
        assert!(work.single_entries < rows / 20 && work.lookups < rows, "{text}: {work:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_load_fails_on_a_key_that_another_transaction_commits_first() {
    for level in ["read committed", "repeatable read", "serializable"] {
        let cluster = LocalCluster::new();
        let (mut one, mut two) = (eager(&cluster, 16).await, session(&engine(&cluster)));
        ok(&mut two, TABLES).await;
        ok(&mut one, &format!("begin isolation level {level}; select from p")).await;
        ok(&mut two, "insert into t values (51, 5, 0, 0)").await;
        let error = step(&mut one, "copy").await.unwrap_err();
        assert_eq!(error.detail.as_deref(), Some("Key (a)=(51) already exists."), "{level}");
    }
}

/// The rows outnumber a batch, and the scan of the index would meet their new entries.
#[tokio::test(start_paused = true)]
async fn a_large_update_changes_each_row_once() {
    let cluster = LocalCluster::new();
    let mut one = eager(&cluster, 500).await;
    ok(&mut one, "create table t (a int primary key, b int, c int); create index on t (b)").await;
    ok(&mut one, "insert into t select g, g, 0 from generate_series(1, 2500) g").await;
    ok(&mut one, "set enable_seqscan = off; set debug_force_spill = on").await;
    ok(&mut one, "update t set b = b + 10000, c = c + 1 where b > 0").await;
    let sums = "select sum(b - a) + sum(c) from t where b > 0";
    assert_eq!(first(&mut one, sums).await, (2_500 * 10_001).to_string());
    let counted = "select n_tup_upd from pg_stat_user_tables where relname = 't'";
    assert_eq!(first(&mut one, counted).await, "2500");
}

#[tokio::test(start_paused = true)]
async fn a_large_update_locks_one_batch_and_loses_no_other_update() {
    for level in ["read committed", "repeatable read", "serializable"] {
        let cluster = LocalCluster::new();
        let (mut one, mut two) = (eager(&cluster, 50_000).await, session(&engine(&cluster)));
        ok(&mut one, "create table t (a int primary key, n int)").await;
        ok(&mut one, "insert into t select g, 0 from generate_series(1, 3000) g").await;
        ok(&mut one, &format!("set default_transaction_isolation = '{level}'")).await;
        ok(&mut two, "begin; update t set n = n + 100 where a = 2900").await;
        let other = async {
            pause(500).await;
            let span = sql::row::prefix_span(&[sql::row::DATA_PREFIX]);
            let locks = db(&cluster).locks((span.start, span.end)).await.unwrap();
            ok(&mut two, "commit").await;
            locks.len()
        };
        let (_, locks) = tokio::join!(ok(&mut one, "update t set n = n + 1"), other);
        assert!(locks < 2_500, "{level}: {locks} locks");
        assert_eq!(first(&mut one, "select sum(n) from t").await, "3100", "{level}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_change_in_a_block_reads_no_row_twice_and_holds_its_rows() {
    for change in ["delete from t", "update t set n = 0"] {
        let cluster = LocalCluster::new();
        let (mut one, mut two) = (eager(&cluster, 50_000).await, session(&engine(&cluster)));
        ok(&mut one, "create table t (a int primary key, n int)").await;
        ok(&mut one, "insert into t select 2 * g, 1 from generate_series(1, 15000) g").await;
        pause(5_000).await;
        ok(&mut one, "begin isolation level read committed; insert into t values (30002, 1)").await;
        cluster.take_work();
        ok(&mut one, &format!("{change} where a % 20 > 0")).await;
        let work = cluster.take_work();
        assert!(work.lookups < 6_000, "{change}: {work:?}");
        // The commit no longer depends on the scan.
        ok(&mut two, "insert into t values (29001, 0); update t set n = n where a = 29000").await;
        let locked = "select from t where a = 29998 for update nowait";
        assert_eq!(state(&mut two, locked).await, "55P03", "{change}");
        ok(&mut one, "commit").await;
        assert_eq!(first(&mut two, "select sum(n) from t").await, "1500", "{change}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_change_in_a_block_tests_a_row_again_that_another_has_changed() {
    for (change, sum) in [("delete from t", "100"), ("update t set n = n + 1", "3099")] {
        let cluster = LocalCluster::new();
        let (mut one, mut two) = (eager(&cluster, 50_000).await, session(&engine(&cluster)));
        ok(&mut one, "create table t (a int primary key, n int)").await;
        ok(&mut one, "insert into t select g, 0 from generate_series(1, 3000) g").await;
        ok(&mut one, "begin isolation level read committed; select from t limit 1").await;
        ok(&mut two, "begin isolation level read committed").await;
        ok(&mut two, "update t set n = 100 where a = 2900").await;
        let other = async {
            pause(500).await;
            ok(&mut two, "commit").await;
        };
        let text = format!("{change} where n = 0");
        tokio::join!(ok(&mut one, &text), other);
        ok(&mut one, "commit").await;
        assert_eq!(first(&mut two, "select sum(n) from t").await, sum, "{change}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_load_that_cannot_publish_its_rows_copies_them_as_runs() {
    let cluster = LocalCluster::new();
    let (mut one, mut two) = (eager(&cluster, 1_000).await, eager(&cluster, 1_000).await);
    ok(&mut one, "create table t (id int primary key, k int); create index on t (k)").await;
    ok(&mut one, "begin; insert into t select g, -g from generate_series(1, 3000) g").await;
    ok(&mut two, "insert into t values (0, 0)").await;
    cluster.take_work();
    ok(&mut one, "commit").await;
    pause(5_000).await;
    let work = cluster.take_work();
    assert!(work.single_entries < 300 && work.lookups < 3_000, "{work:?}");
    assert_eq!(first(&mut two, "select count(*) from t where k <= 0").await, "3001");
}

#[tokio::test(start_paused = true)]
async fn a_waiting_update_skips_a_row_that_a_copied_load_has_replaced() {
    let cluster = LocalCluster::new();
    let (mut one, mut two) = (eager(&cluster, 1_000).await, eager(&cluster, 1_000).await);
    ok(&mut one, "create table t (id int primary key, k int); insert into t values (1, 0)").await;
    ok(&mut one, "begin; delete from t where id = 1").await;
    ok(&mut one, "insert into t select g, 0 from generate_series(1, 50) g").await;
    ok(&mut two, "begin isolation level read committed").await;
    let commit = async {
        pause(100).await;
        ok(&mut one, "commit").await;
    };
    let (updated, ()) =
        tokio::join!(rows(&mut two, "update t set k = 1 where k = 0 returning id"), commit);
    assert_eq!(updated, [""; 0]);
}
