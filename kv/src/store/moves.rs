//! Moves the replicas of a range to where they are to be: what its lease holder does when somebody asks.
//!
//! The steps follow from the members as they are (`range::members`), so nothing has to be remembered: whoever wants the range
//! elsewhere asks again until it is there, and goes where the lease goes.

use std::time::Duration;

use crate::ids::{RangeId, ReplicaId};
use crate::range::command::CommandKind;
use crate::range::descriptor::RangeDescriptor;
use crate::range::members::{Next, Place};
use crate::rpc::{Refusal, RefusalReason};
use crate::store::handle::StoreHandle;

/// How long one request is worked on. A replica that comes may take longer to get what it needs.
const PATIENCE: Duration = Duration::from_secs(5);
/// Between two attempts: a joint configuration is being left, or a replica learns.
const PAUSE: Duration = Duration::from_millis(50);

impl StoreHandle {
    /// Sees to it that the range has one replica at each of these places and no others, if this node has its lease; gives the
    /// range as it is then.
    ///
    /// # Errors
    /// A refusal when that takes longer than a few seconds, or when the lease is another's, as it has to be if this node is to lose
    /// its replica. What was done stays.
    pub(crate) async fn move_replicas(
        &self,
        range: RangeId,
        places: &[Place],
    ) -> Result<RangeDescriptor, Refusal> {
        let deadline = self.env.clock.monotonic() + PATIENCE;
        while self.env.clock.monotonic() < deadline {
            let published = self.shared.published(range);
            let usable = published.as_ref().and_then(|published| {
                Some((published, self.usable_lease(published, self.env.clock.now())?))
            });
            let Some((state, lease)) = usable else { return Err(self.not_holder(range)) };
            let descriptor = &state.descriptor;
            match descriptor.towards(places, ReplicaId(lease.replica_id)) {
                Next::Nothing => return Ok((**descriptor).clone()),
                // The core leaves it.
                Next::Step(_) if descriptor.is_joint() => {}
                Next::Step(next) => {
                    let change = CommandKind::ChangeReplicas(next);
                    if self.propose_command(range, change).await.is_ok() {
                        continue;
                    }
                }
                Next::HandOver => {
                    if self.hand_over(range).await.is_ok() {
                        continue;
                    }
                }
            }
            self.env.clock.sleep(PAUSE).await;
        }
        let published = self.shared.published(range);
        let refusal = self.refuse(range, published.as_deref(), RefusalReason::Unavailable);
        Err(Refusal { message: format!("the replicas of {range} are on their way"), ..refusal })
    }
}
