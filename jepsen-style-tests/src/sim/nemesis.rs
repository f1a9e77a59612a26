//! The nemesis: carries out a plan of faults, step by step.

use std::rc::Rc;
use std::time::Duration;

use crate::world::{LinkProfile, RATE_TRUE_PPM};
use kv::ids::NodeId;
use kv_sim::disk::Stall;
use tokio::time::Instant;

use crate::nemesis::{Action, Fault, FaultPlan};
use crate::observer::{Observer, Path};
use crate::rng::SeedRng;
use crate::sim::cluster::Cluster;
use crate::sim::restore::Restore;
use crate::sim::{bad_blocks, clock_faults};

/// Poll interval for store failures, as in a real process.
const FAILURE_POLL: Duration = Duration::from_millis(100);

/// Free space on a nearly full disk: half the reserve.
const SHORT_BYTES: u64 = 512 << 20;

/// The steps at which a node is struck, if it reaches one soon after its fault is due.
const TARGETS: [Path; 10] = [
    Path::VoteGranted,
    Path::TransferProposed,
    Path::Split,
    Path::MergePrepared,
    Path::FreezeProposed,
    Path::Frozen,
    Path::JointEntered,
    Path::JointLeft,
    Path::SnapshotWritten,
    Path::Refilled,
];
/// The longest time that a fault waits for such a step.
const MAX_AIM: Duration = Duration::from_secs(1);

/// The faults in force, from which links and profiles are computed anew after every step.
#[derive(Default)]
struct ActiveFaults(Vec<Fault>);

/// Carries out the whole plan. `note` hears of every step, and when it is done.
pub async fn run(
    cluster: Rc<Cluster>,
    plan: FaultPlan,
    start: Instant,
    note: impl Fn(Duration, &Action),
) {
    let mut in_force = ActiveFaults::default();
    let mut restore = Restore::default();
    let observer = cluster.observer.borrow().clone();
    let aims = SeedRng::stream(cluster.seed, "aims", cluster.age().as_secs());
    let mut steps = plan.steps.into_iter().peekable();
    while let Some(step) = steps.next() {
        while Instant::now() < start + step.at {
            let soon = Instant::now() + FAILURE_POLL;
            tokio::time::sleep_until(soon.min(start + step.at)).await;
            restore.advance(&cluster).await;
            cluster.end_failed().await;
            cluster.lose_when_due().await;
            if in_force.0.contains(&Fault::CommitsAhead) {
                clock_faults::push_commits_ahead(&cluster);
            }
            if in_force.0.contains(&Fault::MoveLeases) {
                cluster.ids().into_iter().for_each(|node| cluster.move_a_lease(node));
            }
            if in_force.0.contains(&Fault::MoveReplicas) {
                cluster.move_replicas();
            } else if cluster.growth.is_none() {
                cluster.move_one_back();
            }
        }
        if let (Some(observer), Action::Inflict(fault)) = (&observer, &step.action) {
            if let Some(next) = steps.peek().filter(|_| aims.percent(50)) {
                aim(observer, fault, &cluster.ids(), (next.at - step.at) / 2).await;
            }
            if !is_planned_change(fault) {
                observer.set_calm(false);
            }
        }
        note(start.elapsed(), &step.action);
        match &step.action {
            Action::Inflict(fault) => {
                in_force.0.push(fault.clone());
                cluster.injected.borrow_mut().push(fault.kind());
                inflict(&cluster, fault).await;
            }
            Action::Heal(fault) => {
                in_force.0.retain(|other| other != fault);
                heal(&cluster, fault).await;
            }
        }
        restore.follow(&cluster, &step.action).await;
        in_force.shape_network(&cluster);
        if let Some(observer) = &observer {
            observer.set_calm(in_force.0.iter().all(is_planned_change));
        }
    }
}

/// Whether a healthy cluster does this by itself, so that it must not abort any transaction.
fn is_planned_change(fault: &Fault) -> bool {
    matches!(fault, Fault::MoveLeases | Fault::MoveReplicas)
}

/// Delays a sudden fault until its victim reaches a protocol step, for at most `limit`.
async fn aim(observer: &Observer, fault: &Fault, all: &[NodeId], limit: Duration) {
    let victims = match fault {
        Fault::CrashAll => all,
        Fault::LoseRegion(nodes) | Fault::IsolateRegion(nodes) => &nodes[..],
        Fault::Crash(_) | Fault::Isolate(_) | Fault::BlackHole(_) | Fault::Pause(_) => {
            fault.struck()
        }
        _ => return,
    };
    let _ = tokio::time::timeout(limit.min(MAX_AIM), observer.trap(&TARGETS, victims)).await;
}

