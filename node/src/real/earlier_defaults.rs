//! Keeps the defaults of an earlier release in a cluster that upgrades from it.

use std::time::Duration;

use txn::db::{Db, TxnError};
use txn::version::Gate;
use txn::zone_config::{change_setting, load_settings};

use crate::node::Node;

/// A gate, and the setting and value that keep the behaviour from before it. The releases without the
/// gate ignore the setting.
const KEPT: [(Gate, &str, &str); 3] = [
    (Gate::AsyncLocks, "synchronous_locks", "on"),
    (Gate::OneRoundCommits, "sequence.busy_after", "500"),
    (Gate::StatementCalls, "remote_commit", "off"),
];
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Stores the settings of the closed gates in the background, unless the cluster has set them.
pub(super) fn keep(node: &Node) {
    let version = &node.env().version;
    let is_ahead = |gate| !version.is_active(gate) && version.check_readable(gate).is_ok();
    let kept = KEPT.into_iter().filter(|(gate, ..)| is_ahead(*gate));
    let kept: Vec<_> = kept.map(|(_, name, value)| (name.to_owned(), value.to_owned())).collect();
    if !version.is_active(Gate::ClusterSettings) {
        return;
    }
    let (db, clock) = (node.db().clone(), node.env().clock.clone());
    let store = async move {
        for (name, value) in kept {
            // The cluster may have no quorum yet.
            while set_if_unset(&db, &name, &value).await.is_err() {
                clock.sleep(RETRY_PAUSE).await;
            }
        }
    };
    node.env().tasks.spawn("earlier-defaults", Box::pin(store));
}

async fn set_if_unset(db: &Db, name: &str, value: &str) -> Result<(), TxnError> {
    load_settings(db).await?;
    if !db.settings().values().contains_key(name) {
        change_setting(db, Some((name.to_owned(), Some(value.to_owned())))).await?;
    }
    Ok(())
}
