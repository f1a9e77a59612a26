//! Who is to serve which range.
//!
//! Three have a say in where a lease is, and each decides only what those before it leave open:
//!
//! 1. The *rule* of the range (`Terms::lease_preferences`). Of its replicas only those that meet the first preference that any
//!    meets are in question. Planned here; who gives a lease away for another reason heeds it too.
//! 2. The *gateway* that asks. A range that is asked for by one node for the most part has its lease there after four seconds
//!    (`store::follow`), and nobody takes it away from there for balance: *at home* is a range of whose requests more than half
//!    come from its holder's own clients.
//! 3. The *balance*: what is left, and that is ranges that many ask for and ranges that nobody asks for, goes from nodes that serve
//!    much to nodes that serve little. Planned here.
//!
//! - L1. Of two nodes one gets a lease from the other only if it serves less afterwards than that one did, by a fifth of the average
//!   and more: so nothing comes back, and a small cluster is left alone. Ranges that are asked for something count by that, the
//!   others by their number: a lease that nobody needs relieves nobody of his work.
//! - L2. A range that was moved rests for a while (`service::placement`): what it is asked for has to be seen anew.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::fleet::SeatNumbers;
use super::{Host, RangeView};
use crate::ids::{NodeId, RangeId};
use crate::range::descriptor::Replica;

/// With fewer requests a second a range is idle.
const BUSY: u64 = 10;
/// A node may have this part of the average more than another before anything moves for it,
const SLACK: u64 = 5;
/// and so many requests a second, or idle ranges.
const SLACK_MIN: [u64; 2] = [500, 50];

/// Why a lease moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseWhy {
    /// The range's rule prefers another place.
    Preferred,
    /// Another node serves less.
    Levels,
}

/// A lease that is to be another's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseMove {
    /// The range.
    pub range: RangeId,
    /// Who is to serve it.
    pub to: NodeId,
    /// Why.
    pub why: LeaseWhy,
}

/// A range whose holder is known, and who else could be it.
struct Held<'r> {
    view: RangeView<'r>,
    holder: usize,
    /// By what it counts: its requests, or its number.
    by: usize,
    weight: u64,
}

/// What nodes serve, with all that is planned.
struct Serving<'h> {
    hosts: &'h [Host],
    by_node: SeatNumbers,
    /// Requests a second, and idle ranges.
    loads: Vec<[u64; 2]>,
    /// How much more of either a node may have than another.
    slack: [u64; 2],
}

/// The leases that are to move next, of ranges that are not `resting`; `most` of them at most.
pub fn plan_leases<'r>(
    hosts: &[Host],
    ranges: impl Iterator<Item = RangeView<'r>>,
    resting: &BTreeSet<RangeId>,
    most: usize,
) -> Vec<LeaseMove> {
    let by_node = SeatNumbers::of(hosts);
    let mut serving = Serving { hosts, by_node, loads: vec![[0; 2]; hosts.len()], slack: [0; 2] };
    let held: Vec<Held<'r>> = ranges.filter_map(|view| serving.count(view)).collect();
    serving.settle();
    let mut moves = Vec::new();
    let free = || held.iter().filter(|held| !resting.contains(&held.view.range.id()));
    for held in free() {
        if moves.len() == most {
            return moves;
        }
        if let Some(to) = serving.preferred(held) {
            moves.push(serving.give(held, to, LeaseWhy::Preferred));
        }
    }
    let moved: BTreeSet<RangeId> = moves.iter().map(|lease| lease.range).collect();
    let gain = |(at, held): (usize, &Held<'r>)| {
        if held.is_at_home() || moved.contains(&held.view.range.id()) {
            return None;
        }
        let (gain, _) = serving.lighter(held)?;
        Some((held.by, Reverse(gain), Reverse(held.weight), at))
    };
    let mut gains: Vec<_> = free().enumerate().filter_map(gain).collect();
    gains.sort_unstable();
    let free: Vec<&Held<'r>> = free().collect();
    for (.., at) in gains {
        if moves.len() == most {
            break;
        }
        if let Some((_, to)) = serving.lighter(free[at]) {
            moves.push(serving.give(free[at], to, LeaseWhy::Levels));
        }
    }
    moves
}

impl Held<'_> {
    /// Its holder's own clients ask for it more than all others do.
    fn is_at_home(&self) -> bool {
        let figures = &self.view.figures;
        figures.foreign * 2 < figures.requests
    }
}

impl Serving<'_> {
    /// Counts a range for its holder, if that is known and could give the lease away.
    fn count<'r>(&mut self, view: RangeView<'r>) -> Option<Held<'r>> {
        let holder = self.by_node.find(view.figures.holder?)?;
        let (by, weight) = match view.figures.requests {
            0..BUSY => (1, 1),
            requests => (0, requests),
        };
        self.loads[holder][by] += weight;
        let is_member = |member: &Replica| member.node() == self.hosts[holder].node;
        (view.range.replicas.len() > 1 && view.range.replicas.iter().any(is_member))
            .then_some(Held { view, holder, by, weight })
    }

    /// To be called when all ranges were counted.
    fn settle(&mut self) {
        let able = || self.hosts.iter().zip(&self.loads).filter(|(host, _)| host.serves());
        let count = able().count().max(1) as u64;
        let slack = |by: usize| {
            let all: u64 = able().map(|(_, load)| load[by]).sum();
            (all / count / SLACK).max(SLACK_MIN[by])
        };
        self.slack = [slack(0), slack(1)];
    }

    /// The others that could serve a range.
    fn others(&self, held: &Held<'_>) -> impl Iterator<Item = usize> {
        let voters = held.view.range.voters();
        let seats = voters.filter_map(|member| self.by_node.find(member.node()));
        seats.filter(move |seat| *seat != held.holder && self.hosts[*seat].serves())
    }

    /// Who is to have the lease by the range's rule, if its holder is not.
    fn preferred(&self, held: &Held<'_>) -> Option<usize> {
        if held.view.terms.lease_preferences.is_empty() {
            return None;
        }
        let rank = |seat: usize| held.view.terms.rank(&self.hosts[seat].locality);
        let best = self.others(held).min_by_key(|seat| (rank(*seat), self.loads[*seat], *seat))?;
        (rank(best) < rank(held.holder)).then_some(best)
    }

    /// Who serves so much less than the holder that it had better have the lease, and by how much. By L1.
    fn lighter(&self, held: &Held<'_>) -> Option<(u64, usize)> {
        let rank = |seat: usize| held.view.terms.rank(&self.hosts[seat].locality);
        let load = |seat: usize| self.loads[seat][held.by];
        let alike = self.others(held).filter(|seat| rank(*seat) <= rank(held.holder));
        let lightest = alike.min_by_key(|seat| (load(*seat), *seat))?;
        let gain = load(held.holder).saturating_sub(load(lightest));
        (gain > held.weight + self.slack[held.by]).then_some((gain, lightest))
    }

    fn give(&mut self, held: &Held<'_>, to: usize, why: LeaseWhy) -> LeaseMove {
        self.loads[held.holder][held.by] -= held.weight;
        self.loads[to][held.by] += held.weight;
        LeaseMove { range: held.view.range.id(), to: self.hosts[to].node, why }
    }
}
