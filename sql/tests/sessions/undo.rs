//! RESTORE TABLE from the cluster's history, and statements that copy rows of the past.

use std::sync::Arc;
use std::time::Duration;

use sql::session::{Session, SqlEngine, login, resume_jobs};
use txn_testing::LocalCluster;

use super::jobs::on_mortal_node;
use super::{
    Transcript, engine, first, new_session, ok, outcome, pause, rows, session, state, text,
};

const SHOP: &str = "create type mood as enum ('sad', 'glad');
    create table customers (id int primary key);
    create table orders (id serial primary key, customer int references customers on delete cascade,
        code text unique, amount int check (amount > 0), mood mood);
    create index by_amount on orders (amount);
    insert into customers values (1), (2);
    insert into orders (customer, code, amount, mood) values (1, 'a', 10, 'sad'), (2, 'b', 20, null)";
const ORDERS: [&str; 2] = ["1,1,a,10,sad", "2,2,b,20,"];

async fn connect(engine: &Arc<SqlEngine>, role: &str) -> Session {
    let (login, engine) = login(engine, role, "defaultdb").await.expect("logs in");
    Session::new(engine, role, "defaultdb", &[]).expect("opens").of_role(login)
}

/// Returns the clause for a time between the earlier and the later statements.
async fn mark(session: &mut Session) -> String {
    pause(1_000).await;
    let now = first(session, "select now()").await;
    pause(1_000).await;
    format!("as of system time '{now}'")
}

async fn notices(session: &mut Session, text: &str) -> Vec<String> {
    let mut output = Transcript::default();
    session.simple_query(text, &mut output).await.unwrap_or_else(|error| panic!("{text}: {error}"));
    output.notices.into_iter().map(|notice| notice.message).collect()
}

async fn orders(session: &mut Session, table: &str) -> Vec<String> {
    let list = "id, customer, code, amount, coalesce(mood::text, '')";
    rows(session, &format!("select {list} from {table} order by id")).await
}

#[tokio::test(start_paused = true)]
async fn a_dropped_table_returns_whole_and_names_its_dependents() {
    let root = &mut new_session();
    ok(root, SHOP).await;
    let dependents = "create view big as select * from orders where amount > 10;
        create view bigger as table big; create publication feed for table orders;
        create table items (id int references orders)";
    ok(root, dependents).await;
    ok(root, "drop table orders cascade").await;
    ok(root, "drop type mood").await;
    pause(60_000).await;
    let said = notices(root, "restore table orders").await;
    assert!(said[0].starts_with("restoring the state before the DROP at "), "{said:?}");
    for name in ["view public.big,", "view public.bigger", "publication feed", "items_id_fkey"] {
        assert!(said[1].contains(name), "{name}: {said:?}");
    }
    assert_eq!(said.len(), 2, "{said:?}");
    assert_eq!(orders(root, "orders").await, ORDERS);
    let indexes = "select indexname from pg_indexes where tablename = 'orders' order by 1";
    assert_eq!(rows(root, indexes).await, ["by_amount", "orders_code_key", "orders_pkey"]);
    for (values, code) in [("1, 'a', 1", "23505"), ("1, 'c', 0", "23514"), ("9, 'c', 1", "23503")] {
        let insert = format!("insert into orders (customer, code, amount) values ({values})");
        assert_eq!(state(root, &insert).await, code, "{values}");
    }
    assert_eq!(first(root, "insert into orders default values returning id > 2").await, "t");
    ok(root, "delete from customers where id = 1").await;
    assert_eq!(rows(root, "select id from orders where amount > 0").await, ["2"]);
}

#[tokio::test(start_paused = true)]
async fn a_restored_table_gets_its_foreign_keys_although_its_session_ends() {
    let node = engine(&LocalCluster::new());
    let [mut root, mut client, mut writer] = [(); 3].map(|()| session(&node));
    ok(&mut root, SHOP).await;
    ok(&mut root, "drop table orders").await;
    // The key must wait for this transaction.
    ok(&mut writer, "begin; insert into customers values (3)").await;
    assert_eq!(outcome(&mut client, "restore table orders", 1_000).await, "waits");
    drop(client);
    let keys = "select count(*) from pg_constraint where contype = 'f' and convalidated";
    assert_eq!(orders(&mut root, "orders").await, ORDERS);
    assert_eq!(first(&mut root, keys).await, "0");
    ok(&mut writer, "commit").await;
    pause(10_000).await;
    assert_eq!(first(&mut root, keys).await, "1");
}

