//! Keeps the defaults of release 0.1.0 in a cluster that upgrades from it.

use std::time::Duration;

use txn::db::{Db, TxnError};
use txn::version::Gate;
use txn::zone_config::{change_setting, load_settings};

use crate::node::Node;

const SETTING: &str = "synchronous_locks";
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Turns `synchronous_locks` on in the background, if the cluster is at the version of 0.1.0 and has
/// not set it. That release replicated every lock, and ignores the setting.
pub(super) fn keep(node: &Node) {
    let version = &node.env().version;
    if !version.is_active(Gate::ClusterSettings)
        || version.is_active(Gate::AsyncLocks)
        || version.check_readable(Gate::AsyncLocks).is_err()
    {
        return;
    }
    let (db, clock) = (node.db().clone(), node.env().clock.clone());
    let store = async move {
        // The cluster may have no quorum yet.
        while turn_on(&db).await.is_err() {
            clock.sleep(RETRY_PAUSE).await;
        }
    };
    node.env().tasks.spawn("earlier-defaults", Box::pin(store));
}

async fn turn_on(db: &Db) -> Result<(), TxnError> {
    load_settings(db).await?;
    if !db.settings().values().contains_key(SETTING) {
        change_setting(db, Some((SETTING.to_owned(), Some("on".to_owned())))).await?;
    }
    Ok(())
}
