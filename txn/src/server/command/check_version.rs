//! Checks that a version which was read while it was provisional has not been lost
//! (`server::provisional`).
//!
//! - CHECK-VERSION-1. The timestamp identifies the version. The read is in the timestamp cache, so
//!   any other write of the key lands above it, and so does a second attempt of the lost commit.

use kv::clock::Timestamp;
use kv::mutant::Mutant;

use super::{BatchContext, Command};
use crate::api::{CheckVersion, Response};
use crate::mvcc::{self, Version};
use crate::server::evaluation::{Evaluation, Stop, refresh_failed};
use crate::server::plan::{Plan, check_ts};

impl Command for CheckVersion {
    fn declare(&self, plan: &mut Plan, _: BatchContext<'_>) -> Result<(), String> {
        check_ts(self.ts)?;
        plan.memory(&self.key)?;
        plan.key(&self.key, false)
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Response, Stop> {
        evaluation.check_version(self, None).map(|()| Response::default())
    }
}

impl Evaluation<'_> {
    /// Fails unless the key has the version, or is certain to if this evaluation commits. If that
    /// writes the key, `written` is the version that it replaces.
    pub(in crate::server) fn check_version(
        &self,
        CheckVersion { key, ts }: &CheckVersion,
        written: Option<&Option<Version>>,
    ) -> Result<(), Stop> {
        let snapshot = &self.eval.snapshot;
        let ts = Timestamp::from_raw(*ts);
        let newest = match written {
            Some(replaced) => replaced.as_ref().map(|version| version.ts),
            // Without a write of the key, the commit could succeed although the version is lost
            // (SERVER-PROVISIONAL-4).
            None if !self.predecessors.is_empty() => return Err(Stop::Unsettled),
            None => mvcc::newest(snapshot, key)?.map(|version| version.ts),
        };
        if newest == Some(ts)
            || mvcc::has_older(snapshot, key, ts, ts.prev().unwrap_or_default())?
            || self.server.env.mutation(Mutant::LostVersionUnchecked)
        {
            return Ok(());
        }
        let message = "the transaction updated a row whose previous update was lost in a failure";
        Err(refresh_failed(key, message))
    }
}
