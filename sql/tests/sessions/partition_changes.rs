//! The users of a partitioned table while a partition joins or leaves it.

use txn::Mutant;
use txn_testing::LocalCluster;

use super::lock_levels::{LONG, pair};
use super::{engine, first, ok, outcome, pause, session, state};

const LEVELS: [&str; 3] = ["read committed", "repeatable read", "serializable"];

const WITH_DEFAULT: &str = "create table t (id int, n int) partition by list (id);
    create table a partition of t for values in (1); create table rest partition of t default;
    create table b (id int, n int); create table log (n int); insert into t values (1, 0), (5, 0)";
const ATTACH: &str = "alter table t attach partition b for values in (2)";
const PREPARE: &str = "prepare add (int) as insert into t values ($1, 0);
    prepare bump (int) as update t set n = n + 1 where id = $1";

/// PostgreSQL 15 makes the same writers wait.
#[tokio::test(start_paused = true)]
async fn a_new_partition_blocks_only_the_writers_that_reach_the_default_one() {
    let [changer, user] = &mut *pair(WITH_DEFAULT).await;
    let free = "insert into t values (1, 1); insert into t values (1, 2), (1, 3) returning n;
        update t set n = 2 where id = 1; execute add(1); execute bump(1); delete from t where id = 1";
    ok(changer, &format!("begin; {ATTACH}")).await;
    assert_eq!(outcome(user, PREPARE, LONG).await, "00000");
    assert_eq!(outcome(user, free, LONG).await, "00000");
    for write in [
        "insert into t values (1, 0), (5, 0)",
        "insert into t select n + 5, 0 from t",
        "insert into rest values (5, 0)",
        "update t set n = 3",
        "update t set id = 5 where id = 1",
        "delete from t where id = 5",
        "execute add(5)",
        "execute bump(5)",
    ] {
        assert_eq!(outcome(user, write, LONG).await, "waits", "{write}");
    }
    ok(changer, "rollback").await;
    ok(user, &format!("begin; {free}")).await;
    assert_eq!(outcome(changer, &format!("begin; {ATTACH}"), 5_000).await, "00000");
    ok(changer, "rollback").await;
    ok(user, "execute add(5)").await;
    assert_eq!(outcome(changer, ATTACH, LONG).await, "waits");
}

#[tokio::test(start_paused = true)]
async fn a_row_that_waited_for_the_default_partition_goes_to_the_new_one() {
    for level in ["read committed", "serializable"] {
        for write in [
            "insert into t values (2, 0)",
            "execute add(2)",
            "insert into t select n + 1, 0 from log",
            "update t set id = 2 where id = 1",
            "do $$ declare k int = 2; begin insert into t values (k, 0); end $$",
        ] {
            let [changer, user] = &mut *pair(WITH_DEFAULT).await;
            ok(user, PREPARE).await;
            ok(changer, &format!("begin; {ATTACH}")).await;
            ok(user, &format!("begin isolation level {level}; insert into log values (1)")).await;
            let commit = async {
                pause(700).await;
                ok(changer, "commit").await
            };
            let (end, _) = tokio::join!(Box::pin(outcome(user, write, 9_000)), Box::pin(commit));
            assert_eq!(end, "00000", "{level}: {write}");
            ok(user, "commit").await;
            let found = first(changer, "select tableoid::regclass from t where id = 2").await;
            assert_eq!(found, "b", "{level}: {write}");
        }
    }
}

/// The writer's snapshot cannot advance, so it still routes the row to the default partition.
#[tokio::test(start_paused = true)]
async fn an_old_snapshot_puts_no_row_of_a_new_partition_into_the_default_one() {
    let mutated = LocalCluster::with_mutant(Mutant::DefaultBoundUnchecked);
    for (cluster, level, write, end) in [
        (LocalCluster::new(), "serializable", "insert into t values (2, 0)", "40001"),
        (LocalCluster::new(), "repeatable read", "insert into t values (2, 0)", "40001"),
        (LocalCluster::new(), "repeatable read", "execute add(2)", "40001"),
        (mutated, "repeatable read", "execute add(2)", "00000"),
    ] {
        let [changer, user] = &mut *Box::new([(); 2].map(|()| session(&engine(&cluster))));
        ok(user, &format!("{WITH_DEFAULT}; {PREPARE}")).await;
        ok(user, &format!("begin isolation level {level}; select from log; execute add(1)")).await;
        pause(600).await;
        ok(changer, &format!("insert into log values (1); {ATTACH}")).await;
        let found = outcome(user, &format!("{write}; commit"), 5_000).await;
        assert_eq!(found, end, "{level}: {write}");
        let misplaced = first(changer, "select exists (select from rest where id = 2)").await;
        assert_eq!(misplaced == "t", end == "00000");
    }
}

