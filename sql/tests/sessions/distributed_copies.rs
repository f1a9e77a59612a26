//! Backups, restores, copies and dumps of a database that is distributed by tenant.

use std::sync::Arc;

use sql::catalog::descriptor::database::DatabaseId;
use sql::catalog::descriptor::distribution::Slot;
use sql::object_store::MemoryStore;
use sql::row;
use sql::session::{Session, SqlEngine};
use sql_catalog_store::image;
use sql_catalog_store::salvage::SalvagedCatalog;
use txn::db::TxnOptions;

use super::backups::{kinds, mark_time, new_cluster};
use super::{Transcript, first, ok, pause, rows, session_in, state};

const SCHEMA: &str = "create table accounts (id int primary key, name text);
    create table tickets (id int primary key, account_id int references accounts, code text unique,
        state int, body text, tags int[]);
    create index on tickets (state) include (code);
    create index on tickets using gin (tags);
    create table audits (id int primary key, account_id int, about regclass, number oid);
    create index on audits (about);
    create table plans (id int primary key);
    insert into accounts select g, 'a' || g from generate_series(1, 9) g;
    insert into tickets select g, g % 9 + 1, 'c' || g, g % 4, 'b', array[g % 5]
        from generate_series(1, 60) g;
    update tickets set body = (select string_agg(md5(g::text), '') from generate_series(1, 3000) g)
        where id = 7;
    insert into audits select g, g, 'tickets' from generate_series(1, 9) g;
    insert into plans values (1)";
const DISTRIBUTE: &str = "alter database app distribute by account_id with (shards = 4)";
const LABELS: &str = "select objname, label from pg_seclabels order by 1";

async fn app_in(store: &MemoryStore) -> (Arc<SqlEngine>, Session) {
    let (engine, mut root) = new_cluster(store);
    ok(&mut root, "create database app").await;
    let mut app = session_in(&engine, "app").await;
    ok(&mut app, SCHEMA).await;
    (engine, app)
}

/// Reads a table like `tickets` through each of its indexes.
async fn tickets(session: &mut Session, table: &str) -> Vec<String> {
    ok(session, "set enable_seqscan = off").await;
    let mut all = Vec::new();
    for condition in
        ["true", "id = 7", "code = 'c8'", "state = 1", "tags @> '{2}'", "account_id = 3"]
    {
        let query =
            format!("select id, account_id, code, md5(body) from {table} where {condition}");
        let found = rows(session, &format!("{query} order by id")).await;
        assert!(!found.is_empty(), "{condition}");
        all.extend(found);
    }
    all
}

async fn contents(session: &mut Session) -> Vec<String> {
    let audits = "select id, about from audits where about = 'tickets'::regclass order by id";
    let mut all = tickets(session, "tickets").await;
    for query in ["select * from accounts order by id", audits, "table plans", LABELS] {
        all.extend(rows(session, query).await);
    }
    all
}

async fn database_id(session: &mut Session) -> DatabaseId {
    let query = "select oid from pg_database where datname = current_database()";
    DatabaseId(first(session, query).await.parse().expect("is a number"))
}

async fn keys_in_slots(engine: &SqlEngine, database: DatabaseId) -> usize {
    let span = row::prefix_span(&row::database_prefix(database));
    let mut txn = engine.db.begin(TxnOptions::default());
    let all = txn.scan(span.start, span.end, 100_000).await.expect("scans");
    all.iter().filter(|it| row::slot_of_key(&it.key).is_some()).count()
}

#[tokio::test(start_paused = true)]
async fn a_copy_and_a_restore_keep_the_rows_and_the_distribution() {
    let store = MemoryStore::default();
    let (old, mut app) = app_in(&store).await;
    ok(&mut app, DISTRIBUTE).await;
    ok(&mut app, "backup database app into '/b'").await;
    ok(&mut app, "create database copy template app").await;
    let expected = contents(&mut app).await;
    let keys = keys_in_slots(&old, database_id(&mut app).await).await;
    assert!(keys > 240, "{keys}");

    let (new, mut root) = new_cluster(&store);
    ok(&mut root, "create role other; create table t (); drop table t").await;
    ok(&mut root, "restore from '/b'").await;
    ok(&mut root, "restore from '/b' with new_db_name = defaultdb").await;
    for (engine, name) in [(&old, "copy"), (&new, "app"), (&new, "defaultdb")] {
        let session = &mut session_in(engine, name).await;
        assert_eq!(contents(session).await, expected, "{name}");
        let id = database_id(session).await;
        assert_eq!(keys_in_slots(engine, id).await, keys, "{name}");
        let twice = "insert into tickets (id, account_id, code) values (99, 1, 'c5')";
        assert_eq!(state(session, twice).await, "23505");
        ok(session, "create table later (account_id int); insert into later values (1)").await;
        assert_eq!(keys_in_slots(engine, id).await, keys + 1, "{name}");
    }
    let id = database_id(&mut session_in(&old, "copy").await).await;
    ok(&mut app, "drop database copy").await;
    pause(30_000).await;
    assert_eq!(keys_in_slots(&old, id).await, 0);
}

