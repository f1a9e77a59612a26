//! A production node with its store directory, transport and threads.

#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "it gives a node its files, sockets and threads"
)]

mod unsynced_log;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use kv::clock::{Clock, TimeSource, WatermarkStore};
use kv::engine::{Engine, EngineError};
use kv::env::Env;
use kv::failure::Failure;
use kv::ids::NodeId;
use kv::lineage::Lineage;
use kv::log::raft_engine::{RaftEngineLog, RaftEngineOptions, missing_files};
use kv::log::{LogError, RaftLog};
use kv::pinned::{Moved, PinnedPath};
use kv::range::bootstrap::{IdentError, StoreIdent, bootstrap, join, raise_version, read_ident};
use kv::range::nodes::MembershipStatus;
use kv::store::OpenError;
use kv::version::{FINALIZE_COMMAND, NodeVersion};
use kv_fjall::{FjallEngine, FjallOptions};
use tokio::net::TcpListener;
use tokio::runtime::Handle;

use crate::node::{Node, NodeConfig};
use crate::pki::NodeTls;
use crate::real::binary::Binary;
use crate::real::disk_reads::DiskReads;
use crate::real::files::FileBudget;
use crate::real::store_lock::pin_part;
use crate::real::store_owner::find_denied;
use crate::real::watermark_file::WatermarkFile;
use crate::real::{RealScope, RealTime, WorkRuntime, os_rng};
use crate::rpc::Address;
use crate::scope::ScopeHandle;
use crate::setup::{Access, Membership, verify_store};
use crate::transport::{ClusterId, LinkDelay, RealTransport, TransportConfig};
use unsynced_log::UnsyncedLog;

/// Node startup options.
#[derive(Clone, Debug)]
pub struct RealOptions {
    /// The cluster that it belongs to.
    pub cluster_id: u64,
    /// This node's ID.
    pub node_id: NodeId,
    /// All members that are known, itself included, and where they listen.
    pub members: BTreeMap<NodeId, Address>,
    /// Where its store lives; created if it is not there.
    pub directory: PinnedPath,
    /// Whether to bootstrap an empty store. Otherwise it is rejected as lost: a member that has
    /// forgotten its votes must not vote again.
    pub found: bool,
    /// Identifies the founders and is served to joining nodes. If `None`, all `members` are
    /// founders.
    pub membership: Option<Membership>,
    /// Largest difference between two clocks; one value for the cluster.
    pub max_offset: Duration,
    /// Settings of the store and the layers above it.
    pub config: NodeConfig,
    /// How many files it may keep open.
    pub files: FileBudget,
    /// The node's certificates. `None` disables TLS.
    pub tls: Option<Arc<NodeTls>>,
    /// Slows the links to other nodes.
    pub link_delay: Option<LinkDelay>,
}

/// Why a node does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The store cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The engine cannot be opened.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The store was written by an incompatible build.
    #[error(transparent)]
    Ident(#[from] IdentError),
    /// The log cannot be opened.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The socket, directory or system entropy is unavailable.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// This user may not use one of the store's files.
    #[error(
        "{0}: this user may not read or write {file}. Run the node as the store's owner, or give \
         this user all its files with chown -R", file = .1.display()
    )]
    Denied(Box<StartError>, PathBuf),
    /// One of the store's loops has no thread.
    #[error("cannot start the {0} thread: {1}. Check the limits on processes and memory")]
    Thread(&'static str, String),
    /// The log is damaged, or does not fit the engine.
    #[error(
        "raft log is damaged: {0}. If other nodes hold this node's data, start it with an empty \
         store. Otherwise run \"meridian recover {store} --to NEW\" for a consistent copy, or \
         \"meridian debug reset-log --store {store}\" to repair it in place", store = .1.display()
    )]
    DamagedLog(String, PathBuf),
    /// The store is an old copy or a clone.
    #[error("{}. {}", .0, .0.remedy())]
    Outdated(Failure),
    /// The store belongs to another cluster.
    #[error("the store belongs to another cluster")]
    WrongCluster,
    /// A previously bootstrapped store is empty.
    #[error(
        "the store has lost its data: start the node with an empty store, and it joins as a new one"
    )]
    Lost,
}