const PLAIN: &str = "create table t (id int primary key, n int) partition by list (id);
    create table a partition of t for values in (1, 3); create table log (n int);
    create table b (id int primary key, n int); insert into b values (2, 0)";

/// The read of `log` moves the writer's commit past the new partition.
#[tokio::test(start_paused = true)]
async fn a_new_partition_fails_only_the_inserts_that_read_the_parent() {
    for (insert, end) in [
        ("insert into t values (1) returning id", "00000"),
        ("insert into t values (1) on conflict (id) do update set n = t.n + 1", "00000"),
        ("with new as (insert into t values (1) returning id) select id from new", "00000"),
        ("insert into t select 1, count(*) from t returning id", "40001"),
        ("insert into t select 1 where not exists (select from t where id = 2)", "40001"),
    ] {
        let [changer, user] = &mut *pair(PLAIN).await;
        ok(user, &format!("begin; {insert}")).await;
        ok(changer, &format!("begin; select count(*) from log; {ATTACH}; commit")).await;
        let found = outcome(user, "insert into log values (1); commit", LONG).await;
        assert_eq!(found, end, "{insert}");
    }
}

const DETACH: &str = "alter table t detach partition b concurrently";

#[tokio::test(start_paused = true)]
async fn a_concurrent_detach_makes_no_user_of_the_parent_wait() {
    let cluster = LocalCluster::new();
    let [changer, holder, user] = &mut *Box::new([(); 3].map(|()| session(&engine(&cluster))));
    ok(changer, &format!("{PLAIN}; {ATTACH}")).await;
    ok(holder, "begin isolation level read committed; update t set n = 7").await;
    ok(user, "select from t").await;
    let others = async {
        pause(1_000).await;
        for _ in 0..40 {
            pause(300).await;
            assert_eq!(outcome(user, "update t set n = 0", 100).await, "00000");
        }
        assert_eq!(first(user, "select count(*) from t").await, "0");
        assert_eq!(state(user, "insert into t values (2)").await, "23514");
        ok(holder, "commit").await;
    };
    tokio::join!(Box::pin(ok(changer, DETACH)), Box::pin(others));
    assert_eq!(first(user, "select n from b").await, "7");
}

