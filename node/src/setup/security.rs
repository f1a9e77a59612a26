//! Decides whether a store may start in the requested mode, and obtains its certificates.
//!
//! A node gets the CA only after its membership is durable. The first founder creates the CA, and
//! other nodes fetch it, so a node that has lost its store never creates a second one.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kv::ids::NodeId;
use kv::pinned::PinnedPath;
use tonic::{Code, Status};

use super::client::enroll;
use super::file::{StoreFile, StoreState};
use super::proto::{EnrollReply, EnrollRequest};
use super::secrets::StoreSecrets;
use super::{Membership, SetupError};
use crate::pki::{CA_LIFETIME, CertsDir, Connector, Credential, NodeTls, Token, random_secret};
use crate::rpc::Address;

/// Interval between attempts to fetch the CA.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// How often the warning about those attempts is repeated.
const WARN_PAUSE: Duration = Duration::from_secs(30);

/// The settings of a node that runs without `--insecure`.
#[derive(Clone, Debug)]
pub struct Security {
    /// The node's certificates and token.
    pub tls: Arc<NodeTls>,
    /// Where the first node saves the token and password that it generates.
    pub secrets: StoreSecrets,
    /// Whether this node converts an insecure cluster.
    pub convert: bool,
}

/// Fails unless the store may start in this mode. `joins` is whether `--join` was given.
pub(crate) fn check_mode(
    file: &mut StoreFile,
    security: Option<&Security>,
    joins: bool,
) -> Result<(), SetupError> {
    let Some(Security { tls, convert, .. }) = security else {
        return match file.is_secure() {
            true => refuse("this store belongs to a secure cluster: start it without --insecure"),
            false => Ok(()),
        };
    };
    let token = tls.options().token.as_ref();
    match file.state() {
        StoreState::Waiting if joins && token.is_none() && !tls.has_certificate() => refuse(
            "--join needs --token, --token-file or certificates in --certs-dir; --insecure is \
             required to join an insecure cluster",
        ),
        StoreState::Waiting if !joins && token.and_then(Token::expires).is_some() => {
            refuse("a join token needs --join, with the RPC address of a node of the cluster")
        }
        StoreState::Waiting => Ok(file.set_secure()?),
        _ if !file.is_secure() && !convert && token.is_none() => refuse(
            "this store belongs to an insecure cluster, so --insecure is required. To convert the \
             cluster, start one node with --convert-to-secure and the others with its token",
        ),
        StoreState::Member(id, known) | StoreState::Founded(id, known) => {
            Ok(tls.bind(known.cluster_id, *id)?)
        }
    }
}

impl Security {
    /// Keeps the certificates and secrets that lie in the store with it (STORE-LOCK-1).
    pub(crate) fn pin(&self, store: &PinnedPath) {
        self.tls.pin(store);
        self.secrets.pin(store);
    }

    /// Gives a member its certificate, and records that its store is secure.
    pub(crate) async fn establish(
        &self,
        file: &mut StoreFile,
        node_id: NodeId,
        membership: &Membership,
        join: &BTreeSet<Address>,
    ) -> Result<(), SetupError> {
        self.tls.bind(membership.cluster_id, node_id)?;
        let is_founding =
            file.is_secure() && matches!(file.state(), StoreState::Member(NodeId(1), _));
        let mut is_first = is_founding || (self.convert && !file.is_secure());
        if !self.tls.has_certificate() {
            let mut others = membership.addresses();
            others.remove(&node_id);
            let unknown =
                join.iter().filter(|listed| others.values().all(|known| known != *listed));
            let peers = Peers {
                addresses: others.values().chain(unknown).copied().collect(),
                request: EnrollRequest { cluster_id: membership.cluster_id, node_id: node_id.0 },
            };
            let fetched = if is_founding { None } else { self.fetch_ca(&peers).await? };
            is_first = fetched.is_none();
            match fetched {
                Some(ca) => self.tls.import_ca(ca.certificates, ca.key)?,
                None => self.create_ca()?,
            }
        }
        if is_first {
            self.secrets.generate(&self.tls)?;
        }
        Ok(file.set_secure()?)
    }

    /// Returns `None` if this node is the first to convert its cluster.
    async fn fetch_ca(&self, peers: &Peers) -> Result<Option<EnrollReply>, SetupError> {
        let options = self.tls.options();
        let token = match options.token.as_ref().zip(self.tls.token_connector()) {
            // The connector has the nonce with which this process joined.
            Some((token, connector)) if !self.convert || token.expires().is_some() => {
                return peers.wait_for_ca(&connector).await.map(Some);
            }
            Some((secret, _)) => secret.clone(),
            // A peer that is already secure denies any secret, and an insecure one has no TLS.
            None if self.convert => random_secret(16)?.parse()?,
            None => {
                return refuse(format!(
                    "{} has neither ca.key nor node.crt: give the right --certs-dir, or --token \
                     to fetch certificates. A decommissioned node needs an empty store",
                    options.directory.0.display()
                ));
            }
        };
        match peers.try_enroll(&Connector::with_token(&token)?).await {
            Err(why) if why.code() == Code::PermissionDenied => refuse(
                "another node of this cluster is already secure: start this one with its token \
                 instead of --convert-to-secure",
            ),
            result => Ok(result.ok()),
        }
    }

    fn create_ca(&self) -> Result<(), SetupError> {
        let path = self.tls.options().directory.certificate(CertsDir::CA);
        if path.exists() {
            return refuse(format!(
                "{} has neither ca.key nor node.crt beside it: add one, or delete the file to \
                 create a new CA",
                path.display()
            ));
        }
        self.tls.install_ca(&Credential::new_ca(CA_LIFETIME)?)?;
        tracing::info!(certificate = %path.display(), "created a certificate authority");
        Ok(())
    }
}

/// The nodes that may have the CA.
struct Peers {
    addresses: Vec<Address>,
    request: EnrollRequest,
}

impl Peers {
    /// Asks the peers in turn. If all fail, a denial takes precedence over other errors.
    async fn try_enroll(&self, token: &Connector) -> Result<EnrollReply, Status> {
        let mut failure = Status::unavailable("no other node is known");
        for &peer in &self.addresses {
            match enroll(peer, self.request, token).await {
                Ok(reply) => return Ok(reply),
                Err(_) if failure.code() == Code::PermissionDenied => {}
                Err(why) => {
                    failure =
                        Status::new(why.code(), format!("the node at {peer}: {}", why.message()));
                }
            }
        }
        Err(failure)
    }

    async fn wait_for_ca(&self, token: &Connector) -> Result<EnrollReply, SetupError> {
        if self.addresses.is_empty() {
            return refuse("no other node can provide certificates: use --convert-to-secure");
        }
        let mut warned: Option<Instant> = None;
        loop {
            let why = match self.try_enroll(token).await {
                Ok(reply) => return Ok(reply),
                Err(why) => why,
            };
            let problem = format!("cannot fetch certificates from {}", why.message());
            if why.code() == Code::PermissionDenied {
                return refuse(problem);
            }
            if warned.is_none_or(|at| at.elapsed() >= WARN_PAUSE) {
                tracing::warn!("{problem}; still trying");
                warned = Some(Instant::now());
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

fn refuse<T>(why: impl Into<String>) -> Result<T, SetupError> {
    Err(SetupError::Refused(why.into()))
}
