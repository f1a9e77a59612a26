//! The replication protocol, between a raw client and real sessions on three nodes.

use std::sync::Arc;
use std::time::Duration;

use node::pg::Server;
use node::sessions::Sessions;

use super::client::{Client, field, tags};
use super::{real_server, value};
use crate::cluster::{Cluster, NODES};

const START: &str = "START_REPLICATION SLOT s LOGICAL 0/0 (\"include-xids\" '0')";

async fn connect(server: &Arc<Server<Sessions>>, replication: &str) -> Client {
    let (near, far) = tokio::io::duplex(4 << 10);
    let server = server.clone();
    tokio::spawn(async move { Box::pin(server.serve(far)).await });
    let mut client = Client::new(near);
    let startup = format!("\0\x03\0\0user\0root\0replication\0{replication}\0\0");
    client.send_startup(startup.as_bytes()).await;
    assert!(tags(&client.answers().await).ends_with("K Z:I"));
    client
}

async fn start(client: &mut Client) {
    client.query(START).send().await;
    assert_eq!(client.answer().await, Some(('W', vec![0, 0, 0])));
}

/// Returns the next message of the plugin, and its position.
async fn change(client: &mut Client) -> (String, [u8; 8]) {
    loop {
        match client.answer().await.unwrap() {
            ('d', body) if body[0] == b'w' => {
                let text = String::from_utf8_lossy(&body[25..]).into_owned();
                return (text, body[1..9].try_into().unwrap());
            }
            (tag, body) => assert_eq!((tag, body[0], body.len()), ('d', b'k', 18)),
        }
    }
}

/// Returns the tags of the messages after the stream's data.
async fn ending(client: &mut Client) -> String {
    let mut answers = client.answers().await;
    answers.retain(|(tag, _)| *tag != 'd');
    tags(&answers)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_resumes_on_another_node_and_ends_in_every_way() {
    let cluster = Cluster::start().await;
    cluster.put(NODES[0], "\x03a", "1").await;
    let [one, other] = [NODES[0], NODES[1]].map(|id| real_server(&cluster, id, false));
    let (mut admin, mut stream) = (connect(&other, "off").await, connect(&one, "database").await);
    admin.query("CREATE TABLE t (a int PRIMARY KEY, b text)").exchange().await;
    assert_eq!(stream.query("IDENTIFY_SYSTEM").exchange().await, "T D C:IDENTIFY_SYSTEM Z:I");
    assert_eq!(value(&mut stream, "SHOW wal_level").await, "logical");
    stream.query("CREATE_REPLICATION_SLOT s LOGICAL test_decoding (SNAPSHOT 'nothing')");
    assert_eq!(stream.exchange().await, "T D C:CREATE_REPLICATION_SLOT Z:I");

    start(&mut stream).await;
    admin.query("INSERT INTO t VALUES (1, 'x')").exchange().await;
    for expected in ["BEGIN", "table public.t: INSERT: a[integer]:1 b[text]:'x'"] {
        assert_eq!(change(&mut stream).await.0, expected);
    }
    let (_, end) = change(&mut stream).await;
    stream.put('d', &[&b"r"[..], &end, &end, &end, &[0; 9]].concat()).put('c', b"").send().await;
    assert_eq!(ending(&mut stream).await, "c C:COPY 0 C:START_REPLICATION Z:I");

    // The second transaction is larger than all buffers, and the client stops reading within it.
    let large = "INSERT INTO t SELECT a, repeat('x', 10000) FROM generate_series(2, 60) a";
    admin.query(large).exchange().await;
    let mut slow = connect(&other, "database").await;
    slow.query("SET wal_sender_timeout = 500").exchange().await;
    start(&mut slow).await;
    change(&mut slow).await;
    assert!(change(&mut slow).await.0.contains("a[integer]:2 "));
    while value(&mut admin, "SELECT active FROM pg_replication_slots").await == "t" {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    drop(slow);

    let signal = |function| {
        format!("SELECT {function}(pid) FROM pg_stat_replication WHERE state <> 'startup'")
    };
    start(&mut stream).await;
    assert_eq!(value(&mut admin, &signal("pg_cancel_backend")).await, "t");
    assert_eq!(ending(&mut stream).await, "E:57014 Z:I");
    start(&mut stream).await;
    assert_eq!(value(&mut admin, &signal("pg_terminate_backend")).await, "t");
    assert_eq!(ending(&mut stream).await, "E:57P01");

    for (tag, body) in [('d', &b"r"[..]), ('d', b"?"), ('Q', b"SELECT 1\0")] {
        let mut rude = connect(&one, "database").await;
        start(&mut rude).await;
        rude.put(tag, body).send().await;
        assert_eq!(ending(&mut rude).await, "E:08P01");
    }

    let (mut drained, mut dropper) =
        (connect(&one, "database").await, connect(&other, "database").await);
    start(&mut drained).await;
    dropper.query("DROP_REPLICATION_SLOT s WAIT").send().await;
    one.stop();
    let last = drained.answers().await.pop().unwrap();
    assert_eq!(field(&last.1, b'C'), "57P01");
    assert_eq!(tags(&dropper.answers().await), "C:DROP_REPLICATION_SLOT Z:I");
}
