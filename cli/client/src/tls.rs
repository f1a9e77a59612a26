//! Negotiates TLS as `sslmode` asks.

use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use bytes::BytesMut;
use node::pki::{end_point_hash, provider, read_certificates, read_key};
use postgres_protocol::message::frontend;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

use crate::config::{Binding, Config, SslMode};

/// A connection before TLS.
pub(crate) type Socket = Either<TcpStream, UnixStream>;
/// A connection, in plaintext or encrypted.
pub(crate) type Stream = Either<Socket, Box<TlsStream<TcpStream>>>;

/// Encrypts a new connection to `host` if both sides allow it.
pub(crate) async fn negotiate(
    socket: Socket,
    host: &str,
    config: &Config,
) -> anyhow::Result<Stream> {
    // As in libpq, `sslmode` does not apply to a Unix socket.
    let Either::Left(mut socket) = socket else { return Ok(Either::Left(socket)) };
    socket.set_nodelay(true)?;
    let is_wanted = config.ssl_mode != SslMode::Disable;
    if config.is_direct || is_wanted && request(&mut socket).await? {
        let connector = TlsConnector::from(Arc::new(client_config(config)?));
        let stream = connector.connect(ServerName::try_from(host.to_owned())?, socket).await;
        return Ok(Either::Right(Box::new(stream.context("the TLS handshake failed")?)));
    }
    let mode = config.get("sslmode").unwrap_or_default();
    ensure!(
        config.ssl_mode < SslMode::Require,
        "sslmode={mode}, but the server does not offer TLS"
    );
    ensure!(config.binding != Binding::Require, "channel_binding=require needs TLS");
    Ok(Either::Left(Either::Left(socket)))
}

/// Returns the connection's `tls-server-end-point` data.
pub(crate) fn channel_binding(stream: &Stream) -> Option<Vec<u8>> {
    let Either::Right(stream) = stream else { return None };
    end_point_hash(stream.get_ref().1.peer_certificates()?.first()?)
}

/// Sends an SSLRequest. Reads exactly one byte, so no plaintext can pass as part of the session.
async fn request(socket: &mut TcpStream) -> anyhow::Result<bool> {
    let mut out = BytesMut::new();
    frontend::ssl_request(&mut out);
    socket.write_all(&out).await?;
    match socket.read_u8().await.context("the server has closed the connection")? {
        b'S' => Ok(true),
        b'N' => Ok(false),
        _ => bail!("invalid response to the TLS request: is this a SQL port?"),
    }
}

fn client_config(config: &Config) -> anyhow::Result<ClientConfig> {
    let verifier = Verifier {
        roots: roots(config)?,
        checks_name: config.ssl_mode == SslMode::VerifyFull,
        algorithms: provider().signature_verification_algorithms,
    };
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut client = match config.file("sslcert", ".postgresql/postgresql.crt") {
        None => builder.with_no_client_auth(),
        Some(certificate) => {
            let key = config.file("sslkey", ".postgresql/postgresql.key");
            let key = read_key(&key.context("sslcert needs sslkey")?)?;
            let client = builder.with_client_auth_cert(read_certificates(&certificate)?, key);
            client.context("cannot use sslcert with sslkey")?
        }
    };
    client.alpn_protocols = vec![b"postgresql".to_vec()];
    Ok(client)
}

/// Loads the trusted CAs. As in libpq, a CA file is checked in every mode.
fn roots(config: &Config) -> anyhow::Result<Option<RootCertStore>> {
    let Some(path) = config.file("sslrootcert", ".postgresql/root.crt") else {
        let mode = config.get("sslmode").unwrap_or_default();
        ensure!(config.ssl_mode < SslMode::VerifyCa, "sslmode={mode} needs sslrootcert");
        return Ok(None);
    };
    ensure!(path.as_os_str() != "system", "sslrootcert=system is not supported: name a CA file");
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(read_certificates(&path)?);
    ensure!(!roots.is_empty(), "{} contains no usable certificate", path.display());
    Ok(Some(roots))
}

/// Checks as much of the certificate as the mode asks. The handshake signature is always checked,
/// because channel binding relies on it.
#[derive(Debug)]
struct Verifier {
    roots: Option<RootCertStore>,
    checks_name: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let leaf = ParsedCertificate::try_from(leaf)?;
        let all = self.algorithms.all;
        if let Some(roots) = &self.roots {
            verify_server_cert_signed_by_trust_anchor(&leaf, roots, intermediates, now, all)?;
        }
        if self.checks_name {
            verify_server_name(&leaf, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls12_signature(message, leaf, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls13_signature(message, leaf, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
