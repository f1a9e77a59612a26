//! Store liveness state. See `store::store_liveness` for the rules.

use std::collections::{BTreeMap, BTreeSet};

use crate::clock::Timestamp;
use crate::ids::NodeId;
use crate::range::descriptor::RangeDescriptor;
use crate::store::shared::Shared;

/// A support epoch, which changes after each interruption, and its expiration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Promise {
    /// The epoch, or zero for no support.
    pub(crate) number: u64,
    pub(crate) until: Timestamp,
}

/// Support that this node has withdrawn from another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WithdrawnSupport {
    pub(crate) node: NodeId,
    pub(crate) promise: Promise,
}

#[derive(Clone, Copy, Default)]
struct GivenSupport {
    /// Incarnation of the supported node.
    incarnation: u64,
    promise: Promise,
}

/// Support given to and received from other nodes.
#[derive(Default)]
pub(crate) struct StoreLiveness {
    /// The nodes that have replicas of ranges here.
    neighbours: BTreeSet<NodeId>,
    given: BTreeMap<NodeId, GivenSupport>,
    had: ReceivedSupport,
    /// Withdrawals not yet reported to the core.
    ended: Vec<WithdrawnSupport>,
    /// No support extends beyond it (CLOCK-BOUND-1). Set when the store starts.
    limit: Option<Timestamp>,
}

impl StoreLiveness {
    pub(crate) fn set_limit(&mut self, limit: Timestamp) {
        self.limit = Some(limit);
    }

    /// Clamps `until` to this store's support limit.
    pub(crate) fn limited(&self, until: Timestamp) -> Timestamp {
        self.limit.map_or(until, |limit| until.min(limit))
    }

    /// Sets the nodes that share ranges with this store.
    pub(crate) fn set_neighbours(&mut self, neighbours: BTreeSet<NodeId>) {
        self.had.0.retain(|node, _| neighbours.contains(node));
        self.neighbours = neighbours;
    }

    /// Returns the nodes to ask for support.
    pub(crate) fn neighbours(&self) -> &BTreeSet<NodeId> {
        &self.neighbours
    }

    /// Supports a node's incarnation until `until`. Uses the non-zero `number` if a new epoch
    /// starts.
    pub(crate) fn give(
        &mut self,
        node: NodeId,
        incarnation: u64,
        until: Timestamp,
        (now, number): (Timestamp, u64),
    ) -> Promise {
        let until = self.limited(until);
        let given = self.given.entry(node).or_default();
        let old = given.promise;
        // A restart or a lapse starts a new epoch. Followers fortified under the old one are
        // released, so a leader must not count them again (STORE-LIVENESS-1).
        if given.incarnation != incarnation || now >= old.until || old.number == 0 {
            if old.number != 0 {
                self.ended.push(WithdrawnSupport { node, promise: old });
            }
            *given = GivenSupport { incarnation, promise: Promise { number, until: old.until } };
        }
        given.promise.until = given.promise.until.max(until);
        given.promise
    }

    /// Returns the unexpired support given to `node`.
    pub(crate) fn given(&self, node: NodeId, now: Timestamp) -> Option<Promise> {
        let promise = self.given.get(&node)?.promise;
        (promise.number != 0 && now < promise.until).then_some(promise)
    }

    /// Returns the latest expiration ever promised to `node`.
    pub(crate) fn promised(&self, node: NodeId) -> Timestamp {
        self.given.get(&node).map_or(Timestamp::ZERO, |given| given.promise.until)
    }

    /// Returns the support withdrawn since the last call, through expiration or a peer's restart.
    pub(crate) fn ended(&mut self, now: Timestamp) -> Vec<WithdrawnSupport> {
        for (node, GivenSupport { promise, .. }) in &mut self.given {
            if promise.number != 0 && now >= promise.until {
                self.ended.push(WithdrawnSupport { node: *node, promise: *promise });
                promise.number = 0;
            }
        }
        std::mem::take(&mut self.ended)
    }

    /// Records support received from `node`.
    pub(crate) fn take(&mut self, node: NodeId, promise: Promise) {
        self.had.take(node, promise);
    }

    /// Returns the support received from other nodes.
    pub(crate) fn had(&self) -> &ReceivedSupport {
        &self.had
    }
}

/// Support received from other nodes.
#[derive(Clone, Default)]
pub(crate) struct ReceivedSupport(BTreeMap<NodeId, Promise>);

impl ReceivedSupport {
    /// Records received support. Responses may be reordered, so the latest expiration wins.
    fn take(&mut self, node: NodeId, promise: Promise) {
        let had = self.0.entry(node).or_default();
        if promise.until > had.until {
            *had = promise;
        }
    }

    /// Returns whether `node` currently supports this one.
    pub(crate) fn has(&self, node: NodeId, now: Timestamp) -> bool {
        self.0.get(&node).is_some_and(|had| now < had.until)
    }

    /// Returns true if `node` gives support under an epoch not in `fortified`: it missed
    /// fortification or has since been away (STORE-LIVENESS-6).
    pub(crate) fn is_news(
        &self,
        node: NodeId,
        fortified: &[(NodeId, u64)],
        now: Timestamp,
    ) -> bool {
        let had = self.0.get(&node).filter(|had| now < had.until);
        had.is_some_and(|had| !fortified.contains(&(node, had.number)))
    }

