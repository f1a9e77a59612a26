//! Assembles a node from a store, a transaction server, a router and the gateway's database handle.
//!
//! Production and simulation differ only in [`kv::env::Env`], the engine and the log.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use kv::api::{RangeService, SplitKeyPolicy};
use kv::engine::Engine;
use kv::env::Env;
use kv::ids::NodeId;
use kv::log::RaftLog;
use kv::placement::{Policy, ResolvedZoneConfig};
use kv::range::bootstrap::{META_RANGE, initial_ranges};
use kv::range::descriptor::RangeDescriptor;
use kv::range::nodes::Nodes;
use kv::report::Reports;
use kv::rpc::{NodeReport, RaftMessage, RequestBody, ResponseBody, RpcRequest, RpcResponse};
use kv::store::{OpenError, Store, StoreConfig, StoreHandle, Tuner};
use kv_fjall::FjallOptions;
use sql::auth::audit::AuditLog;
use txn::api::BatchProtocol;
use txn::db::{Config, Db};
use txn::garbage::{Collector, GarbageConfig};
use txn::server::Server;
use txn::zone_config::Listener;

use crate::drain::ClientDrain;
use crate::inbound::Inbound;
use crate::pg::CancelTable;
use crate::settings;

/// The router of transactions' batches.
pub type Router = kv::router::Router<BatchProtocol>;
type Service = kv::service::Service<BatchProtocol>;

/// A disk holds at least this many ranges of the default size, so that placement can balance it.
const RANGES_PER_DISK: u64 = 8;

/// At the level of keys every key is a row of its own, so a split may cut anywhere.
struct EveryKey;

impl SplitKeyPolicy for EveryKey {
    fn boundary(&self, key: &[u8]) -> Bytes {
        Bytes::copy_from_slice(key)
    }

    fn database(&self, key: &[u8]) -> Option<std::ops::Range<Bytes>> {
        sql::row::colocated_span(key)
    }

    fn whole_database(&self, key: &[u8]) -> Option<std::ops::Range<Bytes>> {
        sql::row::database_span_of_key(key)
    }

    fn table(&self, key: &[u8]) -> Option<u64> {
        let table = sql::row::table_of_key(key)?;
        Some((u64::from(table.database.0) << 32) | u64::from(table.id.0))
    }
}

/// Settings of a node.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// Store settings.
    pub store: StoreConfig,
    /// Settings for transactions coordinated by this node.
    pub txn: Config,
    /// MVCC garbage collection settings.
    pub garbage: GarbageConfig,
    /// Nodes known at startup, used to locate the meta range if it has no local replica.
    pub members: Vec<NodeId>,
    /// The static part of the node's status report.
    pub own: NodeReport,
    /// Replica placement policy. `None` disables placement and the node's status reports.
    pub placement: Option<Policy>,
    /// Receives logins, DDL and admin commands.
    pub audit: AuditLog,
    /// Caches and threads of a real node's storage engine.
    pub engine: FjallOptions,
    /// A real node without peers acknowledges writes without syncing its Raft log.
    pub skips_fsync: bool,
}

impl From<StoreConfig> for NodeConfig {
    fn from(store: StoreConfig) -> Self {
        NodeConfig {
            store,
            txn: Config::default(),
            garbage: GarbageConfig::default(),
            members: Vec::new(),
            own: NodeReport::default(),
            placement: Some(Policy::default()),
            audit: AuditLog::default(),
            engine: FjallOptions::default(),
            skips_fsync: false,
        }
    }
}

/// A running node. Its tasks live in its environment's scope; dropping this stops nothing.
#[derive(Clone)]
pub struct Node {
    env: Env,
    store: StoreHandle,
    router: Router,
    db: Db,
    limit_cache: Arc<dyn Fn(usize) + Send + Sync>,
    inbound: Arc<dyn Inbound>,
    cancels: CancelTable,
    client_drain: ClientDrain,
    audit: AuditLog,
}

struct Wiring {
    env: Arc<Env>,
    store: StoreHandle,
    service: Arc<Service>,
    cancels: CancelTable,
    reports: Reports,
}

