//! Row calls: a transaction that only changes one key sends its program with the commit, in one
//! request (`command::modify_row`).
//!
//! Nothing is sent before [`Txn::commit`], so the caller's handling of deadlines, cancellation and
//! unknown outcomes applies unchanged. If the leaseholder declines, the commit fails with a retry
//! error, and the caller runs the transaction again in the ordinary way.
//!
//! - R1. The transaction has no other read, write or lock.
//! - R2. A request that may have been executed is never sent again, and is reported as failed only
//!   on proof that it has not committed and cannot.
//! - R3. A successful commit always has its outcome, even if the response was lost.
//! - R4. A call that finds no leaseholder at once is declined. The ordinary path then waits, and can
//!   be cancelled with a known outcome.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use kv::api::SendError;
use kv::clock::Timestamp;
use kv::mutant::Mutant;
use kv::version::Gate;

use super::config::TxnOptions;
use super::error::TxnError;
use super::heartbeat::status;
use super::sender::{Answer, request};
use super::{Phase, Txn};
use crate::api::{LockStrength, QueryTxn, RequestKind, TxnStatus};
use crate::processor::ModifyRow;
use crate::rows::Rows;

/// How long a call waits for the range directory (R4).
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(50);

/// A change of one key that the transaction's commit makes.
pub struct RowCall {
    key: Bytes,
    program: Bytes,
    strength: LockStrength,
    returns_row: bool,
    written: OnceLock<WrittenRow>,
}

/// The result of a [`RowCall`] that has changed its key.
#[derive(Clone, Debug)]
pub struct WrittenRow {
    /// The commit timestamp.
    pub ts: Timestamp,
    /// If the call asked for it: the new value, or the old one after a deletion.
    pub row: Option<Bytes>,
}

impl RowCall {
    /// Describes a call of the leaseholder's [`crate::processor::ScanProcessor::modify`]. The change
    /// conflicts with the same locks as one of `strength`.
    pub fn new(key: Bytes, program: Bytes, strength: LockStrength, returns_row: bool) -> Arc<Self> {
        Arc::new(RowCall { key, program, strength, returns_row, written: OnceLock::new() })
    }

    /// After a successful commit, returns the write, or `None` if the program kept the value.
    pub fn written(&self) -> Option<&WrittenRow> {
        self.written.get()
    }
}

fn declined() -> TxnError {
    TxnError::retry("the leaseholder declined the row call")
}

impl Txn {
    /// Returns whether the commit could be a row call (R1). A single node gains nothing by one, so
    /// [`crate::db::Db::detect_single_node`] must have ruled that out.
    pub fn may_call_row(&self) -> bool {
        self.is_unused()
            && self.version().is_active(Gate::RowCalls)
            && self.sender.is_single_node.get().is_some_and(|is_single| !is_single())
    }

    /// Returns whether the transaction has no read, write or lock so far.
    pub fn is_unused(&self) -> bool {
        !self.has_read()
            && self.has_only_read()
            && self.erased.is_empty()
            && self.heartbeater.is_none()
            && self.state.may_advance()
    }

    /// Makes `call` the transaction's commit. Reads do not see its effect.
    pub fn call_row_at_commit(&mut self, call: Arc<RowCall>) -> Result<(), TxnError> {
        self.ready(&call.key)?;
        if !self.version().is_active(Gate::RowCalls) || self.commit.row_call.is_some() {
            return Err(TxnError::Invalid("the transaction cannot make a row call".into()));
        }
        self.requests.note_write();
        self.commit.row_call = Some(call);
        Ok(())
    }

