//! Relocates a range's replicas on request, at its leaseholder.
//!
//! Each step follows from the current members (`range::members`), so no other state is kept. The
//! caller retries at the current leaseholder until the move completes.

use std::time::Duration;

use crate::ids::{NodeId, RangeId, ReplicaId};
use crate::range::command::CommandKind;
use crate::range::descriptor::RangeDescriptor;
use crate::range::members::{NextStep, ReplicaTarget};
use crate::rpc::{RangeError, RangeErrorReason};
use crate::store::handle::StoreHandle;

/// Time limit per request. A new replica may need longer to catch up.
const MOVE_TIMEOUT: Duration = Duration::from_secs(5);
/// Retry delay while leaving a joint configuration or catching up a learner.
const PAUSE: Duration = Duration::from_millis(50);

impl StoreHandle {
    /// Returns a remaining voter that should take the lease before this node loses its vote.
    /// Otherwise this node would vote beside its replacement for one step, and the loss of a region
    /// with three of those six voters would stop the range.
    fn early_heir(&self, range: &RangeDescriptor, places: &[ReplicaTarget]) -> Option<NodeId> {
        let stays = |node: &NodeId| places.iter().any(|it| it.node_id == node.0 && !it.follows);
        if stays(&self.env.node_id) || !self.shared.zone_configs()?.of(&range.start).is_derived {
            return None;
        }
        let voters = range.voters().map(|voter| voter.node());
        voters.filter(stays).min_by_key(|node| self.shared.rank(range, *node))
    }

    /// Moves a locally leased range's replicas to exactly `places` and returns the new descriptor.
    ///
    /// # Errors
    /// Refuses after a few seconds, or if the lease is elsewhere, as it must be to remove this
    /// node's replica. Completed steps remain.
    pub(crate) async fn move_replicas(
        &self,
        range: RangeId,
        places: &[ReplicaTarget],
    ) -> Result<RangeDescriptor, RangeError> {
        let deadline = self.env.clock.monotonic() + MOVE_TIMEOUT;
        while self.env.clock.monotonic() < deadline {
            let published = self.shared.published(range);
            let usable = published.as_ref().and_then(|published| {
                Some((published, self.usable_lease(published, self.env.clock.now())?))
            });
            let Some((state, lease)) = usable else { return Err(self.not_holder(range)) };
            let descriptor = &state.descriptor;
            match descriptor.towards(places, ReplicaId(lease.replica_id)) {
                NextStep::Nothing => return Ok((**descriptor).clone()),
                // See DAMAGE-6.
                NextStep::Step(_) if self.shared.is_damaged(descriptor) => {}
                // The core leaves joint configurations automatically.
                NextStep::Step(_) if descriptor.is_joint() => {}
                NextStep::Step(next) => {
                    if next.is_joint()
                        && let Some(heir) = self.early_heir(descriptor, places)
                        && self.transfer_lease_to(range, Some(heir)).await.is_ok()
                    {
                        continue;
                    }
                    let change = CommandKind::ChangeReplicas(next);
                    if self.propose_command(range, change).await.is_ok() {
                        continue;
                    }
                }
                NextStep::HandOver => {
                    if self.transfer_lease(range).await.is_ok() {
                        continue;
                    }
                }
            }
            self.env.clock.sleep(PAUSE).await;
        }
        let published = self.shared.published(range);
        let refusal = self.refuse(range, published.as_deref(), RangeErrorReason::Unavailable);
        Err(RangeError { message: format!("replicas of {range} are still moving"), ..refusal })
    }
}