    /// Returns the end of quorum support from the `fortified` nodes and epochs
    /// (STORE-LIVENESS-1). `own` is this node's support for itself.
    pub(crate) fn lasts(
        &self,
        fortified: &[(NodeId, u64)],
        range: &RangeDescriptor,
        own: Timestamp,
    ) -> Timestamp {
        // A non-voter cannot prevent an election, so its support does not count.
        let votes = |(node, _): &&(NodeId, u64)| range.voters().any(|voter| voter.node() == *node);
        let until = |(node, number): &(NodeId, u64)| {
            // Support of another epoch does not count: the follower may have been released and
            // voted.
            let had = self.0.get(node).filter(|had| had.number == *number);
            had.map_or(Timestamp::ZERO, |had| had.until.min(own))
        };
        let mut times: Vec<_> = fortified.iter().filter(votes).map(until).chain([own]).collect();
        times.sort_unstable_by(|one, other| other.cmp(one));
        // In descending order, this is the latest time that a majority of all voters has promised.
        times.get(range.voters().count() / 2).copied().unwrap_or_default()
    }
}

impl Shared {
    pub(crate) fn supports(&self) -> std::sync::MutexGuard<'_, StoreLiveness> {
        self.supports.lock().expect("lock poisoned")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::ReplicaId;
    use crate::range::descriptor::Replica;

    const N1: NodeId = NodeId(1);
    const N2: NodeId = NodeId(2);

    fn at(ms: u64) -> Timestamp {
        Timestamp::from_wall_ms(1_800_000_000_000 + ms)
    }

    /// Builds a range with voters on nodes `1..=voters`.
    fn of(voters: u64) -> RangeDescriptor {
        let replicas = (1..=voters).map(|id| Replica::voter(ReplicaId(id), NodeId(id))).collect();
        RangeDescriptor { replicas, ..RangeDescriptor::default() }
    }

    #[test]
    fn support_lasts_until_expiry_or_restart() {
        let mut supports = StoreLiveness::default();
        let first = supports.give(N1, 7, at(20), (at(0), 1));
        assert_eq!(first, Promise { number: 1, until: at(20) });
        assert_eq!(supports.give(N1, 7, at(30), (at(10), 3)), Promise { number: 1, until: at(30) });
        // A delayed request does not shorten support.
        assert_eq!(supports.give(N1, 7, at(25), (at(11), 3)), Promise { number: 1, until: at(30) });
        assert_eq!(supports.ended(at(29)), []);
        let ended = WithdrawnSupport { node: N1, promise: Promise { number: 1, until: at(30) } };
        assert_eq!((supports.ended(at(30)), supports.given(N1, at(30))), (vec![ended], None));
        assert_eq!(supports.ended(at(31)), [], "it ends once");
        assert_eq!(supports.give(N1, 7, at(60), (at(40), 5)).number, 5);
        // A new incarnation gets a new epoch, but the earlier expiration still holds.
        let other = supports.give(N1, 8, at(55), (at(45), 9));
        assert_eq!(other, Promise { number: 9, until: at(60) });
        let ended = WithdrawnSupport { node: N1, promise: Promise { number: 5, until: at(60) } };
        assert_eq!(supports.ended(at(46)), [ended]);
    }

    #[test]
    fn support_stops_at_the_limit() {
        let mut supports = StoreLiveness::default();
        supports.set_limit(at(15));
        assert_eq!(supports.give(N1, 7, at(20), (at(0), 1)).until, at(15));
        supports.set_limit(at(40));
        assert_eq!(supports.give(N1, 7, at(30), (at(10), 3)), Promise { number: 1, until: at(30) });
    }

    #[test]
    fn a_lease_lasts_as_long_as_a_majority_has_promised_without_a_break() {
        let mut had = ReceivedSupport::default();
        had.take(N1, Promise { number: 1, until: at(20) });
        had.take(N2, Promise { number: 2, until: at(25) });
        let fortified = [(N1, 1), (N2, 2)];
        let own = at(30);
        assert_eq!(had.lasts(&fortified, &of(3), own), at(25), "two of three");
        assert_eq!(had.lasts(&fortified, &of(5), own), at(20), "three of five");
        assert_eq!(had.lasts(&fortified[..1], &of(5), own), Timestamp::ZERO);
        assert_eq!(had.lasts(&[], &of(1), own), own);
        assert_eq!(had.lasts(&fortified[..1], &of(2), own), at(20), "both of two");
        had.take(N2, Promise { number: 4, until: at(40) });
        assert_eq!(had.lasts(&fortified, &of(3), own), at(20), "there was a break");
        had.take(N2, Promise { number: 2, until: at(26) });
        assert_eq!(had.lasts(&fortified, &of(3), own), at(20), "an answer that comes late");
    }

    #[test]
    fn changed_support_epoch_reveals_an_interruption() {
        let mut had = ReceivedSupport::default();
        had.take(N1, Promise { number: 1, until: at(20) });
        had.take(N1, Promise { number: 1, until: at(25) });
        assert!(!had.is_news(N1, &[(N1, 1)], at(24)), "it has been there all the time");
        assert!(had.is_news(N1, &[], at(24)), "it was not asked to sleep");
        assert!(!had.is_news(N1, &[], at(25)), "it is gone");
        assert!(!had.is_news(N2, &[(N1, 1)], at(24)), "it was never there");
        had.take(N1, Promise { number: 3, until: at(40) });
        assert!(had.is_news(N1, &[(N1, 1)], at(30)), "it is back");
    }
}
