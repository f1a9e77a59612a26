//! Counts consensus rounds that cross regions.

use super::StoreHandle;
use crate::ids::{NodeId, RangeId};
use crate::regions::trips::Trip;

/// A consensus round that needs another region. It counts when dropped.
pub(super) struct RemoteRound(Trip);

impl Drop for RemoteRound {
    fn drop(&mut self) {
        self.0.end(1);
    }
}

impl StoreHandle {
    /// Begins a round, unless the range's live voters in this region are a majority.
    pub(super) fn remote_round(&self, range: RangeId) -> Option<RemoteRound> {
        let regions = &self.env.regions;
        if !regions.are_several() {
            return None;
        }
        let (published, now) = (self.shared.published(range)?, self.env.clock.monotonic());
        let is_silent = |node| regions.distances().is_some_and(|it| it.is_silent(node, now));
        let is_near = |node: &NodeId| !regions.is_remote(*node) && !is_silent(*node);
        let voters = published.descriptor.voters().map(|voter| voter.node());
        let is_local = voters.clone().filter(is_near).count() * 2 > voters.count();
        (!is_local).then(|| RemoteRound(Trip::begin()))
    }
}
