//! Certificates, join tokens and TLS configurations.
//!
//! A node reads its certificate directory. If that holds the CA's key, the node issues its own
//! certificate at every start and again at half of its lifetime, and keeps the private key in
//! memory. Renewal therefore needs no other node. Otherwise the operator supplies `node.crt` and
//! `node.key`. A node with neither authenticates with a [`Token`] and fetches the CA from a member.
//!
//! A completed handshake only identifies the [`Peer`]. Each service decides what that peer may do.
//! `docs/operate/security.md` has the threat model.

#![expect(
    clippy::disallowed_methods,
    reason = "certificates are files, and expire by the wall clock"
)]

mod authority;
mod certificate;
mod config;
mod connector;
mod files;
mod node_tls;
mod peer;
mod revoked;
mod token;

use std::fmt::Display;
use std::path::Path;

use rustls::pki_types::UnixTime;

pub use authority::{Authority, CA_LIFETIME, Credential};
pub use certificate::{CertificateInfo, end_point_hash, format_time};
pub use config::provider;
pub use connector::Connector;
pub use files::{CertsDir, read_certificates, read_key, read_secret, write_secret};
pub use node_tls::{Expiry, NodeTls, SqlTls, TlsOptions};
pub use peer::{Peer, ROOT};
pub use revoked::{RevocationList, Serial};
pub use token::{Token, TokenId, random_secret};

/// An unusable certificate, key or token. The message never contains a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PkiError(String);

impl PkiError {
    fn new(why: impl Display) -> PkiError {
        PkiError(why.to_string())
    }

    fn at(path: &Path, why: impl Display) -> PkiError {
        PkiError(format!("{}: {why}", kv::pinned::shown(path)))
    }
}

/// The current time in Unix seconds, the unit of all times in this module.
pub fn unix_now() -> u64 {
    UnixTime::now().as_secs()
}

#[cfg(test)]
mod tests;
