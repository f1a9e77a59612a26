//! Lets one node run an operation for several, so that a range does not serve every node of a large
//! cluster.
//!
//! A node sends its input to its delegate ([`crate::tree`]), which holds it until its next round.
//! All callers of a round receive the same output. A caller without an output does not know whether
//! the operation has run, or will.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;

use super::Reports;
use crate::rounds::Rounds;

/// Runs for the inputs of one round, within a time limit. Returns `None` on failure.
pub type Operation = dyn Fn(Vec<Bytes>) -> BoxFuture<'static, Option<Bytes>> + Send + Sync;

/// An operation that delegates run in rounds. The node serves as a delegate while this exists.
pub struct SharedCall {
    reports: Reports,
    name: &'static str,
    /// The registered handler refers to it weakly, because it usually owns the registry.
    _operation: Arc<Operation>,
}

impl SharedCall {
    /// Registers `operation` under `name`. Its rounds start at least `spacing` apart.
    pub fn new(
        reports: &Reports,
        name: &'static str,
        spacing: Duration,
        operation: Arc<Operation>,
    ) -> Self {
        let (env, weak) = (reports.0.env.clone(), Arc::downgrade(&operation));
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
        SharedCall { reports: reports.clone(), name, _operation: operation }
    }

    /// Returns whether the cluster is large.
    pub fn has_delegate(&self) -> bool {
        self.reports.tree().is_some()
    }

    /// Joins the delegate's next round, and waits for at most `timeout`. Returns `None` after a
    /// failure, and at once in a small cluster.
    pub fn call(&self, input: Bytes, timeout: Duration) -> BoxFuture<'_, Option<Bytes>> {
        Box::pin(async move {
            let delegate = self.reports.tree()?.delegate(self.reports.0.env.node_id);
            self.reports.ask(delegate, self.name, input, timeout).await.ok()
        })
    }
}
