//! The client side of TLS on the RPC port.

use std::sync::Arc;
use std::{fmt, io};

use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::PkiError;
use super::authority::Credential;
use super::config::{self, Trust};
use super::files::CertsDir;
use super::peer::Peer;
use super::token::{Token, random_secret};

/// The credentials for one connection.
#[derive(Clone)]
pub(super) struct Dial {
    pub(super) config: Arc<ClientConfig>,
    /// The token from which `config` was derived, if any.
    pub(super) token: Option<Token>,
    /// Identifies this process as the one user of a single-use token.
    nonce: Option<String>,
}

impl Dial {
    pub(super) fn new(config: Arc<ClientConfig>) -> Dial {
        Dial { config, token: None, nonce: None }
    }

    pub(super) fn with_token(token: &Token) -> Result<Dial, PkiError> {
        let own = Credential::of_token(token)?;
        let config = config::client(Some(&own), Trust::new(&own.chain)?)?;
        let is_single_use = token.issued_id().is_some_and(|id| id.is_single_use);
        let nonce = is_single_use.then(|| random_secret(16)).transpose()?;
        Ok(Dial { config, token: Some(token.clone()), nonce })
    }

    fn explain(&self, error: io::Error) -> io::Error {
        match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
            Some(rustls::Error::InvalidCertificate(_)) if self.token.is_some() => {
                denied("the token is wrong, or belongs to another cluster".to_owned())
            }
            Some(rustls::Error::InvalidCertificate(why)) if *why == config::NO_CERTIFICATE => {
                io::Error::other("the node has no certificate yet: it is joining or waits for init")
            }
            Some(why @ rustls::Error::InvalidCertificate(_)) => denied(config::explain(why)),
            _ => io::Error::other(format!(
                "the TLS handshake failed ({error}): check that this is the RPC port of a node \
                 that runs without --insecure"
            )),
        }
    }
}

/// Opens TLS connections to RPC ports, as a node, an operator or a token holder.
#[derive(Clone)]
pub struct Connector {
    current: Arc<dyn Fn() -> Option<Dial> + Send + Sync>,
    login: Option<Arc<(String, String)>>,
    /// An operator's credentials without the host name check.
    any_host: Option<Dial>,
}

impl Connector {
    pub(super) fn new(current: impl Fn() -> Option<Dial> + Send + Sync + 'static) -> Connector {
        Connector { current: Arc::new(current), login: None, any_host: None }
    }

    pub(super) fn fixed(dial: Dial) -> Connector {
        Connector::new(move || Some(dial.clone()))
    }

    /// Authenticates with the operator's certificate in `directory`.
    pub fn operator(directory: &CertsDir) -> Result<Connector, PkiError> {
        let trust = Trust::new(&directory.trusted()?)?;
        let own = directory.load(CertsDir::OPERATOR)?;
        // The server would only answer with a TLS alert, which does not name the file.
        let path = directory.certificate(CertsDir::OPERATOR);
        trust.check_client(&own).map_err(|why| PkiError::at(&path, why))?;
        let dial = |trust| config::client(Some(&own), trust).map(Dial::new);
        let any_host = Some(dial(trust.for_any_host())?);
        Ok(Connector { any_host, ..Connector::fixed(dial(trust)?) })
    }

    /// A connector for addresses that a verified node has listed. Certificates need not name the
    /// addresses that nodes use among themselves.
    pub fn for_members(&self) -> Connector {
        self.any_host.clone().map_or_else(|| self.clone(), Connector::fixed)
    }

    /// Verifies nodes against the CA in `directory`, and authenticates requests with a password.
    pub fn with_login(
        directory: &CertsDir,
        user: String,
        password: String,
    ) -> Result<Connector, PkiError> {
        let config = config::client(None, Trust::new(&directory.trusted()?)?)?;
        let login = Some(Arc::new((user, password)));
        Ok(Connector { login, ..Connector::fixed(Dial::new(config)) })
    }

    /// Authenticates both ends with a token.
    pub fn with_token(token: &Token) -> Result<Connector, PkiError> {
        Dial::with_token(token).map(Connector::fixed)
    }

    /// The user name and password that each request must carry, if any.
    pub fn login(&self) -> Option<&(String, String)> {
        self.login.as_deref()
    }

    /// The nonce that each request with a single-use token must carry.
    pub fn nonce(&self) -> Option<String> {
        (self.current)()?.nonce
    }

    /// Runs the handshake with the node at `host`. The caller bounds the time.
    ///
    /// # Errors
    ///
    /// The kind is `PermissionDenied` if the server speaks TLS but is not trusted.
    pub async fn connect<IO>(&self, host: &str, io: IO) -> io::Result<(TlsStream<IO>, Peer)>
    where
        IO: AsyncRead + AsyncWrite + Unpin,
    {
        let dial = (self.current)().ok_or_else(|| io::Error::other("no certificate or token"))?;
        let name = match &dial.token {
            Some(token) => token.server_name(),
            None => host.trim_matches(['[', ']']).to_owned(),
        };
        let name = ServerName::try_from(name).map_err(io::Error::other)?;
        let handshake = Box::pin(TlsConnector::from(dial.config.clone()).connect(name, io));
        let stream = handshake.await.map_err(|error| dial.explain(error))?;
        if let Some(token) = &dial.token {
            return Ok((stream, Peer::Token(token.issued_id())));
        }
        match Peer::of(stream.get_ref().1.peer_certificates()) {
            peer if peer.uri().is_some() => Ok((stream, peer)),
            peer => Err(denied(format!("the certificate identifies {peer}, not a node"))),
        }
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connector").finish_non_exhaustive()
    }
}

fn denied(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, why)
}
