//! Statement statistics, counters, metrics, table locks and the detail of a 40001, on one node.

use std::sync::Arc;

use sql::auth::normalize;
use sql::session::{Session, SqlEngine};
use txn_testing::LocalCluster;

use super::transcript::Transcript;
use super::{engine, ok, pause, rows, run, session, state, text};

/// Returns an engine with the table `t`, and an internal session, whose statements do not count.
async fn setup() -> (Arc<SqlEngine>, Session) {
    let engine = engine(&LocalCluster::new());
    let mut admin = session(&engine);
    ok(&mut admin, "CREATE TABLE t (id int PRIMARY KEY, n int); CREATE ROLE guest").await;
    ok(&mut admin, "INSERT INTO t SELECT g, 0 FROM generate_series(1, 100) g").await;
    (engine, admin)
}

#[test]
fn normalization_removes_every_literal() {
    for (statement, expected) in [
        ("SELECT a1, -1.5e-3, b - .5 /* x */ FROM t", "SELECT a1, $1, b - $2 FROM t"),
        (r"SELECT 'a''b', $2, E'\'', $q$ ' $q$, é", "SELECT $3, $2, $4, $5, é"),
        ("TABLE t ORDER BY 2, f(a, 7) LIMIT 3", "TABLE t ORDER BY 2, f(a, $1) LIMIT $2"),
        ("ALTER ROLE \"1\" PASSWORD 'secret'", "ALTER ROLE \"1\" PASSWORD $1"),
    ] {
        assert_eq!(normalize::text(statement, 100), expected);
        assert_eq!(normalize::query_id(statement), normalize::query_id(&expected.to_lowercase()));
    }
    assert_ne!(normalize::query_id("TABLE \"T\""), normalize::query_id("TABLE \"t\""));
    assert_eq!(normalize::text("TABLE é", 7), "TABLE ");
}

#[tokio::test(start_paused = true)]
async fn statements_are_grouped_across_literals_and_protocols() {
    let (engine, mut admin) = setup().await;
    let mut client = session(&engine).with_connection_id(1);
    ok(&mut admin, "CREATE EXTENSION pg_stat_statements").await;
    for id in [1, 2, -3] {
        ok(&mut client, &format!("SELECT n FROM t WHERE id = {id}")).await;
    }
    client.parse("s", "select n from t where id=$1", &[]).await.unwrap();
    client.bind("", "s", &[text("4")]).await.unwrap();
    client.execute("", 0, true, &mut Transcript::default()).await.unwrap();
    ok(&mut client, "EXECUTE s(5)").await;
    state(&mut client, "SELECT 1 / 0").await;
    assert_eq!(
        rows(&mut admin, "SELECT query, calls, rows, sample_plan FROM pg_stat_statements").await,
        ["SELECT n FROM t WHERE id = $1,5,4,Index Scan using t_pkey on t"]
    );

    ok(&mut client, "SELECT pg_sleep(1); SELECT pg_sleep(3)").await;
    let reset =
        "SELECT pg_stat_statements_reset(0, 0, queryid) FROM pg_stat_statements WHERE calls = 5";
    ok(&mut admin, reset).await;
    let seconds = "SELECT round(unnest(ARRAY[total_exec_time, min_exec_time, max_exec_time,
        mean_exec_time, stddev_exec_time]) / 1000) FROM pg_stat_statements";
    assert_eq!(rows(&mut admin, seconds).await, ["4", "1", "3", "2", "1"]);

    ok(&mut client, "SET pg_stat_statements.track = none").await;
    ok(&mut admin, "SELECT pg_stat_statements_reset()").await;
    ok(&mut client, "EXECUTE s(1); RESET pg_stat_statements.track; EXECUTE s(1)").await;
    assert_eq!(rows(&mut admin, "SELECT calls FROM pg_stat_statements").await, ["1"]);
}

#[tokio::test(start_paused = true)]
async fn the_statements_function_can_omit_the_text() {
    let (engine, mut admin) = setup().await;
    ok(&mut session(&engine).with_connection_id(1), "SELECT 1").await;
    let query = |argument| {
        format!("SELECT calls, length(s.query) IS NULL FROM pg_stat_statements({argument}) s")
    };
    assert_eq!(rows(&mut admin, &query("true")).await, ["1,f"]);
    assert_eq!(rows(&mut admin, &query("showtext := false")).await, ["1,t"]);
    assert!(rows(&mut admin, &query("NULL")).await.is_empty());
    assert_eq!(state(&mut admin, &query("")).await, "42883");
    ok(&mut admin, &format!("CREATE VIEW v AS {}", query("false"))).await;
    assert_eq!(rows(&mut admin, "TABLE v").await, ["1,t"]);
}

