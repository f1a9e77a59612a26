//! `postgres_version` and `transaction_timeout`, as a driver sees them.

use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio_postgres::{Client, Error, NoTls};

use crate::harness::Node;

/// Returns a client, the version that the handshake reported, and the connection's outcome.
async fn connect(node: &Node, settings: &str) -> (Client, String, JoinHandle<Result<(), Error>>) {
    let stream = TcpStream::connect(&node.sql).await.unwrap();
    let config: tokio_postgres::Config =
        format!("user=root dbname=defaultdb {settings}").parse().unwrap();
    let (client, connection) = config.connect_raw(stream, NoTls).await.unwrap();
    let version = connection.parameter("server_version").unwrap().to_owned();
    (client, version, tokio::spawn(connection))
}

async fn version_of(client: &Client) -> String {
    let query = "SELECT current_setting('server_version_num') || ' ' || left(version(), 15)";
    client.query_one(query, &[]).await.unwrap().get(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_source_of_settings_selects_the_version() {
    const OLD: (&str, &str) = ("15.0", "150000 PostgreSQL 15.0");
    const NEW: (&str, &str) = ("18.0", "180000 PostgreSQL 18.0");
    let node = Node::temporary();
    node.sql("CREATE USER ann; CREATE USER bob");
    let (first, ..) = connect(&node, "").await;
    for (change, settings, expected) in [
        ("SELECT 1", "", OLD),
        ("SELECT 1", "options='-c postgres_version=18'", NEW),
        ("ALTER ROLE ann SET postgres_version = 18", "user=ann", NEW),
        ("SELECT 1", "user=bob", OLD),
        ("ALTER DATABASE defaultdb SET postgres_version = 18", "user=bob", NEW),
        ("ALTER DATABASE defaultdb RESET postgres_version", "user=bob", OLD),
        ("SET CLUSTER SETTING postgres_version = 18", "user=bob", NEW),
        ("ALTER ROLE bob SET postgres_version = 15", "user=bob", OLD),
    ] {
        node.sql(change);
        let (client, reported, _) = connect(&node, settings).await;
        let shown = version_of(&client).await;
        assert_eq!((reported.as_str(), shown.as_str()), expected, "{change}; {settings}");
    }
    assert_eq!(version_of(&first).await, OLD.1, "an open session keeps its version");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_lasts_too_long_ends_its_session() {
    let node = Node::temporary();
    node.sql("CREATE TABLE t (a int)");
    let code = |error: Error| error.code().map(|code| code.code().to_owned());
    let begin = "BEGIN; INSERT INTO t VALUES (1); SET LOCAL transaction_timeout = '300ms'";
    let (busy, ..) = connect(&node, "").await;
    let error = busy.batch_execute(&format!("{begin}; SELECT pg_sleep(600)")).await;
    assert_eq!(code(error.unwrap_err()).as_deref(), Some("25P04"));
    assert!(busy.batch_execute("COMMIT").await.is_err());

    let (idle, _, connection) = connect(&node, "").await;
    idle.batch_execute(begin).await.unwrap();
    assert_eq!(code(connection.await.unwrap().unwrap_err()).as_deref(), Some("25P04"));
    assert_eq!(node.sql("SELECT count(*) FROM t"), "0\n");
}
