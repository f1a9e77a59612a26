//! Tests prepared statements in functions under retries, and the gate of `xml`.

use sql::memory::{DEFAULT_NODE_BYTES, Memory};
use sql::session::SqlEngine;
use txn::Env;
use txn::db::{Config, Db};
use txn::testing::LocalCluster;
use txn::version::{ClusterVersion, NodeVersion, VersionRange};

use super::{engine, ok, run, session, state};

#[tokio::test(start_paused = true)]
async fn a_retry_undoes_the_prepare_and_deallocate_of_its_functions() {
    let engine = engine(&LocalCluster::new());
    let mut one = session(&engine);
    ok(&mut one, "create table t (a int primary key); create sequence attempts").await;
    let function = "create function f() returns void language plpgsql as $$ begin
        perform nextval('attempts');
        deallocate earlier;
        prepare later as insert into t select count(*) from t;
        perform count(*) from t;
        perform pg_sleep(0.01);
        execute 'execute later';
        end $$";
    ok(&mut one, function).await;
    let tasks = (0..4).map(|_| {
        let mut session = session(&engine);
        async move {
            ok(&mut session, "prepare earlier as select 1").await;
            run(&mut session, "select f()").await.unwrap();
            ok(&mut session, "select name from pg_prepared_statements").await
        }
    });
    for names in futures::future::join_all(tasks).await {
        assert_eq!(names, ["later", "SELECT 1"]);
    }
    let counts = "select count(*), nextval('attempts') > 5 from t";
    assert_eq!(ok(&mut one, counts).await[0], "4,t");
}

#[tokio::test(start_paused = true)]
async fn definitions_may_use_xml_only_after_finalization() {
    let cluster = LocalCluster::new();
    let env = Env { version: NodeVersion::new(VersionRange::BUILD), ..cluster.env.clone() };
    env.version.activate(ClusterVersion(2));
    let db = Db::new(env.clone(), cluster.clone(), Config::default());
    let mut one = session(&SqlEngine::new(db, env.clone(), Memory::new(DEFAULT_NODE_BYTES)));
    ok(&mut one, "create table t (xml text, check (xml <> 'xmlagg'))").await;
    let definitions = [
        "create table a (x xml[])",
        "create domain b as xml",
        "create function c(xml) returns int language sql as 'select 1'",
        "create view d as select xml::xml::text from t",
        "create view e as select xmlelement(name a)::text",
        "create view f as select xmlagg(null)::text from t",
        "create view g as select (xml '<a/>')::text as x",
        "create view h as select pg_catalog.xmlcomment('a')::text",
        "create view i as select xml(xml)::text from t",
        "alter table t add check (xml_is_well_formed(xml))",
    ];
    for definition in definitions {
        assert_eq!(state(&mut one, definition).await, "55000", "{definition}");
    }
    env.version.activate(ClusterVersion::NEWEST);
    for definition in definitions {
        ok(&mut one, definition).await;
    }
}
