//! The calls of a [`Leaseholder`] that never wait: reads, locks and draws.
//!
//! Most of them meet no conflict, and a batch's overhead (request, queueing, response) would exceed
//! their cost.
//!
//! A scan or a locking read takes the steps of its batch, under the same latches, but
//! builds no request or response. Where the batch would wait, fail or demand a refresh, it returns
//! [`MustWait`]. The batch then also reports an engine error. A scan needs the latch, because only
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
use futures::future::BoxFuture;
use kv::api::Access;
use kv::clock::Timestamp;
use kv::engine::EngineError;
use kv::ids::RangeId;
use kv::mutant::Mutant;
use kv::range::descriptor::RangeDescriptor;
use kv::rpc::RangeError;
use smallvec::SmallVec;

use super::evaluation::{Evaluation, Terms};
use super::plan::{Times, after};
use super::read::{FEW_LOCKS, answer};
use super::remnants::Creation;
use super::view::{Leased, View};
use super::wait::alone;
use super::{ServerState, command, provisional, scan_load};
use crate::api::{
    Commit, Committed, ContendedLock, Draw, Drawn, Get, Leaseholder, LockMode, LockNumbers, LockOn,
    LockStrength, MustWait, ReadBy, ReadFor, ReadSeries, RequestKind, Resolve, Response, Scan,
    Scanned, Span, TxnMeta, Unlock, Values,
};
use crate::concurrency::{LatchGuard, LatchSpan, LeaseEpoch, Newest, Passes};
use crate::mvcc::{Order, Outcome, Reader};
use crate::observer::{self, TxnEvent};
use crate::rows::Rows;

/// From this many keys on, one timestamp cache entry covers a read of rows. Separate entries would
/// soon evict others, which delays the timestamps of all writers.
const MIN_KEYS_PER_SPAN: usize = 16;

/// The batch that follows meets the same error, and reports it to the store.
impl From<EngineError> for MustWait {
    fn from(_: EngineError) -> Self {
        MustWait
    }
}

fn require(condition: bool) -> Result<(), MustWait> {
    if condition { Ok(()) } else { Err(MustWait) }
}

impl Leaseholder for ServerState {
    fn read(
        &self,
        mut by: ReadBy<'_>,
        key: &Bytes,
        purpose: ReadFor,
    ) -> Result<Option<Bytes>, MustWait> {
        // The slot precedes the check for writers (KEY-RECORDS-2).
        let slot = match purpose {
            ReadFor::Value => None,
            ReadFor::Write => Some(self.locks.keep(key, by.txn).ok_or(MustWait)?),
        };
        let eval = self.enter_read(&mut by, (key, &after(key)), &[&key[..]], false)?;
        let plain = self.reader(View::Leased(&eval, by.observed), by.txn);
        let (value, outcome) = match slot {
            None => plain.value(key)?,
            Some(slot) => {
                // A fence that has missed this read had its latch by then, or has its lock now
                // (FENCE-2).
                let (is_locked, newest) = self.locks.newest(key, LeaseEpoch::of(&eval));
                require(!is_locked && !self.locks.may_be_spilled(key))?;
                let newest = match newest {
                    Newest::Unknown(_) => Newest::Unknown(Some(slot)),
                    known => known,
                };
                let reader = Reader { lock: Some(LockStrength::Update), ..plain };
                reader.value_over(key, self.version(&eval, key, newest)?)?
            }
        };
        require(outcome.is_final())?;
        self.note_served(by.txn, key, value.as_deref());
        eval.pause(by.series);
        Ok(value)
    }

    fn read_many(&self, mut by: ReadBy<'_>, keys: &[Bytes]) -> Vec<Option<Bytes>> {
        let mut values = Vec::with_capacity(keys.len());
        while let rest @ [first, ..] = &keys[values.len()..]
            && let Some(range) = self.ranges.local_range(first)
        {
            let count = rest.partition_point(|key| range.contains_key(key)).max(1);
            let here: Vec<&[u8]> = rest[..count].iter().map(|key| &key[..]).collect();
            let by = ReadBy { series: by.series.as_deref_mut(), ..by };
            let read = self.read_in_range(by, (first, &after(here[count - 1])), &here, false);
            let Ok(rows) = read else { break };
            let mut found = rows.to_vec().into_iter().peekable();
            for key in here {
                values.push(found.next_if(|row| row.key == key).map(|row| row.value));
            }
        }
        values
    }

