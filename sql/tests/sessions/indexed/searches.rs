//! Compares searches of inverted and vector indexes with scans of an unindexed copy.

use std::sync::Arc;

use sql::session::{Session, SqlEngine};
use txn_testing::LocalCluster;

use crate::{db, engine_over, first, new_session, ok, run, session};

const EXTENSIONS: &str = "create extension pg_trgm; create extension hstore; create extension ltree; \
    create extension btree_gin; create extension btree_gist; create extension vector";

const DOCUMENTS: &str = "select g, nullif(g % 9, 8),
    case g % 10 when 0 then '[\"a\", 1, [2], {\"k\": null}]' when 1 then '\"a\"' when 2 then null
        else jsonb_build_object('k', g % 7, 'o', jsonb_build_object('l', array[g % 3, 5]), 'a' || g % 2, true) end,
    case g % 11 when 0 then '{}' when 1 then '{null,1}' else array[g % 5, g % 13] end,
    format('w%s:1 x%s:2A all:3', g % 4, g % 25)::tsvector,
    (array['Apple', 'grape', 'Äpfel', 'a_b', ''])[g % 5 + 1] || (array[' pie', 'fruit'])[g % 2 + 1],
    hstore('k' || g % 3, nullif(g % 4, 0)::text),
    int4range(nullif(g * 3, 30), nullif(g * 3 + g % 6 * 7, 74)),
    subpath(format('a%s.b%s.c', g % 3, g % 14)::ltree, 0, g % 5)
    from generate_series(1, 120) g";

