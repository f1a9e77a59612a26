//! Reads: from the lease holders, seen through the write buffer.
//!
//! - R1. A transaction sees what it has written itself, in a span too.
//! - R2. A span is read range by range, and page by page, each from where the one before has ended: nothing is left out.
//! - R3. The intents of a transaction that others have given up go, and it may not have heard of that yet. So whoever has laid intents
//!   believes an answer only if it is known to have lived beyond it: by its last beat, or by one more.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::keys::successor;
use kv::mutant::Mutant;
use kv::range::descriptor::RangeDescriptor;
use kv::seam::SendError;

use super::Txn;
use super::error::TxnError;
use super::heartbeat::{Heartbeater, aborted_error};
use super::row_lock::RowLock;
use super::sender::{Backoff, request};
use super::wait::LockWait;
use crate::api::{ErrorKind, Get, Heartbeat, MAX_KEY_BYTES, RequestKind, Response, Scan, Span};
use crate::mvcc::Order;
use crate::rows::{Rows, RowsBuilder};

/// Rows that one request asks for at most.
const PAGE_ROWS: usize = 10_000;

/// What was read of many keys.
pub(super) struct KeysRead {
    /// In the order of the keys.
    pub(super) values: Vec<Option<Bytes>>,
    /// Keys with intents of the transaction itself, and the numbers of its writes there.
    pub(super) own: Vec<(Bytes, u32)>,
}

/// Which range a read goes to.
#[derive(Clone, Copy)]
enum At<'k> {
    /// The one that holds the key.
    Key(&'k Bytes),
    /// The one that holds the last keys before the first of the two, none of them below the second.
    Before(&'k Bytes, &'k Bytes),
}

impl Txn {
    pub(super) async fn read_key(
        &mut self,
        key: Bytes,
        lock: Option<RowLock>,
    ) -> Result<Option<Bytes>, TxnError> {
        let buffered = self.buffer.get_until(&key, self.last_visible()).cloned();
        if let Some(value) = &buffered
            && (lock.is_none() || self.locks.contains_key(&key))
        {
            return Ok(value.clone());
        }
        if self.is_in_flight(&key) {
            self.land().await?;
        }
        if lock.is_none()
            && let Some(value) = self.glance(&key, false)
        {
            return Ok(value);
        }
        let portion = std::slice::from_ref(&key);
        self.may_lock(lock, portion)?;
        let locked = lock.map(|lock| (lock, self.replicates()));
        let (mut responses, _) =
            self.read(At::Key(&key), lock, self.gets(portion, locked, None)).await?;
        let response = responses.pop().expect("the sender counts answers");
        if response.skipped {
            return Ok(None);
        }
        self.note_read((key.clone(), successor(&key)), locked, std::iter::once(key.clone()));
        Ok(match buffered {
            Some(value) => value,
            None => value_of(response, &key)?,
        })
    }

    /// A key's value, if it is on this node and to be had at once. None: it takes a request.
    pub(super) fn glance(&mut self, key: &Bytes, to_write: bool) -> Option<Option<Bytes>> {
        if self.state.is_past || self.is_in_flight(key) || self.must_end_uncertainty() {
            return None;
        }
        let observed = self.state.observed(self.sender.env.node_id);
        let here = self.sender.here()?;
        let sight = here.glance(&self.state.meta, observed, key, to_write)?;
        if !self.has_its_intents() {
            return None;
        }
        self.note_read((key.clone(), successor(key)), None, std::iter::empty());
        Some(sight.value)
    }

