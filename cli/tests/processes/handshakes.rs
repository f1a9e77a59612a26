//! Malformed and slow handshakes on the SQL port of a secure test node.
//!
//! `MERIDIAN_HANDSHAKES=10000` selects the long run.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use futures::StreamExt;
use postgres_protocol::message::frontend;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::harness::text;
use crate::http::tls_config;
use crate::secure::SecureCluster;

const SSL_REQUEST: &[u8] = b"\0\0\0\x08\x04\xd2\x16\x2f";
/// Far longer than the login timeout of the slow handshakes.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Allows for the allocator's caches. In the long run, a leak of 1 KiB per handshake exceeds it.
const GROWTH_KIB: u64 = 8 << 10;

struct Port {
    address: String,
    tls: Arc<ClientConfig>,
    name: ServerName<'static>,
}

impl Port {
    fn of(cluster: &SecureCluster) -> Port {
        let tls = tls_config(&cluster.ca());
        let name = "localhost".try_into().unwrap();
        Port { address: cluster.sql_address(0).to_owned(), tls, name }
    }

    async fn plain(&self) -> TcpStream {
        TcpStream::connect(&self.address).await.unwrap()
    }

    async fn after_ssl_request(&self) -> TcpStream {
        let mut socket = self.plain().await;
        socket.write_all(SSL_REQUEST).await.unwrap();
        assert_eq!(socket.read_u8().await.unwrap(), b'S');
        socket
    }

    async fn encrypt(&self, socket: TcpStream) -> TlsStream<TcpStream> {
        TlsConnector::from(self.tls.clone()).connect(self.name.clone(), socket).await.unwrap()
    }

    async fn encrypted(&self) -> TlsStream<TcpStream> {
        self.encrypt(self.after_ssl_request().await).await
    }

    fn client_hello(&self) -> Vec<u8> {
        let mut client = ClientConnection::new(self.tls.clone(), self.name.clone()).unwrap();
        let mut hello = Vec::new();
        client.write_tls(&mut hello).unwrap();
        hello
    }

    /// Sends a damaged handshake, or a prefix of one and then nothing. The node must close the
    /// connection without a login.
    async fn misbehave(&self, number: usize, is_slow: bool) {
        let damaged = |mut bytes: Vec<u8>| {
            let at = number / 4 * 31 % bytes.len();
            if is_slow || number.is_multiple_of(3) {
                bytes.truncate(at);
            } else {
                bytes[at] ^= 1 + (number % 255) as u8;
            }
            bytes
        };
        let (login, hello) = (damaged(login(number)), damaged(self.client_hello()));
        let response = match number % 4 {
            0 => send(self.plain().await, &login, is_slow).await,
            1 => send(self.plain().await, &hello, is_slow).await,
            2 => send(self.after_ssl_request().await, &hello, is_slow).await,
            _ => send(self.encrypted().await, &login, is_slow).await,
        };
        assert!(!response.contains("R\0\0\0\x08\0\0\0\0"), "handshake {number} was admitted");
    }

    /// Runs `count` handshakes, of which `slow` wait for the node's timeout.
    async fn flood(&self, count: usize, slow: usize) {
        let quick = futures::stream::iter(slow..count);
        let quick = quick.for_each_concurrent(8, |number| self.misbehave(number, false));
        let slow = futures::future::join_all((0..slow).map(|number| self.misbehave(number, true)));
        futures::future::join(quick, slow).await;
    }
}

fn startup(user: &str) -> BytesMut {
    let mut out = BytesMut::new();
    frontend::startup_message([("user", user)], &mut out).unwrap();
    out
}

/// Returns all of a client's messages for a SCRAM login with a wrong proof.
fn login(number: usize) -> Vec<u8> {
    let mut out = startup(&format!("user{number}"));
    frontend::sasl_initial_response("SCRAM-SHA-256", b"n,,n=,r=nonce", &mut out).unwrap();
    let proof = format!("c=biws,r=nonce,p={}=", "A".repeat(43));
    frontend::sasl_response(proof.as_bytes(), &mut out).unwrap();
    out.to_vec()
}

/// Sends bytes and reads until the node closes the connection, which it may do at any point.
async fn send(mut io: impl AsyncRead + AsyncWrite + Unpin, bytes: &[u8], stays: bool) -> String {
    let _ = io.write_all(bytes).await;
    let _ = if stays { io.flush().await } else { io.shutdown().await };
    let mut response = Vec::new();
    let closed = tokio::time::timeout(TIMEOUT, io.read_to_end(&mut response)).await;
    assert!(closed.is_ok(), "the node kept the connection open");
    text(&response)
}

#[tokio::test]
async fn plaintext_behind_ssl_request_and_queries_before_login_are_refused() {
    let cluster = SecureCluster::temporary(1);
    cluster.sql(0, "ALTER SYSTEM SET hba_rules = 'host all root all trust\nhost all all all md5'");
    let (port, root) = (Port::of(&cluster), startup("root"));
    assert!(send(port.encrypted().await, &root, false).await.contains("server_version"));

    let response = send(port.plain().await, &[SSL_REQUEST, &root].concat(), true).await;
    assert!(response.starts_with('E') && response.contains("unencrypted data"), "{response}");
    assert!(!send(port.after_ssl_request().await, &root, true).await.contains("server_version"));
    let without_alpn = port.encrypt(port.plain().await).await;
    assert_eq!(send(without_alpn, &root, true).await, "");
    // The node refuses these 32 MiB messages without waiting for their bodies.
    for (header, cause) in [(b"Q\x02\0\0\0", "SASL response"), (b"p\x02\0\0\0", "message length")] {
        let bytes = [&startup("ann")[..], header].concat();
        assert!(send(port.encrypted().await, &bytes, true).await.contains(cause));
    }
}

#[tokio::test]
async fn malformed_and_slow_handshakes_cause_no_panic_and_no_memory_growth() {
    let count = std::env::var("MERIDIAN_HANDSHAKES").map_or(200, |count| count.parse().unwrap());
    let directory = tempfile::tempdir().unwrap();
    let cluster = SecureCluster::without_huge_pages(directory.path());
    cluster.sql(0, "SELECT 1");
    let (port, slow) = (Port::of(&cluster), usize::min(count / 20, 200));
    // This client gets the default timeout, and must outlast those that get a shorter one.
    let patient = port.after_ssl_request().await;
    cluster.sql(0, "SET CLUSTER SETTING login.timeout = '10s'");
    // Warm up to the same number of open connections.
    drop(futures::future::join_all((0..slow).map(|_| port.encrypted())).await);
    port.flood(count / 5, 0).await;
    let before = cluster.node(0).memory_kib("RssAnon");
    let resume = async {
        port.misbehave(2, true).await;
        let response = send(port.encrypt(patient).await, &startup("ann"), false).await;
        assert!(response.contains("SCRAM-SHA-256"), "{response}");
    };
    futures::future::join(port.flood(count, slow), resume).await;
    let after = cluster.node(0).memory_kib("RssAnon");
    eprintln!("{count} handshakes: {before} KiB before, {after} KiB after");
    assert!(after <= before + GROWTH_KIB);
    assert_eq!(cluster.sql(0, "SELECT 1"), "1\n");
    assert!(!cluster.node(0).log().contains("panicked"));
}
