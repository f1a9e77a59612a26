//! When garbage goes: the queue of a lease holder, and what holds it up.
//!
//! An old version is garbage once nobody reads as of so long ago any more: for how long it is kept says the range's rule ([`crate::rules`]),
//! or the node. Flow, every few seconds:
//!
//! 1. Each gateway says since when its oldest transaction runs, if that is long: a *protection*, a key in the system range with a time at
//!    which it ends by itself.
//! 2. Each lease holder looks which of its ranges have old versions. For those it reads the protections, and raises
//!    the range's floor to the garbage age before now, or below all that is protected. Then it collects what lies beneath
//!    ([`Server::collect`]).
//! 3. Intents and records that nobody has touched for long belong to transactions whose gateways are gone. They are cleaned up after as
//!    their gateways would have. A range that had none is looked at again when something has happened there.
//!
//! - P1. The floor comes first: whoever would miss what is collected is refused from then on (I6 of `kv::seam`, 72000 to clients).
//! - P2. A transaction's protection is there before the floor could come to it: it is made at a quarter of the age, and read
//!   right before a floor is raised. If it could not be made, P1 holds nevertheless.
//!
//! What it costs: a range is gone through when old versions are an eighth of it, and eight times an age at most; with fewer, once in four.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kv::clock::Timestamp;
use kv::env::Env;
use kv::ids::RangeId;
use kv::range::bootstrap::SYSTEM_PREFIX;
use kv::seam::{HeldRange, Ranges};

use crate::db::{Db, TxnError, TxnOptions};
use crate::server::Server;

/// The protections: the span of the system range that is the transaction layer's own.
const PROTECTIONS: [[u8; 2]; 2] = [[SYSTEM_PREFIX, 1], [SYSTEM_PREFIX, 2]];
const VERSION: u8 = 1;
/// More gateways than any cluster has.
const PROTECTIONS_MAX: usize = 100_000;

/// When garbage goes.
#[derive(Clone, Debug)]
pub struct GarbageConfig {
    /// So long ago anybody may read, where no rule says anything else.
    pub age: Duration,
    /// After so long without a sign of life, what a transaction has left is cleaned up. More than an abandoned one may
    /// take until others give it up.
    pub abandoned_after: Duration,
}

impl GarbageConfig {
    /// With this age.
    pub fn with_age(age: Duration) -> Self {
        GarbageConfig { age, abandoned_after: Duration::from_secs(60) }
    }
}

/// Pause between two looks: little beside the shortest age that there is.
fn interval(shortest: Duration) -> Duration {
    (shortest / 16).clamp(Duration::from_millis(500), Duration::from_secs(60))
}

impl Default for GarbageConfig {
    /// Four hours: a night's backup or a long report is over by then.
    fn default() -> Self {
        Self::with_age(Duration::from_secs(4 * 3_600))
    }
}

/// A node's queue of garbage.
pub struct Collector {
    /// The node's injected world.
    pub env: Env,
    /// Its settings.
    pub config: GarbageConfig,
    /// The ranges that it may hold.
    pub ranges: Arc<dyn Ranges>,
    /// Who evaluates on them.
    pub server: Arc<Server>,
    /// The gateway whose transactions are protected.
    pub db: Db,
}

impl Collector {
    /// Collects for as long as the node lives.
    pub async fn run(self) {
        let (mut protection, mut shortest) = (None, self.config.age);
        // Ranges in which transactions have left nothing, and what was applied then.
        let mut clean: BTreeMap<RangeId, u64> = BTreeMap::new();
        loop {
            self.env.clock.sleep(interval(shortest)).await;
            let (now, rules) = (self.env.clock.now(), self.ranges.rules());
            if let Some(rules) = &rules {
                shortest = rules.garbage_age_min(self.config.age);
            }
            protection = self.protect(now, shortest, protection).await;
            let held = self.ranges.held();
            let mut dirty = std::mem::take(&mut clean);
            for range in &held {
                let (id, index) = (range.descriptor.id(), range.applied_index);
                if dirty.remove(&id) == Some(index) || self.clean_up(range, now).await {
                    clean.insert(id, index);
                }
            }
            // Without them nobody knows what is kept for longer than elsewhere.
            let Some(rules) = rules else { continue };
            let age = |range: &HeldRange| {
                rules.garbage_age(&range.descriptor.start, &range.descriptor.end, self.config.age)
            };
            let due = |range: &HeldRange, protected: Option<Timestamp>| {
                let (age, last) = (age(range), protected.map(|ts| ts.prev().unwrap_or_default()));
                let target = now.saturating_sub(age);
                let target = last.map_or(target, |last| last.min(target));
                is_due(range, target, age).then_some(target)
            };
            if held.iter().any(|range| due(range, None).is_some()) {
                // Without an answer nothing is known to be garbage.
                let Ok(protected) = self.protected(now).await else { continue };
                for range in &held {
                    if let Some(target) = due(range, protected) {
                        self.collect(range, target).await;
                    }
                }
            }
        }
    }

