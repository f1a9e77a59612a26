//! Logic shared by the commands on transaction records.
//!
//! - RECORDS-1. A record is created only while the remnants allow it: by its coordinator, or as a
//!   pending record by a reader's push.
//! - RECORDS-2. A finalized record never changes.
//! - RECORDS-3. A commit has one timestamp for reads and writes, below its deadline.
//! - RECORDS-4. A one-phase commit leaves no record: its batch removes any that a heartbeat
//!   created.
//! - RECORDS-5. A staging record means that the transaction is committed if all listed writes exist
//!   at or below its timestamp. The coordinator may overwrite it before acknowledging the client,
//!   or it is finalized after all writes are checked (`server::recovery`).
//! - RECORDS-6. A transaction that began above its range's bound has no record. A record raises
//!   the bound under its latch, and a new lease does as for versions (NEWEST-1, SERVER-4).
//!
//! HAZARD: an `Aborted` response to a commit means only that *this* and later deliveries fail. An
//! earlier delivery with an unknown outcome may have committed if the lease has changed since.

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::mutant::Mutant;

use super::evaluation::{Effect, Evaluation, Mode, Stop, error};
use super::remnants::Creation;
use crate::api::{ErrorKind, Response, TxnMeta, TxnRecord, TxnStatus};
use crate::mvcc::record;

/// Builds a response without the record's key lists, which may be large and are not needed.
pub(super) fn answer(record: TxnRecord) -> Response {
    let keys = Vec::new();
    let spans = Vec::new();
    let in_flight = Vec::new();
    let record = TxnRecord { keys, spans, in_flight, ..record };
    Response { record: Some(Box::new(record)), ..Response::default() }
}

pub(super) fn aborted() -> Stop {
    error(ErrorKind::Aborted, Timestamp::ZERO, "the transaction was aborted by another")
}

/// Returns the timestamp that a commit at `ts` must move to, if a reader has pushed the transaction
/// that far (PASS-1).
pub(super) fn pushed_beyond(record: &TxnRecord, ts: Timestamp) -> Option<Timestamp> {
    let above = Timestamp::from_raw(record.pushed_above);
    (ts <= above).then(|| above.next())
}

/// True iff the record will never change.
pub(super) fn is_finished(record: &TxnRecord) -> bool {
    matches!(record.status(), TxnStatus::Committed | TxnStatus::Aborted)
}

impl Evaluation<'_> {
    /// Writes the record of the batch's transaction or of a pushee.
    pub(super) fn put_record(&mut self, txn: &TxnMeta, record: &TxnRecord) {
        if !self.server.env.mutation(Mutant::RecordBoundForgotten) {
            self.server.recorded.raise(self.eval.descriptor.id(), txn.min_ts.max(txn.began));
        }
        record::put(&mut self.batch, txn.anchor.clone(), txn.id.clone(), record);
        self.batch_ts = self.batch_ts.max(self.now);
    }

    /// Refuses an asynchronous lock to a transaction that can never have a record, if one that began
    /// now could. Any waiter would take the lock from it (ASYNC-LOCKS-7).
    pub(super) fn may_have_record(&self, txn: &TxnMeta, mode: Option<Mode>) -> Result<(), Stop> {
        let creation = |min_ts| self.server.remnants.creation(&txn.anchor, &txn.id, min_ts);
        let is_refused = mode.is_some_and(|mode| mode.is_async)
            // The batch's first lock has passed this check.
            && self.owner.is_none()
            // The first lock chooses the anchor. A later one cannot read the record.
            && self.eval.snapshot.covers(&txn.anchor)
            && creation(txn.min_ts) == Creation::Refused
            && creation(self.now.raw()) == Creation::Allowed
            && record::get(&self.eval.snapshot, &txn.anchor, &txn.id)?.is_none();
        if is_refused { Err(aborted()) } else { Ok(()) }
    }

    /// Prevents the record's creation once this batch is applied.
    pub(super) fn refuse_record(&mut self, anchor: Bytes, id: Bytes, min_ts: u64) {
        // A remnant blocks only at or above `min_ts`, which may be ahead of this node's clock.
        let ts = self.now.max(Timestamp::from_raw(min_ts));
        self.effects.push(Effect::Refuse { anchor, id, ts });
    }
}