/// Index definitions, each with conditions that it must serve.
#[rustfmt::skip]
const SEARCHES: &[(&str, &[&str])] = &[
    ("gin (j)", &[
        r#"j @> '{"k": 3.0}'"#, r#"j @> '{"o": {"l": [5, 1]}, "k": 2}'"#, r#"j @> '"a"'"#, "j @> '[[2]]'",
        r#"j @> '{"o": {}}'"#, "j @> '{}'", r#"'[{"k": null}]' <@ j"#, "j ? 'a'", "j ?| '{a1,a,null}'",
        "j ?& '{a0,k}'", "j ?& '{}'", "j @? '$.o.l[*] ? (@ == 2)'", "j @@ '$.k == 1 || $.k == null'",
        "j @? '$.k == 99'",
    ]),
    ("gin ((j -> 'o') jsonb_path_ops) where n < 5", &[r#"j -> 'o' @> '{"l": [1]}' and n < 3"#]),
    ("gin (n, a)", &[
        "a @> '{1,3}'", "a @> '{}'", "a && '{12,null}'", "a <@ '{1,2,3}'", "a = '{null,1}'", "a = '{}'",
        "n = 2 and a @> '{1}'", "n > 6::int8 or a @> '{7}'", "n in (1, 4) and a @> (select array[2])",
        "a && '{}' or a @> '{null}' or a @> '{12}'", "a && '{11,12}'",
    ]),
    ("gist (v)", &[
        "v @@ 'w1 & x5'", "v @@ 'x1:*'", "v @@ 'all & !w2'", "v @@ '!w2 | x2'", "v @@ 'w3 <-> (x3 | x7:A)'",
        "v @@ 'w1:A | x2:A'", "v @@ 'x5 <-> w1 | x6'", "v @@ 'x1:* & (w1 | w2)'", "v @@ 'w1' and id % 3 = 0",
        "v @@ 'x1' or v @@ 'w2' and id % 3 = 0", "v @@ 'w1' and v @@ '!x5'",
        "v @@ '!x1:* & w1'", "v @@ 'w1 & (!x5 | x9) | x2'", "v @@ 'w1 & !all:A'", "v @@ 'w1 <-> !all'",
        "v @@ 'x3 & !w3'",
    ]),
    ("gin (t gin_trgm_ops)", &[
        "t like '%pple p%'", "t ilike 'aPP_ef%'", r"t like 'a\_b%'", "t like '%e'", "t like '%Äpf%'",
        "t ~* '^applex?f|grap+e '", "t = 'grape pie'", "t % 'aple pie'", "'grap' <% t", "t %>> 'pies pie'",
        "t like any ('{gra%,%pfel%}')",
    ]),
    ("gin (h)", &["h @> 'k1=>2'", "h @> 'k2=>NULL'", "h ? 'k0'", "h ?| '{k1,k2}'"]),
    ("gist (r)", &["r && '[100,130)'", "r @> 70", "r <@ '[20,99)'", "r -|- '[0,51)'", "r @> 'empty'::int4range"]),
    ("gist (p)", &["p <@ 'a1.b1'", "p @> 'a2.b2.c.d'", "p = 'a0'", "p ~ 'a1.*.c'", "p <@ ''"]),
];

async fn assert_uses(one: &mut Session, query: &str, index: &str) {
    let plan = ok(one, &format!("explain {query}")).await.join("\n");
    assert!(plan.split_whitespace().any(|word| word == index), "{query}:\n{plan}");
}

async fn compare(one: &mut Session) {
    for (number, (_, conditions)) in SEARCHES.iter().enumerate() {
        for condition in *conditions {
            let query =
                |table| format!("select id from {table} where {condition} order by id desc");
            assert_uses(one, &query("d"), &format!("d{number}")).await;
            let expected = ok(one, &query("plain")).await;
            assert!(expected.len() > 1, "{condition} matches nothing");
            assert_eq!(ok(one, &query("d")).await, expected, "{condition}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn inverted_indexes_agree_with_table_scans() {
    let one = &mut new_session();
    ok(one, EXTENSIONS).await;
    let columns =
        "n int, j jsonb, a int[], v tsvector, t varchar(30), h hstore, r int4range, p ltree";
    for table in ["d", "plain"] {
        ok(one, &format!("create table {table} (id int primary key, {columns})")).await;
        ok(one, &format!("insert into {table} {DOCUMENTS}")).await;
    }
    for (number, (definition, _)) in SEARCHES.iter().enumerate() {
        // Builds alternate between batches and ingestion.
        ok(one, &format!("set ingest_threshold = {}", number % 2 * 50)).await;
        ok(one, &format!("create index d{number} on d using {definition}")).await;
    }
    compare(one).await;
    for change in [
        "alter table # alter id type int8 using id * 1",
        "begin",
        "update # set id = id + 1 where id > 90",
        "update # set j = j || '{\"k\": 3}', a = a || 3, t = t || ' pie', n = 2 where a @> '{4}'",
        "delete from # where v @@ 'x9'",
    ] {
        for table in ["d", "plain"] {
            ok(one, &change.replace('#', table)).await;
        }
    }
    compare(one).await;
    ok(one, "delete from d; commit").await;
    assert_eq!(ok(one, "select pg_indexes_size('d')").await[0], "0");
}

/// Returns a query's first row and the number of table rows that it read through an index.
async fn counted(one: &mut Session, query: &str) -> (String, i64) {
    let read = "select sum(idx_tup_read) from pg_stat_user_indexes";
    let before: i64 = ok(one, read).await[0].parse().expect("a count");
    let row = first(one, query).await;
    (row, ok(one, read).await[0].parse::<i64>().expect("a count") - before)
}

#[tokio::test(start_paused = true)]
async fn a_parameter_decides_between_the_index_and_the_table() {
    let one = &mut new_session();
    ok(one, "create table t (a int[]); create index on t using gin (a)").await;
    ok(one, "insert into t select array[sign(g % 10), -1 - g % 7] from generate_series(1, 1400) g")
        .await;
    ok(one, "prepare q (int[]) as select count(a) from t where a @> $1").await;
    assert_eq!(counted(one, "execute q ('{0}')").await, ("140".into(), 140));
    assert_eq!(counted(one, "execute q ('{1}')").await, ("1260".into(), 1_400));
    let from_keys = counted(one, "select count(*) from t where a @> '{1}'").await;
    assert_eq!(from_keys, ("1260".into(), 1_260));
    let (both, read) = counted(one, "execute q ('{0,-3}')").await;
    assert!(both == "20" && read < 30, "{both} of {read}");
}

/// Returns an engine that reads from its own node directly, as a server does.
fn local_engine(cluster: &Arc<LocalCluster>) -> Arc<SqlEngine> {
    let db = db(cluster).beside(cluster.server().local_server());
    engine_over(db, &cluster.env)
}

#[tokio::test(start_paused = true)]
async fn searches_without_rechecks_agree_with_table_scans() {
    let one = &mut session(&local_engine(&LocalCluster::new()));
    let rows = "select g, repeat('k', g % 30), g * 1.50, \
        array['a' || g % 2, 'b' || g % 3, 'c' || g % 41, repeat('l', 300) || g % 5] \
        from generate_series(1, 150) g";
    ok(one, "create role reader").await;
    for key in ["(id)", "(k, id)", "(n) using hash"] {
        for table in ["d", "plain"] {
            let columns = "id int, k text, n numeric, a text[]";
            ok(one, &format!("create table {table} ({columns}, primary key {key})")).await;
            ok(one, &format!("insert into {table} {rows}")).await;
        }
        ok(one, "create index on d using gin (a); alter table d add x int default 7").await;
        ok(one, "alter table plain add x int default 7").await;
        ok(one, "begin").await;
        for text in [
            "select count(*) from # where a @> '{a1}'",
            "select count(*) from # where a @> '{a1,b1}'",
            "select count(*) from # where a @> '{a1,c3}'",
            "select count(*) from # where a @> array[repeat('l', 300) || 1]",
            "select id, k from # where a && '{b1,c2}' order by k desc, id desc",
            "select n from # where a @> '{b1}' order by n",
            "select x, k from # where a @> '{a0}' order by id limit 20 offset 3",
            "select id from # where a @> '{a0}' order by id desc limit 5",
            "select id from # where a @> '{a0}' and id % 7 = 0 order by id limit 5",
            "select (select max(id) from # where a @> array['c' || g]) from generate_series(1, 3) g",
            "select (select count(*) from # where a @> '{a1}' and cardinality(a) > g + 1) from generate_series(1, 3) g",
            "declare c# cursor for select * from # where a @> '{a0}' order by id; fetch c#",
            "update # set a = '{a1}', x = 8 where id % 4 = 0; delete from # where id % 9 = 0",
            "fetch all c#; close c#",
            "select sum(x) from # where a @> '{a1}'",
            "select count(*) from # where a @> '{a0}'",
            "alter table # enable row level security; grant select on # to reader",
            "create policy p on # using (x = 8)",
            "set role reader; select count(*) from # where a @> '{a1}'; reset role",
        ] {
            let expected = ok(one, &text.replace('#', "plain")).await;
            assert_eq!(ok(one, &text.replace('#', "d")).await, expected, "{key}: {text}");
        }
        ok(one, "rollback; drop table d, plain").await;
    }
}

#[tokio::test(start_paused = true)]
async fn searches_conflict_only_with_writes_that_change_their_result() {
    let engine = local_engine(&LocalCluster::new());
    let (one, two) = (&mut session(&engine), &mut session(&engine));
    ok(one, "create table t (id int primary key, n int, a int[]); create table log (n int)").await;
    ok(one, "create index on t using gin (a)").await;
    ok(one, "insert into t select g, 0, array[g % 2] from generate_series(1, 200) g").await;
    for (output, write, conflicts) in [
        ("sum(n)", "update t set n = n + 1 where id = 50", true),
        ("sum(n)", "update t set n = n + 1 where id = 51", false),
        ("sum(id)", "update t set n = n + 1 where id = 50", false),
        ("count(*)", "delete from t where id = 50", true),
        ("count(*)", "update t set a = '{0}' where id = 51", true),
    ] {
        // The writer is older, so only the timestamp cache keeps its write from the reader.
        ok(two, "begin; select count(*) from log").await;
        let search = format!("select {output} from t where a @> '{{0}}'");
        ok(one, "begin").await;
        let before = ok(one, &search).await;
        ok(two, &format!("{write}; commit; select count(*) from log")).await;
        assert_eq!(ok(one, &search).await, before, "{output}: {write}");
        let end = run(one, "insert into log values (1); commit").await;
        assert_eq!(end.is_err(), conflicts, "{output}: {write}: {end:?}");
        ok(one, "rollback").await;
    }
}

#[tokio::test(start_paused = true)]
async fn vector_searches_find_the_nearest_rows_that_pass_the_filter() {
    let one = &mut new_session();
    ok(one, EXTENSIONS).await;
    ok(one, "create table t (id int primary key, e vector(36)); set hnsw.ef_search = 1").await;
    let metrics = [("l2", "<->"), ("ip", "<#>"), ("cosine", "<=>"), ("l1", "<+>")];
    for (name, _) in metrics {
        ok(one, &format!("create index {name} on t using hnsw (e vector_{name}_ops)")).await;
    }
    let vector = "array(select 2 + sin(g * d * d) from generate_series(1, 36) d)::vector";
    ok(one, &format!("insert into t select g, {vector} from generate_series(1, 400) g")).await;
    ok(one, "insert into t values (0, null), (-100, array_fill(0, '{36}')::vector)").await;
    ok(one, "update t set e = e + e where id % 9 = 0").await;
    for (name, operator) in metrics {
        for (filter, most_read) in [("true", 30), ("id % 8 = 0", 30), ("id % 100 = 0", 402)] {
            let query = |exact: &str| {
                let target = ["1,2,3,1,2,3,2,2,2,3,1,2"; 3].join(",");
                let order = format!("(e {operator} '[{target}]') {exact}");
                format!("select array(select id from t where {filter} order by {order} limit 10)")
            };
            assert_uses(one, &query(""), name).await;
            let (found, read) = counted(one, &query("")).await;
            assert_eq!(found, ok(one, &query("+ 0")).await[0], "{name} where {filter}");
            assert!((10..=most_read).contains(&read), "{name} where {filter} read {read} rows");
        }
    }
}
