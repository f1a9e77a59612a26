//! Writes an *amendment*: a committed version whose value means the same to all who can read the
//! one before it. An index build stores the values of its expressions in rows this way.
//!
//! - AMEND-1. An amendment replaces only the version that its sender has read, and never passes an
//!   intent. It therefore undoes no write, however late it arrives.
//! - AMEND-2. It is above all reads of its key and the closed timestamp, so that each snapshot
//!   keeps its bytes, and feeds and backups find it like any commit.
//! - AMEND-3. It keeps the time of the last change ([`Version::changed`]). Refreshes and the checks
//!   of lost locks use that time, so it fails no transaction, and may ignore all locks.
//!
//! HAZARD: a transaction that read the earlier value may overwrite the amendment. The sender must
//! exclude such writers, or have them write the new form themselves.

use kv::clock::Timestamp;

use super::{BatchContext, Command};
use crate::api::{Amend, ErrorKind, MAX_VALUE_BYTES, Response};
use crate::mvcc::{self, Version, intent};
use crate::server::evaluation::{Conflict, Evaluation, Mode, Stop, error};
use crate::server::plan::Plan;

impl Command for Amend {
    fn declare(&self, plan: &mut Plan, batch: BatchContext<'_>) -> Result<(), String> {
        batch.txn()?;
        // The evaluation does not see the batch's own versions.
        let ascends = plan.spans.last().is_none_or(|last| last.is_before(&self.key));
        if !ascends || self.value.len() > MAX_VALUE_BYTES {
            return Err("malformed amendment".into());
        }
        plan.put_key(&self.key)
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Response, Stop> {
        admit(evaluation)?;
        let txn = evaluation.txn()?;
        let eval = evaluation.eval;
        let key = &self.key;
        let skipped = Response { skipped: true, ..Response::default() };
        let (found, newest) = match evaluation.ahead.find(key) {
            Some(found) => found,
            None => (intent::get(&eval.snapshot, key)?, mvcc::newest(&eval.snapshot, key)?),
        };
        if let Some(found) = found {
            if found.txn.id == txn.id {
                return Ok(skipped);
            }
            // Only a waiter that wants to write has a finished transaction's intent resolved.
            let found = vec![(key.clone(), found)];
            evaluation.discovered(&found);
            return Err(Stop::Conflict(Conflict::Intents { found, mode: Some(Mode::WRITE) }));
        }
        let erased_ts = mvcc::erased_at(&eval.snapshot, key)?;
        let Some(newest) = newest.filter(|newest| newest.ts > erased_ts) else {
            return Ok(skipped);
        };
        if newest.ts > evaluation.read_ts {
            // An earlier delivery has written this value.
            let is_done =
                newest.changed <= evaluation.read_ts && newest.value.as_ref() == Some(&self.value);
            evaluation.write_ts = evaluation.write_ts.max(newest.ts);
            return Ok(if is_done { Response::default() } else { skipped });
        }
        if !newest.value.as_ref().is_some_and(|stored| self.is_based_on(stored)) {
            return Ok(skipped);
        }
        // Even an equal value is written, because that refuses the late requests of others
        // (AMEND-1).
        let read =
            evaluation.server.reads.max_since(key, evaluation.read_ts).0.max(evaluation.read_ts);
        let ts = evaluation.write_ts.max(read.next()).max(evaluation.above_closed());
        evaluation.write_ts = ts;
        evaluation.batch_ts = ts;
        let version = Version::new(ts, evaluation.written_by(), Some(self.value.clone()));
        let version = Version { changed: newest.changed, ..version };
        mvcc::put_version_over(&mut evaluation.batch, key.clone(), &version, Some(&newest));
        Ok(Response::default())
    }
}

/// Runs the checks that do not depend on the key.
fn admit(evaluation: &Evaluation<'_>) -> Result<(), Stop> {
    let refuse = |kind, message: String| error(kind, Timestamp::ZERO, &message);
    let Some(shortage) = evaluation.shortage else { return Ok(()) };
    let message = format!("could not write rows: the disk of {} is nearly full", shortage.node);
    Err(refuse(ErrorKind::DiskFull, message))
}
