//! The expressions of PostgreSQL 16 to 18 during an upgrade, and where they differ from PostgreSQL.

use txn::version::ClusterVersion;

use super::{first, new_session, ok, state, unfinalized_session};

#[tokio::test(start_paused = true)]
async fn newer_expressions_are_stored_once_the_upgrade_is_finalized() {
    let (mut root, version) = unfinalized_session(ClusterVersion(2));
    ok(&mut root, "create table t (j jsonb, s text, b bytea, id uuid)").await;
    let changes = [
        "create view a as select json_value(j, '$.a') from t",
        "create view b as select x.* from t, json_table(j, '$' columns (a int)) x",
        "create view c as select json_objectagg(s: b) from t",
        "create view d as select max(b) from t",
        "create view e as select now() at local",
        "create view f as select jsonb_path_query(j, '$.a.integer()') from t",
        "alter table t add check (s is not json)",
        "alter table t alter id set default uuidv7('1 hour')",
        "create index on t (jsonb_strip_nulls(j, true))",
        "create function g() returns json return json_array()",
        "create domain h as text check (value is json)",
        "create policy i on t using (json_exists(j, '$.a'))",
    ];
    for change in changes {
        assert_eq!(state(&mut root, change).await, "55000", "{change}");
    }
    // Queries need no gate, and earlier releases can read these definitions.
    assert_eq!(ok(&mut root, "select json_value('[7]', '$[0]')").await[0], "7");
    let older = "create function uuidv4() returns int return 0x10;
        create view older as select uuidv4(), uuidv7(), max(s), json_object('{}'), 1_000 as n from t";
    ok(&mut root, older).await;
    version.activate(ClusterVersion::NEWEST);
    for change in changes {
        ok(&mut root, change).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_later_function_of_a_user_does_not_change_a_definition() {
    let mut root = new_session();
    let setup = "create view v as select json_value('7', '$') || to_bin(2) as a;
        create function json_value(text, text) returns text return 'own';
        create function to_bin(int) returns text return 'own'";
    ok(&mut root, setup).await;
    let printed = first(&mut root, "select pg_get_viewdef('v')").await;
    for query in ["select a from v", &printed] {
        assert_eq!(ok(&mut root, query).await[0], "710", "{query}");
    }
}

#[tokio::test(start_paused = true)]
async fn what_cannot_match_postgresql_is_an_error() {
    let mut root = new_session();
    ok(&mut root, "create sequence s; create domain positive as int check (value > 0)").await;
    for (query, expected) in [
        ("select json_value('1', '$' default nextval('s') on empty)", "0A000"),
        ("select * from json_table('[-1]', '$[*]' columns (a positive path '$'))", "23514"),
        ("select pg_input_is_valid('-1', 'positive')", "0A000"),
        ("select uuidv7(interval '-200 years')", "22008"),
    ] {
        assert_eq!(state(&mut root, query).await, expected, "{query}");
    }
}
