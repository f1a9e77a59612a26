//! Publications across nodes, upgrades and backups, the REPLICATION attribute, and commit marks.

use std::sync::Arc;

use sql::catalog::descriptor::TableDescriptor;
use sql::catalog::descriptor::database::DatabaseId;
use sql::catalog::descriptor::publication::{Action, published};
use sql::catalog::descriptors_of;
use sql::object_store::MemoryStore;
use sql::row;
use sql::types::TextFormat;
use sql_catalog_store::store::commit_mark::{self, Reading};
use sql_rows::pages::snapshot;
use txn::Timestamp;
use txn::api::RequestKind;
use txn::feed::FeedOptions;
use txn_testing::LocalCluster;

use super::backups::new_cluster;
use super::support::*;

#[tokio::test(start_paused = true)]
async fn another_node_obeys_each_change_at_once() {
    let (mut one, mut two) = sessions_on_two_nodes();
    ok(&mut one, "create table bare (a int); create table t (k int primary key, v int)").await;
    ok(&mut one, "insert into t values (1, 1)").await;
    let steps = [
        ("select", "00000", "00000"),
        ("create publication p for all tables", "55000", "00000"),
        ("alter publication p set (publish = 'insert')", "00000", "00000"),
        ("create publication q for table t where (v > 0)", "00000", "42P10"),
        ("alter publication q set table bare, t where (k > 0)", "55000", "00000"),
        ("drop publication q", "00000", "00000"),
    ];
    for (change, of_bare, of_keyed) in steps {
        ok(&mut one, change).await;
        // The repeats use a cached plan.
        for _ in 0..3 {
            assert_eq!(outcome(&mut two, "delete from bare", 5_000).await, of_bare, "{change}");
            let update = "update t set v = v + 1 where k = 1";
            assert_eq!(outcome(&mut two, update, 5_000).await, of_keyed, "{change}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_publication_and_a_writer_do_not_wait_for_each_other() {
    let (mut one, mut two) = sessions_on_two_nodes();
    ok(&mut one, "create table t (a int); create publication first").await;
    ok(&mut two, "begin; update t set a = 1").await;
    assert_eq!(outcome(&mut one, "begin; create publication p for table t", 3_000).await, "00000");
    assert_eq!(outcome(&mut two, "insert into t values (1); delete from t", 3_000).await, "00000");
    ok(&mut one, "commit").await;
    assert_eq!(state(&mut two, "delete from t").await, "55000");
}

#[tokio::test(start_paused = true)]
async fn a_dropped_schema_does_not_stay_published() {
    let (mut one, mut two) = sessions_on_two_nodes();
    ok(&mut one, "create schema s; create publication p").await;
    ok(&mut two, "begin; drop schema s").await;
    let add = outcome(&mut one, "alter publication p add tables in schema s", 3_000).await;
    assert_eq!(add, "waits");
    ok(&mut two, "commit; create schema s; create table s.t ()").await;
    assert_eq!(first(&mut one, "select count(*) from pg_publication_tables").await, "0");
}

#[tokio::test(start_paused = true)]
async fn publications_survive_a_copy_and_a_restore() {
    let store = MemoryStore::default();
    let (old, mut root) = new_cluster(&store);
    ok(&mut root, "create database shop").await;
    let objects = "create role ann; create schema s; create table s.u (a int);
        create table t (id int primary key, a int, b int); insert into t values (1), (2); truncate t;
        create publication p for table t (id, b) where (a > 0);
        create publication q for tables in schema s;
        alter publication p owner to ann; comment on publication p is 'kept'";
    ok(&mut session_in(&old, "shop").await, objects).await;
    ok(&mut root, "backup database shop into '/shop'").await;
    ok(&mut root, "create database copy template shop").await;
    // In this cluster the backup's IDs belong to other objects.
    let (new, mut other) = new_cluster(&store);
    ok(&mut other, "create table a (n serial primary key); create publication own").await;
    ok(&mut other, "restore from '/shop'").await;
    for (engine, database) in [(&old, "copy"), (&new, "shop")] {
        let mut client = session_in(engine, database).await;
        let tables = rows(&mut client, "select * from pg_publication_tables order by 1").await;
        assert_eq!(tables, ["p,public,t,{id,b},(a > 0)", "q,s,u,{a},"]);
        let own = "select pubowner::regrole, obj_description(oid, 'pg_publication')
            from pg_publication where pubname = 'p'";
        assert_eq!(first(&mut client, own).await, "ann,kept");
        assert_eq!(state(&mut client, "delete from t").await, "42P10");
    }
    let error = run(&mut root, "drop role ann").await.unwrap_err();
    assert!(error.detail.is_some_and(|it| it.contains("1 object in database copy")));
    ok(&mut other, "restore table t from '/shop'").await;
    assert_eq!(first(&mut other, "select count(*) from pg_publication_rel").await, "0");
    ok(&mut other, "alter table t drop a").await;
}

#[tokio::test(start_paused = true)]
async fn several_publications_can_be_listed_as_in_later_versions() {
    let mut root = new_session();
    let objects =
        "create table r (a int) partition by list (a); create table l partition of r default;
        create publication p for table l;
        create publication q for table r with (publish_via_partition_root)";
    ok(&mut root, objects).await;
    let query = "select relid::regclass from (select (pg_get_publication_tables(
        variadic array_agg(pubname::text))).* from pg_publication) gpt";
    assert_eq!(rows(&mut root, query).await, ["r"]);
}