/// The table is never without users.
#[tokio::test(start_paused = true)]
async fn a_concurrent_detach_waits_only_for_the_transactions_before_it() {
    let node = engine(&LocalCluster::new());
    let [changer, users @ ..] = &mut *Box::new([(); 5].map(|()| session(&node)));
    ok(changer, &format!("{PLAIN}; {ATTACH}")).await;
    let has_ended = &std::cell::Cell::new(false);
    let readers = users.iter_mut().zip(0..).map(|(user, number)| async move {
        pause(number * 3_000).await;
        while !has_ended.get() {
            assert_eq!(outcome(user, "begin; select from t", 100).await, "00000");
            pause(12_000).await;
            ok(user, "commit").await;
        }
    });
    let readers = futures::future::join_all(readers);
    let detach = async {
        pause(10_000).await;
        let end = outcome(changer, DETACH, 14_000).await;
        has_ended.set(true);
        end
    };
    assert_eq!(tokio::join!(Box::pin(detach), readers).0, "00000");
    assert_eq!(first(changer, "select count(*) from t").await, "0");
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_detach_stays_pending_until_it_is_finalized() {
    let pending = "select inhrelid::regclass from pg_inherits where inhdetachpending";
    for finish in ["alter table t detach partition b finalize", DETACH] {
        let [changer, holder] = &mut *pair(&format!("{PLAIN}; {ATTACH}")).await;
        ok(holder, "begin isolation level repeatable read; select from t").await;
        pause(600).await;
        ok(changer, "set lock_timeout = '2s'").await;
        assert_eq!(state(changer, DETACH).await, "55P03");
        assert_eq!(first(holder, "select count(*) from t; commit").await, "1");
        assert_eq!(first(holder, "select count(*) from t").await, "0");
        assert_eq!(first(holder, pending).await, "b");
        for (text, expected) in [
            ("alter table t detach partition a concurrently", "55000"),
            ("alter table t detach partition a finalize", "55000"),
            ("insert into b values (1)", "23514"),
            ("truncate t", "00000"),
            (finish, "00000"),
            ("insert into b values (1)", "23514"),
        ] {
            assert_eq!(outcome(changer, text, 9_000).await, expected, "{text}");
        }
        assert_eq!(ok(holder, pending).await, ["SELECT 0"]);
        assert_eq!(first(holder, "select count(*) from b").await, "1");
        ok(changer, ATTACH).await;
        assert_eq!(first(holder, "select count(*) from t").await, "1");
    }
}

#[tokio::test(start_paused = true)]
async fn the_catalog_agrees_with_queries_when_a_detach_ends_after_the_snapshot() {
    let attached =
        "select count(*) from pg_inherits where inhrelid = 'b'::regclass and not inhdetachpending";
    let unbounded = "select count(*) from pg_class where relkind = 'r' and relispartition and relpartbound is null";
    for level in LEVELS {
        let [changer, reader] = &mut *pair(&format!("{PLAIN}; {ATTACH}")).await;
        ok(reader, "begin; select from t").await;
        pause(600).await;
        ok(changer, "set lock_timeout = '2s'").await;
        assert_eq!(state(changer, DETACH).await, "55P03");
        ok(reader, "commit").await;
        ok(reader, &format!("begin isolation level {level}; select from t")).await;
        ok(changer, "alter table t detach partition b finalize").await;
        for query in ["select count(*) from t", attached, unbounded] {
            assert_eq!(first(reader, query).await, "0", "{level}: {query}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_default_partition_can_be_added_while_a_detach_is_pending() {
    let [changer, holder] = &mut *pair(&format!("{PLAIN}; {ATTACH}")).await;
    ok(holder, "begin; select from t").await;
    ok(changer, "set lock_timeout = '2s'").await;
    assert_eq!(state(changer, DETACH).await, "55P03");
    ok(holder, "commit").await;
    ok(changer, "create table rest partition of t default; insert into t values (5, 0)").await;
    assert_eq!(state(changer, "insert into rest values (1, 0)").await, "23514");
    ok(changer, "alter table t detach partition b finalize").await;
    assert_eq!(ok(holder, "select tableoid::regclass from t").await, ["rest", "SELECT 1"]);
    assert_eq!(first(holder, "select id from b").await, "2");
}

#[tokio::test(start_paused = true)]
async fn a_referenced_partition_does_not_begin_to_leave() {
    let setup = format!("{PLAIN}; {ATTACH}; create table uses (id int references t)");
    let [changer, user] = &mut *pair(&setup).await;
    ok(user, "begin; insert into uses values (2)").await;
    let commit = async {
        pause(1_000).await;
        ok(user, "commit").await
    };
    assert_eq!(tokio::join!(Box::pin(state(changer, DETACH)), Box::pin(commit)).0, "23503");
    assert_eq!(first(user, "select count(*) from t").await, "1");
}

/// The transaction knows the parent from a write to another partition, and has no lease on `b`.
#[tokio::test(start_paused = true)]
async fn an_old_snapshot_writes_no_row_to_a_partition_that_has_left() {
    for level in LEVELS {
        let [changer, user] = &mut *pair(&format!("{PLAIN}; {ATTACH}; delete from b")).await;
        let begin = format!("begin isolation level {level}; select from log");
        ok(user, &format!("{begin}; insert into a values (1)")).await;
        pause(600).await;
        ok(changer, "insert into log values (1)").await;
        assert_eq!(outcome(changer, DETACH, 5_000).await, "00000", "{level}");
        let expected = if level == "read committed" { "23514" } else { "40001" };
        assert_eq!(state(user, "insert into t values (2); commit").await, expected, "{level}");
    }
}
