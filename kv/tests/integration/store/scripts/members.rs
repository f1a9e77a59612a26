//! Script commands for membership changes.

use std::fmt::Write as _;

use futures::FutureExt;
use kv::ids::{NodeId, RangeId, ReplicaId};
use kv::range::bootstrap::{StoreIdent, join};
use kv::range::command::CommandKind;
use kv::range::descriptor::RangeDescriptor;
use kv::range::members::{NextStep, ReplicaTarget};
use kv::store::StoreHandle;
use kv_sim::disk::SimDisk;
use kv_sim::engine::SimEngine;

use super::{Answer, World};

/// Members as kind, replica and node: `Voter 1@n1`.
fn shown(range: &RangeDescriptor) -> String {
    let member = |member: &kv::range::descriptor::Replica| {
        format!("{:?} {}@{}", member.kind(), member.replica_id, member.node())
    };
    range.replicas.iter().map(member).collect::<Vec<_>>().join(", ")
}

impl World {
    /// Adds an empty node.
    pub(super) fn join(&mut self, id: NodeId) -> Answer<()> {
        let disk = SimDisk::new();
        let engine = SimEngine::open(disk.clone())?;
        join(&engine, &StoreIdent::first(1, id)).now_or_never().expect("no latency")?;
        self.disks.insert(id, disk);
        self.start(id);
        Ok(())
    }

    /// Takes one step towards `places` and describes the result.
    pub(super) fn step(
        &mut self,
        on: NodeId,
        range: RangeId,
        places: &[ReplicaTarget],
    ) -> Answer<String> {
        let state = self.nodes[&on].handle.shared().published(range).ok_or("no such range")?;
        let holder = state.lease.as_ref().map_or(0, |lease| lease.replica_id);
        let verdict = match state.descriptor.towards(places, ReplicaId(holder)) {
            NextStep::Nothing => "they are there\n",
            NextStep::HandOver => "the lease holder has to go\n",
            NextStep::Step(next) => {
                self.propose(on, range, shown(&next), CommandKind::ChangeReplicas(next), None);
                self.settle()?;
                ""
            }
        };
        let lines = std::mem::take(&mut *self.event_log.0.lock().unwrap());
        Ok(lines.into_iter().map(|line| line + "\n").collect::<String>() + verdict)
    }

    /// Checks a node's possibly removed replicas with any reachable leaseholder.
    pub(super) fn ask(&mut self, id: NodeId) -> Answer<()> {
        let removal_checks = self.node_mut(id)?.handle.shared().take_removal_checks();
        for range in removal_checks {
            let reachable = self.reachable.lock().expect("no panic").clone();
            let asks = reachable.contains_key(&id);
            let answer =
                reachable.values().filter(|_| asks).find_map(|node| node.held_range(range));
            let known = self.nodes[&id].handle.shared().published(range);
            let has_first = |held: &RangeDescriptor| {
                known.as_ref().is_some_and(|known| held.contains_key(&known.descriptor.start))
            };
            let others = reachable.values().filter(|_| asks).flat_map(StoreHandle::held_ranges);
            let Some(now) = answer.or_else(|| others.into_iter().find(has_first)) else {
                self.event_log.record_line(format!("{id}: nobody answers about {range}"));
                continue;
            };
            let what = if now.id() == range {
                String::new()
            } else {
                format!(" is {} now, which", now.id())
            };
            self.event_log.record_line(format!("{id}: {range}{what} has {}", shown(&now)));
            self.nodes[&id].handle.learn_members(now);
        }
        self.settle()
    }

    /// The members as each node has applied them.
    pub(super) fn members(&self, range: RangeId) -> Answer<String> {
        let mut out = String::new();
        for (id, node) in &self.nodes {
            let Some(state) = node.handle.shared().published(range) else { continue };
            writeln!(out, "{id}: {}", shown(&state.descriptor))?;
        }
        Ok(out)
    }
}
