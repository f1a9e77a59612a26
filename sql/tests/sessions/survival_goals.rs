//! The regions of databases and the localities of tables, and what is derived from them.

use std::sync::Arc;

use kv::api::Ranges;
use kv::ids::NodeId;
use sql::object_store::MemoryStore;
use sql::session::{Session, SqlEngine};
use txn::db::TxnOptions;
use txn::zone_config::system_span;
use txn_testing::LocalCluster;

use super::backups::{attach, new_cluster};
use super::support::{engine, first, ok, rows, run, session, session_in, state};

const APP: &str = "create database app primary region us regions eu, ap survive region failure";
const TABLES: &str = "create table codes (k int) locality global;
    create table users (r text, k int) partition by list (r) locality regional by table in ap;
    create table users_eu partition of users for values in ('eu') locality regional in eu;
    create table users_ap partition of users for values in ('ap');
    insert into users values ('eu', 1), ('ap', 2)";

/// Three regions with three zones each, and five regions with one node each.
fn in_regions() -> Arc<SqlEngine> {
    let large = ["us", "eu", "ap"].map(|r| ["a", "b", "c"].map(|z| format!("region={r},zone={z}")));
    let small = (1..=5).map(|number| format!("region=x{number}"));
    let cluster = LocalCluster::new();
    cluster.set_localities(&Vec::from_iter(large.into_iter().flatten().chain(small)));
    engine(&cluster)
}

async fn with_tables(node: &Arc<SqlEngine>) -> Session {
    ok(&mut session(node), APP).await;
    let mut app = session_in(node, "app").await;
    ok(&mut app, TABLES).await;
    app
}

async fn zone(session: &mut Session, table: &str) -> String {
    first(session, &format!("show zone configuration from table {table}")).await
}

/// The region that a table's leases prefer.
async fn home(session: &mut Session, table: &str) -> String {
    let shown = zone(session, table).await;
    shown.split_once("[[+region=").map_or("none", |(_, rest)| &rest[..2]).to_owned()
}

async fn system(node: &SqlEngine) -> String {
    let rule =
        txn::zone_config::get(&mut node.db.begin(TxnOptions::default()), &system_span().start)
            .await;
    rule.expect("the read succeeds").and_then(|rule| rule.regions).map_or("none".into(), |config| {
        format!("{} of {}: {}", config.primary, config.regions.join(" "), config.goal().name())
    })
}

