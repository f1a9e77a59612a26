//! The upgrade drill: a rollback, refused finalizations, and faults during a finalization.

use std::time::Duration;

use kv::ids::NodeId;
use kv::range::nodes::MembershipStatus;
use kv::rpc::{MembershipChange, NodeOperation, NodeReport, NodesAnswer, NodesRequest};
use kv::version::{ClusterVersion, StoreVersions, VersionRange};
use node::liveness::{MAX_RETRY, MAX_SILENCE};
use node::node::Node;

use super::fixture::Fixture;
use crate::observer::Path;
use crate::sim::settings::{ALL, NODES, PREVIOUS_BINARY};

const FINALIZE: NodeOperation = NodeOperation::FinalizeUpgrade(());
/// Leaves time for a fault between a store's write and its sync.
const SYNC_DELAY: Duration = Duration::from_millis(300);
/// Attempts at a request that must succeed on a healed cluster.
const ATTEMPTS: usize = 5;

/// What happens while the stores record the new version.
#[derive(Clone, Copy, Debug)]
pub enum Race {
    /// No fault.
    Nothing,
    /// A node with the previous binary joins.
    Join,
    /// A node loses power and returns with the previous binary.
    Rollback,
}

impl Race {
    /// Returns the race that a seed runs.
    pub fn of_seed(seed: u64) -> Race {
        [Race::Nothing, Race::Join, Race::Rollback][(seed % 3) as usize]
    }
}

/// Takes a cluster from the previous version to the newest.
pub async fn run(fixture: &Fixture, race: Race) -> Result<(), String> {
    fixture.cluster.mixes_binaries.set(false);
    // Without placement, nodes do not register themselves.
    for id in ALL {
        let report = NodeReport { node_id: id.0, identity: id.0, ..NodeReport::default() };
        retry(fixture, NodeOperation::Report(report)).await?;
    }
    roll_forward(fixture).await?;
    let victim = *fixture.rng.pick(&ALL);
    check_refusals(fixture, victim).await?;

    fixture.observer.delay_engine_syncs(SYNC_DELAY);
    match race {
        Race::Nothing => {}
        Race::Join => race_with_join(fixture).await?,
        Race::Rollback => {
            finalize_with(fixture, Path::VersionRequired, async |_| {
                roll_back(fixture, victim).await;
            })
            .await;
            roll_forward(fixture).await?;
        }
    }
    finalize_with(fixture, Path::VersionCommitted, async |node| {
        if fixture.rng.percent(50) {
            return fixture.isolate(node);
        }
        for id in ALL {
            fixture.cluster.crash(id).await;
        }
    })
    .await;
    reconnect(fixture).await?;

    finish(fixture).await?;
    match roll_back(fixture, victim).await {
        true => Err(format!("the previous binary starts on {victim} after finalization")),
        false => Ok(()),
    }
}

/// Checks that a node prevents finalization while it is rolled back and while it is down.
async fn check_refusals(fixture: &Fixture, victim: NodeId) -> Result<(), String> {
    let expect_refusal = async |reason: &str| match retry(fixture, FINALIZE).await {
        Err(refusal) if refusal.contains(&format!("{victim} {reason}")) => Ok(()),
        other => Err(format!("finalization does not name {victim}: {other:?}")),
    };
    if !roll_back(fixture, victim).await {
        return Err(format!("{victim} cannot return to the previous binary"));
    }
    reconnect(fixture).await?;
    expect_refusal("supports only").await?;
    fixture.cluster.crash(victim).await;
    expect_refusal("does not answer").await?;
    reconnect(fixture).await?;
    match nodes_where(fixture, |node| node.required != PREVIOUS_BINARY.newest().0).first() {
        Some(id) => Err(format!("a refused finalization changed the store of {id}")),
        None => Ok(()),
    }
}

