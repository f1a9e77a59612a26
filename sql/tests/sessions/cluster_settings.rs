//! Cluster settings and the event log on one node.

use txn_testing::LocalCluster;

use super::{engine, new_session, ok, session, state, two_sessions};

#[tokio::test(start_paused = true)]
async fn invalid_and_forbidden_changes_are_refused() {
    let mut client = new_session();
    for (change, expected) in [
        ("gc.agee = '1h'", "42704"),
        ("gc.age = '1s'", "22023"),
        ("gc.age = 'soon'", "22023"),
        ("sql.memory = 1073741824", "22023"),
        ("range.replicas = 2", "22023"),
        ("admission.background_share = 0", "22023"),
        ("timezone = 'Nowhere'", "22023"),
        ("server_version = '16'", "55P02"),
        ("role = ann", "55P02"),
        ("gc.age", "42601"),
        ("gc.age = '1h'; SELECT 1", "25001"),
    ] {
        for command in ["SET CLUSTER SETTING", "ALTER SYSTEM SET"] {
            assert_eq!(state(&mut client, &format!("{command} {change}")).await, expected);
        }
    }
    let listed = ok(&mut client, "SHOW CLUSTER SETTINGS").await;
    assert!(listed.len() > 10 && !listed.iter().any(|row| row.contains(",cluster,")));
    ok(&mut client, "CREATE ROLE ann; SET ROLE ann").await;
    for text in ["ALTER SYSTEM RESET ALL", "SHOW CLUSTER SETTINGS", "SHOW EVENTS"] {
        assert_eq!(state(&mut client, text).await, "42501");
    }
}

#[tokio::test(start_paused = true)]
async fn open_sessions_follow_defaults_between_transactions() {
    let (mut admin, mut client) = two_sessions();
    ok(&mut client, "BEGIN").await;
    ok(&mut admin, "ALTER SYSTEM SET work_mem = '8MB'").await;
    assert_eq!(ok(&mut admin, "SELECT pg_reload_conf()").await[0], "t");
    assert_eq!(ok(&mut client, "SHOW work_mem").await[0], "64MB");
    ok(&mut client, "COMMIT").await;
    assert_eq!(ok(&mut client, "SHOW work_mem").await[0], "8MB");
    ok(&mut client, "SET work_mem = '1MB'").await;
    ok(&mut admin, "SET CLUSTER SETTING work_mem = '9MB'").await;
    assert_eq!(ok(&mut client, "SHOW work_mem").await[0], "1MB");
    ok(&mut client, "RESET work_mem").await;
    assert_eq!(ok(&mut client, "SHOW work_mem").await[0], "9MB");

    ok(&mut admin, "ALTER SYSTEM SET default_transaction_read_only = on").await;
    assert_eq!(state(&mut client, "CREATE TABLE t ()").await, "25006");
    ok(&mut admin, "RESET CLUSTER SETTING default_transaction_read_only").await;
    ok(&mut client, "CREATE TABLE t ()").await;
}

#[tokio::test(start_paused = true)]
async fn the_event_log_has_only_committed_statements_and_is_bounded() {
    let cluster = LocalCluster::new();
    let (node, other) = (engine(&cluster), engine(&cluster));
    node.events.start_storing();
    let mut client = session(&node);
    for text in [
        "BEGIN; CREATE TABLE lost (); ROLLBACK",
        "BEGIN; CREATE TABLE kept (); SAVEPOINT s; CREATE TABLE lost (); ROLLBACK TO s; COMMIT",
        "CREATE ROLE ann PASSWORD 'secret'",
    ] {
        ok(&mut client, text).await;
    }
    let stored = async || {
        tokio::time::sleep(std::time::Duration::from_secs(2)).await;
        other.events.recent().await
    };
    let events = stored().await;
    assert_eq!(events.len(), 2, "{events:?}");
    assert!(events[0].kind == "role" && !events[0].message.contains("secret"));
    assert_eq!(events[1].message, "CREATE TABLE kept ()");

    (0..1_200).for_each(|number| node.events.record("test", "", &number.to_string()));
    let events = stored().await;
    assert_eq!((events.len(), &*events[0].message, &*events[997].message), (1_000, "1199", "202"));
    assert_eq!(events[999].message, "CREATE TABLE kept ()", "another user's share stays");
}