    async fn collect(&self, range: &HeldRange, target: Timestamp) {
        let id = range.descriptor.id();
        if self.ranges.raise_floor(id, target).await.is_err() {
            // It has another holder now.
            return;
        }
        match self.server.collect(&range.descriptor).await {
            Ok(0) => {}
            Ok(bytes) => tracing::info!(range = %id, bytes, "garbage was collected"),
            // The next look begins anew.
            Err(refusal) => tracing::debug!(range = %id, why = refusal.message, "not collected"),
        }
    }

    /// What transactions have left whose gateways are gone. True: none has left anything, gone or not.
    async fn clean_up(&self, range: &HeldRange, now: Timestamp) -> bool {
        let before = now.saturating_sub(self.config.abandoned_after);
        // What is left this time is found the next time.
        let resolved = self.server.resolve_abandoned(&range.descriptor, before).await;
        let Ok((records, has_none)) = self.server.old_records(&range.descriptor, before).await
        else {
            return false;
        };
        for (anchor, id, record) in records {
            self.db.clean_up(anchor, id, record).await;
        }
        has_none && resolved == Ok(true)
    }

    /// Makes, renews or removes this gateway's protection, if it is not as it should be. Says which there is. `age` is the
    /// shortest anywhere: nobody knows what a transaction reads next.
    async fn protect(
        &self,
        now: Timestamp,
        age: Duration,
        old: Option<Protection>,
    ) -> Option<Protection> {
        let oldest = self.db.oldest_running();
        let oldest = oldest.filter(|ts| *ts < now.saturating_sub(age / 4));
        let lasts = age / 4 + 2 * interval(age);
        let is_good =
            |old: &Protection| Some(old.ts) == oldest && now.saturating_add(lasts / 2) < old.until;
        if old.as_ref().map_or(oldest.is_none(), is_good) {
            return old;
        }
        let new = oldest.map(|ts| Protection { ts, until: now.saturating_add(lasts) });
        let value = new.as_ref().map(Protection::encode);
        let mut key = BytesMut::from(&PROTECTIONS[0][..]);
        key.put_u64(self.env.node_id.0);
        let key = key.freeze();
        let written: Result<(), TxnError> = self
            .db
            .run(TxnOptions::default(), |txn| {
                let (key, value) = (key.clone(), value.clone());
                Box::pin(async move {
                    match value {
                        Some(value) => txn.put(key, value),
                        None => txn.delete(key),
                    }
                })
            })
            .await;
        // What is not known to be written is written again.
        if written.is_ok() { new } else { Some(Protection::default()) }
    }

    /// The earliest time that anybody has protected.
    async fn protected(&self, now: Timestamp) -> Result<Option<Timestamp>, TxnError> {
        let [start, end] = PROTECTIONS.map(|bound| Bytes::copy_from_slice(&bound));
        let rows = self
            .db
            .run(TxnOptions::default(), |txn| {
                let (start, end) = (start.clone(), end.clone());
                Box::pin(async move { txn.scan(start, end, PROTECTIONS_MAX).await })
            })
            .await?;
        let own = self.db.oldest_running();
        let others = rows.into_iter().filter_map(|row| match Protection::decode(row.value) {
            Some(other) => (now < other.until).then_some(other.ts),
            // Of a later build: who knows.
            None => Some(Timestamp::ZERO),
        });
        Ok(others.chain(own).min())
    }
}

/// Is a range worth to be gone through, if everything up to `target` is garbage?
fn is_due(range: &HeldRange, target: Timestamp, age: Duration) -> bool {
    let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
    let behind_ms = target.wall_ms().saturating_sub(range.floor.wall_ms());
    let has_garbage = range.size.history > 0 || range.span_entries > 0;
    let is_much = range.size.history >= range.size.data / 8;
    let pause_ms = if is_much { age_ms / 8 } else { age_ms.saturating_mul(4) };
    has_garbage && behind_ms > pause_ms
}

/// A gateway may read as of `ts` or later, and that is to be heeded for a while.
#[derive(Clone, Copy, Debug, Default)]
struct Protection {
    ts: Timestamp,
    until: Timestamp,
}

impl Protection {
    /// A version, and both times.
    fn encode(&self) -> Bytes {
        let mut value = BytesMut::with_capacity(17);
        value.put_u8(VERSION);
        value.put_u64(self.ts.raw());
        value.put_u64(self.until.raw());
        value.freeze()
    }

    fn decode(mut value: Bytes) -> Option<Protection> {
        if value.try_get_u8().ok()? != VERSION {
            return None;
        }
        let mut read = || value.try_get_u64().map(Timestamp::from_raw).ok();
        Some(Protection { ts: read()?, until: read()? })
    }
}

#[cfg(test)]
mod tests {
    use kv::sim::damage::damaged;

    use super::*;

    #[test]
    fn a_protection_that_is_cut_short_or_of_another_version_is_none() {
        let whole = Protection::default().encode();
        for bytes in damaged(&whole) {
            let is_whole = bytes.len() >= whole.len() && bytes[0] == VERSION;
            assert_eq!(Protection::decode(bytes).is_some(), is_whole);
        }
    }
}