    pub(super) async fn commit_row_call(&mut self, call: &RowCall) -> Result<Timestamp, TxnError> {
        if !self.is_unused() {
            return Err(declined());
        }
        let found = self.sender.lookup(&call.key, self.sender.deadline_in(LOOKUP_TIMEOUT)).await;
        let range = found.map_err(|_| declined())?;
        self.state.anchor_at(&call.key, &self.sender.env);
        self.follow_last_write().await?;
        self.commit.check_deadline(self.state.write_ts())?;
        let modify = ModifyRow {
            key: call.key.clone(),
            program: call.program.clone(),
            strength: call.strength as i32,
            deadline: self.commit.deadline().map_or(0, Timestamp::raw),
            returns_row: call.returns_row,
        };
        let batch = self.state.batch(vec![request(RequestKind::ModifyRow(Box::new(modify)))]);
        let earliest = self.state.write_ts();
        self.phase.enter(Phase::InDoubt);
        let sent = self.sender.send(range, Arc::new(batch), false, self.op_deadline());
        let answer = match sent.await {
            Ok(answer) => answer,
            Err(SendError::Unknown) if self.mutation(Mutant::RowCallSentAgain) => {
                return self.without_effect(declined());
            }
            Err(SendError::Unknown) => match self.settle_row_call(earliest).await? {
                Some(answer) => answer,
                None => return self.without_effect(TxnError::retry("the row call was lost")),
            },
            // The request reached no leaseholder (R4).
            Err(_) => return self.without_effect(declined()),
        };
        // The ordinary path meets any error again, and knows how to report it.
        let Some(response) = answer.response.responses.first().filter(|it| !it.skipped) else {
            return self.without_effect(declined());
        };
        if response.record.is_none() {
            self.state.learn(&answer);
            return Ok(self.state.read_ts());
        }
        let ts = self.recorded_ts(&answer);
        let mut row = Rows::unpack(response.rows.clone()).and_then(|it| it.into_value(&call.key));
        // Only the delivery that committed has the row.
        if call.returns_row && row.is_none() {
            row = Some(self.row_of_commit(&call.key, ts).await.ok_or(TxnError::Ambiguous)?);
        }
        call.written.get_or_init(|| WrittenRow { ts, row });
        Ok(ts)
    }

    fn without_effect(&mut self, error: TxnError) -> Result<Timestamp, TxnError> {
        self.phase.enter(Phase::Preparing);
        Err(error)
    }

    /// Finds out what became of a request that could have committed at `earliest` or later. Returns
    /// the commit's record, or `None` if there was and will be no commit (R2).
    async fn settle_row_call(&mut self, earliest: Timestamp) -> Result<Option<Answer>, TxnError> {
        let (key, meta) = (self.state.meta.anchor.clone(), &self.state.meta);
        let (txn_id, min_ts) = (meta.id.clone(), meta.min_ts);
        let query = QueryTxn { txn_id, anchor: key.clone(), min_ts, settle: true };
        let query = self.state.fixed_batch(vec![request(RequestKind::QueryTxn(query))]);
        let deadline = self.sender.deadline_in(self.sender.config.op_timeout);
        let asked = self.sender.send_to_key(&key, Arc::new(query), true, deadline).await;
        let asked = asked.ok().filter(|asked| asked.response.error.is_none());
        let asked = asked.ok_or(TxnError::Ambiguous)?;
        match status(&asked.response) {
            Some(TxnStatus::Committed) => Ok(Some(asked)),
            Some(TxnStatus::Aborted) => Ok(None),
            // The leaseholder refuses the request from now on, but an earlier one may have executed
            // it. That would have left a version. Without this check, every statement that is sent
            // to a failed node would end as unknown. A kept key is checked up to any timestamp.
            Some(TxnStatus::Unrecorded) => {
                self.locks.kept.insert(key);
                let before = earliest.prev().ok_or(TxnError::Ambiguous)?;
                let unchanged = Box::pin(self.refresh(before, earliest, deadline)).await;
                unchanged.map(|()| None).map_err(|_| TxnError::Ambiguous)
            }
            _ => Err(TxnError::Ambiguous),
        }
    }

    /// Reads the value that a commit at `ts` wrote or, if it deleted the key, the one before (R3).
    async fn row_of_commit(&self, key: &Bytes, ts: Timestamp) -> Option<Bytes> {
        for ts in [ts, ts.prev()?] {
            let options = TxnOptions { as_of: Some(ts), ..TxnOptions::default() };
            let mut past = Txn::begin(self.sender.clone(), options);
            if let Some(row) = past.get(key.clone()).await.ok()? {
                return Some(row);
            }
        }
        None
    }
}
