//! Tests the cost of compiled PL/pgSQL, its limits, and that it follows other sessions' changes.

use allocator::counting::{Allocated, allocated};
use sql::interrupt::Reason;
use sql::memory::Memory;
use sql::session::{Session, SqlEngine};
use txn_testing::LocalCluster;

use super::{db, first, new_session, ok, session, sessions_on_two_nodes, state};

const SCHEMA: &str = "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 0);
    CREATE DOMAIN positive AS int CHECK (VALUE > 0);
    CREATE FUNCTION inlined(n int) RETURNS int LANGUAGE sql AS 'SELECT n + 1';
    CREATE FUNCTION called(n int) RETURNS int LANGUAGE plpgsql AS
        'DECLARE m int := n * 2; BEGIN IF m > 9 THEN m := m - 1; END IF; RETURN m + 1; END'";

async fn cost(client: &mut Session, statement: &str) -> Allocated {
    let before = allocated();
    ok(client, statement).await;
    let after = allocated();
    Allocated { count: after.count - before.count, bytes: after.bytes - before.bytes }
}

/// Returns what each of the turns 1,001 to 3,000 of a loop allocates, rounded down.
async fn cost_of_turn(client: &mut Session, body: &str) -> Allocated {
    let create = format!(
        "CREATE OR REPLACE FUNCTION looped(last int) RETURNS void LANGUAGE plpgsql AS $$
        DECLARE n bigint := 0; k int; f float8; p positive := 1; s text := ''; a int[] := '{{1}}';
            r record; at timestamptz; two int[] := '{{1,2}}';
        BEGIN SELECT 1 AS x INTO r; FOR i IN 1..last LOOP {body} END LOOP; END $$"
    );
    for statement in [&create, "SELECT looped(3)", "SELECT looped(3)"] {
        ok(client, statement).await;
    }
    let few = cost(client, "SELECT looped(1000)").await;
    let many = cost(client, "SELECT looped(3000)").await;
    let per_turn = |many: u64, few: u64| many.saturating_sub(few) / 2_000;
    Allocated { count: per_turn(many.count, few.count), bytes: per_turn(many.bytes, few.bytes) }
}

