//! The single-node scenario: joint commits under every fault that one node can survive.
//!
//! Clients run transactions over several ranges, which split and merge all the time. Each fault
//! strikes within milliseconds of a joint commit's evaluation: before, during or after its log
//! write. Then two nodes join under the same load, and commits must change to intents. The observer
//! checks each write, and the histories show a partial or lost commit.

use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use bytes::Bytes;
use kv::env::{Rng, TaskScope};
use kv::ids::NodeId;
use tokio::time::{Instant, sleep, timeout};
use txn::db::{Config, Db, TxnError, TxnOptions};

use crate::client::Workload;
use crate::generator;
use crate::judge::{Guarantees, judge};
use crate::nemesis::{Action, Fault, FaultKind, FaultPlan, Step};
use crate::observer::{Observer, Path};
use crate::rng::SeedRng;
use crate::sim::cluster::Cluster;
use crate::sim::kv_client::{self, KvClient};
use crate::sim::nemesis;
use crate::sim::settings::{self, ALL, Growth, NODES};
use crate::worker::{DbClient, Loads, Pace, drain};

const ALONE: NodeId = NODES[0];
const WORKLOADS: [Workload; 2] = [Workload::Bank, Workload::ListAppend];
/// The load of one round, in which a fault strikes.
const ROUND: Duration = Duration::from_millis(1_500);
/// The load while the other nodes join.
const JOINING: Duration = Duration::from_secs(5);
/// Time limit for the node's recovery, and for the clients of a round to finish.
const PATIENCE: Duration = Duration::from_secs(120);

/// Returns a seed derived from `seed` whose transactions keep their writes until the commit.
pub(super) fn cluster_seed(seed: u64) -> u64 {
    let buffers =
        |seed: &u64| settings::txn_config(*seed).flush_keys == Config::default().flush_keys;
    (0..64).map(|step: u64| seed ^ (step << 32)).find(buffers).unwrap_or(seed)
}

/// Describes a cluster that one node founds.
pub(super) fn growth() -> Growth {
    let mut growth = Growth::of_size(ALL.len() as u64, true);
    growth.founders = &NODES[..1];
    growth.starts_alone = true;
    growth
}

/// Returns the faults in the seed's order. Lost blocks and restored stores need another replica.
fn faults(rng: &SeedRng) -> Vec<Fault> {
    let sign = if rng.percent(50) { 1 } else { -1 };
    let mut faults = vec![
        Fault::Pause(ALONE),
        Fault::Drain(ALONE),
        Fault::DiskFull(ALONE),
        Fault::DiskShort(ALONE),
        Fault::DiskRot(ALONE),
        Fault::DiskStall(ALONE),
        Fault::EngineStall(ALONE),
        Fault::ClockOffset { node: ALONE, offset_us: sign * 180_000 },
        Fault::ClockRate { node: ALONE, drift_ppm: sign * 20_000 },
        Fault::ClockStep { step_ms: sign * 1_000 },
        Fault::CommitsAhead,
    ];
    rng.shuffle(&mut faults);
    faults.truncate(5);
    faults.extend(vec![Fault::Crash(ALONE); 3]);
    rng.shuffle(&mut faults);
    faults
}

/// Inflicts a fault and heals it.
async fn strike(cluster: &Rc<Cluster>, fault: Fault, rng: &SeedRng) {
    if let Fault::ClockStep { step_ms } = fault {
        // The nemesis would start the other nodes too.
        cluster.observer.borrow().iter().for_each(|observer| observer.set_calm(false));
        match rng.percent(30) {
            true => cluster.reboot(ALONE).await,
            false => cluster.crash(ALONE).await,
        }
        cluster.clock_steps_ms.set(cluster.clock_steps_ms.get() + step_ms);
        for time in ALL.map(|node| cluster.time(node)) {
            time.set_offset_ms(time.offset_ms() + step_ms);
        }
        cluster.restart(ALONE);
        cluster.injected.borrow_mut().push(FaultKind::ClockStep);
        return sleep(Duration::from_millis(step_ms.unsigned_abs())).await;
    }
    let lasts = rng.duration_between(Duration::from_millis(1), Duration::from_secs(3));
    let steps = vec![
        Step { at: Duration::ZERO, action: Action::Inflict(fault.clone()) },
        Step { at: lasts, action: Action::Heal(fault) },
    ];
    nemesis::run(cluster.clone(), FaultPlan { steps }, Instant::now(), |_, _| {}).await;
}

/// Splits and merges at random for `length`, so that changes of bounds race with commits.
async fn reshape(cluster: Rc<Cluster>, rng: SeedRng, length: Duration) {
    let (end, keys) = (Instant::now() + length, kv_client::split_keys());
    while Instant::now() < end {
        sleep(rng.duration_between(Duration::ZERO, Duration::from_millis(200))).await;
        let Some((node, scope)) = cluster.node(ALONE) else { continue };
        let (router, key, is_split) =
            (node.router().clone(), rng.pick(&keys).clone(), rng.percent(65));
        let work = async move {
            // The change may legitimately fail.
            match is_split {
                true => drop(router.split(key).await),
                false => drop(router.merge(key).await),
            }
        };
        scope.spawn("reshape", Box::pin(work));
    }
}

