//! One-phase commits that carry their checks: the refreshes of their reads, and the locks that they
//! must take again. The leaseholder runs these in the gateway's place, so a commit is one call even
//! if its timestamp is pushed.
//!
//! The checks are batches of their own. Under the commit's latches they would block their keys for a
//! round of consensus, so that the inserts under one parent row ran one after another.
//!
//! - CHECKED-COMMIT-1. The commit has a timestamp at which all its checks have passed. They are in
//!   the timestamp cache by then, so no later write can invalidate them.
//! - CHECKED-COMMIT-2. A failed check gives the commit up. Another delivery may have committed, and
//!   the check then fails on the transaction's own writes.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use kv::ids::RangeId;
use kv::mutant::Mutant;
use kv::rpc::RangeError;

use super::{ServerState, command};
use crate::api::{
    BatchError, BatchRequest, BatchResponse, ErrorKind, Request, RequestKind, TxnMeta,
};

/// After so many pushes, or after so long, the gateway decides how to go on.
const MAX_PUSHES: u32 = 3;
const MAX_TIME: Duration = Duration::from_millis(250);

impl ServerState {
    pub(super) async fn run_checked(
        self: &Arc<Self>,
        range: RangeId,
        request: &BatchRequest,
        txn: &TxnMeta,
    ) -> Result<BatchResponse, RangeError> {
        let (mut commit, mut ts) = (Cow::Borrowed(request), txn.write_ts.max(txn.read_ts));
        let (end, mut pushes) = (self.env.clock.monotonic() + MAX_TIME, 0);
        loop {
            if ts > txn.read_ts {
                commit.to_mut().txn = Some(TxnMeta { read_ts: ts, write_ts: ts, ..txn.clone() });
            }
            if (pushes == 0 || !self.env.mutation(Mutant::PushedCommitUnchecked))
                && let Some(error) = self.first_failed_check(range, &commit, ts).await?
            {
                // `run` reports a malformed batch.
                let Ok(plan) = command::plan(request) else {
                    return self.run_boxed(range, request).await;
                };
                return Ok(match self.give_up(range, request, txn, &plan, error).await? {
                    Ok(responses) => BatchResponse { responses, ..BatchResponse::default() },
                    Err(error) => BatchResponse { error: Some(error), ..BatchResponse::default() },
                });
            }
            let response = self.run_boxed(range, &commit).await?;
            let may_repeat = pushes < MAX_PUSHES && self.env.clock.monotonic() < end;
            match &response.error {
                Some(error) if may_repeat && error.kind() == ErrorKind::RetryAt => {
                    (ts, pushes) = (ts.max(error.retry_ts), pushes + 1);
                }
                _ => return Ok(response),
            }
        }
    }

    /// Runs the checks of a commit at `ts` (CHECKED-COMMIT-1).
    async fn first_failed_check(
        self: &Arc<Self>,
        range: RangeId,
        commit: &BatchRequest,
        ts: u64,
    ) -> Result<Option<BatchError>, RangeError> {
        // Apart from the locks, the reads can pass an earlier commit (SERVER-PROVISIONAL-2).
        for are_locks in [true, false] {
            let requests: Vec<Request> = (commit.checks.iter())
                .filter(|it| it.lock.is_some() == are_locks && (are_locks || it.from_ts < ts))
                .map(|it| Request { kind: Some(RequestKind::Refresh(it.clone())) })
                .collect();
            if requests.is_empty() {
                continue;
            }
            let (txn, may_pass) = (commit.txn.clone(), !are_locks);
            let batch = BatchRequest { txn, requests, may_pass, ..BatchRequest::default() };
            if let Some(error) = self.run_boxed(range, &batch).await?.error {
                return Ok(Some(if are_locks { error.for_lost_lock() } else { error }));
            }
        }
        Ok(None)
    }
}