impl StartError {
    /// Adds the name of a file that this user may not use, if that can explain the error.
    pub(crate) fn with_denied_file(self, store: &PinnedPath) -> StartError {
        let is_io = matches!(
            self,
            StartError::Io(_)
                | StartError::Engine(EngineError::Io(_))
                | StartError::Log(LogError::Io(_))
        );
        match is_io.then(|| find_denied(store.name())).flatten() {
            Some(file) => StartError::Denied(Box::new(self), file),
            None => self,
        }
    }
}

/// Fails if the directory holds a store that this binary cannot read.
pub(crate) fn check_format(store: &PinnedPath) -> Result<(), StartError> {
    if store.join("data").is_dir() {
        read_ident(&FjallEngine::open_pinned(pin_part(store, "data")?, &FjallOptions::default())?)?;
    }
    Ok(())
}

/// Opens the engine, and also returns its directory. fjall cannot resume its own creation, so an
/// interrupted one starts over.
fn open_engine(
    store: &PinnedPath,
    is_new: bool,
    options: &FjallOptions,
) -> Result<(FjallEngine, PinnedPath), StartError> {
    let (data, marker) = (store.join("data"), store.join("data.creating"));
    // The engine receives nothing before the log exists. Only the marker proves that the log has
    // not been lost instead.
    let creates = is_new
        && !store.join("log").try_exists()?
        && (marker.try_exists()? || !data.try_exists()?);
    if creates {
        if data.exists() {
            fs::remove_dir_all(&data)?;
        }
        fs::create_dir_all(store)?;
        fs::File::create(&marker)?;
    }
    let data = pin_part(store, "data")?;
    let engine = FjallEngine::open_pinned(data.clone(), options)?;
    if creates {
        fs::remove_file(marker)?;
    }
    Ok((engine, data))
}

/// A running node. Dropping it stops it without waiting.
pub struct RealNode {
    node: Node,
    pub(crate) engine: Arc<FjallEngine>,
    log: Arc<RaftEngineLog>,
    /// The directories of the store, the engine and the log.
    directories: [PinnedPath; 3],
    transport: Arc<RealTransport>,
    scope: RealScope,
    /// Where statements are run; stopped last.
    _work: WorkRuntime,
}

impl RealNode {
    /// Opens the node's store, bootstraps it if it is new, and listens for peers if there is a
    /// listener. On the current runtime, which must be multi-threaded.
    #[kv::boxed]
    pub async fn start(
        options: RealOptions,
        listener: Option<TcpListener>,
    ) -> Result<Self, StartError> {
        Self::start_by(options, listener, Arc::new(RealTime::new())).await
    }

