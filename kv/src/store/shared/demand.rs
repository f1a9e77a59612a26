//! Finds each range's dominant remote requester, for `store::follow_workload`.
//!
//! The Boyer-Moore majority vote ("MJRTY", 1981) needs only one candidate and one counter per
//! range. The counter estimates the candidate's lead over all other remote nodes combined.

use std::collections::BTreeMap;

use crate::ids::{NodeId, RangeId};

/// Maximum ranges tracked per interval.
const RANGES_MAX: usize = 4_096;

/// The dominant remote requester of each range.
#[derive(Default)]
pub(crate) struct Demand(pub(crate) BTreeMap<RangeId, TopRequester>);

/// The node with a majority of a range's remote requests, if any node has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TopRequester {
    pub(crate) node: NodeId,
    /// Its estimated lead over the other remote nodes combined.
    pub(crate) lead: u64,
}

impl Demand {
    /// Counts a request from another node.
    pub(crate) fn note(&mut self, range: RangeId, node: NodeId) {
        if self.0.len() >= RANGES_MAX && !self.0.contains_key(&range) {
            return;
        }
        let favourite = self.0.entry(range).or_insert(TopRequester { node, lead: 0 });
        match favourite.node == node {
            true => favourite.lead += 1,
            false if favourite.lead == 0 => *favourite = TopRequester { node, lead: 1 },
            false => favourite.lead -= 1,
        }
    }
}
