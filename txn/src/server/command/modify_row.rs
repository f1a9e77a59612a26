//! Reads a key, changes it by a program and commits, as a whole transaction
//! (`coordinator::row_call`).
//!
//! - I1. The program sees the key's newest version, and its result is written under the same latch.
//!   The read is therefore valid at the commit timestamp without a refresh.
//! - I2. If the program keeps the value, the request is a read at or above that version, and enters
//!   the timestamp cache.
//! - I3. An answer without a commit leaves a marker, so that no other delivery can commit.
//! - I4. The request never waits for another transaction. A client could not cancel that wait
//!   without an unknown outcome.
//! - I5. It declines if the statement would have waited for a lock, even if it changes nothing.

use bytes::Bytes;
use kv::keys;
use kv::mutant::Mutant;
use kv::version::Gate;

use super::{BatchContext, Command};
use crate::api::{EndTxn, LockStrength, Put, Response, TxnMeta};
use crate::processor::{ModifyRow, RowChange};
use crate::rows::Rows;
use crate::server::evaluation::{Evaluation, Stop};
use crate::server::plan::Plan;

/// Larger values are declined. This bounds the program's work, and the command always fits.
const MAX_ROW_BYTES: usize = 256 << 10;

impl Command for ModifyRow {
    fn declare(&self, plan: &mut Plan, batch: BatchContext<'_>) -> Result<(), String> {
        let txn = batch.anchored()?;
        if !plan.end.is_empty() || !batch.is_last || txn.anchor != self.key {
            return Err("ModifyRow must be alone in its batch, and its key the anchor".into());
        }
        plan.one_phase = true;
        plan.put(&self.key, &keys::successor(&self.key))?;
        // The lease must also cover the read of I2.
        plan.record(&txn.anchor, &txn.id, txn.min_ts.max(txn.read_ts), true)
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Response, Stop> {
        let txn = evaluation.txn()?;
        let response = self.attempt(txn, evaluation)?;
        let response = response.unwrap_or(Response { skipped: true, ..Response::default() });
        if response.record.is_none() {
            evaluation.refuse_record(txn.anchor.clone(), txn.id.clone(), txn.min_ts);
        }
        Ok(response)
    }
}

impl ModifyRow {
    /// Returns `None` to decline.
    fn attempt(
        &self,
        txn: &TxnMeta,
        evaluation: &mut Evaluation<'_>,
    ) -> Result<Option<Response>, Stop> {
        let server = evaluation.server;
        let is_valid = evaluation.request.can_forward
            && server.env.version.check_readable(Gate::RowCalls).is_ok();
        let Some(processor) = server.processor.get().filter(|_| is_valid) else { return Ok(None) };
        let Some(old) = self.read_newest(txn, evaluation)? else { return Ok(None) };
        // A version from beyond the deadline may have a format that the program does not know.
        let is_late = self.deadline != 0 && evaluation.read_ts.raw() >= self.deadline;
        if is_late || is_large(old.as_ref()) {
            return Ok(None);
        }
        // `Put` alone would pass a FOR KEY SHARE lock, which must hold off a deletion.
        let strength = LockStrength::try_from(self.strength).unwrap_or(LockStrength::Update);
        let is_locked = !evaluation.admits(&self.key, &txn.id, strength)?;
        let new = match processor.modify(&self.program, old.as_ref()) {
            None => return Ok(None),
            // The holder may have a buffered write, which would change the statement's result (I5).
            Some(RowChange::KeepLocked)
                if is_locked && !server.env.mutation(Mutant::RowCallPassesLock) =>
            {
                return Ok(None);
            }
            Some(RowChange::Keep | RowChange::KeepLocked) => {
                if !server.env.mutation(Mutant::RowCallReadForgotten) {
                    evaluation.reads.push((self.key.clone(), keys::successor(&self.key)));
                }
                return Ok(Some(Response::default()));
            }
            Some(RowChange::Put(value)) => Some(value),
            Some(RowChange::Delete) => None,
        };
        if is_large(new.as_ref()) || is_locked {
            return Ok(None);
        }
        match (Put { key: self.key.clone(), value: new.clone(), sequence: 1, lock: None })
            .evaluate(evaluation)
        {
            Ok(_) => {}
            // The gateway's ordinary path waits, or reports the error.
            Err(Stop::Conflict(_) | Stop::Error(_)) => return Ok(None),
            Err(stop) => return Err(stop),
        }
        let end = EndTxn {
            commit: true,
            one_phase: true,
            is_unrecorded: true,
            deadline: self.deadline,
            ..EndTxn::default()
        };
        let committed = end.evaluate(evaluation)?;
        let row = new.or(old).filter(|_| self.returns_row);
        let rows: Rows = row.map(|row| (self.key.clone(), row)).into_iter().collect();
        Ok(Some(Response { rows: rows.packed(), ..committed }))
    }

    /// Moves the batch up to the key's newest version, and returns its value. Returns `None` if the
    /// key has an intent.
    fn read_newest(
        &self,
        txn: &TxnMeta,
        evaluation: &mut Evaluation<'_>,
    ) -> Result<Option<Option<Bytes>>, Stop> {
        if let Some((version, _)) = evaluation.provisional_and_stored(&self.key)? {
            evaluation.read_ts = evaluation.read_ts.max(version.ts);
            evaluation.write_ts = evaluation.write_ts.max(version.ts);
            return Ok(Some(version.value));
        }
        let is_stale = evaluation.server.env.mutation(Mutant::RowCallReadsSnapshot);
        let lock = (!is_stale).then_some(LockStrength::Update);
        loop {
            let (value, outcome) = evaluation.reader(txn, lock).value(&self.key)?;
            if !outcome.conflicts.is_empty() {
                return Ok(None);
            }
            match outcome.uncertain {
                None => return Ok(Some(value)),
                // `Stop::Forward` would give up the latch, and a busy key would change again.
                Some(ts) if ts > evaluation.read_ts => {
                    (evaluation.read_ts, evaluation.write_ts) = (ts, evaluation.write_ts.max(ts));
                }
                Some(_) => return Ok(None),
            }
        }
    }
}

fn is_large(value: Option<&Bytes>) -> bool {
    value.is_some_and(|value| value.len() > MAX_ROW_BYTES)
}