    fn read_rows(
        &self,
        by: ReadBy<'_>,
        (start, end): (&Bytes, &Bytes),
        keys: &[&[u8]],
    ) -> Result<Rows, MustWait> {
        self.read_in_range(by, (start, end), keys, keys.len() >= MIN_KEYS_PER_SPAN)
    }

    fn scan(&self, by: ReadBy<'_>, mut scan: Scan) -> Result<Scanned, MustWait> {
        self.may_read(&by, &scan.span.start)?;
        let ReadBy { txn, observed, mut series } = by;
        let latch = |Span { start, end }: &Span, series: Option<&mut ReadSeries>| {
            let latch = self.latches.try_scan(start, end).ok_or(MustWait)?;
            Ok((latch, self.admit_latched(txn, (start, end), series)?))
        };
        let latched = latch(&scan.span, series.as_deref_mut());
        let (_latch, eval) = latched.or_else(|MustWait| {
            // If the page reaches the nearest writer, the gateway asks for the rest.
            scan = self.before_writers(&scan).ok_or(MustWait)?;
            latch(&scan.span, None)
        })?;
        let reader = self.reader(View::Leased(&eval, observed), txn);
        let span = (&scan.span.start, &scan.span.end);
        let read_ts = reader.read_ts;
        let order = if scan.reverse { Order::Descending } else { Order::Ascending };
        let limits = (scan.limit as usize, None);
        let (mut outcome, covered) = self.scan_latched(reader, span, order, limits, &[])?;
        require(outcome.is_final())?;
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
        Ok(Scanned { rows, covered })
    }

    fn scan_locking(
        &self,
        by: ReadBy<'_>,
        scan: Scan,
        locked: &mut Vec<Bytes>,
    ) -> Result<Scanned, MustWait> {
        require(scan.mode.is_some_and(|mode| !mode.replicated))?;
        let (span, is_reverse) = (scan.span.clone(), scan.reverse);
        let latched =
            [LatchSpan { start: span.start.clone(), end: span.end.clone(), write: scan.lock }];
        let reads = [RequestKind::Scan(scan)];
        let (range, mut responses) =
            self.evaluate_here(&by, (&span.start, &span.end), &latched, &reads, locked)?;
        let mut response = responses.remove(0);
        let covered = match std::mem::take(&mut response.resume) {
            resume if resume.is_empty() => span,
            resume if is_reverse => Span { start: resume, ..span },
            resume => Span { end: resume, ..span },
        };
        let rows = response.into_rows().expect("the evaluation has packed them");
        scan_load::note_bytes(&*self.ranges, range, rows.bytes() as u64);
        Ok(Scanned { rows, covered })
    }

    fn look(&self, by: ReadBy<'_>, keys: &[Bytes], mode: LockMode) -> Result<Values, MustWait> {
        let keys = self.in_first_range(keys);
        let (first, last) = keys.first().zip(keys.last()).ok_or(MustWait)?;
        let latched = Vec::from_iter(keys.iter().map(|key| LatchSpan::key(key.clone(), false)));
        let get = |key: &Bytes| Get { key: key.clone(), lock: false, mode: Some(mode) };
        let reads = Vec::from_iter(keys.iter().map(get).map(RequestKind::Get));
        let (_, responses) =
            self.evaluate_here(&by, (first, &after(last)), &latched, &reads, &mut Vec::new())?;
        // A key with a resume key has not been read, because the answer was full.
        let read = keys.iter().zip(responses).take_while(|(_, it)| it.resume.is_empty());
        read.map(|(key, it)| Ok(it.into_rows().ok_or(MustWait)?.into_value(key))).collect()
    }

