//! Runs scripts on a simulated cluster, under the usual faults, while ranges split and merge.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use kv::engine::Engine;
use kv::keys::{self, Space};
use kv::version::ClusterVersion;
use tokio::time::{Instant, timeout, timeout_at};

use super::client::Site;
use super::run::{MAX_WAIT, Run};
use super::{ScriptOutcome, ScriptedWorkload};
use crate::checker::Verdict;
use crate::nemesis::{FaultPlan, Limits};
use crate::observer::Observer;
use crate::rng::SeedRng;
use crate::sim::cluster::{Cluster, MAX_OFFSET};
use crate::sim::nemesis;
use crate::sim::reshaping::{merge, split};
use crate::sim::seed::{simulate, then_compare};
use crate::sim::settings::{Distances, NODES};
use crate::sql_client::Servers;
use crate::world::{LinkProfile, TraceSink};

/// The number of keys at which ranges split and merge.
const SPLIT_KEYS: usize = 10;
/// The simulated time for one repetition of the journal.
const MAX_REPETITION: Duration = Duration::from_secs(3_600);

/// Runs a seed.
pub(super) fn run(
    workload: &ScriptedWorkload,
    seed: u64,
    sink: Option<TraceSink>,
) -> ScriptOutcome {
    simulate(Box::pin(async {
        let observer = Observer::new(None, MAX_OFFSET);
        let (attached, version) = (Some(observer.clone()), ClusterVersion::NEWEST);
        let cluster =
            Cluster::start_observed(seed, None, sink.clone(), None, attached, version).await;
        cluster.distances.set(Distances::of_seed(seed));
        cluster.shape_links(LinkProfile::default());
        let cluster = Rc::new(cluster);
        let site = site_of(&cluster, sink);
        let run = Run::new(workload, &site);
        let phases = Box::pin(phases(&run, &cluster, workload.duration));
        let (verdict, broken) = match observer.guard(phases).await {
            Ok(verdict) => (verdict, None),
            Err(rule) => (Ok(Verdict::Valid), Some(rule)),
        };
        cluster.stop().await;
        let bugs = cluster.faults.take().into_iter().chain(broken);
        let bugs = bugs.map(|bug| format!("a bug in Meridian, not in the scripts: {bug}"));
        let mut outcome = run.outcome(verdict, bugs.collect());
        outcome.counts.faults = cluster.injected.borrow().len();
        outcome
    }))
}

/// Runs `work` on a new cluster without faults.
pub(super) fn afresh<T>(seed: u64, work: impl AsyncFnOnce(&Site<'_>) -> Result<T>) -> Result<T> {
    simulate(Box::pin(async {
        let version = ClusterVersion::NEWEST;
        let cluster = Cluster::start_observed(seed, None, None, None, None, version).await;
        let ended = timeout(MAX_REPETITION, work(&site_of(&cluster, None))).await.ok();
        cluster.stop().await;
        ended.with_context(|| format!("not done after {MAX_REPETITION:?}"))?
    }))
}

fn site_of(cluster: &Cluster, sink: Option<TraceSink>) -> Site<'_> {
    let start = Instant::now() - cluster.age();
    Site {
        servers: cluster,
        seed: cluster.seed,
        start,
        sink,
        prelude: String::new(),
        settle: MAX_WAIT,
    }
}

async fn phases(run: &Run<'_>, cluster: &Rc<Cluster>, duration: Duration) -> Result<Verdict> {
    Box::pin(run.set_up()).await?;
    let verdict = Box::pin(run.load(Box::pin(disturb(cluster, duration)))).await?;
    if verdict.is_valid()
        && let Err(violation) = then_compare(cluster, Box::pin(async { Ok(()) })).await
    {
        cluster.report_violation(violation);
    }
    run.conclude(verdict)
}

/// Injects faults, and splits and merges ranges.
async fn disturb(cluster: &Rc<Cluster>, duration: Duration) {
    let (seed, start, keys) = (cluster.seed, Instant::now(), split_keys(cluster));
    let limits = Limits { max_offset: MAX_OFFSET, ..Limits::new(duration) };
    let plan = FaultPlan::generate(&SeedRng::stream(seed, "nemesis", 0), &NODES, &limits);
    let reshape = futures::future::join(
        split(cluster.clone(), seed, keys.clone()),
        merge(cluster.clone(), seed, keys, cluster.age() + duration),
    );
    let inflict = nemesis::run(cluster.clone(), plan, start, |_, action| {
        cluster.note(&|| format!("{action:?}"));
    });
    // Splits that are still due at the end do not matter.
    let _ = futures::join!(timeout_at(start + duration, reshape), inflict);
}

/// Returns some keys of the set-up's rows and index entries, from as many tables as possible.
fn split_keys(cluster: &Cluster) -> Vec<Bytes> {
    let mut stored = BTreeSet::new();
    for engine in NODES.into_iter().filter_map(|node| cluster.engine(node)) {
        let snapshot = engine.snapshot();
        let entries = snapshot.scan(keys::engine_span(Space::Data, &[], &[0xff])).flatten();
        stored.extend(entries.filter_map(|(key, _)| Some(keys::decode_engine_key(&key)?.0)));
    }
    let table_of = |key: &Bytes| sql::row::table_of_key(key);
    let stored: Vec<Bytes> = stored.into_iter().filter(|key| table_of(key).is_some()).collect();
    let mut tables: Vec<_> = stored.chunk_by(|a, b| table_of(a) == table_of(b)).collect();
    let rng = SeedRng::stream(cluster.seed, "split keys", 0);
    rng.shuffle(&mut tables);
    tables.into_iter().cycle().take(SPLIT_KEYS).map(|keys| rng.pick(keys).clone()).collect()
}
