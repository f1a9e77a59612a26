//! The fast path for short reads, called directly by a local gateway.
//!
//! Most reads are uncontended, and a batch's overhead (request, latches, queueing, response)
//! exceeds the cost of the read. On any complication, the read falls back to a batch.
//!
//! A scan or a locking read takes the steps of a batch with one request, under the same latch, but
//! builds no request or response. Where the batch would wait, fail or demand a refresh, it gives up
//! without effect. The batch then also reports an engine error. A scan needs the latch, because only
//! its result tells which span enters the timestamp cache. A plain point read needs none:
//!
//! - FAST-READ-1. The read enters the timestamp cache before checking for write latches. The check
//!   sees earlier writers, and later writers see the read and write above it, so no latch is
//!   needed.
//! - FAST-READ-2. The range lookup and snapshot follow that check. Writers hold latches until
//!   applied, so the snapshot contains all earlier writes.
//! - FAST-READ-3. The intent lookup is skipped only if the range was known to be free of intents
//!   before the snapshot ([`super::intents`]). Without a latch, an intent in the snapshot could be
//!   resolved and the range marked free in between.
//! - FAST-READ-4. The reads of a [`ReadSeries`] share a lease check and a snapshot while their
//!   range applies nothing. Each checks that after the latches, in place of FAST-READ-2.

use std::sync::Arc;

use bytes::Bytes;
use kv::api::Access;
use kv::clock::Timestamp;
use kv::keys;
use kv::mutant::Mutant;
use kv::range::descriptor::RangeDescriptor;

