//! Tests scans that skip the rows outside a partial index.

use crate::{new_session, ok};

/// Sums the keys that the nodes of an analyzed plan have read.
pub(super) fn keys_read(plan: &[String]) -> u64 {
    let words = plan.iter().flat_map(|line| line.split(' '));
    words.filter_map(|word| word.strip_prefix("keys=")?.parse::<u64>().ok()).sum()
}

#[tokio::test(start_paused = true)]
async fn a_queue_does_not_read_its_finished_jobs() {
    let mut one = new_session();
    let schema = "create table job (id int primary key, rank int not null, state text);
        create index on job (rank, id) where state = 'todo';
        insert into job select g, 0, 'todo' from generate_series(1, 200) g;
        update job set state = 'done' where id < 198";
    ok(&mut one, schema).await;
    ok(&mut one, "analyze job").await;
    ok(&mut one, "prepare p as select id from job where state = $1 order by rank, id limit 1")
        .await;
    for query in [
        "select id from job where state = 'todo' order by rank, id limit 1 for update skip locked",
        "select id from job where state = 'todo' limit 1 for update skip locked",
        "select id from job where state = 'todo' and rank = 0",
        "select id from job where state = 'todo'",
        "execute p ('todo')",
    ] {
        assert_eq!(ok(&mut one, query).await[0], "198");
        let plan = ok(&mut one, &format!("explain analyze {query}")).await;
        assert!((1..10).contains(&keys_read(&plan)), "{plan:#?}");
    }
    assert_eq!(ok(&mut one, "execute p ('done')").await[0], "1");
}

#[tokio::test(start_paused = true)]
async fn partial_indexes_change_no_result() {
    let mut one = new_session();
    ok(&mut one, "create extension citext; create type pair as (a int, b int)").await;
    for (ty, values) in [
        ("int", ["-1", "0", "2"]),
        ("float8", ["-0", "0", "NaN"]),
        ("text collate \"en-x-icu\"", ["a", "B", "c"]),
        ("citext", ["a", "B", "b"]),
        ("pair", ["(1,)", "(1,2)", "(,)"]),
    ] {
        let [low, middle, high] = values;
        let table = format!(
            "drop table if exists t; create table t (id int primary key, k int, v {ty});
            insert into t values (1, 1, '{low}'), (2, 1, '{middle}'), (3, 1, '{high}'), (4, 1, null)"
        );
        ok(&mut one, &table).await;
        let base = ty.split(' ').next().unwrap();
        let mut queries = Vec::new();
        for (at, operator) in ["=", ">", "<="].into_iter().enumerate() {
            let query = |value: &str| {
                format!("select id from t where k = 1 and v {operator} {value}::{base} order by id")
            };
            ok(&mut one, &format!("prepare p{at} as {}", query("$1"))).await;
            for value in values {
                queries
                    .extend([query(&format!("'{value}'")), format!("execute p{at} ('{value}')")]);
            }
        }
        let queries = queries.join(";");
        let expected = ok(&mut one, &queries).await;
        let comparisons =
            [">=", "<>", "<"].map(|operator| format!("{operator} '{middle}'::{base}"));
        for predicate in comparisons.iter().map(String::as_str).chain(["is not null"]) {
            ok(&mut one, &format!("create unique index i on t (k, id) where v {predicate}")).await;
            assert_eq!(ok(&mut one, &queries).await, expected, "{ty} {predicate}");
            ok(&mut one, "drop index i").await;
        }
        ok(&mut one, "deallocate all").await;
    }
}
