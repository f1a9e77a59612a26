//! A node as an operator sees it: a store directory, two ports, and a SIGTERM at the end.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kv::env::{Rng, TaskScope};
use kv::failure::Failure;
use kv::ids::NodeId;
use kv::pinned::PinnedPath;
pub use kv::placement::Locality;
use kv::placement::Policy;
use kv::rpc::NodeReport;
use kv::store::StoreConfig;
use kv::tuning::LoadSplit;
use kv_fjall::FjallOptions;
use sql::cluster_settings::{LOG_LEVEL, MAX_CONNECTIONS};
use sql::fixed_settings as fixed;
use tokio::io::DuplexStream;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use txn::garbage::GarbageConfig;

use super::http::{Health, Readiness};
use super::members::track_addresses;
use super::{alone, audit_file, ports};
use crate::listener::unix_socket::{self, SocketFile};
use crate::listener::{Source, SqlListener};
use crate::monitor::Monitor;
use crate::node::{Node, NodeConfig};
use crate::pg::SessionFactory;
use crate::pki::NodeTls;
use crate::real::binary::Binary;
use crate::real::files::FileBudget;
use crate::real::store_lock::StoreLock;
use crate::real::{isolation, os_rng, revocation};
use crate::real_node::{RealNode, RealOptions, StartError, check_format};
use crate::rpc::Address;
use crate::sessions::Sessions;
use crate::setup::{
    Access, MAX_OFFSET, Member, Membership, Security, SetupError, StoreFile, StoreState, Waiting,
    check_mode, probe_peers, starting_version, wait_for_membership,
};
use crate::transport::LinkDelay;

/// The time limit for [`Process::stop`]. A thread blocked on the disk may never return. Abandoning
/// it is safe because acknowledged writes are durable.
pub const MAX_STOP: Duration = Duration::from_secs(15);
/// Stands for both addresses of a node without ports.
const NO_PORT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);
/// The number in the name of such a node's Unix socket.
const SOCKET_PORT: u16 = 26_257;
/// How long a stop waits for running statements.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for transferring the node's leases at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
/// Polling intervals for readiness and removal, while the node is ready and while it is not.
const READY_POLL: Duration = Duration::from_millis(500);
const NOT_READY_POLL: Duration = Duration::from_millis(100);

/// A node's TCP addresses. Port 0 chooses a free port.
#[derive(Clone, Copy, Debug)]
pub struct Ports {
    /// Where PostgreSQL's clients connect.
    pub sql: SocketAddr,
    /// Where other nodes connect.
    pub rpc: SocketAddr,
}

/// The operator's settings for a node.
#[derive(Clone, Debug)]
pub struct ProcessOptions {
    /// Where its store lives; created if it is not there.
    pub store: PathBuf,
    /// Where it listens. A node without ports can have neither peers nor `security`.
    pub ports: Option<Ports>,
    /// The address advertised to peers, if different from `rpc_address`.
    pub advertised: Option<Address>,
    /// The founding members, or some nodes of an existing cluster. `None` creates a single-node
    /// cluster. For a store that is already a member, these are addresses to probe for peers.
    pub join: Option<BTreeSet<Address>>,
    /// The node's locality.
    pub locality: Locality,
    /// Range maintenance settings.
    pub range_options: RangeOptions,
    /// How many files it may keep open.
    pub files: FileBudget,
    /// Certificates and tokens. `None` disables TLS and authentication.
    pub security: Option<Security>,
    /// The audit log's file, or `None` for no audit log.
    pub audit_log: Option<PathBuf>,
    /// The cluster's default isolation level, unless a cluster setting names one.
    pub default_isolation: Option<&'static str>,
}

