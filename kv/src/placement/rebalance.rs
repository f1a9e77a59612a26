//! Rebalances replicas from heavily to lightly loaded nodes (D6 of `kv::placement`).
//!
//! Each step moves the first eligible replica off the heaviest node. Few ranges are examined, even
//! among a million, unless most nodes have no possible move.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};

use super::fleet::Fleet;
use super::replicas::{REPLICA_WEIGHT, RangeInputs};
use crate::range::members::ReplicaTarget;

/// The tolerated imbalance is the average weight divided by this.
const SLACK: u64 = 20;

impl Fleet {
    /// Plans up to `most` single-replica moves, given the `average` node weight. Returns case
    /// indexes and their new targets.
    pub(super) fn level(
        &mut self,
        cases: &[RangeInputs<'_>],
        average: u64,
        most: usize,
    ) -> Vec<(usize, Vec<ReplicaTarget>)> {
        let slack = average / SLACK;
        let mut openings = self.openings();
        let has_more = |weight: u64, openings: &[(u64, usize)]| {
            openings.first().is_some_and(|(least, _)| weight > least + slack + REPLICA_WEIGHT)
        };
        let weights = self
            .candidates()
            .iter()
            .enumerate()
            .map(|(at, candidate)| (candidate.weight, Reverse(at)));
        let mut givers: BinaryHeap<_> =
            weights.filter(|(has, _)| has_more(*has, &openings)).collect();
        if most == 0 || givers.is_empty() {
            return Vec::new();
        }
        let mut held = vec![Vec::new(); self.candidates().len()];
        for (number, case) in cases.iter().enumerate().rev() {
            case.candidates.iter().for_each(|candidate| held[*candidate].push(number));
        }
        let (mut moves, mut moved) = (Vec::new(), BTreeSet::new());
        while let Some((_, Reverse(from))) = givers.pop()
            && moves.len() < most
            && has_more(self.candidate(from).weight, &openings)
        {
            // A replica without a target will not find one later in this round: light nodes only
            // gain load.
            let found = std::iter::from_fn(|| held[from].pop()).find_map(|number| {
                let to = self.lighter(&cases[number], from, &openings, slack)?;
                moved.insert(number).then_some((number, to))
            });
            let Some((number, to)) = found else { continue };
            let places = self.exchanged(&cases[number], from, to);
            self.begin(&cases[number], &places);
            moves.push((number, places));
            openings = self.openings();
            givers.push((self.candidate(from).weight, Reverse(from)));
        }
        moves
    }

    /// Returns the lightest worthwhile target for the replica on `from` that keeps the score.
    fn lighter(
        &self,
        case: &RangeInputs<'_>,
        from: usize,
        openings: &[(u64, usize)],
        slack: u64,
    ) -> Option<usize> {
        let below = self.candidate(from).weight.saturating_sub(case.weight + slack);
        let groups = openings.iter().take_while(|(least, _)| *least < below);
        let candidates =
            groups.filter_map(|(_, group)| self.open_seat(case.fit, *group, case.candidates));
        let fits = |to: &usize| {
            self.candidate(*to).weight < below
                && self.keeps_score(case.fit, case.candidates, from, *to)
        };
        let to = candidates.filter(fits).min_by_key(|to| self.candidate(*to).weight)?;
        // An under-replicated range waits for more nodes. Spreading such ranges would only make the
        // data depend on more nodes.
        (case.is_settled() && self.is_whole(case)).then_some(to)
    }

    /// Returns the range's targets after replacing `from` with `to`.
    fn exchanged(&self, case: &RangeInputs<'_>, from: usize, to: usize) -> Vec<ReplicaTarget> {
        let candidates = case
            .candidates
            .iter()
            .map(|candidate| if *candidate == from { to } else { *candidate });
        let candidates: Vec<usize> = candidates.collect();
        // The new replica need not inherit the old one's vote.
        let voting = self.voting(case, &candidates, case.fit.voters);
        let place = |candidate: &usize| ReplicaTarget {
            follows: !voting.contains(candidate),
            ..self.place(case, *candidate)
        };
        let mut places: Vec<ReplicaTarget> = candidates.iter().map(place).collect();
        places.sort_unstable();
        places
    }
}