#[tokio::test(start_paused = true)]
async fn other_roles_statements_need_pg_monitor() {
    let (engine, mut guest) = setup().await;
    let mut client = session(&engine).with_connection_id(1);
    ok(&mut client, "SELECT hmac('text', 'secret', 'md5')").await;
    ok(&mut guest, "SET ROLE guest").await;
    let queries =
        "SELECT query FROM pg_stat_activity UNION ALL SELECT query FROM pg_stat_statements";
    assert_eq!(rows(&mut guest, queries).await, ["<insufficient privilege>"; 2]);
    ok(&mut session(&engine), "GRANT pg_monitor, pg_signal_backend TO guest").await;
    assert_eq!(
        rows(&mut guest, queries).await,
        ["SELECT hmac('********', '********', '********')", "SELECT hmac($1, $2, $3)"]
    );
    for refused in [
        "SELECT pg_stat_statements_reset()",
        "SELECT pg_stat_reset()",
        "SELECT pg_cancel_backend(1)",
        "SET log_min_duration_statement = -1",
        "SET pg_stat_statements.track = none",
    ] {
        assert_eq!(state(&mut guest, refused).await, "42501", "{refused}");
    }
}

#[tokio::test(start_paused = true)]
async fn tables_and_databases_count_their_use() {
    let (engine, mut admin) = setup().await;
    ok(&mut admin, "SELECT pg_stat_reset()").await;
    let mut client = session(&engine).with_connection_id(1);
    for statement in [
        "SELECT * FROM t WHERE n = 1",
        "SET scan_pushdown = always; SELECT sum(n) FROM t",
        "SELECT n FROM t WHERE id = 1",
        "UPDATE t SET n = 1 WHERE id <= 3",
        "DELETE FROM t WHERE id = 4",
        "BEGIN; INSERT INTO t VALUES (101), (102); ROLLBACK",
    ] {
        ok(&mut client, statement).await;
    }
    let table = "SELECT seq_scan, seq_tup_read, idx_scan, idx_tup_fetch, n_tup_ins, n_tup_upd,
        n_tup_del FROM pg_stat_user_tables";
    assert_eq!(rows(&mut admin, table).await, ["2,200,3,5,2,3,1"]);
    assert_eq!(rows(&mut admin, "SELECT idx_scan FROM pg_stat_user_indexes").await, ["3"]);
    let database = "SELECT numbackends, sessions, xact_commit, xact_rollback, tup_returned,
        tup_fetched FROM pg_stat_database WHERE stats_reset IS NOT NULL";
    assert_eq!(rows(&mut admin, database).await, ["1,1,5,1,205,5"]);
}

#[tokio::test(start_paused = true)]
async fn a_conflict_names_what_the_role_may_read() {
    let (engine, mut admin) = setup().await;
    let read =
        "CREATE FUNCTION peek() RETURNS bigint SECURITY DEFINER RETURN (SELECT sum(n) FROM t)";
    ok(&mut admin, read).await;
    let mut client = session(&engine).with_connection_id(1);
    ok(&mut client, "SET ROLE guest").await;
    for (change, shown) in [
        ("GRANT INSERT ON t TO guest", ""),
        ("GRANT SELECT (n) ON t TO guest", ": table \"t\""),
        ("GRANT SELECT ON t TO guest", ": table \"t\", key (id)=(7)"),
        (
            "ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON t USING (id = 0)",
            ": table \"t\"",
        ),
    ] {
        ok(&mut admin, change).await;
        ok(&mut client, "BEGIN; SELECT peek()").await;
        ok(&mut admin, "UPDATE t SET n = (SELECT count(*) FROM t) WHERE id = 7").await;
        let error = run(&mut client, "INSERT INTO t VALUES (0); COMMIT").await.unwrap_err();
        let expected = format!("a concurrent transaction changed data that was read{shown}");
        assert_eq!((error.state.as_str(), error.detail), ("40001", Some(expected)));
        assert_eq!(error.object.unwrap().table.is_none(), shown.is_empty());
        ok(&mut client, "ROLLBACK").await;
    }
    assert!(engine.monitor.metrics().conflicts.contains(&("conflict", 4)));
}

#[tokio::test(start_paused = true)]
async fn automatic_retries_are_not_errors() {
    let (engine, mut admin) = setup().await;
    let mut client = session(&engine).with_connection_id(1);
    for retried in [
        "INSERT INTO t SELECT max(id) + 1, length(pg_sleep(2)::text) FROM t WHERE n >= 0",
        "SELECT sum(n) FROM t; SELECT pg_sleep(2); INSERT INTO t VALUES (0)",
    ] {
        let interfere = async {
            pause(1_000).await;
            ok(&mut admin, "UPDATE t SET n = (SELECT count(*) FROM t) WHERE id >= 100").await
        };
        tokio::join!(ok(&mut client, retried), interfere);
        client.set_idle();
    }
    let metrics = engine.monitor.metrics();
    assert!(metrics.retries.contains(&("conflict", 2)), "{metrics:?}");
    assert!(metrics.errors.iter().chain(&metrics.conflicts).all(|(_, count)| *count == 0));
    assert_eq!(metrics.commits, 2);
    assert_eq!(rows(&mut admin, "SELECT sum(retries) FROM pg_stat_statements").await, ["2"]);
}

