//! `meridian_table_ranges`.

use bytes::Bytes;
use sql::catalog::descriptor::database::DatabaseId;
use sql::catalog::descriptor::distribution::Slot;
use sql::session::Session;
use txn_testing::LocalCluster;

use super::{engine, first, new_session, ok, pause, rows, session, state};

const PREDICATES: &str = "select predicate from meridian_table_ranges('t')";

/// Returns the rows that scans of the tables have read so far.
async fn rows_read(client: &mut Session) -> usize {
    let query = "select sum(seq_tup_read + coalesce(idx_tup_fetch, 0)) from pg_stat_user_tables";
    first(client, query).await.parse().expect("the query returns a number")
}

/// Checks that the predicates return each row of `t` once, also after `later`, and that they read no
/// other row. Returns the size of each part.
async fn sizes(client: &mut Session, later: &str) -> Vec<usize> {
    let predicates = rows(client, PREDICATES).await;
    ok(client, later).await;
    let (mut found, mut sizes) = (Vec::new(), Vec::new());
    for predicate in predicates {
        let before = rows_read(client).await;
        let part = rows(client, &format!("select * from t where {predicate}")).await;
        // `ctid < x` also reads the row at x.
        let read = rows_read(client).await - before;
        assert!((part.len()..=part.len() + 1).contains(&read), "{predicate}: {read} for {part:?}");
        sizes.push(part.len());
        found.extend(part);
    }
    let mut all = rows(client, "table t").await;
    found.sort();
    all.sort();
    assert_eq!(found, all);
    sizes
}

#[tokio::test(start_paused = true)]
async fn a_composite_key_is_divided_within_its_first_column() {
    let mut client = new_session();
    let setup = r#"create table t ("A" numeric, b text, c int, primary key ("A", b, c));
        insert into t select round(g / 20, g % 3), 'it''s\' || g / 5 % 4, g from generate_series(0, 59) g"#;
    ok(&mut client, setup).await;
    let split = r"alter table t split at values (0, 'it''s\1', 7), (0, 'it''s\3', 0), (2, '', 0), (9, '', 0)";
    ok(&mut client, split).await;
    let later = "insert into t values (-1, '', 0), (2, '', 0), (100, '', 0)";
    assert_eq!(sizes(&mut client, later).await, [8, 8, 26, 21]);
}

#[tokio::test(start_paused = true)]
async fn keys_of_other_types_are_divided() {
    let mut client = new_session();
    ok(&mut client, "create type mood as enum ('sad', 'ok', 'glad', 'high')").await;
    ok(&mut client, "create domain positive as int check (value > 0)").await;
    for (ty, [a, b, c, d]) in [
        ("mood", ["sad", "ok", "glad", "high"]),
        ("positive", ["1", "2", "3", "4"]),
        ("float8", ["-Infinity", "0.1", "0.30000000000000004", "NaN"]),
        (
            "timestamptz",
            ["0044-03-15Z BC", "2024-01-02Z", "2024-02-01 00:00:00.000001Z", "infinity"],
        ),
        ("inet", ["10.0.0.1", "10.0.0.2", "::1", "::2"]),
        ("int[]", ["{}", "{1}", "{1,2}", "{2}"]),
        ("text collate \"en-x-icu\"", ["a", "B", "c", "D"]),
    ] {
        ok(&mut client, &format!("create table t (k {ty} primary key)")).await;
        ok(&mut client, &format!("insert into t values ('{a}'), ('{b}'), ('{c}'), ('{d}')")).await;
        ok(&mut client, &format!("alter table t split at values ('{c}')")).await;
        let later = "set timezone = 'Asia/Tokyo'; set datestyle = 'SQL, DMY'";
        assert_eq!(sizes(&mut client, later).await, [2, 2], "{ty}");
        ok(&mut client, "reset all; drop table t").await;
    }
}

