//! Clients that repeat one operation.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::LocalBoxFuture;
use kv::ids::NodeId;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::activity::spawn_client;
use crate::rng::SeedRng;
use crate::sim::cluster::Cluster;
use crate::sql_client::{AttemptError, Link, SqlClient};

/// After this time, a client tries again, possibly on another node.
const OP_TIMEOUT: Duration = Duration::from_secs(8);
/// A healed cluster must serve an operation within this time.
const RECOVERY: Duration = Duration::from_secs(60);

/// One attempt at an operation, which reports wrong results through its link.
pub(super) type Attempt<'a> = LocalBoxFuture<'a, Result<(), AttemptError>>;
/// An operation on the state `S` that its clients share.
pub(super) type Operation<S> = for<'a> fn(&'a S, &'a mut Link) -> Attempt<'a>;

/// Starts clients that work until `end`.
pub(super) struct Clients {
    pub(super) cluster: Rc<Cluster>,
    pub(super) end: Instant,
}

impl Clients {
    fn client(&self, name: &str, node: NodeId) -> SqlClient {
        let rng = SeedRng::stream(self.cluster.seed, name, node.0);
        SqlClient::new(name.to_owned(), self.cluster.clone(), rng)
    }

    /// Repeats an operation on any of `nodes`, with pauses in milliseconds.
    pub(super) fn repeat<S: 'static>(
        &self,
        name: &str,
        nodes: Vec<NodeId>,
        pause: Range<u64>,
        state: &Rc<S>,
        operation: Operation<S>,
    ) -> JoinHandle<()> {
        let (client, state, end) = (self.client(name, nodes[0]), state.clone(), self.end);
        spawn_client("regions", async move {
            let mut has_failed = false;
            while Instant::now() < end {
                let pause = client.rng.between(pause.start, pause.end);
                sleep(Duration::from_millis(if has_failed { pause.min(500) } else { pause })).await;
                let node = *client.rng.pick(&nodes);
                has_failed = attempt(&client, node, &*state, operation).await.is_err();
            }
        })
    }

    /// Repeats an operation on a healed cluster until it succeeds.
    pub(super) async fn complete<S>(
        &self,
        name: &str,
        node: NodeId,
        state: &S,
        operation: Operation<S>,
    ) -> Result<()> {
        let (client, deadline) = (self.client(name, node), Instant::now() + RECOVERY);
        while let Err(error) = attempt(&client, node, state, operation).await {
            ensure!(Instant::now() < deadline, "{name} fails on the healed {node}: {error:?}");
            sleep(Duration::from_millis(200)).await;
        }
        Ok(())
    }
}

async fn attempt<S>(
    client: &SqlClient,
    node: NodeId,
    state: &S,
    operation: Operation<S>,
) -> Result<(), AttemptError> {
    let work = async {
        let link = client.link(node).await;
        let mut link = link.ok_or_else(|| AttemptError::Fail("no connection".into()))?;
        let result = operation(state, &mut link).await;
        link.leave_block().await;
        client.keep(link);
        result
    };
    let result = timeout(OP_TIMEOUT, Box::pin(work)).await;
    result.unwrap_or_else(|_| Err(AttemptError::Unknown("timeout".into())))
}