#[tokio::test(start_paused = true)]
async fn a_turn_of_a_loop_has_few_allocations() {
    let mut client = new_session();
    ok(&mut client, SCHEMA).await;
    let mut excess = Vec::new();
    for (body, most) in [
        ("n := n + i;", 0),
        ("IF i % 2 = 0 THEN k := n; ELSE f := random() * i; END IF; CONTINUE WHEN i > 5;", 0),
        ("DECLARE x int := i; BEGIN WHILE x < i + 2 LOOP x := x + 1; END LOOP; END;", 0),
        ("CASE i % 3 WHEN 0, 1 THEN k := inlined(i); ELSE p := i; END CASE;", 0),
        ("FOR j IN 1..2 LOOP n := n + r.x + two[j]; END LOOP; at := now();", 0),
        ("FOREACH k IN ARRAY two LOOP n := n + k; END LOOP;", 1),
        ("a := a || i; a[i] := a[i] + 1;", 0),
        ("s := s || 'abc';", 2),
        ("SELECT n + 1 INTO k;", 2),
        // This includes the read, which the test cluster serves on the same thread.
        ("SELECT v INTO k FROM t WHERE id = 1;", 60),
        ("k := called(i);", 20),
    ] {
        let count = cost_of_turn(&mut client, body).await.count;
        excess.extend((count > most).then(|| format!("{count} for {body}")));
    }
    assert_eq!(excess, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn appending_does_not_copy_the_variable() {
    let mut client = new_session();
    ok(&mut client, SCHEMA).await;
    // A copy would take 80 kB on average.
    for body in [
        "a := array_append(a, cardinality(a));",
        "a := a || two;",
        "a[i] := i;",
        "a := a || called(i);",
        "s := s || called(i) || 'many more bytes than the call itself needs';",
        "s := s || i || repeat('x', 40);",
        "FOREACH k IN ARRAY two LOOP s := s || repeat('x', 20); END LOOP;",
    ] {
        let bytes = cost_of_turn(&mut client, body).await.bytes;
        assert!(bytes < 20_000, "{bytes} bytes for {body}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_has_few_allocations() {
    let mut client = new_session();
    ok(&mut client, SCHEMA).await;
    let calls = |count: u32| format!("SELECT sum(called(g)) FROM generate_series(1, {count}) g");
    ok(&mut client, &calls(3)).await;
    let (few, many) =
        (cost(&mut client, &calls(1_000)).await, cost(&mut client, &calls(3_000)).await);
    let count = (many.count - few.count) / 2_000;
    // This includes the calling query's work for one row.
    assert!(count <= 36, "{count} allocations");
}

#[tokio::test(start_paused = true)]
async fn an_endless_loop_yields_and_can_be_cancelled() {
    let mut client = new_session();
    for body in ["LOOP END LOOP", "WHILE true LOOP n := 1 - n; END LOOP", "LOOP CONTINUE; END LOOP"]
    {
        let (interrupt, block) =
            (client.interrupt(), format!("DO 'DECLARE n int; BEGIN {body}; END'"));
        // Both run on one thread, so the second proceeds only while the first yields.
        let cancel = async {
            for _ in 0..20 {
                tokio::task::yield_now().await;
            }
            interrupt.raise(Reason::User);
        };
        assert_eq!(tokio::join!(state(&mut client, &block), cancel).0, "57014", "{body}");
        interrupt.clear();
    }
}

#[tokio::test(start_paused = true)]
async fn growing_variables_and_kept_functions_stay_within_the_budget() {
    let (cluster, memory) = (LocalCluster::new(), Memory::new(32 << 20));
    let mut client = session(&SqlEngine::new(db(&cluster), cluster.env.clone(), memory.clone()));
    for body in ["s := s || big", "a := a || big", "a[i] := big", "a[i * 100000] := ''"] {
        let block = format!(
            "DO $$DECLARE s text := ''; a text[]; big text := repeat('x', 500000);
            BEGIN FOR i IN 1..100 LOOP {body}; END LOOP; END$$"
        );
        assert_eq!(state(&mut client, &block).await, "53200", "{body}");
        assert_eq!(memory.used(), 0, "{body}");
    }
    let body = format!("BEGIN RETURN n; {} END", "n := n + 1;".repeat(500));
    for at in 0..20 {
        let create =
            format!("CREATE FUNCTION f{at}(n int) RETURNS int LANGUAGE plpgsql AS '{body}'");
        ok(&mut client, &create).await;
        assert_eq!(first(&mut client, &format!("SELECT f{at}(7)")).await, "7");
    }
    assert!((1 << 20..=5 << 20).contains(&memory.used()), "{}", memory.used());
    ok(&mut client, "DISCARD PLANS").await;
    assert_eq!(memory.used(), 0);
}

#[tokio::test(start_paused = true)]
async fn kept_plans_follow_the_changes_of_another_node() {
    let (mut caller, mut admin) = sessions_on_two_nodes();
    ok(&mut admin, SCHEMA).await;
    let create = "CREATE ROLE plain; GRANT SELECT ON t TO plain;
        CREATE FUNCTION f(n int) RETURNS int LANGUAGE plpgsql AS $$DECLARE p positive; k int; BEGIN
            p := inlined(n); SELECT v INTO k FROM t WHERE id = 1; RETURN p + k + called(0); END$$";
    ok(&mut admin, create).await;
    ok(&mut caller, "SET ROLE plain").await;
    let replace = "CREATE OR REPLACE FUNCTION";
    for (change, expected) in [
        ("SELECT".to_owned(), "3"),
        (format!("{replace} inlined(n int) RETURNS int LANGUAGE sql AS 'SELECT n + 10'"), "12"),
        (
            format!(
                "{replace} called(n int) RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN 9; END'"
            ),
            "20",
        ),
        ("ALTER TABLE t DROP v, ADD v int DEFAULT 100".to_owned(), "120"),
        ("REVOKE EXECUTE ON FUNCTION inlined FROM PUBLIC".to_owned(), "42501"),
        ("GRANT EXECUTE ON FUNCTION inlined TO plain".to_owned(), "120"),
        ("REVOKE EXECUTE ON FUNCTION called FROM PUBLIC".to_owned(), "42501"),
        ("GRANT EXECUTE ON FUNCTION called TO plain".to_owned(), "120"),
        ("REVOKE SELECT ON t FROM plain".to_owned(), "42501"),
        ("GRANT pg_read_all_data TO plain".to_owned(), "120"),
        ("ALTER DOMAIN positive ADD CHECK (VALUE < 5)".to_owned(), "23514"),
        (
            format!("{replace} f(n int) RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN -n; END'"),
            "-1",
        ),
    ] {
        ok(&mut admin, &change).await;
        for _ in 0..3 {
            let result = super::run(&mut caller, "SELECT f(1)").await;
            let result = result.map_or_else(|it| it.state.as_str().to_owned(), |it| it[0].clone());
            assert_eq!(result, expected, "after {change}");
        }
    }
}
