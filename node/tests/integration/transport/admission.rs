//! Which connections the RPC port admits: certificates, removed nodes and handshake limits.

use tempfile::{TempDir, tempdir};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use node::pki::{CertsDir, Connector, Credential, NodeTls, TlsOptions};
use node::rpc;

const MAX_HANDSHAKES: usize = 8;
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

fn certificate(ca: &TempDir, cluster_id: u64, id: u64) -> Arc<NodeTls> {
    let (directory, lifetime) = (CertsDir(ca.path().to_owned()), Duration::from_secs(365 * 86_400));
    let hosts = vec!["localhost".to_owned(), "127.0.0.1".to_owned()];
    let tls = NodeTls::open(TlsOptions { directory, hosts, lifetime, token: None }).unwrap();
    tls.bind(cluster_id, NodeId(id)).unwrap();
    if !tls.has_certificate() {
        tls.install_ca(&Credential::new_ca(lifetime).unwrap()).unwrap();
    }
    tls
}

async fn start_as(id: u64, tls: Arc<NodeTls>) -> Node {
    let mut config = TransportConfig::new(CLUSTER, NodeId(id));
    (config.tls, config.side_connections) = (Some(tls), MAX_HANDSHAKES);
    start_with(DEFAULT, config).await
}

/// Two secure nodes that do not know each other yet.
async fn pair(ca: &TempDir) -> (Node, Node) {
    (start_as(1, certificate(ca, 7, 1)).await, start_as(2, certificate(ca, 7, 2)).await)
}

