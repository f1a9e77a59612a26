//! Runs chosen statements on the leaseholder and through another node, and compares their results.

use jepsen_style_tests::sim::wire_client::WireClient;

use super::{World, host_of, in_the_world, run};

pub(super) const TABLE: &str =
    "create table t (k int primary key, v int); insert into t values (1, 0), (2, 0), (3, 0)";

/// Opens a session on the gateway that forwards every batch.
pub(super) async fn hosted(world: &World) -> WireClient {
    let mut client = world.open(world.gateway).await;
    run(&mut client, "set remote_execution = always").await;
    client
}

/// Checks that statements have the same results on both nodes, alone and in a block, and leave the
/// same result of `contents`. Returns their errors.
async fn compare(tables: &str, statements: &[&str], contents: &str) -> String {
    let mut histories = Vec::new();
    for (is_hosted, in_block) in [(false, false), (true, false), (true, true)] {
        let mut history = Vec::new();
        in_the_world(async {
            let world = World::start().await;
            let mut observer = world.open(world.host).await;
            run(&mut observer, TABLE).await;
            run(&mut observer, tables).await;
            let mut client =
                if is_hosted { hosted(&world).await } else { world.open(world.host).await };
            for statement in statements {
                run(&mut client, if in_block { "begin" } else { "" }).await;
                let found = client.query(statement).await.unwrap();
                if in_block && found.error.is_none() {
                    assert!(host_of(&mut client).await.is_some(), "{statement}");
                }
                let ended = client.query(if in_block { "commit" } else { "" }).await.unwrap();
                let result = found.error.or(ended.error).map_or(Ok((found.rows, found.done)), Err);
                history.push((statement, result, observer.query(contents).await.unwrap().rows));
            }
            world.cluster.stop().await;
        })
        .await;
        histories.push(history);
    }
    for forwarded in &histories[1..] {
        histories[0].iter().zip(forwarded).for_each(|(local, hosted)| assert_eq!(local, hosted));
    }
    let errors = histories[0].iter().filter_map(|it| Some(it.1.as_ref().err()?.0.as_str()));
    errors.collect::<Vec<_>>().join(" ")
}

const TABLES: &str = "create type mood as enum ('sad', 'ok');
    create table p (id int primary key, note text);
    create table w (a text, b numeric, n smallint not null check (n < 10), s varchar(3), m mood,
        twice int generated always as (n * 2) stored, u text unique, p int references p, at timestamptz,
        l int[], primary key (a, b));
    create index on w (lower(u));
    create table h (k bigint primary key using hash, v int);
    create view small as select * from h where v < 5 with check option;
    create role r; grant select, update, delete on h to r; grant select on p to r;
    alter table h enable row level security;
    create policy odd on h using (k % 2 = 1) with check (v < 3);
    insert into p values (1, ''), (2, '');
    insert into w (a, b, n, m, u, p) values ('x', 1.0, 1, 'sad', 'X', 1), ('y', 2, 2, null, 'Y', null);
    insert into h select g, 1 from generate_series(1, 5) g";

