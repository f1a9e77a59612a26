//! Large values and covering copies: what statements read and write, and what they leave behind.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use sql::object_store::MemoryStore;
use sql::row;
use sql::session::{Session, SqlEngine};
use sql_catalog::descriptor::database::DatabaseId;
use txn::db::TxnOptions;
use txn::feed::FeedOptions;
use txn_testing::LocalCluster;

use super::backups::{mark_time, new_cluster};
use super::{engine, first, ok, pause, run, session, session_in};

/// The length of each `body` in [`TABLE`].
const BODY: usize = 20_000;
const TABLE: &str = "create table t (id int primary key, name text, n int, body text not null);
    create unique index by_name on t (name) include (n);
    insert into t select g, 'n' || g, 0, repeat(g::text, 20000) from generate_series(1, 4) g";
const BODIES: &str = "select string_agg(left(body, 1), '' order by id), sum(length(body)) from t";

async fn start() -> (Arc<SqlEngine>, Session) {
    let engine = engine(&LocalCluster::new());
    let mut client = session(&engine);
    ok(&mut client, TABLE).await;
    (engine, client)
}

/// Runs a statement, and returns the sum of one of its plan's read counters.
async fn reads(client: &mut Session, counter: &str, text: &str) -> usize {
    let plan = ok(client, &format!("explain (analyze, buffers) {text}")).await.join(" ");
    let counts = plan.split(' ').filter_map(|word| word.strip_prefix(counter));
    counts.map(|count| count.parse::<usize>().expect("a count")).sum()
}

/// Runs a statement, and returns the bytes that it reads and writes.
async fn traffic(engine: &SqlEngine, client: &mut Session, text: &str) -> (usize, usize) {
    let span = row::prefix_span(&row::database_prefix(DatabaseId::FIRST));
    let mut feed = engine.db.subscribe(span, engine.env.clock.now(), FeedOptions::default());
    let read = reads(client, "bytes=", text).await;
    let (end, mut written) = (engine.env.clock.now(), 0);
    while feed.resolved() < end {
        let changes = feed.catch_up(end).await.expect("reads").changes;
        written += changes.iter().filter_map(|it| it.value.as_ref()).map(Bytes::len).sum::<usize>();
    }
    (read, written)
}

