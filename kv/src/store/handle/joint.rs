//! Queues joint proposals (`core::joint`) and combines the outcomes of their parts.

use std::sync::Arc;

use prost::Message;

use super::{StoreHandle, WakeGuard, batch_command};
use crate::api::{JointPart, ProposeError};
use crate::env::{Event, WriteId};
use crate::range::command::{CommandKind, MAX_COMMAND_BYTES};
use crate::rpc::RangeErrorReason;
use crate::store::core::Input;
use crate::store::driver::CROWD;
use crate::store::proposal::{Proposal, ProposalResult, Waiter};

impl StoreHandle {
    /// Implements [`crate::api::Ranges::propose_jointly`].
    pub(super) async fn replicate_jointly(
        &self,
        parts: Vec<JointPart>,
    ) -> Result<(), ProposeError> {
        let Some(first) = parts.first().map(|part| part.eval.descriptor.id()) else {
            return Ok(());
        };
        // The refusal names no leaseholder, because it may concern any of the ranges.
        let rejected = |reason| ProposeError::Rejected(self.refuse(first, None, reason));
        let mut checked = Vec::with_capacity(parts.len());
        for JointPart { eval, batch, write_ts, callbacks } in parts {
            let command =
                batch_command(&self.env, &eval, batch, write_ts).map_err(
                    |reason| match reason {
                        RangeErrorReason::Invalid => rejected(reason),
                        _ => rejected(RangeErrorReason::Unavailable),
                    },
                )?;
            let bytes = command.encoded_len();
            if bytes > MAX_COMMAND_BYTES {
                return Err(rejected(RangeErrorReason::Invalid));
            }
            let queued = self.shared.credits.proposed.take(bytes);
            if queued.is_none() || self.shared.disk.is_suspected() {
                return Err(rejected(RangeErrorReason::Unavailable));
            }
            checked.push((eval.descriptor.id(), command, Some(eval.slot), queued, callbacks));
        }
        let Ok(place) = self.inputs.try_reserve() else {
            return Err(rejected(RangeErrorReason::Unavailable));
        };
        let (mut proposals, mut results) = (Vec::new(), Vec::new());
        for (range, command, slot, queued, callbacks) in checked {
            let write = WriteId::of(range, &command);
            self.env.observe(|| Event::Proposed(write));
            let span = command.kind.as_ref().and_then(CommandKind::span);
            let (waiter, result) = Waiter::new(Some(callbacks));
            proposals.push(Proposal { range, command, span, waiter, slot, queued });
            results.push((write, result));
        }
        let _round = proposals.iter().find_map(|proposal| self.remote_round(proposal.range));
        place.send(Input::ProposeJointly(proposals));
        let proposers = self.proposers.clone();
        if Arc::strong_count(&proposers) > CROWD + 1 {
            // Yield so that other proposals can share the turn (STORE-DRIVER-6).
            let _turn = WakeGuard(self);
            self.env.tasks.give_way().await;
        } else {
            self.take_turn();
        }
        let (count, mut applied, mut refused) = (results.len(), 0, 0);
        for (write, result) in results {
            match result.await {
                Ok(ProposalResult::Applied(_)) => {
                    applied += 1;
                    self.env.observe(|| Event::Acknowledged(write));
                }
                Ok(_) => {
                    refused += 1;
                    self.env.observe(|| Event::Refused(write));
                }
                Err(_) => {}
            }
        }
        match (applied == count, refused == count) {
            (true, _) => Ok(()),
            (_, true) => Err(rejected(RangeErrorReason::Unavailable)),
            _ => Err(ProposeError::Unknown),
        }
    }
}