#[tokio::test(start_paused = true)]
async fn zone_configurations_follow_the_statements() {
    let mut app = with_tables(&in_regions()).await;
    let voters = r#"voter_constraints = '{"+region=eu": 2, "+region=us": 1, "+region=ap": 1}'"#;
    assert!(zone(&mut app, "users_eu").await.contains(voters));
    assert!(rows(&mut app, "show zone configurations").await.is_empty());
    assert_eq!(first(&mut app, "show regions from database").await, "app,us,t,a, b, c");
    assert_eq!(rows(&mut app, "show regions").await[2], "us,a, b, c,app,app");
    for (statement, table, expected) in [
        ("select", "users_ap", "ap"),
        ("begin; alter database app primary region eu; rollback", "codes", "us"),
        ("alter database app set primary region ap", "codes", "ap"),
        ("alter table users set locality regional in us", "users_ap", "us"),
        ("truncate users", "users_eu", "eu"),
        ("alter table users alter k type text", "users_eu", "eu"),
        ("alter table users_eu rename to e", "e", "eu"),
        ("alter table e configure zone using lease_preferences = '[[+region=us]]'", "e", "us"),
        ("alter table e configure zone discard", "e", "eu"),
        ("begin; savepoint s; alter table e set locality global; rollback to s; end", "e", "eu"),
        ("alter table e set locality regional in primary region", "e", "ap"),
        ("create table c locality regional in eu as select generate_series(1, 3000) k", "c", "eu"),
        ("alter table c alter k type text, set locality regional in us", "c", "us"),
        ("alter table c reset (meridian_locality)", "c", "ap"),
        ("create table locality (locality text) locality regional in 'eu'", "locality", "eu"),
        ("drop table locality; alter database app survive zone failure", "users_ap", "us"),
        ("alter database app drop region eu", "users_ap", "us"),
    ] {
        ok(&mut app, statement).await;
        assert_eq!(home(&mut app, table).await, expected, "{statement}");
    }
    let shown = zone(&mut app, "users_ap").await;
    assert!(shown.contains("num_replicas = 4") && shown.contains(r#"'{"+region=us": 3}'"#));
}

#[tokio::test(start_paused = true)]
async fn impossible_goals_are_refused_with_the_reason() {
    let mut app = with_tables(&in_regions()).await;
    ok(&mut app, "alter database app add region x1").await;
    for (statement, reason) in [
        ("create database d primary region mars", "\"mars\" has no nodes"),
        ("create database d regions us", "no primary region"),
        ("create database d primary region x1", "3 zones"),
        ("create database d primary region us regions eu survive region failure", "3 regions"),
        ("create database d primary region us regions x1, x2 survive region failure", "other than"),
        ("create database d primary region us regions x2, x3, x4, x5", "at most 7"),
        ("create database d template app primary region us", "copy"),
        ("alter database app add region eu", "already has"),
        ("alter database app drop region x2", "has no region"),
        ("alter database app drop region us", "primary region"),
        ("alter database app drop region eu", "users_eu"),
        ("alter database app regions ap, x1", "users_eu"),
        ("alter table codes set locality regional in x1", "2 nodes"),
        ("alter table codes set locality regional in x2", "has no region"),
        ("alter table codes set locality regional by row", "BY ROW"),
        ("alter table codes set (meridian_locality = near)", "invalid locality"),
        ("alter table codes configure zone using voter_constraints = '{+a=b: 6}'", "6 voters"),
        ("create temp table t () locality global", "temporary"),
    ] {
        let error = run(&mut app, statement).await.expect_err(statement);
        assert!(error.message.contains(reason), "{statement}: {error}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_superuser_moves_the_system_ranges() {
    let node = in_regions();
    let (mut root, mut owner) = (session(&node), session(&node));
    ok(&mut root, "create role dev createdb").await;
    ok(&mut owner, "set role dev").await;
    assert_eq!(state(&mut owner, APP).await, "42501");
    ok(&mut root, "create database one primary region eu").await;
    assert_eq!(system(&node).await, "eu of eu us ap: region");
    ok(&mut owner, APP).await;
    for denied in [
        "alter database app add region x1",
        "alter database one add region us",
        "security label for meridian_regions on database one is null",
        "show survival goal from database one",
    ] {
        assert_eq!(state(&mut owner, denied).await, "42501", "{denied}");
    }
    ok(&mut root, "alter database one owner to dev").await;
    ok(&mut owner, "drop database one").await;
    assert_eq!(system(&node).await, "eu of eu us ap: region");
    ok(&mut root, "alter database app add region x1").await;
    assert_eq!(system(&node).await, "us of us eu ap x1: region");
    ok(&mut root, "drop database app").await;
    assert_eq!(system(&node).await, "none");
}

#[tokio::test(start_paused = true)]
async fn copies_and_backups_keep_regions() {
    let store = MemoryStore::default();
    let [old, new] = [(); 2].map(|()| attach(in_regions(), &store));
    let mut app = with_tables(&old).await;
    ok(&mut app, "alter table users_eu configure zone using gc.ttlseconds = 900").await;
    let expected = zone(&mut app, "users_eu").await;
    ok(&mut app, "backup database app into '/app'").await;
    ok(&mut session(&old), "create database copy template app").await;
    ok(&mut session(&new), "restore from '/app'").await;
    for (node, name) in [(&old, "copy"), (&new, "app")] {
        assert_eq!(zone(&mut session_in(node, name).await, "users_eu").await, expected);
        assert_eq!(system(node).await, "us of us eu ap: region");
    }

    let (plain, mut root) = new_cluster(&store);
    let error = run(&mut root, "restore from '/app'").await.unwrap_err();
    assert!(error.message.contains("\"us\" has no nodes"), "{error}");
    ok(&mut root, "restore from '/app' with remove_regions").await;
    let mut app = session_in(&plain, "app").await;
    assert_eq!(first(&mut app, "select sum(k) from users").await, "3");
    assert_eq!([home(&mut app, "users_eu").await, system(&plain).await], ["none"; 2]);
}

#[tokio::test(start_paused = true)]
async fn the_forms_of_a_dump_restore_in_any_order() {
    let node = in_regions();
    let mut app = with_tables(&node).await;
    let label = first(&mut app, "select label from pg_shseclabel").await;
    let options = "select reloptions[1] from pg_class where relname = 'users_eu'";
    assert_eq!(first(&mut app, options).await, "meridian_locality=regional in eu");
    ok(&mut app, "create database new").await;
    let mut new = session_in(&node, "new").await;
    ok(&mut new, "create table users_eu () with (meridian_locality='regional in eu')").await;
    assert_eq!(home(&mut new, "users_eu").await, "none");
    ok(&mut new, &format!("security label for meridian_regions on database new is '{label}'"))
        .await;
    assert_eq!(zone(&mut new, "users_eu").await, zone(&mut app, "users_eu").await);
}

#[tokio::test(start_paused = true)]
async fn a_catalog_query_in_a_database_with_regions_reads_only_the_changes() {
    let cluster = LocalCluster::new();
    let zones = ["us", "eu", "ap"].map(|r| ["a", "b", "c"].map(|z| format!("region={r},zone={z}")));
    cluster.set_localities(zones.as_flattened());
    let regions = [(NodeId(1), "us".into()), (NodeId(4), "eu".into())];
    cluster.env.regions.set(NodeId(1), regions.into());
    let node = engine(&cluster);
    ok(&mut session(&node), APP).await;
    // This cluster has no task that follows the rules.
    let all = system_span().start..vec![u8::MAX].into();
    let rules = txn::zone_config::list(&mut node.db.begin(TxnOptions::default()), all).await;
    cluster.reload_zone_configs(rules.expect("the read succeeds"));
    let mut app = session_in(&node, "app").await;
    ok(&mut app, &String::from_iter((0..100).map(|n| format!("create table t{n} ();")))).await;
    ok(&mut app, "select count(*) from pg_class").await;
    for (change, name) in [("select 1", "t7"), ("create table late ()", "late")] {
        ok(&mut app, change).await;
        let before = cluster.sent().len();
        cluster.take_work();
        let query = format!("select relname from pg_class where relname = '{name}'");
        assert_eq!(first(&mut app, &query).await, name);
        let work = cluster.take_work();
        assert!(work.lookups + work.scanned < 50, "{work:?}");
        let mut sent = cluster.sent().into_iter().skip(before);
        assert!(
            sent.any(|it| !it.leased_spans.is_empty() && format!("{it:?}").contains("Changes"))
        );
    }
}