use super::markers::Creation;
use super::read::answer;
use super::view::{Leased, View};
use super::wait::alone;
use super::{ServerState, scan_load};
use crate::api::{
    ContendedLock, Draw, Drawn, FastScan, Get, LocalServer, LockMode, LockStrength, ReadSeries,
    RequestKind, Scan, Span, TxnMeta,
};
use crate::concurrency::{LatchGuard, LatchSpan, Passes, owned};
use crate::mvcc::{Order, Outcome, Reader};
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
        mut series: Option<&mut ReadSeries>,
    ) -> Option<Option<Bytes>> {
        let end = keys::successor(key);
        if to_write {
            self.locks.has_nothing(key, &end).then(|| self.locks.note_kept(key, txn))?;
        }
        let eval = enter(self, txn, (key, &end), &[&key[..]], false, series.as_deref_mut())?;
        // A fence that has missed this read had its latch by then, or has its lock now (FENCE-2).
        if to_write && !self.locks.has_nothing(key, &end) {
            return None;
        }
        let lock = to_write.then_some(LockStrength::Update);
        let reader = Reader { lock, ..self.reader(View::Leased(&eval, observed), txn) };
        // The fallback batch reports an engine error.
        let (value, outcome) = reader.value(key).ok()?;
        outcome.is_final().then(|| note_served(self, txn, key, value.as_deref()))?;
        eval.pause(series);
        Some(value)
    }

    fn fast_read_many(
        &self,
        txn: &TxnMeta,
        observed: Option<Timestamp>,
        keys: &[Bytes],
        mut series: Option<&mut ReadSeries>,
    ) -> Vec<Option<Bytes>> {
        let mut values = Vec::with_capacity(keys.len());
        while let rest @ [first, ..] = &keys[values.len()..]
            && let Some(range) = self.ranges.local_range(first)
        {
            let count = rest.partition_point(|key| range.contains_key(key)).max(1);
            let here: Vec<&[u8]> = rest[..count].iter().map(|key| &key[..]).collect();
            let span = (first, &keys::successor(here[count - 1]));
            let read = read_rows(self, txn, observed, span, &here, false, series.as_deref_mut());
            let Some(rows) = read else { break };
            let mut found = rows.to_vec().into_iter().peekable();
            for key in here {
                values.push(found.next_if(|row| row.key == key).map(|row| row.value));
            }
        }
        values
    }

    fn fast_read_rows(
        &self,
        txn: &TxnMeta,
        observed: Option<Timestamp>,
        span: (&Bytes, &Bytes),
        keys: &[&[u8]],
    ) -> Option<Rows> {
        read_rows(self, txn, observed, span, keys, keys.len() >= MIN_KEYS_PER_SPAN, None)
    }

    fn fast_scan(
        &self,
        txn: &TxnMeta,
        observed: Option<Timestamp>,
        mut scan: Scan,
        mut series: Option<&mut ReadSeries>,
    ) -> Option<FastScan> {
        // This mutant needs the batch path, where other tasks can interleave.
        if self.env.mutation(Mutant::LatchesOffBeforeReads)
            || self.is_served_elsewhere(&scan.span.start, series.as_deref())
        {
            return None;
        }
        let latch = |Span { start, end }: &Span, series: Option<&mut ReadSeries>| {
            let latch = self.latches.try_scan(start, end)?;
            Some((latch, self.admit_latched(txn, (start, end), series)?))
        };
        let latched = latch(&scan.span, series.as_deref_mut());
        let (_latch, eval) = latched.or_else(|| {
            // If the page reaches the nearest writer, the gateway asks for the rest.
            scan = self.before_writers(&scan)?;
            latch(&scan.span, None)
        })?;
        let reader = self.reader(View::Leased(&eval, observed), txn);
        let (span, read_ts) = ((&scan.span.start, &scan.span.end), reader.read_ts);
        let order = if scan.reverse { Order::Descending } else { Order::Ascending };
        let found = self.scan(reader, span, order, (scan.limit as usize, None), &[]);
        let (mut outcome, covered) = found.ok().filter(|(it, _)| it.is_final())?;
        if !self.env.mutation(Mutant::ScansForgotten) {
            self.reads.add(&covered.start, &covered.end, read_ts, Some(&txn.id));
        }
        let rows = std::mem::take(&mut outcome.rows).finish();
        scan_load::note_bytes(&*self.ranges, eval.descriptor.id(), rows.bytes() as u64);
        if self.env.tasks.observer().is_some() {
            outcome.rows.append(rows.clone());
            self.report_read(&eval, txn, RequestKind::Scan(scan), outcome);
        }
        eval.pause(series);
        Some(FastScan { rows, covered })
    }

    fn fast_lock(&self, txn: &TxnMeta, key: &Bytes, mode: LockMode) -> Option<Option<Bytes>> {
        self.lock_at_once(txn, key, mode, true)
    }

    fn fast_lock_unwritten(&self, txn: &TxnMeta, key: &Bytes, mode: LockMode) -> bool {
        self.lock_at_once(txn, key, mode, false).is_some()
    }

    fn fast_unlock(&self, txn: &TxnMeta, key: &Bytes) -> bool {
        let span = Span { start: key.clone(), end: keys::successor(key) };
        let Some(_latched) = self.try_write_latch(txn, span) else { return false };
        // A drain stores locks without telling their owners.
        if self.locks.is_replicated(key, &txn.id) || self.locks.may_be_spilled(key) {
            return false;
        }
        self.locks.release(key, &txn.id);
        true
    }

    fn fast_draw(&self, draw: &Draw) -> Option<Drawn> {
        let span =
            LatchSpan { start: draw.key.clone(), end: keys::successor(&draw.key), write: false };
        let passes = match self.env.mutation(Mutant::DrawPassesProposal) {
            true => Passes::All,
            false => self.stocks.passes(&draw.key),
        };
        let (latch, wait) = self.latches.enter_passing(std::slice::from_ref(&span), passes);
        if !self.env.tasks.is_running() {
            return None;
        }
        // The snapshot follows, so it has every commit that is missing here.
        let passed = wait.is_none().then(|| latch.predecessors());
        let access = Access::read((&span.start, &span.end), self.env.clock.now());
        let eval = self.admit_here(&access, None)?;
        let Some(passed) = passed else { return self.stocks.serve_during_refill(draw) };
        // The fallback batch meets the same error and stops the store.
        self.stocks.serve(draw, &eval.snapshot, eval.has_intents, &passed).ok()?
    }

    fn local_range(&self, key: &[u8]) -> Option<Arc<RangeDescriptor>> {
        self.ranges.local_range(key)
    }

    fn contended_locks(&self) -> Vec<ContendedLock> {
        self.locks.contended(self.env.clock.monotonic())
    }

    fn set_statement_host(&self, host: std::sync::Weak<dyn crate::api::StatementHost>) {
        self.host.get_or_init(|| host);
    }
}

impl ServerState {
    fn lock_at_once(
        &self,
        txn: &TxnMeta,
        key: &Bytes,
        mode: LockMode,
        may_have_versions: bool,
    ) -> Option<Option<Bytes>> {
        (!self.is_served_elsewhere(key, None)).then_some(())?;
        let span = Span { start: key.clone(), end: keys::successor(key) };
        let (_latch, eval) = self.try_write_latch(txn, span)?;
        if mode.replicated
            || self.ended.has(&txn.id)
            || !self.locks.has_room(key, false)
            || self.locks.may_be_spilled(key)
            || !self.locks.admits(key, &txn.id, mode.strength(), None)
            // The batch decides whether the transaction needs a new ID (ASYNC-LOCKS-7).
            || mode.is_async
                && *key == txn.anchor
                && self.markers.creation(key, &txn.id, txn.min_ts) == Creation::Refused
        {
            return None;
        }
        let plain = self.reader(View::Leased(&eval, None), txn);
        let reader = Reader { lock: Some(mode.strength()), ..plain };
        let (value, mut outcome) = match may_have_versions || eval.has_intents {
            true => reader.value(key).ok().filter(|(_, it)| it.is_final())?,
            false => (None, Outcome::default()),
        };
        let since = (mode.is_async || txn.stores_locks).then_some(reader.read_ts);
        let lock = (mode.number, mode.strength());
        // The lease check has just read the clock.
        if mode.condition().holds(value.is_some()) {
            let (now, is_query) = (self.env.clock.latest(), Some(mode.is_query));
            self.locks.acquire_since(key, &owned(txn), lock, now, since, is_query);
        }
        self.reads.add_key(key, reader.read_ts, Some(&txn.id));
        if self.env.tasks.observer().is_some() {
            value.iter().for_each(|value| outcome.rows.push(key, value));
            let get = Get { key: key.clone(), lock: true, mode: Some(mode) };
            self.report_read(&eval, txn, RequestKind::Get(get), outcome);
        }
        Some(value)
    }

