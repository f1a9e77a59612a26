//! Finds the outcome of a commit from the versions of its keys, when no record, remnant or receipt
//! tells it. That is the case if the gateway has lost the lease itself, or has stalled for so long that
//! the record could have been collected.
//!
//! - EVIDENCE-1. The search begins only once no delivery of the commit can succeed any more. A commit
//!   then lies between the transaction's start and the present uncertainty limit.
//! - EVIDENCE-2. A commit writes all its keys, so one missing write proves that it has failed.
//! - EVIDENCE-3. A version does not name its writer, and another transaction may have written an equal
//!   value. Only a *witness*, which no other writes, proves success.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::keys::successor;

use crate::api::{
    BatchRequest, Change, Changes, ErrorKind, Get, RequestKind, Response, Span, TxnMeta,
};
use crate::coordinator::TxnHandle;
use crate::coordinator::error::TxnError;
use crate::coordinator::heartbeat::aborted_error;
use crate::coordinator::sender::request;
use crate::coordinator::state::new_id;

/// The most keys that are inspected.
const MAX_KEYS: usize = 8;

impl TxnHandle {
    /// Returns the outcome of a commit that meets EVIDENCE-1, or else [`TxnError::Ambiguous`].
    pub(super) async fn outcome_from_versions(&self) -> Result<Timestamp, TxnError> {
        // A caller with a deadline cannot wait.
        if self.deadline.is_some() {
            return Err(TxnError::Ambiguous);
        }
        let clock = &self.sender.env.clock;
        let meta = &self.state.meta;
        // An imported snapshot precedes the start.
        let start = Timestamp::from_raw(meta.began.min(meta.min_ts).min(meta.read_ts));
        let from = start.prev().unwrap_or_default();
        let to = clock.uncertainty_limit(clock.now());
        let writes = || self.buffer.iter().map(|(key, _, value)| (key, value));
        let is_witness = |key: &Bytes| self.commit.witness.as_ref() == Some(key);
        let witness = writes().filter(|(key, _)| is_witness(key));
        let sample: Vec<_> = witness.chain(writes()).take(MAX_KEYS).collect();
        if sample.is_empty() {
            return Err(TxnError::Ambiguous);
        }
        clock.reach(to).await;
        let deadline = self.sender.deadline_in(self.sender.config.op_timeout);
        for (key, value) in sample {
            let changes = self.changes_of(key, (from, to), deadline).await?;
            // An index build may have amended an intent, so its value proves nothing.
            let is_own = |change: &&Change| match (&change.value, value) {
                (Some(_), Some(_)) if self.flushed && !is_witness(key) => true,
                (stored, value) => stored == value,
            };
            match changes.iter().find(is_own) {
                Some(own) if is_witness(key) => return Ok(Timestamp::from_raw(own.ts)),
                Some(_) => {}
                // The deletion of an absent key is no change.
                None if value.is_none() && !self.had_value(key, from, deadline).await? => {}
                None => return Err(aborted_error()),
            }
        }
        Err(TxnError::Ambiguous)
    }

    async fn changes_of(
        &self,
        key: &Bytes,
        (from, to): (Timestamp, Timestamp),
        deadline: Duration,
    ) -> Result<Vec<Change>, TxnError> {
        let span = Span { start: key.clone(), end: successor(key) };
        let changes = Changes { span, from_ts: from.raw(), ..Changes::default() };
        let response = self.read_at(key, RequestKind::Changes(changes), to, deadline).await?;
        if response.resume.is_empty() { Ok(response.changes) } else { Err(TxnError::Ambiguous) }
    }

    async fn had_value(
        &self,
        key: &Bytes,
        ts: Timestamp,
        deadline: Duration,
    ) -> Result<bool, TxnError> {
        let get = RequestKind::Get(Get { key: key.clone(), ..Get::default() });
        let rows = self.read_at(key, get, ts, deadline).await?.into_rows();
        Ok(!rows.ok_or(TxnError::Ambiguous)?.is_empty())
    }

    /// Reads as another transaction, to which this one's leftover intents are not its own writes.
    async fn read_at(
        &self,
        key: &Bytes,
        read: RequestKind,
        ts: Timestamp,
        deadline: Duration,
    ) -> Result<Response, TxnError> {
        let sender = &self.sender;
        let ts = ts.raw();
        let id = new_id(&sender.env);
        let txn = TxnMeta {
            id,
            min_ts: ts,
            read_ts: ts,
            write_ts: ts,
            global_limit: ts,
            ..TxnMeta::default()
        };
        let batch = Arc::new(BatchRequest {
            txn: Some(txn),
            requests: vec![request(read)],
            max_wait_ms: Some(sender.config.lock_poll.as_millis() as u32),
            may_pass: true,
            packs_rows: true,
            ..BatchRequest::default()
        });
        while sender.env.clock.monotonic() < deadline {
            let Ok(answer) = sender.send_to_key(key, batch.clone(), true, deadline).await else {
                break;
            };
            let mut response = answer.response;
            match (response.error, response.responses.pop()) {
                (None, Some(response)) => return Ok(response),
                (Some(error), _) if error.kind() == ErrorKind::Waiting => {}
                _ => break,
            }
        }
        Err(TxnError::Ambiguous)
    }
}
