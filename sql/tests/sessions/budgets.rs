//! Tests that what statements and sessions allocate is charged, refused at a limit, and freed.

use std::sync::Arc;

use sql::accounts::{Charge, MAX_ROLE_BYTES, Payer};
use sql::memory::Memory;
use sql::session::{Session, SqlEngine, login};
use txn_testing::LocalCluster;

use super::{db, ok, run, session, state};

const BUDGET: usize = 32 << 20;

fn small_engine() -> (Arc<SqlEngine>, Memory) {
    let (cluster, memory) = (LocalCluster::new(), Memory::new(BUDGET));
    (SqlEngine::new(db(&cluster), cluster.env.clone(), memory.clone()), memory)
}

fn looped(declarations: &str, count: usize, statement: &str) -> String {
    format!(
        "DO $$DECLARE {declarations} BEGIN FOR i IN 1..{count} LOOP {statement}; END LOOP; END$$"
    )
}

#[tokio::test(start_paused = true)]
async fn a_statement_cannot_keep_more_than_the_budget() {
    let (engine, memory) = small_engine();
    let mut session = session(&engine);
    let large = "big text := repeat('x', 1000000);";
    let variables: String = (0..100).map(|at| format!("v{at} text := big || {at};")).collect();
    let functions = [
        "rows() RETURNS SETOF text AS $$BEGIN FOR i IN 1..100 LOOP \
         RETURN NEXT repeat('x', 1000000); END LOOP; RAISE 'unbounded'; END$$",
        "queries() RETURNS SETOF text AS $$BEGIN FOR i IN 1..100 LOOP \
         RETURN QUERY SELECT repeat('x', 1000000); END LOOP; RAISE 'unbounded'; END$$",
    ];
    for function in functions {
        ok(&mut session, &format!("CREATE FUNCTION {function} LANGUAGE plpgsql")).await;
    }
    let tables = "CREATE TABLE parent (key text PRIMARY KEY);
        CREATE TABLE child (key text REFERENCES parent INITIALLY DEFERRED);
        CREATE TABLE watched (key text);
        CREATE FUNCTION refuse() RETURNS trigger AS 'BEGIN RAISE $$unbounded$$; END' LANGUAGE plpgsql;
        CREATE CONSTRAINT TRIGGER later AFTER INSERT ON watched INITIALLY DEFERRED
            FOR EACH ROW EXECUTE FUNCTION refuse()";
    ok(&mut session, tables).await;
    let numbers = "('[' || repeat('1e131000,', 1000) || '1]')::jsonb";
    for statement in [
        looped(large, 100, "RAISE NOTICE '%', big"),
        looped(large, 100, "RAISE NOTICE 'x' USING DETAIL = big; COMMIT"),
        looped(
            large,
            1,
            &format!("RAISE '{}'{}", "%".to_owned() + &" %".repeat(99), ", big".repeat(100)),
        ),
        looped(&format!("{large} {variables}"), 1, "NULL"),
        looped("c refcursor;", 900, "c := NULL; OPEN c FOR SELECT repeat('x', 100000)"),
        looped("", 900, "PERFORM set_config('a.b' || i, repeat('x', 60000), false)"),
        looped("", 1, "EXECUTE 'SELECT ARRAY[' || repeat('1,', 100000) || '1]'"),
        looped("r record := ROW(1);", 60, "SELECT r a, r b INTO r"),
        "SELECT count(*) FROM generate_series(1, 80000) WHERE NOT pg_advisory_unlock(1)".to_owned(),
        "SELECT a = a FROM array_fill(repeat('x', 100000), ARRAY[1000]) a".to_owned(),
        looped("a int[] := '{1}';", 1, "a[3000000] := 1"),
        looped(large, 1, &format!("PERFORM ARRAY[{}] IS NULL", vec!["big"; 100].join(", "))),
        looped("", 1_000, "INSERT INTO child VALUES (repeat('x', 60000))"),
        looped("", 1_000, "INSERT INTO watched VALUES (repeat('x', 60000))"),
        format!("SELECT pg_column_size({numbers})"),
        format!("SELECT length(jsonb_send({numbers}))"),
        format!("COPY (SELECT {numbers}) TO STDOUT (FORMAT binary)"),
        "SELECT count(*) FROM json_table((SELECT jsonb_agg(g) FROM generate_series(1, 1000) g), '$[*]'
            PASSING repeat('x', 100000) AS x COLUMNS (a text PATH '$x'))"
            .to_owned(),
        "SELECT count(*) FROM rows()".to_owned(),
        "SELECT count(*) FROM queries()".to_owned(),
        "COPY (SELECT array_fill(1e131000, ARRAY[1000])) TO STDOUT".to_owned(),
    ] {
        assert_eq!(state(&mut session, &statement).await, "53200", "{statement:.120}");
        ok(&mut session, "SELECT 1").await;
        assert_eq!(memory.used(), 0, "{statement:.120}");
    }
}