#[tokio::test(start_paused = true)]
async fn copies_and_restores_keep_the_zones_of_tenants() {
    let store = MemoryStore::default();
    let (old, mut app) = app_in(&store).await;
    for text in [
        DISTRIBUTE,
        "alter tenant 3 configure zone using constraints = '[+region=eu]'",
        "alter tenant 4 configure zone using num_replicas = 5",
        "alter tenant 5 configure zone using num_replicas = 7",
        "alter tenant 5 configure zone discard",
        "alter tenant 6 configure zone using num_replicas = 7",
        "alter tenant 6 rejoin",
        "backup database app into '/b'",
        "create database copy template app",
        "create database acme template app tenant '03'",
    ] {
        ok(&mut app, text).await;
    }
    let zones = async |engine, name| {
        rows(&mut session_in(engine, name).await, "show zone configurations").await
    };
    let expected = zones(&old, "app").await;
    assert_eq!(expected.len(), 2, "{expected:?}");
    let (new, mut root) = new_cluster(&store);
    ok(&mut root, "restore from '/b'").await;
    assert_eq!(zones(&new, "app").await, expected);
    assert_eq!(zones(&old, "copy").await, expected);
    let pinned = Vec::from_iter(expected.into_iter().filter(|zone| zone.contains("region=eu")));
    assert_eq!(zones(&old, "acme").await, pinned);
    let acme = &mut session_in(&old, "acme").await;
    assert_eq!(rows(acme, "select tenant from meridian_tenants where isolated").await, ["3"]);
    assert_eq!(first(acme, "select count(*) from tickets where account_id = 3").await, "7");
}

