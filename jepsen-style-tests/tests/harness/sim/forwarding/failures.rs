//! Ends the host or the gateway at each point of a block.

use std::time::Duration;

use jepsen_style_tests::sim::settings::NODES;
use jepsen_style_tests::sim::wire_client::WireClient;
use tokio::time::sleep;

use super::{ROUND, World, deal_leases, in_the_world, run, state_of};

const READ: &str = "SELECT n FROM account WHERE id = 1";
const UPDATE: &str = "UPDATE account SET n = n + 1 WHERE id = 1 RETURNING n";
const INSERT: &str =
    "INSERT INTO ledger (note) VALUES (current_setting('app.note')) RETURNING (id, uid, at, note)";
const NEWEST: &str = "SELECT (id, uid, at, note) FROM ledger ORDER BY id DESC LIMIT 1";
const COUNTS: &str = "SELECT ((SELECT n FROM account WHERE id = 1), (SELECT count(*) FROM ledger))";

/// It shows random numbers, the time, sequences, settings, savepoints and prepared statements.
const BLOCK: [&str; 8] = [
    "BEGIN ISOLATION LEVEL READ COMMITTED",
    "SET LOCAL app.note = 'kept'",
    READ,
    INSERT,
    "SAVEPOINT s; UPDATE account SET n = -1 WHERE id = 1; ROLLBACK TO s",
    UPDATE,
    "PREPARE p AS SELECT currval('ledger_id_seq')",
    "COMMIT",
];

/// While the request travels, while the reply or the commit's log entry does, and once that is durable.
const MOMENTS: [u32; 3] = [2, 8, 13];

