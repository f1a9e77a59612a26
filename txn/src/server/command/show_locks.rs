//! Lists lock holders and waiters in a span. In-memory only.

use super::{BatchContext, Command};
use crate::api::{Response, ShowLocks};
use crate::server::evaluation::{Evaluation, Stop};
use crate::server::plan::Plan;

/// Maximum number of locks listed.
const SHOWN_LOCKS: usize = 10_000;

impl Command for ShowLocks {
    fn declare(&self, plan: &mut Plan, _: BatchContext<'_>) -> Result<(), String> {
        plan.memory_of(&self.span)
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Response, Stop> {
        let (start, end) = (&self.span.start, &self.span.end);
        let locks = evaluation.server.locks.show(start, end, SHOWN_LOCKS);
        Ok(Response { locks, ..Response::default() })
    }
}
