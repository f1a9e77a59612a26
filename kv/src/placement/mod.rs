//! Where replicas are to live, and who serves: a function of what is known, to moves. It moves nothing itself, and remembers nothing.
//!
//! ```text
//!  nodes ─┐
//!  ranges ┼─▶ plan ─▶ moves: "r7 is to be on n1, n2 and n4", a few at a time ─▶ `range::members`, step by step
//!  moving ┤
//!  rules ─┴─▶ plan_leases ─▶ "n4 is to serve r7"
//! ```
//!
//! - D1. A range has the number of replicas that is asked for, or the greatest odd one for which there are nodes: a second voter
//!   of two makes a range that stands still when either is gone. It never has fewer than before because nodes are missing.
//! - D2. What is on nodes that leave, or have been silent for long, goes elsewhere, as soon as there is an elsewhere.
//! - D3. No move takes a majority of voters that are heard from a range, neither when it is done nor on the way. A range that has
//!   none is left alone: whoever is missing may have what was acknowledged.
//! - D4. A range makes one move at a time. How many move at once is bounded, and so is what one node takes.
//! - D5. What was begun is finished rather than begun anew: a move goes on for as long as [`is_possible`], and in a new plan a
//!   replica that learns already is preferred to one that does not.
//! - D6. Nodes have about as much each, in bytes and in number of replicas, and a move that only serves this is worth its bytes: what
//!   a node that comes takes is its share, and nothing moves between the others.
//! - D7. A replica is where the range's rule allows it, and nowhere else ([`rules`]). What is demanded of some of its replicas comes
//!   before everything that follows.
//! - D8. A range's replicas are at as many places as there are, tier by tier from the widest on ([`locality`]): three of them in three
//!   regions rather than in two, and in one region in three zones. Nobody is drowned for that: who has three times the average
//!   takes nothing that another could take.
//! - D9. Of a range's replicas so many vote as its rule says, and the others follow ([`rules::Terms::votes`]). Who votes is at as many places as
//!   there are, too; and a range has all of its voters before it has one that follows.
//!
//! A round looks at each range once, and at each place for those that are to move: what it costs grows with the cluster, and not with
//! its square. Which of several nodes takes a replica is decided in one place, `Fleet::taker`. Who serves what: [`leases`].
//!
//! Not done: shares by the size of disks (one that is nearly full just takes no more), and more than one store of a node.

mod fleet;
pub mod leases;
mod level;
pub mod locality;
mod replicas;
pub mod rules;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use fleet::{Fit, Fleet};
pub use leases::{LeaseMove, LeaseWhy, plan_leases};
pub use locality::Locality;
use replicas::{Case, has_voted};
pub use rules::{Constraint, Demand, Demands, Rule, SpanRules, Terms};

use crate::ids::{NodeId, RangeId};
use crate::range::descriptor::RangeDescriptor;
use crate::range::members::Place;
use crate::range::nodes::{NodeDescriptor, Nodes, Room, Standing};

/// Of so many nodes one may take a replica at a time, however many moves are allowed in a small cluster.
const MOVERS: usize = 4;
/// Of so many leases one may move in a round: what was split off on one node is spread within two minutes,
const LEASES_PART: usize = 100;
/// unless that is more than so many for each replica that may move.
const LEASES_FOR_A_MOVE: usize = 16;

/// What is asked of placement. To be the same on all nodes, or it changes with the meta range's lease.
#[derive(Clone, Debug)]
pub struct Policy {
    /// Replicas of a range for which no rule says another number; an odd one.
    pub replicas: usize,
    /// Who has been silent for so long is not waited for any more.
    pub dead_after: Duration,
    /// Ranges that move at the same time, or a quarter of the nodes if that is more. Zero: none ever does.
    pub moves_max: usize,
}

impl Default for Policy {
    fn default() -> Self {
        Policy { replicas: 3, dead_after: Duration::from_secs(300), moves_max: 8 }
    }
}

impl Policy {
    /// Ranges that move at the same time among so many nodes.
    pub fn moves_among(&self, nodes: usize) -> usize {
        if self.moves_max == 0 { 0 } else { self.moves_max.max(nodes / MOVERS) }
    }

    /// Leases that move in one round among so many nodes and ranges. That costs an entry in a log, and no copy.
    pub fn lease_moves_among(&self, nodes: usize, ranges: usize) -> usize {
        let moves = self.moves_among(nodes);
        (ranges / LEASES_PART).clamp(moves, moves * LEASES_FOR_A_MOVE)
    }
}

/// A node, as far as placement cares.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Host {
    /// The node.
    pub node: NodeId,
    /// It is heard.
    pub is_up: bool,
    /// It keeps what it has. By D2.
    pub stays: bool,
    /// It gives its leases away.
    pub is_draining: bool,
    /// Its disk takes more.
    pub has_room: bool,
    /// Where it is.
    pub locality: Locality,
}

impl Host {
    /// It may have leases.
    fn serves(&self) -> bool {
        self.is_up && self.stays && !self.is_draining
    }
}

