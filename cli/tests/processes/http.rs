//! A minimal client for the nodes' HTTP ports.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use node::pki::{provider, read_certificates};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use serde_json::Value;

use crate::harness::text;

#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) head: String,
    pub(crate) body: String,
}

impl Reply {
    pub(crate) fn json(&self) -> Value {
        assert_eq!(self.status, 200, "{}", self.body);
        serde_json::from_str(&self.body).unwrap()
    }
}

/// Sends `request`, such as `GET /`, over TLS if there is a `ca`. HTTP/1.0 avoids chunked replies.
pub(crate) fn send(
    address: &str,
    ca: Option<&Path>,
    request: &str,
    headers: &[&str],
    body: &str,
) -> Option<Reply> {
    let length = format!("Content-Length: {}", body.len());
    let headers = [headers, &[length.as_str()]].concat().join("\r\n");
    let request = format!("{request} HTTP/1.0\r\n{headers}\r\n\r\n{body}");
    let socket = TcpStream::connect(address).ok()?;
    socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let Some(ca) = ca else { return exchange(socket, &request) };
    exchange(encrypt(socket, ca), &request)
}

/// Returns a client configuration that trusts only `ca`.
pub(crate) fn tls_config(ca: &Path) -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(read_certificates(ca).unwrap());
    let config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    Arc::new(config)
}

/// Wraps a connection to the loopback address in verified TLS.
pub(crate) fn encrypt(socket: TcpStream, ca: &Path) -> StreamOwned<ClientConnection, TcpStream> {
    let client = ClientConnection::new(tls_config(ca), "127.0.0.1".try_into().unwrap()).unwrap();
    StreamOwned::new(client, socket)
}

fn exchange(mut stream: impl Read + Write, request: &str) -> Option<Reply> {
    stream.write_all(request.as_bytes()).ok()?;
    let mut bytes = Vec::new();
    // A server that refuses a request may reset the connection after its reply.
    let _ = stream.read_to_end(&mut bytes);
    let all = text(&bytes);
    let (head, body) = all.split_once("\r\n\r\n")?;
    Some(Reply {
        status: head.split(' ').nth(1)?.parse().ok()?,
        head: head.into(),
        body: body.into(),
    })
}

/// Scrapes an insecure node, and returns the value of a series without labels.
pub(crate) fn metric(address: &str, name: &str) -> u64 {
    let body = send(address, None, "GET /metrics", &[], "").unwrap().body;
    let value = body.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.unwrap().parse().unwrap()
}