#[tokio::test(start_paused = true)]
async fn keyless_and_hash_sharded_tables_are_divided() {
    let mut client = new_session();
    ok(&mut client, "set default_row_id = random; create table t (v int)").await;
    ok(&mut client, "insert into t select generate_series(1, 200)").await;
    ok(&mut client, "alter table t split at values ('80000000-0000-0000-0000-000000000000')").await;
    let parts = sizes(&mut client, "insert into t select generate_series(1, 20)").await;
    assert!(parts.len() == 2 && parts.iter().all(|rows| *rows > 60), "{parts:?}");
    for (ty, key, split) in [
        ("int", "g * 1000", "0"),
        ("uuid", "md5(g::text)::uuid", "00000000-0000-0000-0000-000000000000"),
    ] {
        ok(&mut client, "drop table t").await;
        let create =
            format!("create table t (k {ty} primary key using hash with (bucket_count = 4))");
        ok(&mut client, &create).await;
        ok(&mut client, &format!("insert into t select {key} from generate_series(1, 400) g"))
            .await;
        ok(&mut client, &format!("alter table t split at values ('{split}')")).await;
        let parts = sizes(&mut client, "select").await;
        assert!(parts.len() >= 4 && parts.iter().all(|rows| (25..150).contains(rows)), "{parts:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn partitions_and_children_are_divided_one_by_one() {
    let mut client = new_session();
    let setup = "create table t (k int primary key) partition by range (k);
        create table low partition of t for values from (0) to (10);
        create table high partition of t for values from (10) to (30) partition by hash (k);
        create table every partition of high for values with (modulus 1, remainder 0);
        insert into t select generate_series(0, 29)";
    ok(&mut client, setup).await;
    ok(&mut client, "alter table every split at values (15)").await;
    let later = "create table rest partition of t default; insert into t values (40), (41)";
    assert_eq!(sizes(&mut client, later).await, [10, 5, 15, 2]);
    let setup = "drop table t; create table t (k int);
        create table keyed (primary key (k)) inherits (t);
        create table wider (w int primary key) inherits (t);
        insert into t values (null), (1); insert into keyed values (1), (2), (3);
        insert into wider values (null, 1), (null, 2)";
    ok(&mut client, setup).await;
    ok(&mut client, "alter table keyed split at values (2)").await;
    ok(&mut client, "alter table wider split at values (2)").await;
    assert_eq!(sizes(&mut client, "select").await, [2, 1, 2, 2, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_role_sees_only_keys_that_it_may_read() {
    let engine = engine(&LocalCluster::new());
    let report = |_| futures::FutureExt::boxed(async { Ok(Bytes::from("cafe db1:5432")) });
    engine.db.reports().register(sql::monitoring::SQL_ADDRESS_REPORT, report);
    let mut client = session(&engine);
    let setup = "create table t (k int primary key, v int); create role r;
        insert into t values (1), (7), (8); grant select (v) on t to r";
    ok(&mut client, setup).await;
    ok(&mut client, "alter table t split at values (7)").await;
    ok(&mut client, "delete from t where k = 7; set role r").await;
    assert_eq!(state(&mut client, PREDICATES).await, "42501");
    ok(&mut client, "reset role; grant select (k) on t to r; set role r").await;
    let parts = rows(&mut client, "select * from meridian_table_ranges('public.t')").await;
    assert_eq!(parts, ["(k < '8'),1,db1:5432", "(k >= '8'),1,db1:5432"]);
    pause(10).await;
    let past = format!("begin as of system time '{}'", first(&mut client, "select now()").await);
    ok(&mut client, "reset role; alter table t enable row level security").await;
    assert_eq!(rows(&mut client, PREDICATES).await.len(), 2);
    assert_eq!(state(&mut client, &format!("create view w as {PREDICATES}")).await, "0A000");
    ok(&mut client, "set role r").await;
    assert_eq!(rows(&mut client, PREDICATES).await, ["true"]);
    ok(&mut client, &past).await;
    assert_eq!(rows(&mut client, PREDICATES).await, ["true"]);
    ok(&mut client, "commit").await;
    ok(&mut client, "reset role; revoke select on t from r; set role r").await;
    ok(&mut client, &past).await;
    assert_eq!(state(&mut client, PREDICATES).await, "42501");
}

#[tokio::test(start_paused = true)]
async fn the_argument_names_a_table_as_a_query_would() {
    let mut client = new_session();
    let setup = "create schema s; set search_path = s, public; create view w as select 1;
        create table public.t (k int primary key); insert into t values (1), (2)";
    ok(&mut client, setup).await;
    ok(&mut client, "alter table t split at values (2)").await;
    ok(&mut client, &format!("prepare p as {PREDICATES}")).await;
    assert_eq!(rows(&mut client, "execute p").await.len(), 2);
    ok(&mut client, "create table s.t (k int)").await;
    assert_eq!(rows(&mut client, PREDICATES).await, ["true"]);
    for (argument, code) in [("'w'", "42809"), ("'none'", "42P01"), ("current_user::text", "0A000")]
    {
        let query = format!("select * from meridian_table_ranges({argument})");
        assert_eq!(state(&mut client, &query).await, code, "{argument}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_distributed_table_has_a_part_for_each_range() {
    let node = engine(&LocalCluster::new());
    let mut client = session(&node);
    let setup = "create table t (id int primary key, tenant int);
        insert into t select g, nullif(g % 40, 0) from generate_series(1, 400) g";
    ok(&mut client, setup).await;
    ok(&mut client, "alter database defaultdb distribute by tenant with (shards = 8)").await;
    for shard in [0, 2, 4, 6] {
        let start = sql::row::slot_prefix(DatabaseId::FIRST, Slot::first_of(shard));
        node.db.split(start.into()).await.unwrap();
    }
    let shown = rows(&mut client, "show ranges from table t").await;
    assert!(shown.len() == 4 && shown[1].contains("shard 2"), "{shown:?}");
    let parts = sizes(&mut client, "insert into t values (0, null), (1000, 3)").await;
    assert!(parts.len() == 4 && parts.iter().all(|rows| (70..130).contains(rows)), "{parts:?}");
}