    fn try_write_latch(&self, txn: &TxnMeta, span: Span) -> Option<(LatchGuard, Leased)> {
        let span = LatchSpan { start: span.start, end: span.end, write: true };
        let (latch, wait) = self.latches.enter(std::slice::from_ref(&span));
        wait.is_none().then_some(())?;
        Some((latch, self.admit_latched(txn, (&span.start, &span.end), None)?))
    }

    fn admit_latched(
        &self,
        txn: &TxnMeta,
        span: (&[u8], &[u8]),
        series: Option<&mut ReadSeries>,
    ) -> Option<Leased> {
        self.env.tasks.is_running().then_some(())?;
        self.admit_here(&Access::read(span, Timestamp::from_raw(txn.read_ts)), series)
    }

    /// Lets the simulator check the equivalent batch.
    fn report_read(&self, eval: &Leased, txn: &TxnMeta, read: RequestKind, outcome: Outcome) {
        let Some(server) = self.own.upgrade() else { return };
        let request = alone(Some(txn.clone()), read);
        let times = (self.env.clock.now(), Timestamp::from_raw(txn.read_ts));
        server.report_evaluation(eval, &request, times, Ok(&[answer(&request, outcome)]));
    }
}

/// Records a read of keys within one range's `span`, or of all of it, and takes a snapshot
/// (FAST-READ-1 to FAST-READ-3). Returns `None` if a batch is needed.
fn enter(
    server: &ServerState,
    txn: &TxnMeta,
    (start, end): (&Bytes, &Bytes),
    wanted: &[&[u8]],
    records_span: bool,
    series: Option<&mut ReadSeries>,
) -> Option<Leased> {
    // This mutant needs the batch path, where other tasks can interleave.
    if server.env.mutation(Mutant::LatchesOffBeforeReads)
        || server.is_served_elsewhere(start, series.as_deref())
    {
        return None;
    }
    let ts = Timestamp::from_raw(txn.read_ts);
    if records_span {
        server.reads.add(start, end, ts, Some(&txn.id));
    } else if !server.env.mutation(Mutant::GlanceRememberedLate) {
        wanted.iter().for_each(|key| server.reads.add_key(key, ts, Some(&txn.id)));
    }
    let is_free = records_span && server.latches.written_within(start, end).is_none();
    if !is_free && wanted.iter().any(|key| server.latches.is_written(key)) {
        return None;
    }
    let findings = server.env.tasks.is_running().then(|| server.intents.findings())?;
    let mut eval = server.admit_here(&Access::read((start, end), ts), series)?;
    eval.has_intents |=
        server.intents.findings() != findings && !server.env.mutation(Mutant::GlanceOverIntents);
    if eval.has_intents && wanted.len() > 1 {
        server.intents.count_reads(eval.descriptor.id(), wanted.len() - 1);
    }
    Some(eval)
}

/// Reads keys of one range with one batch of lookups, whose memory stalls overlap.
pub(super) fn read_rows(
    server: &ServerState,
    txn: &TxnMeta,
    observed: Option<Timestamp>,
    span: (&Bytes, &Bytes),
    keys: &[&[u8]],
    records_span: bool,
    mut series: Option<&mut ReadSeries>,
) -> Option<Rows> {
    let eval = enter(server, txn, span, keys, records_span, series.as_deref_mut())?;
    let rows = server.reader(View::Leased(&eval, observed), txn).rows(span, keys).ok()??;
    eval.pause(series);
    let mut found = rows.iter().peekable();
    if server.env.tasks.observer().is_some() || server.env.mutation(Mutant::GlanceRememberedLate) {
        for key in keys {
            note_served(server, txn, key, found.next_if(|row| row.0 == *key).map(|row| row.1));
        }
    }
    Some(rows)
}

fn note_served(server: &ServerState, txn: &TxnMeta, key: &[u8], value: Option<&[u8]>) {
    if server.env.mutation(Mutant::GlanceRememberedLate) {
        server.reads.add_key(key, Timestamp::from_raw(txn.read_ts), Some(&txn.id));
    }
    observer::report(&server.env, || TxnEvent::Glanced {
        txn: txn.clone(),
        key: Bytes::copy_from_slice(key),
        value: value.map(Bytes::copy_from_slice),
    });
}