    /// Like [`RealNode::start`], with a custom time source.
    pub async fn start_by(
        options: RealOptions,
        listener: Option<TcpListener>,
        time: Arc<dyn TimeSource>,
    ) -> Result<Self, StartError> {
        let scope = RealScope::new(Handle::current());
        let work = WorkRuntime::start()?;
        let clock = Clock::new(time, options.max_offset);
        let rng = os_rng()?;
        let engine_options = FjallOptions {
            open_files: options.files.tables,
            read_pool: Some(Arc::new(DiskReads::default())),
            ..options.config.engine.clone()
        };
        let (engine, data) = open_engine(&options.directory, options.found, &engine_options)?;
        let engine = Arc::new(engine);
        let explain = |error| match error {
            OpenError::Log(LogError::Corrupt(what)) => {
                let mut findings = missing_files(&options.directory.join("log"));
                findings.push(what);
                StartError::DamagedLog(findings.join("; "), options.directory.name().to_owned())
            }
            OpenError::Log(error) => StartError::Log(error),
            error => StartError::Open(error),
        };
        let log_path = pin_part(&options.directory, "log")?;
        let log =
            RaftEngineLog::open_pinned(log_path.clone(), &RaftEngineOptions::for_path(&log_path));
        let directories = [options.directory.clone(), data, log_path];
        let files = Arc::new(log.map_err(|error| explain(error.into()))?);
        let mut log: Arc<dyn RaftLog> = files.clone();
        let supported = Binary::current().supported;
        match read_ident(&*engine)? {
            Some(ident) if ident.cluster_id != options.cluster_id => {
                return Err(StartError::WrongCluster);
            }
            Some(_) => {
                if let Some(membership) = &options.membership {
                    let lineage = Lineage::load(&*engine.snapshot())?;
                    let tls = options.tls.as_ref().map(NodeTls::connector);
                    let verified =
                        verify_store(options.node_id, membership, &lineage, tls.as_ref()).await;
                    verified.map_err(StartError::Outdated)?;
                }
            }
            None if !options.found => return Err(StartError::Lost),
            None => {
                let version = options.membership.as_ref().map(|known| known.version);
                let ident = StoreIdent::first(options.cluster_id, options.node_id)
                    .at_version(version.unwrap_or(supported.newest()));
                let founders: Vec<NodeId> = match &options.membership {
                    Some(membership) => membership.members.keys().copied().collect(),
                    None => options.members.keys().copied().collect(),
                };
                match founders.contains(&options.node_id) {
                    true => bootstrap(&*engine, &ident, &founders).await?,
                    false => join(&*engine, &ident).await?,
                }
            }
        }
        let reached = options.membership.as_ref().map_or(supported.oldest(), |known| known.version);
        raise_version(&*engine, reached).await?;
        if let Some(file) = WatermarkFile::open(&options.directory)? {
            // A node that knows of a peer may not have met it yet.
            match options.members.len() {
                1 => clock.keep_watermark_in(Arc::new(file)),
                _ => file.retire()?,
            }
        }
        let mut config =
            TransportConfig::new(ClusterId(options.cluster_id.into()), options.node_id);
        let members = options.members.keys().copied().collect();
        config.address = options.members.get(&options.node_id).copied();
        config.membership = options.membership;
        config.tls = options.tls;
        config.link_delay = options.link_delay;
        config.work = work.handle();
        config.side_connections = options.files.side_connections;
        let transport = RealTransport::new(config, clock.clone(), rng.clone(), scope.handle());
        let env = Env {
            node_id: options.node_id,
            clock,
            rng,
            transport: transport.clone(),
            tasks: Arc::new(work.handle().map_or(scope.handle(), |work| scope.handle().on(work))),
            version: NodeVersion::new(supported),
            regions: Default::default(),
            mutant: None,
        };
        let config = NodeConfig { members, ..options.config };
        if config.skips_fsync && config.members.len() == 1 {
            log = Arc::new(UnsyncedLog { log, transport: Arc::downgrade(&transport) });
        }
        let node = Node::start(env, config, engine.clone(), log).map_err(explain)?;
        if let Some((task, why)) = scope.handle().unstarted() {
            return Err(StartError::Thread(task, why));
        }
        let active = node.env().version.active();
        if active < supported.newest() {
            tracing::info!(
                "running at cluster version {active}: once every node runs this binary, run \
                 \"{FINALIZE_COMMAND}\""
            );
        }
        transport.register(node.inbound());
        for known in node.store().nodes().iter() {
            if known.membership_status() == MembershipStatus::Removed {
                transport.revoke(known.id());
            }
        }
        // Dialling starts only now, because a handshake needs the store.
        for (peer, address) in options.members {
            transport.set_address(peer, address);
        }
        if let Some(listener) = listener {
            transport.listen(listener, Access::member(&node))?;
        }
        Ok(RealNode { node, engine, log: files, directories, transport, scope, _work: work })
    }

    /// The node's tasks that are not statements: on the runtime that the node was started on.
    pub(crate) fn tasks(&self) -> ScopeHandle {
        self.scope.handle()
    }

    /// Returns the transport.
    pub(crate) fn transport(&self) -> Arc<RealTransport> {
        self.transport.clone()
    }

    /// Returns the inner node.
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Fails if the store is no longer where it was opened (STORE-LOCK-2).
    pub(crate) fn check_directories(&self) -> Result<(), Moved> {
        self.directories.iter().try_for_each(PinnedPath::check)
    }

    /// Returns whether the node knows of another one.
    pub fn has_peers(&self) -> bool {
        self.transport.has_peers()
    }

    /// Like [`RealNode::stop`]. A store that has never had a peer also prepares a quick start.
    pub(crate) async fn close(self) {
        self.scope.stop().await;
        if self.node.env().clock.alone_since().is_some() && self.node.store().failure().is_none() {
            self.engine.checkpoint_on_close();
            if let Err(error) = self.log.checkpoint() {
                tracing::warn!(%error, "cannot start a new log file");
            }
        }
    }

    /// Aborts all tasks, as a crash would, and waits for them. Does not flush: acknowledged writes
    /// are already durable.
    pub async fn stop(self) {
        self.scope.stop().await;
    }
}
