//! Lets a statement that can simply run again do without its lock.

use sql_exec::sink::ResultSink;
use sql_plan::Plan;
use sql_statement::context::transaction::State;
use txn::db::StatementOptions;

use super::Session;

impl Session {
    /// True if the running statement is its whole transaction, and can simply run again.
    fn is_repeatable(&self, sink: &dyn ResultSink) -> bool {
        let State::Open(open) = &self.state else { return false };
        // A job writes its run identity in the same transaction.
        open.alone && !self.retry.follows_set && self.run_identity.is_none() && sink.can_discard()
    }

    /// Lets an UPDATE that could run again skip its lock, which the commit then replaces.
    pub(super) fn spare_lock(&mut self, plan: &Plan, sink: &dyn ResultSink) {
        if sql_exec::is_pure_update(plan)
            && self.is_repeatable(sink)
            && let State::Open(open) = &mut self.state
        {
            open.txn.configure(StatementOptions { is_optimistic: true, ..open.txn.options() });
        }
    }

    /// True if the running statement's output must be discarded unless it commits, because it may
    /// show a version that is not durable (TXN-PROVISIONAL-1).
    pub fn withholds_result(&self) -> bool {
        matches!(&self.state, State::Open(open) if open.txn.attempt().is_optimistic)
    }
}
