//! Derives a Raft configuration change from the old and new configurations.

use raft::eraftpb::{
    ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState,
};

/// The change that leads from one configuration to the next. `None`: they are the same.
pub(super) fn change(from: &ConfState, to: &ConfState) -> Option<ConfChangeV2> {
    let mut change = ConfChangeV2::default();
    let is_joint = |conf: &ConfState| !conf.voters_outgoing.is_empty();
    if is_joint(from) && !is_joint(to) {
        // In raft-rs, an empty change leaves the joint configuration.
        return Some(change);
    }
    let mut add = |id: u64, change_type| {
        change.changes.push(ConfChangeSingle { node_id: id, change_type, ..Default::default() });
    };
    for id in to.voters.iter().filter(|id| !from.voters.contains(id)) {
        add(*id, ConfChangeType::AddNode);
    }
    for id in to.learners.iter().filter(|id| !from.learners.contains(id)) {
        add(*id, ConfChangeType::AddLearnerNode);
    }
    let stays = |id: &u64| to.voters.contains(id) || to.learners.contains(id);
    for id in from.voters.iter().chain(&from.learners).filter(|id| !stays(id)) {
        match to.learners_next.contains(id) {
            true => add(*id, ConfChangeType::AddLearnerNode),
            false => add(*id, ConfChangeType::RemoveNode),
        }
    }
    if is_joint(to) && !is_joint(from) {
        // Otherwise raft-rs would leave automatically, but only under the same leader.
        change.set_transition(ConfChangeTransition::Explicit);
    }
    (!change.changes.is_empty()).then_some(change)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_is_the_difference_between_configurations() {
        let conf = |voters: &[u64], outgoing: &[u64], learners: &[u64]| ConfState {
            voters: voters.to_vec(),
            voters_outgoing: outgoing.to_vec(),
            learners: learners.to_vec(),
            ..ConfState::default()
        };
        let between = |from: &ConfState, to: &ConfState| {
            let change = change(from, to)?;
            let changes = change.changes.iter().map(|one| (one.node_id, one.change_type));
            Some((changes.collect::<Vec<_>>(), change.transition))
        };
        use ConfChangeTransition::{Auto, Explicit};
        use ConfChangeType::{AddLearnerNode, AddNode, RemoveNode};
        let (old, learns) = (conf(&[1, 2, 3], &[], &[]), conf(&[1, 2, 3], &[], &[4]));
        let joint = conf(&[1, 2, 4], &[1, 2, 3], &[]);
        assert_eq!(between(&old, &old), None);
        assert_eq!(between(&old, &learns), Some((vec![(4, AddLearnerNode)], Auto)));
        assert_eq!(between(&learns, &old), Some((vec![(4, RemoveNode)], Auto)));
        let swap = vec![(4, AddNode), (3, RemoveNode)];
        assert_eq!(between(&learns, &joint), Some((swap, Explicit)));
        assert_eq!(between(&joint, &conf(&[1, 2, 4], &[], &[])), Some((vec![], Auto)));
    }
}
