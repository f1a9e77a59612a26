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
    '1'|'2'|'a'|'b'|'2024-02-29'|'2023-02-29'|'01/02/2024'|''|'é''s'|'ab   '|'long'|1e1|1x";

#[tokio::test(start_paused = true)]
async fn shared_statements_have_the_same_results_and_errors() {
    let mut shared = new_session();
    let mut apart = new_session();
    let mut compare = async |text: &str| {
        // A statement with a comment is not shared.
        let expected = Box::pin(run(&mut apart, &format!("{text} -- apart"))).await;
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
        "select id from t where n = ? order by 1",
        "select id, n from t where id = 1 order by id, ?",
        "select count(*) from t where exists (select from t u where u.id = t.id + ?)",
        "select x, pg_typeof(x) from (values (?), (- ?)) v (x)",
        "update t set n = ? * 1000, v = ?, p = ? where id = 777",
    ];
    for statement in statements.into_iter().chain(updates.iter().map(String::as_str)) {
        let mut succeeded = 0;
        for value in VALUES.split('|') {
            succeeded += u32::from(compare(&statement.replace('?', value)).await);
        }
        assert!(succeeded >= 2, "{statement}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_statements_that_read_by_key_share_their_final_plan() {
    let engine = engine(&LocalCluster::new());
    let mut session = session(&engine);
    ok(&mut session, SCHEMA).await;
    for (statement, new_plans) in [
        ("insert into t (id, n, v, c, d) values (?, -?, '?', '?', ?.5)", 0),
        ("select v from t where id = ?", 0),
        ("select v from t where id between ? and 1? order by v", 0),
        ("update t set n = n + -? where id = ?;", 0),
        ("delete from t where id=?", 0),
        ("select v from t where n = ?", 3),
    ] {
        let mut counts = Vec::new();
        for value in ["1", "2", "3", "4", "5"] {
            ok(&mut session, &statement.replace('?', value)).await;
            counts.push(engine.cached_plans());
        }
        assert_eq!(counts[4] - counts[1], new_plans, "{statement}");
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
        for _ in 0..3 {
            let rows = run(&mut session, "select * from t where id = 1").await;
            let first = rows.as_ref().map(|rows| rows[0].as_str());
            assert_eq!(first.map_err(|error| code_of(error.state)), expected, "{change}");
        }
    }
}
