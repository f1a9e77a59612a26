//! A repeated query that is a whole transaction runs without leases, until anything changes.

use std::sync::Arc;
use std::time::Duration;

use sql::session::{Session, SqlEngine, TxnStatus};
use txn_testing::{FaultTrigger, LocalCluster, SendFault};

use super::execute;
use crate::{engine, ok, outcome, pause, rows, run, session};

const TABLES: &str = "create role reader; create role keeper; create role team;
    create table t (id int primary key, n int); insert into t values (1, 10);
    grant select on t to reader, team; grant team to keeper;
    create view v as select * from t; alter view v owner to keeper";
const QUERY: &str = "select n from t where id = $1";
const REPLACE: &str = "drop table t cascade; create table t (id int primary key, n int);
    insert into t values (1, 11)";

/// Returns a node whose reads are requests, and a session on a second one.
async fn two_nodes() -> (Arc<LocalCluster>, Arc<SqlEngine>, Session) {
    let cluster = LocalCluster::new();
    let (here, mut other) = (engine(&cluster), session(&engine(&cluster)));
    ok(&mut other, TABLES).await;
    (cluster, here, other)
}

/// Prepares a query as `q`, and repeats it until it needs no transaction.
async fn warm_up(client: &mut Session, query: &str) {
    client.close_statement("q");
    client.parse("q", query, &[]).await.expect("accepted");
    client.sync().await.expect("accepted");
    for _ in 0..4 {
        pause(10).await;
        assert_eq!(execute(client, "q", 1).await[1], "SELECT 1", "{query}");
    }
}

/// Returns the output of a simple query, or its SQLSTATE.
async fn send_text(client: &mut Session, text: &str) -> Vec<String> {
    run(client, text).await.unwrap_or_else(|error| vec![error.state.as_str().to_owned()])
}

/// Like [`warm_up`], for a simple query. Several sightings of a text make it a template.
async fn repeat_text(client: &mut Session, text: &str) {
    for _ in 0..8 {
        pause(10).await;
        assert_eq!(send_text(client, text).await[1], "SELECT 1", "{text}");
    }
}

fn delay_read(cluster: &LocalCluster, millis: u64) {
    cluster.meet(FaultTrigger { request: "get".into(), fate: SendFault::Late(millis), times: 1 });
}

