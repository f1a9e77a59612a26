//! Runs random sessions on the leaseholder and through another node, and compares all their messages.

use std::time::Duration;

use bytes::Bytes;
use jepsen_style_tests::rng::SeedRng;
use jepsen_style_tests::sim::wire_client::WireClient;
use tokio::time::{sleep, timeout};

use super::{World, host_of, in_the_world, run};

const SEEDS: u64 = 12;
const BATCHES: usize = 70;

const SETUP: &[&str] = &[
    "CREATE ROLE app",
    "GRANT SELECT ON account TO app",
    "CREATE SEQUENCE cached CACHE 5",
    "CREATE TYPE mood AS ENUM ('sad', 'ok')",
    "CREATE SCHEMA other",
    "CREATE TABLE other.account (id int PRIMARY KEY, n text)",
    "CREATE FUNCTION call_p() RETURNS text LANGUAGE plpgsql AS $$ DECLARE r text; BEGIN
        RAISE NOTICE 'calling'; EXECUTE 'EXECUTE p(1)' INTO r; RETURN r; END $$",
];

const RESET: &[&str] = &[
    "DELETE FROM account",
    "INSERT INTO account SELECT g, 0 FROM generate_series(1, 5) g",
    "DELETE FROM ledger",
    "ALTER SEQUENCE ledger_id_seq RESTART",
    "ALTER SEQUENCE cached RESTART",
];

/// Statements that take a transaction to the host. Each shows some state of the session.
const WITH_DATA: &[&str] = &[
    "SELECT n, current_user, current_setting('app.x', true) FROM account WHERE id = 1",
    "SELECT timestamptz '2020-01-02 03:04Z', interval '1 day', 'é' FROM account WHERE id = 2",
    "SELECT n, current_setting('transaction_isolation') FROM account WHERE id = 3 FOR UPDATE",
    "SELECT n, set_config('app.x', 'set ' || n, false) FROM account WHERE id = 1",
    "SELECT n, set_config('TimeZone', 'Asia/Tokyo', true) FROM account WHERE id = 1",
    "SELECT n, nextval('cached'), random() FROM account WHERE id = 1",
    "SELECT n, lastval() FROM account WHERE id = 1",
    "SELECT n, call_p() FROM account WHERE id = 1",
    "SELECT n, pg_notify('c', 'from a query') FROM account WHERE id = 1",
    "SELECT 1 / (n % 2) FROM account WHERE id = 1",
    "UPDATE account SET n = n + 1 WHERE id = 1 RETURNING n",
    "INSERT INTO ledger (note) VALUES (current_setting('application_name')) RETURNING id, note",
    "INSERT INTO account VALUES (5, 0)",
    "DELETE FROM account WHERE id = 5",
    "EXECUTE p(2)",
];

const CONTROL: &[&str] = &[
    "BEGIN",
    "BEGIN",
    "BEGIN ISOLATION LEVEL READ COMMITTED",
    "BEGIN READ ONLY",
    "BEGIN; SAVEPOINT s",
    "BEGIN; SET LOCAL app.x = 'outer'; SAVEPOINT s; SET LOCAL app.x = 'inner'; SAVEPOINT t",
    "BEGIN; SAVEPOINT s; SET TRANSACTION READ ONLY",
    "RELEASE s",
    "COMMIT",
    "COMMIT",
    "COMMIT",
    "COMMIT AND CHAIN",
    "ROLLBACK",
    "ROLLBACK",
    "SAVEPOINT s",
    "ROLLBACK TO s",
    "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ",
];

const OF_STATE: &[&str] = &[
    "SET app.x = 'session'",
    "SET LOCAL app.x = 'local'",
    "RESET app.x",
    "RESET ALL",
    "SET TimeZone = 'America/Lima'",
    "SET LOCAL DateStyle = 'German'",
    "SET IntervalStyle = 'iso_8601'",
    "SET client_encoding = 'LATIN1'",
    "SET application_name = 'named'",
    "SET default_transaction_isolation = 'read committed'",
    "SET LOCAL search_path = other",
    "SET LOCAL ROLE app",
    "SET ROLE app",
    "RESET ROLE",
    "SELECT name, setting, source, reset_val FROM pg_settings WHERE name ~* 'style|zone' ORDER BY 1",
    "SELECT set_config('app.x', 'from a function', true)",
    "PREPARE p(int) AS SELECT n || ' ' || timestamptz '2020-01-01' FROM account WHERE id = $1",
    "DEALLOCATE p",
    "SELECT name, statement, from_sql FROM pg_prepared_statements ORDER BY 1",
    "SELECT currval('ledger_id_seq')",
    "SELECT nextval('cached')",
    "DISCARD SEQUENCES",
    "DECLARE c CURSOR FOR SELECT id FROM account ORDER BY id",
    "FETCH 2 FROM c",
    "CLOSE c",
    "NOTIFY c, 'from a statement'",
    "COPY (SELECT * FROM account ORDER BY id) TO STDOUT",
    "SELECT length(repeat('x', 300000)), repeat('y', 300000)",
];

