//! Tests the version gate of `xml`.

use txn::version::ClusterVersion;

use super::{ok, state, unfinalized_session};

#[tokio::test(start_paused = true)]
async fn definitions_may_use_xml_only_after_finalization() {
    let (mut one, version) = unfinalized_session(ClusterVersion(2));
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
    version.activate(ClusterVersion::NEWEST);
    for definition in definitions {
        ok(&mut one, definition).await;
    }
}
