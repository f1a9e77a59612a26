//! Declines the row call of a gateway of release 0.2.0, which then runs its statement itself.

use super::{BatchContext, Command};
use crate::api::Response;
use crate::processor::ModifyRow;
use crate::server::evaluation::{Evaluation, Stop};
use crate::server::plan::Plan;

impl Command for ModifyRow {
    fn declare(&self, plan: &mut Plan, _: BatchContext<'_>) -> Result<(), String> {
        plan.memory(&self.key)
    }

    fn evaluate(&self, _: &mut Evaluation<'_>) -> Result<Response, Stop> {
        Ok(Response { skipped: true, ..Response::default() })
    }
}
