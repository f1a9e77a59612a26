//! `inject_faults`, between a raw client and real sessions.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use node::sessions::Sessions;

use super::client::{Client, tags};
use super::{real_server, value};
use crate::cluster::{Cluster, NODES};

type Server = Arc<node::pg::Server<Sessions>>;

const MIXED: &str = "retry=0.2,unknown=0.3,disconnect=0.3,seed=49";
const INSERT: &str = "INSERT INTO t DEFAULT VALUES";

/// Returns a client, and the answers to its startup message.
async fn dial(server: &Server, options: &str) -> (Client, String) {
    let mut client = super::dial(server);
    client.send_startup(format!("\0\x03\0\0user\0root\0options\0{options}\0\0").as_bytes()).await;
    let answers = tags(&client.answers().await);
    (client, answers)
}

async fn run(client: &mut Client, text: &str) {
    let answers = client.query(text).exchange().await;
    assert!(!answers.contains("E:") && answers.contains("Z:"), "{text}: {answers}");
}

async fn connect(server: &Server, faults: &str) -> Client {
    let (mut client, _) = dial(server, "").await;
    run(&mut client, &format!("SET inject_faults = '{faults}'")).await;
    client
}

async fn rows(client: &mut Client) -> usize {
    value(client, "SELECT count(*) FROM t").await.parse().unwrap()
}

