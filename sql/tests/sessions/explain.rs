//! Tests the counters of EXPLAIN ANALYZE. `testdata/logic/explain.slt` covers the layouts.

use sql::session::Session;
use sql::types::SqlType;

use super::transcript::Transcript;
use super::{first, new_session, ok, text};

/// Returns the value at a path of a JSON plan, or -1 if there is none.
async fn number(session: &mut Session, plan: &str, path: &str) -> f64 {
    let query = format!("select coalesce($${plan}$$::json #>> '{{0,{path}}}', '-1')");
    ok(session, &query).await[0].parse().expect("a number")
}

#[tokio::test(start_paused = true)]
async fn reads_and_spills_belong_to_the_node_that_made_them() {
    let mut one = new_session();
    ok(&mut one, "create table t (id int primary key, body text)").await;
    ok(
        &mut one,
        "insert into t select g, repeat(md5(g::text), 10) from generate_series(1, 1500) g",
    )
    .await;
    ok(&mut one, "alter table t split at values (500), (1000)").await;
    ok(&mut one, "set work_mem = '64kB'").await;
    let explain =
        "explain (analyze, format json) select * from t where id % $1 > 0 order by body offset 1";
    one.parse("", explain, &[]).await.expect("parses");
    let columns = one.describe_statement("").expect("exists").columns.expect("has rows");
    assert_eq!(columns[0].ty, SqlType::Json);
    one.bind("", "", &[text("3")]).await.expect("binds");
    let mut output = Transcript::default();
    one.execute("", 0, true, &mut output).await.expect("runs");
    one.sync().await.expect("commits");
    let plan = &output.lines[0];
    for (path, expected) in [
        ("Plan,Actual Rows", 999.0..=999.0),
        ("Plan,Disk Usage", -1.0..=-1.0),
        ("Plan,Plans,0,Disk Usage", 100.0..=3_000.0),
        ("Plan,Plans,0,Read Keys", -1.0..=-1.0),
        ("Plan,Plans,0,Plans,0,Actual Rows", 1_000.0..=1_000.0),
        ("Plan,Plans,0,Plans,0,Read Ranges", 3.0..=3.0),
        ("Plan,Plans,0,Plans,0,Read Keys", 1_500.0..=1_500.0),
        // The filter runs at the replica, which returns about 1,000 bodies of 320 bytes.
        ("Plan,Plans,0,Plans,0,Read Bytes", 320_000.0..=400_000.0),
    ] {
        assert!(expected.contains(&number(&mut one, plan, path).await), "{path}: {plan}");
    }
}

#[tokio::test(start_paused = true)]
async fn times_follow_the_injected_clock() {
    let mut one = new_session();
    let lines = ok(&mut one, "explain analyze select pg_sleep(2)").await;
    assert!(lines[0].starts_with("Result  (cost="), "{lines:?}");
    assert!(lines[0].ends_with(") (actual time=2000.000..2000.000 rows=1 loops=1)"), "{lines:?}");
    assert_eq!(lines[1..], ["Planning Time: 0.000 ms", "Execution Time: 2000.000 ms", "EXPLAIN"]);
}

#[tokio::test(start_paused = true)]
async fn options_add_their_sections_or_are_refused() {
    let mut one = new_session();
    ok(&mut one, "set enable_seqscan = off; set statement_timeout = '1min'").await;
    let lines = ok(&mut one, "explain (settings, memory, costs off) select 1").await;
    assert_eq!(lines[1..3], ["Settings: enable_seqscan = 'off'", "Planning:"]);
    assert!(lines[3].starts_with("  Memory: used="), "{lines:?}");
    // Each row has six bytes of framing.
    for (format, size) in [("text", 14), ("binary", 10)] {
        let options = format!("analyze, serialize {format}, timing off, summary off");
        let query = "select 10000000 + g from generate_series(1, 1024) g";
        let lines = ok(&mut one, &format!("explain ({options}) {query}")).await;
        let expected = format!("Serialization: output={size}kB  format={format}");
        assert_eq!(lines[lines.len() - 2], expected);
    }
    let json = "explain (analyze, serialize, settings, memory, format json) select 1";
    let document = first(&mut one, json).await;
    let read =
        "select p->'Settings'->>'enable_seqscan', p->'Serialization'->>'Format', p ? 'Planning'";
    let read = format!("{read} from jsonb_array_elements($${document}$$) p");
    assert_eq!(ok(&mut one, &read).await[0], "off,text,t");
    let unknown = "explain (analyze, serialize xml) select 1";
    assert_eq!(super::state(&mut one, unknown).await, "22023");
}

#[tokio::test(start_paused = true)]
async fn analyze_does_not_see_the_writes_of_arguments() {
    let mut one = new_session();
    let setup = "create table t (a int primary key, b int); insert into t values (1, 0); \
        create function w() returns int language sql as 'insert into t values (2, 0) returning a'; \
        prepare p (int) as update t set b = $1";
    ok(&mut one, setup).await;
    ok(&mut one, "explain analyze execute p(w())").await;
    assert_eq!(ok(&mut one, "select * from t order by a").await, ["1,2", "2,0", "SELECT 2"]);
}