    /// Keys in any order, also twice. One request for those of a range, up to the bounds of a batch; one after the
    /// other and in the order of the keys, so that two transactions that lock the same keys do not cross. What is only
    /// looked at ([`Txn::look_at_rows`]) is not remembered as read.
    pub(super) async fn read_keys(
        &mut self,
        keys: &[Bytes],
        lock: Option<RowLock>,
        look: Option<RowLock>,
    ) -> Result<KeysRead, TxnError> {
        if keys.iter().any(|key| self.is_in_flight(key)) {
            self.land().await?;
        }
        let is_known = |key: &&Bytes| {
            let is_buffered = self.buffer.get_until(key, self.last_visible()).is_some();
            let is_nowhere = key.len() > MAX_KEY_BYTES;
            is_nowhere || is_buffered && (lock.is_none() || self.locks.contains_key(*key))
        };
        let asked: BTreeSet<&Bytes> = keys.iter().filter(|key| !is_known(key)).collect();
        let asked: Vec<Bytes> = asked.into_iter().cloned().collect();
        let more = asked.iter().filter(|key| !self.locks.contains_key(*key)).count();
        if lock.is_some() && self.locks.len() + more > self.sender.config.max_locks {
            return Err(TxnError::TooLarge);
        }
        let mut found = BTreeMap::new();
        let mut own = Vec::new();
        let mut rest = asked.as_slice();
        while let Some(first) = rest.first() {
            let portion = self.portion(rest);
            self.may_lock(lock, portion)?;
            let locked = lock.map(|lock| (lock, self.replicates()));
            let gets = self.gets(portion, locked, look);
            let (responses, _) = self.read(At::Key(first), lock, gets).await?;
            let mut read = 0;
            for (key, response) in portion.iter().zip(responses) {
                if !response.resume.is_empty() {
                    break;
                }
                read += 1;
                if response.skipped {
                    continue;
                }
                if look.is_none() {
                    let covered = (key.clone(), successor(key));
                    self.note_read(covered, locked, std::iter::once(key.clone()));
                }
                if response.own_sequence > 0 {
                    own.push((key.clone(), response.own_sequence));
                }
                found.extend(value_of(response, key)?.map(|value| (key.clone(), value)));
            }
            if read == 0 {
                return Err(TxnError::Invalid("a batch of reads without an answer".into()));
            }
            rest = &rest[read..];
        }
        let value = |key: &Bytes| match self.buffer.get_until(key, self.last_visible()) {
            Some(buffered) => buffered.clone(),
            None => found.get(key).cloned(),
        };
        Ok(KeysRead { values: keys.iter().map(value).collect(), own })
    }

    /// True iff nobody can have taken intents of the transaction away until now. By R3.
    fn has_its_intents(&self) -> bool {
        let lasts =
            |heartbeater: &Heartbeater| self.sender.env.clock.now() < heartbeater.lasts().get();
        !self.flushed
            || self.heartbeater.as_ref().is_some_and(lasts)
            || self.mutation(Mutant::AbortedReadsOn)
    }

    /// Finds out whether the transaction still lives.
    async fn show_life(&self, deadline: Duration) -> Result<(), TxnError> {
        let heartbeater = self.heartbeater.as_ref().ok_or_else(aborted_error)?;
        heartbeater.beat_now(&self.sender, &self.state.meta, deadline).await
    }

    /// True iff the transaction's record is to be there, and this range, which has its anchor, has not said that it is.
    fn needs_record(&self, range: &RangeDescriptor) -> bool {
        let has_none = |heartbeater: &Heartbeater| heartbeater.lasts().get() == Timestamp::ZERO;
        self.heartbeater.as_ref().is_some_and(has_none)
            && range.contains_key(&self.state.meta.anchor)
    }

    /// Before a request for these keys is sent: an answer that never comes may have locked them.
    fn may_lock(&mut self, lock: Option<RowLock>, keys: &[Bytes]) -> Result<(), TxnError> {
        let (Some(_), Some(first)) = (lock, keys.first()) else { return Ok(()) };
        if self.locks.len() >= self.sender.config.max_locks && !self.locks.contains_key(first) {
            return Err(TxnError::TooLarge);
        }
        self.hold(first);
        let number = self.lock_numbers.take();
        for key in keys {
            self.locks.entry(key.clone()).or_insert(number);
        }
        Ok(())
    }

    /// Gets of those of the keys that a range has.
    fn gets(
        &self,
        keys: &[Bytes],
        lock: Option<(RowLock, bool)>,
        look: Option<RowLock>,
    ) -> impl Fn(&RangeDescriptor) -> Vec<RequestKind> + use<> {
        let look = look.and_then(RowLock::look_mode);
        let get = |key: &Bytes| {
            let number = self.locks.get(key).copied().unwrap_or_default();
            let mode = lock.map(|(lock, replicated)| lock.mode(number, replicated)).or(look);
            Get { key: key.clone(), lock: lock.is_some(), mode }
        };
        let gets: Vec<Get> = keys.iter().map(get).collect();
        move |range| {
            let here = gets.iter().take_while(|get| range.contains_key(&get.key));
            here.map(|get| RequestKind::Get(get.clone())).collect()
        }
    }

