//! Prepared statements run as compiled programs, and repeat their checks when anything has changed.

mod lone_queries;
mod requests;
mod subqueries;

use std::sync::Arc;
use std::time::Duration;

use allocator::counting::allocated;
use sql::error::SqlResult;
use sql::session::{ResultSink, Session, SqlEngine, Value};
use sql::types::Datum;
use txn_testing::LocalCluster;

use super::{Transcript, code_of, db, engine_over, ok, rows, session, text};

const TABLES: &str = "create table kinds (g int primary key, label text);
    create table t (id int primary key, k int, g int, s varchar(20));
    insert into kinds select g, 'kind ' || g from generate_series(0, 2) g;
    insert into t select i, nullif(i * 7 % 600, 14), i % 4, 's' || i % 50 from generate_series(1, 600) i;
    create index on t (k); analyze";

/// Returns a node that reads directly from its own leaseholder, as a real one does.
async fn node() -> (Arc<LocalCluster>, Arc<SqlEngine>) {
    let cluster = LocalCluster::new();
    let engine = engine_over(db(&cluster).beside(cluster.server().local_server()), &cluster.env);
    ok(&mut session(&engine), TABLES).await;
    (cluster, engine)
}

async fn send(
    client: &mut Session,
    name: &str,
    value: &Value,
    sink: &mut dyn ResultSink,
) -> SqlResult<()> {
    send_all(client, name, std::slice::from_ref(value), sink).await
}

async fn send_all(
    client: &mut Session,
    name: &str,
    values: &[Value],
    sink: &mut dyn ResultSink,
) -> SqlResult<()> {
    // These are the calls of a connection.
    match client.bind_at_once(name, values, true) {
        Some(bound) => bound?,
        None => client.bind("", name, values).await?,
    }
    client.execute("", 0, true, sink).await?;
    if client.needs_sync() {
        client.sync().await?;
    }
    client.set_idle();
    Ok(())
}

/// Returns the output of a prepared statement, or its SQLSTATE.
async fn execute(client: &mut Session, name: &str, value: i32) -> Vec<String> {
    let mut output = Transcript::default();
    match send(client, name, &text(&value.to_string()), &mut output).await {
        Ok(()) => output.lines,
        Err(error) => vec![code_of(error.state).to_owned()],
    }
}

/// Drops all rows.
struct Discard;

impl ResultSink for Discard {
    fn row(&mut self, _: &[Datum]) -> SqlResult<()> {
        Ok(())
    }
    fn can_discard(&self) -> bool {
        true
    }
}

/// Returns the allocations of Bind, Execute and Sync, once the caches are warm.
async fn allocations(client: &mut Session, statement: &str) -> u64 {
    assert!(client.parse("", statement, &[]).await.is_ok(), "{statement}");
    let mut least = u64::MAX;
    for key in 20..26 {
        // The node takes schema leases and resolves intents in the background.
        tokio::time::sleep(Duration::from_millis(10)).await;
        let (value, before) = (text(&key.to_string()), allocated().count);
        assert!(send(client, "", &value, &mut Discard).await.is_ok(), "{statement}");
        least = least.min(allocated().count - before);
    }
    least
}

#[tokio::test(start_paused = true)]
async fn an_execution_allocates_little_and_sends_no_request() {
    let (cluster, engine) = node().await;
    let client = &mut session(&engine);
    ok(client, "create role r; grant all on t, kinds to r").await;
    let mut excess = Vec::new();
    for setting in
        ["reset role", "set role r", "set default_transaction_isolation = 'read committed'"]
    {
        ok(client, setting).await;
        for (statement, most) in [
            ("select $1::int", 11),
            ("select k from t where id = $1", 28),
            ("select id, k from t where id between $1 and $1 + 99", 96),
            ("select sum(k) from t where id between $1 and $1 + 99", 102),
            ("select id, g from t where k > $1 order by k limit 20", 215),
            (
                "select id, row_number() over (order by id) from t where id between $1 and $1 + 19",
                80,
            ),
            (
                "select id from t where id > $1 union all select g from kinds order by 1 limit 10",
                122,
            ),
            (
                "select b.g, label from t a join t b on b.id = a.k join kinds on kinds.g = b.g where a.id = $1",
                78,
            ),
        ] {
            let count = allocations(client, statement).await;
            excess.extend((count > most).then(|| format!("{setting}: {statement}: {count}")));
            let sent = cluster.sent().len();
            send(client, "", &text("30"), &mut Discard).await.unwrap();
            assert_eq!(cluster.sent().len(), sent, "{statement}");
        }
    }
    let function = "reset role; create function deposit(key int) returns int language plpgsql as $$
        declare found int; begin update t set g = g + 1 where id = key;
        select g into found from t where id = key; insert into kinds values (-key, 'new');
        return found; end $$";
    ok(client, function).await;
    for level in ["serializable", "read committed"] {
        ok(client, &format!("begin isolation level {level}")).await;
        for (statement, most) in [
            ("select k from t where id = $1", 30),
            ("select k from t where id = $1 for update", 48),
            ("update t set g = g + 1 where id = $1", 54),
            ("update t set k = k + 1 where id = $1 returning s", 48),
            ("insert into kinds values ($1, 'new')", 60),
            ("delete from kinds where g = $1", 34),
            ("select deposit($1)", 165),
        ] {
            let count = allocations(client, statement).await;
            excess.extend((count > most).then(|| format!("{level}: {statement}: {count}")));
        }
        ok(client, "rollback").await;
    }
    assert!(excess.is_empty(), "{excess:#?}");
}