/// Waits until the node has split at every key, and so serves again.
async fn split_all(cluster: &Cluster) -> Result<()> {
    let split = async |key: Bytes| loop {
        let Some((node, scope)) = cluster.node(ALONE) else { return };
        let (done, outcome) = tokio::sync::oneshot::channel();
        let key = key.clone();
        let work = async move {
            // The scenario may have ended.
            let _ = done.send(node.router().split(key).await.is_ok());
        };
        scope.spawn("split", Box::pin(work));
        if outcome.await == Ok(true) {
            return;
        }
        sleep(Duration::from_millis(100)).await;
    };
    for key in kv_client::split_keys() {
        timeout(PATIENCE, split(key)).await.context("a healed node does not split its ranges")?;
    }
    Ok(())
}

/// Waits until the node's timestamps are no longer ahead of its clock. A real node admits no other
/// before that, but simulated nodes have their IDs from the start and never ask for admission.
async fn await_admission(cluster: &Cluster) {
    while let Some((node, _)) = cluster.node(ALONE) {
        let clock = &node.env().clock;
        let present = clock.passed_everywhere().saturating_add(clock.max_offset());
        if clock.now().wall_ms() <= present.wall_ms() + 1 {
            return;
        }
        sleep(Duration::from_millis(100)).await;
    }
}

/// Commits writes on two ranges after a read has pushed one of them. The clients' transactions have
/// reads, so the leaseholder never chooses their timestamp.
async fn commit_pushed(db: Db, keys: [Bytes; 2]) -> Result<(), TxnError> {
    let mut txn = db.begin(TxnOptions::default());
    for key in &keys {
        txn.put(key.clone(), Bytes::from_static(b"1"))?;
    }
    let mut reader = db.begin(TxnOptions::default());
    reader.get(keys[0].clone()).await?;
    txn.commit().await?;
    Ok(())
}

/// Runs the scenario on a cluster of [`growth`]. An error describes a violation.
pub(super) async fn run(cluster: Rc<Cluster>, observer: Observer) -> Result<()> {
    let (seed, start) = (cluster.seed, Instant::now());
    let rows: Vec<_> = WORKLOADS.into_iter().flat_map(generator::initial_rows).collect();
    let (first, _) = cluster.node(ALONE).context("a fresh node is down")?;
    timeout(PATIENCE, kv_client::load(&first, &rows)).await??;
    drop(first);
    let shared = cluster.clone();
    let client = move |_: String, rng: SeedRng| -> Rc<dyn DbClient> {
        Rc::new(KvClient { cluster: shared.clone(), rng })
    };
    let loads = Loads::new(seed, start, &WORKLOADS, Pace::default(), Box::new(client));
    let begin = |length: Duration, round: u64| {
        let mut tasks = loads.begin(start.elapsed() + length);
        let rng = SeedRng::stream(seed, "reshaping", round);
        tasks.push(tokio::task::spawn_local(reshape(cluster.clone(), rng, length)));
        tasks
    };
    let finish = async |tasks| drain(tasks, PATIENCE).await.map_or(Ok(()), |why| Err(anyhow!(why)));
    let rng = SeedRng::stream(seed, "single node", 0);
    let mut aimed = 0;
    for (fault, round) in faults(&rng).into_iter().zip(1..) {
        split_all(&cluster).await?;
        let bounds = kv_client::split_keys();
        let keys = [(); 2].map(|()| Bytes::from([&rng.pick(&bounds)[..], b"/pushed"].concat()));
        // The observer checks the timestamps. The commit may legitimately fail.
        let _ = cluster.run_at(ALONE, PATIENCE, |db, _| Box::pin(commit_pushed(db, keys))).await;
        let tasks = begin(ROUND, round);
        sleep(ROUND / 2).await;
        let evaluated = timeout(ROUND / 2, observer.trap(&[Path::JointEvaluated], &[ALONE])).await;
        aimed += u32::from(evaluated.is_ok());
        let delay = rng.below(6);
        if delay > 0 {
            sleep(Duration::from_millis(delay)).await;
        }
        strike(&cluster, fault, &rng).await;
        finish(tasks).await?;
    }
    ensure!(aimed > 0, "no fault met a joint commit");
    split_all(&cluster).await?;
    timeout(PATIENCE, await_admission(&cluster)).await.context("the clock never catches up")?;
    let tasks = begin(JOINING, 0);
    for node in &NODES[1..] {
        sleep(rng.duration_between(Duration::ZERO, ROUND / 2)).await;
        cluster.restart(*node);
    }
    // Half of the seeds lose power while the first ranges gain replicas.
    if rng.percent(50) {
        sleep(rng.duration_between(Duration::ZERO, JOINING / 2)).await;
        strike(&cluster, Fault::Crash(ALONE), &rng).await;
    }
    finish(tasks).await?;
    let (unanswered, histories) = loads.finish().await;
    ensure!(unanswered.is_empty(), "{}", unanswered.join("; "));
    for (workload, history) in &histories {
        let verdict = judge(*workload, history, &Guarantees::default());
        ensure!(verdict.violations().is_empty(), "{}", verdict.violations().join("; "));
    }
    Ok(())
}
