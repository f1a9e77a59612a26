//! Transactions whose recovered values reveal exactly which of them were kept.
//!
//! An update overwrites a few registers with its own ID and remembers their previous values,
//! so each recovered register leads back through all its writers. A short-lived key is written
//! once and later deleted by a range tombstone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::Bytes;
use kv::clock::{Clock, Timestamp};
use kv::range::bootstrap::DATA_PREFIX;
use txn::db::{Access, Db, Flush, TxnError, TxnOptions, bulk};
use txn::ingest::{IngestError, IngestOptions};

/// The key space has this many slots, and splits only between them.
pub(super) const SLOTS: u8 = 6;

pub(super) fn key(slot: u8, name: &str) -> Bytes {
    [&[DATA_PREFIX, b'a' + slot], name.as_bytes()].concat().into()
}

#[derive(Clone, Copy, Debug)]
enum Fate {
    Committed(Timestamp),
    /// Written at or before this time; a retry may have found the run in place.
    Ingested(Timestamp),
    Failed,
    Unknown,
}

impl Fate {
    fn of(result: &Result<Timestamp, TxnError>) -> Fate {
        match result {
            Ok(ts) => Fate::Committed(*ts),
            Err(TxnError::Ambiguous) => Fate::Unknown,
            Err(_) => Fate::Failed,
        }
    }

    /// Whether a recovery to `cut` must keep the transaction, if that is known.
    fn is_kept(self, cut: Timestamp) -> Option<bool> {
        match self {
            Fate::Committed(ts) => Some(ts <= cut),
            Fate::Ingested(ts) => (ts <= cut).then_some(true),
            Fate::Failed => Some(false),
            Fate::Unknown => None,
        }
    }
}

struct Update {
    previous: BTreeMap<Bytes, Option<Bytes>>,
    fate: Fate,
}

#[derive(Default)]
struct Records {
    /// By the value written. An update is recorded when it starts to commit.
    updates: BTreeMap<Bytes, Update>,
    /// The write and the deletion of each short-lived key.
    short_lived: BTreeMap<Bytes, [Fate; 2]>,
}

/// What the clients know about their transactions.
#[derive(Clone, Default)]
pub(super) struct Ledger(Arc<Mutex<Records>>);

impl Ledger {
    fn records(&self) -> MutexGuard<'_, Records> {
        self.0.lock().expect("no panic while the ledger is held")
    }

    /// Updates registers. With a `delay`, writes intents and commits that much later.
    pub(super) async fn update(
        self,
        (db, clock): (Db, Clock),
        keys: BTreeSet<Bytes>,
        delay: Option<Duration>,
    ) -> Result<Timestamp, TxnError> {
        let mut txn = db.begin(TxnOptions::default());
        let (id, mut previous) = (txn.meta().id.clone(), BTreeMap::new());
        for key in keys {
            previous.insert(key.clone(), txn.read(key.clone(), Access::FOR_UPDATE).await?);
            txn.put(key, id.clone())?;
        }
        if let Some(delay) = delay {
            txn.flush(Flush::Complete).await?;
            clock.sleep(delay).await;
        }
        self.records().updates.insert(id.clone(), Update { previous, fate: Fate::Unknown });
        let result = txn.commit().await;
        self.records().updates.entry(id).and_modify(|update| update.fate = Fate::of(&result));
        result
    }

    /// Writes or ingests a new key, and deletes it after `lifetime`.
    pub(super) async fn write_and_erase(
        self,
        (db, clock): (Db, Clock),
        key: Bytes,
        ingests: bool,
        lifetime: Duration,
    ) -> Result<Timestamp, IngestError> {
        let written = if ingests {
            let mut ingester = db.ingester(IngestOptions::default());
            ingester.push(&key, &key)?;
            Fate::Ingested(ingester.finish().await?.max_ts)
        } else {
            let mut txn = db.begin(TxnOptions::default());
            txn.put(key.clone(), key.clone())?;
            Fate::Committed(txn.commit().await?)
        };
        self.records().short_lived.insert(key.clone(), [written, Fate::Failed]);
        clock.sleep(lifetime).await;
        let mut txn = db.begin(TxnOptions::default());
        bulk::delete_spans(&mut txn, [(key.clone(), kv::keys::successor(&key))])?;
        self.records().short_lived.insert(key.clone(), [written, Fate::Unknown]);
        let result = txn.commit().await;
        self.records().short_lived.insert(key, [written, Fate::of(&result)]);
        Ok(result?)
    }

    /// Checks that `rows` are the result of exactly the commits up to `cut`.
    pub(super) fn check(
        &self,
        rows: &BTreeMap<Bytes, Bytes>,
        cut: Timestamp,
    ) -> anyhow::Result<()> {
        let records = self.records();
        let mut kept_writes: BTreeMap<&Bytes, usize> = BTreeMap::new();
        for (key, value) in rows.iter().filter(|(key, value)| key != value) {
            let mut writer = Some(value);
            while let Some(id) = writer {
                let previous = records.updates.get(id).and_then(|update| update.previous.get(key));
                writer =
                    previous.with_context(|| format!("{key:?} has an uncommitted value"))?.as_ref();
                *kept_writes.entry(id).or_default() += 1;
            }
        }
        for (id, Update { previous, fate }) in &records.updates {
            let (kept, all) = (kept_writes.get(id).copied().unwrap_or(0), previous.len());
            let expected = if fate.is_kept(cut).unwrap_or(kept > 0) { all } else { 0 };
            ensure!(kept == expected, "{kept} of {all} writes of an update were kept: {fate:?}");
        }
        for (key, fates) in &records.short_lived {
            if let [Some(is_written), Some(is_erased)] = fates.map(|fate| fate.is_kept(cut)) {
                let exists = rows.contains_key(key);
                ensure!(
                    exists == (is_written && !is_erased),
                    "{key:?} exists: {exists}; {fates:?}"
                );
            }
        }
        Ok(())
    }
}