    fn lock(
        &self,
        txn: &TxnMeta,
        keys: &[Bytes],
        mode: LockMode,
        on: LockOn,
        found: &mut Values,
    ) -> Result<(), MustWait> {
        debug_assert!(keys.is_sorted_by(|a, b| a < b), "locks in key order cannot deadlock");
        let Some(first) = keys.first() else { return Ok(()) };
        require(!mode.replicated && !self.is_served_elsewhere(first, None))?;
        let count = self.in_first_range(keys).len();
        let (_latch, eval) = self.try_write_latch(txn, &keys[..count])?;
        require(!self.ended.has(&txn.id))?;
        // Only a batch can refuse a bulk operation, whose gateway then asks for stored locks.
        require(
            found.len() + count <= FEW_LOCKS || !(txn.stores_locks && self.is_storing_locks()),
        )?;
        let strength = mode.strength();
        let epoch = LeaseEpoch::of(&eval);
        let reader = Reader { lock: Some(strength), ..self.reader(View::Leased(&eval, None), txn) };
        found.reserve(count);
        for key in &keys[..count] {
            // The batch decides whether the transaction needs a new ID (ASYNC-LOCKS-7).
            let is_refused = mode.is_async
                && *key == txn.anchor
                && self.remnants.creation(key, &txn.id, txn.min_ts) == Creation::Refused;
            require(!is_refused && !self.locks.may_be_spilled(key))?;
            let is_bulk = found.len() >= FEW_LOCKS;
            let newest = self.locks.prepare_lock(key, epoch, &txn.id, strength, is_bulk);
            let newest = match (newest.ok_or(MustWait)?, on) {
                (newest, LockOn::Row) => self.version(&eval, key, newest)?,
                (_, LockOn::Name) => None,
            };
            let (value, mut outcome) = reader.value_over(key, newest)?;
            // Only a batch's response can name the transaction's own intent.
            require(outcome.is_final() && outcome.own_sequence == 0)?;
            if mode.condition().holds(value.is_some()) {
                // The lease check has just read the clock.
                let now = self.env.clock.latest();
                let lock = (mode.number, strength);
                let since = Some(reader.read_ts);
                let is_query = Some(mode.is_query);
                self.locks.acquire_since(key, txn, lock, now, since, is_query);
            }
            self.reads.add_key(key, reader.read_ts, Some(&txn.id));
            if self.env.tasks.observer().is_some() {
                value.iter().for_each(|value| outcome.rows.push(key, value));
                let get = Get { key: key.clone(), lock: true, mode: Some(mode) };
                self.report_read(&eval, txn, RequestKind::Get(get), outcome);
            }
            found.push(value);
        }
        Ok(())
    }

    fn unlock(&self, txn: &TxnMeta, key: &Bytes, why: Unlock) -> Result<(), MustWait> {
        require(!self.is_served_elsewhere(key, None))?;
        let (_latch, eval) = self.try_write_latch(txn, std::slice::from_ref(key))?;
        // A drain stores locks without telling their owners.
        require(!self.locks.is_replicated(key, &txn.id) && !self.locks.may_be_spilled(key))?;
        // A lock request that is still on its way must find itself undone.
        match why {
            Unlock::Unused => {}
            Unlock::Ended => self.ended.add(&txn.id),
            Unlock::RolledBack(numbers) => {
                self.ended.add_numbers(&txn.id, numbers);
                self.report_rollback(&eval, txn, key, numbers);
            }
        }
        match why {
            Unlock::Unused | Unlock::Ended => self.locks.release(key, &txn.id),
            Unlock::RolledBack(numbers) => self.locks.roll_back(key, &txn.id, numbers),
        }
        Ok(())
    }

    fn draw(&self, draw: &Draw) -> Result<Drawn, MustWait> {
        let passes = match self.env.mutation(Mutant::DrawPassesProposal) {
            true => Passes::All,
            false => self.stocks.passes(&draw.key),
        };
        let span = [LatchSpan::key(draw.key.clone(), false)];
        let (latch, wait) = self.latches.enter_passing(&span, passes);
        require(self.env.tasks.is_running())?;
        // The snapshot follows, so it has every commit that is missing here.
        let passed = wait.is_none().then(|| latch.predecessors());
        let end = after(&draw.key);
        let access = Access::read((&draw.key, &end), self.env.clock.now());
        let eval = self.admit_here(&access, None).ok_or(MustWait)?;
        let drawn = match passed {
            Some(passed) => self.serve_draw(draw, &eval, &passed)?,
            None => self.stocks.serve_during_refill(draw),
        };
        drawn.ok_or(MustWait)
    }