/// Range maintenance settings. Keep them equal on all nodes: each range follows its leaseholder's.
#[derive(Clone, Debug)]
pub struct RangeOptions {
    /// Bytes of versions beyond which a range is split. `None` keeps each database together.
    pub range_bytes_max: Option<u64>,
    /// Requests per second above which a range is split. Zero disables load-based splitting.
    /// `None` uses the default rate, and splits only where that can help.
    pub range_requests_max: Option<u64>,
    /// How long old versions are kept.
    pub garbage_age: Duration,
    /// Replica placement policy.
    pub placement: Policy,
    /// Caches and threads of this node's storage engine.
    pub engine: FjallOptions,
    /// See [`NodeConfig::skips_fsync`].
    pub skips_fsync: bool,
    /// Slows the links to other nodes.
    pub link_delay: Option<LinkDelay>,
}

impl Default for RangeOptions {
    fn default() -> Self {
        let garbage_age = GarbageConfig::default().age;
        let placement = Policy::default();
        RangeOptions {
            range_bytes_max: None,
            range_requests_max: None,
            garbage_age,
            placement,
            engine: FjallOptions::default(),
            skips_fsync: false,
            link_delay: None,
        }
    }
}

impl RangeOptions {
    fn config(&self) -> NodeConfig {
        let RangeOptions { range_bytes_max, range_requests_max, .. } = *self;
        let mut store = StoreConfig::recommended();
        if let Some(bytes) = range_bytes_max {
            store.range_bytes_max = bytes;
            store.segments_max = 1;
        }
        if let Some(rate) = range_requests_max {
            store.range_requests_max = rate;
            store.load_split = LoadSplit::Always;
        }
        let garbage = GarbageConfig::with_age(self.garbage_age);
        let mut txn = txn::db::Config::default();
        txn.memory.column_bytes = self.engine.caches.columns;
        txn.memory.cleanup_answer_period = Duration::from_millis(30);
        let cores = crate::real::machine::cores();
        txn.memory.scan_tasks = cores.clamp(2, 8);
        txn.memory.shards = cores;
        NodeConfig {
            txn,
            garbage,
            engine: self.engine.clone(),
            skips_fsync: self.skips_fsync,
            placement: Some(self.placement.clone()),
            ..store.into()
        }
    }
}

