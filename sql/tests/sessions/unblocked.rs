//! What the transactions see that a change of a function, a type or a parent did not wait for.

use super::lock_levels::{LONG, pair};
use super::{code_of, ok, outcome, pause, run, state};

const LEVELS: [&str; 3] = ["read committed", "repeatable read", "serializable"];

#[tokio::test(start_paused = true)]
async fn the_next_statement_calls_a_replaced_function() {
    let function = |result: u32| {
        format!(
            "create or replace function f() returns int language sql stable as 'select {result}';
            create or replace function stamp() returns trigger language plpgsql
                as 'begin new.n = {result}; return new; end'"
        )
    };
    let table = "create table t (n int);
        create trigger stamp before insert on t for each row execute function stamp()";
    let call = "insert into t values (0) returning n, f()";
    for level in LEVELS {
        let [changer, user] = &mut *pair(&format!("{}; {table}", function(1))).await;
        ok(user, &format!("begin isolation level {level}; {call}")).await;
        assert_eq!(outcome(changer, &format!("begin; {}", function(2)), LONG).await, "00000");
        assert_eq!(ok(user, call).await[0], "1,1", "{level}");
        ok(changer, "commit").await;
        assert_eq!(ok(user, call).await[0], "2,2", "{level}");
        let overload = "create function f(int) returns int language sql as 'select 7'";
        assert_eq!(outcome(changer, overload, LONG).await, "00000");
        assert_eq!(ok(user, "select f(1)").await[0], "7", "{level}");
        ok(user, "commit").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_second_replacement_of_a_function_waits_for_the_first() {
    let [first, second] = &mut *pair("create function f() returns int return 1").await;
    ok(first, "begin; create or replace function f() returns int return 2").await;
    ok(second, "begin; select 1").await;
    let replace = outcome(second, "create or replace function f() returns int return 3", 9_000);
    let commit = async {
        pause(2_000).await;
        ok(first, "commit").await
    };
    assert_eq!(tokio::join!(replace, commit).0, "00000");
    ok(second, "commit").await;
    assert_eq!(ok(first, "select f()").await[0], "3");
}

const MOODS: &str = "create type mood as enum ('sad'); create type pair as (m mood, n int);
    create table t (id int primary key, m mood, ms mood[], p pair); create index on t (m);
    insert into t values (1, 'sad', '{sad}', '(sad,1)')";

#[tokio::test(start_paused = true)]
async fn an_open_transaction_reads_and_writes_a_new_label() {
    for level in LEVELS {
        let [changer, user] = &mut *pair(MOODS).await;
        ok(user, &format!("begin isolation level {level}; insert into t values (2, 'sad')")).await;
        assert_eq!(outcome(changer, "alter type mood add value 'glad'", LONG).await, "00000");
        ok(changer, "insert into t values (3, 'glad')").await;
        ok(user, "insert into t values (4, 'glad')").await;
        let found = ok(user, "select m from t where id = 4; commit; select m from t where id = 3");
        assert_eq!(found.await, ["glad", "SELECT 1", "COMMIT", "glad", "SELECT 1"], "{level}");
    }
}

/// The statement is bound before the label exists, and then gets the newest version of a row.
#[tokio::test(start_paused = true)]
async fn a_running_statement_that_meets_a_new_label_restarts() {
    for (column, value) in [("m", "glad"), ("ms", "{glad}"), ("p", "(glad,1)")] {
        for text in [
            format!("select {column} from t where id = 1 for update"),
            format!("select {column} from t where id + 0 = 1 order by id for update"),
            format!("update t set id = id where id = 1 returning {column}"),
        ] {
            let [changer, user] = &mut *pair(MOODS).await;
            ok(changer, "begin isolation level read committed; select from t for update").await;
            ok(user, "begin isolation level read committed; select from t").await;
            let change = async {
                pause(500).await;
                ok(changer, "alter type mood add value 'glad'").await;
                ok(changer, &format!("update t set {column} = '{value}'; commit")).await
            };
            let (found, _) = tokio::join!(Box::pin(ok(user, &text)), Box::pin(change));
            assert_eq!(found[0], value, "{text}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_of_an_enum_column_gets_a_concurrent_label() {
    for copy in [
        "create table u (like t)",
        "create table u as select id, m from t",
        "create view u as select id, m from t",
        "create table u (id int, m mood)",
        "do $$ begin create table u as select id, m from t; end $$",
    ] {
        for order in [[0, 1], [1, 0]] {
            let texts = order.map(|at| [copy, "alter type mood add value 'glad'"][at]);
            let [first, second] = &mut *pair(MOODS).await;
            ok(first, &format!("begin; {}", texts[0])).await;
            let commit = async {
                pause(700).await;
                ok(first, "commit").await
            };
            let (found, _) = tokio::join!(outcome(second, texts[1], 9_000), Box::pin(commit));
            assert_eq!(found, "00000", "{texts:?}");
            let insert = "insert into u (id, m) values (2, 'glad') returning m";
            assert_eq!(ok(first, insert).await[0], "glad", "{texts:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_a_domain_constraint_did_not_wait_for_obeys_it() {
    let setup = "create domain amount as int; create table t (n amount); create table u (n amount);
        insert into u values (-1)";
    for level in LEVELS {
        for (write, expected) in [("values (-2)", "23514"), ("select n from u", "00000")] {
            let [changer, user] = &mut *pair(setup).await;
            ok(user, &format!("begin isolation level {level}; select from t; select from u")).await;
            let change = "delete from u; alter domain amount add check (value > 0)";
            assert_eq!(outcome(changer, change, 5_000).await, "00000", "{level}");
            // An old snapshot still has the deleted row.
            let expected = if level == "read committed" { expected } else { "40001" };
            let found = outcome(user, &format!("insert into t {write}"), LONG).await;
            assert_eq!(found, expected, "{level}: {write}");
            assert_eq!(ok(user, "commit; select count(*) from t").await[1], "0");
        }
    }
}

/// The statement builds a row of the old `u`, and then waits until it may write to `t`.
#[tokio::test(start_paused = true)]
async fn a_row_type_does_not_carry_a_value_past_a_new_domain_constraint() {
    let setup = "create domain amount as int; create table t (n amount); create table u (n amount)";
    for level in LEVELS {
        let [changer, user] = &mut *pair(setup).await;
        ok(changer, "begin; alter domain amount add check (value > 0)").await;
        let text = format!(
            "begin isolation level {level};
            insert into t select n from json_populate_record(null::u, '{{\"n\": -1}}')"
        );
        let commit = async {
            pause(500).await;
            ok(changer, "commit").await
        };
        let (found, _) = tokio::join!(outcome(user, &text, 5_000), Box::pin(commit));
        assert_eq!(found, "23514", "{level}");
    }
}

/// A parent `t` with one row, and a statement that gives it a child with a second one.
const FAMILIES: [(&str, &str); 3] = [
    (
        "create table t (id int primary key) partition by list (id);
        create table a partition of t default; insert into t values (1)",
        "create table b (id int primary key); insert into b values (2);
        alter table t attach partition b for values in (2)",
    ),
    (
        "create table t (id int primary key) partition by list (id);
        create table a partition of t for values in (1); insert into t values (1)",
        "create table b (id int primary key); insert into b values (2);
        alter table t attach partition b for values in (2)",
    ),
    (
        "create table t (id int); create table a () inherits (t); insert into a values (1)",
        "create table b () inherits (t); insert into b values (2)",
    ),
];

#[tokio::test(start_paused = true)]
async fn a_reader_sees_the_children_of_its_snapshot() {
    let count = "select count(*) from t";
    for (setup, add) in FAMILIES {
        for (level, expected) in LEVELS.into_iter().zip(["2", "1", "1"]) {
            let [changer, reader] = &mut *pair(setup).await;
            ok(reader, &format!("begin isolation level {level}; {count}")).await;
            assert_eq!(outcome(changer, &format!("begin; {add}"), LONG).await, "00000");
            assert_eq!(ok(reader, count).await[0], "1", "{level}");
            ok(changer, "commit").await;
            assert_eq!(ok(reader, count).await[0], expected, "{level}");
            assert_eq!(ok(reader, &format!("commit; {count}")).await[1], "2", "{level}");
        }
    }
}

/// Each transaction reads what the other writes, so they cannot both commit.
#[tokio::test(start_paused = true)]
async fn a_new_child_is_no_phantom() {
    for (setup, add) in FAMILIES {
        let [changer, reader] = &mut *pair(&format!("{setup}; create table log (n int)")).await;
        ok(reader, "begin; select count(*) from t").await;
        ok(changer, &format!("begin; select count(*) from log; {add}; commit")).await;
        let end = run(reader, "insert into log values (1); commit").await;
        assert_eq!(end.map_err(|error| code_of(error.state)), Err("40001"), "{add}");
    }
}

/// The statement is bound to the old parent, and then waits for a table that the change holds.
#[tokio::test(start_paused = true)]
async fn a_statement_whose_snapshot_passes_a_new_child_finds_it() {
    for (setup, add) in FAMILIES {
        for level in LEVELS {
            let [changer, reader] = &mut *pair(&format!("{setup}; create table u (n int)")).await;
            ok(changer, "begin; alter table u add x int; insert into u values (1)").await;
            let text = format!("begin isolation level {level}; select count(*) from t, u");
            let change = async {
                pause(300).await;
                ok(changer, &format!("{add}; commit")).await
            };
            let (found, _) = tokio::join!(Box::pin(ok(reader, &text)), Box::pin(change));
            assert_eq!(found[1], "2", "{level}: {add}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_a_new_partition_did_not_wait_for_obeys_its_constraints() {
    let setup = "create table keys (id int primary key); insert into keys values (1), (2);
        create table t (id int references keys) partition by list (id);
        create table a partition of t for values in (1);
        create table b (id int); insert into b values (2)";
    for (write, expected) in
        [("insert into b values (1)", "23514"), ("delete from keys where id = 2", "23503")]
    {
        for level in LEVELS {
            let [changer, user] = &mut *pair(setup).await;
            ok(user, &format!("begin isolation level {level}; select from t")).await;
            let attach = "alter table t attach partition b for values in (2)";
            assert_eq!(outcome(changer, attach, 5_000).await, "00000");
            let expected = if level == "read committed" { expected } else { "40001" };
            assert_eq!(
                state(user, &format!("{write}; commit")).await,
                expected,
                "{level}: {write}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_reader_beside_an_expression_index_sees_all_rows_and_maintains_it() {
    let find = "select count(*) from t where n % 10 = 7 and n > 0";
    for rows in [20, 110] {
        let setup = format!(
            "create table t (id int primary key, n int);
            insert into t select g, g from generate_series(1, {rows}) g"
        );
        let indexes = ["create index on t ((n % 10))", "create index on t (id) where n > 0"];
        for (at, level) in LEVELS.into_iter().enumerate() {
            for (index, is_block) in [(indexes[at % 2], false), (indexes[(at + 1) % 2], true)] {
                let case = format!("{rows}, {index}, {level}, {is_block}");
                let [builder, reader] = &mut *pair(&setup).await;
                if is_block {
                    ok(builder, &format!("begin; {index}")).await;
                }
                let begin = format!("begin isolation level {level}; {find}");
                assert_eq!(outcome(reader, &begin, LONG).await, "00000", "{case}");
                // Any write within the reader's uncertainty interval would make it advance.
                pause(600).await;
                let build = if is_block { "commit" } else { index };
                assert_eq!(outcome(builder, build, 20_000).await, "00000", "{case}");
                assert_eq!(ok(reader, find).await[0], (rows / 10).to_string(), "{case}");
                ok(reader, "update t set n = 17 where id = 1; commit").await;
                ok(builder, "set enable_seqscan = off").await;
                assert_eq!(ok(builder, find).await[0], (rows / 10 + 1).to_string(), "{case}");
            }
        }
    }
}

/// Small tables are indexed by the statement, larger ones by a job in batches or by ingestion.
#[tokio::test(start_paused = true)]
async fn an_index_build_neither_waits_for_row_locks_nor_fails_their_holders() {
    let parts = "partition by list (id); create table a partition of t default";
    let indexes = ["create index on t ((-n))", "create unique index on t (n, id) where n > 0"];
    let cases = [("", 3, 0), (parts, 3, 0), ("", 120, 0), ("", 120, 50), (parts, 120, 50)];
    for (number, (variant, rows, threshold)) in cases.into_iter().enumerate() {
        for (at, level) in LEVELS.into_iter().enumerate() {
            for is_block in [false, true] {
                let index = indexes[(number + at + usize::from(is_block)) % 2];
                let case = (variant, rows, threshold, level, is_block);
                let setup = format!(
                    "create table t (id int primary key, n int) {variant};
                    insert into t select g, g from generate_series(1, {rows}) g;
                    set ingest_threshold = {threshold}"
                );
                let [builder, user] = &mut *pair(&setup).await;
                ok(user, &format!("begin isolation level {level}")).await;
                ok(user, "select from t where id < 3 for update").await;
                let build = if is_block { format!("begin; {index}") } else { index.to_owned() };
                assert_eq!(outcome(builder, &build, 1_900).await, "00000", "{case:?}");
                let lock = "select from t where id = 3 for update nowait";
                assert_eq!(outcome(user, lock, 500).await, "00000", "{case:?}");
                if is_block {
                    ok(builder, "commit").await;
                }
                ok(user, "update t set n = 500 where id = 1; delete from t where id = 3").await;
                assert_eq!(outcome(user, "commit", LONG).await, "00000", "{case:?}");
                ok(builder, "set enable_seqscan = off").await;
                let find = "select string_agg(n::text, ' ' order by n) from t where ";
                for only in ["-n in (-1, -2, -3, -500)", "n > 0 and n in (1, 2, 3, 500)"] {
                    assert_eq!(ok(builder, &format!("{find}{only}")).await[0], "2 500", "{case:?}");
                }
            }
        }
    }
}

/// The reader spans the build, and then reads rows that were written under the new definition.
#[tokio::test(start_paused = true)]
async fn an_ingested_expression_index_admits_readers() {
    let rows = "insert into t select g, g from generate_series(1, 60) g; set ingest_threshold = 25";
    let parts = "partition by hash (id);
        create table a partition of t for values with (modulus 2, remainder 0);
        create table b partition of t for values with (modulus 2, remainder 1)";
    let find = "select count(*) from t where -n < -50 and n > 10";
    for variant in ["", parts] {
        for (level, last) in LEVELS.into_iter().zip(["9", "10", "10"]) {
            let case = (variant, level);
            let setup = format!("create table t (id int primary key, n int) {variant}; {rows}");
            let [builder, reader] = &mut *pair(&setup).await;
            // The other partition, if there is one, is first used after the build.
            ok(reader, &format!("begin isolation level {level}; select from t where id = 1")).await;
            pause(600).await;
            let build = "begin; create unique index on t (id, (-n)) where n > 10;
                create index on t ((-n))";
            assert_eq!(outcome(builder, build, 5_000).await, "00000", "{case:?}");
            assert_eq!(outcome(reader, "select from t where id = 1", 100).await, "00000");
            // The change of the row that it has read keeps the reader at its snapshot.
            ok(builder, "commit; update t set n = 5 where id in (1, 60)").await;
            assert_eq!(ok(reader, find).await[0], last, "{case:?}");
            ok(reader, "commit; update t set n = 70 where id < 3; set enable_seqscan = off").await;
            assert_eq!(ok(reader, find).await[0], "11", "{case:?}");
            assert_eq!(ok(reader, "select count(*) from t where -n = -5").await[0], "2");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_expression_index_admits_readers_of_a_very_large_table() {
    let parts = "partition by list (id); create table rest partition of t default";
    for variant in ["", parts] {
        let setup = format!(
            "create table t (id int primary key, n int) {variant};
            insert into t select g, g from generate_series(1, 120) g"
        );
        let [builder, reader] = &mut *pair(&setup).await;
        for threshold in [0, 2] {
            ok(builder, &format!("set ingest_threshold = {threshold}")).await;
            ok(builder, "begin; create index on t ((-n))").await;
            assert_eq!(outcome(reader, "select from t", LONG).await, "00000", "{threshold}");
            assert_eq!(ok(builder, "select id from t where -n = -7; rollback").await[0], "7");
        }
    }
}

/// A rolled-back build leaves its values in the rows, and the next column gets the same ID.
#[tokio::test(start_paused = true)]
async fn a_new_column_finds_no_value_of_a_failed_build() {
    let setup = "create table t (id int primary key, n int); insert into t values (1, 1)";
    let [builder, _] = &mut *pair(setup).await;
    let before = ok(builder, "select xmin, t from t").await;
    ok(builder, "begin; update t set n = 2; create index on t ((-n)); rollback").await;
    ok(builder, "begin; create index on t ((-n)); rollback").await;
    assert_eq!(ok(builder, "select xmin, t from t").await, before);
    ok(builder, "alter table t add m int").await;
    assert_eq!(ok(builder, "select count(*) from t where m is null").await[0], "1");
}

/// The next build stores its values under the same ID as the one that was rolled back.
#[tokio::test(start_paused = true)]
async fn a_partial_index_finds_no_value_of_a_failed_build() {
    let setup = "create table t (id int primary key, n int); insert into t values (1, 1), (2, 0)";
    let [builder, _] = &mut *pair(setup).await;
    ok(builder, "begin; savepoint s; create index on t (id) where n > 0; rollback to s").await;
    assert_eq!(state(builder, "create index on t ((1 / n))").await, "22012");
    ok(builder, "rollback to s; create unique index on t ((n * 0)) where n = 0; commit").await;
    assert_eq!(ok(builder, "select id from t where n = 0").await, ["2", "SELECT 1"]);
    assert_eq!(state(builder, "insert into t values (3, 0)").await, "23505");
}

#[tokio::test(start_paused = true)]
async fn a_default_partition_takes_no_row_of_a_new_partition() {
    let setup = "create table t (id int, n int) partition by list (id);
        create table a partition of t for values in (1);
        create table rest partition of t default partition by list (n);
        create table leaf partition of rest for values in (0); create table b (id int, n int)";
    let attach = "alter table t attach partition b for values in (2)";
    for level in LEVELS {
        for target in ["rest", "leaf"] {
            let [changer, user] = &mut *pair(setup).await;
            let (begin, insert) = (
                format!("begin isolation level {level}"),
                format!("insert into {target} values (2, 0)"),
            );
            ok(user, &format!("{begin}; {insert}")).await;
            assert_eq!(outcome(changer, attach, LONG).await, "waits", "{level}");
            ok(user, &format!("rollback; {begin}; select from t; insert into a values (1, 0)"))
                .await;
            assert_eq!(outcome(changer, attach, 5_000).await, "00000", "{level}");
            let expected = if level == "read committed" { "23514" } else { "40001" };
            assert_eq!(state(user, &format!("{insert}; commit")).await, expected, "{level}");
        }
    }
}

/// `t` has a default partition, which has partitions, and `t` is a partition itself.
const THREE_LEVELS: &str = "create table top (id int, n int) partition by range (n);
    create table t partition of top for values from (0) to (10) partition by list (id);
    create table rest partition of t default partition by list (n);
    create table leaf partition of rest for values in (0);
    create table b (id int, n int); create table c (id int, n int)";

#[tokio::test(start_paused = true)]
async fn a_new_partition_waits_for_rows_that_reach_the_default_one_indirectly() {
    let attach = "alter table t attach partition b for values in (2)";
    for level in LEVELS {
        for write in [
            "insert into top values (2, 0)",
            "update top set id = 2",
            "alter table rest attach partition c for values in (1)",
        ] {
            let [changer, user] = &mut *pair(THREE_LEVELS).await;
            ok(changer, "insert into top values (1, 0); insert into c values (2, 1)").await;
            ok(user, &format!("begin isolation level {level}; {write}")).await;
            assert_eq!(outcome(changer, attach, LONG).await, "waits", "{level}: {write}");
            ok(user, "commit").await;
            assert_eq!(state(changer, attach).await, "23514", "{level}: {write}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_attached_table_must_fit_the_bounds_of_all_ancestors() {
    let [changer, _] = &mut *pair(THREE_LEVELS).await;
    ok(changer, "alter table t attach partition b for values in (2)").await;
    for (row, bound, expected) in [
        ("2, 1", "for values in (1)", "23514"),
        ("3, 10", "for values in (10)", "23514"),
        ("3, 10", "default", "23514"),
        ("3, 1", "for values in (1)", "00000"),
    ] {
        ok(changer, &format!("delete from c; insert into c values ({row})")).await;
        let attach = format!("alter table rest attach partition c {bound}");
        assert_eq!(outcome(changer, &attach, LONG).await, expected, "{row} {bound}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_volatility_applies_from_the_next_statement() {
    let setup = "create table log (n int); create function f(n int) returns int stable
        language plpgsql as 'begin if n > 0 then insert into log values (n); end if; return n; end'";
    for level in LEVELS {
        let [changer, user] = &mut *pair(setup).await;
        ok(user, &format!("begin isolation level {level}; select f(0)")).await;
        ok(user, "declare early cursor for select f(1)").await;
        assert_eq!(outcome(changer, "alter function f volatile", LONG).await, "00000");
        assert_eq!(ok(user, "select f(2)").await[0], "2", "{level}");
        // READ COMMITTED starts the cursor before it takes a new snapshot, with a plan that expects
        // no write. At the other levels the cursor starts later, with a new plan.
        let has_old_plan = level == "read committed";
        let expected = if has_old_plan { "0A000" } else { "00000" };
        assert_eq!(outcome(user, "savepoint s; fetch early", LONG).await, expected, "{level}");
        ok(user, "rollback to s").await;
        assert_eq!(outcome(changer, "alter function f stable", LONG).await, "00000");
        assert_eq!(state(user, "savepoint s; select f(3)").await, "0A000", "{level}");
        ok(user, "rollback to s; commit").await;
        // The cursor writes during its FETCH, which was rolled back.
        assert_eq!(ok(changer, "select sum(n) from log").await[0], "2", "{level}");
    }
}

const PARTITIONED: &str = "create table t (id int primary key) partition by list (id);
    create table a partition of t for values in (1, 3);
    create table b (id int primary key); insert into b values (2)";
const ATTACH: &str = "alter table t attach partition b for values in (2, 4)";

#[tokio::test(start_paused = true)]
async fn a_writer_that_a_new_partition_did_not_wait_for_uses_it() {
    for level in LEVELS {
        let [changer, user] = &mut *pair(PARTITIONED).await;
        ok(user, &format!("begin isolation level {level}; insert into t values (1)")).await;
        assert_eq!(outcome(changer, ATTACH, 5_000).await, "00000", "{level}");
        ok(user, "insert into t values (4); delete from t where id = 2; commit").await;
        assert_eq!(ok(changer, "select id from t order by 1").await, ["1", "4", "SELECT 2"]);
    }
}

/// The DELETE must follow the new partition, whose row it has missed, and precede it.
#[tokio::test(start_paused = true)]
async fn a_new_partition_is_no_phantom_for_a_writer() {
    let [changer, user] = &mut *pair(&format!("{PARTITIONED}; create table log (n int)")).await;
    ok(user, "begin; delete from t").await;
    ok(changer, &format!("begin; select count(*) from log; {ATTACH}; commit")).await;
    assert_eq!(state(user, "insert into log values (1); commit").await, "40001");
}

#[tokio::test(start_paused = true)]
async fn concurrent_attachments_both_commit() {
    let [one, two] = &mut *pair(&format!("{PARTITIONED}; create table c (like b)")).await;
    ok(one, &format!("begin; {ATTACH}")).await;
    ok(two, "begin; select 1").await;
    let commit = async {
        pause(1_000).await;
        ok(one, "commit").await
    };
    let attach = ok(two, "alter table t attach partition c for values in (5); commit");
    tokio::join!(Box::pin(commit), Box::pin(attach));
    assert_eq!(ok(one, "insert into t values (4), (5)").await, ["INSERT 0 2"]);
}

#[tokio::test(start_paused = true)]
async fn a_transaction_that_begins_beside_a_first_child_notices_it() {
    let setup = "create table t (id int); insert into t values (1); create table log (n int)";
    for (level, count, end) in [
        ("read committed", "2", "00000"),
        ("repeatable read", "1", "00000"),
        ("serializable", "1", "40001"),
    ] {
        let [changer, user] = &mut *pair(setup).await;
        ok(changer, "begin; create table b () inherits (t); insert into b values (2)").await;
        let begin = format!("begin isolation level {level}; select count(*) from t");
        assert_eq!(outcome(user, &begin, LONG).await, "00000", "{level}");
        ok(changer, "select count(*) from log; commit").await;
        assert_eq!(ok(user, "select count(*) from t").await[0], count, "{level}");
        assert_eq!(outcome(user, "insert into log values (1); commit", LONG).await, end, "{level}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_first_child_keeps_an_earlier_lock_of_its_parent() {
    let [changer, user] = &mut *pair("create table t (id int primary key)").await;
    for change in
        ["lock t in share mode; create table b ()", "create table b (up int references t)"]
    {
        ok(changer, &format!("begin; {change} inherits (t)")).await;
        assert_eq!(outcome(user, "select from t", LONG).await, "00000", "{change}");
        assert_eq!(outcome(user, "insert into t values (1)", LONG).await, "waits", "{change}");
        ok(changer, "rollback").await;
    }
}

/// The DELETE reads its rows while the job runs, and commits after the job has passed them.
#[tokio::test(start_paused = true)]
async fn a_slow_delete_leaves_no_entry_in_a_new_expression_index() {
    for (threshold, delay) in [(0, 0), (0, 20), (0, 60), (50, 0), (50, 20), (50, 60)] {
        let cluster = txn_testing::LocalCluster::new();
        let node = super::engine(&cluster);
        let [builder, user] = &mut *Box::new([super::session(&node), super::session(&node)]);
        let setup = format!(
            "create table t (id int primary key, n int); set ingest_threshold = {threshold};
            insert into t select g, g from generate_series(1, 600) g"
        );
        ok(builder, &setup).await;
        cluster.set_apply_delay(std::time::Duration::from_millis(5));
        let delete = async {
            pause(20 + delay).await;
            ok(user, "delete from t where id = 590 and pg_sleep(n / 590) is not null").await;
        };
        let build = outcome(builder, "create index on t ((-n))", 60_000);
        assert_eq!(tokio::join!(Box::pin(build), Box::pin(delete)).0, "00000");
        ok(builder, "set enable_seqscan = off").await;
        let found = ok(builder, "select count(n) from t where -n < -500").await;
        assert_eq!(found[0], "99", "{threshold}, {delay}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_index_job_fails_on_a_row_that_its_value_makes_too_large() {
    let setup = "create table t (id int primary key, n int); set ingest_threshold = 50;
        insert into t select g, case g when 1 then 8000000 else 1 end from generate_series(1, 120) g;
        alter table t add body text; update t set body = repeat('x', n)";
    let [builder, _] = &mut *pair(setup).await;
    let build = "create index on t using gin ((array[body || ''])) where id > 0";
    assert_eq!(outcome(builder, build, 20_000).await, "54000");
}