/// A response of this size is a page of a long scan.
const PAGE_BYTES: usize = 128 << 10;

/// Classifies another node's request for the CPU pacer. Delaying a page delays the next request.
async fn paced(env: Arc<Env>, serve: BoxFuture<'static, RpcResponse>) -> RpcResponse {
    let response = serve.await;
    match &response.body {
        Some(ResponseBody::Payload(page)) if page.len() >= PAGE_BYTES => env.throttle_peer().await,
        _ => env.note_short(),
    }
    response
}

impl Inbound for Wiring {
    fn raft(&self, from: NodeId, messages: Vec<RaftMessage>) {
        self.store.receive(from, messages);
    }

    fn serve(&self, from: NodeId, request: RpcRequest) -> BoxFuture<'static, RpcResponse> {
        if let Some(RequestBody::Cancel(cancel)) = &request.body {
            self.cancels.request(cancel.pid, &cancel.key);
            let body = Some(ResponseBody::Payload(Bytes::new()));
            return Box::pin(std::future::ready(RpcResponse { body }));
        }
        match request.body {
            Some(RequestBody::Report(request)) => self.reports.serve(request),
            body @ Some(RequestBody::Range(_)) => {
                Box::pin(paced(self.env.clone(), self.service.serve(from, RpcRequest { body })))
            }
            body => self.service.serve(from, RpcRequest { body }),
        }
    }

    fn store(&self) -> Option<&StoreHandle> {
        Some(&self.store)
    }

    fn stalled(&self) -> BoxFuture<'static, ()> {
        let store = self.store.clone();
        Box::pin(async move { store.stalled().await })
    }
}

impl Node {
    /// Opens a bootstrapped store and starts its loops. The node receives no messages until
    /// [`Node::inbound`] is registered with its transport.
    pub fn start(
        env: Env,
        config: NodeConfig,
        engine: Arc<dyn Engine>,
        log: Arc<dyn RaftLog>,
    ) -> Result<Node, OpenError> {
        let report_interval = config.store.report_interval;
        let split_config = config.store.clone();
        let merge_config = config.store.clone();
        let policy = config.placement.clone().unwrap_or_default();
        let fitting = engine.space().map_or(u64::MAX, |disk| disk.total / RANGES_PER_DISK);
        let terms = ResolvedZoneConfig {
            segments_max: config
                .store
                .segments_max
                .min(fitting / config.store.range_bytes_max)
                .max(1),
            replicas: policy.replicas,
            range_bytes_max: config.store.range_bytes_max,
            garbage_age: Some(config.garbage.age),
            ..ResolvedZoneConfig::default()
        };
        env.regions.learn(env.node_id, &config.own.locality, &Nodes::default());
        let env = env.metered();
        let store = Store::open(env.clone(), config.store, engine, log)?;
        let handle = store.handle();
        env.regions.learn(env.node_id, &config.own.locality, &handle.nodes());
        let meta = meta_range(&handle, &config.members)?;
        let router = Router::new(env.clone(), &handle, meta);
        let ranges = Arc::new(handle.clone());
        let server = Server::new(env.clone(), ranges, Arc::new(router.clone()), config.txn.memory);
        server.set_scan_processor(sql::scan_processor());
        let limit_cache = Arc::new(server.column_cache_limiter());
        let db = Db::new(env.clone(), Arc::new(router.clone()), config.txn)
            .beside(server.local_server());
        if config.members.len() == 1 {
            let reports = db.reports().clone();
            db.detect_single_node(move || reports.is_alone());
        } else {
            db.detect_single_node(|| false);
        }
        settings::apply_to_store(
            db.settings(),
            Tuner::new(&handle),
            &split_config,
            terms,
            policy.dead_after,
        );
        settings::apply_to_pacer(db.settings(), &env);
        let service =
            Service::new(handle.clone(), router.clone(), server.clone(), Arc::new(EveryKey));
        let service = Arc::new(service);
        let own: Arc<dyn RangeService<BatchProtocol>> = service.clone();
        router.serve(Arc::downgrade(&own));
        store.start(server.clone());
        let collector = Collector {
            env: env.clone(),
            config: config.garbage,
            ranges: Arc::new(handle.clone()),
            server,
            db: db.clone(),
        };
        env.tasks.spawn("garbage", Box::pin(collector.run()));
        let ranges = Arc::new(handle.clone());
        let listener = Listener { env: env.clone(), ranges, db: db.clone() };
        env.tasks.spawn("rules", Box::pin(listener.run()));
        let reports = Service::clone(&service).report_loop(env.clone(), report_interval);
        env.tasks.spawn("report", Box::pin(reports));
        let splits = Service::clone(&service).split_loop(env.clone(), split_config);
        env.tasks.spawn("split", Box::pin(splits));
        let merges = Service::clone(&service).merge_loop(env.clone(), merge_config.clone());
        env.tasks.spawn("merge", Box::pin(merges));
        let removals = Service::clone(&service).removal_loop(env.clone());
        env.tasks.spawn("removals", Box::pin(removals));
        if let Some(policy) = config.placement {
            let presence = Service::clone(&service).presence_loop(env.clone(), config.own);
            env.tasks.spawn("presence", Box::pin(presence));
            let placement =
                Service::clone(&service).placement_loop(env.clone(), policy, merge_config);
            env.tasks.spawn("placement", Box::pin(placement));
        }
        let cancels = CancelTable::new(env.rng.clone()).of_node(env.node_id);
        db.reports().attach(&handle);
        let inbound = Arc::new(Wiring {
            env: Arc::new(env.clone()),
            store: handle.clone(),
            service,
            cancels: cancels.clone(),
            reports: db.reports().clone(),
        });
        let client_drain = ClientDrain::register(db.reports(), env.clock.clone(), cancels.clone());
        let cancels = cancels.forwarding(env.transport.clone());
        Ok(Node {
            env,
            store: handle,
            router,
            db,
            limit_cache,
            inbound,
            cancels,
            client_drain,
            audit: config.audit,
        })
    }

