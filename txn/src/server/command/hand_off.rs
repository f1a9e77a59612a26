//! Passes the keys of an implicitly committed transaction to their waiters. In-memory only.

use kv::clock::Timestamp;
use kv::mutant::Mutant;

use super::{BatchContext, Command};
use crate::api::{HandOff, Response};
use crate::mvcc::Finished;
use crate::server::evaluation::{Effect, Evaluation, Stop};
use crate::server::plan::{Plan, check_id, check_ts};

impl Command for HandOff {
    fn declare(&self, plan: &mut Plan, _: BatchContext<'_>) -> Result<(), String> {
        check_id(&self.txn_id)?;
        check_ts(self.commit_ts)?;
        if self.keys.is_empty() || self.commit_ts == 0 {
            return Err("a handoff requires keys and a commit timestamp".into());
        }
        // It needs no latch, because the intents stay and protect the keys.
        self.keys.iter().try_for_each(|key| plan.memory(key))
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Response, Stop> {
        let finished = Finished {
            commit_ts: Some(Timestamp::from_raw(self.commit_ts)),
            ignored: Vec::new(),
            is_staged: !evaluation.server.env.mutation(Mutant::HandoffResolvesStaged),
        };
        // The waiters that the release wakes must find the outcome.
        evaluation.effects.push(Effect::Finished { id: self.txn_id.clone(), finished });
        let (id, keys) = (self.txn_id.clone(), self.keys.clone());
        evaluation.effects.push(Effect::Release { id, keys });
        Ok(Response::default())
    }
}
