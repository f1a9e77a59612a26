//! Lets one node poll a value for several, so that the range which stores it does not serve every
//! node of a large cluster.
//!
//! A node asks its delegate ([`crate::tree`]), which holds the request until its next read. A change
//! therefore arrives as soon as with a poll of the node's own. The answer is only a hint: a node
//! that sees a change or a failure reads the value itself.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;

use super::Reports;
use crate::range::bootstrap::META_RANGE;
use crate::rounds::Rounds;

type Read = dyn Fn() -> BoxFuture<'static, Option<Bytes>> + Send + Sync;

/// Paces a loop that polls one value. The node serves as a delegate while this exists.
pub struct SharedPoll {
    reports: Reports,
    name: &'static str,
    period: Duration,
    /// The registered handler refers to it weakly, because it usually owns the registry.
    _read: Arc<Read>,
}

impl SharedPoll {
    /// Registers `read` under `name`. It returns the value or a digest of it, or `None` on failure.
    pub fn new(
        reports: &Reports,
        name: &'static str,
        period: Duration,
        read: impl Fn() -> BoxFuture<'static, Option<Bytes>> + Send + Sync + 'static,
    ) -> Self {
        SharedPoll::register(reports, name, period, Arc::new(read))
    }

    fn register(reports: &Reports, name: &'static str, period: Duration, read: Arc<Read>) -> Self {
        let env = reports.0.env.clone();
        let weak = Arc::downgrade(&read);
        let rounds = Rounds::<(), Bytes>::default();
        reports.register(name, move |_| {
            let clock = env.clock.clone();
            let weak = weak.clone();
            let value = rounds.join(&env, period, (), move |_| {
                Box::pin(async move {
                    let reading = weak.upgrade().map(|read| read())?;
                    clock.timeout(period, reading).await.flatten()
                })
            });
            Box::pin(async move { value.await.ok_or_else(|| format!("cannot read {name}")) })
        });
        SharedPoll { reports: reports.clone(), name, period, _read: read }
    }

    /// Returns when the caller should read the value again, because it may differ from `seen`. In
    /// a small cluster, that is after every period.
    pub fn changed_from<'a>(&'a self, seen: &'a [u8]) -> BoxFuture<'a, ()> {
        Box::pin(self.wait(seen))
    }

    async fn wait(&self, seen: &[u8]) {
        let env = &self.reports.0.env;
        let period = self.period;
        loop {
            // The meta range's replicas must learn of new zone configurations in time even if a
            // delegate fails (HORIZON-3). They are few.
            let store = self.reports.0.store.get();
            let has_meta = store.is_some_and(|store| store.published(META_RANGE).is_some());
            let Some(tree) = self.reports.tree().filter(|_| !has_meta) else {
                return env.clock.pace(period).await;
            };
            let delegate = tree.delegate(env.node_id);
            let end = env.clock.monotonic() + period;
            env.clock.sleep(period / 2).await;
            match self.reports.ask(delegate, self.name, Bytes::new(), period * 3 / 2).await {
                Ok(value) if *value == *seen => {}
                Ok(_) => return,
                Err(_) => return env.clock.sleep(end.saturating_sub(env.clock.monotonic())).await,
            }
        }
    }
}
