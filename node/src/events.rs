//! Records node starts and changes of the node registry in the event log.

use std::sync::Arc;

use kv::env::Env;
use kv::range::bootstrap::META_RANGE;
use kv::range::nodes::{DiskStatus, MembershipStatus, NodeDescriptor};
use kv::store::StoreHandle;
use sql::events::EventLog;

/// Records this node's start, and follows the registry for the node's lifetime.
pub(crate) fn start(env: &Env, store: StoreHandle, log: Arc<EventLog>) {
    log.start_storing();
    log.record("node_started", "", &format!("{} started", env.node_id));
    let mut known = store.nodes();
    let own = env.node_id;
    let follow = async move {
        loop {
            let nodes = store.nodes_after(known.revision()).await;
            // Every node sees a change. The one that has made it records it.
            if store.leader_of(META_RANGE) == Some(own) {
                for node in nodes.since(known.revision()) {
                    for (kind, what) in changes(known.get(node.id()), node) {
                        log.record_for(node.node_id, kind, "", &format!("{} {what}", node.id()));
                    }
                }
                if known.revision() > 0 && nodes.version() > known.version() {
                    let message = format!("cluster version {} is active", nodes.version());
                    log.record("upgrade", "", &message);
                }
            }
            known = nodes;
        }
    };
    env.tasks.spawn("node events", Box::pin(follow));
}

/// Returns the kind and description of each difference between two entries.
fn changes(
    old: Option<&NodeDescriptor>,
    new: &NodeDescriptor,
) -> Vec<(&'static str, &'static str)> {
    let Some(old) = old else { return vec![("node_joined", "joined the cluster")] };
    let facts = |node: &NodeDescriptor| {
        [
            match node.silent_since_ms {
                0 => ("node_up", "responds again"),
                _ => ("node_down", "does not respond"),
            },
            match node.membership_status() {
                MembershipStatus::Member => ("node_recommissioned", "stays in the cluster"),
                MembershipStatus::Leaving => ("node_leaving", "is being decommissioned"),
                MembershipStatus::Removed => ("node_removed", "was removed from the cluster"),
            },
            match node.room() {
                DiskStatus::Enough => ("disk_ok", "has enough disk space again"),
                DiskStatus::Short | DiskStatus::Out => ("disk_full", "has a nearly full disk"),
            },
            match node.is_slow {
                false => ("node_fast", "is no longer slow"),
                true => ("node_slow", "is much slower than the others"),
            },
        ]
    };
    facts(new).into_iter().filter(|fact| !facts(old).contains(fact)).collect()
}
