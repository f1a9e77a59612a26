//! Builds rustls configurations.
//!
//! Session resumption is off, so every connection is checked against the current CA and time.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, ServerConfig,
    SignatureScheme,
};

use super::PkiError;
use super::authority::{Credential, PLACEHOLDER_NAME};
use super::certificate::{CertificateInfo, format_time};

/// The ALPN protocol of the RPC port.
pub(super) const RPC: &[u8] = b"h2";

/// The verdict on a node that presents its placeholder, as every node does while it joins.
pub(super) const NO_CERTIFICATE: CertificateError =
    CertificateError::ApplicationVerificationFailure;

/// The cryptography for all TLS configurations.
#[expect(deprecated, reason = "ring has no post-quantum key exchange, but is light to build")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// A set of trusted CAs.
#[derive(Clone, Debug)]
pub(super) struct Trust {
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
    checks_host: bool,
}

impl Trust {
    pub(super) fn new(certificates: &[CertificateDer<'static>]) -> Result<Trust, PkiError> {
        let mut roots = RootCertStore::empty();
        for certificate in certificates {
            roots.add(certificate.clone()).map_err(|why| PkiError(explain(&why)))?;
        }
        let algorithms = provider().signature_verification_algorithms;
        Ok(Trust { roots: Arc::new(roots), algorithms, checks_host: true })
    }

    /// Skips the host name check. Nodes check each other's IDs instead, so they can change address.
    pub(super) fn for_any_host(&self) -> Trust {
        Trust { checks_host: false, ..self.clone() }
    }

    /// Verifies a client's certificate if the client presents one.
    pub(super) fn clients(&self) -> Result<Arc<dyn ClientCertVerifier>, PkiError> {
        let verifier = WebPkiClientVerifier::builder_with_provider(self.roots.clone(), provider());
        verifier.allow_unauthenticated().build().map_err(PkiError::new)
    }

    /// Checks that servers would accept this credential from a client.
    pub(super) fn check_client(&self, own: &Credential) -> Result<(), PkiError> {
        let leaf = &own.chain[0];
        let rest = &own.chain[1..];
        let verified = self.clients()?.verify_client_cert(leaf, rest, UnixTime::now());
        verified.map(drop).map_err(|why| PkiError(explain(&why)))
    }

    /// Checks that peers would accept this credential from both a client and a server.
    pub(super) fn check_node(&self, own: &Credential) -> Result<(), PkiError> {
        self.check_client(own)?;
        ParsedCertificate::try_from(&own.chain[0])
            .and_then(|leaf| self.verify_chain(&leaf, &own.chain[1..], UnixTime::now()))
            .map_err(|why| PkiError(explain(&why)))
    }

    fn verify_chain(
        &self,
        leaf: &ParsedCertificate<'_>,
        rest: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        verify_server_cert_signed_by_trust_anchor(leaf, &self.roots, rest, now, self.algorithms.all)
    }
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let name = CertificateInfo::parse(leaf).ok().and_then(|info| info.common_name);
        if name.as_deref() == Some(PLACEHOLDER_NAME) {
            return Err(NO_CERTIFICATE.into());
        }
        let leaf = ParsedCertificate::try_from(leaf)?;
        self.verify_chain(&leaf, intermediates, now)?;
        if self.checks_host {
            verify_server_name(&leaf, host)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// A server configuration. With `trust`, it asks for an optional client certificate.
pub(super) fn server(
    own: &Credential,
    trust: Option<&Trust>,
    alpn: Option<&[u8]>,
) -> Result<Arc<ServerConfig>, PkiError> {
    let builder = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(PkiError::new)?;
    let builder = match trust {
        Some(trust) => builder.with_client_cert_verifier(trust.clients()?),
        None => builder.with_no_client_auth(),
    };
    let mut config =
        builder.with_single_cert(own.chain.clone(), own.key.clone_key()).map_err(PkiError::new)?;
    config.alpn_protocols.extend(alpn.map(<[u8]>::to_vec));
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

/// A configuration for connections to an RPC port.
pub(super) fn client(
    own: Option<&Credential>,
    trust: Trust,
) -> Result<Arc<ClientConfig>, PkiError> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(PkiError::new)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(trust));
    let mut config = match own {
        Some(own) => builder
            .with_client_auth_cert(own.chain.clone(), own.key.clone_key())
            .map_err(PkiError::new)?,
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![RPC.to_vec()];
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

/// Describes a verification failure for an operator.
pub(super) fn explain(error: &Error) -> String {
    let Error::InvalidCertificate(why) = error else { return error.to_string() };
    match why {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "the certificate is not signed by a CA in ca.crt".to_owned()
        }
        CertificateError::ExpiredContext { not_after, .. } => {
            format!("the certificate expired at {}", format_time(not_after.as_secs()))
        }
        CertificateError::NotValidForNameContext { expected, .. } => format!(
            "the certificate is not valid for the host name {}: see --cert-host",
            expected.to_str()
        ),
        why => format!("the certificate is invalid: {why}"),
    }
}
