//! The fast path for local non-locking point reads, called directly by the gateway.
//!
//! Most reads are uncontended, and a batch's overhead (request, latches, queueing, response)
//! exceeds the cost of the read. On any complication, the read falls back to a batch.
//!
//! - FAST-READ-1. The read enters the timestamp cache before checking for write latches. The check
//!   sees earlier writers, and later writers see the read and write above it, so no latch is
//!   needed.
//! - FAST-READ-2. The range lookup and snapshot follow that check. Writers hold latches until
//!   applied, so the snapshot contains all earlier writes.
//! - FAST-READ-3. The intent lookup is skipped only if the range was known to be free of intents
//!   before the snapshot ([`super::intents`]). Without a latch, an intent in the snapshot could be
//!   resolved and the range marked free in between.

use std::sync::Arc;

use bytes::Bytes;
use kv::api::{Access, RangeSnapshot};
use kv::clock::Timestamp;
use kv::keys::{self, Space};
use kv::mutant::Mutant;
use kv::range::descriptor::RangeDescriptor;

use super::ServerState;
use super::view::{Leased, View};
use crate::api::{
    ContendedLock, Draw, Drawn, FastRead, FastScan, LocalServer, LockMode, LockStrength, Scan,
    TxnMeta,
};
use crate::concurrency::LatchSpan;
use crate::mvcc::{Reader, VersionRef};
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
        let eval = enter(self, txn, std::slice::from_ref(key), to_write)?;
        let lock = to_write.then_some(LockStrength::Update);
        let value =
            value(&Reader { lock, ..self.reader(View::Leased(&eval, observed), txn) }, key)?;
        note_served(self, txn, key, &value);
        Some(FastRead { value })
    }

    fn fast_read_many(
        &self,
        txn: &TxnMeta,
        observed: Option<Timestamp>,
        keys: &[Bytes],
    ) -> Vec<Option<Bytes>> {
        let (mut parts, mut rest) = (Vec::with_capacity(keys.len().min(8)), keys);
        while let Some(first) = rest.first() {
            let range = self.ranges.local_range(first);
            let count = range.map(|range| rest.partition_point(|key| range.contains_key(key)));
            let (here, later) = rest.split_at(count.unwrap_or(rest.len()));
            let Some(eval) = enter(self, txn, here, false) else { break };
            let end = keys::successor(&here[here.len() - 1]);
            let is_plain = !eval.has_intents && eval.snapshot.spans(first, &end).next().is_none();
            parts.push(Part { eval, keys: here, is_plain });
            rest = later;
        }
        let values = read_parts(self, txn, observed, &parts).unwrap_or_default();
        keys.iter().zip(&values).for_each(|(key, value)| note_served(self, txn, key, value));
        values
    }

    fn fast_read_rows(
        &self,
        txn: &TxnMeta,
        observed: Option<Timestamp>,
        span: (&Bytes, &Bytes),
        keys: &[&[u8]],
    ) -> Option<Rows> {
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
        let eval = open(self, read_ts, span, keys.len())?;
        let rows = self.reader(View::Leased(&eval, observed), txn).rows(span, keys).ok()??;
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
        self.try_scan(txn, observed, scan)
    }

    fn fast_lock(&self, txn: &TxnMeta, key: &Bytes, mode: LockMode) -> Option<FastRead> {
        self.try_lock(txn, key, mode)
    }

    fn fast_draw(&self, draw: &Draw) -> Option<Drawn> {
        let span =
            LatchSpan { start: draw.key.clone(), end: keys::successor(&draw.key), write: false };
        // A refill's latch excludes draws until its version has replaced the old one.
        let (_latch, wait) = self.latches.enter(std::slice::from_ref(&span));
        if wait.is_some() || !self.env.tasks.is_running() {
            return None;
        }
        let access = Access::read((&span.start, &span.end), self.env.clock.now());
        let eval = self.admit(self.ranges.begin_here(&access)?)?;
        // The fallback batch meets the same error and stops the store.
        self.stocks.serve(draw, &eval.snapshot, eval.has_intents).ok()?
    }

    fn local_range(&self, key: &[u8]) -> Option<Arc<RangeDescriptor>> {
        self.ranges.local_range(key)
    }

    fn contended_locks(&self) -> Vec<ContendedLock> {
        self.locks.contended()
    }

    fn set_statement_host(&self, host: std::sync::Weak<dyn crate::api::StatementHost>) {
        self.host.get_or_init(|| host);
    }
}

