//! A change of one partition beside the statements that use the others. PostgreSQL 15 makes the
//! same statements wait.

use txn::Mutant;
use txn_testing::LocalCluster;

use super::lock_levels::{LONG, pair};
use super::{engine, first, ok, outcome, pause, session, state};

const SETUP: &str = "create table t (id int primary key, n int) partition by list (id);
    create table a partition of t for values in (1, 3); create unique index on a (id, n);
    create table b partition of t for values in (2, 4); insert into t values (1, 0), (2, 0)";
const PREPARE: &str = "prepare find (int) as select n from t where id = $1;
    prepare bump (int) as update t set n = n + 1 where id = $1";
const OF_B: &str = "select n from t where id = 2; insert into t values (4, 0);
    update t set n = 1 where id = 2; delete from t where id = 4; execute find(2); execute bump(2);
    select from t where id = 2 for update; select (select n from t where id = 2)";

#[tokio::test(start_paused = true)]
async fn a_change_of_a_partition_and_the_users_of_the_others_do_not_wait() {
    for (change, blocks_readers) in [
        ("lock a", true),
        ("alter table a add check (n >= 0)", true),
        ("lock a; truncate a", true),
        ("create index on a (n)", false),
    ] {
        for level in ["read committed", "serializable"] {
            let [changer, user] = &mut *pair(SETUP).await;
            let (case, begin) = ((change, level), format!("begin isolation level {level}"));
            ok(changer, &format!("{begin}; {change}")).await;
            assert_eq!(outcome(user, PREPARE, 100).await, "00000", "{case:?}");
            assert_eq!(outcome(user, OF_B, 100).await, "00000", "{case:?}");
            for (text, waits) in [
                ("select from t", blocks_readers),
                ("select from t where id = (select min(id) from b)", blocks_readers),
                ("execute find(1)", blocks_readers),
                ("execute bump(1)", true),
                ("insert into t values (3, 0)", true),
            ] {
                let expected = if waits { "waits" } else { "00000" };
                assert_eq!(outcome(user, text, LONG).await, expected, "{case:?}: {text}");
            }
            ok(changer, "rollback").await;
            ok(user, &format!("{begin}; {OF_B}")).await;
            let end = outcome(changer, &format!("{begin}; {change}; commit"), LONG).await;
            assert_eq!(end, "00000", "{case:?}");
            ok(user, &format!("{OF_B}; commit")).await;
        }
    }
}

/// Statements that differ only in their constants share a plan of all partitions.
#[tokio::test(start_paused = true)]
async fn a_shared_plan_holds_only_the_partition_of_its_constants() {
    let [changer, user] = &mut *pair(SETUP).await;
    let find = |id: i32| format!("select n from t where id = {id}");
    for id in 1..9 {
        ok(user, &find(id)).await;
    }
    ok(changer, "begin; lock a").await;
    assert_eq!(outcome(user, &find(4), 100).await, "00000");
    assert_eq!(outcome(user, &find(3), LONG).await, "waits");
    ok(changer, "rollback").await;
    ok(user, "begin").await;
    ok(user, &find(1)).await;
    assert_eq!(outcome(changer, "begin; lock b; commit", LONG).await, "00000");
    assert_eq!(outcome(changer, "begin; lock a", LONG).await, "waits");
}

#[tokio::test(start_paused = true)]
async fn a_plan_obeys_the_changes_of_a_partition_that_it_had_left_out() {
    let [changer, user] = &mut *pair(SETUP).await;
    ok(user, PREPARE).await;
    ok(user, "begin isolation level read committed; execute find(2); execute bump(2)").await;
    ok(changer, "alter table a add check (n < 2); create unique index on a (n)").await;
    ok(user, "execute bump(1); savepoint s").await;
    assert_eq!(state(user, "execute bump(1)").await, "23514");
    ok(user, "rollback to s; commit").await;
    assert_eq!(state(changer, "insert into t values (3, 1)").await, "23505");
}

#[tokio::test(start_paused = true)]
async fn an_old_snapshot_binds_a_partition_whose_label_has_been_renamed() {
    let setup = "create type mood as enum ('sad', 'glad'); create table log (n int);
        create table t (id int, m text) partition by list (id);
        create table a partition of t (check (m::mood <> 'sad')) for values in (1);
        create table b partition of t for values in (2)";
    let [changer, user] = &mut *pair(setup).await;
    ok(user, "begin isolation level repeatable read; select 'glad'::mood from log").await;
    pause(600).await;
    ok(changer, "alter type mood rename value 'sad' to 'low'").await;
    let end = outcome(user, "insert into t values (2, 'glad'); commit", LONG).await;
    assert_eq!(end, "00000");
}

/// PostgreSQL admits these writes in a session that has cached the partition's bound.
#[tokio::test(start_paused = true)]
async fn a_new_partition_and_the_direct_writers_of_its_siblings_do_not_wait() {
    let [changer, user] = &mut *pair(SETUP).await;
    let create = "begin; create table c partition of t for values in (5)";
    let writes = "insert into b values (4, 0); update b set n = 1; delete from b where id = 4";
    ok(changer, create).await;
    assert_eq!(outcome(user, writes, 100).await, "00000");
    assert_eq!(outcome(user, "insert into b values (5, 0)", 100).await, "23514");
    assert_eq!(outcome(user, "insert into t values (4, 0)", LONG).await, "waits");
    ok(changer, "rollback").await;
    ok(user, &format!("begin; {writes}")).await;
    assert_eq!(outcome(changer, &format!("{create}; commit"), LONG).await, "00000");
    ok(user, &format!("{writes}; commit")).await;
}

