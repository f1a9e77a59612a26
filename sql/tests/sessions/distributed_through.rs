//! Tables that reach their tenant only through a foreign key.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use sql::catalog::descriptor::database::DatabaseId;
use sql::catalog::descriptor::distribution::Slot;
use sql::object_store::MemoryStore;
use sql::row;
use sql::session::{Session, SqlEngine};
use txn::db::TxnOptions;
use txn_testing::LocalCluster;

use super::backups::{mark_time, new_cluster};
use super::{copy_chunks, engine, first, ok, pause, rows, run, session, session_in, state};

/// Ticket N belongs to account N % 8 + 1. It has the notes N, 100 + N and so on, each with a vote.
const SCHEMA: &str = "create table accounts (id int primary key);
    create table users (id int primary key, account_id int not null references accounts);
    create table tickets (id bigserial primary key, account_id int references accounts, replies int);
    create table notes (id bigserial primary key, author int not null references users,
        ticket bigint not null references tickets on delete cascade, body text);
    create index on notes (ticket);
    create table votes (note bigint not null references notes on delete cascade, up bool);
    create table themes (id int primary key, owner int not null references accounts);
    create table stars (ticket bigint references tickets on delete cascade);
    insert into accounts select generate_series(1, 8);
    insert into users select g, g from generate_series(1, 8) g;
    insert into themes select g, g from generate_series(1, 8) g;
    insert into tickets select g, g % 8 + 1, 0 from generate_series(1, 40) g;
    insert into notes select 100 * k + id, account_id, id, 'n' from tickets, generate_series(0, 3) k;
    insert into votes select id, true from notes;
    select setval('notes_id_seq', 5000), setval('tickets_id_seq', 5000)";
const DISTRIBUTE: &str =
    "alter database app distribute by account_id with (shards = 8, ids = per_tenant)";
const KINDS: &str =
    "select table_name || ': ' || kind || ', ' || reason from meridian_distribution order by 1";
const LABELS: &str = "select objname, label from pg_seclabels where objtype = 'table' order by 1";

async fn plain() -> (Arc<SqlEngine>, Session) {
    let (engine, mut root) = new_cluster(&MemoryStore::default());
    ok(&mut root, "create database app").await;
    let mut app = session_in(&engine, "app").await;
    ok(&mut app, SCHEMA).await;
    ok(&mut app, "set default_transaction_isolation = 'read committed'").await;
    (engine, app)
}

async fn distributed() -> (Arc<SqlEngine>, Session) {
    let (engine, mut app) = plain().await;
    ok(&mut app, DISTRIBUTE).await;
    (engine, app)
}

async fn stored(engine: &SqlEngine, session: &mut Session) -> BTreeMap<Bytes, Bytes> {
    let id = first(session, "select oid from pg_database where datname = current_database()").await;
    let span = row::prefix_span(&row::database_prefix(DatabaseId(id.parse().expect("an OID"))));
    let mut txn = engine.db.begin(TxnOptions::default());
    let all = txn.scan(span.start, span.end, 100_000).await.expect("scans");
    all.into_iter().map(|it| (it.key, it.value)).collect()
}

/// Returns the slots in which a text has added or changed keys. `None` is the rest of the database.
async fn written(engine: &SqlEngine, session: &mut Session, text: &str) -> BTreeSet<Option<Slot>> {
    let before = stored(engine, session).await;
    ok(session, text).await;
    let mut after = stored(engine, session).await;
    after.retain(|key, value| before.get(key) != Some(value));
    after.keys().map(|key| row::slot_of_key(key)).collect()
}

async fn contents(session: &mut Session, account: &str) -> Vec<String> {
    let mut all = Vec::new();
    for query in [
        "select t.* from tickets t",
        "select n.* from notes n join tickets t on t.id = ticket",
        "select v.* from votes v join notes n on n.id = note join tickets t on t.id = ticket",
    ] {
        all.extend(
            rows(session, &format!("{query} where account_id {account} order by 1, 2")).await,
        );
    }
    all
}

/// Returns how many of a query's three runs have read all shards, once the keys have their certificates.
async fn unrouted(engine: &Arc<SqlEngine>, query: &str) -> String {
    let client = &mut session_in(engine, "app").await.with_connection_id(1);
    for _ in 0..4 {
        ok(client, query).await;
        pause(200).await;
    }
    ok(client, "select pg_stat_statements_reset()").await;
    for _ in 0..3 {
        ok(client, query).await;
    }
    first(client, "select sum(all_shard_calls) from pg_stat_statements where calls = 3").await
}

