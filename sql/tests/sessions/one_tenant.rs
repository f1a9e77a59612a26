//! DELETE TENANT, RESTORE TENANT and the copy of one tenant.

use std::sync::Arc;

use sql::object_store::MemoryStore;
use sql::session::{Session, SqlEngine, login};

use super::backups::{mark_time, new_cluster};
use super::{first, ok, rows, run, session_in, state};

/// The tables of the tenants refer to each other in a cycle, and `log` has no key.
const SCHEMA: &str = "create type mood as enum ('sad', 'glad');
    create table plans (id int primary key);
    create table users (id bigint primary key, email text unique, boss int references users);
    create table accounts (id int primary key, plan int references plans, top int);
    create table tickets (id int generated always as identity primary key,
        account_id int references accounts on delete cascade, author text references users (email),
        code text unique, mood mood, tags int[], body text, size int generated always as (length(body)) stored);
    alter table accounts add foreign key (top) references tickets on delete restrict;
    create table log (account_id bigint, at int) partition by range (at);
    create table log_1 partition of log default;
    create table stars (ticket int references tickets on delete cascade deferrable initially deferred);
    insert into plans values (1), (2);
    insert into users select g, 'u' || g, nullif(g - 3, 0) from generate_series(3, 12, 3) g;
    insert into users values (1, 'u1', null);
    insert into accounts select g, 1 from generate_series(1, 9) g;
    insert into tickets (account_id, author, code, mood, tags, body)
        select g % 9 + 1, case when g % 9 = 7 then 'u9' else 'u1' end, 'c' || g, 'sad', array[g], 'b'
        from generate_series(1, 36) g;
    update tickets set body = (select string_agg(md5(g::text), '') from generate_series(1, 3000) g)
        where id = 7;
    update accounts set top = 7 where id = 8;
    insert into log select g % 9 + 1, 1 from generate_series(1, 18) g;
    alter table plans set distribution reference;
    alter table users set distribution shared;
    alter table stars set distribution shared";
const DISTRIBUTE: &str =
    "alter database app distribute by account_id references accounts with (shards = 2)";
/// Fails every write that fires a trigger.
const TRIGGERS: &str = "create function refuse() returns trigger language plpgsql
        as $$ begin if current_setting('my.armed', true) = 'on' then raise 'fired'; end if;
        return coalesce(new, old); end $$;
    create trigger a before insert or update or delete on tickets for each row execute function refuse();
    create trigger b after insert or update or delete on tickets execute function refuse();
    alter table tickets enable always trigger a";

async fn app() -> (Arc<SqlEngine>, Session) {
    let (engine, mut root) = new_cluster(&MemoryStore::default());
    ok(&mut root, "create database app").await;
    let mut app = session_in(&engine, "app").await;
    for text in [SCHEMA, TRIGGERS, DISTRIBUTE] {
        ok(&mut app, text).await;
    }
    (engine, app)
}

/// Returns the rows of the tenants that meet a condition, such as `= 8`.
async fn rows_of(session: &mut Session, condition: &str) -> Vec<String> {
    let mut all = Vec::new();
    for query in [
        "select * from accounts where id",
        "select id, account_id, author, code, mood, tags, md5(body), size from tickets where account_id",
        "select * from log where account_id",
    ] {
        all.extend(rows(session, &format!("{query} {condition} order by 1")).await);
    }
    all
}

#[tokio::test(start_paused = true)]
async fn a_deletion_removes_one_tenant_and_no_other_row() {
    for level in ["serializable", "read committed"] {
        let (_engine, mut app) = app().await;
        let app = &mut app;
        ok(app, &format!("set default_transaction_isolation = '{level}'")).await;
        ok(app, "insert into stars values (16); set my.armed = on").await;
        let before = rows_of(app, "> 0").await;
        let others = rows_of(app, "not in (8, 2)").await;
        assert_eq!(state(app, "delete tenant 8").await, "23503");
        ok(app, "begin; delete from stars; delete tenant 8; rollback").await;
        ok(app, "delete from stars").await;
        assert_eq!(rows_of(app, "> 0").await, before);
        assert_eq!(ok(app, "delete tenant 8").await, ["DELETE 7"]);
        assert_eq!(ok(app, "delete tenant '2'").await, ["DELETE 7"]);
        assert_eq!(ok(app, "delete tenant 5000000000").await, ["DELETE 0"]);
        assert_eq!(rows_of(app, "> 0").await, others);
        assert_eq!(state(app, "delete tenant 'x'").await, "22P02");
        assert_eq!(state(app, "begin read only; delete tenant 3").await, "25006");
        ok(app, "rollback").await;
        ok(app, "alter database app distribute none").await;
        assert_eq!(state(app, "delete tenant 3").await, "55000");
    }
}

