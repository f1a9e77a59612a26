//! Handshakes over in-memory streams, and the reading of users' files.

use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use kv::ids::NodeId;
use tempfile::{TempDir, tempdir};

use super::config::{self, Trust};
use super::connector::Dial;
use super::*;

const YEAR: Duration = Duration::from_secs(365 * 86_400);

fn node(id: u64) -> Peer {
    Peer::Node { cluster_id: 7, node_id: NodeId(id) }
}

/// Node 1 of cluster 7, with a new CA.
fn member() -> (TempDir, CertsDir, Arc<NodeTls>) {
    let directory = tempdir().unwrap();
    let tls = NodeTls::for_test(directory.path(), 7, NodeId(1));
    (directory, tls.options().directory.clone(), tls)
}

/// Returns the client as the server sees it, or the first error.
async fn handshake(client: &Connector, host: &str, server: &NodeTls) -> io::Result<Peer> {
    let (near, far) = tokio::io::duplex(1 << 16);
    let both = futures::future::join(client.connect(host, near), server.accept(far));
    let (connected, accepted) = Box::pin(both).await;
    connected?;
    Ok(accepted?.1)
}

async fn refusal(client: &Connector, host: &str, server: &NodeTls) -> String {
    handshake(client, host, server).await.unwrap_err().to_string()
}

/// A client that presents `own` without checking it first.
fn presenting(own: Option<&Credential>, trust: Trust, token: Option<Token>) -> Connector {
    let mut dial = Dial::new(config::client(own, trust).unwrap());
    dial.token = token;
    Connector::new(move || Some(dial.clone()))
}

#[tokio::test]
async fn certificates_identify_nodes_and_clients() {
    let (directory, certs, server) = member();
    let second = NodeTls::for_test(directory.path(), 7, NodeId(2));
    let peer = handshake(&second.connector(), "moved.invalid", &server).await.unwrap();
    assert_eq!(peer, node(2));
    assert!(peer.check_node(7, NodeId(3)).is_err() && peer.check_node(8, NodeId(2)).is_err());

    let operator = Connector::operator(&certs).unwrap();
    let peer = handshake(&operator, "localhost", &server).await.unwrap();
    assert_eq!(peer, Peer::Client(ROOT.into()));
    assert!(peer.check_node(7, NodeId(2)).is_err());
    assert!(refusal(&operator, "other.invalid", &server).await.contains("host name other"));

    let role = Peer::Client("meridian://node".into());
    let client = certs.authority().unwrap().issue(&role, &[], YEAR).unwrap();
    assert_eq!(Peer::of(Some(&client.chain)), role);
}

#[tokio::test]
async fn foreign_and_expired_certificates_are_refused() {
    let ((_a, certs, server), (_b, foreign, stranger)) = (member(), member());
    assert!(refusal(&stranger.connector(), "localhost", &server).await.contains("not signed"));
    let trust = Trust::new(&certs.trusted().unwrap()).unwrap();
    let client = presenting(Some(&foreign.load(CertsDir::OPERATOR).unwrap()), trust.clone(), None);
    assert!(refusal(&client, "localhost", &server).await.contains("UnknownIssuer"));

    let expired = certs.authority().unwrap().issue(&node(2), &[], Duration::ZERO).unwrap();
    tokio::time::sleep(Duration::from_millis(1_100)).await;
    let client = presenting(Some(&expired), trust, None);
    assert!(refusal(&client, "localhost", &server).await.contains("expired"));
}

#[tokio::test]
async fn a_token_is_bound_to_its_ca_and_expiry() {
    let ((_a, _, server), (_b, _, other)) = (member(), member());
    let token = server.create_token(YEAR, false).unwrap().unwrap();
    let (text, id) = (token.reveal(), token.issued_id());
    let holder = |text: &str| Connector::with_token(&text.parse().unwrap()).unwrap();
    assert_eq!(handshake(&holder(&text), "", &server).await.unwrap(), Peer::Token(id));
    assert!(refusal(&holder(&text), "", &other).await.contains("token is wrong"));
    for wrong in [text.replace("mrd1-", "mrd1-1"), "x".repeat(32)] {
        assert!(refusal(&holder(&wrong), "", &server).await.contains("token is wrong"));
    }
    assert!(!format!("{token:?}").contains(&text[text.len() - 8..]));
    for damaged in [&text[..text.len() - 1], &format!("\"{text}\""), "too short"] {
        assert!(!damaged.parse::<Token>().unwrap_err().to_string().contains(damaged));
    }
}