#[tokio::test(start_paused = true)]
async fn createrole_cannot_gain_replication() {
    let mut root = new_session();
    let roles = "create role maker createrole; create role sender login replication;
        create role member login in role sender; create role boss superuser; create role plain";
    ok(&mut root, roles).await;
    ok(&mut root, "set role maker").await;
    for text in [
        "create role x replication",
        "alter role maker replication",
        "alter role sender noreplication",
        "alter role sender password 'x'",
        "alter role sender rename to other",
        "alter role sender set search_path = 'mine'",
        "alter role member password 'x'",
        "grant sender to maker",
        "grant member to maker",
        "create role x login in role sender",
        "create role x login in role boss",
    ] {
        assert_eq!(state(&mut root, text).await, "42501", "{text}");
    }
    ok(&mut root, "create role x in role plain; alter role plain password 'x'").await;
}

async fn table_at(
    cluster: &Arc<LocalCluster>,
    name: &str,
    ts: Timestamp,
) -> Option<Arc<TableDescriptor>> {
    let all =
        descriptors_of(&mut snapshot(&db(cluster), ts), DatabaseId::FIRST).await.expect("reads");
    all.into_iter().find(|it| it.name == name)?.into_relation()
}

#[tokio::test(start_paused = true)]
async fn the_topmost_relation_decides_columns_and_filters() {
    let cluster = LocalCluster::new();
    let objects = "create table r (a int, b int) partition by list (a);
        create table l partition of r default;
        create publication leaf for table l (a) where (a = 1) with (publish = 'delete');
        create publication one for table r where (a = 2) with (publish = 'insert, update', publish_via_partition_root);
        create publication two for table r where (b = 3) with (publish = 'insert', publish_via_partition_root);
        create publication whole for all tables with (publish = 'update', publish_via_partition_root);
        create publication plain for table r";
    ok(&mut session(&engine(&cluster)), objects).await;
    let now = cluster.env.clock.now();
    let all = descriptors_of(&mut snapshot(&db(&cluster), now), DatabaseId::FIRST).await.unwrap();
    let (leaf, root) =
        (table_at(&cluster, "l", now).await.unwrap(), table_at(&cluster, "r", now).await.unwrap());
    let describe = |names: &str| {
        let chosen = all.iter().flat_map(|it| it.publications());
        let chosen: Vec<_> = chosen.filter(|it| names.contains(&it.name)).collect();
        let Some(found) = published(&chosen, &[&leaf, &root]).map_err(|error| error.state)? else {
            return Ok(String::new());
        };
        let actions = Action::ALL.into_iter().filter(|action| found.actions.has(*action));
        let actions = actions.map(|it| format!("{}{}", it.word(), found.filter(it).unwrap_or("")));
        let name = if found.relation == root.id { "r" } else { "l" };
        Ok(format!("{name} {} {}", found.columns.len(), actions.collect::<Vec<_>>().join(" ")))
    };
    assert_eq!(describe("").unwrap(), "");
    assert_eq!(describe("leaf").unwrap(), "l 1 delete(a = 1)");
    assert_eq!(
        describe("leaf one two").unwrap(),
        "r 2 insert(a = 2) OR (b = 3) update(a = 2) delete"
    );
    assert_eq!(describe("one whole").unwrap(), "r 2 insert(a = 2) update");
    assert_eq!(describe("leaf plain"), Err(sql::error::SqlState::FEATURE_NOT_SUPPORTED));
}