#[tokio::test(start_paused = true)]
async fn a_restored_table_gets_its_foreign_keys_although_its_node_stops() {
    let cluster = LocalCluster::new();
    let survivor = engine(&cluster);
    resume_jobs(&survivor);
    let [mut root, mut writer] = [(); 2].map(|()| session(&survivor));
    ok(&mut root, SHOP).await;
    ok(&mut root, "drop table orders").await;
    // The key must wait for this transaction.
    ok(&mut writer, "begin; insert into customers values (3)").await;
    let mortal = on_mortal_node(&cluster, "restore table orders");
    pause(1_000).await;
    mortal.crash();
    let keys = "select count(*) from pg_constraint where contype = 'f' and convalidated";
    assert_eq!(first(&mut root, keys).await, "0");
    ok(&mut writer, "commit").await;
    pause(120_000).await;
    assert_eq!(orders(&mut root, "orders").await, ORDERS);
    assert_eq!(first(&mut root, keys).await, "1");
    assert_eq!(state(&mut root, "insert into orders (customer) values (9)").await, "23503");
}

#[tokio::test(start_paused = true)]
async fn another_node_resumes_the_validation_of_a_restored_key() {
    for (mistake, valid) in [("", ["t", "t"]), ("delete from customers where id = 2", ["f", "t"])] {
        let cluster = LocalCluster::new();
        let survivor = engine(&cluster);
        resume_jobs(&survivor);
        let mut root = session(&survivor);
        ok(&mut root, SHOP).await;
        let more = "alter table orders add payer int references customers;
            insert into orders (customer) select 1 from generate_series(1, 1500)";
        ok(&mut root, more).await;
        ok(&mut root, &format!("drop table orders; {mistake}")).await;
        cluster.set_apply_delay(Duration::from_millis(10));
        let mortal = on_mortal_node(&cluster, "restore table orders");
        let is_validation =
            |job: &String| job.contains("orders_customer_fkey") && job.contains("validating");
        while !rows(&mut root, "show jobs").await.iter().any(is_validation) {
            pause(2).await;
        }
        mortal.crash();
        let keys = "select convalidated from pg_constraint where contype = 'f' order by conname";
        assert_eq!(rows(&mut root, keys).await, ["f"]);
        pause(120_000).await;
        assert_eq!(rows(&mut root, keys).await, valid);
    }
}