    fn commit<'a>(
        self: Arc<Self>,
        range: RangeId,
        commit: &'a Commit,
    ) -> BoxFuture<'a, Result<Committed, RangeError>> {
        Box::pin(async move { self.commit_in_one_phase(range, commit).await })
    }

    fn local_range(&self, key: &[u8]) -> Option<Arc<RangeDescriptor>> {
        self.ranges.local_range(key)
    }

    fn has_lease(&self, key: &[u8]) -> bool {
        self.ranges.may_serve(key)
    }

    fn contended_locks(&self) -> Vec<ContendedLock> {
        self.locks.contended(self.env.clock.monotonic())
    }
}

impl ServerState {
    /// Returns those of the ascending keys that lie in the first one's range.
    fn in_first_range<'k>(&self, keys: &'k [Bytes]) -> &'k [Bytes] {
        let [first, _, ..] = keys else { return keys };
        let range = self.ranges.local_range(first);
        &keys[..range.map_or(1, |range| keys.partition_point(|key| *key < range.end).max(1))]
    }

    /// Evaluates reads that have one lock mode and lie in a span of one range, as their batch would. If
    /// they must wait, appends the keys that they have locked to `locked`.
    fn evaluate_here(
        &self,
        by: &ReadBy<'_>,
        span: (&[u8], &[u8]),
        latched: &[LatchSpan],
        reads: &[RequestKind],
        locked: &mut Vec<Bytes>,
    ) -> Result<(RangeId, SmallVec<[Response; 1]>), MustWait> {
        self.may_read(by, span.0)?;
        let txn = by.txn;
        let passes = match reads.iter().all(provisional::skips_writers) {
            true => Passes::Unpublished,
            false => Passes::Nothing,
        };
        let latch = self.latches.try_enter(latched, passes).ok_or(MustWait)?;
        let predecessors = latch.predecessors();
        let eval = self.admit_latched(txn, span, None)?;
        let read_ts = Timestamp::from_raw(txn.read_ts);
        let write_ts = Timestamp::from_raw(txn.write_ts).max(read_ts);
        // The lease check has just read the clock.
        let times = Times { now: self.env.clock.latest(), read_ts, write_ts };
        let terms = Terms {
            txn: Some(txn),
            can_forward: false,
            packs_rows: true,
            observed: by.observed.unwrap_or(times.now),
            only_writes: false,
        };
        let mut evaluation = Evaluation::new(self, &eval, terms, false, None, times);
        // Locking beside spilled locks may need a command.
        require(!evaluation.has_spilled)?;
        evaluation.predecessors = &predecessors;
        let responses: Result<SmallVec<_>, _> =
            reads.iter().map(|read| command::evaluate(read, &mut evaluation)).collect();
        debug_assert!(evaluation.batch.is_empty() && evaluation.effects.is_empty());
        let is_current = evaluation.refresh_ts == Timestamp::ZERO;
        let Some(responses) = responses.ok().filter(|_| is_current) else {
            locked.extend(evaluation.locked);
            return Err(MustWait);
        };
        for (start, end) in &evaluation.reads {
            self.reads.add(start, end, read_ts, Some(&txn.id));
        }
        if let Some(server) = self.env.tasks.observer().and_then(|_| self.own.upgrade()) {
            for (read, response) in reads.iter().zip(&responses) {
                let request = alone(Some(txn.clone()), read.clone());
                let answered = Ok(std::slice::from_ref(response));
                server.report_evaluation(&eval, &request, (times.now, read_ts), answered);
            }
        }
        Ok((eval.descriptor.id(), responses))
    }

    /// Latches ascending keys of one range, and takes a snapshot.
    fn try_write_latch(
        &self,
        txn: &TxnMeta,
        keys: &[Bytes],
    ) -> Result<(LatchGuard, Leased), MustWait> {
        let (first, last) = keys.first().zip(keys.last()).ok_or(MustWait)?;
        let spans: SmallVec<[_; 4]> =
            keys.iter().map(|it| LatchSpan::key(it.clone(), true)).collect();
        let latch = self.latches.try_enter(&spans, Passes::Nothing).ok_or(MustWait)?;
        Ok((latch, self.admit_latched(txn, (first, &after(last)), None)?))
    }

    fn admit_latched(
        &self,
        txn: &TxnMeta,
        span: (&[u8], &[u8]),
        series: Option<&mut ReadSeries>,
    ) -> Result<Leased, MustWait> {
        require(self.env.tasks.is_running())?;
        let access = Access::read(span, Timestamp::from_raw(txn.read_ts));
        self.admit_here(&access, series).ok_or(MustWait)
    }

    fn may_read(&self, by: &ReadBy<'_>, key: &[u8]) -> Result<(), MustWait> {
        // This mutant needs a batch, where other tasks can interleave.
        require(!self.env.mutation(Mutant::LatchesOffBeforeReads))?;
        require(!self.is_served_elsewhere(key, by.series.as_deref()))
    }

    /// Records a read of keys within one range's span, or of all of it, and takes a snapshot
    /// (FAST-READ-1 to FAST-READ-3).
    fn enter_read(
        &self,
        by: &mut ReadBy<'_>,
        (start, end): (&[u8], &[u8]),
        wanted: &[&[u8]],
        records_span: bool,
    ) -> Result<Leased, MustWait> {
        self.may_read(by, start)?;
        let id = &by.txn.id;
        let ts = Timestamp::from_raw(by.txn.read_ts);
        if records_span {
            self.reads.add(start, end, ts, Some(id));
        } else if !self.env.mutation(Mutant::FastReadRememberedLate) {
            wanted.iter().for_each(|key| self.reads.add_key(key, ts, Some(id)));
        }
        let is_free = records_span && self.latches.written_within(start, end).is_none();
        require(is_free || !wanted.iter().any(|key| self.latches.is_written(key)))?;
        let findings = self.intents.findings();
        let mut eval = self.admit_latched(by.txn, (start, end), by.series.as_deref_mut())?;
        eval.has_intents |=
            self.intents.findings() != findings && !self.env.mutation(Mutant::FastReadOverIntents);
        if eval.has_intents && wanted.len() > 1 {
            self.intents.count_reads(eval.descriptor.id(), wanted.len() - 1);
        }
        Ok(eval)
    }

    /// Reads keys of one range with one batch of lookups, whose memory stalls overlap.
    pub(super) fn read_in_range(
        &self,
        mut by: ReadBy<'_>,
        span: (&[u8], &[u8]),
        keys: &[&[u8]],
        records_span: bool,
    ) -> Result<Rows, MustWait> {
        let eval = self.enter_read(&mut by, span, keys, records_span)?;
        let reader = self.reader(View::Leased(&eval, by.observed), by.txn);
        let rows = reader.rows(span, keys)?.ok_or(MustWait)?;
        eval.pause(by.series);
        let mut found = rows.iter().peekable();
        if self.env.tasks.observer().is_some() || self.env.mutation(Mutant::FastReadRememberedLate)
        {
            for key in keys {
                self.note_served(by.txn, key, found.next_if(|row| row.0 == *key).map(|row| row.1));
            }
        }
        Ok(rows)
    }

    fn note_served(&self, txn: &TxnMeta, key: &[u8], value: Option<&[u8]>) {
        if self.env.mutation(Mutant::FastReadRememberedLate) {
            self.reads.add_key(key, Timestamp::from_raw(txn.read_ts), Some(&txn.id));
        }
        observer::report(&self.env, || TxnEvent::ReadDirectly {
            txn: txn.clone(),
            key: Bytes::copy_from_slice(key),
            value: value.map(Bytes::copy_from_slice),
        });
    }

    /// Tells the simulator that a running transaction gives up a lock.
    fn report_rollback(&self, eval: &Leased, txn: &TxnMeta, key: &Bytes, numbers: LockNumbers) {
        let Some(server) = self.env.tasks.observer().and_then(|_| self.own.upgrade()) else {
            return;
        };
        let resolve = Resolve {
            txn_id: txn.id.clone(),
            keys: vec![key.clone()],
            rolled_back: Some(numbers),
            ..Resolve::default()
        };
        let request = alone(None, RequestKind::Resolve(Box::new(resolve)));
        let times = (self.env.clock.now(), Timestamp::ZERO);
        server.report_evaluation(eval, &request, times, Ok(&[Response::default()]));
    }

    /// Lets the simulator check the equivalent batch.
    fn report_read(&self, eval: &Leased, txn: &TxnMeta, read: RequestKind, outcome: Outcome) {
        let Some(server) = self.own.upgrade() else { return };
        let request = alone(Some(txn.clone()), read);
        let times = (self.env.clock.now(), Timestamp::from_raw(txn.read_ts));
        server.report_evaluation(eval, &request, times, Ok(&[answer(false, outcome)]));
    }
}
