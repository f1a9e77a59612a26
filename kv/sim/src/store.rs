//! A store whose loops do not run, so that a test can take their steps itself.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use kv::api::WriteBatch;
use kv::clock::{Clock, TimeSource};
use kv::engine::Engine;
use kv::env::{Env, RpcError, TaskScope, Transport};
use kv::ids::NodeId;
use kv::keys::Space;
use kv::mutant::Mutant;
use kv::range::bootstrap::{StoreIdent, bootstrap};
use kv::rpc::{RaftMessage, RpcRequest, RpcResponse};
use kv::store::{Store, StoreConfig};

use super::disk::SimDisk;
use super::engine::SimEngine;
use super::log::SimLog;
use super::rng::Seeded;

/// An environment with a frozen clock and no network.
struct FrozenEnv;

impl TimeSource for FrozenEnv {
    fn wall_ms(&self) -> u64 {
        1_800_000_000_000
    }
    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }
    fn sleep(&self, _: Duration) -> BoxFuture<'static, ()> {
        Box::pin(std::future::pending())
    }
}

impl Transport for FrozenEnv {
    fn send_raft(&self, _: NodeId, _: Vec<RaftMessage>) {}
    fn call(&self, _: NodeId, _: RpcRequest) -> BoxFuture<'static, Result<RpcResponse, RpcError>> {
        Box::pin(std::future::pending())
    }
}

impl TaskScope for FrozenEnv {
    fn spawn(&self, _: &'static str, _: BoxFuture<'static, ()>) {}
}

/// Returns the environment of node 1, with a frozen clock, no network and no running tasks.
pub fn frozen_env() -> Env {
    Env {
        node_id: NodeId(1),
        clock: Clock::new(Arc::new(FrozenEnv), Duration::from_millis(500)),
        rng: Arc::new(Seeded::new(1)),
        transport: Arc::new(FrozenEnv),
        tasks: Arc::new(FrozenEnv),
        version: Default::default(),
        regions: Default::default(),
        mutant: None,
    }
}

/// A store of a cluster of one, with its log and engine.
pub fn store() -> (Store, Arc<SimLog>, Arc<dyn Engine>) {
    store_with(SimDisk::new(), None)
}

/// Like [`store`], on the given empty disk and with an optional deliberate bug.
pub fn store_with(
    disk: Arc<SimDisk>,
    mutant: Option<Mutant>,
) -> (Store, Arc<SimLog>, Arc<dyn Engine>) {
    let engine = SimEngine::open(disk.clone()).expect("an empty disk has room");
    let ident = StoreIdent::first(1, NodeId(1));
    bootstrap(&engine, &ident, &[NodeId(1)])
        .now_or_never()
        .expect("no latency")
        .expect("an empty disk has room");
    let log = Arc::new(SimLog::open(disk, false).expect("an empty disk has room"));
    let env = Env { mutant, ..frozen_env() };
    let engine: Arc<dyn Engine> = Arc::new(engine);
    let config = StoreConfig::recommended();
    (
        Store::open(env, config, engine.clone(), log.clone()).expect("an empty disk has room"),
        log,
        engine,
    )
}

/// A batch that writes a value of this size.
pub fn batch(bytes: usize) -> WriteBatch {
    let mut batch = WriteBatch::default();
    let value = Bytes::from(vec![b'x'; bytes]);
    batch.put(Space::Data, Bytes::from_static(b"k"), Bytes::new(), value);
    batch
}
