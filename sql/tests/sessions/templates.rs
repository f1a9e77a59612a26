//! Tests of the parses and plans that statements share when they differ only in literals.

use txn_testing::LocalCluster;

use super::{code_of, engine, new_session, ok, run, session};

const SCHEMA: &str = "create type mood as enum ('a', 'b');
    create domain positive as int check (value > 0);
    create table t (id bigint primary key, n smallint, v varchar(3), c char(3), d numeric(4, 1),
        f float8, day date, m mood, p positive, i interval day);
    create index on t (n) where n > 1";

/// The first values are valid for most columns, so that the later ones meet a shared plan.
const VALUES: &str = "1|2|3|0|-1|99|40000|-2147483648|2147483648|1.25|2.50|-0.0|1000.5|\
    '1'|'2'|'a'|'b'|'2024-02-29'|'2023-02-29'|'01/02/2024'|''|'é''s'|'ab   '|'long'|'a\\b'|1e1|1x";

/// A text with a backslash before a quote is not shared.
fn unshared(text: &str) -> String {
    format!("{text} -- \\'")
}

#[tokio::test(start_paused = true)]
async fn shared_statements_have_the_same_results_and_errors() {
    let mut shared = new_session();
    let mut apart = new_session();
    let mut compare = async |text: &str| {
        let expected = Box::pin(run(&mut apart, &unshared(text))).await;
        assert_eq!(Box::pin(run(&mut shared, text)).await, expected, "{text}");
        expected.is_ok()
    };
    assert!(compare(SCHEMA).await);
    let updates = ["n", "v", "c", "d", "f", "day", "m", "p", "i"]
        .map(|column| format!("update t set {column}=? where id = 1 returning {column}"));
    let statements = [
        "insert into t (id, n) values (?, ?) returning id, n",
        "\n  select id from t where id = ? ;",
        "select id from t where id between ? and 50 and id <> 3 - ? order by 1",
        "select id from t where id in (2, ?) order by 1",
        "select id from t where lower(?) = 'a' and id = any ('{1,2}') order by 1",
        "select id from t where id = any (array[2, ?]) order by 1",
        "select x, pg_typeof(x) from (values (array[?, ?])) v (x)",
        "/* é's ? */ select id -- , '\n from t where id = ? /* ; */ order by 1; -- 'end",
        "select id from t /*/* */ where id = 1 -- */ where id = ?\n order by 1",
        "select id from t where id < ? /**/ ^ 2 order by 1",
        "select x from (values (? --\n '0')) v (x)",
        "select id from t where n = ? order by 1",
        "select id, n from t where id = 1 order by id, ?",
        "select count(*) from t where exists (select from t u where u.id = t.id + ?)",
        "select x, pg_typeof(x) from (values (?), (- ?)) v (x)",
        "update t set n = ? * 1000, v = ?, p = ? where id = 777",
        "select ?, pg_typeof(?), coalesce(?, n), case when id = 1 then ? end from t order by id",
        "select id from t where id = 777 and n = 10 / coalesce(?, 1)",
        "select id from t where n = 1 or ? = 2 order by 1",
        "select id from t order by id limit ? offset ?",
        "select id, n from t group by id, ? order by 1",
        "select distinct on (?) id, n from t",
        "select id + ? from t group by id + ? order by 1",
        "select round(1.55, ?), ?::int, - ?::int, substr('abcdef', ?)",
        "select id from t where id::text like '' || ? || '%' order by 1 for update of t",
    ];
    for statement in statements.into_iter().chain(updates.iter().map(String::as_str)) {
        let mut succeeded = 0;
        for value in VALUES.split('|') {
            succeeded += u32::from(compare(&statement.replace('?', value)).await);
        }
        assert!(succeeded >= 2, "{statement}");
    }
}