#[tokio::test(start_paused = true)]
async fn results_errors_and_privileges_are_those_of_the_leaseholder() {
    let statements = [
        "update w set n = n + 1 where a = 'x' and b = 1.00 returning *",
        "update w set n = n where a = 'x' and b = 1",
        "update w set m = 'ok', s = 'ab   ', l = l || n::int where a = 'y' and b = 2 returning m, s, l",
        "update w set n = length(s), s = a || 'z' where a = 'y' and b = 2 returning n * 7, s, 'c'",
        "update w set at = '2024-01-01Z' where a = 'y' and b = 2 and now() is not null",
        "update w set n = 0 where a = 'x' and b = 1 and s = 'no' returning n",
        "update w set n = 0 where a = 'z' and b = 1 returning n",
        "update w set n = n + 9 where a = 'x' and b = 1",
        "update w set n = null where a = 'x' and b = 1",
        "update w set s = a || 'long' where a = 'x' and b = 1",
        "update w set n = 5 where a = 'x' and b = 1 returning 1 / (n - 5)",
        "update w set n = 5 where a = 'x' and b = 1 and 1 / (n - n) = 0",
        "update w set u = 'Y' where a = 'x' and b = 1",
        "update w set p = 9 where a = 'x' and b = 1",
        "update w set b = 3 where a = 'y' and b = 2",
        "update w set n = (select count(*) from p) where a = 'x' and b = 1",
        "update w set n = random() * 0 where a = 'x' and b = 1",
        "update w set n = 4 where a = 'x' and b = 1 returning xmin = xmin",
        "delete from w where a = 'y' and b = 3",
        "update p set note = note || 'x' where id = 1 returning note",
        "delete from p where id = 1",
        "update small set v = v + 1 where k = 2 returning v",
        "update small set v = v + 9 where k = 2",
        "delete from h where k = 4 and v = 2",
        "delete from h where k = 4 and v = 1 returning v - k, k",
        "insert into p values (3, upper('c')) returning note || id",
        "insert into p values (3, 'again')",
        "insert into p values (null, '')",
        "insert into p values (4, left(random()::text, 0))",
        "insert into small values (6, 9)",
        "insert into w (a, b, n) values ('z', 0, 0)",
        "set role r",
        "update p set note = '' where id = 1",
        "update h set v = 0 where k = 2",
        "update h set v = v + 1 where k = 1",
        "update h set v = v + 1 where k = 1",
        "delete from h where k = 2",
        "reset role",
        "drop view small; drop policy odd on h",
        "alter table h add d int not null default 7, alter v type bigint",
        "insert into h values (8, 8) returning d",
        "update h set v = v + d + 4000000000 where k = 3 returning *",
        "set default_transaction_read_only = on",
        "delete from h where k = 3",
    ];
    let contents = "select p::text from p union all select w::text from w
        union all select h::text from h order by 1";
    let expected =
        "23514 23502 22001 22012 22012 23505 23503 23503 44000 23505 23502 44000 42501 42501 25006";
    assert_eq!(compare(TABLES, &statements, contents).await, expected);
}

#[tokio::test(start_paused = true)]
async fn partitions_give_the_results_of_the_leaseholder() {
    let tables = "create table r (k int primary key, v int check (v < 9)) partition by range (k);
        create table r1 partition of r for values from (0) to (10);
        create table r2 partition of r (check (v < 5)) for values from (10) to (20);
        create table r3 (v int constraint r_v_check check (v < 9), k int primary key);
        alter table r attach partition r3 for values from (20) to (30);
        create table r4 partition of r for values from (30) to (40);
        create index on r4 (v);
        insert into r values (0, 0)";
    let statements = [
        "insert into r values (1, 1) returning *",
        "insert into r values (11, 1)",
        "insert into r values (11, 2)",
        "insert into r values (21, 1) returning k",
        "insert into r values (31, 1)",
        "insert into r values (41, 1)",
        "update r set v = v + 1 where k = 1 returning v, k",
        "update r set v = v + 1 where k = 1 and v = 7",
        "update r set v = v + 5 where k = 11",
        "update r set v = v + 1 where k = 21",
        "update r set v = v + 1 where k = 31",
        "update r set k = 12 where k = 1",
        "delete from r where k = 11 returning *",
        "delete from r where k = 31",
    ];
    assert_eq!(
        compare(tables, &statements, "select tableoid::regclass, * from r order by k").await,
        "23505 23514 23514"
    );
}

#[tokio::test(start_paused = true)]
async fn on_conflict_gives_the_results_of_the_leaseholder() {
    let tables = "create type mood as enum ('sad', 'ok');
        create table u (k int primary key, v int not null check (v < 9), m mood,
            twice int generated always as (v * 2) stored);
        create table x (k int primary key, v int unique);
        insert into u values (0, 0); insert into x values (0, 0)";
    let add = "on conflict (k) do update set v = u.v + excluded.v, m = excluded.m";
    let statements: &[&str] = &[
        &format!("insert into u values (1, 1, 'sad') {add} returning *, xmax = 0"),
        &format!("insert into u values (1, 2, 'ok') {add} returning *, xmax = 0, v + k"),
        &format!("insert into u values (1, 1) {add} where u.twice < excluded.twice returning v"),
        &format!("insert into u values (1, 4) {add} where u.twice < excluded.twice"),
        &format!("insert into u values (1, 2) {add}"),
        &format!("insert into u values (1, 9) {add}"),
        "insert into u values (1, 7) on conflict (k) do update set v = 7 returning v",
        "insert into u values (1, 0) on conflict (k) do update set v = null",
        "insert into u values (1, 0) on conflict do nothing returning k",
        "insert into u values (2, 0) on conflict (k) do nothing returning k",
        "insert into u values (2, 0) on conflict (k) do update set k = 3",
        "insert into x values (1, 0) on conflict do nothing",
    ];
    assert_eq!(
        compare(tables, statements, "select * from u order by k").await,
        "23514 23514 23502"
    );
}