/// Why a node does not start.
#[derive(Debug, thiserror::Error)]
pub enum ProcessError {
    /// An address cannot be listened on.
    #[error("cannot listen on {0}: {1}")]
    Bind(SocketAddr, io::Error),
    /// An operating system error.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// It cannot become a member.
    #[error(transparent)]
    Setup(#[from] SetupError),
    /// The store cannot be opened.
    #[error("cannot start on the store {path}: {1}", path = .0.display())]
    Start(PathBuf, StartError),
}

impl ProcessError {
    fn of_start(store: &PinnedPath, error: StartError) -> ProcessError {
        ProcessError::Start(store.name().to_owned(), error.with_denied_file(store))
    }
}

/// A running node with its SQL port.
pub struct Process<F> {
    node: RealNode,
    rpc: Address,
    sql: SqlListener<F>,
    sql_address: Option<SocketAddr>,
    monitor: Arc<Monitor>,
    socket: Option<SocketFile>,
    /// Released last.
    lock: StoreLock,
}

impl<F: SessionFactory + Borrow<Sessions>> Process<F> {
    /// Starts a node, waiting for cluster creation or admission. `sessions` builds the session
    /// factory, and gets the locked store.
    pub async fn start(
        options: ProcessOptions,
        sessions: impl FnOnce(&Node, &PinnedPath) -> F,
    ) -> Result<Process<F>, ProcessError> {
        let rng = os_rng()?;
        let (mut file, lock) = StoreFile::lock(&options.store, &*rng)?;
        let store = lock.store().clone();
        if let Some(security) = &options.security {
            security.pin(&store);
        }
        if options.ports.is_none() {
            check_needs_no_ports(&file, &options.store)?;
        }
        if options.security.is_some() && !file.is_secure() {
            // Converting a store that then fails to open would lock out its own binary too.
            check_format(&store).map_err(|error| ProcessError::of_start(&store, error))?;
        }
        check_mode(&mut file, options.security.as_ref(), options.join.is_some())?;
        let audit = options.audit_log.as_deref().map(|path| audit_file::open(store.locate(path)));
        let audit = audit.transpose()?.unwrap_or_default();
        let tls = options.security.as_ref().map(|security| security.tls.clone());
        let revoked = revocation::file_in(&store);
        if let Some(tls) = &tls {
            tls.revoked().load(&revoked).map_err(SetupError::from)?;
        }
        let is_founding = *file.state() == StoreState::Waiting && options.join.is_none();
        let connector = tls.as_ref().map(NodeTls::connector);
        let Ports { sql: sql_address, rpc: mut listens } =
            options.ports.unwrap_or(Ports { sql: NO_PORT, rpc: NO_PORT });
        let mut rpc = None;
        let mut held = None;
        if options.ports.is_some() {
            listens = rpc.insert(bind(listens).await?).local_addr()?;
            // Reserve the port before joining, so the cluster does not admit a node that cannot
            // start.
            let hold = ports::hold(sql_address);
            held = Some(hold.map_err(|error| ProcessError::Bind(sql_address, error))?);
        }
        let address = options.advertised.unwrap_or(listens.into());
        let mut listed_addresses = options.join.clone().unwrap_or_default();
        listed_addresses.remove(&address);
        let (node_id, mut membership) = match (file.state().clone(), options.join) {
            (StoreState::Member(id, mut known) | StoreState::Founded(id, mut known), join) => {
                probe_peers(address, join.unwrap_or_default(), &mut known, connector.as_ref())
                    .await?;
                known.version = starting_version(id, &known, connector.as_ref()).await?;
                (id, known)
            }
            (StoreState::Waiting, None) => {
                let members = BTreeMap::from([(address, file.store_id())]);
                let membership = Membership::number(rng.next_u64().max(1), members);
                file.join(NodeId(1), membership.clone())?;
                (NodeId(1), membership)
            }
            (StoreState::Waiting, Some(join)) => {
                if listed_addresses.len() == 1
                    && let Some(only) = listed_addresses.first()
                    && only.resolves_to(sql_address).await
                {
                    return Err(ProcessError::Setup(SetupError::Refused(format!(
                        "--join {sql_address} is this node's SQL port: give the --rpc-addr of \
                         another node"
                    ))));
                }
                tracing::info!(
                    %address,
                    "waiting for the cluster, or for its creation by meridian init"
                );
                let access = Access::waiting(audit.clone());
                let waiting = Waiting { address, join, tls: tls.clone(), access };
                let no_port = || SetupError::Refused("a node without ports cannot join".into());
                let listener = rpc.ok_or_else(no_port)?;
                let member = wait_for_membership(waiting, listener, &mut file, rng).await?;
                rpc = Some(bind(listens).await?);
                member
            }
        };
        membership.record_address(node_id, address);
        if let Some(security) = &options.security {
            Box::pin(security.establish(&mut file, node_id, &membership, &listed_addresses))
                .await?;
        }
        drop(held);
        // Listen before serving peers: clients may connect as soon as a peer reports this node as
        // up.
        let sql = if options.ports.is_some() { Some(bind(sql_address).await?) } else { None };
        let mut config = options.range_options.config();
        config.own.locality = options.locality.to_string();
        config.audit = audit;
        let place = (node_id, membership, listed_addresses);
        let level = options.default_isolation;
        let listens_for_sql = sql.as_ref().map(TcpListener::local_addr).transpose()?;
        let block_bytes = options.range_options.engine.caches.blocks;
        let skips_fsync = options.range_options.skips_fsync;
        let prepare = async |node: &Node| {
            if let Some(Security { tls, secrets, .. }) = &options.security {
                let list = tls.revoked().clone();
                let follow = revocation::follow(node.clone(), list, revoked, secrets.token_id());
                node.env().tasks.spawn("revocations", Box::pin(follow));
            }
            let settings = node.db().settings();
            fixed::publish(settings, "data_directory", store.name().display());
            fixed::publish(settings, "fsync", if skips_fsync { "off" } else { "on" });
            fixed::publish(settings, "shared_buffers", block_bytes / 8_192);
            fixed::publish(settings, "ssl", if options.security.is_some() { "on" } else { "off" });
            if let Some(address) = listens_for_sql {
                fixed::publish(settings, "listen_addresses", address.ip());
                fixed::publish(settings, "port", address.port());
            }
            // This precedes the first session, which must not run at another level.
            if (is_founding || level.is_some())
                && let Err(why) = isolation::initialize(node, level).await
            {
                tracing::warn!(%why, "the default isolation level is unchanged");
            }
            sessions(node, &store)
        };
        start(
            (file, lock),
            place,
            (rpc, sql, tls),
            config,
            options.files,
            options.range_options.link_delay,
            prepare,
        )
        .await
    }

