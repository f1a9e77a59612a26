//! Lets one node run an operation for several, so that a range does not serve every node of a large
//! cluster.
//!
//! A node sends its input to its delegate ([`crate::tree`]), which holds it until its next round.
//! All callers of a round receive the same output. A caller without an output does not know whether
//! the operation has run, or will. In a small cluster, a node runs rounds for its own callers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;

use super::Reports;
use crate::rounds::Rounds;

/// Runs for the inputs of one round, within a time limit. Returns `None` on failure.
pub type Operation = dyn Fn(Vec<Bytes>) -> BoxFuture<'static, Option<Bytes>> + Send + Sync;

/// A node's own rounds start at multiples of this, so that calls at about the same time share one.
const BEAT: Duration = Duration::from_millis(100);

/// An operation that delegates run in rounds. The node serves as a delegate while this exists.
pub struct SharedCall {
    reports: Reports,
    name: &'static str,
    /// The registered handler refers to it weakly, because it usually owns the registry.
    operation: Arc<Operation>,
    own_rounds: Rounds<Bytes, Bytes>,
}

impl SharedCall {
    /// Registers `operation` under `name`. Its rounds start at least `spacing` apart.
    pub fn new(
        reports: &Reports,
        name: &'static str,
        spacing: Duration,
        operation: Arc<Operation>,
    ) -> Self {
        let env = reports.0.env.clone();
        let weak = Arc::downgrade(&operation);
        let rounds = Rounds::<Bytes, Bytes>::default();
        reports.register(name, move |input| {
            let weak = weak.clone();
            let output = rounds.join(&env, spacing, input, move |inputs| {
                Box::pin(async move {
                    let running = weak.upgrade().map(|operation| operation(inputs))?;
                    running.await
                })
            });
            Box::pin(async move { output.await.ok_or_else(|| format!("{name} failed")) })
        });
        SharedCall { reports: reports.clone(), name, operation, own_rounds: Rounds::default() }
    }

    /// Joins the next round, and waits for at most `timeout`. Returns `None` after a failure.
    pub fn call(&self, input: Bytes, timeout: Duration) -> BoxFuture<'_, Option<Bytes>> {
        Box::pin(async move {
            let env = &self.reports.0.env;
            if let Some(delegate) = self.reports.tree().map(|tree| tree.delegate(env.node_id)) {
                return self.reports.ask(delegate, self.name, input, timeout).await.ok();
            }
            let past_beat = env.clock.monotonic().as_nanos() % BEAT.as_nanos();
            env.clock.sleep(BEAT - Duration::from_nanos(past_beat as u64)).await;
            let operation = self.operation.clone();
            let output =
                self.own_rounds.join(env, Duration::ZERO, input, move |inputs| operation(inputs));
            env.clock.timeout(timeout.saturating_sub(BEAT), output).await.flatten()
        })
    }
}
