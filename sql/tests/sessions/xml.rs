//! Tests the version gate of `xml`.

use sql::memory::{DEFAULT_NODE_BYTES, Memory};
use sql::session::SqlEngine;
use txn::Env;
use txn::db::{Config, Db};
use txn::version::{ClusterVersion, NodeVersion, VersionRange};
use txn_testing::LocalCluster;

use super::{ok, session, state};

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
