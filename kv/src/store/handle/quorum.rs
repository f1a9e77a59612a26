//! Counts consensus rounds as round trips.

use super::StoreHandle;
use crate::ids::{NodeId, RangeId};
use crate::regions::trips::{Trip, Trips};

/// A consensus round that a statement waits for. It counts when dropped.
pub(super) struct RemoteRound(Trip, Trips);

impl Drop for RemoteRound {
    fn drop(&mut self) {
        self.0.end(self.1);
    }
}

impl StoreHandle {
    /// Begins a round. It leaves the region unless the range's live voters there are a majority.
    pub(super) fn remote_round(&self, range: RangeId) -> Option<RemoteRound> {
        let regions = &self.env.regions;
        let trip = Trip::begin();
        trip.so_far()?;
        let published = self.shared.published(range)?;
        let now = self.env.clock.monotonic();
        let is_silent = |node| regions.distances().is_some_and(|it| it.is_silent(node, now));
        let is_near = |node: &NodeId| !regions.is_remote(*node) && !is_silent(*node);
        let voters = published.descriptor.voters().map(|voter| voter.node());
        let count = voters.clone().count();
        let is_far = regions.are_several() && voters.filter(is_near).count() * 2 <= count;
        Some(RemoteRound(trip, Trips::one(count > 1, is_far)))
    }
}