    /// Makes the column cache use only memory that statements leave free.
    pub(crate) fn charge_cache_to(&self, memory: &sql::memory::Memory) {
        let limit = self.limit_cache.clone();
        memory.share_with_cache(move |bytes| limit(bytes));
    }

    /// Returns the handler for peer messages.
    pub fn inbound(&self) -> Arc<dyn Inbound> {
        self.inbound.clone()
    }

    /// The node's SQL connections, for cancel requests.
    pub fn cancels(&self) -> &CancelTable {
        &self.cancels
    }

    /// Returns the audit log.
    pub fn audit(&self) -> &AuditLog {
        &self.audit
    }

    /// The gateway: transactions that begin on this node.
    pub fn db(&self) -> &Db {
        &self.db
    }

    /// The replicas on this node.
    pub fn store(&self) -> &StoreHandle {
        &self.store
    }

    /// Returns the router, for cluster-wide range administration.
    pub fn router(&self) -> &Router {
        &self.router
    }

    /// Returns the reason why the node is not ready for clients, if any.
    pub fn unavailable_reason(&self) -> Option<String> {
        let draining = || "the node is draining: its clients move to other nodes".to_owned();
        self.store.unavailable_reason().or_else(|| self.client_drain.is_active().then(draining))
    }

    /// Returns the node's environment.
    pub fn env(&self) -> &Env {
        &self.env
    }
}

/// Returns the local meta range descriptor, or a guess that lists `members`, which can redirect.
fn meta_range(store: &StoreHandle, members: &[NodeId]) -> Result<RangeDescriptor, OpenError> {
    let here = store.descriptors().into_iter().find(|descriptor| descriptor.id() == META_RANGE);
    let guess = || initial_ranges(members).into_iter().find(|range| range.id() == META_RANGE);
    here.or_else(guess)
        .filter(|meta| !meta.replicas.is_empty())
        .ok_or_else(|| OpenError::Damaged("no known node to ask for the meta range".into()))
}