/// Begins a read of one range's ascending keys (FAST-READ-1). Returns `None` if a batch is needed.
fn enter(server: &ServerState, txn: &TxnMeta, wanted: &[Bytes], to_write: bool) -> Option<Leased> {
    // This mutant needs the batch path, where other tasks can interleave.
    if server.env.mutation(Mutant::LatchesOffBeforeReads) {
        return None;
    }
    let read_ts = Timestamp::from_raw(txn.read_ts);
    let (start, end) = (wanted.first()?, keys::successor(wanted.last()?));
    if !server.env.mutation(Mutant::GlanceRememberedLate) {
        wanted.iter().for_each(|key| server.reads.add_key(key, read_ts, Some(&txn.id)));
    }
    if wanted.iter().any(|key| server.latches.is_written(key))
        || to_write && !server.locks.has_nothing(start, &end)
    {
        return None;
    }
    open(server, read_ts, (start, &end), wanted.len())
}

/// The keys of one range.
struct Part<'k> {
    eval: Leased,
    keys: &'k [Bytes],
    /// They have neither intents nor range tombstones.
    is_plain: bool,
}

/// Reads the keys of several ranges with one batch of lookups, whose memory stalls overlap. Stops
/// before a key that needs a request.
fn read_parts(
    server: &ServerState,
    txn: &TxnMeta,
    observed: Option<Timestamp>,
    parts: &[Part<'_>],
) -> Option<Vec<Option<Bytes>>> {
    let all = || parts.iter().flat_map(|part| part.keys.iter().map(move |key| (part, key)));
    let count = parts.iter().map(|part| part.keys.len()).sum();
    let mut plain = Vec::with_capacity(count);
    let wanted = all().filter(|(part, _)| part.is_plain);
    plain.extend(wanted.map(|(part, key)| (&part.eval.snapshot, &key[..])));
    // A key's result, unless its newest version is above the read.
    let mut known = vec![Some(None); plain.len()];
    let read = RangeSnapshot::get_each(Space::Data, &plain, &mut |at, stored| {
        let VersionRef { ts, value, .. } = VersionRef::of(stored)?;
        known[at] = (ts.raw() <= txn.read_ts).then(|| value.map(Bytes::copy_from_slice));
        Ok(())
    });
    // The fallback batch meets the same error and stops the store.
    read.ok()?;
    let (mut known, mut values) = (known.into_iter(), Vec::with_capacity(count));
    values.extend(all().map_while(|(part, key)| {
        let known = if part.is_plain { known.next()? } else { None };
        known.or_else(|| value(&server.reader(View::Leased(&part.eval, observed), txn), key))
    }));
    Some(values)
}

fn note_served(server: &ServerState, txn: &TxnMeta, key: &Bytes, value: &Option<Bytes>) {
    if server.env.mutation(Mutant::GlanceRememberedLate) {
        server.reads.add_key(key, Timestamp::from_raw(txn.read_ts), Some(&txn.id));
    }
    observer::report(&server.env, || TxnEvent::Glanced {
        txn: txn.clone(),
        key: key.clone(),
        value: value.clone(),
    });
}

/// Takes a snapshot for `count` keys that have passed the check of FAST-READ-1 (FAST-READ-2,
/// FAST-READ-3).
fn open(
    server: &ServerState,
    ts: Timestamp,
    span: (&Bytes, &Bytes),
    count: usize,
) -> Option<Leased> {
    let findings = server.env.tasks.is_running().then(|| server.intents.findings())?;
    let mut eval = server.admit(server.ranges.begin_here(&Access::read((span.0, span.1), ts))?)?;
    eval.has_intents |=
        server.intents.findings() != findings && !server.env.mutation(Mutant::GlanceOverIntents);
    if eval.has_intents && count > 1 {
        server.intents.count_reads(eval.descriptor.id(), count - 1);
    }
    Some(eval)
}

/// Reads a key. Returns `None` if a batch is needed, which also reports an engine error.
fn value(reader: &Reader<'_>, key: &Bytes) -> Option<Option<Bytes>> {
    let (value, outcome) = reader.value(key).ok()?;
    outcome.is_final().then_some(value)
}