/// What placement makes of the nodes that are written down, of which `heard` were heard just now.
pub fn hosts(
    nodes: &Nodes,
    heard: &BTreeSet<NodeId>,
    draining: &BTreeSet<NodeId>,
    now_ms: u64,
    policy: &Policy,
) -> Vec<Host> {
    let host = |node: &NodeDescriptor| {
        let silence = node.silence(now_ms);
        let is_up = heard.contains(&node.id()) && node.standing() != Standing::Removed;
        let is_dead = !is_up && silence.is_some_and(|silence| silence >= policy.dead_after);
        Host {
            node: node.id(),
            is_up,
            stays: node.standing() == Standing::Member && !is_dead,
            is_draining: draining.contains(&node.id()),
            has_room: node.room() == Room::Enough,
            locality: Locality::known(&node.locality),
        }
    };
    nodes.iter().map(host).collect()
}

/// What its lease holder has said of a range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// Who that is. None: nobody has said anything.
    pub holder: Option<NodeId>,
    /// Bytes of versions.
    pub bytes: u64,
    /// Requests a second.
    pub requests: u64,
    /// Of these, those that other nodes ask.
    pub foreign: u64,
}

/// A range, as far as placement cares.
#[derive(Clone, Copy, Debug)]
pub struct RangeView<'r> {
    /// What the directory has of it.
    pub range: &'r RangeDescriptor,
    /// What is asked of it.
    pub terms: &'r Arc<Terms>,
    /// What is known of it.
    pub figures: Figures,
}

/// Why a range moves: what is more urgent is less.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Why {
    /// A replica is on a node that is dead.
    Lost,
    /// Somebody began to move it, and is gone.
    Unfinished,
    /// A replica is on a node that leaves.
    Leaving,
    /// There are nodes for more replicas.
    Grows,
    /// A replica is where the range's rule does not want it, or lacks where it does.
    Misplaced,
    /// It has more replicas than it is to have.
    Shrinks,
    /// There is a place that has none of its replicas.
    Spreads,
    /// Another node has less.
    Levels,
}

/// A range that is to move.
#[derive(Clone, Debug, PartialEq)]
pub struct Move {
    /// The range.
    pub range: RangeId,
    /// Where its replicas are to be.
    pub places: Vec<Place>,
    /// Why.
    pub why: Why,
}

/// What is to move next, beside what is `moving` already: those ranges, and where they go.
pub fn plan<'r>(
    hosts: &[Host],
    ranges: impl Iterator<Item = RangeView<'r>>,
    moving: &BTreeMap<RangeId, Vec<Place>>,
    policy: &Policy,
) -> Vec<Move> {
    let mut fleet = Fleet::new(hosts);
    let mut resting = Vec::with_capacity(ranges.size_hint().0);
    // The seats of all of them, one range after the other; and their terms, which mostly are those of the range before.
    let mut seats = Vec::with_capacity(resting.capacity() * policy.replicas);
    let mut terms: Vec<&Arc<Terms>> = Vec::new();
    for view in ranges {
        let weight = replicas::weight(&view);
        if let Some(places) = moving.get(&view.range.id()) {
            fleet.count_move(view.range, weight, places);
            continue;
        }
        let first = seats.len();
        seats.extend(view.range.replicas.iter().filter_map(|member| fleet.find(member.node())));
        seats[first..].iter().for_each(|seat| fleet.add(*seat, weight, false));
        if seats.len() - first < view.range.replicas.len() {
            seats.truncate(first);
        }
        if terms.last() != Some(&view.terms) {
            terms.push(view.terms);
        }
        resting.push((view.range, terms.len() - 1, weight, first..seats.len()));
    }
    let average = fleet.settle();
    let fits: Vec<Fit> = terms.iter().map(|terms| fleet.fit(terms)).collect();
    let cases = resting.into_iter().map(|(range, terms, weight, own)| Case {
        range,
        fit: &fits[terms],
        weight,
        seats: &seats[own],
    });
    let cases: Vec<Case<'_>> = cases.collect();
    let mut needs: Vec<(Why, usize)> = cases
        .iter()
        .enumerate()
        .filter_map(|(number, case)| Some((fleet.need(case)?, number)))
        .collect();
    needs.sort_unstable();
    let room = policy.moves_among(hosts.len()).saturating_sub(moving.len());
    let mut moves = Vec::new();
    for (why, number) in needs {
        if moves.len() == room {
            break;
        }
        let case = &cases[number];
        if let Some(places) = fleet.places(case, why) {
            fleet.begin(case, &places);
            moves.push(Move { range: case.range.id(), places, why });
        }
    }
    if moves.is_empty() {
        let levels = fleet.level(&cases, average, room);
        moves.extend(levels.into_iter().map(|(number, places)| Move {
            range: cases[number].range.id(),
            places,
            why: Why::Levels,
        }));
    }
    moves
}

/// True iff a move of a range to these places can still come to its end: their nodes are heard and stay, and who is to get a
/// replica has room for it.
pub fn is_possible(hosts: &[Host], range: &RangeDescriptor, places: &[Place]) -> bool {
    places.iter().all(|place| {
        let node = NodeId(place.node_id);
        let has_data = || range.replicas.iter().any(|own| own.node() == node && has_voted(own));
        let host = hosts.iter().find(|host| host.node == node);
        host.is_some_and(|host| host.is_up && host.stays && (host.has_room || has_data()))
    })
}

#[cfg(test)]
mod tests;
