//! Ends the damage of a range that has no other replica, on an operator's request.
//!
//! Only the record of the loss is erased. Older versions and deleted keys can then show in its span,
//! so the caller must have made sure that no table uses these keys.

use std::ops::Range;

use bytes::Bytes;

use crate::engine::EngineError;
use crate::range::command::{CommandKind, Recount};
use crate::range::descriptor::RangeDescriptor;
use crate::rpc::KeySpan;
use crate::store::damage;
use crate::store::handle::StoreHandle;

impl StoreHandle {
    /// Returns the lost keys of the ranges that have no other replica, by range.
    fn irreparable_spans(&self) -> Vec<(RangeDescriptor, Range<Bytes>)> {
        let mut found = Vec::new();
        for lost in self.shared.damage.lost().keys.spans() {
            for range in self.shared.overlapping(&lost.start, &lost.end, usize::MAX) {
                let span =
                    (&lost.start).max(&range.start).clone()..(&lost.end).min(&range.end).clone();
                found.extend((range.replicas.len() == 1).then_some((range, span)));
            }
        }
        found
    }

    /// Returns the spans that [`Self::accept_loss`] can take.
    pub(super) fn irreparable(&self) -> Vec<KeySpan> {
        self.irreparable_spans().iter().map(|(_, span)| span.into()).collect()
    }

    /// Forgets the loss of those spans that lie within an `accepted` one.
    pub(super) async fn accept_loss(&self, accepted: &[KeySpan]) -> Result<(), EngineError> {
        for (range, span) in self.irreparable_spans() {
            if !accepted.iter().any(|it| it.start <= span.start && span.end <= it.end) {
                continue;
            }
            // The recorded size includes the lost entries, so it must be measured again (SIZE-1).
            let uncount = Recount { generation: range.generation, ..Recount::default() };
            if self.propose_command(range.id(), CommandKind::Recount(uncount)).await.is_ok() {
                damage::forget(&*self.engine, &self.shared, &span)?;
                tracing::warn!(range = %range.id(), "an operator has accepted a loss of data");
            }
        }
        self.shared.synced().await;
        Ok(())
    }
}