#[tokio::test(start_paused = true)]
async fn small_pieces_of_session_state_add_up_and_are_freed() {
    let (engine, memory) = small_engine();
    let mut session = session(&engine);
    let list = vec!["1"; 200].join(" + ");
    let statements: [&dyn Fn(usize) -> String; 4] = [
        &|at| format!("PREPARE p{at} AS SELECT {list}, '{}'", "x".repeat(30_000)),
        &|at| format!("DECLARE c{at} CURSOR WITH HOLD FOR SELECT repeat('x', 100000)"),
        &|at| format!("SET a.b{at} = '{}'", "x".repeat(60_000)),
        &|at| format!("DECLARE c{at} CURSOR WITH HOLD FOR SELECT length('{}')", "x".repeat(60_000)),
    ];
    for statement in statements {
        let mut at = 0;
        let error = loop {
            at += 1;
            if let Err(error) = run(&mut session, &statement(at)).await {
                break error;
            }
            assert!(at < 500, "{:.60} is not charged", statement(at));
        };
        assert_eq!(error.state.as_str(), "53200", "{:.60}", statement(at));
        assert!((BUDGET / 4..=BUDGET / 2).contains(&memory.used()), "{:.60}", statement(at));
        ok(&mut super::session(&engine), "SELECT length(repeat('x', 5000000))").await;
        ok(&mut session, "DISCARD ALL").await;
        assert_eq!(memory.used(), 0, "{:.60}", statement(at));
    }
    let name = |at: usize| format!("{at}{}", "x".repeat(1 << 20));
    let mut refused = 0;
    for at in 0..20 {
        refused += usize::from(session.parse(&name(at), "SELECT 1", &[]).await.is_err());
    }
    assert_eq!(refused, 5, "names count too");
    drop(session);
    assert_eq!(memory.used(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_rollback_does_not_restore_discarded_settings() {
    let mut session = session(&small_engine().0);
    for statement in ["SET a.b = 'secret'", "DISCARD ALL", "BEGIN", "ROLLBACK"] {
        ok(&mut session, statement).await;
    }
    assert_eq!(ok(&mut session, "SHOW a.b").await[0], "");
}

#[tokio::test(start_paused = true)]
async fn channels_are_charged_until_they_end() {
    let (engine, memory) = small_engine();
    let mut session = session(&engine);
    ok(&mut session, &looped("", 2_000, "EXECUTE 'LISTEN c' || i")).await;
    assert!(memory.used() > 0);
    ok(&mut session, "UNLISTEN *").await;
    assert_eq!(memory.used(), 0);
}

/// Logs in as a new role. Accounts are shared by the whole process, so each test passes its own
/// number of OIDs to skip.
pub(super) async fn new_role(
    engine: &Arc<SqlEngine>,
    name: &str,
    skipped: usize,
) -> (Session, Payer) {
    let mut root = session(engine);
    ok(&mut root, &looped("", skipped, &format!("EXECUTE 'CREATE ROLE {name}' || i"))).await;
    ok(&mut root, &format!("CREATE USER {name}; GRANT ALL ON SCHEMA public TO {name}")).await;
    let oid = ok(&mut root, &format!("SELECT '{name}'::regrole::oid")).await[0]
        .parse()
        .expect("succeeds");
    let (role, _) = login(engine, name, "defaultdb").await.expect("succeeds");
    (session(engine).of_role(role), Payer::Role(oid))
}

#[tokio::test(start_paused = true)]
async fn a_role_that_loads_too_many_types_fails_alone() {
    let engine = super::engine(&LocalCluster::new());
    let (mut other, _) = new_role(&engine, "other", 0).await;
    let (mut greedy, account) = new_role(&engine, "greedy", 200).await;
    ok(&mut greedy, &looped("r record := ROW(1);", 1_000, "SELECT r a INTO r")).await;
    assert!((1..64 << 10).contains(&account.used()), "nested rows reuse a few shapes");
    // Filling the account through SQL takes some hundred thousand shapes.
    let filler = MAX_ROLE_BYTES - account.used() - (64 << 10);
    let _filler = account.within(|| Charge::new(filler)).unwrap();
    let shapes = looped("r record;", 1_000, "EXECUTE 'SELECT 1 greedy' || i INTO r");
    assert_eq!(state(&mut greedy, &shapes).await, "54000");
    let labels: Vec<_> = (0..1_000).map(|at| format!("'greed{at}'")).collect();
    let create = &format!("CREATE TYPE after_greed AS ENUM ('a', {})", labels.join(", "));
    assert_eq!(state(&mut greedy, create).await, "54000");
    ok(&mut other, create).await;
    ok(&mut other, &looped("r record;", 10, "EXECUTE 'SELECT 1 other' || i INTO r")).await;
    ok(&mut session(&engine), "CREATE TYPE of_root AS (a int)").await;
    assert_eq!(ok(&mut greedy, "SELECT 'a'::after_greed").await[0], "a");
}

#[tokio::test(start_paused = true)]
async fn a_type_cannot_expand_exponentially() {
    let mut session = session(&super::engine(&LocalCluster::new()));
    let of = |ty: &str| (0..1_200).map(|at| format!("f{at} {ty}")).collect::<Vec<_>>().join(", ");
    ok(&mut session, &format!("CREATE TYPE inner_row AS ({})", of("int"))).await;
    let outer = format!("CREATE TYPE outer_row AS ({})", of("inner_row"));
    assert_eq!(state(&mut session, &outer).await, "54000");
}
