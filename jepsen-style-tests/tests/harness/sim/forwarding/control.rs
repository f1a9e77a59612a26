//! What operators and other sessions can do to a session that a host is running.

use std::time::Duration;

use jepsen_style_tests::sim::wire_client::WireClient;
use jepsen_style_tests::world::LinkProfile;
use tokio::time::sleep;

use super::{World, host_of, in_the_world, pipeline, run, state_of};

const READ: &str = "SELECT n FROM account WHERE id = 1";
const UPDATE: &str = "UPDATE account SET n = n + 1 WHERE id = 1";

#[tokio::test(start_paused = true)]
async fn a_hosted_statement_is_listed_once_and_can_be_cancelled_or_terminated() {
    in_the_world(async {
        let world = World::start().await;
        let (mut client, mut other) =
            (world.client_for(UPDATE).await, world.open(world.host).await);
        let pid = run(&mut client, "SELECT pg_backend_pid()").await.unwrap();
        let listed = format!(
            "SELECT string_agg(concat_ws(' ', state, cardinality(pg_blocking_pids(pid))), ',')
            FROM pg_stat_activity WHERE pid = {pid}"
        );
        assert_eq!(run(&mut other, &listed).await.unwrap(), "idle 0");
        run(&mut other, "BEGIN ISOLATION LEVEL READ COMMITTED").await;
        run(&mut other, UPDATE).await;
        for (function, expected) in [("cancel", "57014"), ("terminate", "57P01")] {
            client.put(b'Q', &[UPDATE.as_bytes(), b"\0"].concat());
            client.send().await.unwrap();
            sleep(Duration::from_secs(2)).await;
            let hosted = world.cluster.node(world.host).unwrap().0.cancels().len();
            assert_eq!(hosted, 2, "the host has its own client and the gateway's");
            let mut admin = world.open(world.gateway).await;
            assert_eq!(run(&mut admin, &listed).await.unwrap(), "active 1");
            let signal = format!("SELECT pg_{function}_backend({pid})");
            assert_eq!(run(&mut admin, &signal).await.unwrap(), "t");
            let is_over = |it: &super::Responses| {
                it.is_ready || function == "terminate" && it.error.is_some()
            };
            assert_eq!(client.receive(is_over).await.unwrap().error.unwrap().0, expected);
        }
        assert!(client.message().await.is_err());
        run(&mut other, "COMMIT").await;
        assert_eq!(run(&mut other, READ).await.unwrap(), "1");
        assert_eq!(run(&mut other, &listed).await, None);
        world.cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_host_checks_privileges_and_leaves_connection_limits_to_the_gateway() {
    in_the_world(async {
        let world = World::start().await;
        let mut root = world.open(world.host).await;
        run(&mut root, "CREATE ROLE app LOGIN CONNECTION LIMIT 1").await;
        run(&mut root, "GRANT SELECT ON account TO app").await;
        let open = |node| WireClient::open_as(&world.cluster, node, "app", "defaultdb");
        let mut app = open(world.gateway).await.unwrap();
        for _ in 0..3 {
            run(&mut app, READ).await;
        }
        run(&mut app, "BEGIN").await;
        run(&mut app, READ).await;
        assert_eq!(host_of(&mut app).await, Some(world.host));
        assert!(open(world.gateway).await.is_none());
        assert!(open(world.host).await.is_some());
        assert_eq!(state_of(&mut app, UPDATE).await.unwrap(), "42501");
        run(&mut app, "ROLLBACK").await;
        run(&mut root, "REVOKE SELECT ON account FROM app").await;
        assert_eq!(state_of(&mut app, READ).await.unwrap(), "42501");
        world.cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_client_that_leaves_or_idles_too_long_frees_its_locks_on_the_host() {
    in_the_world(async {
        let world = World::start().await;
        let mut other = world.open(world.host).await;
        for idles in [false, true] {
            let mut client = world.client_for(UPDATE).await;
            run(&mut client, "SET idle_in_transaction_session_timeout = '8s'").await;
            run(&mut client, "BEGIN").await;
            run(&mut client, UPDATE).await;
            // The gateway keeps the block alive for longer than the host waits for a dead gateway.
            sleep(Duration::from_secs(7)).await;
            let lock = "SELECT n FROM account WHERE id = 1 FOR UPDATE NOWAIT";
            assert_eq!(state_of(&mut other, lock).await.unwrap(), "55P03");
            if idles {
                let responses = client.receive(|it| it.error.is_some()).await.unwrap();
                assert_eq!(responses.error.unwrap().0, "25P03");
            }
            drop(client);
            sleep(Duration::from_millis(200)).await;
            assert_eq!(run(&mut other, lock).await.unwrap(), "0");
        }
        world.cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_draining_host_finishes_its_open_blocks_and_takes_no_more() {
    in_the_world(async {
        let world = World::start().await;
        let mut client = world.client_for(UPDATE).await;
        run(&mut client, "BEGIN").await;
        run(&mut client, UPDATE).await;
        let connections = world.cluster.node(world.host).unwrap().0.cancels().clone();
        connections.close_when_idle();
        sleep(Duration::from_secs(2)).await;
        assert_eq!(connections.len(), 1, "the drain waits for the block");
        assert_eq!(host_of(&mut client).await, Some(world.host));
        for statement in ["COMMIT", UPDATE, UPDATE] {
            run(&mut client, statement).await;
        }
        assert_eq!(connections.len(), 0);
        assert_eq!(run(&mut client, READ).await.unwrap(), "3");
        world.cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_commit_stores_neither_its_text_nor_its_result() {
    in_the_world(async {
        let world = World::start().await;
        let text = "INSERT INTO ledger (note) VALUES (upper('a secret')) RETURNING lower(note)";
        let mut client = world.client_for(text).await;
        for _ in 0..3 {
            pipeline(&mut client, &[text], false).await;
        }
        let disk = world.cluster.disk(world.host).image();
        assert_eq!([disk.contains(b"A SECRET"), disk.contains(b"a secret")], [true, false]);
        world.cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_client_that_leaves_ends_its_statement_but_not_its_commit() {
    in_the_world(async {
        let world = World::start().await;
        let mut other = world.open(world.host).await;
        for (last, expected) in [("SELECT pg_sleep(60)", "0"), ("COMMIT", "1")] {
            let mut client = world.client_for(UPDATE).await;
            run(&mut client, "BEGIN ISOLATION LEVEL READ COMMITTED").await;
            run(&mut client, UPDATE).await;
            // The host has to ask for the warrant of so old a block.
            sleep(Duration::from_millis(300)).await;
            let base = Duration::from_millis(60);
            world.cluster.shape_links(LinkProfile { base, ..LinkProfile::LAN });
            client.put(b'Q', &[last.as_bytes(), b"\0"].concat());
            client.send().await.unwrap();
            drop(client);
            sleep(Duration::from_secs(2)).await;
            world.cluster.shape_links(LinkProfile::LAN);
            assert_eq!(
                run(&mut other, &format!("{READ} FOR UPDATE NOWAIT")).await.unwrap(),
                expected
            );
        }
        world.cluster.stop().await;
    })
    .await;
}
