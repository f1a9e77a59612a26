//! Gathers the leases of ranges that commit together (LEASES-4 and LEASES-5).
//!
//! A node's *pull* on a group is the number of the group's leases that it holds. The group's
//! gateway pulls more than all of them, because a lease there saves calls. A lease moves towards
//! the strongest pull, so the group's anchor is its gateway, or else the node with most of its
//! leases. A balanced node has no room for another lease, so it usually passes one on.

use std::cmp::Reverse;

use super::{LeaseMoveReason, Round, Transfer};
use crate::ids::RangeId;
use crate::placement::affinity::Group;
use crate::placement::balance::{Goal, Holdings, Share};
use crate::placement::fleet::CandidateIndex;

/// The most transfers that bring one lease to its anchor and make room for it.
const PATH_MAX: usize = 3;
/// Leases of a node that are tried to make room.
const ROOM_TRIES: usize = 12;
/// The most leases and paths that a round examines.
const STEPS_MAX: usize = 20_000;

/// Where a group's leases are, including the transfers planned so far.
#[derive(Default)]
struct Whereabouts {
    holders: Vec<usize>,
    gateway: Option<usize>,
    load: u64,
}

impl Whereabouts {
    fn pull(&self, node: usize) -> i64 {
        let held = self.holders.iter().filter(|holder| **holder == node).count();
        (held + if self.gateway == Some(node) { self.holders.len() } else { 0 }) as i64
    }
}

/// The groups of one round.
pub(super) struct Groups {
    /// Each range's group, sorted by range.
    members: Vec<(RangeId, usize)>,
    all: Vec<Whereabouts>,
}

impl Groups {
    pub(super) fn new(groups: &[Group], by_node: &CandidateIndex) -> Groups {
        let mut members = Vec::new();
        let mut all = Vec::new();
        for group in groups {
            members.extend(group.ranges.iter().map(|range| (*range, all.len())));
            let gateway = group.gateway.and_then(|node| by_node.find(node));
            all.push(Whereabouts { gateway, ..Whereabouts::default() });
        }
        members.sort_unstable();
        Groups { members, all }
    }

    /// Registers a range's lease, and returns its group if it has one.
    pub(super) fn enter(&mut self, range: RangeId, holder: usize, load: u64) -> Option<usize> {
        let at = self.members.binary_search_by_key(&range, |(member, _)| *member).ok()?;
        let group = self.members[at].1;
        self.all[group].holders.push(holder);
        self.all[group].load += load;
        Some(group)
    }

    pub(super) fn load(&self, group: usize) -> u64 {
        self.all[group].load
    }

    /// Records the transfer of one of a group's leases.
    pub(super) fn shift(&mut self, group: usize, from: usize, to: usize) {
        if let Some(holder) = self.all[group].holders.iter_mut().find(|holder| **holder == from) {
            *holder = to;
        }
    }

    /// Returns true if a lease on `node` is at its group's gateway, or with all of a group that has
    /// none.
    pub(super) fn is_anchored(&self, group: Option<usize>, node: usize) -> bool {
        group.is_some_and(|group| match &self.all[group] {
            Whereabouts { gateway: Some(gateway), .. } => *gateway == node,
            Whereabouts { holders, .. } => holders.iter().all(|holder| *holder == node),
        })
    }

    /// Returns true if a lease has no group, or would have to move on from `node` to its gateway.
    fn is_detour(&self, group: Option<usize>, node: usize) -> bool {
        group.is_none_or(|group| self.all[group].gateway.is_some_and(|gateway| gateway != node))
    }
}

/// A path's detours, gain and length. Detours count most, because each starts a cooldown.
type Merit = (Reverse<usize>, i64, Reverse<usize>);

/// The search for the best path of transfers that starts with one lease.
struct Search {
    /// The leases that may move.
    loose: Holdings,
    steps_left: usize,
    best: Vec<Transfer>,
    merit: Option<Merit>,
}

