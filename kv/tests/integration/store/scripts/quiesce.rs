//! Script commands for quiescence.

use std::fmt::Write as _;

use futures::FutureExt;
use kv::ids::RangeId;
use kv::log::RaftLog;
use kv::store::internals::ask;

use super::{Answer, World};

impl World {
    /// Sends due support requests, if the script enables them.
    pub(super) fn ask_for_support(&mut self) {
        for (id, node) in &self.nodes {
            let shared = node.handle.shared();
            let is_due = shared.support_due.notified().now_or_never().is_some();
            if !is_due || !self.has_supports {
                continue;
            }
            let (incarnation, duration) =
                (node.handle.holder.incarnation, self.config.support_duration);
            for question in ask(&node.handle.env, &shared, incarnation, duration) {
                // Requests are delivered on creation unless partitioned. A deaf node drops the
                // response.
                if self.deaf != Some(*id) {
                    let _ = question.now_or_never();
                }
            }
        }
    }

    /// Shows quiescence state, log length and the Raft message count since the last call.
    pub(super) fn rest(&mut self, range: RangeId) -> Answer<String> {
        let mut out = String::new();
        for (id, node) in &self.nodes {
            let Some(rest) = node.core.describe_quiescence(range) else { continue };
            let last = node.log.state(range)?.map_or(0, |state| state.last_index);
            writeln!(out, "{id}: {rest}, log to {last}")?;
        }
        writeln!(out, "{} messages", std::mem::take(&mut self.sent))?;
        Ok(out)
    }
}