/// Statements whose state the gateway holds, and those that use or free it.
const LASTING: &[&str] = &[
    "DECLARE h CURSOR WITH HOLD FOR SELECT id FROM account ORDER BY id",
    "DECLARE h SCROLL CURSOR WITH HOLD FOR SELECT id, 'ok'::mood, ARRAY['sad'::mood],
        (n, 'ok'::mood, 'account'::regclass), 'ledger'::regclass, 1.5::numeric(4, 2), a FROM account a",
    "FETCH 1 FROM h",
    "FETCH 2 FROM h",
    "FETCH BACKWARD 1 FROM h",
    "SELECT name, statement, is_holdable, is_scrollable FROM pg_cursors WHERE name = 'h'",
    "SELECT pg_try_advisory_lock(1), pg_advisory_unlock_shared(3, 4) FROM account WHERE id = 1",
    "SELECT pg_advisory_lock_shared(3, 4) FROM account WHERE id = 1",
    "LISTEN c; NOTIFY c, 'own'",
    "CLOSE ALL",
    "SELECT pg_advisory_lock(1)",
    "SELECT pg_advisory_xact_lock(2)",
    "SELECT pg_advisory_unlock(1)",
    "LISTEN c",
    "UNLISTEN *",
    "SELECT pg_listening_channels()",
    "CREATE TEMP TABLE mine AS SELECT 1 AS one",
    "SELECT one + 0 FROM mine",
    "CREATE TEMP TABLE account AS SELECT * FROM public.account WHERE id = 1",
    "DROP TABLE pg_temp.account",
    "CREATE TEMP TABLE passing (n int) ON COMMIT DELETE ROWS",
    "INSERT INTO passing SELECT count(*) FROM passing RETURNING n",
    "DISCARD ALL",
];

/// Texts for named statements, each with one parameter.
const NAMED: &[&str] = &[
    "SELECT n + 0 FROM account WHERE id = $1",
    "UPDATE account SET n = n + 1 WHERE id = $1 RETURNING n",
    "SELECT id + 0, 'ok'::mood FROM account WHERE id >= $1 ORDER BY id",
];

type Message = (u8, Vec<u8>);

fn strings(parts: &[&str], rest: &[u8]) -> Vec<u8> {
    parts.iter().flat_map(|part| part.bytes().chain([0])).chain(rest.iter().copied()).collect()
}

fn statement(rng: &SeedRng, lasts: bool) -> &'static str {
    rng.pick(match rng.between(0, 19) {
        0..=7 => WITH_DATA,
        8..=12 => CONTROL,
        13 | 14 if lasts => LASTING,
        _ => OF_STATE,
    })
}

/// Returns the messages up to one ReadyForQuery.
fn batch(rng: &SeedRng, lasts: bool) -> Vec<Message> {
    let (name, portal) = (*rng.pick(&["a", "b", ""]), *rng.pick(&["", "", "q"]));
    let unnamed =
        |text| [(b'P', strings(&["", text], &[0; 2])), (b'B', vec![0; 8]), (b'E', vec![0; 5])];
    let parse = (b'P', strings(&[name, rng.pick(NAMED)], &[0; 2]));
    let bind = (b'B', strings(&[portal, name], &[0, 0, 0, 1, 0, 0, 0, 1, b'2', 0, 0]));
    let execute = (b'E', strings(&[portal], &[0, 0, 0, *rng.pick(&[0, 0, 2])]));
    let of_statement = |tag| (tag, [&b"S"[..], &strings(&[name], &[])].concat());
    let mut messages = match rng.between(0, 19) {
        0..=7 => return vec![(b'Q', strings(&[statement(rng, lasts)], &[]))],
        8 => {
            let text = [(); 3].map(|()| statement(rng, lasts)).join("; ");
            return vec![(b'Q', strings(&[&text], &[]))];
        }
        9 => {
            let copy = (b'Q', strings(&["COPY ledger (note) FROM STDIN"], &[]));
            return vec![copy, (b'd', b"copied\n".to_vec()), (b'c', Vec::new())];
        }
        10..=12 => unnamed(statement(rng, lasts)).to_vec(),
        13 => (0..3).flat_map(|_| unnamed(statement(rng, lasts))).collect(),
        14 | 15 => vec![parse, (b'H', Vec::new()), bind, execute],
        16 | 17 => vec![bind, execute],
        18 => vec![of_statement(b'D'), execute],
        _ => vec![of_statement(b'C')],
    };
    messages.push((b'S', Vec::new()));
    messages
}