#[tokio::test(start_paused = true)]
async fn a_change_on_another_node_reaches_a_lone_query() {
    for (role, query, change, expected) in [
        ("reader", QUERY, "revoke select on t from reader", "42501"),
        ("keeper", QUERY, "revoke team from keeper", "42501"),
        ("reader", QUERY, "alter table t enable row level security", "SELECT 0"),
        ("none", QUERY, REPLACE, "11"),
        ("none", QUERY, "alter table t rename to u", "42P01"),
        // A superuser reads a view with the privileges of its owner.
        ("none", "select n from v where id = $1", "revoke team from keeper", "42501"),
        (
            "none",
            "select n from t where id = $1 order by n desc limit 1",
            "create table child () inherits (t); insert into child values (1, 12)",
            "12",
        ),
        (
            "none",
            "select upper(n::text::varchar) from t where id = $1",
            "create function upper(varchar) returns text language sql as $$select 'own'$$",
            "own",
        ),
    ] {
        let (_cluster, here, mut other) = two_nodes().await;
        let client = &mut session(&here);
        ok(client, &format!("set role {role}")).await;
        warm_up(client, query).await;
        let text = query.replace("$1", "1");
        repeat_text(client, &text).await;
        ok(&mut other, change).await;
        assert_eq!(send_text(client, &text).await[0], expected, "{change}");
        assert_eq!(execute(client, "q", 1).await[0], expected, "{change}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lone_query_is_checked_again_after_its_leases_end() {
    let (_cluster, here, mut other) = two_nodes().await;
    let client = &mut session(&here);
    ok(client, "set role reader").await;
    warm_up(client, QUERY).await;
    // The node's leases expire, so the change has nothing to withdraw.
    pause(60_000).await;
    ok(&mut other, "revoke select on t from reader").await;
    assert_eq!(execute(client, "q", 1).await, ["42501"]);
}

#[tokio::test(start_paused = true)]
async fn a_read_that_a_change_overtakes_runs_again() {
    let (cluster, here, mut other) = two_nodes().await;
    let client = &mut session(&here);
    warm_up(client, QUERY).await;
    delay_read(&cluster, 3_000);
    let (read, ()) = futures::join!(execute(client, "q", 1), async {
        pause(1).await;
        // The read holds no lease for which this would wait.
        assert_eq!(outcome(&mut other, REPLACE, 2_000).await, "00000");
    });
    assert_eq!(read, ["11", "SELECT 1"]);
}

#[tokio::test(start_paused = true)]
async fn a_simple_query_is_lone_only_as_a_whole_transaction() {
    const TEXT: &str = "select n from t where id = 1";
    for (text, is_lone) in [
        (TEXT, true),
        ("select n from t where id = 1; select 1", false),
        ("select n from t where id = 1 for share", false),
    ] {
        let (cluster, here, mut other) = two_nodes().await;
        let client = &mut session(&here);
        repeat_text(client, TEXT).await;
        repeat_text(client, text).await;
        delay_read(&cluster, 3_000);
        let (read, waits) = futures::join!(send_text(client, text), async {
            pause(1).await;
            let began = tokio::time::Instant::now();
            ok(&mut other, REPLACE).await;
            began.elapsed() > Duration::from_secs(2)
        });
        // Only a transaction holds a lease for which the change waits.
        assert_eq!((&*read[0], waits), (if is_lone { "11" } else { "10" }, !is_lone), "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_literals_of_a_lone_query_follow_the_session() {
    let (_cluster, here, mut other) = two_nodes().await;
    let schema = "create table e (at timestamptz primary key, n int);
        insert into e values ('2024-01-02 00:00Z', 1), ('2024-01-01 15:00Z', 2), ('2024-02-01 00:00Z', 3)";
    ok(&mut other, schema).await;
    let client = &mut session(&here);
    let at = |text: &str| format!("select n from e where at = '{text}'");
    repeat_text(client, &at("2024-01-02")).await;
    assert_eq!(send_text(client, &at("2024-02-01")).await[0], "3");
    assert_eq!(send_text(client, &at("2024-02-30")).await, ["22008"]);
    ok(client, "set timezone = 'Asia/Tokyo'").await;
    assert_eq!(send_text(client, &at("2024-01-02")).await[0], "2");
    ok(client, "set role reader").await;
    assert_eq!(send_text(client, &at("2024-01-02")).await, ["42501"]);
}

#[tokio::test(start_paused = true)]
async fn a_lone_query_is_shown_counted_and_stopped_like_any_other() {
    let (cluster, here, _other) = two_nodes().await;
    let (client, admin) = (&mut session(&here).with_connection_id(1), &mut session(&here));
    ok(admin, "create extension pg_stat_statements").await;
    ok(client, "set statement_timeout = '1s'").await;
    warm_up(client, QUERY).await;
    let counts = "select calls, rows, (select xact_commit from pg_stat_database
            where datname = current_database()), (select idx_tup_fetch from pg_stat_user_tables)
        from pg_stat_statements where query ilike 'select n from t%'";
    let numbers = |rows: Vec<String>| -> Vec<u64> {
        rows[0].split(',').map(|count| count.parse().unwrap()).collect()
    };
    let before = numbers(rows(admin, counts).await);
    assert_eq!(execute(client, "q", 1).await, ["10", "SELECT 1"]);
    let expected: Vec<u64> = before.iter().map(|count| count + 1).collect();
    assert_eq!(numbers(rows(admin, counts).await), expected);

    delay_read(&cluster, 1_500);
    let (read, shown) = futures::join!(execute(client, "q", 1), async {
        pause(1).await;
        rows(admin, "select state, query from pg_stat_activity where pid = 1").await
    });
    assert_eq!((read, shown), (vec!["57014".to_owned()], vec![format!("active,{QUERY}")]));

    assert_eq!(execute(client, "q", 1).await, ["10", "SELECT 1"]);
    delay_read(&cluster, 500);
    let read = tokio::time::timeout(Duration::from_millis(100), execute(client, "q", 1)).await;
    assert!(read.is_err());
    assert_eq!((client.cancelled().state.as_str(), client.status()), ("57014", TxnStatus::Idle));
    assert_eq!(execute(client, "q", 1).await, ["10", "SELECT 1"]);
}

#[tokio::test(start_paused = true)]
async fn functions_see_the_session_in_a_lone_query() {
    let (_cluster, here, _other) = two_nodes().await;
    let client = &mut session(&here);
    ok(client, "set role reader; set app.tenant = 7; set timezone = 'Asia/Tokyo'").await;
    let query = "select current_user, current_setting('app.tenant'), extract(timezone from now()),
        current_setting('transaction_isolation'), now() = statement_timestamp(), now()
        from t where id = $1";
    warm_up(client, query).await;
    let first = execute(client, "q", 1).await.remove(0);
    assert!(first.starts_with("reader,7,32400,serializable,t,"), "{first}");
    pause(10).await;
    assert_ne!(execute(client, "q", 1).await[0], first, "the time advances");
    ok(client, "set app.tenant = 8; set default_transaction_isolation = 'read committed'").await;
    for _ in 0..3 {
        let row = execute(client, "q", 1).await.remove(0);
        assert!(row.starts_with("reader,8,32400,read committed,t,"), "{row}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_variant_runs_as_a_lone_query() {
    let partitions = "create table p (id int primary key, n int) partition by list (id);
        create table rest partition of p default;
        do $$ begin for i in 2..9 loop
            execute format('create table p%s partition of p for values in (%s)', i, i);
        end loop; end $$;
        insert into p values (1, 10), (2, 20); insert into t values (2, 20)";
    let moved = "truncate rest; create table p1 partition of p for values in (1);
        insert into p values (1, 11)";
    for (query, change) in [
        ("select n from t where $1::int is null or id = $1", REPLACE),
        ("select n from p where id = $1", moved),
    ] {
        let (cluster, here, mut other) = two_nodes().await;
        ok(&mut other, partitions).await;
        let client = &mut session(&here);
        warm_up(client, query).await;
        for id in [2, 2, 1, 2] {
            assert_eq!(execute(client, "q", id).await[0], format!("{id}0"));
        }
        delay_read(&cluster, 3_000);
        let (read, ()) = futures::join!(execute(client, "q", 1), async {
            pause(1).await;
            // In a transaction, the read would hold a lease for which this waits.
            assert_eq!(outcome(&mut other, change, 2_000).await, "00000", "{query}");
        });
        assert_eq!(read, ["11", "SELECT 1"], "{query}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lone_query_follows_the_settings_that_its_checks_depend_on() {
    let (cluster, here, mut other) = two_nodes().await;
    let schema = "create role stranger; create role limited; grant select on t to limited;
        alter table t enable row level security;
        create policy own on t to reader using (n >= current_setting('app.least')::int);
        create schema s; create table s.t as select 1 id, 12 n;
        grant usage on schema s to reader; grant select on s.t to reader";
    ok(&mut other, schema).await;
    let client = &mut session(&here);
    ok(client, "set role reader; set app.least = 0").await;
    warm_up(client, QUERY).await;
    for (change, expected, undo) in [
        ("set app.least = 11", "SELECT 0", "set app.least = 0"),
        ("set role stranger", "42501", "set role reader"),
        ("set role limited", "SELECT 0", "set role reader"),
        (
            "set session authorization stranger",
            "42501",
            "reset session authorization; set role reader",
        ),
        ("set row_security = off", "42501", "reset row_security"),
        ("set search_path = s", "12", "reset search_path"),
    ] {
        for (statement, expected) in [(change, expected), (undo, "10")] {
            ok(client, statement).await;
            for _ in 0..3 {
                assert_eq!(execute(client, "q", 1).await[0], expected, "{statement}");
            }
        }
    }

    // The first execution after another setting has changed still takes no lease.
    ok(client, "set app.least = 1").await;
    delay_read(&cluster, 3_000);
    let (read, ()) = futures::join!(execute(client, "q", 1), async {
        pause(1).await;
        assert_eq!(outcome(&mut other, "drop table t cascade", 2_000).await, "00000");
    });
    assert_eq!(read, ["42P01"]);
}

#[tokio::test(start_paused = true)]
async fn a_lone_query_follows_run_as_owner() {
    let (_cluster, here, mut other) = two_nodes().await;
    ok(&mut other, "alter table t owner to reader").await;
    let client = &mut session(&here);
    warm_up(client, "select current_user::text from t where id = $1").await;
    ok(client, "set run_as_owner = on").await;
    for _ in 0..3 {
        pause(10).await;
        assert_eq!(execute(client, "q", 1).await[0], "reader");
    }
}