#[tokio::test(start_paused = true)]
async fn an_overwritten_table_returns_beside_the_present_one() {
    let root = &mut new_session();
    ok(root, SHOP).await;
    let before = mark(root).await;
    ok(root, "update orders set amount = 1; delete from customers where id = 2").await;
    assert_eq!(state(root, &format!("restore table orders {before}")).await, "42P07");
    assert_eq!(state(root, "restore table orders with new_table_name = old").await, "42P01");
    assert_eq!(state(root, &format!("restore table missing {before}")).await, "42P01");
    let said =
        notices(root, &format!("restore table orders {before} with new_table_name = old")).await;
    assert!(said.iter().any(|it| it.contains("\"orders_customer_fkey\" is NOT VALID")), "{said:?}");
    assert_eq!(orders(root, "old").await, ORDERS);
    assert_eq!(orders(root, "orders").await, ["1,1,a,1,sad"]);
    let keys = |table| {
        format!(
            "select convalidated from pg_constraint where conrelid = '{table}'::regclass and contype = 'f'"
        )
    };
    assert_eq!(rows(root, &keys("old")).await, ["f"]);
    let options = "with new_table_name = bare, skip_missing_foreign_keys";
    ok(root, &format!("restore table orders {before} {options}")).await;
    assert!(rows(root, &keys("bare")).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn drops_and_truncations_are_listed_with_a_time_that_reads_their_rows() {
    let root = &mut new_session();
    ok(root, "create table small (k int primary key); create table large (k int primary key)")
        .await;
    ok(root, "insert into small values (1); insert into large select generate_series(1, 50)").await;
    ok(root, "create view v as select 1; create temp table scratch (); set ingest_threshold = 10")
        .await;
    for mistake in ["truncate small", "truncate large", "alter table small rename to renamed"] {
        ok(root, mistake).await;
    }
    ok(root, "insert into renamed values (7), (8)").await;
    ok(root, "drop table renamed, scratch; drop view v").await;
    let mut found = Vec::new();
    for line in rows(root, "show dropped tables").await {
        let [_, table, operation, _, _, at] = line.split(',').collect::<Vec<_>>()[..] else {
            panic!("{line}");
        };
        let count =
            first(root, &format!("select count(*) from {table} as of system time '{at}'")).await;
        found.push(format!("{operation} {table} {count}"));
    }
    assert_eq!(found, ["DROP renamed 2", "TRUNCATE large 50", "TRUNCATE small 1"]);
    assert_eq!(state(root, "restore table renamed, small").await, "22023");
    ok(root, "restore table large with new_table_name = refilled").await;
    assert_eq!(first(root, "select count(*) from refilled").await, "50");
    pause(5 * 3_600_000).await;
    assert!(rows(root, "show dropped tables").await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn partitions_and_a_dropped_schema_return_with_their_tables() {
    let root = &mut new_session();
    let setup = "create table kinds (id int primary key); insert into kinds values (1);
        create schema s; create table s.p (k int primary key, kind int references kinds) partition by range (k);
        create table s.p1 partition of s.p for values from (0) to (10);
        create table s.q (k int references s.p); insert into s.p values (1, 1); insert into s.q values (1)";
    ok(root, setup).await;
    ok(root, "drop schema s cascade").await;
    let said = notices(root, "restore table s.p, s.q").await;
    assert_eq!(said.len(), 1, "{said:?}");
    assert_eq!(rows(root, "select * from s.p1").await, ["1,1"]);
    for insert in ["insert into s.p values (2, 2)", "insert into s.q values (2)"] {
        assert_eq!(state(root, insert).await, "23503", "{insert}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_an_owner_of_both_times_restores_a_table() {
    const DEFINER: &str = "create function f() returns int security definer return 1;
        alter table t alter k set default f()";
    for (then, since, expected) in [
        ("select 1", "drop table t", None),
        ("select 1", "truncate t", None),
        ("alter table t owner to other; grant all on t to app", "drop table t", Some("42501")),
        ("alter table t owner to other", "alter table t owner to app", Some("42501")),
        ("select 1", "alter table t owner to other", Some("42501")),
        ("select 1", "alter table t owner to other; -- drop table t", Some("42501")),
        ("select 1", "revoke create on schema s from app", Some("42501")),
        ("select 1", "revoke usage on schema s from app", Some("42501")),
        ("select 1", "create schema hidden; alter table t set schema hidden", Some("42501")),
        ("select 1", "drop schema s cascade", Some("42501")),
        (DEFINER, "select 1", None),
        (DEFINER, "revoke all on function f from public", Some("42501")),
        (DEFINER, "drop function f cascade", Some("42501")),
        (
            "create sequence n; alter table t alter k set default nextval('n')",
            "select 1",
            Some("42501"),
        ),
        ("grant select on t to other", "drop table t; -- drop role other", None),
    ] {
        let engine = engine(&LocalCluster::new());
        let root = &mut session(&engine);
        let setup = "create user app; create user other; create schema s; set search_path = s;
            grant all on schema s to app; create table t (k int); alter table t owner to app";
        ok(root, setup).await;
        ok(root, then).await;
        let restore = format!("restore table s.t {} with new_table_name = u", mark(root).await);
        for transaction in since.split("; --") {
            ok(root, transaction).await;
        }
        let app = &mut connect(&engine, "app").await;
        if let Some(expected) = expected {
            assert_eq!(state(app, &restore).await, expected, "{then}; {since}");
        }
        ok(if expected.is_none() { app } else { root }, &restore).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_restore_undoes_no_revocation_and_no_new_policy() {
    const POLICY: &str =
        "alter table t enable row level security; create policy p on t using (k = 1)";
    for (then, since, expected) in [
        ("select 1", "drop table t", "2"),
        ("select 1", "revoke all on t from reader", "42501"),
        ("select 1", "revoke all on t from reader; -- drop table t", "42501"),
        ("revoke all on t from reader", "grant select on t to reader", "42501"),
        ("revoke all on t from reader; grant select (k) on t to reader", "select 1", "2"),
        ("revoke all on t from reader; grant select (k) on t to reader", "revoke select (k) on t from reader", "42501"),
        ("select 1", "drop table t; -- drop role reader; create user reader", "42501"),
        ("select 1", "alter role reader rename to moved; create user reader", "42501"),
        (POLICY, "drop table t", "1"),
        ("select 1", POLICY, "0"),
        (POLICY, "alter policy p on t using (false); -- drop table t", "0"),
        (POLICY, "create policy q on t as restrictive using (false)", "0"),
        (POLICY, "alter table t disable row level security", "1"),
        (
            "create table m (); alter table t enable row level security; create policy p on t using (true);
             create policy q on t as restrictive using (exists (table m))",
            "select 1",
            "0",
        ),
    ] {
        let engine = engine(&LocalCluster::new());
        let root = &mut session(&engine);
        let setup = "create user reader; create table t (k int); insert into t values (1), (2);
            grant select on t to reader";
        ok(root, setup).await;
        ok(root, then).await;
        let before = mark(root).await;
        for transaction in since.split("; --") {
            ok(root, transaction).await;
        }
        ok(root, &format!("restore table t {before} with new_table_name = u")).await;
        let reader = &mut connect(&engine, "reader").await;
        let seen = super::run(reader, "select count(k) from u").await;
        let seen = seen.map_or_else(|error| error.state.as_str().to_owned(), |mut it| it.remove(0));
        assert_eq!(seen, expected, "{then}; {since}");
        assert!(rows(reader, "show dropped tables").await.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn insert_and_create_table_as_read_the_past() {
    let root = &mut new_session();
    ok(root, SHOP).await;
    let before = mark(root).await;
    ok(root, "update orders set amount = 1 where id = 1; delete from orders where id = 2").await;
    assert_eq!(
        ok(root, &format!("create table old as select * from orders {before}")).await,
        ["SELECT 2"]
    );
    assert_eq!(orders(root, "old").await, ORDERS);
    let repair = format!(
        "insert into orders select * from orders {before} on conflict (id) do update set amount = excluded.amount"
    );
    ok(root, &format!("begin; {repair}; rollback")).await;
    assert_eq!(orders(root, "orders").await, ["1,1,a,1,sad"]);
    assert_eq!(ok(root, &repair).await, ["INSERT 0 2"]);
    assert_eq!(orders(root, "orders").await, ORDERS);

    let refill = format!("insert into orders select * from orders {before}");
    assert_eq!(state(root, &refill).await, "23505");
    for level in ["serializable", "read committed"] {
        ok(root, &format!("begin isolation level {level}")).await;
        ok(root, "truncate orders").await;
        ok(root, &refill).await;
        ok(root, "commit").await;
        assert_eq!(orders(root, "orders").await, ORDERS);
    }
    ok(root, "truncate orders; delete from customers").await;
    assert_eq!(state(root, &refill).await, "23503");
    assert_eq!(state(root, &format!("{refill} returning id")).await, "0A000");
    for block in [format!("begin {before}"), "begin read only".to_owned()] {
        ok(root, &block).await;
        assert_eq!(state(root, &refill).await, "25006", "{block}");
        ok(root, "rollback").await;
    }

    // The block has locked the table, and its labels have other places in the new type.
    ok(root, "begin; drop table orders, old; drop type mood").await;
    ok(root, "create type mood as enum ('new', 'glad', 'sad')").await;
    ok(root, "create table orders (id bigint, mood mood, day date, n int, note char(3))").await;
    ok(root, &format!("insert into orders select id, mood, '2020-01-02', null, 'abc' from orders {before} where id = 1")).await;
    ok(root, "commit").await;
    assert_eq!(
        rows(root, "select id, mood, day, n is null, note from orders").await,
        ["1,sad,2020-01-02,t,abc"]
    );
    assert_eq!(
        state(root, &format!("insert into orders (note) select 'abcd' from orders {before}")).await,
        "22001"
    );
    assert_eq!(state(root, &format!("create table lost as table orders {before}")).await, "42704");
}

#[tokio::test(start_paused = true)]
async fn many_past_rows_are_one_statement_in_both_protocols() {
    let root = &mut new_session();
    let setup = "create table t (k int primary key); insert into t select generate_series(1, 2500);
        create table u (k int primary key); create table fired (n bigint);
        create function note() returns trigger language plpgsql as
            'begin insert into fired select count(*) from added; return null; end';
        create trigger note after insert on u referencing new table as added execute function note()";
    ok(root, setup).await;
    let before = mark(root).await;
    ok(root, "drop table t; set ingest_threshold = 100").await;
    assert_eq!(ok(root, &format!("create table t as table t {before}")).await, ["SELECT 2500"]);
    assert_eq!(first(root, "select count(distinct k) from t").await, "2500");
    ok(root, "drop table t").await;
    root.parse("s", &format!("insert into u select k from t {before} where k > $1"), &[])
        .await
        .expect("parses");
    for (bound, tag) in [("100", "INSERT 0 2400"), ("9999", "INSERT 0 0")] {
        let mut output = Transcript::default();
        root.bind("", "s", &[text(bound)]).await.expect("binds");
        root.execute("", 0, true, &mut output).await.expect("runs");
        assert_eq!(output.lines, [tag]);
    }
    assert_eq!(rows(root, "select n from fired order by n").await, ["0", "2400"]);
}

#[tokio::test(start_paused = true)]
async fn copies_of_past_rows_obey_the_privileges_and_policies_of_both_times() {
    for (then, since, expected) in [
        ("grant select on t to app", "select 1", "2"),
        ("grant select on t to app", "revoke select on t from app", "42501"),
        ("select 1", "grant select on t to app", "42501"),
        ("grant select on t to app", "drop table t", "42501"),
        (
            "grant select on t to app",
            "alter table t enable row level security; create policy p on t using (k = 1)",
            "1",
        ),
    ] {
        let engine = engine(&LocalCluster::new());
        let root = &mut session(&engine);
        let setup = "create user app; create table t (k int); insert into t values (1), (2);
            create table own (k int); grant insert on own to app; grant create on schema public to app";
        ok(root, setup).await;
        ok(root, then).await;
        let before = mark(root).await;
        ok(root, since).await;
        let app = &mut connect(&engine, "app").await;
        for start in ["insert into own", "create table made as"] {
            let seen = super::run(app, &format!("{start} select k from t {before}")).await;
            let seen = seen.map_or_else(|error| error.state.as_str().to_owned(), |it| it.concat());
            assert_eq!(seen.rsplit(' ').next(), Some(expected), "{start}: {then}; {since}");
        }
        assert_eq!(
            state(app, &format!("insert into t select 1 {before}")).await,
            if since == "drop table t" { "42P01" } else { "42501" }
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_plain_role_restores_only_what_it_could_create_now() {
    const OWN: &str = "set role app; create function f(int) returns bool language plpgsql immutable
            as 'begin return true; end';
        alter table t add check (f(k)); reset role";
    const DROP: &str = "drop table t; drop function f";
    const HIDE: &str = "revoke usage on schema admin from app";
    const TRIGGER: &str = "create function admin.peek() returns trigger language plpgsql
            security definer as 'begin return new; end';
        create trigger peek before insert on t for each row execute function admin.peek()";
    let own = |more: &str| format!("{OWN}; {more}");
    let mut cases = vec![
        (own("select 1"), DROP.to_owned(), true),
        (own("alter function f leakproof"), format!("alter function f not leakproof; {DROP}"), false),
        (own("alter function f set session_replication_role = replica"), DROP.into(), false),
        (own("select 1"), format!("revoke usage on language plpgsql from public; {DROP}"), false),
        ("alter table t configure zone using gc.ttlseconds = 9000".into(), "drop table t".into(), false),
        (
            "alter table t add primary key (k), add up int references t; alter table t disable trigger all".into(),
            "drop table t".into(),
            false,
        ),
    ];
    for then in [
        TRIGGER,
        "create function admin.f() returns int return 1; alter table t alter k set default admin.f()",
        "create type admin.e as enum (); alter table t add e admin.e[]",
        "create collation admin.c from \"C\"; alter table t add c text collate admin.c",
        "create sequence admin.n; grant all on admin.n to app; alter table t alter k set default nextval('admin.n')",
    ] {
        cases.push((then.into(), "drop table t".into(), true));
        cases.push((then.into(), format!("{HIDE}; drop table t"), false));
    }
    for (then, since, is_allowed) in cases {
        let engine = engine(&LocalCluster::new());
        let root = &mut session(&engine);
        let setup = "create user app; create schema admin; grant usage on schema admin to app;
            grant create on schema public to app; create table t (k int); alter table t owner to app";
        ok(root, setup).await;
        ok(root, &then).await;
        let restore = format!("restore table t {}", mark(root).await);
        ok(root, &since).await;
        let app = &mut connect(&engine, "app").await;
        if !is_allowed {
            assert_eq!(state(app, &restore).await, "42501", "{then}; {since}");
        }
        ok(if is_allowed { app } else { root }, &restore).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_restore_obeys_what_is_revoked_while_its_job_runs() {
    for (revocation, status) in [
        ("revoke select on t from reader", "succeeded"),
        ("revoke create on schema public from app", "failed"),
        ("revoke usage on type mood from app", "failed"),
        ("revoke execute on function f from app", "failed"),
        ("alter table t owner to reader", "failed"),
    ] {
        let node = engine(&LocalCluster::new());
        let mut root = session(&node);
        let setup =
            "create role app login; create role reader; grant create on schema public to app;
            create type mood as enum ('sad'); create function f() returns int return 1;
            revoke all on type mood from public; grant usage on type mood to app;
            revoke all on function f from public; grant execute on function f to app;
            set role app; create table t (m mood, n int default f()); grant select on t to reader;
            reset role";
        ok(&mut root, setup).await;
        let (past, mut app) = (mark(&mut root).await, connect(&node, "app").await);
        let restore = format!("restore table t {past} with new_table_name = u, detached");
        let job = first(&mut app, &restore).await;
        ok(&mut root, &format!("pause job {job}")).await;
        ok(&mut root, revocation).await;
        ok(&mut root, &format!("resume job {job}")).await;
        resume_jobs(&node);
        pause(60_000).await;
        let jobs = ok(&mut root, "show jobs").await.concat();
        assert!(jobs.contains(status), "{revocation}: {jobs}");
        let readable = "select coalesce(has_table_privilege('reader', to_regclass('u'), 'select')::text, 'none')";
        let expected = if status == "failed" { "none" } else { "false" };
        assert_eq!(first(&mut root, readable).await, expected, "{revocation}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_table_is_not_restored_over_other_definitions_of_its_functions() {
    let function = |name: &str, result: &str| {
        format!(
            "create or replace function {name}(text) returns text immutable language plpgsql
            as 'begin return {result}; end'"
        )
    };
    let (lower, upper) = (function("fold", "lower($1)"), function("fold", "upper($1)"));
    let mapping = "alter text search configuration site alter mapping for asciiword with";
    let (simple, stem) = (format!("{mapping} simple"), format!("{mapping} english_stem"));
    for (table, change, back) in [
        ("tag (name text); create unique index on tag (fold(name))", &upper, &lower),
        ("tag (name text); create unique index on tag (around(name))", &upper, &lower),
        (
            "tag (name text); create unique index on tag (name) where fold(name) = 'db'",
            &upper,
            &lower,
        ),
        (
            "tag (name text, key text unique generated always as (fold(name)) stored)",
            &upper,
            &lower,
        ),
        (
            "tag (name text) partition by list (fold(name));
            create table db partition of tag (unique (name)) for values in ('db')",
            &upper,
            &lower,
        ),
        (
            "tag (name text unique); create index on tag using gin (to_tsvector('site', name))",
            &stem,
            &simple,
        ),
    ] {
        let root = &mut new_session();
        ok(root, &format!("{lower}; {}", function("around", "fold($1)"))).await;
        ok(root, "create text search configuration site (copy = simple)").await;
        ok(root, &format!("create table {table}; insert into tag values ('Db')")).await;
        ok(root, "drop table tag").await;
        ok(root, change).await;
        let error = super::run(root, "restore table tag").await.expect_err(table);
        assert!(error.message.contains("was computed with another definition"), "{table}: {error}");
        ok(root, back).await;
        ok(root, "restore table tag").await;
        assert_eq!(state(root, "insert into tag values ('Db')").await, "23505", "{table}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_restored_child_comes_with_the_statement_that_returns_it_to_its_parent() {
    for schema in [
        "create table event (day int) partition by list (day);
        create table child partition of event for values in (1)",
        "create table event (day int); create table child () inherits (event)",
    ] {
        let root = &mut new_session();
        ok(root, &format!("{schema}; insert into child values (1)")).await;
        ok(root, "drop table child").await;
        ok(root, "alter table event rename to \"Event\"").await;
        let all = notices(root, "restore table child").await;
        assert_eq!(all.len(), 2, "{all:?}");
        ok(root, all[1].split_once("run: ").expect("has a statement").1).await;
        assert_eq!(first(root, "select count(*) from \"Event\"").await, "1");
    }
}