    /// Accepts clients on a Unix socket in `directory`, or in one that the node chooses. Returns
    /// their URL.
    pub async fn listen_on_socket(&mut self, directory: Option<&Path>) -> io::Result<String> {
        let port = self.sql_address.map_or(SOCKET_PORT, |address| address.port());
        let (listener, file) = match directory {
            Some(directory) => unix_socket::bind(&self.store().locate(directory), port).await?,
            None => unix_socket::bind_near(self.store(), port).await?,
        };
        self.sql.accept(Source::Socket(listener));
        let settings = self.node.node().db().settings();
        fixed::publish(settings, "port", port);
        fixed::publish(settings, "unix_socket_directories", file.directory().display());
        Ok(self.socket.insert(file).url.clone())
    }

    /// Returns the locked directory, through which every write to the store must go (STORE-LOCK-1).
    pub fn store(&self) -> &PinnedPath {
        self.lock.store()
    }

    /// Accepts clients of this process.
    pub(crate) fn accept_streams(&self, streams: mpsc::Receiver<DuplexStream>) {
        self.sql.accept(Source::Streams(streams));
    }

    /// Returns the session factory.
    pub fn sessions(&self) -> &F {
        self.sql.factory()
    }

    /// Returns the node's measurements, for [`Health::attach`].
    pub fn monitor(&self) -> &Arc<Monitor> {
        &self.monitor
    }

    /// The node.
    pub fn node(&self) -> &RealNode {
        &self.node
    }

    /// Where PostgreSQL's clients connect. The port is 0 on a node without ports.
    pub fn sql_address(&self) -> SocketAddr {
        self.sql_address.unwrap_or(NO_PORT)
    }

    /// Where other nodes connect, and those that want to join.
    pub fn rpc_address(&self) -> Address {
        self.rpc
    }

    /// Updates `health` until the store fails, for example on a broken or full disk, then returns
    /// the failure. The process should then exit; its peers continue.
    pub async fn failed(&self, health: Option<&Health>) -> Failure {
        let node = self.node.node();
        loop {
            let report = self.monitor.report();
            let not_ready = node.unavailable_reason().or(report.not_ready);
            let period = if not_ready.is_some() { NOT_READY_POLL } else { READY_POLL };
            if let Some(health) = health {
                health.set(match (not_ready, report.under_replicated) {
                    (Some(why), _) => Readiness::NotReady(why),
                    (None, Some(why)) => Readiness::Degraded(why),
                    (None, None) => Readiness::Ready,
                });
            }
            // This comes first, because a deleted directory also causes other failures.
            if let Err(moved) = self.node.check_directories() {
                return moved.into();
            }
            // A process that is killed cannot do this at its end.
            self.lock.return_files();
            if let Some(failure) =
                node.store().failure().or_else(|| self.node.transport().failure())
            {
                return failure;
            }
            tokio::select! {
                biased;
                () = node.store().failed() => {}
                () = node.env().clock.pace(period) => {}
            }
        }
    }

    /// Stops the node as a crash would, without closing sessions or transferring leases.
    pub async fn kill(self) {
        self.node.stop().await;
    }