/// The writer holds no lease on `t`, which gains a bound of its own.
#[tokio::test(start_paused = true)]
async fn a_direct_writer_obeys_a_bound_that_is_newer_than_its_snapshot() {
    let root = "create table root (id int, n int) partition by range (id);
        create table log (n int)";
    let attach = "alter table root attach partition t for values from (1) to (3)";
    for (cluster, level, expected) in [
        (LocalCluster::new(), "read committed", "23514"),
        (LocalCluster::new(), "repeatable read", "40001"),
        (LocalCluster::new(), "serializable", "40001"),
        (LocalCluster::with_mutant(Mutant::ParentBoundUnchecked), "repeatable read", "00000"),
    ] {
        let [changer, user] = &mut *Box::new([(); 2].map(|()| session(&engine(&cluster))));
        ok(changer, &format!("{SETUP}; {root}")).await;
        ok(user, &format!("begin isolation level {level}; update b set n = 1")).await;
        assert_eq!(outcome(changer, attach, LONG).await, "waits", "{level}");
        ok(user, "commit").await;
        ok(user, &format!("begin isolation level {level}; select from log")).await;
        pause(600).await;
        ok(changer, &format!("insert into log values (1); {attach}")).await;
        let end = outcome(user, "insert into b values (4, 0); commit", 5_000).await;
        assert_eq!(end, expected, "{level}");
        let misplaced = first(changer, "select exists (select from b where id = 4)").await;
        assert_eq!(misplaced == "t", end == "00000", "{level}");
    }
}

/// Partition `a` has partitions of its own, but none for `k = 7`.
const TWO_LEVELS: &str = "create table t (id int, n int, k int) partition by list (id);
    create table a partition of t for values in (1, 3) partition by list (k);
    create table a0 partition of a for values in (0);
    create table b partition of t for values in (2, 4); insert into t values (1, 0, 0), (2, 0, 0);
    create table a7 (like t); insert into a7 values (1, 0, 7); create table log (n int)";
const ATTACH_BELOW: &str = "alter table a attach partition a7 for values in (7)";

#[tokio::test(start_paused = true)]
async fn a_change_of_a_partitioned_partition_and_the_users_of_the_others_do_not_wait() {
    for change in [
        "lock a",
        "alter table a add check (n >= 0)",
        "create table a1 partition of a for values in (1)",
        "alter table a detach partition a0",
        "drop table a0",
    ] {
        for level in ["read committed", "serializable"] {
            let [changer, user] = &mut *pair(TWO_LEVELS).await;
            let (case, begin) = ((change, level), format!("begin isolation level {level}"));
            ok(changer, &format!("{begin}; {change}")).await;
            assert_eq!(outcome(user, PREPARE, 100).await, "00000", "{case:?}");
            assert_eq!(outcome(user, OF_B, 100).await, "00000", "{case:?}");
            for text in ["select from t", "execute find(1)", "insert into t values (1, 1)"] {
                assert_eq!(outcome(user, text, LONG).await, "waits", "{case:?}: {text}");
            }
            ok(changer, "rollback").await;
            ok(user, &format!("{begin}; {OF_B}")).await;
            let end = outcome(changer, &format!("{begin}; {change}; commit"), LONG).await;
            assert_eq!(end, "00000", "{case:?}");
            // A plan does not record why it scans nothing below `a`, so any new partition counts.
            let may_conflict = level == "serializable" && change.starts_with("create");
            let end = outcome(user, &format!("{OF_B}; commit"), LONG).await;
            assert!(end == "00000" || may_conflict && end == "40001", "{case:?}: {end}");
        }
    }
}

/// The query scans nothing below `a`, and so holds no lease on it (CHILDREN-6).
#[tokio::test(start_paused = true)]
async fn a_new_partition_below_an_unused_one_is_no_phantom() {
    let count = "select count(*) from t where id = 1 and k = 7";
    for (level, seen, end) in [
        ("read committed", "1", "00000"),
        ("repeatable read", "0", "00000"),
        ("serializable", "0", "40001"),
    ] {
        let [changer, user] = &mut *pair(TWO_LEVELS).await;
        pause(600).await;
        ok(user, &format!("begin isolation level {level}; select from b; {count}")).await;
        pause(600).await;
        ok(changer, &format!("begin; select count(*) from log; {ATTACH_BELOW}; commit")).await;
        assert_eq!(first(user, count).await, seen, "{level}");
        assert_eq!(outcome(user, "insert into log values (1); commit", LONG).await, end, "{level}");
    }
}

/// The plan is checked against the old `a`, and then waits for a table that the change holds.
#[tokio::test(start_paused = true)]
async fn a_statement_whose_snapshot_passes_a_new_partition_below_an_unused_one_finds_it() {
    let count = "select count(*) from t, log where id = 1 and k = 7";
    for level in ["read committed", "serializable"] {
        let [changer, user] = &mut *pair(TWO_LEVELS).await;
        ok(user, count).await;
        ok(changer, "begin; lock log; insert into log values (1)").await;
        let text = format!("begin isolation level {level}; {count}");
        let change = async {
            pause(300).await;
            ok(changer, &format!("{ATTACH_BELOW}; commit")).await
        };
        let (found, _) = tokio::join!(Box::pin(ok(user, &text)), Box::pin(change));
        assert_eq!(found[1], "1", "{level}");
    }
}