#[tokio::test(start_paused = true)]
async fn a_required_key_to_a_tenants_row_chooses_the_kind() {
    let (engine, mut app) = plain().await;
    let app = &mut app;
    let plan = rows(app, &format!("explain {DISTRIBUTE}")).await.join("\n");
    assert!(
        plan.contains("public.notes: through ticket (it refers to a tenant's row); its"),
        "{plan}"
    );
    ok(app, DISTRIBUTE).await;
    let later = "create table links (note bigint not null references notes);
        create table tags (id int, note bigint not null); create table old (note bigint not null);
        insert into old values (1);
        create table parts (note bigint not null references notes, at int) partition by list (at);
        create table part partition of parts default";
    ok(app, later).await;
    ok(app, "alter table tags add foreign key (note) references notes").await;
    ok(app, "alter table old add foreign key (note) references notes").await;
    ok(app, "alter table stars set distribution through (ticket)").await;
    let expected = [
        "accounts: tenant, its primary key is the tenant",
        "links: through, it refers to a tenant's row",
        "notes: through, it refers to a tenant's row",
        "old: through, it refers to a tenant's row; its rows have yet to move",
        "part: through, it refers to a tenant's row",
        "parts: through, it refers to a tenant's row",
        "stars: through, SET DISTRIBUTION",
        "tags: through, it refers to a tenant's row",
        "themes: tenant, it is distributed by this column",
        "tickets: tenant, it has the tenant column",
        "users: tenant, it has the tenant column",
        "votes: through, it refers to a tenant's row",
    ];
    assert_eq!(rows(app, KINDS).await, expected);
    let own = written(&engine, app, "update tickets set replies = 1 where id = 3").await;
    for insert in ["links values (3)", "tags values (1, 3)", "parts values (3)", "stars values (3)"]
    {
        // The session's last tenant is another.
        ok(app, "select * from tickets where id = 4").await;
        assert_eq!(written(&engine, app, &format!("insert into {insert}")).await, own, "{insert}");
    }
    assert_eq!(state(app, "alter table votes set distribution through (up)").await, "42804");
    assert_eq!(state(app, "alter table votes set distribution through (none)").await, "42703");

    ok(app, "alter table links drop note; alter table tags add account_id int").await;
    let kinds = rows(app, KINDS).await;
    for kind in ["links: shared, it has no tenant column", "tags: tenant, it has the tenant column"]
    {
        assert!(kinds.iter().any(|it| it == kind), "{kinds:?}");
    }
    ok(app, "alter database app distribute none").await;
    pause(1_000).await;
    assert_eq!(first(app, "select count(*) from votes").await, "160");
}

#[tokio::test(start_paused = true)]
async fn a_reply_writes_one_slot_and_its_notes_are_read_there() {
    for threshold in [0, 20] {
        let (engine, mut app) = plain().await;
        let app = &mut app;
        ok(app, &format!("alter database app set ingest_threshold = {threshold}")).await;
        ok(app, DISTRIBUTE).await;
        let mut slots = BTreeSet::new();
        for ticket in 1..=8 {
            let reply = |key: &str| {
                format!(
                    "begin; insert into notes (ticket, author) values ({key}, {ticket} % 8 + 1);
                    insert into votes values (currval('notes_id_seq'));
                    update tickets set replies = replies + 1 where id = {ticket}; commit"
                )
            };
            // The slot takes a block of IDs.
            ok(app, &reply(&ticket.to_string())).await;
            for key in [ticket.to_string(), format!("(select {ticket})")] {
                ok(app, &format!("select * from tickets where id = {ticket} + 1")).await;
                let own = written(&engine, app, &reply(&key)).await;
                assert!(own.len() == 1 && !own.contains(&None), "{key}: {own:?}");
                slots.extend(own);
            }
        }
        assert!(slots.len() > 3, "{slots:?}");
        let both = "with t as (insert into tickets (account_id) values (5) returning id)
            insert into notes (ticket, author) select id, 5 from t";
        ok(app, both).await;
        ok(app, "select * from tickets where id = 1").await;
        assert_eq!(written(&engine, app, both).await.len(), 1);
        copy_chunks(app, "copy notes (ticket, author) from stdin", &["3\t4\n5\t6\n"])
            .await
            .unwrap();
        for ticket in [3, 5, 20] {
            let query = format!("select * from notes where ticket = {ticket}");
            assert_eq!(unrouted(&engine, &query).await, "0", "{query}");
        }
        assert_eq!(unrouted(&engine, "select * from notes where body = 'x'").await, "3");
    }
}

