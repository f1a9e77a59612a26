//! Very deep, wide and long statements on real server threads. Each must return a result or a
//! SQLSTATE without crashing the node. `jepsen-style-tests shapes` runs many more and larger ones.

use tokio_postgres::{Client, Error};

use crate::harness::{Node, connect};

/// Generates a statement of a given size.
type Shape = fn(usize) -> String;

/// Each shape's name, generator, a size that must run and a size that must be refused.
const SHAPES: [(&str, Shape, usize, usize); 17] = [
    ("+", |n| format!("SELECT a{} FROM t", " + 0".repeat(n)), 10_000, 100_000),
    ("||", |n| format!("SELECT length(b{}) FROM t", " || 'x'".repeat(n)), 10_000, 100_000),
    ("AND", |n| format!("SELECT a FROM t WHERE a = 1{}", " AND c > 0".repeat(n)), 10_000, 80_000),
    ("OR", |n| format!("SELECT a FROM t WHERE a = 0{}", " OR c = 0".repeat(n)), 10_000, 80_000),
    (
        "OR of AND",
        |n| format!("SELECT a FROM t WHERE a = 0{}", " OR (a = 0 AND b = 'x')".repeat(n)),
        10_000,
        40_000,
    ),
    ("parentheses", |n| format!("SELECT {}1{}", "(".repeat(n), ")".repeat(n)), 900, 100_000),
    ("NOT", |n| format!("SELECT {} true", "NOT ".repeat(n)), 900, 100_000),
    ("calls", |n| format!("SELECT {}a{} FROM t", "abs(".repeat(n), ")".repeat(n)), 900, 100_000),
    ("casts", |n| format!("SELECT a{} FROM t", "::bigint::int".repeat(n)), 1_000, 50_000),
    ("UNION ALL", |n| format!("SELECT 1{}", " UNION ALL SELECT 1".repeat(n)), 1_000, 40_000),
    ("UNION", |n| format!("SELECT 1{}", " UNION SELECT 2".repeat(n)), 1_000, 40_000),
    ("EXCEPT", |n| format!("SELECT 1{}", " EXCEPT SELECT 2".repeat(n)), 1_000, 40_000),
    (
        "tables",
        |n| {
            let more: String = (1..n).map(|i| format!(", one o{i}")).collect();
            format!("SELECT count(*) FROM one{more}")
        },
        200,
        9_000,
    ),
    (
        "joins",
        |n| {
            let more: String = (1..n).map(|i| format!(" LEFT JOIN one o{i} USING (x)")).collect();
            format!("SELECT count(*) FROM one{more}")
        },
        200,
        20_000,
    ),
    (
        "IN",
        |n| {
            let open = "SELECT a FROM t WHERE a IN (".repeat(n);
            format!("{open}SELECT 1{}", ")".repeat(n))
        },
        200,
        20_000,
    ),
    (
        "scalar subqueries",
        |n| format!("{}SELECT 1{}", "SELECT (".repeat(n), ")".repeat(n)),
        200,
        50_000,
    ),
    (
        "subqueries in FROM",
        |n| format!("{}SELECT 1 AS a{}", "SELECT * FROM (".repeat(n), ") x".repeat(n)),
        200,
        40_000,
    ),
];

async fn submit(client: &Client, text: &str) -> Result<(), Error> {
    client.simple_query(text).await.map(|_| ())
}

fn state(answer: Result<(), Error>) -> String {
    match answer {
        Ok(()) => "ok".to_owned(),
        Err(error) => match error.code() {
            Some(state) => state.code().to_owned(),
            None => format!("no answer: {error}"),
        },
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deep_wide_and_long_statements_get_an_answer() {
    let mut node = Node::temporary();
    node.sql(
        "CREATE TABLE t (a int PRIMARY KEY, b text, c int); INSERT INTO t VALUES (1, 'x', 1); \
         CREATE TABLE one (x int PRIMARY KEY); INSERT INTO one VALUES (1)",
    );
    let client = connect(&node.sql).await.unwrap();
    for (name, shape, runs, refused) in SHAPES {
        assert_eq!(state(submit(&client, &shape(runs)).await), "ok", "{name} {runs}");
        let explain = format!("EXPLAIN {}", shape(runs));
        assert_eq!(state(submit(&client, &explain).await), "ok", "EXPLAIN {name} {runs}");
        assert_eq!(state(submit(&client, &shape(refused)).await), "54001", "{name} {refused}");
    }
    let columns = |n: usize| format!("SELECT 1{}", ", 1".repeat(n - 1));
    assert_eq!(state(submit(&client, &columns(1_600)).await), "ok");
    assert_eq!(state(submit(&client, &columns(1_700)).await), "54011");
    // Also prepare, execute and drop a deep statement.
    let sum = format!("SELECT a{} FROM t", " + 0".repeat(10_000));
    let prepared = client.prepare(&sum).await.unwrap();
    let row = client.query_one(&prepared, &[]).await.unwrap();
    assert_eq!(row.get::<_, i32>(0), 1);
    drop((prepared, client));
    assert!(node.is_alive());
    assert_eq!(node.terminate(), Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_of_doubling_ctes_has_a_bounded_plan() {
    let node = Node::temporary();
    node.sql("SELECT 1");
    let client = connect(&node.sql).await.unwrap();
    let link = |i: u32| {
        let read = format!("SELECT a FROM w{}", i - 1);
        format!(", w{i} AS NOT MATERIALIZED ({read} UNION ALL {read})")
    };
    let links: String = (1..=16).map(link).collect();
    let query = format!("WITH w0 AS (SELECT 1 AS a){links} SELECT sum(a) FROM w16");
    let lines = client.simple_query(&format!("EXPLAIN {query}")).await.unwrap().len();
    assert!(lines < 1 << 16, "{lines} lines");
    assert_eq!(client.query_one(&query, &[]).await.unwrap().get::<_, i64>(0), 1 << 16);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_alter_table_stops_at_the_timeout() {
    let node = Node::temporary();
    node.sql("CREATE TABLE t (a int PRIMARY KEY)");
    let client = connect(&node.sql).await.unwrap();
    // The last action fails with 42703, if the statement gets that far.
    let alter = |n: usize| {
        let adds: String = (0..n).map(|i| format!("ADD n{i} int, ")).collect();
        format!("ALTER TABLE t {adds}ALTER missing SET DEFAULT 1")
    };
    assert_eq!(state(submit(&client, &alter(1_601)).await), "54011");
    submit(&client, "SET statement_timeout = 100").await.unwrap();
    assert_eq!(state(submit(&client, &alter(1_590)).await), "57014");
}

#[tokio::test(flavor = "multi_thread")]
async fn binding_many_calls_stops_at_the_timeout() {
    let node = Node::temporary();
    node.sql("CREATE TABLE t (a int PRIMARY KEY)");
    let client = connect(&node.sql).await.unwrap();
    submit(&client, "SET statement_timeout = 100").await.unwrap();
    for call in [
        "sum(a + #) OVER ()",
        "sum(a) OVER (ORDER BY a + #)",
        "generate_series(a + #, 1)",
        "grouping(a + #)",
        "percentile_cont(0.#) WITHIN GROUP (ORDER BY a)",
        "sum(t.a + #.5)",
    ] {
        // The last term fails with 42703, if the binder gets that far.
        let terms: String = (0..9_000).map(|i| call.replace('#', &i.to_string()) + " + ").collect();
        let query = format!("SELECT (SELECT {terms}missing FROM t u) FROM t");
        assert_eq!(state(submit(&client, &query).await), "57014", "{call}");
    }
}
