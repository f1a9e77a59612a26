//! The fast path for local non-locking point reads, called directly by the gateway.
//!
//! Most reads are uncontended, and a batch's overhead (request, latches, queueing, response)
//! exceeds the cost of the read. On any complication, the read falls back to a batch.
//!
//! - I1. The read enters the timestamp cache before checking for write latches. The check sees
//!   earlier writers, and later writers see the read and write above it, so no latch is needed.
//! - I2. The range lookup and snapshot follow that check. Writers hold latches until applied, so
//!   the snapshot contains all earlier writes.
//! - I3. The intent lookup is skipped only if the range was known to be free of intents before the
//!   snapshot ([`super::intents`]). Without a latch, an intent in the snapshot could be resolved
//!   and the range marked free in between.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv::api::Access;
use kv::clock::Timestamp;
use kv::keys;
use kv::mutant::Mutant;

use super::ServerState;
use crate::api::{ContendedLock, FastRead, FastScan, LocalServer, LockMode, Scan, TxnMeta};
use crate::mvcc::{Owners, Reader};
use crate::observer::{self, TxnEvent};
use crate::rows::Rows;

/// From this many keys on, one timestamp cache entry covers a read of rows. Separate entries would
/// soon evict others, which delays the timestamps of all writers.
const MIN_KEYS_PER_SPAN: usize = 16;

impl LocalServer for ServerState {
    fn fast_read(
        &self,
        txn: &TxnMeta,
        observed: Option<Timestamp>,
        key: &Bytes,
        to_write: bool,
    ) -> Option<FastRead> {
        let mut read = None;
        let found = &mut |value| read = Some(FastRead { value });
        read_keys(self, txn, observed, std::slice::from_ref(key), to_write, found)?;
        read
    }

    fn fast_read_many(
        &self,
        txn: &TxnMeta,
        observed: Option<Timestamp>,
        keys: &[Bytes],
    ) -> Option<Vec<Option<Bytes>>> {
        let range = self.ranges.local_range(keys.first()?);
        let count = range.map(|range| keys.partition_point(|key| range.contains_key(key)));
        let keys = &keys[..count.unwrap_or(keys.len())];
        let mut values = Vec::with_capacity(keys.len());
        read_keys(self, txn, observed, keys, false, &mut |value| values.push(value))?;
        Some(values)
    }

    fn fast_read_rows(
        &self,
        txn: &TxnMeta,
        observed: Option<Timestamp>,
        span: (&Bytes, &Bytes),
        keys: &[&[u8]],
    ) -> Option<Rows> {
        if !self.env.tasks.is_running() {
            return None;
        }
        let read_ts = Timestamp::from_raw(txn.read_ts);
        if keys.len() < MIN_KEYS_PER_SPAN {
            keys.iter().for_each(|key| self.reads.add_key(key, read_ts, Some(&txn.id)));
        } else {
            self.reads.add(span.0, span.1, read_ts, Some(&txn.id));
        }
        if self.latches.written_within(span.0, span.1).is_some()
            && keys.iter().any(|key| self.latches.is_written(key))
        {
            return None;
        }
        let read = |reader: &Reader<'_>| reader.rows(span, keys).ok().flatten();
        let rows = with_reader(self, txn, observed, span, (keys.len(), false), read)?;
        let mut found = rows.iter().peekable();
        for key in keys {
            observer::report(&self.env, || TxnEvent::Glanced {
                txn: txn.clone(),
                key: Bytes::copy_from_slice(key),
                value: found.next_if(|row| row.0 == *key).map(|row| Bytes::copy_from_slice(row.1)),
            });
        }
        Some(rows)
    }

    fn fast_scan(
        &self,
        txn: &TxnMeta,
        observed: Option<Timestamp>,
        scan: Scan,
    ) -> Option<FastScan> {
        super::fast_scan::try_scan(self, txn, observed, scan)
    }

    fn fast_lock(&self, txn: &TxnMeta, key: &Bytes, mode: LockMode) -> Option<FastRead> {
        super::fast_lock::try_lock(self, txn, key, mode)
    }

    fn contended_locks(&self) -> Vec<ContendedLock> {
        self.locks.contended()
    }
}

/// Passes the value of each ascending key to `found`. Returns `None` if a batch is needed.
fn read_keys(
    server: &ServerState,
    txn: &TxnMeta,
    observed: Option<Timestamp>,
    wanted: &[Bytes],
    to_write: bool,
    found: &mut dyn FnMut(Option<Bytes>),
) -> Option<()> {
    // This mutant needs the batch path, where other tasks can interleave.
    let is_slow = server.env.mutation(Mutant::LatchesOffBeforeReads);
    if is_slow || !server.env.tasks.is_running() {
        return None;
    }
    let read_ts = Timestamp::from_raw(txn.read_ts);
    let (start, end) = (wanted.first()?, keys::successor(wanted.last()?));
    let is_late = server.env.mutation(Mutant::GlanceRememberedLate);
    if !is_late {
        wanted.iter().for_each(|key| server.reads.add_key(key, read_ts, Some(&txn.id)));
    }
    if wanted.iter().any(|key| server.latches.is_written(key))
        || to_write && !server.locks.has_nothing(start, &end)
    {
        return None;
    }
    with_reader(server, txn, observed, (start, &end), (wanted.len(), to_write), |reader| {
        for key in wanted {
            // The fallback batch meets the same error and stops the store.
            let (value, outcome) = reader.value(key).ok()?;
            if is_late {
                server.reads.add_key(key, read_ts, Some(&txn.id));
            }
            if !outcome.conflicts.is_empty() || outcome.uncertain.is_some() {
                return None;
            }
            observer::report(&server.env, || TxnEvent::Glanced {
                txn: txn.clone(),
                key: key.clone(),
                value: value.clone(),
            });
            found(value);
        }
        Some(())
    })
}

/// Takes a snapshot for `count` keys that have passed the check of I1.
fn with_reader<T>(
    server: &ServerState,
    txn: &TxnMeta,
    observed: Option<Timestamp>,
    (start, end): (&Bytes, &Bytes),
    (count, to_write): (usize, bool),
    read: impl FnOnce(&Reader<'_>) -> Option<T>,
) -> Option<T> {
    let read_ts = Timestamp::from_raw(txn.read_ts);
    let findings = server.intents.findings();
    let eval = server.ranges.begin_here(&Access::read((start, end), read_ts))?;
    if server.unread.has(&eval.descriptor) {
        return None;
    }
    if count > 1 {
        server.intents.count_reads(eval.descriptor.id(), count - 1);
    }
    let reader = Reader {
        snapshot: &eval.snapshot,
        has_intents: server.may_have_intents(&eval.descriptor)
            || server.intents.findings() != findings
                && !server.env.mutation(Mutant::GlanceOverIntents),
        overlay: &BTreeMap::new(),
        txn_id: &txn.id,
        sequence: txn.sequence,
        ignored: &txn.ignored,
        owners: &Owners::default(),
        read_ts,
        uncertainty: server.uncertainty(txn, observed, &eval.lease),
        dead: &[],
        dead_min: usize::MAX,
        locking: to_write,
    };
    read(&reader)
}
