//! A node's TLS state, which is renewed and reloaded while the node runs.

use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};
use std::time::{Duration, Instant};
use std::{fmt, io};

use kv::ids::NodeId;
use kv::pinned::{PinnedPath, shown};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::Acceptor;
use rustls::{ClientConfig, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use super::authority::{Authority, Credential, checked, host_names};
use super::certificate::{CertificateInfo, end_point_hash, format_time};
use super::config::{self, RPC, Trust};
use super::connector::{Connector, Dial};
use super::files::{self, CertsDir};
use super::peer::{Peer, ROOT};
use super::revoked::{RevocationList, Serial};
use super::token::Token;
use super::{PkiError, unix_now};

/// Interval between checks for changed files and for renewal.
const REFRESH_PAUSE: Duration = Duration::from_secs(1);
/// How often a persistent problem is logged.
const WARN_PAUSE: Duration = Duration::from_secs(3_600);
/// The warning period before the expiry of a certificate that the node cannot renew, in seconds.
const EXPIRY_NOTICE: u64 = 30 * 86_400;
/// The lifetime of the operator's certificate that a node keeps in its directory.
const OPERATOR_LIFETIME: Duration = Duration::from_secs(365 * 86_400);

/// The operator's TLS settings for a node.
#[derive(Clone, Debug)]
pub struct TlsOptions {
    /// The certificate directory.
    pub directory: CertsDir,
    /// The host names and IP addresses in the certificates that the node issues to itself.
    pub hosts: Vec<String>,
    /// The lifetime of those certificates.
    pub lifetime: Duration,
    /// The token with which the node joins, or the pre-shared secret.
    pub token: Option<Token>,
}

/// The TLS settings for one SQL connection.
#[derive(Clone, Debug)]
pub struct SqlTls {
    /// Verifies a client certificate if the client presents one.
    pub config: Arc<ServerConfig>,
    /// The certificate that `config` presents.
    pub certificate: CertificateDer<'static>,
    /// That certificate's channel binding.
    pub end_point: Option<Vec<u8>>,
}

/// The end of a certificate's validity.
#[derive(Clone, Copy, Debug)]
pub struct Expiry {
    /// `ca` or `node`.
    pub name: &'static str,
    /// Unix seconds.
    pub expires: u64,
    /// Whether the node renews the certificate by itself.
    pub is_renewed: bool,
}

/// The contents of a usable certificate directory.
struct Material {
    /// The raw files, to detect changes.
    files: [Option<Vec<u8>>; 4],
    bundle: Vec<CertificateDer<'static>>,
    trust: Trust,
    authority: Option<Authority>,
    supplied: Option<Credential>,
}

impl Material {
    fn files(directory: &CertsDir) -> [Option<Vec<u8>>; 4] {
        let ca = CertsDir::CA;
        let node = CertsDir::NODE;
        [
            directory.certificate(ca),
            directory.key(ca),
            directory.certificate(node),
            directory.key(node),
        ]
        .map(|path| files::read(&path).ok())
    }

    /// Returns `None` if the directory has neither the CA's key nor a node certificate.
    fn load(directory: &CertsDir) -> Result<Option<Material>, PkiError> {
        let files = Material::files(directory);
        let node_path = directory.certificate(CertsDir::NODE);
        // An inaccessible file counts as present, so that reading it reports the cause.
        let has_key = directory.key(CertsDir::CA).try_exists().unwrap_or(true);
        let has_node = node_path.exists();
        if !has_key && !has_node {
            return Ok(None);
        }
        let bundle = directory.trusted()?;
        let trust = Trust::new(&bundle)
            .map_err(|why| PkiError::at(&directory.certificate(CertsDir::CA), why))?;
        let authority = has_key.then(|| directory.authority()).transpose()?;
        let supplied = has_node.then(|| directory.load(CertsDir::NODE)).transpose()?;
        if let Some(own) = &supplied {
            trust.check_node(own).map_err(|why| PkiError::at(&node_path, why))?;
            if !Peer::of(Some(&own.chain)).is_node() {
                let why = "a node certificate needs the alternative name URI:meridian://node";
                return Err(PkiError::at(&node_path, why));
            }
        }
        Ok(Some(Material { files, bundle, trust, authority, supplied }))
    }

    /// Fails if a certificate that only the operator can replace expires soon.
    fn check_expiry(&self, directory: &CertsDir) -> Result<(), PkiError> {
        let cas = self.bundle.iter().map(|ca| (CertsDir::CA, ca));
        let own = self.supplied.iter().map(|own| (CertsDir::NODE, &own.chain[0]));
        for (name, certificate) in own.chain(cas) {
            let expires = CertificateInfo::parse(certificate)?.expires;
            if expires < unix_now() + EXPIRY_NOTICE {
                let why = format!("replace this certificate, valid until {}", format_time(expires));
                return Err(PkiError::at(&directory.certificate(name), why));
            }
        }
        Ok(())
    }
}

/// The configurations for one node certificate.
struct Active {
    material: Arc<Material>,
    created: u64,
    rpc_server: Arc<ServerConfig>,
    rpc_client: Arc<ClientConfig>,
    http: Arc<ServerConfig>,
    sql: SqlTls,
}

/// A node's certificates and the TLS configurations of its ports.
pub struct NodeTls {
    options: TlsOptions,
    /// The certificate directory, once the node has locked its store.
    pinned: OnceLock<PinnedPath>,
    /// The cluster and node ID, once known.
    member: OnceLock<(u64, NodeId)>,
    active: RwLock<Option<Arc<Active>>>,
    /// Serializes updates of `active` and of the directory, without blocking handshakes.
    updating: Mutex<()>,
    /// Serves health checks before the node has a certificate, and clients with unknown tokens.
    placeholder: Arc<ServerConfig>,
    token_dial: Option<Dial>,
    revoked: RevocationList,
}

impl NodeTls {
    /// Validates the options and loads the directory, which need not exist. Writes nothing.
    pub fn open(options: TlsOptions) -> Result<Arc<NodeTls>, PkiError> {
        host_names(&options.hosts)?;
        checked(options.lifetime)?;
        let tls = NodeTls {
            pinned: OnceLock::new(),
            member: OnceLock::new(),
            active: RwLock::new(None),
            updating: Mutex::new(()),
            placeholder: config::server(&Credential::placeholder()?, None, None)?,
            token_dial: options.token.as_ref().map(Dial::with_token).transpose()?,
            revoked: RevocationList::default(),
            options,
        };
        tls.reload()?;
        Ok(Arc::new(tls))
    }

    /// The settings with which this was opened.
    pub fn options(&self) -> &TlsOptions {
        &self.options
    }

    /// Keeps a certificate directory that lies in the store with it (STORE-LOCK-1).
    pub(crate) fn pin(&self, store: &PinnedPath) {
        self.pinned.get_or_init(|| store.locate(&self.options.directory.0));
    }

    /// The directory for reads and writes.
    fn directory(&self) -> CertsDir {
        self.options.directory.or_pinned(self.pinned.get())
    }

    /// The revoked credentials that this node knows.
    pub fn revoked(&self) -> &RevocationList {
        &self.revoked
    }

    fn is_revoked(&self, chain: &[CertificateDer<'_>]) -> bool {
        Serial::of(Some(chain)).is_some_and(|serial| self.revoked.has_certificate(&serial))
    }

    /// Whether the node has a certificate.
    pub fn has_certificate(&self) -> bool {
        self.active().is_some()
    }

    /// The expiry of the node's certificate, and the earliest among the trusted CAs.
    pub fn expiries(&self) -> Vec<Expiry> {
        let Some(active) = self.active() else { return Vec::new() };
        let earliest = |name, all: &[CertificateDer<'static>], is_renewed| {
            let all = all.iter().filter_map(|one| CertificateInfo::parse(one).ok());
            all.map(|info| info.expires).min().map(|expires| Expiry { name, expires, is_renewed })
        };
        let own = std::slice::from_ref(&active.sql.certificate);
        let own = earliest("node", own, active.material.supplied.is_none());
        earliest("ca", &active.material.bundle, false).into_iter().chain(own).collect()
    }

    /// The cluster and node ID given to [`NodeTls::bind`].
    pub fn member(&self) -> Option<(u64, NodeId)> {
        self.member.get().copied()
    }

    /// Binds the node's certificate, and all later ones, to its IDs.
    pub fn bind(&self, cluster_id: u64, node_id: NodeId) -> Result<(), PkiError> {
        let _updating = self.updating.lock().unwrap_or_else(PoisonError::into_inner);
        if self.member.set((cluster_id, node_id)).is_err() {
            return Ok(());
        }
        self.reload()?;
        // The directory may be read-only. `maintain` tries again and logs the failure.
        let _ = self.renew_operator();
        Ok(())
    }

    /// Saves a CA in the directory and starts using it.
    pub fn install_ca(&self, ca: &Credential) -> Result<(), PkiError> {
        let _updating = self.updating.lock().unwrap_or_else(PoisonError::into_inner);
        self.directory().save(CertsDir::CA, ca)?;
        self.reload()?;
        self.renew_operator()
    }

    /// The trusted certificates and the CA's key in DER, for a joining node.
    pub fn export_ca(&self) -> Option<(Vec<Vec<u8>>, Vec<u8>)> {
        let material = self.active()?.material.clone();
        let key = material.authority.as_ref()?.key.secret_der().to_vec();
        Some((material.bundle.iter().map(|der| der.to_vec()).collect(), key))
    }

    /// Installs the result of a member's [`NodeTls::export_ca`].
    pub fn import_ca(&self, bundle: Vec<Vec<u8>>, key: Vec<u8>) -> Result<(), PkiError> {
        let chain: Vec<_> = bundle.into_iter().map(CertificateDer::from).collect();
        let key = PrivateKeyDer::try_from(key).map_err(PkiError::new)?;
        let key = Authority::new(&chain, key)?.key;
        self.install_ca(&Credential { chain, key })
    }

    /// Issues a join token, or returns `None` if the node does not have the CA's key.
    pub fn create_token(
        &self,
        ttl: Duration,
        is_single_use: bool,
    ) -> Result<Option<Token>, PkiError> {
        let Some(active) = self.active() else { return Ok(None) };
        active
            .material
            .authority
            .as_ref()
            .map(|authority| authority.token(ttl, is_single_use))
            .transpose()
    }

    /// The current settings of the SQL port, or `None` while the node has no certificate.
    pub fn sql(&self) -> Option<SqlTls> {
        Some(self.active()?.sql.clone())
    }

    /// The current configuration of the HTTP port.
    pub fn http(&self) -> Arc<ServerConfig> {
        self.active().map_or_else(|| self.placeholder.clone(), |active| active.http.clone())
    }

    /// Connects with the node's current certificate, or with its token until it is a member.
    pub fn connector(self: &Arc<Self>) -> Connector {
        let tls = self.clone();
        Connector::new(move || {
            let own = tls.active().map(|own| Dial::new(own.rpc_client.clone()));
            match tls.member() {
                Some(_) => own.or_else(|| tls.token_dial.clone()),
                None => tls.token_dial.clone().or(own),
            }
        })
    }

    /// Connects with the node's token, if it has one.
    pub fn token_connector(&self) -> Option<Connector> {
        self.token_dial.clone().map(Connector::fixed)
    }

    /// Runs the server's handshake on the RPC port. The caller bounds the time, and must check
    /// what the returned peer may do.
    pub async fn accept<IO>(&self, io: IO) -> io::Result<(TlsStream<IO>, Peer)>
    where
        IO: AsyncRead + AsyncWrite + Unpin,
    {
        let start = Box::pin(LazyConfigAcceptor::new(Acceptor::default(), io)).await?;
        let selected = self.select(start.client_hello().server_name());
        let (config, holder) = selected.map_err(io::Error::other)?;
        let stream = Box::pin(start.into_stream(config)).await?;
        let peer = match stream.get_ref().1.peer_certificates() {
            None | Some([]) => Peer::Anonymous,
            chain => holder.unwrap_or_else(|| Peer::of(chain)),
        };
        Ok((stream, peer))
    }

    /// Chooses the configuration for a server name. For a token, also returns the identity of a
    /// client that presents its key. Such a client signs its own certificate, so the names in that
    /// certificate prove nothing.
    fn select(&self, name: Option<&str>) -> Result<(Arc<ServerConfig>, Option<Peer>), PkiError> {
        let active = self.active();
        let Some(id) = name.and_then(Token::id_in) else {
            let config = active.as_ref().map_or(&self.placeholder, |active| &active.rpc_server);
            return Ok((config.clone(), None));
        };
        // A member checks issued tokens only against the CA's key, so a new CA revokes them all.
        let own = self.options.token.clone().filter(|token| token.id() == id);
        let own = own.filter(|token| token.expires().is_none() || active.is_none());
        let authority = active.as_ref().and_then(|active| active.material.authority.as_ref());
        let Some(token) = own.or_else(|| Token::derive(&authority?.key, id)) else {
            return Ok((self.placeholder.clone(), None));
        };
        let shared = Credential::of_token(&token)?;
        let config = config::server(&shared, Some(&Trust::new(&shared.chain)?), Some(RPC))?;
        Ok((config, Some(Peer::Token(token.issued_id()))))
    }

    /// Reloads changed files and renews certificates until this future is dropped.
    pub async fn maintain(self: Arc<Self>) {
        let mut warned: Option<(PkiError, Instant)> = None;
        loop {
            tokio::time::sleep(REFRESH_PAUSE).await;
            let tls = self.clone();
            let Ok(Err(why)) = tokio::task::spawn_blocking(move || tls.refresh()).await else {
                warned = None;
                continue;
            };
            if warned.as_ref().is_none_or(|(last, at)| *last != why || at.elapsed() > WARN_PAUSE) {
                tracing::warn!("{why}; the loaded certificates stay in use");
                warned = Some((why, Instant::now()));
            }
        }
    }

    pub(super) fn refresh(&self) -> Result<(), PkiError> {
        let _updating = self.updating.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(active) = self.active() else { return Ok(()) };
        let material = &active.material;
        let directory = &self.directory();
        // Renewal comes first, so that a damaged file cannot prevent it.
        let fresh = active.created..active.created + self.options.lifetime.as_secs() / 2;
        let is_revoked = self.is_revoked(std::slice::from_ref(&active.sql.certificate));
        if material.supplied.is_none() && (is_revoked || !fresh.contains(&unix_now())) {
            self.activate(material.clone())?;
            tracing::info!("renewed the node certificate");
        }
        if Material::files(directory) != material.files {
            if !self.reload()? {
                return Err(PkiError::at(&directory.0, "neither ca.key nor node.crt exists"));
            }
            tracing::info!(directory = %shown(&directory.0), "reloaded the certificates");
            return self.renew_operator();
        }
        if is_revoked && material.supplied.is_some() {
            let path = directory.certificate(CertsDir::NODE);
            return Err(PkiError::at(&path, "replace this certificate, which has been revoked"));
        }
        material.check_expiry(directory).and(self.renew_operator())
    }

    fn active(&self) -> Option<Arc<Active>> {
        self.active.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns whether the directory had anything to load.
    fn reload(&self) -> Result<bool, PkiError> {
        match Material::load(&self.directory())? {
            Some(material) => self.activate(Arc::new(material)).map(|()| true),
            None => Ok(false),
        }
    }

    fn activate(&self, material: Arc<Material>) -> Result<(), PkiError> {
        let TlsOptions { directory, hosts, lifetime, .. } = &self.options;
        let issued;
        let trust = &material.trust;
        let own = match &material.supplied {
            Some(supplied) => supplied,
            None => {
                let node = |(cluster_id, node_id)| Peer::Node { cluster_id, node_id };
                let holder = self.member().map_or(Peer::Joining, node);
                let authority = material.authority.as_ref().expect("load found a key or node.crt");
                issued = authority.issue(&holder, hosts, *lifetime)?;
                // An operator's CA may have constraints that exclude the node's names.
                trust.check_node(&issued).map_err(|why| {
                    PkiError::at(&directory.0, format!("cannot issue a node certificate: {why}"))
                })?;
                &issued
            }
        };
        if let Some((cluster_id, node_id)) = self.member() {
            let matches = Peer::of(Some(&own.chain)).check_node(cluster_id, node_id);
            matches.map_err(|why| PkiError::at(&directory.certificate(CertsDir::NODE), why))?;
        }
        let active = Active {
            created: unix_now(),
            rpc_server: config::server(own, Some(trust), Some(RPC))?,
            rpc_client: config::client(Some(own), trust.for_any_host())?,
            http: config::server(own, None, None)?,
            sql: SqlTls {
                config: config::server(own, Some(trust), Some(b"postgresql"))?,
                certificate: own.chain[0].clone(),
                end_point: end_point_hash(&own.chain[0]),
            },
            material: material.clone(),
        };
        *self.active.write().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(active));
        Ok(())
    }

    /// Replaces the operator's certificate if it is missing, half expired, revoked or from another
    /// CA.
    fn renew_operator(&self) -> Result<(), PkiError> {
        let Some(active) = self.active().filter(|_| self.member().is_some()) else { return Ok(()) };
        let Some(authority) = &active.material.authority else { return Ok(()) };
        let directory = self.directory();
        let expiry = directory.load(CertsDir::OPERATOR).and_then(|own| {
            Trust::new(std::slice::from_ref(&authority.certificate))?.check_client(&own)?;
            let expires = CertificateInfo::parse(&own.chain[0])?.expires;
            Ok(if self.is_revoked(&own.chain) { 0 } else { expires })
        });
        if expiry.is_ok_and(|expiry| expiry > unix_now() + OPERATOR_LIFETIME.as_secs() / 2) {
            return Ok(());
        }
        let operator = authority.issue(&Peer::Client(ROOT.to_owned()), &[], OPERATOR_LIFETIME)?;
        directory.save(CertsDir::OPERATOR, &operator)
    }

    /// A member for tests. Nodes with the same directory share a CA.
    #[cfg(test)]
    pub fn for_test(directory: &std::path::Path, cluster_id: u64, node: NodeId) -> Arc<NodeTls> {
        let directory = CertsDir(directory.to_owned());
        let lifetime = OPERATOR_LIFETIME;
        let hosts = vec!["localhost".to_owned(), "127.0.0.1".to_owned()];
        let tls = NodeTls::open(TlsOptions { directory, hosts, lifetime, token: None }).unwrap();
        tls.bind(cluster_id, node).unwrap();
        if !tls.has_certificate() {
            tls.install_ca(&Credential::new_ca(lifetime).unwrap()).unwrap();
        }
        tls
    }
}

impl fmt::Debug for NodeTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeTls").field("options", &self.options).finish_non_exhaustive()
    }
}