/// Runs one transaction, and describes what a reader of the commit mark finds for the table `t`.
async fn decoded(setup: &str, transaction: &str) -> String {
    let cluster = LocalCluster::new();
    let (db, mut client) = (db(&cluster), session(&engine(&cluster)));
    ok(
        &mut client,
        "create table t (k int primary key, v int); insert into t values (1, 1), (2, 2)",
    )
    .await;
    ok(&mut client, setup).await;
    let start = cluster.env.clock.now();
    ok(&mut client, transaction).await;
    let place = table_at(&cluster, "t", start).await.expect("reads").place();
    let spans = vec![commit_mark::span(place.database), row::table_span(place)];
    let mut feed = db.subscribe_spans(spans, start, FeedOptions::default());
    let changes = feed.catch_up(cluster.env.clock.now()).await.expect("reads").changes;
    let mark = changes.iter().find(|change| change.key == commit_mark::key(place));
    let Some(mark) = mark else { return "no mark".into() };
    let at = Timestamp::from_raw(mark.ts);
    let before = at.prev().expect("reads");
    let (old, new) = (table_at(&cluster, "t", before).await, table_at(&cluster, "t", at).await);
    let commit =
        commit_mark::interpret(old.as_ref(), new.as_ref(), mark.value.as_deref()).expect("reads");
    let mut words = Vec::new();
    for truncation in &commit.truncations {
        let cascade = if truncation.cascade { "+cascade" } else { "" };
        words.push(format!(
            "truncate{cascade}{}",
            if truncation.restart_identity { "+restart" } else { "" }
        ));
    }
    for part in &commit.parts {
        let (table, span) = (&part.table, row::index_span(place, part.table.primary_id()));
        let shown = |value: Option<&[u8]>| {
            let values = value.map(|value| row::decode_row(table, value).expect("reads"));
            let all = values.iter().flatten().zip(&table.columns).filter(|(_, it)| !it.hidden);
            all.map(|(value, it)| value.to_text(it.ty, &TextFormat::UTC))
                .collect::<Vec<_>>()
                .join(",")
        };
        match part.reading {
            Reading::Nothing => {}
            Reading::AllRows => {
                let rows = snapshot(&db, at).scan(span.start, span.end, 99).await.expect("reads");
                words.extend(rows.iter().map(|row| format!(">{}", shown(Some(&row.value)))));
            }
            Reading::Changes => {
                for change in changes.iter().filter(|it| it.ts == mark.ts && span.contains(&it.key))
                {
                    let old = snapshot(&db, before).get(change.key.clone()).await.expect("reads");
                    words.push(format!(
                        "{}>{}",
                        shown(old.as_deref()),
                        shown(change.value.as_deref())
                    ));
                }
            }
        }
    }
    words.join(" ")
}

const LOAD: &str = "insert into t select g, 0 from generate_series(5, 7) g";
const REWRITE: &str = "alter table t alter v type int using v * 10";