    /// The first keys, within the bounds of a batch.
    fn portion<'k>(&self, keys: &'k [Bytes]) -> &'k [Bytes] {
        let config = &self.sender.config;
        let mut bytes = 0;
        let fits = |key: &&Bytes| {
            bytes += key.len();
            bytes <= config.batch_bytes
        };
        let count = keys.iter().take(config.batch_requests).take_while(fits).count();
        &keys[..count.max(1)]
    }

    /// Rows of `[start, end)`, from one end of it, `limit` at most. What lies behind the last of them is neither read nor
    /// remembered as read; nor is anything that is only looked at.
    pub(super) async fn read_span(
        &mut self,
        (mut start, mut end): (Bytes, Bytes),
        order: Order,
        limit: usize,
        lock: Option<RowLock>,
        look: Option<RowLock>,
    ) -> Result<Rows, TxnError> {
        if self.has_in_flight(&start, &end) {
            self.land().await?;
        }
        let mut rows = RowsBuilder::default();
        // Between the two is what is left.
        while start < end && rows.len() < limit {
            let mut number = 0;
            if lock.is_some() {
                // Which keys will be locked is not known yet: the record may live under any key. But the empty
                // key stands for having no anchor.
                self.hold(&start.clone().max(Bytes::from_static(b"\0")));
                number = self.lock_numbers.take();
            }
            let locked = lock.map(|lock| (lock, self.replicates()));
            // Rows that buffered deletions eat are asked for in the next turn.
            let page = (limit - rows.len()).min(PAGE_ROWS) as u32;
            let clip = |range: &RangeDescriptor| Span {
                start: start.clone().max(range.start.clone()),
                end: end.clone().min(range.end.clone()),
            };
            let scan = |range: &RangeDescriptor| {
                vec![RequestKind::Scan(Scan {
                    span: clip(range),
                    limit: page,
                    lock: lock.is_some(),
                    mode: locked
                        .map(|(lock, replicated)| lock.mode(number, replicated))
                        .or(look.and_then(RowLock::look_mode)),
                    reverse: order == Order::Descending,
                })]
            };
            let at = match order {
                Order::Ascending => At::Key(&start),
                Order::Descending => At::Before(&end, &start),
            };
            let (mut responses, range) = self.read(at, lock, scan).await?;
            let response = responses.pop().expect("the sender counts answers");
            let resume = response.resume.clone();
            let found = rows_of(response)?;
            self.certainty.scanned_rows += found.len();
            let mut covered = clip(&range);
            match (resume, order) {
                (none, _) if none.is_empty() => {}
                (resume, _) if resume <= covered.start || covered.end < resume => {
                    return Err(TxnError::Invalid("a scan resumes outside of its span".into()));
                }
                (resume, Order::Ascending) => covered.end = resume,
                (resume, Order::Descending) if resume < covered.end => covered.start = resume,
                _ => return Err(TxnError::Invalid("a scan does not get ahead".into())),
            }
            if lock.is_some() {
                for (key, _) in found.iter() {
                    self.locks.entry(Bytes::copy_from_slice(key)).or_insert(number);
                }
                if self.locks.len() > self.sender.config.max_locks {
                    return Err(TxnError::TooLarge);
                }
            }
            if look.is_none() {
                let covered = (covered.start.clone(), covered.end.clone());
                let keys = found.iter().map(|(key, _)| Bytes::copy_from_slice(key));
                self.note_read(covered, locked, keys);
            }
            let seen_from = match self.sender.env.mutation(Mutant::OwnWritesUnseen) {
                true => &covered.end,
                false => &covered.start,
            };
            let written = self.buffer.range(seen_from, &covered.end, self.last_visible());
            match order {
                Order::Ascending => {
                    merge(&mut rows, found, written, limit, |a, b| a < b);
                    start = match self.sender.env.mutation(Mutant::FirstKeyOfRangeSkipped) {
                        true => successor(&covered.end),
                        false => covered.end,
                    };
                }
                Order::Descending => {
                    merge(&mut rows, found, written.rev(), limit, |a, b| a > b);
                    end = covered.start;
                }
            }
        }
        Ok(rows.finish())
    }

    /// Sends reads to the range of `at` (`read_on` says which, at least one), waiting for others and moving the
    /// transaction in time where the answer demands it. What was read must be recorded before anything else is sent.
    async fn read(
        &mut self,
        at: At<'_>,
        lock: Option<RowLock>,
        read_on: impl Fn(&RangeDescriptor) -> Vec<RequestKind>,
    ) -> Result<(Vec<Response>, RangeDescriptor), TxnError> {
        if self.must_end_uncertainty() {
            Box::pin(self.end_uncertainty()).await?;
        }
        let mut deadline = self.op_deadline();
        let mut wait = LockWait::default();
        let mut backoff = Backoff::new();
        let mut moves = 0;
        loop {
            let range = match at {
                At::Key(key) => self.sender.lookup(key, deadline).await,
                At::Before(end, start) => self.sender.lookup_before(end, start, deadline).await,
            };
            let range = range.map_err(TxnError::from_send)?;
            let mut requests: Vec<_> = read_on(&range).into_iter().map(request).collect();
            // A transaction whose locks outlive lease holders must do so itself: its record is written with the first.
            let beats = lock.is_some() && self.replicates() && self.needs_record(&range);
            if beats {
                let now = self.sender.env.clock.now().raw();
                requests.push(request(RequestKind::Heartbeat(Heartbeat { now })));
            }
            let batch = self.state.batch(requests);
            let batch = wait.complete(batch, self.wait_budget(&wait)?);
            let sent = self.sender.send(range.clone(), Arc::new(batch), true, deadline);
            let answer = match self.unless_aborted(sent).await? {
                Ok(answer) => answer,
                Err(SendError::Moved) if backoff.pause(&self.sender.env, deadline).await => {
                    continue;
                }
                Err(error) => return Err(TxnError::from_send(error)),
            };
            self.state.learn(&answer);
            if lock.is_some() {
                self.note_locked(&answer.response);
            }
            if wait.note(&answer.response, self.sender.env.clock.monotonic()) {
                wait.turn();
                deadline = self.op_deadline();
                continue;
            }
            let Some(error) = answer.response.error else {
                let mut responses = answer.response.responses;
                if beats
                    && let Some(record) = responses.pop().and_then(|response| response.record)
                    && let Some(heartbeater) = &self.heartbeater
                {
                    heartbeater.learn(&record, &self.sender.env);
                }
                if !self.has_its_intents() {
                    Box::pin(self.show_life(deadline)).await?;
                }
                return Ok((responses, range));
            };
            if error.kind != ErrorKind::RetryAt as i32
                || moves == self.sender.config.max_refreshes
                || self.state.is_shared
            {
                return Err(self.refusal(&error));
            }
            moves += 1;
            self.refresh_reads(Timestamp::from_raw(error.retry_ts), deadline).await?;
        }
    }
}

