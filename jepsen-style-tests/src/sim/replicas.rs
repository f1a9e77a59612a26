//! All replicas of a range hold the same bytes at the same applied index.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kv::engine::{Engine, EngineSnapshot};
use kv::ids::RangeId;
use kv::keys::{self, Space};
use kv::range::size::{Size, SizeScan};
use kv::range::state::RangeState;

use crate::sim::cluster::Cluster;
use crate::sim::settings::NODES;

/// Progress of the replica consistency check.
#[derive(Default)]
pub(super) struct ReplicaCheck {
    compared: BTreeMap<RangeId, bool>,
}

impl ReplicaCheck {
    /// Compares unchecked ranges whose replicas are at the same index, and returns the differences.
    /// Ranges that never converge appear in [`ReplicaCheck::missing`].
    pub(super) fn compare(&mut self, cluster: &Cluster) -> Vec<String> {
        let mut found = Vec::new();
        let nodes = if cluster.has_regions() { cluster.ids() } else { NODES.to_vec() };
        let replicas: Vec<_> = nodes
            .into_iter()
            .filter_map(|node| {
                let snapshot = cluster.engine(node)?.snapshot();
                Some((node, machines(&*snapshot), snapshot))
            })
            .collect();
        // A merged range is checked as part of the range that absorbed it.
        self.compared
            .retain(|range, _| replicas.iter().any(|(_, here, _)| here.contains_key(range)));
        let all = replicas.iter().flat_map(|(node, ranges, snapshot)| {
            ranges.iter().map(move |(range, machine)| (node, snapshot, range, machine))
        });
        for (first, snapshot, range, machine) in all {
            let done = self.compared.entry(*range).or_insert(false);
            let index = machine.applied.index;
            let members: Vec<_> = match cluster.has_regions() {
                true => machine.descriptor.replicas.iter().map(|member| member.node()).collect(),
                false => NODES.to_vec(),
            };
            let rest: Vec<_> = replicas
                .iter()
                .filter(|(node, ..)| node != first && members.contains(node))
                .collect();
            let at_one_index = rest.len() + 1 == members.len()
                && rest.iter().all(|(_, other, _)| {
                    other.get(range).is_some_and(|other| other.applied.index == index)
                });
            if *done || !at_one_index {
                continue;
            }
            *done = true;
            // Read the contents only now, as that is too costly for every poll.
            let expected = contents(&**snapshot, machine);
            let (known, size) = (machine.applied.size, size(snapshot.clone(), machine));
            if machine.applied.is_counted && known != size {
                found.push(format!("{range} has {size:?} at {index}, but records {known:?}"));
            }
            for (node, others, snapshot) in rest {
                if contents(&**snapshot, &others[range]) != expected {
                    found.push(format!(
                        "{range} differs between {first} and {node} at index {index}"
                    ));
                }
            }
        }
        found
    }

    /// Ranges that have not been compared.
    pub(super) fn missing(&self) -> Vec<RangeId> {
        self.compared.iter().filter(|(_, done)| !**done).map(|(range, _)| *range).collect()
    }
}

fn machines(snapshot: &dyn EngineSnapshot) -> BTreeMap<RangeId, RangeState> {
    let machines = RangeState::load_all(snapshot).expect("a running node's engine is readable");
    machines.into_iter().map(|machine| (machine.descriptor.id(), machine)).collect()
}

/// Measures the size of a range's versions.
fn size(snapshot: Arc<dyn EngineSnapshot>, machine: &RangeState) -> Size {
    let mut measure = SizeScan::new(snapshot, &machine.descriptor, u64::MAX);
    while measure.slice(usize::MAX).expect("a running node's engine is readable") {}
    measure.size()
}

/// Everything that a replica holds.
fn contents(snapshot: &dyn EngineSnapshot, machine: &RangeState) -> Vec<(Bytes, Bytes)> {
    let (start, end) = (&machine.descriptor.start, &machine.descriptor.end);
    let mut spans = vec![keys::range_id_span(machine.descriptor.id())];
    spans.extend(Space::KEYED.map(|space| keys::engine_span(space, start, end)));
    spans
        .into_iter()
        .flat_map(|span| snapshot.scan(span))
        .collect::<Result<Vec<_>, _>>()
        .expect("a running node's engine is readable")
}
