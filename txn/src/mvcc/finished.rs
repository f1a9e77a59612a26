//! Transaction outcomes and their effect on intents.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv::clock::Timestamp;

use super::intent::Intent;
use super::version::Version;
use crate::api::{Resolve, SequenceRange, TxnRecord, TxnStatus};

/// What one batch has learned about the owners of the intents that it met, by transaction ID.
#[derive(Debug, Default)]
pub struct Owners {
    /// The transactions that have ended.
    pub finished: BTreeMap<Bytes, Finished>,
    /// Transactions that were still open after the batch arrived, and can commit only above these
    /// timestamps.
    pub pushed: BTreeMap<Bytes, Timestamp>,
}

impl Owners {
    /// Returns whether the intent's owner was pushed to commit above `ts`.
    pub fn is_pushed_above(&self, intent: &Intent, ts: Timestamp) -> bool {
        self.pushed.get(&intent.txn.id).is_some_and(|above| ts <= *above)
    }
}

/// How a transaction ended. The outcome never changes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Finished {
    /// When it committed, if it did.
    pub commit_ts: Option<Timestamp>,
    /// Rolled-back writes.
    pub ignored: Vec<SequenceRange>,
}

impl Finished {
    /// Returns the outcome in a finalized record, otherwise `None`.
    pub fn of_record(record: &TxnRecord) -> Option<Finished> {
        match record.status() {
            TxnStatus::Committed => Some(Finished {
                commit_ts: Some(Timestamp::from_raw(record.commit_ts)),
                ignored: record.ignored.clone(),
            }),
            TxnStatus::Aborted => Some(Finished::default()),
            TxnStatus::Pending | TxnStatus::Unrecorded | TxnStatus::Staging => None,
        }
    }

    /// Returns the outcome in a `Resolve` request.
    pub fn of_resolution(resolve: &Resolve) -> Finished {
        let commit_ts = (resolve.commit_ts != 0).then_some(Timestamp::from_raw(resolve.commit_ts));
        Finished { commit_ts, ignored: resolve.ignored.clone() }
    }

    /// Returns the version that an intent resolves to, if any.
    ///
    /// An intent above the commit timestamp is not committed. It is a late duplicate of a write
    /// that was already resolved, whose version pushed the duplicate above it.
    pub fn version_of(&self, intent: &Intent) -> Option<Version> {
        let commit_ts = self.commit_ts.filter(|commit_ts| intent.ts() <= *commit_ts)?;
        let (_, value): (u32, Option<Bytes>) = intent.visible_at(u32::MAX, &self.ignored)?;
        Some(Version::new(commit_ts, intent.local_ts(), value))
    }
}