impl Round<'_> {
    /// Plans the transfers that gather groups. `turn` selects the first lease, so that leases
    /// without a solution do not use up the steps of every round.
    pub(super) fn gather(&mut self, turn: u64) {
        let is_loose = |at: &usize| {
            let lease = &self.leases[*at];
            lease.may_move(Goal::Size) && !self.groups.is_anchored(lease.group, lease.holder)
        };
        let is_grouped = |at: &usize| self.leases[*at].group.is_some();
        let mut strays: Vec<usize> =
            (0..self.leases.len()).filter(is_grouped).filter(is_loose).collect();
        if strays.is_empty() {
            return;
        }
        let first = turn.wrapping_mul(0x9e37_79b9) % strays.len() as u64;
        strays.rotate_left(first as usize);
        let loose = (0..self.leases.len()).filter(is_loose).map(|at| (self.leases[at].holder, at));
        let loose = Holdings::new(loose.collect());
        let mut search = Search { loose, steps_left: STEPS_MAX, best: Vec::new(), merit: None };
        for at in strays {
            if self.room() < PATH_MAX.min(self.most).max(1) || search.steps_left == 0 {
                return;
            }
            search.merit = None;
            if self.leases[at].is_free {
                self.extend(&mut Vec::new(), 0, at, &mut search);
            }
            self.give(&std::mem::take(&mut search.best), LeaseMoveReason::Affinity);
        }
    }

    /// Examines each path that continues `path` with the lease at `at`. Every prefix must gain.
    fn extend(&self, path: &mut Vec<Transfer>, gained: i64, at: usize, search: &mut Search) {
        let origin = self.leases[path.first().map_or(at, |first| first.at)].holder;
        for to in self.eligible(&self.leases[at]) {
            let transfer = Transfer { at, to };
            let gain = gained + self.gain(path, transfer);
            if gain <= 0 || search.steps_left == 0 || path.iter().any(|earlier| earlier.to == to) {
                continue;
            }
            search.steps_left -= 1;
            path.push(transfer);
            let is_detour = |it: &&Transfer| self.groups.is_detour(self.leases[it.at].group, it.to);
            let detours = path.iter().filter(is_detour).count();
            let merit = Some((Reverse(detours), gain, Reverse(path.len())));
            if merit > search.merit && self.keeps_balance(path, to == origin) {
                search.merit = merit;
                search.best.clone_from(path);
            }
            if to != origin && path.len() < PATH_MAX.min(self.room()) {
                for next in self.replaceable(transfer, search) {
                    self.extend(path, gain, next, search);
                }
            }
            path.pop();
        }
    }

    /// Returns the leases of the transfer's target that are most like the arriving one.
    fn replaceable(&self, Transfer { at, to }: Transfer, search: &mut Search) -> Vec<usize> {
        let arriving = self.leases[at].share;
        let mut own: Vec<usize> =
            search.loose.of(to).filter(|own| self.leases[*own].is_free).collect();
        search.steps_left = search.steps_left.saturating_sub(own.len() / ROOM_TRIES);
        own.sort_by_key(|own| {
            let Share { load, table } = self.leases[*own].share;
            (table != arriving.table, load.abs_diff(arriving.load))
        });
        own.truncate(ROOM_TRIES);
        own
    }

    /// Returns by how much a transfer after those of `path` increases the pull on its lease.
    fn gain(&self, path: &[Transfer], Transfer { at, to }: Transfer) -> i64 {
        let lease = &self.leases[at];
        let Some(group) = lease.group else { return 0 };
        let pull = |node: usize| {
            let earlier = path.iter().filter(|it| self.leases[it.at].group == lease.group);
            let added = earlier
                .map(|it| i64::from(it.to == node) - i64::from(self.leases[it.at].holder == node));
            self.groups.all[group].pull(node) + added.sum::<i64>()
        };
        // The lease does not pull itself.
        pull(to) - (pull(lease.holder) - 1)
    }

    /// Returns true if the transfers worsen no goal of the balance (LEASES-4).
    fn keeps_balance(&self, path: &[Transfer], is_cycle: bool) -> bool {
        if self.counts.change(&self.shifts(Goal::Size, path)) > 0 {
            return false;
        }
        if !is_cycle {
            return self.tolerates(Goal::Size, path);
        }
        // Two leases never have exactly the same load. Held to the inner band, a node beyond it
        // could exchange none for a slightly heavier one.
        let unloaded = |&Transfer { at, to }: &Transfer| {
            (self.leases[at].holder, to, Share { load: 0, ..self.leases[at].share })
        };
        self.balance.load.stays_clear_of_outer_band(&self.shifts(Goal::Load, path))
            && self.balance.tolerates(Goal::Size, &path.iter().map(unloaded).collect::<Vec<_>>())
    }
}