const TRIGGERED: &str =
    "create table e (id serial primary key, k int references t initially deferred);
    create function note() returns trigger language plpgsql as $$ begin
        raise notice 'row % of %', new.id, current_setting('app.name', true);
        update t set v = v + 1 where k = new.k;
        if new.k = 3 then perform set_config('app.name', null, false); end if;
        return new;
    end $$;
    create trigger note before insert on e for each row execute function note()";

#[tokio::test(start_paused = true)]
async fn triggers_sequences_and_deferred_checks_reach_the_session() {
    let statements = [
        "set app.name = 'shop'",
        "select lastval() from t",
        "insert into e (k) values (1), (2) returning id",
        "select currval('e_id_seq'), lastval() from t",
        "insert into e (k) values (9)",
        "select lastval()",
        "insert into e (k) values (1), (3) returning id",
        "insert into e (k) values (1) returning id",
        "select setval('e_id_seq', 50) from t where k = 1",
        "select currval('e_id_seq'), pg_try_advisory_lock(k) from t",
        "select pg_advisory_unlock(1)",
    ];
    let contents = "select * from e join t using (k) order by id";
    assert_eq!(compare(TRIGGERED, &statements, contents).await, "55000 23503");
}

#[tokio::test(start_paused = true)]
async fn untyped_records_come_back_from_a_host() {
    let statements = [
        "select (a, s, (n, l)), array(select (id, note) from p order by id) from w order by a",
        "select x from p left join (select a, p from w) x on x.p = id order by id",
        "select (a, m, int4range(0, n), n::int::oid, (m, s)) from w order by a",
        "create type moods as range (subtype = mood)",
        "select (a, array[m], moods(m, 'ok')) from w order by a",
        "select (id, 'p'::regclass) from p order by id",
    ];
    assert_eq!(compare(TABLES, &statements, "table p").await, "");
}

#[tokio::test(start_paused = true)]
async fn the_settings_that_a_query_changes_reach_the_session() {
    const SHOW: &str = "select current_setting('app.tenant'), current_user";
    let set = "select set_config('app.tenant', k::text, false) from t where k = 2";
    let statements = [
        set,
        SHOW,
        "update t set v = 1 returning set_config('app.tenant', 'local', true)",
        "update t set v = 2 returning set_config('app.tenant', 'undone', false), 1 / (k - 3)",
        "select current_setting('app.tenant') from t",
        "select set_config('role', 'r', false) from t",
        "select set_config('session_replication_role', 'replica', false) from t",
        "select set_config('app.tenant', null, false) from t",
        SHOW,
        "select set_config('role', 'none', false), current_user from t",
        "select set_config('role', 'r', false) from t",
        "select set_config('session_authorization', 'r', false), current_setting('role') from t",
        SHOW,
    ];
    let role = "create role r; grant select on t to r";
    assert_eq!(compare(role, &statements, "table t").await, "22012 42501");
}

#[tokio::test(start_paused = true)]
async fn cached_sequence_values_follow_the_session() {
    let tables =
        "create table e (id int generated always as identity (cache 20) primary key, v int);
        create role r";
    let insert = "insert into e (v) values (0), (0) returning id";
    let statements =
        [insert, insert, "select lastval()", "set role r", insert, "reset role", insert];
    assert_eq!(compare(tables, &statements, "table e").await, "42501");
}

#[tokio::test(start_paused = true)]
async fn temporary_objects_hide_tables_on_both_nodes() {
    let increment = "update t set v = v + 1 where k = 1 returning v";
    let statements = [
        "create temp table own (k int)",
        increment,
        "select (current_schemas(true))[1] = pg_my_temp_schema()::regnamespace::text from t",
        "create temp table t as select 1 k, 7 v",
        increment,
        "alter table t rename to hidden",
        increment,
        "alter table hidden rename to t",
        increment,
        "discard temp",
        increment,
    ];
    assert_eq!(compare("", &statements, "table t").await, "");
}
