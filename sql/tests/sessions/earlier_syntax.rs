//! Tests that an upgrade stores no text that a node of the previous release cannot parse.

use sql::memory::{DEFAULT_NODE_BYTES, Memory};
use sql::session::SqlEngine;
use txn::Env;
use txn::db::{Config, Db};
use txn::version::{ClusterVersion, NodeVersion, VersionRange};
use txn_testing::LocalCluster;

use super::{ok, session, state};

#[tokio::test(start_paused = true)]
async fn newer_syntax_is_stored_only_after_finalization() {
    let cluster = LocalCluster::new();
    let env = Env { version: NodeVersion::new(VersionRange::BUILD), ..cluster.env.clone() };
    env.version.activate(ClusterVersion(2));
    let db = Db::new(env.clone(), cluster.clone(), Config::default());
    let mut one = session(&SqlEngine::new(db, env.clone(), Memory::new(DEFAULT_NODE_BYTES)));
    let view = |query: &str| format!("create temporary view v as {query}; drop view v");
    let function = |language: &str, body: &str| {
        format!("create or replace function f() returns text language {language} as $${body}$$")
    };
    for earlier in [
        "create table t (a int, b text)".to_owned(),
        "create function floor(int) returns int language sql as 'select 42'".to_owned(),
        view("select floor(a), substring(b from 1 for 2), 1 as similar, 2 top from t"),
        view("select substring(b similar '%' escape '#'), b similar to 'a', 'int'::regtype from t"),
        // A constraint is stored as it is printed, with FROM before FOR.
        "alter table t add check (substring(b for 1 from 1) <> '')".to_owned(),
        function("sql", "select substr(format.b, 1) || 1.5e3 from t format"),
        function(
            "plpgsql",
            "declare x int[]; begin for i in 1..2 loop drop table u; end loop; end",
        ),
    ] {
        ok(&mut one, &earlier).await;
    }
    let newer = [
        view("select 1 analyze"),
        view("select similar.a from t similar"),
        view("select substring(b for 2 from 3) from t"),
        view("select 'anyarray'::regtype"),
        view("select 'pg_read_all_data'::regrole"),
        view("select sql_json_is_valid('1', 0)"),
        function("sql", "select 1_000::text"),
        function("sql", "select top from (select 'a' top) q"),
        function("sql", "select xmlelement(name a)::text"),
        function("sql", "update t set a = 1 returning with (old as o) o.b"),
        function("plpgsql", "begin if '1' is json then return 'a'; end if; end"),
        function("plpgsql", "declare x t.b%type[]; begin return 'a'; end"),
    ];
    for definition in &newer {
        assert_eq!(state(&mut one, definition).await, "55000", "{definition}");
    }
    env.version.activate(ClusterVersion::NEWEST);
    for definition in &newer {
        ok(&mut one, definition).await;
    }
}