/// Checks that each table has exactly the keys that its rows need, and that the copies are current.
async fn check_keys(engine: &SqlEngine, after: &str) {
    pause(1_000).await;
    let mut txn = engine.db.begin(TxnOptions::default());
    let all =
        sql_catalog_store::store::descriptors_of(&mut txn, DatabaseId::FIRST).await.expect("reads");
    for table in all.iter().filter_map(|it| it.relation()) {
        let span = row::table_span(table.place());
        let found = txn.scan(span.start, span.end, 100_000).await.expect("reads");
        let found: BTreeMap<_, _> = found.into_iter().map(|it| (it.key, it.value)).collect();
        let side = row::index_prefix(table.place(), table.primary_id().side());
        let mut needed = BTreeSet::new();
        for (_, stored) in found.range(row::index_span(table.place(), table.primary_id())) {
            assert!(stored.len() < BODY, "{after}");
            needed.extend(
                row::references(stored).expect("decodes").iter().flat_map(|it| it.keys(&side)),
            );
            let values = sql_rows::large::decode_rows(&mut txn, table, vec![stored.clone()]).await;
            let values = values.expect(after).concat();
            for index in &table.indexes {
                for entry in sql::index_entries(table, index, &values).expect("encodes") {
                    if table.has_copies(index) {
                        let key = row::side_key(table, index, &entry.key);
                        let copy = row::covering_copy(table, index, &values).expect("encodes");
                        let decoded = |copy: &Bytes| row::decode_row(table, copy).ok();
                        assert_eq!(found.get(&key).map(decoded), Some(decoded(&copy)), "{after}");
                        needed.insert(key);
                    }
                    needed.insert(entry.key);
                }
            }
        }
        let found: BTreeSet<_> = found.into_keys().collect();
        let different: Vec<_> = found.symmetric_difference(&needed).collect();
        assert!(
            different.is_empty(),
            "{after}: {} keys, not {}: {different:?}",
            found.len(),
            needed.len()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_statement_touches_only_the_large_values_that_it_uses() {
    let (engine, mut client) = start().await;
    let parts = "create table p (like t, primary key (id)) partition by list (id);
        create table rest partition of p default; insert into p table t";
    ok(&mut client, parts).await;
    for (text, expected) in [
        ("select id, name, n, xmin from t", (0, 0)),
        ("update t set n = 0 where xmin <> 0 returning xmin", (0, 0)),
        ("select body from t where id = 1", (1, 0)),
        ("select body from t where id + n = 1", (1, 0)),
        ("select * from t order by -id limit 1", (1, 0)),
        ("select body, count(*) over () from p offset 3", (1, 0)),
        ("select t.body, p.body from t join p on t.id + p.id = 2", (2, 0)),
        ("select count(*) from t where body is not null", (0, 0)),
        ("select id, body is null from t order by n", (0, 0)),
        ("update t set n = n + 1 where id = 1 returning n", (0, 0)),
        ("update t set name = name || 'x'", (0, 0)),
        ("update p set n = n + 1", (0, 0)),
        ("update t set n = p.n from p where p.id = t.id", (0, 0)),
        ("insert into t values (1, '', 0, '') on conflict (id) do update set n = 7", (0, 0)),
        ("merge into t using p on p.id = t.id when matched then update set n = 8", (0, 0)),
        ("update t set n = length(body) where id = 1", (1, 0)),
        ("update t set body = repeat('1', 20000) where id = 1", (0, 0)),
        ("update t set body = repeat('x', 20000) where id = 2", (0, 1)),
        ("delete from t where id = 3", (0, 0)),
    ] {
        let (read, written) = traffic(&engine, &mut client, text).await;
        assert_eq!((read / BODY, written / BODY), expected, "{text}");
    }
    assert_eq!(first(&mut client, BODIES).await, "1x4,60000");
    check_keys(&engine, "all").await;
}

#[tokio::test(start_paused = true)]
async fn writes_leave_exactly_the_values_of_their_rows() {
    let (engine, mut client) = start().await;
    let earlier = mark_time(&mut client).await;
    for (text, bodies) in [
        ("update t set id = 5 - id", "4321,80000"),
        ("update t set name = 'n' || id, n = id", "4321,80000"),
        ("update t set body = repeat('x', 20000) where id < 4", "xxx1,80000"),
        ("update t set id = id + 1", "xxx1,80000"),
        ("update t set id = id - 1", "xxx1,80000"),
        ("update t set body = 's' where id = 1", "sxx1,60001"),
        ("begin; delete from t; rollback", "sxx1,60001"),
        ("update t set body = o.body from t o where o.id = 5 - t.id", "1xxs,60001"),
        (
            "with d as (delete from t returning *) insert into t select -id, null, n, body from d",
            "sxx1,60001",
        ),
        ("alter table t drop body, add body text default 'd'; update t set n = 1", "dddd,4"),
        ("truncate t; insert into t values (1, '', 0, repeat('l', 600000))", "l,600000"),
    ] {
        ok(&mut client, text).await;
        assert_eq!(first(&mut client, BODIES).await, bodies, "{text}");
        check_keys(&engine, text).await;
    }
    assert_eq!(first(&mut client, &format!("{BODIES} {earlier}")).await, "1234,80000");
}

#[tokio::test(start_paused = true)]
async fn bulk_work_and_schema_changes_keep_values_and_copies() {
    let load = "insert into t select g, 'n' || g, g, repeat('b', case when g % 60 = 0 then 20000 else 1 end) from generate_series";
    for threshold in [0, 40] {
        let (engine, mut client) = start().await;
        ok(&mut client, &format!("set ingest_threshold = {threshold}; truncate t")).await;
        for text in [
            &format!("{load}(1, 60) g"),
            &format!("{load}(61, 120) g"),
            "create index on t (length(body)) include (body)",
            "alter table t alter n type numeric(5, 1)",
            "alter table t drop constraint t_pkey, add primary key (name, id)",
            "begin; alter table t alter body type text using body || 'e'; commit",
            "alter table t add check (body like '%e')",
            "reindex table t",
        ] {
            ok(&mut client, text).await;
            check_keys(&engine, &format!("{threshold}: {text}")).await;
        }
        let sums = "select (select n from t where name = 'n7'), count(*), max(right(body, 2)) from t where length(body) = 20001";
        assert_eq!(first(&mut client, sums).await, "7.0,2,be");
    }
}

#[tokio::test(start_paused = true)]
async fn an_update_that_waits_uses_the_newest_value() {
    let (engine, mut holder) = start().await;
    let mut waiter = session(&engine);
    ok(&mut waiter, "set default_transaction_isolation = 'read committed'").await;
    for (value, text, result) in [
        ("repeat('a', 20000)", "update t set n = 1", "a234,80000"),
        ("'b'", "update t set n = 2 from t o where o.id = t.id", "b234,60001"),
        ("repeat('c', 20000)", "update t set n = 3 from t o where o.id = t.id", "c234,80000"),
        ("repeat('d', 20000)", "update t set body = body || '!' where body > '9'", "d234,80001"),
        ("repeat('e', 20000)", "delete from t using t o where o.id = t.id + 3", "234,60000"),
    ] {
        ok(&mut holder, &format!("begin; update t set body = {value} where id = 1")).await;
        let commit = async {
            pause(100).await;
            ok(&mut holder, "commit").await
        };
        tokio::join!(Box::pin(ok(&mut waiter, text)), Box::pin(commit));
        assert_eq!(first(&mut holder, BODIES).await, result, "{text}");
        check_keys(&engine, text).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_restore_has_values_and_copies() {
    let (engine, mut root) = new_cluster(&MemoryStore::default());
    ok(&mut root, "create database shop").await;
    let tables = format!("{TABLE}; create table audit as select 't'::regclass r, * from t");
    ok(&mut session_in(&engine, "shop").await, &tables).await;
    ok(&mut root, "backup database shop into '/shop'").await;
    for change in [
        "update t set body = repeat('x', 600000) where id = 1; delete from t where id = 2",
        "update t set n = 1; update t set body = repeat('1', 20000) where id = 1;
        insert into t select id, name, n, body from audit where id = 2",
    ] {
        ok(&mut session_in(&engine, "shop").await, change).await;
        ok(&mut root, "backup database shop into latest in '/shop'").await;
        if change.contains("delete") {
            ok(&mut root, "restore from '/shop' with new_db_name = earlier").await;
            assert_eq!(
                first(&mut session_in(&engine, "earlier").await, BODIES).await,
                "x34,640000"
            );
        }
    }
    ok(&mut root, "restore from '/shop' with new_db_name = store").await;
    let mut restored = session_in(&engine, "store").await;
    assert_eq!(first(&mut restored, BODIES).await, "1234,80000");
    assert_eq!(first(&mut restored, "select n from t where name = 'n2'").await, "0");
    let equal = "select count(*) from audit join t using (id, body) where r = 't'::regclass";
    assert_eq!(first(&mut restored, equal).await, "4");
}

#[tokio::test(start_paused = true)]
async fn a_change_of_an_included_column_fails_only_its_readers() {
    let (engine, mut reader) = start().await;
    let mut writer = session(&engine);
    ok(&mut writer, "create table log (n int)").await;
    for (column, commits) in [("id", true), ("n", false)] {
        ok(&mut reader, &format!("begin; select {column} from t where name = 'n1'")).await;
        ok(&mut writer, "update t set n = 1 + (select count(*) from log) where id = 1").await;
        let end = run(&mut reader, "insert into log values (1); commit").await;
        assert_eq!(end.is_ok(), commits, "{column}");
    }
}

#[tokio::test(start_paused = true)]
async fn deferred_values_reach_the_client_whole() {
    let (_engine, mut client) = start().await;
    let typed = "create table v as select id, body::bytea b, to_json(body) j, to_jsonb(body) jb,
        body::varchar(30000) c, array[body] a from t";
    ok(&mut client, typed).await;
    for query in [
        "select * from v order by -id limit 2",
        "select t.body, v.jb from t left join v on v.id = t.id + 3 order by t.id",
        "select body, (select length(o.body) from t o where o.id = t.id) from t order by id",
        "select body from t, lateral (select length(t.body) n offset 0) l where l.n = 20000",
        "select body, body from t where id > 2 union all select 'a', c from v where id < 2",
        "select lag(body) over (order by id), row(c) from t join v using (id) order by id",
        "select distinct on (n) body from t order by n, id",
    ] {
        // A WITH query loads its values at once.
        let expected = ok(&mut client, &format!("with w as materialized ({query}) table w")).await;
        assert!(
            expected.concat().len() > BODY && ok(&mut client, query).await == expected,
            "{query}"
        );
    }
    let cursor =
        "begin; declare c cursor for select body from t order by -id; fetch c; delete from t";
    ok(&mut client, cursor).await;
    assert!(first(&mut client, "fetch c").await == "3".repeat(BODY));
}