#[tokio::test(start_paused = true)]
async fn many_rows_read_their_parents_together() {
    const ROWS: usize = 600;
    let cluster = LocalCluster::new();
    let mut client = session(&engine(&cluster));
    let tables = format!(
        "create table tickets (id int primary key, account int);
        create table notes (ticket bigint not null references tickets);
        insert into tickets select g, g % 8 from generate_series(1, {ROWS}) g;
        insert into notes select id from tickets"
    );
    ok(&mut client, &tables).await;
    let all = |show: fn(usize) -> String| Vec::from_iter((1..=ROWS).map(show));
    let values = format!("insert into notes values {}", all(|id| format!("({id})")).join(", "));
    let copy = "copy notes from stdin";
    for text in [
        "alter database postgres distribute by account with (shards = 2)",
        "insert into notes select id from tickets",
        &values,
        copy,
    ] {
        let before = cluster.sent().len();
        if text == copy {
            copy_chunks(&mut client, copy, &[all(|id| format!("{id}\n")).concat()]).await.unwrap();
        } else {
            ok(&mut client, text).await;
        }
        let batches = cluster.sent().len() - before;
        assert!(batches < ROWS, "{batches} for {text:.40}");
    }
    assert_eq!(first(&mut client, "select count(*) from notes where ticket = 9").await, "4");
}