#[tokio::test(start_paused = true)]
async fn the_statements_of_a_function_do_not_refresh_earlier_locks() {
    let (cluster, engine) = node().await;
    let client = &mut session(&engine);
    let function = "create function bump(last int) returns void language plpgsql as $$ begin
        for n in 1..last loop update t set g = g + 10 where id = n; end loop; end $$;
        set default_transaction_isolation = 'read committed'";
    ok(client, function).await;
    client.parse("bump", "select bump($1)", &[]).await.unwrap();
    let mut requests = Vec::new();
    for last in [1, 1, 1, 9] {
        tokio::time::sleep(Duration::from_millis(10)).await;
        let sent = cluster.sent().len();
        execute(client, "bump", last).await;
        requests.push(cluster.sent().len() - sent);
    }
    assert_eq!(requests[2..], [0, 0], "a local commit is no request");
    assert_eq!(rows(client, "select sum(g / 10) from t").await, ["12"]);
}

#[tokio::test(start_paused = true)]
async fn programs_give_the_rows_of_batches_in_the_same_order() {
    let (_cluster, engine) = node().await;
    let (compiled, batches) = (&mut session(&engine), &mut session(&engine));
    ok(batches, "create index on t (g, k desc); create index on kinds (label)").await;
    ok(batches, "set debug_plan_without = direct_operators").await;
    let queries = [
        "select s, id, s from t where id = $1",
        "select id from t where id >= $1",
        "select id, s from t where id < $1 and g = 1 order by id desc limit 9 offset 3",
        "select id, s from t where k > $1 order by k limit 20",
        "select k from t where k < $1 order by k desc limit 300",
        "select id from t where k in ($1, 7, 21, 28, 35, 42) or k is null",
        "select s from t where id in ($1, 3, 900) order by id desc",
        "select s, g from t where id between $1 and $1 + 70 order by g desc, nullif(s, 's7')",
        "select distinct on (g) g, id from t where id between $1 and $1 + 70",
        "select s, count(distinct g), avg(k), string_agg(g::text, '') filter (where g > 0)
            from t where id between $1 and $1 + 120 group by s",
        "select count(*), max(k) from t where id between $1 and 2",
        "select id, label from t left join kinds using (g) where id between $1 and $1 + 9",
        "select a.id, b.id from t a join t b on b.k = a.id and b.g <> a.g where a.id in ($1, 7, 8)",
        "select id from t a where id > $1 and not exists (select from t where k = a.id + 590) limit 30",
        "select a.id, b.k from t a, lateral (select k from t where k > a.k order by k limit 2) b
            where a.id = $1",
        "select 10 / (id - 5) from t where id between $1 and $1 + 3",
        "select id from t where id > 590 limit $1",
        "select id from t where k > $1 order by k, s desc limit 5 offset 1",
        "select id from t where g >= $1 order by g, s desc, id limit 3",
        "select k from t where k > $1 and k > 3 and k <= 20",
        "select k from t where k > $1 + 0.5 and k < 5000000000 limit 5",
        "select k from t where k > nullif($1, 2) and k < 14",
        "select id, k from t where g = $1 and k < 40 order by k desc",
        "select id, k from t where g = $1 and k >= 570 order by k desc",
        "select id, k from t where g = $1 + 5000000000 and k >= 570",
        "select id, k from t where g = $1 order by k desc limit 5",
        "select label from kinds where label > 'kind ' || $1::int order by label limit 2",
        "select * from (select id, row_number() over (order by id) n from t) r where n <= 20 + $1",
        "select id, rank() over w, dense_rank() over w, lag(s, 2, 'none') over w, sum(k) over w
            from t where id between $1 and $1 + 40 window w as (partition by g order by k / 100)",
        "select g, k, count(*) over (partition by g) from t where g >= $1 order by g limit 3",
        "select k, count(*) over (partition by k) from t where k >= $1 order by k limit 40",
        "select string_agg(s, '') filter (where g > 1) over w, avg(10 / g) filter (where g > 0) over w,
            nth_value(k, 2) over w from t where id between $1 and $1 + 20
            window w as (order by id rows between $1 preceding and 1 following exclude current row)",
        "select max(id) over (order by k range between 9 preceding and $1 following),
            ntile($1) over (order by k) from t where id between $1 and $1 + 20",
        "select sum(id) over (order by g groups 1 preceding exclude ties), count(*) over ()
            from t where id between $1 and $1 + 9",
        "select id, s from t where id < $1 union all select g, label from kinds
            order by id desc limit 10 offset 2",
        "select id, s from t where id > $1 union all select g, label from kinds order by id limit 200",
    ];
    for (name, query) in queries.iter().enumerate() {
        for client in [&mut *compiled, &mut *batches] {
            client.parse(&name.to_string(), query, &[]).await.unwrap();
        }
        for value in [0, 2, 13, 590, 599, 700, -1] {
            let ours = execute(compiled, &name.to_string(), value).await;
            assert_eq!(ours, execute(batches, &name.to_string(), value).await, "{query}: {value}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_program_that_meets_many_rows_counts_them_once_and_is_tried_again() {
    let (_cluster, engine) = node().await;
    let client = &mut session(&engine);
    let query = "select count(*) from t where id >= $1 + 570";
    let short = allocations(client, query).await;
    client.parse("q", query, &[]).await.unwrap();
    let read = "select idx_tup_fetch from pg_stat_user_tables where relname = 't'";
    let before: u64 = rows(client, read).await[0].parse().unwrap();
    for _ in 0..3 {
        assert_eq!(execute(client, "q", -270).await[0], "301");
    }
    assert_eq!(rows(client, read).await, [(before + 3 * 301).to_string()]);
    let again = allocations(client, query).await;
    ok(client, "set debug_plan_without = direct_operators").await;
    let general = allocations(client, query).await;
    assert!(again <= short && short < general, "{short}, then {again}; operators: {general}");
}

#[tokio::test(start_paused = true)]
async fn every_change_reaches_a_statement_whose_checks_have_passed() {
    let (_cluster, engine) = node().await;
    let (client, other) = (&mut session(&engine), &mut session(&engine));
    let roles = "create role member; create role team; create role stranger; grant team to member;
        create schema s; grant usage on schema s to team, stranger;
        create table s.u as select 1 id; alter table s.u owner to team;
        create view s.v as select id from s.u; grant select on s.v, s.u to team;
        create policy nothing on s.u using (false); alter table s.u enable row level security;
        alter view s.v owner to team";
    ok(other, roles).await;
    ok(client, "set role member").await;
    client.parse("q", "select count(*) from s.v where id = $1", &[]).await.unwrap();
    for (is_own, change, expected, undo) in [
        (false, "revoke select on s.v from team", "42501", "grant select on s.v to team"),
        (true, "revoke select on s.v from team", "42501", "grant select on s.v to team"),
        (true, "revoke select on s.u from team", "42501", "grant select on s.u to team"),
        (false, "revoke team from member", "42501", "grant team to member"),
        (false, "alter role member noinherit", "42501", "alter role member inherit"),
        (false, "revoke usage on schema s from team", "42501", "grant usage on schema s to team"),
        (true, "set role stranger", "42501", "set role member"),
        (
            false,
            "alter table s.u force row level security",
            "0",
            "alter table s.u no force row level security",
        ),
    ] {
        let is_definition = change.starts_with("alter table");
        for in_block in [false, true].into_iter().filter(|it| !it || !is_definition) {
            if in_block {
                ok(client, "begin").await;
            }
            for _ in 0..4 {
                assert_eq!(execute(client, "q", 1).await[0], "1", "before {change}");
            }
            ok(if is_own { &mut *client } else { &mut *other }, change).await;
            assert_eq!(execute(client, "q", 1).await[0], expected, "{change}, {in_block}");
            ok(client, "rollback").await;
            ok(if is_own { &mut *client } else { &mut *other }, undo).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_reference_to_a_primary_key_costs_less_than_its_query() {
    let (_cluster, engine) = node().await;
    let client = &mut session(&engine);
    let schema = "create table child (t bigint references t);
        create table exact (id numeric primary key); insert into exact select id from t;
        create table converted (t bigint references exact)";
    ok(client, schema).await;
    assert_eq!(super::state(client, "insert into child values (1), (601)").await, "23503");
    assert_eq!(super::state(client, "insert into child values (4294967297)").await, "23503");
    ok(client, "begin isolation level read committed").await;
    // A reference that needs a cast is checked by a query.
    let queried = allocations(client, "insert into converted values ($1)").await;
    let checked = allocations(client, "insert into child values ($1)").await;
    assert!(checked + 15 < queried, "{checked} against {queried}");
    let lock = "select 1 from t where id = 20 for update nowait";
    assert_eq!(super::state(&mut session(&engine), lock).await, "55P03");
}

#[tokio::test(start_paused = true)]
async fn the_inserts_of_a_trigger_or_loop_share_their_requests() {
    let cluster = LocalCluster::new();
    let client = &mut session(&engine_over(db(&cluster), &cluster.env));
    let schema = "create table t (id int primary key); create table log (id int primary key);
        insert into t select generate_series(1, 100);
        create function note() returns trigger language plpgsql as $$ begin
            if tg_op = 'DELETE' then insert into log values (old.id * 2); end if;
            return null; end $$;
        create trigger note after delete on t for each row execute function note()";
    ok(client, schema).await;
    ok(client, "delete from t where id = 100").await;
    let looping = "do $$ begin for n in 1..100 loop insert into log values (-n); end loop; end $$";
    let deferred = "create table u (id int primary key);
        insert into u select generate_series(101, 200);
        create constraint trigger note after delete on u initially deferred
            for each row execute function note()";
    ok(client, deferred).await;
    ok(client, "delete from u where id = 200").await;
    for statement in ["delete from t", "delete from u", looping] {
        let sent = cluster.sent().len();
        ok(client, statement).await;
        let requests = cluster.sent().len() - sent;
        assert!(requests < 40, "{statement}: {requests}");
    }
    assert_eq!(super::first(client, "select sum(id) from log").await, "35150");
}

#[tokio::test(start_paused = true)]
async fn a_triggers_first_insert_is_checked_before_it_is_queued() {
    let cluster = LocalCluster::new();
    let client = &mut session(&engine_over(db(&cluster), &cluster.env));
    let schema = "create table t (id int); create table log (id int, n int default 1);
        create role plain; grant insert on t to plain;
        create function note() returns trigger language plpgsql as $$ begin
            insert into log (id) values (new.id); return null; end $$;
        create trigger note after insert on t for each row execute function note()";
    ok(client, schema).await;
    let insert = "insert into t values (1), (2)";
    for statement in [insert, insert, "alter table log alter n set default 10", insert] {
        ok(client, statement).await;
    }
    assert_eq!(super::first(client, "select sum(n) from log").await, "24");
    for (change, state) in
        [("set role plain", "42501"), ("reset role; alter function note() stable", "0A000")]
    {
        ok(client, change).await;
        for _ in 0..2 {
            assert_eq!(super::state(client, insert).await, state);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn partitions_share_the_binding_of_the_rules_that_mean_the_same() {
    let client = &mut session(&node().await.1);
    let (mut costs, long) = (Vec::new(), ["abs(a - b) <> 77"; 20].join(" and "));
    for (table, rule) in [("plain", "true"), ("ruled", long.as_str())] {
        let schema = format!(
            "create table {table} (k int primary key, a int, b int, check ({rule})) partition by list (k);
            do $$ begin for i in 1..16 loop
                execute format('create table {table}%s partition of {table} for values in (%s)', i, i);
            end loop; end $$"
        );
        ok(client, &schema).await;
        let before = allocated().count;
        ok(client, &format!("explain insert into {table} select id, k, g from t")).await;
        costs.push(allocated().count - before);
    }
    let alone = format!("create table alone (k int primary key, a int, b int, check ({long}))");
    ok(client, &alone).await;
    let before = allocated().count;
    ok(client, "explain insert into alone select id, k, g from t").await;
    let one = allocated().count - before;
    assert!(costs[1] - costs[0] < 6 * one, "{costs:?} and {one}");

    let schema = "create table p (k int primary key, a int, b int, check (a < b),
            d int generated always as (b - a) stored) partition by list (k);
        create table p1 partition of p for values in (1);
        create table p2 (k int primary key, b int, a int, d int generated always as (b - a) stored,
            constraint p_check check (a < b));
        alter table p attach partition p2 for values in (2);
        create table p3 partition of p for values in (3);
        alter table p add check (tableoid <> 'p3'::regclass)";
    ok(client, schema).await;
    let insert = "insert into p select g, 1, 5 from generate_series(1, 2) g returning d";
    assert_eq!(rows(client, insert).await, ["4", "4"]);
    for (k, a) in [(1, 9), (2, 9), (3, 1)] {
        let insert = format!("insert into p select {k}, {a}, 5 from kinds limit 1");
        assert_eq!(super::state(client, &insert).await, "23514", "{insert}");
    }
}
