//! Script commands for merges.

use bytes::Bytes;
use kv::ids::{NodeId, RangeId};
use kv::range::command::{CommandKind, Freeze, PrepareMerge};
use kv::range::descriptor::RangeDescriptor;
use kv::range::merge::{Frozen, MergeSource};

use super::{Answer, World};

fn shown(range: &RangeDescriptor) -> String {
    let bound = |key: &Bytes| key.escape_ascii().to_string();
    format!("[{}, {}) generation {}", bound(&range.start), bound(&range.end), range.generation)
}

impl World {
    /// Starts or resumes a merge on a node.
    pub(super) fn merge(&mut self, id: NodeId, range: RangeId) -> Answer<()> {
        self.time.pass();
        let handle = self.node_mut(id)?.handle.clone();
        let future = async move {
            match handle.merge(range).await {
                Ok(now) => shown(&now),
                Err(why) => why.to_string(),
            }
        };
        self.busy.push((format!("{id}: {range} merged"), Box::pin(future)));
        self.settle()
    }

    /// Runs one merge step with the first split-off range, so that a script can fail the node
    /// afterwards.
    pub(super) fn merge_step(
        &mut self,
        id: NodeId,
        left: RangeId,
        step: Option<&str>,
    ) -> Answer<()> {
        let (right, step) = (RangeId(100), step.unwrap_or_default());
        let shared = self.node_mut(id)?.handle.shared();
        let state = |range| shared.published(range).ok_or("no such range");
        let (one, other) = (state(left)?, state(right)?);
        match step {
            "prepare" => {
                let sequence = other.lease.as_ref().map_or(0, |lease| lease.sequence);
                let takes = MergeSource { right: (*other.descriptor).clone(), sequence };
                let generation = one.descriptor.generation;
                let kind = CommandKind::PrepareMerge(PrepareMerge { takes, generation });
                self.propose(id, left, step.into(), kind, None);
            }
            "freeze" => {
                let frozen = Frozen { into: left.0, lease_index: other.lease_index };
                let generation = other.descriptor.generation;
                let kind = CommandKind::Freeze(Freeze { frozen, generation });
                self.propose(id, right, step.into(), kind, None);
            }
            other => return Err(format!("no step {other}").into()),
        }
        self.settle()
    }

    /// Syncs engines that have waiters, and returns whether any did. Scripts control snapshot syncs
    /// explicitly, to test the intermediate states.
    pub(super) fn sync_where_due(&mut self) -> Answer<bool> {
        use futures::FutureExt;
        let due = |node: &super::Node| {
            let shared = node.handle.shared();
            let mut is_due = shared.sync_due.notified().now_or_never().is_some();
            shared.unsynced(|left| is_due &= left.staged.is_empty() && left.installed.is_empty());
            is_due
        };
        let ids: Vec<NodeId> =
            self.nodes.iter().filter(|(_, node)| due(node)).map(|(id, _)| *id).collect();
        for id in &ids {
            let node = self.node_mut(*id)?;
            let unsynced = node.handle.shared().take_unsynced();
            kv::engine::Engine::sync(&*node.engine).now_or_never().expect("no latency")?;
            super::notify_synced(&node.handle.shared(), unsynced);
            node.is_woken = true;
        }
        Ok(!ids.is_empty())
    }
}
