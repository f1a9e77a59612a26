//! Which other node asks most for each range here: what `store::follow` goes by.
//!
//! The favourite is found by Boyer and Moore's vote ("MJRTY", 1981): one name and one number a range, whatever asks. The number
//! is what the favourite has more than all other nodes together, so it is never too high.

use std::collections::BTreeMap;

use crate::ids::{NodeId, RangeId};

/// Ranges that are counted. Of more, those that come later wait for the next interval.
const RANGES_MAX: usize = 4_096;

/// Who of the other nodes asks most for the ranges here.
#[derive(Default)]
pub(crate) struct Demand(pub(crate) BTreeMap<RangeId, Favourite>);

/// The node that asks for a range more often than all other nodes but the own one, if there is one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Favourite {
    pub(crate) node: NodeId,
    /// So much more often than they do together, at least.
    pub(crate) lead: u64,
}

impl Demand {
    /// Another node has asked for a range.
    pub(crate) fn note(&mut self, range: RangeId, node: NodeId) {
        if self.0.len() >= RANGES_MAX && !self.0.contains_key(&range) {
            return;
        }
        let favourite = self.0.entry(range).or_insert(Favourite { node, lead: 0 });
        match favourite.node == node {
            true => favourite.lead += 1,
            false if favourite.lead == 0 => *favourite = Favourite { node, lead: 1 },
            false => favourite.lead -= 1,
        }
    }
}