/// Admits a node that never starts, then decommissions it so that the upgrade can continue.
async fn race_with_join(fixture: &Fixture) -> Result<(), String> {
    let mut joined = None;
    finalize_with(fixture, Path::VersionRequired, async |_| {
        let supported = Some(PREVIOUS_BINARY);
        let report = NodeReport { identity: u64::MAX, supported, ..NodeReport::default() };
        joined = retry(fixture, NodeOperation::Join(report)).await.ok();
    })
    .await;
    // The join is refused if the activation came first.
    let Some(NodesAnswer { joined_as: node_id, .. }) = joined else { return Ok(()) };
    for status in [MembershipStatus::Leaving, MembershipStatus::Removed] {
        let change = MembershipChange { node_id, membership_status: status as i32 };
        retry(fixture, NodeOperation::Stand(change)).await?;
    }
    Ok(())
}

/// Finalizes until every node uses the newest version.
async fn finish(fixture: &Fixture) -> Result<(), String> {
    for _ in 0..ATTEMPTS {
        retry(fixture, FINALIZE).await?;
        if nodes_where(fixture, |node| node.active != ClusterVersion::NEWEST.0).is_empty() {
            return Ok(());
        }
    }
    Err("finalization leaves a node at the previous version".into())
}

/// Attempts a finalization, and runs `fault` on the first node that reaches `step`.
pub async fn finalize_with(fixture: &Fixture, step: Path, fault: impl AsyncFnOnce(NodeId)) {
    let reached = fixture.observer.trap(&[step], &ALL);
    let mut finalization = Box::pin(request(fixture, FINALIZE));
    tokio::select! {
        biased;
        Ok(node) = reached => fault(node).await,
        _ = &mut finalization => return,
    }
    // After a fault, any outcome is acceptable.
    let _ = finalization.await;
}

/// Restarts a node with the previous binary. Returns false if its store refuses that binary.
pub async fn roll_back(fixture: &Fixture, id: NodeId) -> bool {
    fixture.cluster.crash(id).await;
    fixture.cluster.restart_with(id, PREVIOUS_BINARY).is_ok()
}

/// Restarts every node that runs the previous binary.
async fn roll_forward(fixture: &Fixture) -> Result<(), String> {
    for id in nodes_where(fixture, |node| node.supported != VersionRange::BUILD) {
        fixture.cluster.crash(id).await;
    }
    reconnect(fixture).await
}

/// Recovers and waits for the links. A call to a node's previous process can still time out and
/// close its link, and finalization refuses a node that it cannot reach.
async fn reconnect(fixture: &Fixture) -> Result<(), String> {
    fixture.recover().await?;
    tokio::time::sleep(MAX_SILENCE + MAX_RETRY).await;
    Ok(())
}

fn nodes_where(fixture: &Fixture, test: impl Fn(StoreVersions) -> bool) -> Vec<NodeId> {
    let versions = |id| fixture.cluster.node(id).map(|(node, _)| node.store().versions());
    ALL.into_iter().filter(|id| versions(*id).is_some_and(&test)).collect()
}

async fn request(fixture: &Fixture, operation: NodeOperation) -> Result<NodesAnswer, String> {
    let gateway = NODES.into_iter().find(|id| fixture.cluster.is_running(*id));
    let request = NodesRequest { operation: Some(operation), ..NodesRequest::default() };
    let send = |node: Node| async move { node.router().nodes(request).await };
    let answer = fixture.start(gateway.ok_or("no node runs")?, send).await;
    answer.map_err(|_| "the gateway crashed")?.map_err(|error| error.to_string())
}

/// Repeats a failing request, and returns the last result.
async fn retry(fixture: &Fixture, operation: NodeOperation) -> Result<NodesAnswer, String> {
    for _ in 1..ATTEMPTS {
        if let Ok(answer) = request(fixture, operation.clone()).await {
            return Ok(answer);
        }
        fixture.pause(100, 300).await;
    }
    request(fixture, operation).await
}