    /// Closes sessions, transfers leases and stops the node.
    pub async fn stop(mut self) {
        // Once nothing listens, the path may pass to another node.
        self.socket = None;
        self.sql.stop(STOP_TIMEOUT).await;
        let sessions: &Sessions = self.sql.factory().borrow();
        sql::session::return_reserves(sessions.engine()).await;
        self.node.node().store().drain(DRAIN_TIMEOUT).await;
        let audit = self.node.node().audit().clone();
        self.node.close().await;
        audit_file::drain(&audit).await;
    }
}

/// Fails unless the store can run without peers and without authentication.
fn check_needs_no_ports(file: &StoreFile, store: &Path) -> Result<(), SetupError> {
    let cluster = match file.state() {
        StoreState::Member(_, known) | StoreState::Founded(_, known)
            if known.addresses().len() > 1 =>
        {
            "a cluster of several nodes"
        }
        _ if file.is_secure() => "a secure cluster",
        _ => return Ok(()),
    };
    Err(SetupError::Refused(format!(
        "the store {} belongs to {cluster}: run it with \"meridian start\", and connect by URL",
        store.display()
    )))
}

/// Starts an in-process cluster. Each node gets a store under `directory`, free ports and its
/// `locality`. The first uses `sql_address` if available.
pub async fn start_cluster<F: SessionFactory + Borrow<Sessions>>(
    directory: &Path,
    nodes: u64,
    sql_address: SocketAddr,
    range_options: &RangeOptions,
    locality: impl Fn(u64) -> String,
    sessions: impl Fn(&Node, &PinnedPath) -> F,
) -> Result<Vec<Process<F>>, ProcessError> {
    let rng = os_rng()?;
    let budget = FileBudget::acquire(nodes as usize)?;
    let mut files = BTreeMap::new();
    let mut locks = Vec::new();
    let mut listeners = BTreeMap::new();
    for id in (1..=nodes).map(NodeId) {
        let (mut file, lock) = StoreFile::lock(&directory.join(id.to_string()), &*rng)?;
        locks.push(lock);
        check_mode(&mut file, None, false)?;
        files.insert(id, file);
        listeners.insert(id, bind(any_port(sql_address)).await?);
    }
    let mut membership = membership_of(directory, &files, &rng)?;
    for (id, member) in &mut membership.members {
        if let Some(listener) = listeners.get(id) {
            *member = Member::at(listener.local_addr()?.into(), member.store_id);
        }
    }
    // Every founder runs this binary. A node that joined later may not.
    let supported = Binary::current().supported;
    membership.version = match membership.joined.is_empty() {
        true => supported.newest(),
        false => membership.version.max(supported.oldest()),
    };
    for (id, file) in &mut files {
        if *file.state() == StoreState::Waiting {
            file.join(*id, membership.clone())?;
        }
    }
    let mut processes = Vec::new();
    let mut listeners = listeners.into_values();
    for (((id, file), rpc), lock) in files.into_iter().zip(&mut listeners).zip(locks) {
        let sql = match bind(sql_address).await {
            Ok(listener) if id == NodeId(1) => listener,
            _ => bind(any_port(sql_address)).await?,
        };
        let store = lock.store().clone();
        let place = (id, membership.clone(), BTreeSet::new());
        let mut config = range_options.config();
        config.own.locality = locality(id.0);
        let prepare = async |node: &Node| sessions(node, &store);
        let process = start(
            (file, lock),
            place,
            (Some(rpc), Some(sql), None),
            config,
            budget,
            range_options.link_delay,
            prepare,
        )
        .await?;
        processes.push(process);
    }
    Ok(processes)
}

/// The membership that some store of the directory knows, or a new one.
fn membership_of(
    directory: &Path,
    files: &BTreeMap<NodeId, StoreFile>,
    rng: &Arc<dyn Rng>,
) -> Result<Membership, SetupError> {
    let known = files.values().find_map(|file| match file.state() {
        StoreState::Waiting => None,
        StoreState::Member(_, known) | StoreState::Founded(_, known) => Some(known.clone()),
    });
    let Some(known) = known else {
        let nowhere = SocketAddr::from(([0, 0, 0, 0], 0));
        let member = |file: &StoreFile| Member::at(nowhere.into(), file.store_id());
        let members = files.iter().map(|(id, file)| (*id, member(file))).collect();
        let joined = BTreeMap::new();
        let version = Binary::current().supported.newest();
        return Ok(Membership { cluster_id: rng.next_u64().max(1), members, joined, version });
    };
    if known.members.len() != files.len() {
        let what = format!(
            "{} holds a cluster of {} nodes, not of {}",
            directory.display(),
            known.members.len(),
            files.len()
        );
        return Err(SetupError::Refused(what));
    }
    for (id, file) in files {
        if known.members.get(id).is_none_or(|member| member.store_id != file.store_id()) {
            let what =
                format!("the store of {id} in {} belongs to another cluster", directory.display());
            return Err(SetupError::Refused(what));
        }
    }
    Ok(known)
}

async fn start<F: SessionFactory + Borrow<Sessions>>(
    (mut file, lock): (StoreFile, StoreLock),
    (node_id, membership, listed_addresses): (NodeId, Membership, BTreeSet<Address>),
    (rpc, sql, tls): (Option<TcpListener>, Option<TcpListener>, Option<Arc<NodeTls>>),
    mut config: NodeConfig,
    files: FileBudget,
    link_delay: Option<LinkDelay>,
    sessions: impl AsyncFnOnce(&Node) -> F,
) -> Result<Process<F>, ProcessError> {
    let listens = rpc.as_ref().map_or(Ok(NO_PORT), TcpListener::local_addr)?;
    let sql_address = sql.as_ref().map(TcpListener::local_addr).transpose()?;
    let members = membership.addresses();
    let address = members.get(&node_id).copied().unwrap_or(listens.into());
    config.own = NodeReport {
        identity: file.store_id(),
        address: address.to_string(),
        build: Binary::current().build.clone(),
        ..config.own
    };
    let connector = tls.as_ref().map(NodeTls::connector);
    let options = RealOptions {
        cluster_id: membership.cluster_id,
        node_id,
        members,
        directory: lock.store().clone(),
        found: !matches!(file.state(), StoreState::Founded(..)),
        membership: Some(membership.clone()),
        max_offset: MAX_OFFSET,
        config,
        files,
        tls: tls.clone(),
        link_delay,
    };
    let node = RealNode::start(options, rpc)
        .await
        .map_err(|error| ProcessError::of_start(lock.store(), error))?;
    file.founded()?;
    file.remember(membership.clone())?;
    let cluster_id = membership.cluster_id;
    let track_addresses = track_addresses(
        node.node().clone(),
        node.transport(),
        file,
        membership,
        listed_addresses,
        connector,
    );
    node.tasks().spawn("members", Box::pin(track_addresses));
    let settings = node.node().db().settings();
    MAX_CONNECTIONS.show_default(settings, files.sessions);
    LOG_LEVEL.show_default(settings, crate::real::log::initial_level());
    settings.subscribe(|values| {
        crate::real::log::set_level(LOG_LEVEL.text(values).and_then(|level| level.parse().ok()));
    });
    alone::prepare(node.node()).await;
    let factory = Box::pin(sessions(node.node())).await;
    let engine = Borrow::<Sessions>::borrow(&factory).engine().clone();
    let monitor = Monitor::start(&node, engine, tls.clone());
    super::diagnostics::register(&monitor, cluster_id, address, sql_address);
    let listener = SqlListener::new(node.node(), node.tasks(), factory, files, tls);
    if let Some(port) = sql {
        listener.accept(Source::Tcp(port));
    }
    lock.return_files();
    Ok(Process { node, rpc: address, sql: listener, sql_address, monitor, socket: None, lock })
}

async fn bind(address: SocketAddr) -> Result<TcpListener, ProcessError> {
    TcpListener::bind(address).await.map_err(|error| ProcessError::Bind(address, error))
}

fn any_port(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip(), 0)
}
