//! The state that a gateway holds for a session while a host runs it.

use std::time::Duration;

use jepsen_style_tests::sim::wire_client::WireClient;
use tokio::time::sleep;

use super::{World, host_of, in_the_world, run, state_of};

const READ: &str = "SELECT n FROM account WHERE id = 1";
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED";

async fn value(client: &mut WireClient, text: &str) -> String {
    run(client, text).await.unwrap()
}

/// Begins a block, which must run on the host. The gateway cannot continue it, because EXPLAIN has
/// shown the host's name.
async fn begin(world: &World, client: &mut WireClient) {
    begin_unseen(client).await;
    assert_eq!(host_of(client).await, Some(world.host));
}

/// Begins the block that `begin` shows to run on the host.
async fn begin_unseen(client: &mut WireClient) {
    run(client, BEGIN).await;
    run(client, READ).await;
}

/// Returns which of the advisory locks 1 to 3 another session could take.
async fn free_locks(other: &mut WireClient) -> String {
    let free = "SELECT coalesce(string_agg(g::text, ''), '') FROM generate_series(1, 3) g
        WHERE pg_try_advisory_xact_lock(g)";
    value(other, free).await
}

#[tokio::test(start_paused = true)]
async fn lasting_state_survives_its_host_before_and_after_the_commit() {
    for crashes_first in [true, false] {
        in_the_world(async move {
            let world = World::start().await;
            let (mut client, mut other) =
                (world.client_for(READ).await, world.open(world.gateway).await);
            begin_unseen(&mut client).await;
            for statement in [
                "SELECT pg_advisory_lock(1), pg_advisory_xact_lock(2), pg_try_advisory_lock(3)",
                "SELECT pg_advisory_unlock(3)",
                "LISTEN c",
                "CREATE TEMP TABLE mine AS SELECT 7 AS n",
                "DECLARE h CURSOR WITH HOLD FOR SELECT g, repeat('x', 9999) FROM generate_series(1, 99) g",
                "FETCH 1 FROM h",
            ] {
                run(&mut client, statement).await;
            }
            for crashes in [crashes_first, !crashes_first] {
                if crashes {
                    world.cluster.crash(world.host).await;
                    // The host's own locks and claims would expire meanwhile.
                    sleep(Duration::from_secs(90)).await;
                    let expected = if crashes_first { "3" } else { "23" };
                    assert_eq!(free_locks(&mut other).await, expected);
                } else {
                    run(&mut client, "COMMIT").await;
                }
            }
            assert_eq!(free_locks(&mut other).await, "23");
            assert_eq!(value(&mut client, "SELECT n FROM mine").await, "7");
            assert_eq!(value(&mut client, "FETCH 1 FROM h").await, "2");
            assert_eq!(value(&mut client, "FETCH LAST FROM h").await, "99");
            run(&mut other, "NOTIFY c, 'heard'").await;
            let heard = client.receive(|it| !it.notifications.is_empty()).await.unwrap();
            assert_eq!(heard.notifications, ["heard"]);
            assert_eq!(value(&mut client, "SELECT pg_advisory_unlock(1)").await, "t");
            assert_eq!(free_locks(&mut other).await, "123");
            world.cluster.stop().await;
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_host_sees_the_temporary_tables_that_each_node_has_made() {
    in_the_world(async {
        let world = World::start().await;
        let mut client = world.client_for(READ).await;
        let permanent = value(&mut client, READ).await;
        // The pause ends the host's copy of the session, but not its cached plans.
        for pause in [0, 90, 0, 90] {
            run(&mut client, "CREATE TEMP TABLE account AS SELECT 1 AS id, -7 AS n").await;
            sleep(Duration::from_secs(pause)).await;
            begin(&world, &mut client).await;
            assert_eq!(value(&mut client, READ).await, "-7");
            run(&mut client, "ALTER TABLE account RENAME TO other").await;
            assert_eq!(value(&mut client, READ).await, permanent);
            run(&mut client, "COMMIT").await;
            run(&mut client, "SET remote_execution = off").await;
            assert_eq!(value(&mut client, READ).await, permanent);
            run(&mut client, "DROP TABLE other; RESET remote_execution").await;
        }
        world.cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn savepoints_keep_their_settings_on_a_host() {
    in_the_world(async {
        let world = World::start().await;
        let mut client = world.client_for(READ).await;
        for statement in [
            "BEGIN",
            "SET LOCAL app.x = 'outer'",
            "SAVEPOINT gone",
            "RELEASE gone",
            "SAVEPOINT s",
            "SET LOCAL app.x = 'inner'",
            "SET TRANSACTION READ ONLY",
            "SAVEPOINT t",
            "ROLLBACK TO t",
            READ,
        ] {
            run(&mut client, statement).await;
        }
        assert_eq!(host_of(&mut client).await, Some(world.host));
        let shown = "SELECT current_setting('app.x') || current_setting('transaction_read_only')";
        for (name, expected) in [("t", "inneron"), ("s", "outeroff")] {
            run(&mut client, &format!("ROLLBACK TO {name}")).await;
            assert_eq!(value(&mut client, shown).await, expected);
        }
        world.cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_session_with_a_lock_and_a_channel_is_forwarded() {
    in_the_world(async {
        let world = World::start().await;
        let (mut client, mut other) = (world.client_for(READ).await, world.open(world.host).await);
        run(&mut client, "SELECT pg_advisory_lock(1); LISTEN c").await;
        begin(&world, &mut client).await;
        run(&mut other, "NOTIFY c, 'other'").await;
        // The commit follows the guarantee that the block began with by far.
        run(&mut client, "SELECT pg_sleep(20); UPDATE account SET n = 1; NOTIFY c, 'own'").await;
        assert_eq!(client.query("COMMIT").await.unwrap().notifications, ["other", "own"]);
        begin(&world, &mut client).await;
        assert_eq!(value(&mut client, "SELECT pg_listening_channels()").await, "c");
        // A release does not wait for the end of the exchange.
        let release =
            run(&mut client, "SELECT pg_advisory_unlock(1); SELECT pg_sleep(2); UNLISTEN c");
        let look = async {
            sleep(Duration::from_secs(1)).await;
            free_locks(&mut other).await
        };
        assert_eq!(tokio::join!(release, look), (Some("t".to_owned()), "123".to_owned()));
        run(&mut client, "COMMIT").await;
        run(&mut other, "NOTIFY c").await;
        sleep(Duration::from_secs(1)).await;
        assert!(client.query("SELECT 1").await.unwrap().notifications.is_empty());
        world.cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_hosted_wait_for_an_advisory_lock_ends_like_any_other() {
    in_the_world(async {
        let world = World::start().await;
        let (mut client, mut other) = (world.client_for(READ).await, world.open(world.host).await);
        run(&mut other, "SELECT pg_advisory_lock(1)").await;
        for (limit, expected) in [("lock_timeout", "55P03"), ("statement_timeout", "57014")] {
            begin(&world, &mut client).await;
            let wait = format!("SET LOCAL {limit} = '7s'; SELECT pg_advisory_lock(1)");
            assert_eq!(state_of(&mut client, &wait).await.unwrap(), expected);
            run(&mut client, "ROLLBACK").await;
        }
        // Each holds a row or an advisory lock, and waits for the other's.
        begin(&world, &mut client).await;
        run(&mut client, "UPDATE account SET n = 1 WHERE id = 1").await;
        let waiter = async {
            let state = state_of(&mut client, "SELECT pg_advisory_xact_lock(1)").await;
            run(&mut client, "ROLLBACK").await;
            state
        };
        let holder = async {
            let state = state_of(&mut other, "UPDATE account SET n = 2 WHERE id = 1").await;
            run(&mut other, "SELECT pg_advisory_unlock(1)").await;
            state
        };
        let states = <[_; 2]>::from(tokio::join!(waiter, holder));
        assert_eq!(Vec::from_iter(states.into_iter().flatten()), ["40P01"]);
        assert_eq!(free_locks(&mut world.open(world.host).await).await, "123");
        world.cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_host_does_not_commit_after_the_locks_of_its_gateway_have_expired() {
    in_the_world(async {
        let world = World::start().await;
        let (mut client, mut other) = (world.client_for(READ).await, world.open(world.host).await);
        run(&mut client, "SELECT pg_advisory_lock(1)").await;
        begin(&world, &mut client).await;
        let crash = async {
            sleep(Duration::from_millis(100)).await;
            world.cluster.crash(world.gateway).await;
            run(&mut other, "SELECT pg_advisory_lock(1)").await;
            value(&mut other, READ).await
        };
        let late = "UPDATE account SET n = 1 WHERE id = 1; SELECT pg_sleep(4.9); COMMIT";
        let (lost, seen) = tokio::join!(client.query(late), crash);
        assert!(lost.is_err());
        sleep(Duration::from_secs(5)).await;
        assert_eq!(value(&mut other, READ).await, seen);
        world.cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_temporary_slot_is_created_on_the_gateway() {
    in_the_world(async {
        let world = World::start().await;
        let mut client = world.client_for(READ).await;
        begin_unseen(&mut client).await;
        run(&mut client, "SELECT pg_create_logical_replication_slot('s', 'pgoutput', true)").await;
        assert_eq!(host_of(&mut client).await, None);
        run(&mut client, "COMMIT").await;
        world.cluster.crash(world.host).await;
        sleep(Duration::from_secs(60)).await;
        assert_eq!(value(&mut client, "SELECT slot_name FROM pg_replication_slots").await, "s");
        world.cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_host_follows_the_schema_of_the_user() {
    in_the_world(async {
        let world = World::start().await;
        let (mut client, mut admin) = (world.client_for(READ).await, world.open(world.host).await);
        let create = "CREATE SCHEMA root; CREATE TABLE root.account AS SELECT 1 AS id, 7 AS n";
        for (change, expected) in [(create, "7"), ("DROP SCHEMA root CASCADE", "0"), (create, "7")]
        {
            run(&mut admin, change).await;
            // A new session opens a new copy on the host, with its gateway's answer.
            for client in [&mut client, &mut world.client_for(READ).await] {
                begin(&world, client).await;
                assert_eq!(value(client, READ).await, expected, "{change}");
                run(client, "COMMIT").await;
            }
        }
        world.cluster.stop().await;
    })
    .await;
}