#[tokio::test(start_paused = true)]
async fn a_queue_behind_a_schema_change_is_visible() {
    let (engine, mut admin) = setup().await;
    let [mut holder, mut changer, mut reader] =
        [1, 2, 3].map(|pid| session(&engine).with_connection_id(pid));
    ok(&mut holder, "BEGIN; SELECT count(*) FROM t").await;
    let read = async {
        pause(2_000).await;
        reader.parse("", "TABLE t", &[]).await.unwrap();
    };
    let locks = "SELECT pid, mode, granted, pg_blocking_pids(pid), wait_event FROM pg_locks
        JOIN pg_stat_activity USING (pid) WHERE relation = 't'::regclass AND NOT granted ORDER BY 1";
    let observe = async {
        pause(4_000).await;
        assert_eq!(
            rows(&mut admin, locks).await,
            ["2,AccessExclusiveLock,f,{1},relation", "3,AccessShareLock,f,{2},relation"]
        );
        ok(&mut holder, "COMMIT").await;
    };
    tokio::join!(ok(&mut changer, "ALTER TABLE t ADD c int"), read, observe);
    assert!(rows(&mut admin, locks).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_index_build_names_the_writer_that_it_waits_for() {
    for begins_after_the_job in [false, true] {
        let cluster = LocalCluster::new();
        let engine = engine(&cluster);
        let mut admin = session(&engine);
        let [mut writer, mut builder] = [1, 2].map(|pid| session(&engine).with_connection_id(pid));
        super::schema::large(&mut admin).await;
        ok(&mut builder, "SET ingest_threshold = 40").await;
        cluster.set_apply_delay(std::time::Duration::from_millis(100));
        let build = async {
            pause(1_000).await;
            ok(&mut builder, "CREATE INDEX CONCURRENTLY ON t (b)").await;
        };
        let observe = async {
            while begins_after_the_job && rows(&mut admin, "SHOW JOBS").await.is_empty() {
                pause(20).await;
            }
            let write = "BEGIN ISOLATION LEVEL READ COMMITTED; UPDATE t SET b = 0 WHERE a = 1";
            ok(&mut writer, write).await;
            pause(6_000).await;
            let wait =
                "SELECT wait_event, pg_blocking_pids(pid) FROM pg_stat_activity WHERE pid = 2";
            assert_eq!(rows(&mut admin, wait).await, ["relation,{1}"], "{begins_after_the_job}");
            ok(&mut writer, "COMMIT").await;
        };
        tokio::join!(Box::pin(build), Box::pin(observe));
        assert!(rows(&mut admin, "SELECT pid FROM pg_locks WHERE NOT granted").await.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_printed_view_keeps_the_built_in_reset_function() {
    let (_engine, mut admin) = setup().await;
    ok(&mut admin, "CREATE FUNCTION pg_stat_statements_reset() RETURNS int LANGUAGE sql RETURN 7")
        .await;
    ok(&mut admin, "CREATE VIEW v AS SELECT pg_catalog.pg_stat_statements_reset()::text AS r")
        .await;
    let printed = rows(&mut admin, "SELECT pg_get_viewdef('v')").await.concat();
    assert!(printed.contains("pg_catalog.pg_stat_statements_reset()"), "{printed}");
}

#[tokio::test(start_paused = true)]
async fn round_trips_are_shown_only_to_queries_that_name_them() {
    let (engine, mut admin) = setup().await;
    let mut client = session(&engine).with_connection_id(1);
    let plan = rows(&mut client, "EXPLAIN ANALYZE TABLE t").await;
    assert!(!plan.concat().contains("Region"), "{plan:?}");
    let column = "cross_region_round_trips";
    for version in [15, 18] {
        ok(&mut admin, &format!("SET postgres_version = {version}")).await;
        for from in [
            "pg_stat_statements s",
            "pg_stat_statements(true) s",
            "((SELECT 1) one CROSS JOIN pg_stat_statements) s",
        ] {
            let query = format!("SELECT calls, {column}, s.{column} + 2 AS more FROM {from}");
            assert_eq!(rows(&mut admin, &query).await, ["1,0,2"], "{query}");
            let plan = rows(&mut admin, &format!("EXPLAIN VERBOSE {query}")).await;
            assert!(plan.concat().contains(column), "{plan:?}");
            ok(&mut admin, &format!("CREATE VIEW v AS {query}")).await;
            let dumped = rows(&mut admin, "SELECT pg_get_viewdef('v')").await.concat();
            ok(&mut admin, &format!("CREATE VIEW w AS {dumped}")).await;
            assert_eq!(rows(&mut admin, "TABLE v UNION TABLE w").await, ["1,0,2"], "{dumped}");
            ok(&mut admin, "DROP VIEW v, w").await;
            let through_star = format!("SELECT {column} FROM (SELECT * FROM {from}) every");
            assert_eq!(state(&mut admin, &through_star).await, "42703");
        }
    }
}
