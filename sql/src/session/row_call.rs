//! Runs a single-row INSERT, UPDATE or DELETE that is a whole transaction as one call to the row's
//! leaseholder ([`sql_exec::DeferredRow`]).
//!
//! - R1. The call is the session's ordinary commit, so cancellation, leases and unknown outcomes
//!   are handled as for any commit.
//! - R2. After a failed call the statement runs in the ordinary way, as if for the first time.
//! - R3. No error after the commit claims that the statement has failed.

use sql_exec::DeferredRow;
use sql_exec::sink::ResultSink;
use sql_plan::Plan;
use sql_statement::context::transaction::State;
use sql_values::encoding::Encoding;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use super::Session;

impl Session {
    /// Returns whether to try [`Session::call_row`] for the statement that is about to run.
    /// An UPDATE that could run again may also skip its lock, which the commit then replaces.
    pub(super) fn may_call_row(&mut self, plan: &Plan, sink: &dyn ResultSink) -> bool {
        let is_declined = std::mem::take(&mut self.retry.is_call_declined);
        let State::Open(open) = &mut self.state else { return false };
        if !plan.writes || !open.alone || is_declined || self.retry.follows_set {
            return false;
        }
        if !open.txn.may_call_row() {
            if sink.can_discard() && self.fence.is_none() && DeferredRow::is_pure_update(plan) {
                open.txn.allow_unlocked_reads();
            }
            return false;
        }
        let present = self.settings.present();
        DeferredRow::may_fit(plan)
            // A declined call skips a value, and only values from a node's block may have such gaps.
            && (present.sequence_node_cache > Some(0) || !DeferredRow::draws_values(plan))
            // A repeated statement takes locks, so that it makes progress.
            && open.txn.failed_attempts() == 0
            && sink.can_discard()
            // An injected fault must not hide the statement's own error or result.
            && present.faults.is_none()
            // A job writes its fence in the same transaction.
            && self.fence.is_none()
            // A timeout must be able to cancel the statement with a known outcome.
            && self.within_transaction_timeout(present.statement_timeout).is_none()
            // A value that the client's encoding lacks must undo the statement.
            && (plan.columns.is_empty() || present.encoding == Encoding::UTF8)
            && !present.never_pushes_down
    }

    /// Runs and commits a statement, and returns the number of rows written. Returns `None`,
    /// without effect, if the statement must run in the ordinary way.
    pub(super) async fn call_row(
        &mut self,
        plan: &Plan,
        params: &[Datum],
        sink: &mut dyn ResultSink,
    ) -> SqlResult<Option<u64>> {
        let Some(deferred) = self.statement_context()?.defer(plan, params).await? else {
            return Ok(None);
        };
        if let Err(error) = self.finish_implicit(sink).await {
            self.retry.is_call_declined = error.is_retryable();
            return Err(error);
        }
        let finished = deferred.finish(&self.engine, self.client.connection_id);
        let (count, row) = finished.map_err(result_lost)?;
        row.iter().try_for_each(|row| sink.row(row)).map_err(result_lost)?;
        Ok(Some(count))
    }
}

/// Reports an error that followed the commit (R3).
fn result_lost(cause: SqlError) -> SqlError {
    let text = "the statement was committed, but its result could not be returned";
    SqlError::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, text).detail(cause.to_string())
}