#[tokio::test(start_paused = true)]
async fn a_restore_writes_the_difference_of_one_tenant() {
    for (source, level) in
        [("", "serializable"), ("", "read committed"), ("from '/b'", "serializable")]
    {
        let (_engine, mut app) = app().await;
        let app = &mut app;
        ok(app, &format!("set default_transaction_isolation = '{level}'")).await;
        ok(app, "backup database app into latest in '/b'").await;
        let restore = format!("restore tenant 8 {source} {}", mark_time(app).await);
        let expected = rows_of(app, "= 8").await;
        let changes = "update tickets set code = case id when 16 then 'c25' else 'c16' end where id in (16, 25);
            update accounts set top = 16 where id = 8; delete from tickets where id = 7;
            insert into tickets (account_id) values (8), (1); update tickets set mood = 'glad' where id = 1;
            insert into log values (8, 1); insert into stars values (16), (34)";
        ok(app, changes).await;
        ok(app, "backup database app into latest in '/b'").await;
        ok(app, "alter type mood add value 'calm' before 'sad'").await;
        ok(app, "alter table tickets add later int default 1; update tickets set later = 2").await;
        ok(app, "create table newer (account_id int); insert into newer values (8)").await;
        ok(app, "set my.armed = on").await;
        let others = rows_of(app, "<> 8").await;
        // One account, four tickets, and the three and two rows of the log.
        assert_eq!(ok(app, &restore).await, ["RESTORE 10"]);
        assert_eq!(ok(app, &restore).await, ["RESTORE 0"]);
        assert_eq!(
            (rows_of(app, "= 8").await, rows_of(app, "<> 8").await),
            (expected.clone(), others)
        );
        let later = "select id, later from tickets where account_id = 8 order by id";
        assert_eq!(rows(app, later).await, ["7,1", "16,2", "25,2", "34,2"]);
        assert_eq!(
            first(app, "select count(*), (select count(*) from newer) from stars").await,
            "2,1"
        );

        ok(app, "delete from stars; delete tenant 8").await;
        ok(app, "update users set email = 'other' where id = 9").await;
        assert_eq!(state(app, &restore).await, "23503");
        ok(app, "update users set email = 'u9' where id = 9").await;
        assert_eq!(ok(app, &restore).await, ["RESTORE 7"]);
        assert_eq!(rows_of(app, "= 8").await, expected);

        ok(app, "set my.armed = off; update tickets set account_id = 1 where id = 25").await;
        assert_eq!(state(app, &restore).await, "23505");
        ok(app, "alter table tickets alter tags type text").await;
        assert_eq!(state(app, &restore).await, "42804");
    }
}

#[tokio::test(start_paused = true)]
async fn a_restore_follows_renames_and_reads_rows_from_before_the_conversion() {
    let (_engine, mut app) = app().await;
    let app = &mut app;
    ok(app, "alter database app distribute none").await;
    let expected = rows_of(app, "> 0").await;
    let restore = format!("restore tenant 8 {}", mark_time(app).await);
    ok(app, DISTRIBUTE).await;
    ok(app, "delete tenant 8").await;
    ok(app, "alter table tickets rename code to c; alter table tickets rename to t").await;
    assert_eq!(ok(app, &restore).await, ["RESTORE 7"]);
    ok(app, "alter table t rename to tickets; alter table tickets rename c to code").await;
    assert_eq!(rows_of(app, "> 0").await, expected);
    assert_eq!(state(app, "restore tenant 8").await, "42601");
}

#[tokio::test(start_paused = true)]
async fn a_copy_has_one_tenant_and_the_rows_that_it_refers_to() {
    let (engine, mut app) = app().await;
    let app = &mut app;
    ok(app, "create materialized view codes as select code from tickets; select lo_create(0)")
        .await;
    ok(app, "analyze").await;
    ok(app, "create database acme template app tenant 8").await;
    let acme = &mut session_in(&engine, "acme").await;
    assert_eq!(rows_of(acme, "> 0").await, rows_of(app, "= 8").await);
    assert_eq!(rows(acme, "select id from users order by id").await, ["3", "6", "9"]);
    assert_eq!(rows(acme, "select id from users where email = 'u6'").await, ["6"]);
    assert_eq!(rows(acme, "select id from tickets where code in ('c1', 'c16')").await, ["16"]);
    assert_eq!(first(acme, "select count(*) from plans").await, "2");
    assert_eq!(state(acme, "table codes").await, "55000");
    let leaks = "select count(*), (select count(*) from pg_largeobject_metadata)
        from pg_stats where tablename = 'tickets' and histogram_bounds::text like '%c11%'";
    assert_eq!((first(app, leaks).await, first(acme, leaks).await), ("1,1".into(), "0,0".into()));
    assert_eq!(
        first(acme, "insert into tickets (account_id) values (8) returning id > 36").await,
        "t"
    );

    ok(app, "update accounts set top = 1 where id = 8").await;
    let error = run(app, "create database other template app tenant 8").await.unwrap_err();
    assert!(error.message.contains("\"accounts_top_fkey\""), "{error}");
    assert_eq!(first(app, "select count(*) from pg_database where datname = 'other'").await, "0");
    assert_eq!(state(app, "create database other tenant 8").await, "42601");
    assert_eq!(state(app, "create database other template postgres tenant 8").await, "55000");
}

#[tokio::test(start_paused = true)]
async fn only_the_owner_of_the_database_and_its_tables_acts_on_a_tenant() {
    let (engine, mut root) = app().await;
    let root = &mut root;
    ok(root, "create role ann login createdb; grant all on all tables in schema public to ann")
        .await;
    ok(root, "alter database app is_template true").await;
    let (role, of_app) = login(&engine, "ann", "app").await.expect("logs in");
    let ann = &mut Session::new(of_app, "ann", "app", &[]).expect("opens").of_role(role);
    let early = format!("restore tenant 8 {}", mark_time(root).await);
    for text in ["delete tenant 8", &early, "create database acme template app tenant 8"] {
        assert_eq!(state(ann, text).await, "42501", "{text}");
    }
    ok(root, "alter database app owner to ann").await;
    assert_eq!(state(ann, "delete tenant 8").await, "42501");
    for table in ["accounts", "tickets", "log", "log_1"] {
        ok(root, &format!("alter table {table} owner to ann")).await;
    }
    ok(root, "alter table tickets enable row level security, force row level security").await;
    let restore = format!("restore tenant 8 {}", mark_time(root).await);
    assert_eq!(ok(ann, "delete tenant 8").await, ["DELETE 7"]);
    for text in [&early, "restore tenant 8 from '/b'"] {
        assert_eq!(state(ann, text).await, "42501", "{text}");
    }
    assert_eq!(ok(ann, &restore).await, ["RESTORE 7"]);
}
