//! Tests online column backfills and integer widening without a rewrite.

use std::cell::Cell;

use sql::session::{Session, resume_jobs};
use txn_testing::LocalCluster;

use super::jobs::{agrees, begin, comes_to, on_mortal_node, write, youngest};
use super::schema::{large, lock_row};
use super::{engine, first, new_session, ok, pause, session, state};

/// Returns the table's column and index definitions.
async fn shape(session: &mut Session) -> Vec<String> {
    let text = "select attnum || attname || ' ' || format_type(atttypid, atttypmod) || ' ' || attnotnull from pg_attribute \
                where attrelid = 't'::regclass and attnum > 0 and not attisdropped \
                union all select indexrelid::int8 || pg_get_indexdef(indexrelid) from pg_index where indrelid = 't'::regclass order by 1";
    ok(session, text).await
}

#[tokio::test(start_paused = true)]
async fn another_node_resumes_a_column_backfill_after_a_crash() {
    let cases = [
        ("alter table t alter b type numeric", "pg_typeof(b) = 'numeric'::regtype and b >= 0"),
        ("alter table t alter c type bytea using decode(md5(c), 'hex')", "length(c) = 16"),
        ("alter table t add d bigserial", "d > 0"),
        ("alter table t add d text not null default gen_random_uuid()", "length(d) = 36"),
        ("alter table t add d int generated always as (b + a) stored", "d = a + b"),
        ("alter table t add d int generated always as identity", "d > 0"),
    ];
    for (change, holds) in cases {
        let cluster = LocalCluster::new();
        let there = engine(&cluster);
        resume_jobs(&there);
        let mut one = session(&there);
        large(&mut one).await;
        ok(&mut one, "create index by_job on t (b); alter table t add unique (c)").await;
        let (stop, before) = (Cell::new(false), shape(&mut one).await);
        let watch = async {
            let lock = lock_row(&cluster, &mut one, 1300).await;
            let filler = on_mortal_node(&cluster, change);
            pause(3_000).await;
            filler.crash();
            let (_, status, rows) = youngest(&mut one).await;
            assert!(
                status == "running" && (500..1400).contains(&rows),
                "{change}: {status} {rows}"
            );
            assert_eq!(shape(&mut one).await, before, "{change}");
            assert_eq!(first(&mut one, "select * from t where a = 1399").await, "1399,699,x1399");
            for other in ["alter table t drop b", "drop index by_job", "create index on t (c, b)"] {
                assert_eq!(state(&mut one, other).await, "55006", "{other}");
            }
            // The writers' text values do not suit a `bytea` column.
            stop.set(change.contains("bytea"));
            pause(1_000).await;
            drop(lock);
            comes_to(&mut one, "succeeded").await;
            pause(2_000).await;
            stop.set(true);
        };
        futures::join!(watch, write(&there, &stop));
        let wrong = format!("select count(*) from t where ({holds}) is not true");
        assert_eq!(first(&mut one, &wrong).await, "0", "{change}");
        agrees(&mut one, "b between 0 and 9999", "b + 0 >= 0").await;
        assert_eq!(
            state(&mut one, "insert into t (a, c) select 0, c from t limit 1").await,
            "23505"
        );
        let now = shape(&mut one).await;
        let others =
            now.iter().filter(|line| !before.contains(line) && !line.starts_with("SELECT"));
        assert_eq!(others.count(), 1, "{change}: {now:?}");
        if change.contains(" add d") && !change.contains("stored") {
            assert_eq!(first(&mut one, "select count(distinct d) = count(*) from t").await, "t");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_row_keeps_the_default_that_it_has_got_first() {
    let cluster = LocalCluster::new();
    let here = engine(&cluster);
    let mut one = session(&here);
    large(&mut one).await;
    let lock = lock_row(&cluster, &mut one, 1300).await;
    let client = begin(&here, "alter table t add d serial");
    pause(1_000).await;
    ok(&mut one, "update t set b = 0 where a <= 3").await;
    drop(lock);
    client.await.unwrap().unwrap();
    ok(&mut one, "update t set b = 1 where a <= 3; update t set d = 0 where a = 2").await;
    assert_eq!(ok(&mut one, "select d from t where a <= 3").await, ["1", "0", "3", "SELECT 3"]);
    let sequence = "select pg_get_serial_sequence('t', 'd')";
    assert_eq!(first(&mut one, sequence).await, "public.t_d_seq");
}

#[tokio::test(start_paused = true)]
async fn a_column_that_cannot_be_filled_leaves_nothing() {
    let mut one = new_session();
    large(&mut one).await;
    ok(&mut one, "alter table t add unique (c), alter b set not null, add j json").await;
    let before = shape(&mut one).await;
    for (change, expected) in [
        ("alter c type int using c::int", "22P02"),
        ("alter c type varchar(4)", "22001"),
        ("alter c type text using left(c, 4)", "23505"),
        ("alter b type int using nullif(a, 1399)", "23502"),
        ("add d int generated always as (1 / (a - 1399)) stored", "22012"),
        ("add d smallint generated always as identity (start 32000)", "2200H"),
        ("alter j set not null", "23502"),
    ] {
        assert_eq!(state(&mut one, &format!("alter table t {change}")).await, expected, "{change}");
        assert_eq!(youngest(&mut one).await.1, "failed", "{change}");
        assert_eq!(shape(&mut one).await, before, "{change}");
        ok(&mut one, "insert into t values (0, 0, 'no number'); delete from t where a = 0").await;
    }
    let left = "select count(*) from pg_class where relkind = 'S'";
    assert_eq!(first(&mut one, left).await, "0");
    ok(&mut one, "update t set j = '1'").await;
    ok(&mut one, "alter table t alter j set not null").await;
    assert_eq!(youngest(&mut one).await.1, "succeeded");
    assert_eq!(state(&mut one, "update t set j = null").await, "23502");
    assert_eq!(
        first(
            &mut one,
            "select count(*) from pg_constraint where contype = 'c' and conrelid = 't'::regclass"
        )
        .await,
        "0"
    );
}

#[tokio::test(start_paused = true)]
async fn a_concurrent_view_prevents_a_type_change() {
    let cluster = LocalCluster::new();
    let here = engine(&cluster);
    let mut one = session(&here);
    large(&mut one).await;
    let lock = lock_row(&cluster, &mut one, 1300).await;
    let client = begin(&here, "alter table t alter b type text");
    pause(1_000).await;
    ok(&mut one, "create view v as select b + 1 as n from t").await;
    drop(lock);
    assert_eq!(client.await.unwrap().unwrap_err().state.as_str(), "0A000");
    assert_eq!(first(&mut one, "select max(n) from v").await, "700");
}

/// Each change uses a new stored column ID, while rows retain the earlier values.
#[tokio::test(start_paused = true)]
async fn a_column_changes_its_type_again_and_again() {
    let mut one = new_session();
    large(&mut one).await;
    ok(&mut one, "create index by_job on t (b desc); comment on column t.b is 'kept'").await;
    for change in [
        "alter table t alter b type text",
        "alter table t alter b type smallint using b::int + 1",
        "alter table t alter b type bigint",
        "begin; alter table t alter b type int using b - 1; commit",
        "alter table t alter b type float8",
    ] {
        ok(&mut one, change).await;
        ok(&mut one, "update t set c = c where a % 3 = 0").await;
    }
    assert_eq!(first(&mut one, "select count(*) from t where b = a % 700").await, "1400");
    assert_eq!(first(&mut one, "select * from t where a = 701 for update").await, "701,1,x701");
    assert_eq!(first(&mut one, "select col_description('t'::regclass, 2)").await, "kept");
    agrees(&mut one, "b between 0 and 9999", "b + 0 >= 0").await;
}

#[tokio::test(start_paused = true)]
async fn integers_are_widened_in_place() {
    let cluster = LocalCluster::new();
    let mut one = session(&engine(&cluster));
    large(&mut one).await;
    ok(&mut one, "alter table t add d smallint default 7, add unique (a, b); create table u (a int references t)").await;
    ok(&mut one, "insert into u values (5)").await;
    // This lock would block any pass over the rows.
    let lock = lock_row(&cluster, &mut one, 1300).await;
    ok(
        &mut one,
        "alter table t alter a type bigint, alter b type bigint using b::bigint, alter d type int",
    )
    .await;
    drop(lock);
    ok(
        &mut one,
        "insert into t values (1e12, 2e12, 'y', 70000); update t set a = a * 1e7 where a = 1399",
    )
    .await;
    let far = "select a * 10000000, d * 10000 from t where a = 1398 and b = 698";
    assert_eq!(first(&mut one, far).await, "13980000000,70000");
    assert_eq!(
        first(&mut one, "select count(*), max(a), max(d) from t").await,
        "1401,1000000000000,70000"
    );
    assert_eq!(state(&mut one, "insert into t values (3)").await, "23505");
    assert_eq!(state(&mut one, "delete from t where a = 5").await, "23503");
    assert_eq!(first(&mut one, "select t.c from u join t using (a)").await, "x5");
}

#[tokio::test(start_paused = true)]
async fn a_view_over_a_function_survives_changes_of_its_row_type() {
    let mut one = new_session();
    let schema = "create type pair as (x int, y int);
        create table t as select array[(7, 8)::pair] pairs;
        create view numbered as select n from t, unnest(pairs) with ordinality u (a, b, n);
        create view named as select y from t, unnest(pairs) u (a)";
    ok(&mut one, schema).await;
    for change in ["add attribute z int", "rename attribute y to w", "rename attribute x to v"] {
        ok(&mut one, &format!("alter type pair {change}")).await;
        assert_eq!(ok(&mut one, "select * from numbered, named").await[0], "1,8", "{change}");
    }
    ok(&mut one, "drop view numbered; alter type pair add attribute last int").await;
    assert_eq!(ok(&mut one, "select * from named").await[0], "8");
}