#[tokio::test]
async fn naming_a_token_without_its_key_proves_nothing() {
    let (_directory, certs, server) = member();
    let token = server.create_token(YEAR, false).unwrap().unwrap();
    let trust = Trust::new(&Credential::of_token(&token).unwrap().chain).unwrap();
    let client = presenting(None, trust.clone(), Some(token.clone()));
    assert_eq!(handshake(&client, "", &server).await.unwrap(), Peer::Anonymous);
    let client = presenting(Some(&certs.load(CertsDir::OPERATOR).unwrap()), trust, Some(token));
    assert!(refusal(&client, "", &server).await.contains("UnknownIssuer"));
}

#[tokio::test]
async fn rotating_the_ca_revokes_tokens_and_certificates() {
    let ((_a, certs, server), (_b, next, _)) = (member(), member());
    let token = Connector::with_token(&server.create_token(YEAR, false).unwrap().unwrap()).unwrap();
    let ca = certs.certificate(CertsDir::CA);
    let new = fs::read(next.certificate(CertsDir::CA)).unwrap();
    fs::write(&ca, [fs::read(&ca).unwrap(), new.clone()].concat()).unwrap();
    server.refresh().unwrap();
    let old_operator = Connector::operator(&certs).unwrap();
    fs::copy(next.key(CertsDir::CA), certs.key(CertsDir::CA)).unwrap();
    server.refresh().unwrap();
    handshake(&old_operator, "localhost", &server).await.unwrap();
    assert!(refusal(&token, "", &server).await.contains("token is wrong"));
    fs::write(&ca, new).unwrap();
    server.refresh().unwrap();
    assert!(refusal(&old_operator, "localhost", &server).await.contains("UnknownIssuer"));
    handshake(&Connector::operator(&certs).unwrap(), "localhost", &server).await.unwrap();
}

#[test]
fn unusable_files_leave_the_loaded_certificate_in_use() {
    let (_directory, certs, server) = member();
    let before = server.sql().unwrap().certificate;
    let issue = |holder| certs.authority().unwrap().issue(&holder, &[], YEAR).unwrap();
    let mismatched = Credential { chain: issue(node(1)).chain, key: issue(node(1)).key };
    for (credential, cause) in [
        (issue(node(2)), "identifies n2"),
        (issue(Peer::Joining), "URI:meridian://node"),
        (issue(Peer::Client(ROOT.into())), "server authentication"),
        (mismatched, "not the key"),
    ] {
        certs.save(CertsDir::NODE, &credential).unwrap();
        let error = server.refresh().unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
        assert_eq!(server.sql().unwrap().certificate, before);
    }
    let good = issue(node(1));
    certs.save(CertsDir::NODE, &good).unwrap();
    server.refresh().unwrap();
    assert_eq!(server.sql().unwrap().certificate, good.chain[0]);
}

#[test]
fn files_are_read_as_editors_save_them() {
    let (directory, certs, _) = member();
    let path = directory.path().join("variant");
    let variants = |text: &str| {
        let utf16 = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let indented = format!("\n  {}", text.replace('\n', " \n  "));
        [utf16, windows.into_bytes(), indented.into_bytes(), text.trim().as_bytes().to_vec()]
    };
    let ca = certs.load(CertsDir::CA).unwrap();
    let certificate = fs::read_to_string(certs.certificate(CertsDir::CA)).unwrap();
    let key = fs::read_to_string(certs.key(CertsDir::CA)).unwrap();
    for bytes in variants(&format!("{}{key}", certificate.trim())) {
        fs::write(&path, bytes).unwrap();
        assert_eq!(read_certificates(&path).unwrap(), ca.chain);
        assert_eq!(read_key(&path).unwrap(), ca.key);
    }
    for bytes in variants("pass wörd\n") {
        fs::write(&path, bytes).unwrap();
        assert_eq!(read_secret(&path).unwrap(), "pass wörd");
    }
    fs::write(&path, b"pass w\xf6rd").unwrap();
    assert!(read_secret(&path).unwrap_err().to_string().contains("line 1 is not valid UTF-8"));
    fs::write(&path, [b"K\xf6ln\n\xef\xbb\xbf", certificate.as_bytes()].concat()).unwrap();
    assert_eq!(read_certificates(&path).unwrap(), ca.chain);
    fs::write(&path, &ca.chain[0]).unwrap();
    assert_eq!(read_certificates(&path).unwrap(), ca.chain);
    fs::write(&path, &certificate[..200]).unwrap();
    assert!(read_certificates(&path).unwrap_err().to_string().contains("truncated"));
    assert!(read_secret(&path).unwrap_err().to_string().contains("one line"));
    write_secret(&path, "secret").unwrap();
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
}
