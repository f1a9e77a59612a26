//! Confirms or ends a wait that is part of a deadlock. Changes memory only.

use super::{BatchContext, Command};
use crate::api::{BreakWait, Response};
use crate::server::evaluation::{Evaluation, Stop};
use crate::server::plan::{Plan, check_id};

impl Command for BreakWait {
    fn declare(&self, plan: &mut Plan, _: BatchContext<'_>) -> Result<(), String> {
        check_id(&self.waiter)?;
        plan.memory(&self.key)
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Response, Stop> {
        let is_missing = !evaluation.server.note_break(self);
        Ok(Response { is_missing, ..Response::default() })
    }
}