#[tokio::test(start_paused = true)]
async fn the_chains_of_a_database_and_of_a_table_cover_a_conversion() {
    let (engine, mut app) = app_in(&MemoryStore::default()).await;
    let backups =
        ["backup database app into latest in '/d'", "backup table tickets into latest in '/t'"];
    let mut states = Vec::new();
    for backup in backups {
        ok(&mut app, backup).await;
    }
    for (change, of_table) in [
        (DISTRIBUTE, "full"),
        (
            "update tickets set account_id = 3 where id > 50; delete from tickets where id < 4",
            "incremental",
        ),
        ("alter database app distribute none", "full"),
    ] {
        ok(&mut app, change).await;
        states.push((mark_time(&mut app).await, tickets(&mut app, "tickets").await));
        assert_eq!(kinds(&mut app, backups[0]).await, ["incremental"]);
        assert_eq!(kinds(&mut app, backups[1]).await, [of_table]);
    }
    for (number, (as_of, expected)) in states.into_iter().enumerate() {
        ok(
            &mut app,
            &format!("restore database app from '/d' {as_of} with new_db_name = r{number}"),
        )
        .await;
        let mut restored = session_in(&engine, &format!("r{number}")).await;
        assert_eq!(tickets(&mut restored, "tickets").await, expected, "{number}");
        // By now the database is no longer distributed.
        let options = format!("new_table_name = t{number}, skip_missing_foreign_keys");
        ok(&mut app, &format!("restore table tickets from '/t' {as_of} with {options}")).await;
        assert_eq!(tickets(&mut app, &format!("t{number}")).await, expected, "{number}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_dropped_or_truncated_table_returns_from_the_history() {
    let (_engine, mut app) = app_in(&MemoryStore::default()).await;
    ok(&mut app, DISTRIBUTE).await;
    let expected = tickets(&mut app, "tickets").await;
    ok(&mut app, "drop table tickets").await;
    pause(5_000).await;
    ok(&mut app, "restore table tickets").await;
    assert_eq!(tickets(&mut app, "tickets").await, expected);
    ok(&mut app, "truncate tickets").await;
    ok(&mut app, "restore table tickets with new_table_name = earlier").await;
    assert_eq!(tickets(&mut app, "earlier").await, expected);
}

#[tokio::test(start_paused = true)]
async fn a_restore_finds_old_oids_in_any_shard() {
    let (_engine, mut app) = app_in(&MemoryStore::default()).await;
    ok(&mut app, DISTRIBUTE).await;
    ok(&mut app, "update audits set number = 'plans'::regclass::oid where id = 5").await;
    ok(&mut app, "backup database app into '/b'").await;
    let mut output = Transcript::default();
    let restore = "restore from '/b' with new_db_name = other";
    app.simple_query(restore, &mut output).await.expect("restores");
    let messages = Vec::from_iter(output.notices.into_iter().map(|notice| notice.message));
    assert_eq!(messages, ["these columns keep the old OIDs: public.audits.number"]);
}

#[tokio::test(start_paused = true)]
async fn a_failed_restore_of_tables_leaves_nothing_in_the_shards() {
    let store = MemoryStore::default();
    let (engine, mut app) = app_in(&store).await;
    ok(&mut app, DISTRIBUTE).await;
    ok(&mut app, "backup table accounts into '/b'").await;
    let id = database_id(&mut app).await;
    let keys = keys_in_slots(&engine, id).await;
    store.state().latency_ms = 200;
    let restore = "restore table accounts from '/b' with new_table_name = taken, detached";
    ok(&mut app, restore).await;
    // The job ingests the rows, and then cannot publish them.
    ok(&mut app, "create table taken ()").await;
    pause(60_000).await;
    assert_eq!(
        first(
            &mut app,
            "select count(*) from pg_attribute where attrelid = 'taken'::regclass and attnum > 0"
        )
        .await,
        "0"
    );
    assert_eq!(keys_in_slots(&engine, id).await, keys);
}

#[tokio::test(start_paused = true)]
async fn security_labels_carry_the_distribution() {
    let (engine, mut app) = app_in(&MemoryStore::default()).await;
    ok(&mut app, "alter table audits set distribution shared").await;
    ok(&mut app, DISTRIBUTE).await;
    let of_database = "BY account_id REFERENCES public.accounts WITH (shards = 4, ids = ordered)";
    let labels = rows(&mut app, LABELS).await;
    assert_eq!(labels, ["accounts,TENANT (id)", "audits,SHARED", &format!(",{of_database}")]);
    assert_eq!(rows(&mut app, "select label from pg_shseclabel").await, [of_database]);

    ok(&mut app, "create database loaded").await;
    let loaded = &mut session_in(&engine, "loaded").await;
    let label = "security label for meridian_distribution on";
    ok(loaded, &format!("{label} database loaded is '{of_database}'")).await;
    ok(loaded, "create table accounts (id int); create table audits (account_id int)").await;
    ok(loaded, &format!("{label} table public.accounts is 'TENANT (id)'")).await;
    ok(loaded, &format!("{label} table audits is 'SHARED'")).await;
    ok(loaded, "insert into accounts values (1); insert into audits values (1)").await;
    assert_eq!(rows(loaded, LABELS).await, labels);
    let id = database_id(loaded).await;
    assert_eq!(keys_in_slots(&engine, id).await, 1);
    assert_eq!(
        state(loaded, &format!("{label} table audits is 'shared, owner to x'")).await,
        "22023"
    );
    ok(loaded, &format!("{label} table accounts is null")).await;
    ok(loaded, &format!("{label} database loaded is null")).await;
    assert_eq!(rows(loaded, LABELS).await, ["audits,SHARED"]);
}

#[tokio::test(start_paused = true)]
async fn a_recovery_names_the_tables_of_a_lost_shard() {
    let (engine, mut app) = app_in(&MemoryStore::default()).await;
    ok(&mut app, DISTRIBUTE).await;
    let id = database_id(&mut app).await;
    let span = image::descriptor_span(id);
    let mut txn = engine.db.begin(TxnOptions::default());
    let mut catalog = SalvagedCatalog::default();
    for record in txn.scan(span.start, span.end, 100).await.expect("scans") {
        catalog.add(&record.key, Some(&record.value), &[], 0).expect("decodes");
    }
    let lost = row::prefix_span(&row::slot_prefix(id, Slot::first_of(2)));
    let names = ["accounts", "tickets", "audits"];
    let names = names.map(|name| format!("public.{name} (database OID {})", id.0));
    assert_eq!(catalog.tables_in(&lost), names);
}