/// Drivers that put values into the text give each a cast.
#[tokio::test(start_paused = true)]
async fn literals_with_casts_keep_their_meaning() {
    let (mut shared, mut apart) = (new_session(), new_session());
    let times =
        "2024-02-29 10:00:00.126+00|2024-03-01 10:00+02|2024-03-02|01/02/2024|2023-02-29|epoch|";
    let numbers = "1|2|3| 4 |-1|40000|1.255|NaN|x|";
    for (types, values) in [
        ("timestamptz|timestamp|timestamp(1) with time zone|date|time|timetz", times),
        ("int2|int|pg_catalog.int8|numeric|numeric(3, 1)|float|oid|int::text|json|jsonb", numbers),
        ("text|varchar|varchar(2)|text collate \"C\"|text::name", "a|b|c|long|é''s|ab  |"),
        ("int2[]|text[]|int[][]|jsonb", "{}|{1}|{1,2}|{1,NULL}|{{1},{2}}|{a}|{\"a\": 1}|1"),
        ("interval|interval day|interval hour to minute", "1 day|2 days|3|1:30|1 day 2|x"),
        ("bytea|tsquery", "a|b|c|a & b||a b"),
        ("inet", "10.0.0.1|10.0.0.2|10.0.0.0/8|::1|10.0.0.256"),
    ] {
        for ty in types.split('|') {
            let mut succeeded = 0;
            for setting in
                ["set timezone = 'UTC'", "set timezone = 'Asia/Tokyo'; set datestyle = dmy"]
            {
                ok(&mut shared, setting).await;
                ok(&mut apart, setting).await;
                for value in values.split('|') {
                    let text =
                        format!("select x, pg_typeof(x) from (values ('{value}'::{ty})) v (x)");
                    let expected = run(&mut apart, &unshared(&text)).await;
                    assert_eq!(run(&mut shared, &text).await, expected, "{text}");
                    succeeded += u32::from(expected.is_ok());
                }
            }
            assert!(succeeded >= 4, "{ty}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn statements_that_differ_in_literals_share_one_plan() {
    let engine = engine(&LocalCluster::new());
    let mut session = session(&engine);
    ok(&mut session, SCHEMA).await;
    for number in 1..=5 {
        ok(&mut session, &format!("create table t{number} ()")).await;
    }
    for statement in [
        "insert into t (id, n, v, c, d) values (?, -?, '?', '?', ?.5)",
        "select v from t where id = ?",
        "select v from t where id between ? and 1? order by v",
        "update t set n = n + -? where id = ?;",
        "update t set day = '2024-01-0?T12:00:00+00:00'::timestamptz where id = '?'::int8",
        "update t set v = '?'::jsonb, i = '1 day'::interval where id = ?",
        "select v from t where id = any(array[?, 1?])",
        "/* a */ select v -- b\n from t where id = ? /*action='show'*/;",
        "delete from t where id=?",
        "select v from t where n = ?",
        "delete from t where v = '?x' and n > 1",
        "select v, ? from t where v like '?%' order by n, v <> '?' limit 1? offset ?",
        "select abs(-?), to_char(?, '99'), '?'::bytea, '? days'::interval",
        "select id from t where v like 'a\\_?'",
        "select relname from pg_class where oid = 't?'::regclass",
        "select id from t where id > ?::int8 and p = 1::positive for update of t",
    ] {
        let mut counts = Vec::new();
        for value in ["1", "2", "3", "4", "5"] {
            ok(&mut session, &statement.replace('?', value)).await;
            counts.push(engine.cached_plans());
        }
        assert_eq!(counts[4], counts[1], "{statement}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_shared_plan_follows_schema_changes_and_privileges() {
    let mut session = new_session();
    ok(&mut session, "create role r; create table t (id int primary key, n int)").await;
    for (change, expected) in [
        ("insert into t values (1, 7)", Ok("1,7")),
        ("alter table t add m int default 8", Ok("1,7,8")),
        ("set role r", Err("42501")),
        ("reset role; create temp table t as select 1 as id", Ok("1")),
        ("drop table t, public.t", Err("42P01")),
    ] {
        ok(&mut session, change).await;
        for limit in 1..4 {
            let rows = run(&mut session, &format!("select * from t where id <= {limit}")).await;
            let first = rows.as_ref().map(|rows| rows[0].as_str());
            assert_eq!(first.map_err(|error| code_of(error.state)), expected, "{change}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_shared_plan_follows_the_expressions_of_indexes() {
    let mut session = new_session();
    let schema = "create table t (id int primary key, n int);
        insert into t select g, g from generate_series(1, 20) g;
        create function step() returns int immutable language sql as 'select 1'";
    ok(&mut session, schema).await;
    for change in [
        "create index i on t ((n + 1)) where n > 5",
        "drop index i; create index i on t ((n + 2)) where n > 9",
        "drop index i; create index i on t ((n + step())) where n > 5",
        "create or replace function step() returns int immutable language sql as 'select 3'; reindex index i",
    ] {
        ok(&mut session, change).await;
        for n in 4..12 {
            let query = format!("select id from t where n + 1 = {} and n > {}", n + 1, n - 1);
            assert_eq!(ok(&mut session, &query).await[0], n.to_string(), "{change}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_shared_plan_looks_up_each_name_even_without_rows() {
    let mut session = new_session();
    ok(&mut session, "create table a (x int); create table b (y int); create sequence s").await;
    let query = |name: &str, test: &str| {
        format!(
            "select relname from pg_class where relkind {test} 'x' and oid = '{name}'::regclass"
        )
    };
    for name in ["a", "b", "pg_class", "s", "a"] {
        assert_eq!(ok(&mut session, &query(name, "<>")).await[0], name);
        assert_eq!(ok(&mut session, &query(name, "=")).await, ["SELECT 0"]);
    }
    for test in ["=", "<>"] {
        let error = run(&mut session, &query("missing", test)).await.unwrap_err();
        assert_eq!(code_of(error.state), "42P01");
    }
}

/// The planner knows a constant's value, and so can drop a condition that a partial index implies.
#[tokio::test(start_paused = true)]
async fn only_literals_that_have_varied_become_parameters() {
    let engine = engine(&LocalCluster::new());
    let text = |id, state| format!("select 1 from t where id = {id} and state = '{state}'");
    let mut templates = Vec::new();
    for (id, state) in [(1, "a"), (1, "a"), (2, "a"), (1, "a"), (1, "b")] {
        let parsed = engine.shared_script(&text(id, state)).and_then(|mut it| it.next()?.ok());
        templates.push(parsed.and_then(|parsed| match parsed.statement {
            sql_parse::Statement::Query(query) => Some(query.literals?.values.len()),
            _ => None,
        }));
    }
    assert_eq!(templates, [None, None, Some(1), Some(1), Some(2)]);
}

#[tokio::test(start_paused = true)]
async fn a_literal_that_no_parameter_replaces_has_a_plan_for_each_of_its_few_values() {
    let engine = engine(&LocalCluster::new());
    let mut session = session(&engine);
    ok(&mut session, SCHEMA).await;
    ok(&mut session, "insert into t (id, day) values (1000, '2024-05-17')").await;
    for (statement, choices) in [
        (
            "select date_trunc('?', day)::date from t where id > # group by date_trunc('?', day)",
            [("year", "2024-01-01"), ("month", "2024-05-01")],
        ),
        (
            "select to_tsvector('?', 'cats') from t where id > #",
            [("english", "'cat':1"), ("simple", "'cats':1")],
        ),
    ] {
        let mut counts = Vec::new();
        for id in 0..40 {
            let (choice, expected) = choices[id % 2];
            let text = statement.replace('?', choice).replace('#', &id.to_string());
            assert_eq!(ok(&mut session, &text).await[0], expected, "{text}");
            counts.push(engine.cached_plans());
        }
        assert_eq!(counts[39], counts[24], "{statement}");
    }
}