/// Sends the handshake of `from` over a connection with other credentials.
async fn open_with(from: &Node, to: &Node, tls: Option<&Connector>) -> Result<Opened, LinkError> {
    let (io, _) = rpc::connect(to.address, tls).await?;
    Ok(dialer::open_link(&from.transport.shared, to.id, io, Purpose::Calls, 0).await?.1)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tls_links_carry_concurrent_calls_and_raft_messages_to_a_host_name() {
    let ca = tempdir().unwrap();
    let nodes = Arc::new(pair(&ca).await);
    let (n1, n2) = &*nodes;
    n1.transport.set_address(n2.id, Address::Name("localhost", n2.address.port()));
    until("every link is up", || n1.transport.stats().links_opened >= 5).await;
    let callers = [(1, 300), (100, 300), (40_000, 30), (5 << 20, 4)].map(|(bytes, calls)| {
        let nodes = nodes.clone();
        tokio::spawn(async move {
            for call in 0..calls {
                let payload = bytes::Bytes::from(vec![call as u8; bytes]);
                let echo = nodes.0.echo(&nodes.1, payload.clone()).await;
                assert_eq!(echo.map(|echo| echo == payload), Ok(true));
            }
        })
    });
    n1.transport.send_raft(n2.id, messages(0..10));
    futures::future::try_join_all(callers).await.unwrap();
    until("all arrived", || n2.received() == 10).await;
}

#[tokio::test]
async fn a_link_needs_the_certificate_of_the_node_that_it_claims() {
    let ca = tempdir().unwrap();
    let (n1, n2) = pair(&ca).await;
    let (certs, own) = (CertsDir(ca.path().to_owned()), certificate(&ca, 7, 2));
    let token = own.create_token(Duration::from_secs(600), false).unwrap().unwrap();
    for (tls, identity) in [
        (certificate(&ca, 7, 3).connector(), "n3 of cluster 0000000000000007"),
        (certificate(&ca, 8, 2).connector(), "n2 of cluster 0000000000000008"),
        (Connector::operator(&certs).unwrap(), "role \"root\""),
        (Connector::with_login(&certs, "a".into(), "b".into()).unwrap(), "anonymous"),
        (Connector::with_token(&token).unwrap(), "join token"),
    ] {
        let opened = open_with(&n2, &n1, Some(&tls)).await.unwrap();
        assert!(opened.is_final && opened.refusal.contains(identity), "{opened:?}");
        assert_eq!((opened.header, opened.hello), (None, None));
    }
    open_with(&n2, &n1, None).await.unwrap_err();
    assert_eq!(n1.ahead_of(&n2), None, "a refused client's clock reading was recorded");
    assert_eq!(open_with(&n2, &n1, Some(&own.connector())).await.unwrap().refusal, "");
}

#[tokio::test]
async fn the_dialer_checks_the_certificate_before_it_sends_its_handshake() {
    let (ca, other_ca) = (tempdir().unwrap(), tempdir().unwrap());
    let n1 = start_as(1, certificate(&ca, 7, 1)).await;
    for (n2, reason) in [
        (start_as(2, certificate(&ca, 7, 3)).await, "identifies n3"),
        (start_as(2, certificate(&ca, 8, 2)).await, "cluster 0000000000000008"),
        (start_as(2, certificate(&other_ca, 7, 2)).await, "not signed"),
        (start(2, DEFAULT).await, "--insecure"),
    ] {
        let dialled = dialer::dial(&n1.transport.shared, n2.id, n2.address, Purpose::Raft, 0).await;
        let why = dialled.map(drop).unwrap_err().to_string();
        assert!(why.contains(reason), "{why}");
        assert_eq!(n2.ahead_of(&n1), None);
    }
}

#[tokio::test]
async fn a_removed_node_loses_its_open_links_and_learns_why() {
    let ca = tempdir().unwrap();
    let (n1, n2) = pair(&ca).await;
    introduce(&[&n1, &n2]);
    n2.echo_until_ok(&n1).await;
    assert!(n2.transport.failure().is_none());
    n1.inbound.silent.store(true, Ordering::SeqCst);
    let remove = async {
        until("the request arrived", || n1.inbound.asked.load(Ordering::SeqCst) >= 2).await;
        n1.transport.revoke(n2.id);
        until("the node learns of its removal", || n2.transport.failure().is_some()).await;
    };
    let (outcome, ()) = futures::future::join(n2.echo(&n1, "open".into()), remove).await;
    assert_eq!(outcome, Err(RpcError::Unknown));
    for purpose in [Purpose::Raft, Purpose::Calls, Purpose::Control, Purpose::Bulk] {
        assert!(refusal(&n1, &n2, purpose).await.refusal.contains("n2 was decommissioned"));
    }
    assert!(n1.transport.failure().is_none());
}

#[tokio::test]
async fn stalled_handshakes_are_limited_in_number_and_closed() {
    let ca = tempdir().unwrap();
    let (n1, n2) = pair(&ca).await;
    let idle_tasks = n1.scope.handle().live();
    let tls = certificate(&ca, 7, 2).connector();
    let mut clients = Vec::new();
    // Clients stop after TLS, after the HTTP/2 preface, before TLS, and within a TLS record.
    let with_tls = [(Some(&tls), &b""[..]), (Some(&tls), PREFACE)];
    let without = [(None, &b""[..]), (None, &[22, 3, 1, 1, 0][..])];
    for (tls, bytes) in with_tls.into_iter().chain(without.repeat(MAX_HANDSHAKES - 1)) {
        let (mut io, _) = rpc::connect(n1.address, tls).await.unwrap();
        io.write_all(bytes).await.unwrap();
        clients.push(tokio::spawn(async move { io.read_to_end(&mut Vec::new()).await }));
    }
    until("the node closes them all", || {
        assert!(n1.scope.handle().live() <= idle_tasks + MAX_HANDSHAKES);
        clients.iter().all(|client| client.is_finished())
    })
    .await;
    introduce(&[&n1, &n2]);
    n2.echo_until_ok(&n1).await;
}

#[tokio::test]
async fn malformed_handshakes_leave_no_tasks_behind() {
    let ca = tempdir().unwrap();
    let (n1, n2) = pair(&ca).await;
    let idle_tasks = n1.scope.handle().live();
    let prefixes = [&b""[..], PREFACE, &[22, 3, 1, 0, 64], &[22, 3, 1, 0, 64, 1, 0, 0, 60, 3, 3]];
    for round in 0..10_000_usize {
        let noise: Vec<u8> = (0..round % 97).map(|at| (round * (at + 7) / 3) as u8).collect();
        let mut io = n1.address.connect().await.unwrap();
        io.write_all(&[prefixes[round % 4], &noise[..]].concat()).await.unwrap();
        // The node may have reset the connection already.
        let _ = io.shutdown().await;
        let _ = io.read_to_end(&mut Vec::new()).await;
    }
    until("all tasks have ended", || n1.scope.handle().live() == idle_tasks).await;
    assert!(n1.scope.handle().panicked().is_empty());
    introduce(&[&n1, &n2]);
    n2.echo_until_ok(&n1).await;
}

#[tokio::test]
async fn input_is_limited_on_connections_that_are_not_links() {
    let n1 = start(1, DEFAULT).await;
    for (bytes, is_served) in [(100 << 10, true), (1 << 20, false)] {
        let channel = rpc::channel(n1.address, Duration::from_secs(60), None).await.unwrap();
        let mut client = tonic::client::Grpc::new(channel);
        client.ready().await.unwrap();
        // The service skips the unknown field.
        let request = proto::Hello { address: "x".repeat(bytes), ..Default::default() };
        let path = "/meridian.setup.v1.Setup/Probe".parse().unwrap();
        let codec = tonic_prost::ProstCodec::<proto::Hello, ()>::default();
        let reply = client.unary(tonic::Request::new(request), path, codec).await;
        assert_eq!(reply.is_ok(), is_served, "{reply:?}");
    }
}