#[tokio::test(start_paused = true)]
async fn statements_mean_what_they_mean_without_distribution() {
    let ((_one, mut plain), (_other, mut spread)) = (plain().await, distributed().await);
    let setup = "create table seen (what text);
        create function see() returns trigger language plpgsql as $$ begin
            insert into seen values (concat(tg_op, old, new)); return coalesce(new, old); end $$;
        create trigger a before insert or update or delete on notes for each row execute function see();
        create view bodies as select id, ticket, author from notes";
    for text in [
        setup,
        "insert into notes values (900, 1, 1, 'x'), (901, 2, 2, 'y') returning *, notes",
        "insert into bodies values (902, 3, 3) returning *",
        "insert into notes values (903, 1, 99)",
        "insert into notes values (903, 1, null)",
        "insert into notes values (900, 1, 2)",
        "insert into notes values (900, 1, 2) on conflict (id) do update set ticket = excluded.ticket",
        "merge into notes n using (values (901), (904)) v (id) on n.id = v.id
            when matched then update set ticket = 5 when not matched then insert values (v.id, 1, 6)",
        "update tickets set account_id = 1 where id in (2, 3)",
        "update tickets set account_id = null where id = 4",
        "insert into notes values (905, 1, 4), (906, 1, 2)",
        "delete from tickets where id = 3",
        "select * from notes where ticket in (2, 3, 4, 5, 6) order by id",
        "select id from notes where ticket = 2 order by id",
        "copy (select * from notes order by id limit 3) to stdout",
        "select what from seen order by 1",
        "alter table notes add extra int default 7, drop body",
        "alter table votes add primary key (note)",
        "create table alike (like notes including all)",
        "select attrelid::regclass, attname, attnum from pg_attribute
            where attrelid::regclass::text in ('notes', 'votes', 'alike') order by 1, 3",
        "select indexdef from pg_indexes where schemaname = 'public' order by 1",
        "select relnatts from pg_class where relname = 'notes'",
        "select to_jsonb(n), v from notes n join votes v on note = id where id < 6 order by id",
        "alter table notes drop constraint notes_ticket_fkey",
        "insert into notes values (907, 1, 99) returning *",
        "select count(*), count(distinct ticket) from notes",
    ] {
        let shown = |error: sql::error::SqlError| (error.message, error.detail);
        let expected = run(&mut plain, text).await.map_err(shown);
        assert_eq!(run(&mut spread, text).await.map_err(shown), expected, "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn descendants_belong_to_the_present_tenant_of_their_parent() {
    let (engine, mut app) = distributed().await;
    let app = &mut app;
    // Ticket 2 leaves account 3, ticket 1 joins it, and so does a note of ticket 4.
    let moves = "update tickets set account_id = 4 where id = 2; update notes set author = 4 where ticket = 2;
        update tickets set account_id = 3 where id = 1; update notes set author = 3 where ticket = 1;
        update notes set ticket = 10, author = 3 where id = 4";
    ok(app, moves).await;
    let own = contents(app, "= 3").await;
    assert_eq!(own.len(), 5 + 21 + 21);

    ok(app, "create database acme template app tenant 3").await;
    let acme = &mut session_in(&engine, "acme").await;
    assert_eq!(contents(acme, "> 0").await, own);
    assert_eq!(
        first(acme, "select (select count(*) from notes), count(*) from votes").await,
        "21,21"
    );

    ok(app, "backup database app into '/b'").await;
    let then = mark_time(app).await;
    let changes = "insert into tickets values (50, 3); update notes set ticket = 50 where id = 1;
        insert into notes values (950, 3, 50); insert into votes values (950); delete from tickets where id = 10;
        update notes set body = 'later' where ticket = 5";
    ok(app, changes).await;
    let others = contents(app, "<> 3").await;
    ok(app, &format!("restore tenant 3 {then}")).await;
    assert_eq!(contents(app, "= 3").await, own);
    assert_eq!(ok(app, &format!("restore tenant 3 {then}")).await, ["RESTORE 0"]);

    // The account has a user and a theme too.
    assert_eq!(ok(app, "delete tenant 3").await, [format!("DELETE {}", own.len() + 3)]);
    assert_eq!(contents(app, "> 0").await, others);
    ok(app, "restore tenant 3 from '/b'").await;
    assert_eq!(contents(app, "= 3").await, own);
    assert_eq!(contents(app, "<> 3").await, others);
    assert_eq!(first(app, "select count(*) from votes").await, "160");
}

#[tokio::test(start_paused = true)]
async fn a_dump_names_the_columns_before_it_adds_their_keys() {
    let (engine, mut app) = distributed().await;
    let labels = rows(&mut app, LABELS).await;
    let expected = [
        "accounts,TENANT (id)",
        "notes,THROUGH (ticket)",
        "themes,TENANT (owner)",
        "votes,THROUGH (note)",
    ];
    assert_eq!(labels, expected);

    ok(&mut app, "create database loaded").await;
    let loaded = &mut session_in(&engine, "loaded").await;
    for text in [
        "alter database loaded distribute by account_id with (shards = 4)",
        "create table tickets (id int, account_id int); create table notes (id int, ticket int);
            create table votes (note int)",
        "security label for meridian_distribution on table notes is 'THROUGH (ticket)'",
        "security label for meridian_distribution on table votes is 'THROUGH (note)'",
        "insert into tickets select g, g from generate_series(1, 9) g;
            insert into notes select g, g % 9 + 1 from generate_series(1, 200) g;
            insert into votes select id from notes",
        "alter table tickets add primary key (id)",
        "alter table notes add primary key (id)",
        "alter table votes add foreign key (note) references notes",
        "alter table notes add foreign key (ticket) references tickets",
    ] {
        ok(loaded, text).await;
    }
    let kinds = rows(loaded, KINDS).await;
    assert_eq!(
        [&kinds[0], &kinds[2]],
        ["notes: through, SET DISTRIBUTION", "votes: through, SET DISTRIBUTION"]
    );
    assert_eq!(first(loaded, "select count(*) from votes join notes on id = note").await, "200");
}

#[tokio::test(start_paused = true)]
async fn distributing_again_restores_the_routes_of_skipped_keys() {
    let (engine, mut app) = distributed().await;
    let app = &mut app;
    let of_ticket = |id: u32| format!("select id from notes where ticket = {id} order by 1");
    assert_eq!(unrouted(&engine, &of_ticket(5)).await, "0");
    for (ticket, expected) in [(1, "1 101 201 301"), (2, "2 102 202 302")] {
        let unchecked = format!(
            "set session_replication_role = replica; update tickets set account_id = 8 where id = {ticket};
            reset session_replication_role"
        );
        ok(app, &unchecked).await;
        assert_eq!(unrouted(&engine, &of_ticket(5)).await, "3");
        ok(app, DISTRIBUTE).await;
        assert_eq!(rows(app, &of_ticket(ticket)).await.join(" "), expected);
        assert_eq!(unrouted(&engine, &of_ticket(5)).await, "0");
        assert_eq!(rows(app, &of_ticket(ticket)).await.join(" "), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_conversion_keeps_concurrent_writes() {
    for threshold in [0, 20] {
        let ((_one, mut plain), (engine, mut app)) = (plain().await, plain().await);
        ok(&mut app, &format!("alter database app set ingest_threshold = {threshold}")).await;
        let mut writer = session_in(&engine, "app").await;
        ok(&mut writer, "set default_transaction_isolation = 'read committed'").await;
        let is_done = std::cell::Cell::new(false);
        let converter = async {
            ok(&mut app, DISTRIBUTE).await;
            is_done.set(true);
        };
        let writes = async {
            let mut turn = 0;
            while !is_done.get() {
                turn += 1;
                let [ticket, other] = [turn % 40 + 1, turn * 7 % 40 + 1];
                let text = format!(
                    "insert into notes values (1000 + {turn}, 1, {ticket}); insert into votes values (1000 + {turn});
                    update tickets set account_id = {turn} % 8 + 1 where id = {other};
                    update notes set ticket = {other} where id = {ticket};
                    delete from notes where id = 100 + {other}"
                );
                ok(&mut writer, &text).await;
                ok(&mut plain, &text).await;
                pause(1).await;
            }
        };
        futures::join!(converter, writes);
        assert_eq!(contents(&mut app, "> 0").await, contents(&mut plain, "> 0").await);
        unrouted(&engine, "select id from notes where ticket = 1").await;
        for ticket in 1..=40 {
            let query = format!("select id from notes where ticket = {ticket} order by 1");
            assert_eq!(rows(&mut app, &query).await, rows(&mut plain, &query).await);
        }
    }
}