/// Gives all temporary tables in a RowDescription one OID, because each session makes its own.
fn with_alike_temporaries(description: &[u8], permanent: &[u32]) -> Bytes {
    const FIELD_BYTES: usize = 18;
    let mut all = description.to_vec();
    let mut rest = &mut all[2..];
    while let Some(name) = rest.iter().position(|byte| *byte == 0) {
        let (field, later) = rest[name + 1..].split_at_mut(FIELD_BYTES);
        let table = field.first_chunk_mut().unwrap();
        if !permanent.contains(&u32::from_be_bytes(*table)) {
            *table = u32::MAX.to_be_bytes();
        }
        rest = later;
    }
    all.into()
}

/// Returns the answers to a batch, without process IDs and temporary OIDs. `permanent` has the
/// OIDs of the other relations, and zero.
async fn answers(
    client: &mut WireClient,
    batch: &[Message],
    permanent: &[u32],
) -> Vec<(char, Bytes)> {
    batch.iter().for_each(|(tag, body)| client.put(*tag, body));
    client.send().await.unwrap();
    let mut all = Vec::new();
    loop {
        let (tag, body) =
            timeout(Duration::from_secs(30), client.message()).await.unwrap().unwrap();
        let body = match tag {
            // A notification begins with its sender's process ID.
            b'A' => body.slice(4..),
            b'T' => with_alike_temporaries(&body, permanent),
            _ => body,
        };
        all.push((tag.into(), body));
        if tag == b'Z' {
            return all;
        }
    }
}

fn shown(messages: impl IntoIterator<Item = (char, impl AsRef<[u8]>)>) -> Vec<String> {
    let text =
        |body: &[u8]| String::from_utf8_lossy(&body[..body.len().min(200)]).replace('\0', " ");
    messages.into_iter().map(|(tag, body)| format!("{tag} {}", text(body.as_ref()))).collect()
}

async fn compare(mode: &str) {
    let world = World::start().await;
    let mut admin = world.open(world.host).await;
    for statement in SETUP {
        run(&mut admin, statement).await;
    }
    let oids = run(&mut admin, "SELECT '0 ' || string_agg(oid::text, ' ') FROM pg_class").await;
    let permanent: Vec<u32> = oids.unwrap().split(' ').map(|it| it.parse().unwrap()).collect();
    // The gateway learns each statement's destination from its first run.
    let mut warm = world.open(world.gateway).await;
    run(&mut warm, "PREPARE p(int) AS SELECT n FROM account WHERE id = $1").await;
    for text in WITH_DATA {
        warm.query(text).await.unwrap();
    }
    drop(warm);
    let mut forwarded = 0;
    for seed in 0..SEEDS {
        let rng = SeedRng::stream(seed, "session", 0);
        let script: Vec<_> = (0..BATCHES).map(|_| batch(&rng, seed % 2 == 0)).collect();
        let mut expected = Vec::new();
        for (node, mode) in [(world.host, "off"), (world.gateway, mode)] {
            let setting = format!("ALTER DATABASE defaultdb SET remote_execution = '{mode}'");
            for statement in RESET.iter().copied().chain([setting.as_str()]) {
                run(&mut admin, statement).await;
            }
            let mut client = world.open(node).await;
            run(&mut client, "SELECT setseed(0.5)").await;
            for (at, batch) in script.iter().enumerate() {
                let found = answers(&mut client, batch, &permanent).await;
                if node == world.host {
                    expected.push(found);
                } else if found != expected[at] {
                    let sent = script[..=at]
                        .iter()
                        .map(|it| shown(it.iter().map(|(tag, body)| (char::from(*tag), body))));
                    sent.for_each(|batch| eprintln!("{batch:?}"));
                    panic!(
                        "seed {seed}: {:#?} differs from {:#?}",
                        shown(found),
                        shown(expected[at].clone())
                    );
                }
            }
            let query = |text: &str| [(b'Q', strings(&[text], &[]))];
            for text in ["ROLLBACK", "RESET ROLE", "BEGIN", WITH_DATA[0]] {
                answers(&mut client, &query(text), &permanent).await;
            }
            forwarded += u64::from(host_of(&mut client).await.is_some());
            drop(client);
            sleep(Duration::from_millis(200)).await;
        }
    }
    assert!(forwarded >= SEEDS / 2, "only {forwarded} sessions were forwarded");
    world.cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_session_cannot_tell_that_it_moves_between_two_nodes() {
    in_the_world(compare("on")).await;
}

#[tokio::test(start_paused = true)]
async fn a_session_cannot_tell_that_a_host_runs_all_its_statements() {
    in_the_world(compare("always")).await;
}
