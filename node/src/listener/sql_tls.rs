//! TLS on the SQL port: after an SSLRequest, or directly as in PostgreSQL 17.

use std::io;
use std::sync::Arc;

use bytes::BytesMut;
use rustls::{CipherSuite, ProtocolVersion, ServerConnection};
use sql::error::{SqlError, SqlState};
use sql::session::{ClientCertificate, TlsInfo};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

use super::client_socket::ClientSocket;
use crate::pg::Arrival;
use crate::pg::codec::backend::{self, Severity};
use crate::pg::codec::startup::{GSSENC_REQUEST, SSL_REQUEST};
use crate::pki::{CertificateInfo, NodeTls, Peer, Serial};

/// The first byte of a TLS handshake record. As the start of a length, it exceeds every limit.
const TLS_HANDSHAKE: u8 = 0x16;
/// The length of SSLRequest and GSSENCRequest.
const REQUEST_BYTES: usize = 8;

/// A client's connection, in plaintext or encrypted.
pub(crate) type ClientStream = Either<ClientSocket, Box<TlsStream<ClientSocket>>>;

/// Returns the socket beneath a stream.
pub(crate) fn socket_of(stream: &mut ClientStream) -> &mut ClientSocket {
    match stream {
        Either::Left(socket) => socket,
        Either::Right(tls) => tls.get_mut().0,
    }
}

/// Returns the serial number of the client's certificate.
pub(crate) fn certificate_of(stream: &ClientStream) -> Option<Serial> {
    match stream {
        Either::Left(_) => None,
        Either::Right(tls) => serial_of(tls.get_ref().1),
    }
}

fn serial_of(connection: &ServerConnection) -> Option<Serial> {
    Serial::of(connection.peer_certificates())
}

/// Starts TLS if the client asks for it. The access rules decide later whether plaintext is
/// allowed.
pub(crate) async fn negotiate(
    mut socket: ClientSocket,
    tls: &NodeTls,
) -> io::Result<(ClientStream, Arrival)> {
    let is_direct = socket.peek_byte().await? == Some(TLS_HANDSHAKE);
    if !is_direct && let Some(received) = answer_requests(&mut socket).await? {
        return Ok((Either::Left(socket), Arrival { received, ..Arrival::default() }));
    }
    // One snapshot serves the handshake and channel binding, even if the certificate is renewed.
    let current = tls.sql().ok_or_else(|| io::Error::other("the node has no certificate"))?;
    let stream = Box::new(TlsAcceptor::from(current.config).accept(socket).await?);
    let connection = stream.get_ref().1;
    // Without ALPN, this could be another protocol's client that was redirected here.
    if is_direct && connection.alpn_protocol().is_none() {
        return Err(io::Error::other("direct TLS requires the ALPN protocol \"postgresql\""));
    }
    let certified_role = match Peer::of(connection.peer_certificates()) {
        Peer::Client(role) => Some(role),
        _ => None,
    };
    let arrival = Arrival {
        tls: Some(Arc::new(describe(connection))),
        channel_binding: current.end_point,
        certified_role,
        serial: serial_of(connection).map(|serial| serial.to_string()),
        ..Arrival::default()
    };
    Ok((Either::Right(stream), arrival))
}

/// Declines GSSAPI and accepts SSLRequest. Returns the bytes read if the client sent anything else.
async fn answer_requests(socket: &mut ClientSocket) -> io::Result<Option<BytesMut>> {
    let mut received = BytesMut::with_capacity(512);
    if read_request(socket, &mut received).await? == Some(GSSENC_REQUEST) {
        received = received.split_off(REQUEST_BYTES);
        socket.write_all(b"N").await?;
    }
    if read_request(socket, &mut received).await? != Some(SSL_REQUEST) {
        return Ok(Some(received));
    }
    // A third party may have injected these bytes (CVE-2021-23214). Any that arrive later break
    // the TLS handshake.
    if received.len() > REQUEST_BYTES {
        let text = "received unencrypted data after SSL request";
        let mut out = BytesMut::new();
        let error = SqlError::new(SqlState::PROTOCOL_VIOLATION, text);
        backend::error_response(&mut out, Severity::Fatal, &error);
        socket.write_all(&out).await?;
        return Err(io::Error::other(text));
    }
    socket.write_all(b"S").await.map(|()| None)
}

/// Buffers the start of a packet. Returns its code if it has the length of a request.
async fn read_request(
    socket: &mut ClientSocket,
    received: &mut BytesMut,
) -> io::Result<Option<u32>> {
    while received.len() < REQUEST_BYTES {
        if socket.read_buf(received).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let code = received.strip_prefix(&(REQUEST_BYTES as u32).to_be_bytes());
    Ok(code.and_then(|code| code.first_chunk().copied()).map(u32::from_be_bytes))
}

/// Collects the session's row of `pg_stat_ssl`.
fn describe(connection: &ServerConnection) -> TlsInfo {
    let suite = connection.negotiated_cipher_suite().map(|suite| suite.suite());
    let cipher = suite.as_ref().and_then(CipherSuite::as_str).unwrap_or_default();
    let leaf = connection.peer_certificates().and_then(|chain| chain.first());
    let client = leaf.and_then(|leaf| CertificateInfo::parse(leaf).ok());
    let client = client.map(|CertificateInfo { subject, issuer, serial, .. }| ClientCertificate {
        subject,
        issuer,
        serial: num_bigint::BigUint::from_bytes_be(&serial).to_string(),
    });
    let is_old = connection.protocol_version() == Some(ProtocolVersion::TLSv1_2);
    TlsInfo {
        version: if is_old { "TLSv1.2" } else { "TLSv1.3" },
        cipher: cipher.replace("TLS13_", "TLS_"),
        bits: if cipher.contains("AES_128") { 128 } else { 256 },
        client,
    }
}