#[tokio::test(start_paused = true)]
async fn a_commit_mark_tells_truncations_loads_and_rewrites_apart() {
    let mixed =
        format!("update t set v = 3 where k = 1; {REWRITE}; update t set v = 4 where k = 2");
    let cases = [
        ("delete from t".to_owned(), "no mark"),
        ("begin; savepoint s; truncate t; rollback to s; delete from t; commit".into(), "no mark"),
        ("insert into t values (3, 3); truncate t cascade".into(), "truncate+cascade"),
        (
            "truncate t; truncate t; truncate t restart identity; insert into t values (1, 1)"
                .into(),
            "truncate truncate+restart >1,1",
        ),
        (format!("truncate t; {LOAD}"), "truncate >5,0 >6,0 >7,0"),
        (format!("{REWRITE}; truncate t"), "truncate"),
        (format!("begin; {REWRITE}; commit"), ""),
        ("alter table t drop constraint t_pkey; alter table t add primary key (v)".into(), ""),
        ("begin; alter table t add n serial; commit".into(), ""),
        (mixed.clone(), "1,1>1,3 2,20>2,4"),
        (
            "delete from t where k = 1; alter table t add n serial; delete from t".into(),
            "1,1> 2,2,1>",
        ),
    ];
    // With the low threshold, each of the three replaces the indexes.
    for threshold in [2, 1_000] {
        let setup = format!("create publication p for table t; set ingest_threshold = {threshold}");
        for (transaction, expected) in &cases {
            assert_eq!(decoded(&setup, transaction).await, *expected, "{threshold}: {transaction}");
        }
    }
    let load = format!("delete from t; {LOAD}");
    assert_eq!(decoded("set ingest_threshold = 2", &load).await, "1,1> 2,2> >5,0 >6,0 >7,0");
    // A small table that is not published is rewritten in place.
    assert_eq!(decoded("select", REWRITE).await, "");
    assert_eq!(decoded("select", "alter table t add n serial").await, "");
    assert_eq!(decoded("select", &mixed).await, "truncate >1,30 >2,4");
    // The mark of an earlier transaction has no effect.
    assert_eq!(decoded("truncate t cascade", "truncate t").await, "truncate");
}

#[tokio::test(start_paused = true)]
async fn a_mark_is_a_system_key_that_goes_with_its_table() {
    let cluster = LocalCluster::new();
    let (mut root, span) = (session(&engine(&cluster)), commit_mark::span(DatabaseId::FIRST));
    // A nearly full disk accepts no other keys, and TRUNCATE must work there.
    assert_eq!(span.start[0], kv::range::bootstrap::SYSTEM_PREFIX);
    ok(&mut root, "create table t (a int); create table u (a int)").await;
    for (text, marks) in [("truncate t", 1), ("truncate u; drop table u", 1), ("drop table t", 0)] {
        ok(&mut root, text).await;
        pause(5_000).await;
        let mut txn = snapshot(&db(&cluster), cluster.env.clock.now());
        let found = txn.scan(span.start.clone(), span.end.clone(), 9).await.unwrap();
        assert_eq!(found.len(), marks, "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_drop_deletes_a_mark_only_if_there_may_be_one() {
    let (cluster, marks) = (LocalCluster::new(), commit_mark::span(DatabaseId::FIRST));
    let node = engine(&cluster);
    let mut root = session(&node);
    let mut writes_mark = async |create: &str, drop: &str| {
        ok(&mut root, create).await;
        let before = cluster.sent().len();
        ok(&mut root, drop).await;
        let mut requests = cluster.sent().split_off(before).into_iter().flat_map(|it| it.requests);
        requests
            .any(|it| matches!(it.kind, Some(RequestKind::Put(put)) if marks.contains(&put.key)))
    };
    assert!(!writes_mark("create temp table t (a int)", "drop table t").await);
    assert!(!writes_mark("create view v as select 1", "drop view v").await);
    assert!(writes_mark("create table t (a int)", "drop table t").await);
}