/// The value of a key in the answer to its get.
fn value_of(response: Response, key: &Bytes) -> Result<Option<Bytes>, TxnError> {
    let mut found = rows_of(response)?.to_vec().into_iter();
    Ok(found.find(|row| row.key == *key).map(|row| row.value))
}

fn rows_of(response: Response) -> Result<Rows, TxnError> {
    let cut = || TxnError::Invalid("an answer whose rows are cut short".into());
    response.into_rows().ok_or_else(cut)
}

/// Appends to `out`, up to `limit` rows, what the server found in a span with the buffered writes of that span
/// laid over it. Both are in one order, in which a key comes before another.
fn merge<'a>(
    out: &mut RowsBuilder,
    found: Rows,
    written: impl Iterator<Item = (&'a Bytes, &'a Option<Bytes>)>,
    limit: usize,
    before: impl Fn(&[u8], &[u8]) -> bool,
) {
    let mut written = written.peekable();
    if written.peek().is_none() && out.len() + found.len() <= limit {
        return out.append(found);
    }
    let mut found = found.iter().peekable();
    while out.len() < limit {
        let next_written = match (found.peek(), written.peek()) {
            (None, None) => return,
            (Some(_), None) => None,
            (None, Some(_)) => written.next(),
            (Some((found, _)), Some((key, _))) if before(found, key) => None,
            (Some((same, _)), Some((key, _))) => {
                if same == key {
                    found.next();
                }
                written.next()
            }
        };
        match next_written {
            Some((key, Some(value))) => out.push(key, value),
            Some((_, None)) => {}
            None => {
                if let Some((key, value)) = found.next() {
                    out.push(key, value);
                }
            }
        }
    }
}
