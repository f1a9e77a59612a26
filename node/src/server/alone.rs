//! Prepares a node that has never had a peer for its first session.

use std::time::Duration;

use crate::node::Node;

/// Longer than a start without a watermark waits. Sessions report any range that takes longer.
const LEASE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_micros(500);

/// Waits for the node's leases, and ends the claims of its earlier processes. Does nothing on a node
/// of a larger cluster.
pub(crate) async fn prepare(node: &Node) {
    let clock = &node.env().clock;
    let store = node.store();
    let begun = clock.monotonic();
    while clock.alone_since().is_some() && store.failure().is_none() {
        if store.held_ranges().len() == store.descriptors().len() {
            if let Err(error) = sql::catalog::restart::end_earlier_claims(node.db(), clock).await {
                tracing::warn!(%error, "schema changes may wait for the previous process's leases");
            }
            return;
        }
        let waited = clock.monotonic().saturating_sub(begun);
        if waited > LEASE_TIMEOUT {
            return;
        }
        clock.sleep(POLL.max(waited / 16)).await;
    }
}