async fn inflict(cluster: &Cluster, fault: &Fault) {
    match fault {
        Fault::Crash(node) => cluster.crash(*node).await,
        Fault::CrashAll => {
            for node in cluster.ids() {
                cluster.crash(node).await;
            }
        }
        Fault::LoseRegion(nodes) => {
            for node in nodes {
                cluster.crash(*node).await;
            }
        }
        Fault::ClockStep { step_ms } => clock_faults::step_across_restart(cluster, *step_ms).await,
        Fault::ClockOffset { node, offset_us } => {
            // From the true time: the node's own may have been left elsewhere by an earlier rate.
            cluster.set_clock_error(*node, offset_us / 1_000);
        }
        Fault::ClockRate { node, drift_ppm } => {
            let rate = RATE_TRUE_PPM.saturating_add_signed(*drift_ppm);
            cluster.time(*node).set_rate_ppm(rate);
        }
        Fault::ClockBeyond { node, drift_ppm } => {
            cluster.set_failing(*node, true);
            let rate = RATE_TRUE_PPM.saturating_add_signed(*drift_ppm);
            cluster.time(*node).set_rate_ppm(rate);
        }
        Fault::Pause(node) => {
            if let Some((_, scope)) = cluster.node(*node) {
                scope.pause();
            }
        }
        Fault::DiskFull(node) => {
            cluster.set_failing(*node, true);
            cluster.disk(*node).set_full(true);
        }
        Fault::DiskShort(node) => cluster.disk(*node).set_free(Some(SHORT_BYTES)),
        Fault::DiskRot(node) => {
            cluster.set_failing(*node, true);
            cluster.disk(*node).set_rotten(true);
        }
        Fault::BadBlock(node) => bad_blocks::inflict(cluster, *node),
        Fault::EngineStall(node) => {
            cluster.set_failing(*node, true);
            cluster.disk(*node).set_stalled(Some(Stall::Engine));
        }
        Fault::DiskStall(node) => {
            cluster.set_failing(*node, true);
            cluster.disk(*node).set_stalled(Some(Stall::All));
        }
        Fault::Drain(node) => cluster.drain(*node),
        // `shape_network` applies the link faults.
        _ => {}
    }
}

/// Restarts a node after a fatal fault, whether or not it has stopped.
async fn restart(cluster: &Cluster, node: NodeId) {
    cluster.crash(node).await;
    cluster.set_failing(node, false);
    cluster.restart(node);
}

async fn heal(cluster: &Cluster, fault: &Fault) {
    match fault {
        Fault::Crash(node) => cluster.restart(*node),
        Fault::Drain(node) => {
            // Leases not yet transferred must expire.
            cluster.crash(*node).await;
            cluster.restart(*node);
        }
        Fault::LoseRegion(nodes) => nodes.iter().for_each(|node| cluster.restart(*node)),
        Fault::CrashAll => cluster.ids().into_iter().for_each(|node| cluster.restart(node)),
        Fault::ClockOffset { node, .. } => cluster.set_clock_error(*node, 0),
        Fault::ClockRate { node, .. } => {
            cluster.time(*node).set_rate_ppm(RATE_TRUE_PPM);
            cluster.set_clock_error(*node, 0);
        }
        Fault::ClockBeyond { node, .. } => {
            cluster.expect_stopped(*node);
            cluster.crash(*node).await;
            cluster.time(*node).set_rate_ppm(RATE_TRUE_PPM);
            cluster.set_clock_error(*node, 0);
            restart(cluster, *node).await;
        }
        Fault::Pause(node) => {
            if let Some((_, scope)) = cluster.node(*node) {
                scope.resume();
            }
        }
        Fault::DiskFull(node) => {
            cluster.disk(*node).set_full(false);
            restart(cluster, *node).await;
        }
        Fault::DiskShort(node) => cluster.disk(*node).set_free(None),
        Fault::DiskRot(node) => {
            cluster.disk(*node).set_rotten(false);
            restart(cluster, *node).await;
        }
        Fault::BadBlock(node) => bad_blocks::reveal(cluster, *node),
        Fault::EngineStall(node) | Fault::DiskStall(node) => {
            cluster.disk(*node).set_stalled(None);
            // The node may or may not have stopped during the fault.
            cluster.end_failed().await;
            cluster.set_failing(*node, false);
            cluster.restart(*node);
        }
        _ => {}
    }
}

impl ActiveFaults {
    fn shape_network(&self, cluster: &Cluster) {
        let mut profile = LinkProfile::LAN;
        for fault in &self.0 {
            match fault {
                Fault::SlowLinks { factor } => {
                    profile.base *= *factor;
                    profile.tail *= *factor;
                }
                Fault::DuplicateAndReorder { duplicate_percent, reorder_percent, loss_percent } => {
                    profile.duplicate = per_mille(*duplicate_percent);
                    profile.reorder = per_mille(*reorder_percent);
                    profile.loss = per_mille(*loss_percent);
                    profile.reorder_delay = Duration::from_millis(80);
                    profile.tail *= 4;
                }
                _ => {}
            }
        }
        cluster.shape_links(profile);
        cluster.network.heal_all();
        let all = cluster.ids();
        let cut: Vec<(NodeId, NodeId)> =
            self.0.iter().flat_map(|fault| fault.cut_links(&all)).collect();
        for (from, to) in cut {
            cluster.network.cut(from, to);
        }
        let is_silent =
            |fault: &&Fault| matches!(fault, Fault::BlackHole(_) | Fault::IsolateRegion(_));
        for fault in self.0.iter().filter(is_silent) {
            for (from, to) in fault.cut_links(&all) {
                cluster.network.black_hole(from, to);
            }
        }
    }
}

fn per_mille(percent: u32) -> u16 {
    u16::try_from(percent.min(100) * 10).expect("at most a thousand")
}