#[tokio::test(start_paused = true)]
async fn a_block_survives_its_host_at_each_point() {
    in_the_world(async {
        let world = World::start().await;
        let last = BLOCK.len() - 1;
        let points =
            (2..last).map(|step| (step, MOMENTS[step % 2])).chain(MOMENTS.map(|it| (last, it)));
        for (round, (step, tenths)) in (1..).zip(points) {
            let (mut client, mut values) = (world.client_for(READ).await, Vec::new());
            for (at, statement) in BLOCK.iter().enumerate() {
                let crash = async {
                    if at == step {
                        sleep(ROUND * tenths / 10).await;
                        world.cluster.crash(world.host).await;
                    }
                };
                values.push(tokio::join!(run(&mut client, statement), crash).0);
            }
            let point = format!("step {step} after {tenths}");
            assert_eq!(values[5], Some(round.to_string()), "{point}");
            assert_eq!(
                run(&mut client, COUNTS).await.unwrap(),
                format!("({round},{round})"),
                "{point}"
            );
            assert_eq!(run(&mut client, NEWEST).await, values[3], "{point}");
            let id = run(&mut client, "EXECUTE p").await.unwrap();
            assert!(values[3].as_ref().unwrap().starts_with(&format!("({id},")), "{point}");
            assert_eq!(run(&mut client, "SHOW app.note").await.unwrap(), "", "{point}");
            world.recover(world.host).await;
        }
        world.cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_block_is_atomic_and_frees_its_locks_whenever_its_gateway_ends() {
    in_the_world(async {
        let world = World::start().await;
        let (mut witness, mut commits) = (world.open(world.host).await, 0);
        let last = BLOCK.len() - 1;
        for (step, tenths) in (2..=last).map(|step| (step, MOMENTS[1])).chain([(last, 13)]) {
            let mut client = world.client_for(READ).await;
            for statement in &BLOCK[..step] {
                run(&mut client, statement).await;
            }
            let crash = async {
                sleep(ROUND * tenths / 10).await;
                world.cluster.crash(world.gateway).await;
            };
            assert!(tokio::join!(client.query(BLOCK[step]), crash).0.is_err());
            // The host has received the COMMIT by then.
            commits += i32::from(step == last);
            run(&mut witness, "SET lock_timeout = '7s'; SELECT FROM account FOR UPDATE").await;
            assert_eq!(run(&mut witness, COUNTS).await.unwrap(), format!("({commits},{commits})"));
            world.recover(world.gateway).await;
        }
        world.cluster.stop().await;
    })
    .await;
}

/// The host stays alive, and so may still commit when the gateway gives it up.
#[tokio::test(start_paused = true)]
async fn a_statement_runs_once_whenever_the_link_to_its_host_is_cut() {
    in_the_world(async {
        let world = World::start().await;
        let (network, mut stored) = (&world.cluster.network, 0);
        for tenths in MOMENTS {
            let mut client = world.client_for(UPDATE).await;
            let cut = async {
                sleep(ROUND * tenths / 10).await;
                network.cut(world.host, world.gateway);
                sleep(Duration::from_secs(3)).await;
                network.heal(world.host, world.gateway);
            };
            stored += 1;
            let (returned, ()) = tokio::join!(run(&mut client, UPDATE), cut);
            assert_eq!(returned, Some(stored.to_string()), "after {tenths}");
            assert_eq!(run(&mut client, READ).await, returned, "after {tenths}");
        }
        world.cluster.stop().await;
    })
    .await;
}

async fn crash_and_change(world: &World) -> WireClient {
    world.cluster.crash(world.host).await;
    let mut rival = world.open(world.gateway).await;
    run(&mut rival, "UPDATE account SET n = 100 WHERE id = 1").await;
    rival
}

#[tokio::test(start_paused = true)]
async fn a_block_fails_if_a_row_that_it_has_seen_under_a_lock_has_changed() {
    for last in ["COMMIT", "UPDATE account SET n = 7 WHERE id = 2"] {
        // The rival and the block's successor race for the lost lock. The rival's start and node
        // vary the winner.
        let mut has_rival_won = false;
        for step in 0..80 {
            let pause = Duration::from_millis(150 * (step / 2));
            has_rival_won = in_the_world(race_for_a_lost_lock(last, pause, step % 2 == 0)).await;
            if has_rival_won {
                break;
            }
        }
        assert!(has_rival_won, "{last}");
    }
}

/// Crashes the host of a block, whose row a rival then tries to change. Returns whether it could.
async fn race_for_a_lost_lock(last: &str, pause: Duration, is_on_gateway: bool) -> bool {
    let world = World::start().await;
    let third = NODES.into_iter().find(|id| ![world.host, world.gateway].contains(id)).unwrap();
    let mut rival = world.open(if is_on_gateway { world.gateway } else { third }).await;
    run(&mut rival, "UPDATE account SET n = 0 WHERE id = 2").await;
    let mut client = world.client_for(UPDATE).await;
    run(&mut rival, "SET lock_timeout = '20s'; SET remote_execution = off").await;
    run(&mut client, BLOCK[0]).await;
    let count = run(&mut client, UPDATE).await;
    run(&mut client, "SET app.note = 'undone'; PREPARE p AS SELECT 5").await;
    world.cluster.crash(world.host).await;
    sleep(pause).await;
    let refusal = state_of(&mut rival, "UPDATE account SET n = 100 WHERE id = 1").await;
    let responses = client.query(last).await.unwrap();
    assert_eq!(responses.is_in_block, last != "COMMIT");
    if let Some(state) = &refusal {
        assert_eq!((state.as_str(), responses.error), ("55P03", None));
        run(&mut client, "COMMIT").await;
        assert_eq!(run(&mut rival, READ).await, count);
    } else {
        assert_eq!(responses.error.unwrap().0, "40001");
        run(&mut client, "ROLLBACK").await;
        assert_eq!(run(&mut client, "EXECUTE p").await.unwrap(), "5");
        assert_eq!(run(&mut client, "SHOW app.note").await.unwrap(), "");
        let all = "SELECT sum(n) FROM (SELECT n FROM account FOR UPDATE NOWAIT) a";
        assert_eq!(run(&mut rival, all).await.unwrap(), "100");
    }
    world.cluster.stop().await;
    refusal.is_none()
}

#[tokio::test(start_paused = true)]
async fn a_session_survives_a_request_for_an_advisory_lock_that_is_lost_with_its_host() {
    for step in 0..8 {
        in_the_world(async move {
            let world = World::start().await;
            let mut client = world.client_for(READ).await;
            run(&mut client, BLOCK[0]).await;
            run(&mut client, READ).await;
            let crash = async {
                sleep(ROUND * step / 2).await;
                world.cluster.crash(world.host).await;
            };
            tokio::join!(run(&mut client, "SELECT pg_advisory_xact_lock(1)"), crash);
            sleep(Duration::from_secs(20)).await;
            let mut other = world.open(world.gateway).await;
            let is_free = run(&mut other, "SELECT pg_try_advisory_xact_lock(1)").await;
            assert_eq!(is_free.unwrap(), "f", "step {step}");
            run(&mut client, UPDATE).await;
            run(&mut client, "COMMIT").await;
            world.cluster.stop().await;
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_block_survives_changes_of_rows_that_it_has_only_read() {
    let lock = "UPDATE account SET n = 1 WHERE id = 2";
    for (level, statements, expected) in [
        ("READ COMMITTED", &[READ][..], "100"),
        ("READ COMMITTED", &[READ, lock, READ], "100"),
        ("REPEATABLE READ", &[READ], "0"),
        ("SERIALIZABLE", &[READ], "0"),
    ] {
        in_the_world(async move {
            let world = World::start().await;
            let mut client = world.client_for(READ).await;
            run(&mut client, &format!("BEGIN ISOLATION LEVEL {level}")).await;
            for statement in statements {
                run(&mut client, statement).await;
            }
            crash_and_change(&world).await;
            assert_eq!(run(&mut client, READ).await.unwrap(), expected, "{level}");
            run(&mut client, "COMMIT").await;
            world.cluster.stop().await;
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_block_that_has_only_read_keeps_its_table_locks() {
    in_the_world(async {
        let world = World::start().await;
        let mut client = world.client_for(READ).await;
        run(&mut client, BLOCK[0]).await;
        run(&mut client, READ).await;
        world.cluster.crash(world.host).await;
        run(&mut client, "SELECT 1").await;
        // The host's own leases end meanwhile.
        sleep(Duration::from_secs(30)).await;
        let mut rival = world.open(world.gateway).await;
        let lock = "BEGIN; LOCK TABLE account NOWAIT; COMMIT";
        assert_eq!(state_of(&mut rival, lock).await.unwrap(), "55P03");
        run(&mut client, "COMMIT").await;
        run(&mut rival, "ROLLBACK").await;
        run(&mut rival, lock).await;
        world.cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_lost_setval_does_not_run_again() {
    in_the_world(async {
        let world = World::start().await;
        let (mut client, mut other) =
            (world.client_for(READ).await, world.open(world.gateway).await);
        run(&mut client, BLOCK[0]).await;
        run(&mut client, READ).await;
        let draw = "SELECT nextval('ledger_id_seq')";
        let crash = async {
            sleep(Duration::from_millis(500)).await;
            assert_eq!(run(&mut other, draw).await.unwrap(), "101");
            world.cluster.crash(world.host).await;
        };
        let set = "DO $$ BEGIN PERFORM setval('ledger_id_seq', 100); PERFORM pg_sleep(2); END $$";
        assert_eq!(tokio::join!(state_of(&mut client, set), crash).0.unwrap(), "40001");
        assert!(run(&mut other, draw).await.unwrap().parse::<u32>().unwrap() > 101);
        world.cluster.stop().await;
    })
    .await;
}

const LOCK: &str = "SELECT n FROM account WHERE id = 1 FOR UPDATE";

#[tokio::test(start_paused = true)]
async fn two_holders_of_a_lock_do_not_both_commit() {
    in_the_world(async {
        let world = World::start().await;
        let (mut client, mut rival) =
            (world.client_for(LOCK).await, world.open(world.gateway).await);
        run(&mut client, BLOCK[0]).await;
        run(&mut client, LOCK).await;
        world.cluster.crash(world.host).await;
        run(&mut rival, &format!("{LOCK}; UPDATE account SET n = 1 WHERE id = 2")).await;
        let last = "UPDATE account SET n = 2 WHERE id = 3; COMMIT";
        assert_eq!(state_of(&mut client, last).await.unwrap(), "40001");
        world.cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_replicated_lock_does_not_pass_to_its_waiter() {
    // The client ends its block at once, or long after the host's transaction would have expired.
    for pause in [0, 12] {
        in_the_world(async move {
            let world = World::start().await;
            let mut client = world.client_for(UPDATE).await;
            let mut rival = world.open(world.gateway).await;
            run(&mut rival, "SET default_transaction_isolation = 'read committed'").await;
            run(&mut client, BLOCK[0]).await;
            run(&mut client, UPDATE).await;
            let block = async {
                sleep(Duration::from_millis(300)).await;
                world.cluster.crash(world.host).await;
                sleep(Duration::from_secs(pause)).await;
                run(&mut client, "COMMIT").await;
            };
            let waiter = run(&mut rival, "UPDATE account SET n = n * 10 WHERE id = 1 RETURNING n");
            assert_eq!(tokio::join!(waiter, block).0.unwrap(), "10");
            world.cluster.stop().await;
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_commit_over_two_ranges_has_its_outcome() {
    in_the_world(async {
        let world = World::start().await;
        run(&mut world.open(world.host).await, "ALTER TABLE account SPLIT AT VALUES (3)").await;
        sleep(Duration::from_secs(1)).await;
        deal_leases(&world.cluster, &[world.host]).await;
        let both = "UPDATE account SET n = n + 1 WHERE id IN (1, 5) RETURNING n";
        let moments = [8, 18, 23, 28].into_iter().flat_map(|it| [(it, false), (it, true)]);
        for (round, (tenths, crashes)) in (1..).zip(moments) {
            let mut client = world.client_for(both).await;
            let fail = async {
                sleep(ROUND * tenths / 10).await;
                if crashes {
                    return world.cluster.crash(world.host).await;
                }
                // The host finishes the commit, and its cleanup.
                world.cluster.network.cut(world.host, world.gateway);
                sleep(Duration::from_secs(3)).await;
                world.cluster.network.heal(world.host, world.gateway);
            };
            let point = format!("after {tenths}, crash: {crashes}");
            assert_eq!(
                tokio::join!(run(&mut client, both), fail).0,
                Some(round.to_string()),
                "{point}"
            );
            let sum = run(&mut client, "SELECT sum(n) FROM account").await;
            assert_eq!(sum, Some((2 * round).to_string()), "{point}");
            if crashes {
                world.recover(world.host).await;
            }
        }
        world.cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_block_survives_with_its_clock_readings_copies_and_setval() {
    in_the_world(async {
        let world = World::start().await;
        let mut client = world.client_for(READ).await;
        run(&mut client, BLOCK[0]).await;
        run(&mut client, READ).await;
        let timed =
            "INSERT INTO ledger (at, note) VALUES (clock_timestamp(), statement_timestamp())
            RETURNING (at, note)";
        let times = run(&mut client, timed).await;
        run(&mut client, "SELECT setval('ledger_id_seq', 100)").await;
        let large =
            format!("INSERT INTO ledger (note) VALUES (left('{}', 1))", "x".repeat(2 << 20));
        run(&mut client, &large).await;
        // The host fails after one COPY, and within the next.
        for is_last in [false, true] {
            assert!(client.query("COPY ledger (note) FROM STDIN").await.unwrap().awaits_data);
            client.put(b'd', b"first\n");
            client.send().await.unwrap();
            sleep(ROUND * 3).await;
            if is_last {
                world.cluster.crash(world.host).await;
            }
            client.put(b'd', b"second\n");
            client.put(b'c', &[]);
            client.send().await.unwrap();
            let responses = client.receive(|it| it.is_ready).await.unwrap();
            assert_eq!((responses.error, responses.done), (None, vec!["COPY 2".to_owned()]));
        }
        run(&mut client, "COMMIT").await;
        assert_eq!(run(&mut client, "SELECT (at, note) FROM ledger WHERE id = 1").await, times);
        let notes = "SELECT string_agg(note, ' ' ORDER BY id) FROM ledger WHERE id > 100";
        assert_eq!(run(&mut client, notes).await.unwrap(), "x first second first second");
        world.cluster.stop().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_result_that_is_on_its_way_survives_its_host() {
    in_the_world(async {
        let world = World::start().await;
        let mut client = world.client_for(READ).await;
        run(&mut client, BLOCK[0]).await;
        run(&mut client, READ).await;
        let crash = async {
            sleep(ROUND * 5 / 2).await;
            world.cluster.crash(world.host).await;
        };
        let long = "SELECT g, repeat('x', 10000) FROM generate_series(1, 200) g";
        let responses = tokio::join!(client.query(long), crash).0.unwrap();
        assert_eq!((responses.error, responses.is_in_block), (None, true));
        let numbers = responses.rows.iter().map(|row| row[0].clone().unwrap());
        assert!(numbers.eq((1..=200).map(|it| it.to_string())));
        world.cluster.stop().await;
    })
    .await;
}

/// The client computes a write from a result that it has received before its batch's end.
#[tokio::test(start_paused = true)]
async fn a_repeated_batch_commits_only_after_the_same_results() {
    for (is_changed, expected) in [(false, "7"), (true, "0")] {
        in_the_world(async move {
            let world = World::start().await;
            let mut client = world.client_for(READ).await;
            run(&mut client, BLOCK[0]).await;
            run(&mut client, READ).await;
            client.add(READ);
            client.put(b'H', &[]);
            client.send().await.unwrap();
            client.receive(|it| !it.done.is_empty()).await.unwrap();
            let mut other = world.open(world.gateway).await;
            if is_changed {
                run(&mut other, UPDATE).await;
            }
            world.cluster.crash(world.host).await;
            client.add("UPDATE account SET n = 7 WHERE id = 2");
            client.add("COMMIT");
            client.put(b'S', &[]);
            client.send().await.unwrap();
            let responses = client.receive(|it| it.is_ready || it.error.is_some()).await.unwrap();
            assert_eq!(responses.error.map(|it| it.0), is_changed.then(|| "40001".to_owned()));
            let stored = run(&mut other, "SELECT n FROM account WHERE id = 2").await;
            assert_eq!(stored.unwrap(), expected);
            world.cluster.stop().await;
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_statement_timeout_includes_the_time_on_a_lost_host() {
    in_the_world(async {
        let world = World::start().await;
        let mut client = world.client_for(READ).await;
        for statement in ["SET statement_timeout = '20s'", BLOCK[0], READ] {
            run(&mut client, statement).await;
        }
        let crash = async {
            sleep(Duration::from_secs(8)).await;
            world.cluster.crash(world.host).await;
        };
        let begun = tokio::time::Instant::now();
        let (state, ()) = tokio::join!(state_of(&mut client, "SELECT pg_sleep(18)"), crash);
        assert_eq!(
            (state.unwrap().as_str(), begun.elapsed().as_secs_f64().round()),
            ("57014", 20.0)
        );
        run(&mut client, "ROLLBACK").await;
        run(&mut client, "SELECT pg_sleep(18)").await;
        world.cluster.stop().await;
    })
    .await;
}
