//! Script commands for closed timestamps and follower reads.

use std::fmt::Write as _;

use futures::FutureExt;
use kv::api::Ranges;
use kv::clock::Timestamp;
use kv::ids::{NodeId, RangeId};
use kv::keys::Space;
use kv::range::command::CommandKind;
use kv::rpc::RangeErrorReason;

use super::{Answer, BEGIN_MS, World};

impl World {
    pub(super) fn send_closed_timestamps(&mut self) {
        for node in self.nodes.values_mut() {
            let (env, shared) = (node.handle.env.clone(), node.handle.shared());
            node.sender.round(&env, &shared).now_or_never().expect("all answer at once");
        }
    }

    pub(super) fn closed(&self, range: RangeId) -> Answer<String> {
        let mut out = String::new();
        for (id, node) in &self.nodes {
            let Some(state) = node.applier.states.get(&range) else { continue };
            let closed = Timestamp::from_raw(state.applied.closed_ts).wall_ms();
            writeln!(out, "{id}: {}", closed.saturating_sub(BEGIN_MS))?;
        }
        Ok(out)
    }

    pub(super) fn gc_threshold(&mut self, at: NodeId, range: RangeId, ms: u64) -> Answer<()> {
        let gc_threshold = Timestamp::from_wall_ms(BEGIN_MS + ms).raw();
        self.propose(at, range, "floor".into(), CommandKind::SetGcThreshold(gc_threshold), None);
        self.settle()
    }

    pub(super) fn past(&self, range: RangeId, ms: u64) -> Answer<String> {
        let at = Timestamp::from_wall_ms(BEGIN_MS + ms);
        let mut out = String::new();
        for (id, node) in &self.nodes {
            let Some(state) = node.handle.shared().published(range) else { continue };
            let (start, end) = (&state.descriptor.start[..], &state.descriptor.end[..]);
            let shown = match node.handle.look_back(range, (start, end), at) {
                Ok(Some(view)) => {
                    let entries = view.scan(Space::Data, start, end);
                    let keys = entries.map(|entry| entry.map(|(key, ..)| key));
                    let keys = keys.collect::<Result<Vec<_>, _>>()?;
                    let keys = keys.iter().map(|key| key.escape_ascii().to_string());
                    format!("[{}]", keys.collect::<Vec<_>>().join(" "))
                }
                Ok(None) => "does not know".into(),
                Err(refusal) if refusal.reason() == RangeErrorReason::BelowFloor => {
                    "no longer kept".into()
                }
                Err(refusal) => refusal.message,
            };
            writeln!(out, "{id}: {shown}")?;
        }
        Ok(out)
    }
}
