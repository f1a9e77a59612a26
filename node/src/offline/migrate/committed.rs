//! Reads the newest committed value of each key in a recovered format 1 cluster.

use std::sync::Arc;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::engine::{EngineError, EngineSnapshot};
use kv::keys::{self, Space};
use kv::range::bootstrap::{FIRST_DATA_RANGE, KEYSPACE_END, SYSTEM_PREFIX, SYSTEM_RANGE};
use prost::Message;
use txn::api::{TxnRecord, TxnStatus};
use txn::mvcc::{Intent, Version};

use super::source::{OldStore, recover_range};
use super::{Report, Result};

/// The catalog and data ranges, which may come from different stores.
pub(super) struct CommittedState {
    system: Arc<dyn EngineSnapshot>,
    data: Arc<dyn EngineSnapshot>,
}

impl CommittedState {
    /// Recovers both ranges from a majority of the cluster's stores.
    pub(super) fn recover(stores: &[OldStore], report: &mut Report) -> Result<Self> {
        let system = recover_range(stores, SYSTEM_RANGE, report)?;
        let state = Self { system, data: recover_range(stores, FIRST_DATA_RANGE, report)? };
        let bounds = [&[SYSTEM_PREFIX][..], &[SYSTEM_PREFIX + 1], KEYSPACE_END];
        for span in bounds.windows(2) {
            let intents = keys::engine_span(Space::Lock, span[0], span[1]);
            for entry in state.range_of(span[0]).scan(intents) {
                match state.resolve(&entry?.1)? {
                    Some(_) => report.committed_intents += 1,
                    None => report.discarded_intents += 1,
                }
            }
        }
        Ok(state)
    }

    fn range_of(&self, key: &[u8]) -> &dyn EngineSnapshot {
        if key.first() == Some(&SYSTEM_PREFIX) { &*self.system } else { &*self.data }
    }

    /// Returns the version that an intent stands for, if its transaction committed. Format 1 has
    /// no parallel commit, and keeps a committed record until all its intents are resolved.
    fn resolve(&self, stored: &Bytes) -> Result<Option<Version>> {
        let intent: Intent = decode(stored, "intent")?;
        let key = keys::engine_key(Space::RangeLocal, &intent.txn.anchor, &intent.txn.id);
        let Some(record) = self.range_of(&intent.txn.anchor).get(&key)? else { return Ok(None) };
        let record: TxnRecord = decode(&record, "transaction record")?;
        let ts = Timestamp::from_raw(record.commit_ts);
        // An intent above the commit timestamp is a late duplicate of a resolved write.
        let is_committed = record.status() == TxnStatus::Committed && intent.ts() <= ts;
        Ok(is_committed.then(|| Version::new(ts, ts, intent.value)))
    }

    /// Visits the newest version of each key with this prefix, deletions included, in no order.
    pub(super) fn scan(
        &self,
        prefix: &[u8],
        mut visit: impl FnMut(Bytes, Version) -> Result<()>,
    ) -> Result<()> {
        let range = self.range_of(prefix);
        let span = sql::row::prefix_span(prefix);
        let entries = |space| range.scan(keys::engine_span(space, &span.start, &span.end));
        let get = |space, key: &[u8]| range.get(&keys::engine_key(space, key, &[]));
        for entry in entries(Space::Data) {
            let (key, stored) = entry?;
            let key = user_key(&key)?;
            let version = Version::decode(stored)?;
            let intent = get(Space::Lock, &key)?.map(|intent| self.resolve(&intent));
            let newer = intent.transpose()?.flatten().filter(|newer| newer.ts >= version.ts);
            visit(key, newer.unwrap_or(version))?;
        }
        for entry in entries(Space::Lock) {
            let (key, stored) = entry?;
            let key = user_key(&key)?;
            if get(Space::Data, &key)?.is_none()
                && let Some(version) = self.resolve(&stored)?
            {
                visit(key, version)?;
            }
        }
        Ok(())
    }
}

fn user_key(engine_key: &Bytes) -> Result<Bytes> {
    let decoded = keys::decode_engine_key(engine_key);
    Ok(decoded.ok_or_else(|| EngineError::Corrupt("undecodable key".into()))?.0)
}

fn decode<M: Message + Default>(stored: &[u8], what: &str) -> Result<M> {
    let message = stored.strip_prefix(&[1]).and_then(|body| M::decode(body).ok());
    Ok(message.ok_or_else(|| EngineError::Corrupt(format!("undecodable {what}")))?)
}
