//! The gateway's side of reads that pass open writers (`server::pass`): which reads may pass, and
//! how a writer commits after it was passed.

use std::sync::Arc;
use std::time::Duration;

use kv::clock::Timestamp;

use super::error::TxnError;
use super::policy::Writers;
use super::sender::{Answer, request};
use super::{Isolation, TxnHandle};
use crate::api::{Heartbeat, RequestKind};

impl TxnHandle {
    /// Returns whether the next plain read may pass intents.
    #[inline]
    pub(super) fn may_pass(&self) -> bool {
        match self.policy.writers {
            Writers::Wait => false,
            Writers::Pass if self.isolation == Isolation::ReadCommitted => true,
            Writers::Pass | Writers::PassUnlessValidated => !self.policy.validates(),
        }
    }

    /// Stops further pushes, and moves the commit above the last one (PASS-3).
    pub(super) async fn stop_pushes(&mut self, deadline: Duration) -> Result<(), TxnError> {
        let beat = Heartbeat { now: self.sender.env.clock.now().raw(), is_committing: true };
        let batch = Arc::new(self.state.fixed_batch(vec![request(RequestKind::Heartbeat(beat))]));
        let sent = self.sender.send_to_key(&self.state.meta.anchor, batch, true, deadline);
        // If the transaction was aborted, the next attempt to commit reports that.
        let answer = sent.await.map_err(TxnError::from_send)?;
        self.state.forward_writes(pushed_above(&answer).next());
        Ok(())
    }
}

/// Returns `pushed_above` of the record in an answer, or zero.
pub(super) fn pushed_above(answer: &Answer) -> Timestamp {
    let record = answer.response.responses.last().and_then(|response| response.record.as_ref());
    Timestamp::from_raw(record.map_or(0, |record| record.pushed_above))
}
