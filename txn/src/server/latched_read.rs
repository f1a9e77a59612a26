//! The fast path for short scans and locking point reads, called directly by a local gateway.
//!
//! It takes the steps of a batch with one request, under the same latch, but builds no request or
//! response. Where the batch would wait, fail or demand a refresh, it gives up without effect, and
//! the gateway sends the batch. That also reports an engine error. Unlike a plain point read, a scan
//! needs the latch, because only its result tells which span enters the timestamp cache.

use bytes::Bytes;
use kv::api::Access;
use kv::clock::Timestamp;
use kv::keys;
use kv::mutant::Mutant;

use super::markers::Creation;
use super::read::answer;
use super::view::{Leased, View};
use super::wait::alone;
use super::{ServerState, scan_load};
use crate::api::{FastRead, FastScan, Get, LockMode, RequestKind, Scan, Span, TxnMeta};
use crate::concurrency::{LatchGuard, LatchSpan, owned};
use crate::mvcc::{Order, Outcome, Reader};

impl ServerState {
    /// See [`crate::api::LocalServer::fast_scan`].
    pub(super) fn try_scan(
        &self,
        txn: &TxnMeta,
        observed: Option<Timestamp>,
        mut scan: Scan,
    ) -> Option<FastScan> {
        // This mutant needs the batch path, where other tasks can interleave.
        if self.env.mutation(Mutant::LatchesOffBeforeReads) {
            return None;
        }
        let (_latch, eval) = self.try_latch(txn, scan.span.clone(), false).or_else(|| {
            // If the page reaches the nearest writer, the gateway asks for the rest.
            scan = self.before_writers(&scan)?;
            self.try_latch(txn, scan.span.clone(), false)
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
        Some(FastScan { rows, covered })
    }

    /// See [`crate::api::LocalServer::fast_lock`].
    pub(super) fn try_lock(&self, txn: &TxnMeta, key: &Bytes, mode: LockMode) -> Option<FastRead> {
        let span = Span { start: key.clone(), end: keys::successor(key) };
        let (_latch, eval) = self.try_latch(txn, span, true)?;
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
        let (value, mut outcome) = reader.value(key).ok().filter(|(_, it)| it.is_final())?;
        let since = (mode.is_async || txn.stores_locks).then_some(reader.read_ts);
        let lock = (mode.number, mode.strength());
        self.locks.acquire_since(key, &owned(txn), lock, self.env.clock.now(), since);
        self.reads.add_key(key, reader.read_ts, Some(&txn.id));
        if self.env.tasks.observer().is_some() {
            value.iter().for_each(|value| outcome.rows.push(key, value));
            let get = Get { key: key.clone(), lock: true, mode: Some(mode) };
            self.report_read(&eval, txn, RequestKind::Get(get), outcome);
        }
        Some(FastRead { value })
    }

    /// See [`crate::api::LocalServer::fast_unlock`].
    pub(super) fn try_unlock(&self, txn: &TxnMeta, key: &Bytes) -> bool {
        let span = Span { start: key.clone(), end: keys::successor(key) };
        let Some(_latched) = self.try_latch(txn, span, true) else { return false };
        // A drain stores locks without telling their owners.
        if self.locks.is_replicated(key, &txn.id) || self.locks.may_be_spilled(key) {
            return false;
        }
        self.locks.release(key, &txn.id);
        true
    }

    fn try_latch(&self, txn: &TxnMeta, span: Span, write: bool) -> Option<(LatchGuard, Leased)> {
        let span = LatchSpan { start: span.start, end: span.end, write };
        let (latch, wait) = self.latches.enter(std::slice::from_ref(&span));
        if wait.is_some() || !self.env.tasks.is_running() {
            return None;
        }
        let access = Access::read((&span.start, &span.end), Timestamp::from_raw(txn.read_ts));
        Some((latch, self.admit(self.ranges.begin_here(&access)?)?))
    }

    /// Lets the simulator check the equivalent batch.
    fn report_read(&self, eval: &Leased, txn: &TxnMeta, read: RequestKind, outcome: Outcome) {
        let Some(server) = self.own.upgrade() else { return };
        let request = alone(Some(txn.clone()), read);
        let times = (self.env.clock.now(), Timestamp::from_raw(txn.read_ts));
        server.report_evaluation(eval, &request, times, Ok(&[answer(&request, outcome)]));
    }
}