/// The ways to commit a row.
#[derive(Clone, Copy, Debug)]
enum Way {
    Text(&'static str),
    Block,
    Extended,
    Pipeline,
    AtSync,
    Copy,
}

/// Inserts a row. Returns `.` for success, or the fault's initial, in upper case if it committed.
async fn attempt(client: &mut Client, way: Way, witness: &mut Client) -> char {
    let before = rows(witness).await;
    match way {
        Way::Text(text) => client.query(text),
        Way::Block => {
            run(client, "BEGIN ISOLATION LEVEL READ COMMITTED").await;
            run(client, INSERT).await;
            client.query("COMMIT")
        }
        Way::Extended => client.parse(INSERT).bind().execute(0).sync(),
        Way::Pipeline => {
            for text in ["BEGIN", INSERT, "COMMIT"] {
                client.parse(text).bind().execute(0);
            }
            client.sync()
        }
        Way::AtSync => client.parse(INSERT).bind().execute(0).put('C', b"P\0").sync(),
        Way::Copy => client.query("COPY t (n) FROM STDIN").put('d', b"1\n").put('c', b""),
    };
    let answers = client.exchange().await;
    let outcome = match (answers.split_once("E:"), answers.ends_with("Z:I")) {
        (None, true) => '.',
        (None, false) if !answers.contains("Z:") => 'd',
        (Some((_, "40001 Z:I")), _) => 'r',
        (Some((_, "40003 Z:I")), _) => 'u',
        _ => panic!("{way:?}: {answers}"),
    };
    match rows(witness).await - before {
        0 if outcome != '.' => outcome,
        1 => outcome.to_ascii_uppercase(),
        added => panic!("{way:?} added {added} rows: {answers}"),
    }
}

/// Makes attempts until it has seen all six outcomes and the last is a success.
async fn sequence(server: &Server, way: Way, witness: &mut Client) -> String {
    let (mut client, mut outcomes) = (connect(server, MIXED).await, String::new());
    while BTreeSet::from_iter(outcomes.chars()).len() < 6 || !outcomes.ends_with('.') {
        outcomes.push(attempt(&mut client, way, witness).await);
        assert!(outcomes.len() < 60, "{way:?}: {outcomes}");
        if outcomes.ends_with(['d', 'D']) {
            client = connect(server, MIXED).await;
        }
    }
    outcomes
}

async fn every_way_meets_the_same_faults(server: &Server, witness: &mut Client) {
    // Users record seeds, so a release must not change this sequence.
    const EXPECTED: &str = "dddurDDU.";
    for way in [
        Way::Text(INSERT),
        Way::Text("INSERT INTO t VALUES (gen_random_uuid(), 1) RETURNING n"),
        Way::Text("BEGIN; SELECT 1; INSERT INTO t DEFAULT VALUES; COMMIT"),
        Way::Text("DO $$ BEGIN INSERT INTO t DEFAULT VALUES; END $$"),
        Way::Text("CALL add_row()"),
        Way::Block,
        Way::Extended,
        Way::Pipeline,
        Way::AtSync,
        Way::Copy,
    ] {
        assert_eq!(sequence(server, way, witness).await, EXPECTED, "{way:?}");
    }
    // A connection option continues the sequence, even with a connection for each transaction.
    let mut outcomes = String::new();
    for _ in 0..6 {
        let (mut client, _) = dial(server, "-c inject_faults=retry=0.5,seed=2").await;
        outcomes.push(attempt(&mut client, Way::Extended, witness).await);
    }
    assert_eq!(outcomes, "..rrrr");
    let mut client = connect(server, "retry=1").await;
    let before = rows(witness).await;
    run(&mut client, "SET ingest_threshold = 10").await;
    for text in ["DELETE FROM t", "INSERT INTO t (n) SELECT generate_series(1, 500)"] {
        assert_eq!(client.query(text).exchange().await, "E:40001 Z:I", "{text}");
        assert_eq!(rows(witness).await, before);
    }
}

async fn a_default_spares_other_nodes_jobs_and_its_removal(server: &Server, plain: &Server) {
    let mut witness = connect(server, "off").await;
    run(&mut witness, "ALTER ROLE root SET inject_faults = 'disconnect=1'").await;
    let (mut client, _) = dial(server, "").await;
    assert!(matches!(attempt(&mut client, Way::Block, &mut witness).await, 'd' | 'D'));

    let (mut client, _) = dial(plain, "").await;
    assert_eq!(value(&mut client, "SHOW inject_faults").await, "off");
    assert_eq!(attempt(&mut client, Way::Block, &mut witness).await, '.');

    let (mut client, _) = dial(server, "").await;
    let local = "BEGIN; SET LOCAL inject_faults = off; INSERT INTO t DEFAULT VALUES; COMMIT";
    assert_eq!(attempt(&mut client, Way::Text(local), &mut witness).await, '.');
    for text in [
        "CREATE INDEX ON t (n)",
        "CREATE TEMP TABLE scratch (n int)",
        "DISCARD ALL",
        "BEGIN; CREATE TABLE u (n int); INSERT INTO u VALUES (1); COMMIT",
        "DO $$ BEGIN DROP TABLE u; END $$",
        "ALTER ROLE root SET inject_faults = 'retry=1'",
    ] {
        run(&mut client, text).await;
    }
    let (before, mut polls) = (rows(&mut client).await, 0..1_200);
    run(&mut client, &format!("CREATE SCHEDULE s RECURRING '* * * * * *' AS {INSERT}")).await;
    while rows(&mut client).await == before {
        assert!(polls.next().is_some(), "the scheduled statement never commits");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    run(&mut client, "ALTER ROLE root RESET inject_faults").await;
    run(&mut client, "SET inject_faults = off").await;
    run(&mut client, INSERT).await;
}

async fn bad_requests_are_refused(server: &Server, plain: &Server) {
    assert!(dial(plain, "-c inject_faults=retry=1").await.1.ends_with("E:55000"));
    let mut client = connect(plain, "off").await;
    for (text, state) in [
        ("SET inject_faults = 'retry=1'", "55000"),
        ("SELECT set_config('Inject_Faults', 'retry=1', false)", "55000"),
        ("ALTER DATABASE defaultdb SET inject_faults = 'retry=1'", "55000"),
        ("SET CLUSTER SETTING inject_faults = 'retry=1'", "55P02"),
    ] {
        let answers = client.query(text).exchange().await;
        assert!(answers.ends_with(&format!("E:{state} Z:I")), "{text}: {answers}");
    }
    let mut client = connect(server, " Retry = 0.7, unknown=0.2, disconnect=0.1 ").await;
    for bad in "on retry=2 retry=nan retry=.6,unknown=.6 retry=0,retry=1 seed=-1 x=1".split(' ') {
        let answers = client.query(&format!("SET inject_faults = '{bad}'")).exchange().await;
        assert_eq!(answers, "E:22023 Z:I", "{bad}");
    }
}

async fn a_real_conflict_keeps_its_draw(server: &Server, witness: &mut Client) {
    // The sequence of this seed begins with a success and a fault.
    let mut client = connect(server, "retry=0.5,seed=0").await;
    run(&mut client, &format!("BEGIN; SELECT count(*) FROM t; {INSERT}")).await;
    run(witness, &format!("SELECT count(*) FROM t; {INSERT}")).await;
    assert_eq!(client.query("COMMIT").exchange().await, "E:40001 Z:I");
    for expected in ['.', 'r'] {
        assert_eq!(attempt(&mut client, Way::Block, witness).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn faults_are_injected_repeatably_and_only_where_allowed() {
    let cluster = Cluster::start().await;
    cluster.put(NODES[0], "\x03a", "1").await;
    let server = real_server(&cluster, NODES[0], true);
    let plain = real_server(&cluster, NODES[1], false);
    let mut witness = connect(&server, "off").await;
    let schema = "CREATE TABLE t (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), n int);
        CREATE PROCEDURE add_row() LANGUAGE plpgsql
            AS $$ BEGIN INSERT INTO t DEFAULT VALUES; COMMIT; END $$";
    run(&mut witness, schema).await;
    bad_requests_are_refused(&server, &plain).await;
    every_way_meets_the_same_faults(&server, &mut witness).await;
    a_real_conflict_keeps_its_draw(&server, &mut witness).await;
    a_default_spares_other_nodes_jobs_and_its_removal(&server, &plain).await;
}
