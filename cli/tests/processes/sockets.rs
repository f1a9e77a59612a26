//! Client sockets: the limit on open files, keepalive, and cancel requests.

use std::time::Duration;

use tokio::net::TcpStream;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, NoTls};

use crate::harness::{Cluster, Node, connect, free, text};

/// Opens up to 300 sessions.
async fn fill(node: &Node) -> Vec<Client> {
    node.sql("CREATE TABLE t (a int PRIMARY KEY)");
    let mut sessions = Vec::new();
    while sessions.len() < 300 {
        let answer = tokio::time::timeout(Duration::from_secs(30), connect(&node.sql)).await;
        let Some(session) = answer.expect("a client is admitted or refused") else { break };
        sessions.push(session);
    }
    sessions
}

#[tokio::test]
async fn the_soft_limit_on_files_is_raised() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start_after("ulimit -Sn 256", directory.path(), &free());
    assert_eq!(fill(&node).await.len(), 300);
}

#[tokio::test]
async fn connections_leave_files_for_the_store() {
    let (directory, addresses) = (tempfile::tempdir().unwrap(), free());
    let node = Node::start_after("ulimit -n 256", directory.path(), &addresses);
    let sessions = fill(&node).await;
    assert!(node.log().contains("the limit of 256 open files allows 64 sessions"));
    let mut idle = Vec::new();
    for address in addresses[1..].iter().cycle().take(200) {
        idle.push(TcpStream::connect(address).await.unwrap());
    }
    assert!(text(&node.try_sql("SELECT 1").stderr).contains("too many clients"));
    sessions[0].batch_execute("INSERT INTO t VALUES (1)").await.unwrap();
    let open = std::fs::read_dir(format!("/proc/{}/fd", node.id())).unwrap().count();
    assert!(open < 160, "{open} open files");
}

#[tokio::test]
async fn a_role_that_fills_the_node_leaves_room_for_superusers() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start_after("ulimit -n 256", directory.path(), &free());
    let open = async |user: &str| {
        let config: tokio_postgres::Config = node.url().replace("root", user).parse().unwrap();
        let stream = TcpStream::connect(&node.sql).await.unwrap();
        let (client, connection) = config.connect_raw(stream, NoTls).await?;
        tokio::spawn(connection);
        Ok::<Client, tokio_postgres::Error>(client)
    };
    node.sql("CREATE USER greedy; CREATE USER boss SUPERUSER");
    let mut sessions = Vec::new();
    let refusal = loop {
        match open("greedy").await {
            Ok(client) if sessions.len() < 64 => sessions.push(client),
            result => break result.unwrap_err(),
        }
    };
    assert_eq!(refusal.code(), Some(&SqlState::TOO_MANY_CONNECTIONS));
    let (boss, _root) = (open("boss").await.unwrap(), open("root").await.unwrap());
    let limit = "ALTER ROLE greedy CONNECTION LIMIT 1";
    let denied = sessions[0].batch_execute(limit).await.unwrap_err();
    assert_eq!(denied.code(), Some(&SqlState::INSUFFICIENT_PRIVILEGE));
    boss.batch_execute(limit).await.unwrap();
}

/// The seconds until the server probes this client, according to the kernel.
async fn next_probe(client: &Client) -> u64 {
    let ports =
        client.query_one("SELECT inet_server_port(), inet_client_port()", &[]).await.unwrap();
    let ends = format!(":{:04X} 0100007F:{:04X}", ports.get::<_, i32>(0), ports.get::<_, i32>(1));
    // The retransmission timer is shown instead until the answer is acknowledged.
    for _ in 0..200 {
        let sockets = std::fs::read_to_string("/proc/net/tcp").unwrap();
        let socket = sockets.lines().find(|line| line.contains(&ends));
        let timer = socket.and_then(|line| line.split_whitespace().nth(5)?.strip_prefix("02:"));
        if let Some(ticks) = timer {
            return u64::from_str_radix(ticks, 16).unwrap() / 100;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("the socket has no keepalive timer");
}

#[tokio::test]
async fn keepalive_is_on_and_follows_the_settings() {
    let node = Node::temporary();
    node.sql("SELECT 1");
    let client = connect(&node.sql).await.unwrap();
    assert!(next_probe(&client).await <= 60);
    client.batch_execute("SET tcp_keepalives_idle = '10min'").await.unwrap();
    assert!((61..=600).contains(&next_probe(&client).await));
    client.batch_execute("SET tcp_keepalives_idle = 0").await.unwrap();
    assert!(next_probe(&client).await <= 60);
    assert_eq!(node.sql("SET tcp_user_timeout = '2s'; SHOW tcp_user_timeout"), "2000\n");
    let refused = client.batch_execute("SET tcp_keepalives_count = -1").await.unwrap_err();
    assert_eq!(refused.code(), Some(&SqlState::INVALID_PARAMETER_VALUE));
}

#[tokio::test]
async fn any_node_delivers_a_cancel_request() {
    let cluster = Cluster::temporary();
    let client = connect(&cluster.node(0).sql).await.unwrap();
    for address in cluster.sql_addresses() {
        let cancel = async {
            loop {
                tokio::time::sleep(Duration::from_millis(300)).await;
                let stream = TcpStream::connect(address).await.unwrap();
                client.cancel_token().cancel_query_raw(stream, NoTls).await.unwrap();
            }
        };
        tokio::select! {
            result = client.batch_execute("SELECT pg_sleep(30)") => {
                assert_eq!(result.unwrap_err().code(), Some(&SqlState::QUERY_CANCELED));
            }
            () = cancel => {}
        }
    }
}

#[tokio::test]
async fn max_connections_admits_ten_thousand_sessions() {
    let files = node::real::files::FileBudget::acquire(1).unwrap();
    assert!(files.sessions_max >= 10_000, "this test needs 16,384 open files and 3 GB of memory");
    let node = Node::temporary();
    node.sql("SET CLUSTER SETTING max_connections = 10000");
    let mut sessions = Vec::new();
    while let Some(client) = connect(&node.sql).await {
        sessions.push(client);
        assert!(sessions.len() <= 10_003, "the setting is not enforced");
    }
    assert!(sessions.len() >= 10_000, "{} sessions", sessions.len());
    let count = sessions[0].query_one("SELECT count(*) FROM pg_stat_activity", &[]).await.unwrap();
    assert!(count.get::<_, i64>(0) >= 10_000);
    let shown = sessions[0].query_one("SHOW max_connections", &[]).await.unwrap();
    assert_eq!(shown.get::<_, &str>(0), "10000");
}
