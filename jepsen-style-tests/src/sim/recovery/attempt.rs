//! Recovers from copies of simulated disks, and reads the result through a new node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::world::{SimNetwork, SimScope, SimTime, SimTransport};
use anyhow::{Context, ensure};
use bytes::Bytes;
use kv::clock::{Clock, Timestamp};
use kv::env::Env;
use kv::ids::NodeId;
use kv::log::{LogError, RaftLog};
use kv::mutant::Mutant;
use kv::range::bootstrap::StoreIdent;
use kv::store::StoreConfig;
use kv::store::salvage::{NewStore, Survey, Survivor};
use kv::version::{NodeVersion, VersionRange};
use kv_sim::disk::SimDisk;
use kv_sim::engine::SimEngine;
use kv_sim::log::SimLog;
use node::node::{Node, NodeConfig};
use txn::db::{TxnError, TxnOptions};
use txn::salvage::{Cut, Mode};

use super::workload::{SLOTS, key};
use crate::rng::SeedRng;
use crate::sim::cluster::{EPOCH_MS, MAX_OFFSET};

const NODE: NodeId = NodeId(1);
const MAX_SERVE: Duration = Duration::from_secs(60);

/// A node's disk after a power loss.
#[derive(Clone)]
pub(super) struct Image {
    pub(super) disk: Arc<SimDisk>,
    /// The node ran on afterwards.
    pub(super) is_outdated: bool,
    pub(super) has_log: bool,
}

pub(super) fn copy(disk: &SimDisk) -> Arc<SimDisk> {
    let copy = SimDisk::new();
    copy.restore(disk.image());
    copy
}

impl Image {
    fn open(&self) -> anyhow::Result<Survivor> {
        let disk = copy(&self.disk);
        let log = match self.has_log {
            true => Ok(Arc::new(SimLog::open(disk.clone(), false)?) as Arc<dyn RaftLog>),
            false => Err(LogError::Corrupt("simulated damage".into())),
        };
        let mut survivor = Survivor::open(Arc::new(SimEngine::open(disk)?), log)?;
        survivor.is_outdated = self.is_outdated;
        Ok(survivor)
    }
}

/// Returns the recovery timestamp and the rows, or `None` if `meridian recover` would refuse.
pub(super) async fn recover(
    images: &[Image],
    seed: u64,
    mutant: Option<Mutant>,
) -> anyhow::Result<Option<(Timestamp, BTreeMap<Bytes, Bytes>)>> {
    let rng = Arc::new(SeedRng::stream(seed, "recovered node", 0));
    let (network, scope) = (SimNetwork::new(rng.clone(), None), SimScope::new());
    // The new node's clock is behind all recovered data.
    let clock = Clock::new(Arc::new(SimTime::new(EPOCH_MS - 60_000)), MAX_OFFSET);
    let transport = SimTransport::connect(&network, NODE, clock.clone(), Arc::new(scope.clone()));
    let env = Env {
        node_id: NODE,
        clock,
        rng: rng.clone(),
        transport: transport.clone(),
        tasks: Arc::new(scope.clone()),
        version: NodeVersion::new(VersionRange::BUILD),
        regions: Default::default(),
        mutant,
    };
    let result: anyhow::Result<_> = async {
        let disk = SimDisk::new();
        let Some(cut) = write_store(images, &disk, &env).await? else { return Ok(None) };
        disk.crash(&*rng);
        let (engine, log) = (SimEngine::open(disk.clone())?, SimLog::open(disk, false)?);
        let config = NodeConfig::from(StoreConfig::recommended());
        let node = Node::start(env, config, Arc::new(engine), Arc::new(log))?;
        transport.register(node.inbound());
        let rows = tokio::time::timeout(MAX_SERVE, Box::pin(read_and_write(&node))).await;
        Ok(Some((cut, rows.context("the recovered node hangs")??)))
    }
    .await;
    let panicked = scope.panicked();
    scope.crash();
    network.crash(NODE);
    scope.gone().await;
    ensure!(panicked.is_empty(), "tasks of the recovered node panicked: {panicked:?}");
    result
}

async fn write_store(
    images: &[Image],
    disk: &Arc<SimDisk>,
    env: &Env,
) -> anyhow::Result<Option<Timestamp>> {
    let mutation = |mutant: Mutant| env.mutation(mutant);
    let mut survivors = images.iter().map(Image::open).collect::<anyhow::Result<Vec<_>>>()?;
    let survey = Survey::take(&mut survivors, &mutation)?;
    let cut = Cut::choose(&survey, Mode::Consistent, |_| true, &mutation)?;
    if !survey.missing.is_empty() || cut.collected().is_some() {
        return Ok(None);
    }
    let engine = SimEngine::open(disk.clone())?;
    let mut store = NewStore::new(&engine, StoreIdent::first(1, NODE), &survey);
    let copied = cut.write(&mut store, &BTreeMap::new())?;
    let served = survivors.iter().map(|store| store.clock_bound).max().unwrap_or_default();
    store.finish(copied.newest, served).await?;
    Ok(Some(cut.timestamp))
}

async fn read_and_write(node: &Node) -> Result<BTreeMap<Bytes, Bytes>, TxnError> {
    let run = node.db().run(TxnOptions::default(), |txn| {
        Box::pin(async move {
            let rows = txn.scan(key(0, ""), key(SLOTS, ""), 100_000).await?;
            (0..SLOTS).try_for_each(|slot| txn.delete(key(slot, "fast")))?;
            Ok::<_, TxnError>(rows.into_iter().map(|row| (row.key, row.value)).collect())
        })
    });
    run.await
}
