//! Reads from leaseholders, overlaid with the write buffer.
//!
//! - TXN-READ-1. A transaction sees its own writes, also in scans.
//! - TXN-READ-2. A scan proceeds by range and page, each starting where the previous one ended,
//!   with no gaps.
//! - TXN-READ-3. An aborted transaction may lose its intents before it learns of the abort. A
//!   transaction with intents therefore trusts a response only if its last heartbeat, or an extra
//!   one, proves that it was still live afterwards.
//!
//! A peek sees what a plain read sees, including the transaction's own writes, but is not added to
//! the read set. A later change of those keys therefore fails no refresh, and the read timestamp
//! may advance during or after the peek. A caller that needs one consistent state compares
//! [`TxnHandle::read_ts`] before and after.

mod concurrent;
mod local;
mod sizes;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv::api::SendError;
use kv::clock::Timestamp;
use kv::keys::successor;
use kv::mutant::Mutant;
use kv::range::descriptor::RangeDescriptor;
use smallvec::{SmallVec, smallvec};

pub use self::concurrent::{PageRead, Prefetch};
pub use self::local::{LocalRead, SpanEnd};
pub use self::sizes::bytes_in;
use super::error::TxnError;
use super::heartbeat::{Heartbeater, aborted_error};
use super::row_lock::{Replication, RowLock};
use super::sender::{Backoff, request};
use super::wait::LockWait;
use super::{Operation, TxnHandle};
use crate::api::{
    BatchRequest, ErrorKind, Get, Heartbeat, LockMode, LockStrength, MAX_KEY_BYTES, ReadFor,
    RequestKind, Response, Scan, Span, Values, WaitPolicy,
};
use crate::mvcc::Order;
use crate::rows::{Rows, RowsBuilder};

/// Bounds [`crate::db::written::take_own_deletion`] at a few batches of writes.
const MAX_FOUND_DELETIONS: usize = 4_096;

/// Rows that one request asks for at most.
const PAGE_ROWS: usize = 10_000;

/// The most keys of a read that cannot yield.
const UNYIELDING_KEYS: usize = 256;

/// More spans than this share the latches and the snapshot of a batch, even on this node.
const SEPARATE_SPANS: usize = 4;

/// A multi-span read sends no more requests once it has this many bytes.
const SPANS_BYTES: usize = 4 << 20;

/// The first rows of a span, and its unread remainder.
pub type SpanPage = (Rows, Option<Range<Bytes>>);

/// The result of a multi-key read.
pub(super) struct KeysRead {
    /// In the order of the keys.
    pub(super) values: Vec<Option<Bytes>>,
    /// Keys with intents of the transaction itself, and the numbers of its writes there.
    pub(super) own: Vec<(Bytes, u32)>,
}

/// Which range a read goes to.
#[derive(Clone, Copy)]
enum ReadTarget<'k> {
    /// The range that contains the key.
    Key(&'k Bytes),
    /// The range that contains the last keys of a span, given as `(end, start)`.
    Before(&'k Bytes, &'k Bytes),
}

impl TxnHandle {
    /// Reads one key. Only a wait or a request allocates a future.
    pub(super) async fn read_key(
        &mut self,
        key: Bytes,
        lock: Option<RowLock>,
    ) -> Result<Option<Bytes>, TxnError> {
        if self.is_unconfirmed(|it| *it == key) {
            self.confirm_key(&key).await?;
        }
        let buffered = self.buffer.get_until(&key, self.last_visible()).cloned();
        // A buffered write answers the read, unless the key still has to be locked.
        if let Some(value) = &buffered
            && lock.is_none_or(|lock| self.locks.has(&key, lock.strength))
        {
            // The leaseholder may have lost that lock.
            lock.into_iter().for_each(|lock| self.lock_at_write(&key, lock));
            return Ok(value.clone());
        }
        // The write has left the buffer, but may not have reached the server (TXN-PIPELINE-2).
        if self.is_in_flight(&key) {
            self.await_sent_writes().await?;
        }
        self.may_lock(lock, std::slice::from_ref(&key));
        let local = match lock {
            Some(lock) => {
                let mut found = Values::new();
                self.lock_here(std::slice::from_ref(&key), lock, &mut found);
                found.pop()
            }
            None => self.read_here(&key, ReadFor::Value),
        };
        match local {
            Some(value) => Ok(buffered.unwrap_or(value)),
            None => self.request_key(key, lock, buffered).await,
        }
    }

    #[kv::boxed]
    async fn confirm_key(&mut self, key: &Bytes) -> Result<(), TxnError> {
        self.confirm_before_read(|it| it == key).await
    }

    #[kv::boxed]
    async fn await_sent_writes(&mut self) -> Result<(), TxnError> {
        self.await_pipelined_writes().await
    }

    /// Asks the leaseholder for a key, after [`TxnHandle::may_lock`]. A `buffered` write replaces its value.
    #[kv::boxed]
    async fn request_key(
        &mut self,
        key: Bytes,
        lock: Option<RowLock>,
        buffered: Option<Option<Bytes>>,
    ) -> Result<Option<Bytes>, TxnError> {
        let chunk = std::slice::from_ref(&key);
        let (mut responses, locked) = loop {
            let locked = lock.map(|lock| (lock, self.lock_replication()));
            let read =
                self.send_read(ReadTarget::Key(&key), lock, self.gets(chunk, locked, None)).await;
            if let Some((responses, _)) = self.unless_table_is_full(lock, read)? {
                break (responses, locked);
            }
            // The next request asks for a stored lock, which the transaction tracks by its span.
            self.may_lock(lock, chunk);
        };
        let response = responses.pop().expect("the sender counts answers");
        if response.skipped {
            return Ok(None);
        }
        let value = self.accept_value(response, &key, locked, true)?;
        Ok(buffered.unwrap_or(value))
    }

    /// Records the read of a key, and returns its value in the answer to its get.
    fn accept_value(
        &mut self,
        response: Response,
        key: &Bytes,
        lock: Option<(RowLock, Replication)>,
        is_tracked: bool,
    ) -> Result<Option<Bytes>, TxnError> {
        let is_own = response.own_sequence > 0;
        let value = rows_of(response)?.into_value(key);
        if is_own && lock.is_some() && value.is_none() {
            // Nothing asks for the keys of secondary indexes, which follow those of their rows.
            if self.found_deletions.len() >= MAX_FOUND_DELETIONS {
                self.found_deletions.pop_last();
            }
            self.found_deletions.insert(Bytes::copy_from_slice(key));
        }
        // Such a result holds only for the moment, so nothing may depend on it.
        if lock.is_some_and(|(lock, _)| !lock.condition.holds(value.is_some())) {
            return Ok(value);
        }
        if is_tracked {
            self.note_key_read(key, lock);
        }
        self.note_row_lock(key, lock, value.is_some());
        self.keep_locked_row(key, value.as_deref(), lock);
        Ok(value)
    }

    /// Reads keys given in any order, possibly repeated. Sends locking batches sequentially in
    /// key order, so that transactions locking the same keys do not deadlock. With `look`
    /// ([`crate::db::Access::Look`]), the keys are not added to the read set.
    pub(super) async fn read_keys(
        &mut self,
        keys: &[Bytes],
        lock: Option<RowLock>,
        look: Option<RowLock>,
    ) -> Result<KeysRead, TxnError> {
        self.confirm_before_read(|it| keys.contains(it)).await?;
        if keys.iter().any(|key| self.is_in_flight(key)) {
            self.await_pipelined_writes().await?;
        }
        let is_known = |key: &Bytes| {
            let is_buffered = self.buffer.get_until(key, self.last_visible()).is_some();
            // No such key can have been written, so it needs no request.
            let is_nowhere = key.len() > MAX_KEY_BYTES;
            is_nowhere || is_buffered && lock.is_none_or(|lock| self.locks.has(key, lock.strength))
        };
        let mut order: SmallVec<[usize; 4]> =
            (0..keys.len()).filter(|at| !is_known(&keys[*at])).collect();
        if let Some(lock) = lock.filter(|_| order.len() < keys.len()) {
            // The leaseholders may have lost their locks.
            let known: Vec<&Bytes> = keys.iter().filter(|key| is_known(key)).collect();
            known.into_iter().for_each(|key| self.lock_at_write(key, lock));
        }
        order.sort_by_key(|at| &keys[*at]);
        // The distinct keys in order, and the position of each given key among them.
        let mut asked = SmallVec::<[Bytes; 2]>::with_capacity(order.len());
        let mut positions: SmallVec<[Option<usize>; 2]> = smallvec![None; keys.len()];
        for &at in &order {
            if asked.last() != Some(&keys[at]) {
                asked.push(keys[at].clone());
            }
            positions[at] = Some(asked.len() - 1);
        }
        let mut found = Values::with_capacity(asked.len());
        let mut own = Vec::new();
        let mut rest = &asked[..];
        let mut skipped = Vec::new();
        // Only the responses below report the transaction's own intents.
        let mut may_fan_out = lock.or(look).is_none() && !self.flushed;
        while !rest.is_empty() {
            let chunk = self.chunk(rest);
            let done = found.len();
            self.may_lock(lock, chunk);
            match (lock, look) {
                (Some(lock), _) => self.lock_here(chunk, lock, &mut found),
                (None, None) => found.extend(self.read_many_here(chunk).into_iter().flatten()),
                (None, Some(look)) => {
                    found.extend(self.peek_here(chunk, look.look_mode()).into_iter().flatten());
                }
            }
            let chunk = &chunk[found.len() - done..];
            rest = &rest[found.len() - done..];
            let Some(first) = chunk.first() else {
                if !rest.is_empty() {
                    self.sender.env.tasks.give_way().await;
                }
                continue;
            };
            if std::mem::take(&mut may_fan_out) && self.is_spread(rest) {
                let reads: Vec<_> = rest.iter().cloned().map(PageRead::Key).collect();
                for page in self.read_together(&reads).await?.into_iter().map_while(|page| page) {
                    found.push(page.0.into_value(&rest[0]));
                    rest = &rest[1..];
                }
                continue;
            }
            let locked = lock.map(|lock| (lock, self.lock_replication()));
            let gets = self.gets(chunk, locked, look);
            let read = self.send_read(ReadTarget::Key(first), lock, gets).await;
            let Some((responses, _)) = self.unless_table_is_full(lock, read)? else { continue };
            let mut read = 0;
            for (key, response) in chunk.iter().zip(responses) {
                // The response filled up here. The remaining keys go into the next batch.
                if !response.resume.is_empty() {
                    break;
                }
                read += 1;
                if response.skipped {
                    skipped.push(key);
                    found.push(None);
                    continue;
                }
                if response.own_sequence > 0 {
                    own.push((key.clone(), response.own_sequence));
                }
                found.push(self.accept_value(response, key, locked, look.is_none())?);
            }
            if read == 0 {
                return Err(TxnError::Invalid("read batch returned no results".into()));
            }
            rest = &rest[read..];
        }
        let value = |(key, at): (&Bytes, Option<usize>)| match self
            .buffer
            .get_until(key, self.last_visible())
        {
            // Another transaction's FOR KEY SHARE admits the write, but not every lock.
            Some(_) if skipped.binary_search(&key).is_ok() => None,
            Some(buffered) => buffered.clone(),
            // A clone would allocate a reference count.
            None if asked.len() == order.len() => found[at?].take(),
            None => found[at?].clone(),
        };
        Ok(KeysRead { values: keys.iter().zip(positions).map(value).collect(), own })
    }

    /// Returns whether the transaction's intents cannot have been removed yet (TXN-READ-3).
    pub(super) fn has_its_intents(&self) -> bool {
        let lasts =
            |heartbeater: &Heartbeater| self.sender.env.clock.now() < heartbeater.lasts().get();
        !self.flushed
            || self.heartbeater.as_ref().is_some_and(lasts)
            || self.mutation(Mutant::AbortedReadsOn)
    }

    /// Sends a heartbeat to confirm that the transaction is live.
    async fn confirm_liveness(&self, deadline: Duration) -> Result<(), TxnError> {
        let heartbeater = self.heartbeater.as_ref().ok_or_else(aborted_error)?;
        heartbeater.beat_now(&self.sender, &self.state.meta, deadline).await
    }

    /// Returns whether `range` holds the anchor and the record is needed but not yet confirmed.
    fn needs_record(&self, range: &RangeDescriptor) -> bool {
        let has_none = |heartbeater: &Heartbeater| heartbeater.lasts().get() == Timestamp::ZERO;
        self.heartbeater.as_ref().is_some_and(has_none)
            && range.contains_key(&self.state.meta.anchor)
    }

    /// Returns a function that builds the gets for the keys on a given range.
    fn gets(
        &self,
        keys: &[Bytes],
        lock: Option<(RowLock, Replication)>,
        look: Option<RowLock>,
    ) -> impl Fn(&RangeDescriptor) -> Vec<RequestKind> + use<> {
        let look = look.and_then(RowLock::look_mode);
        let get = |key: &Bytes| {
            let mode = lock.map(|(lock, replication)| {
                lock.mode(self.locks.number(key, lock.strength), replication)
            });
            let mode = mode.or(look);
            Get { key: key.clone(), lock: lock.is_some(), mode }
        };
        let gets: Vec<Get> = keys.iter().map(get).collect();
        move |range| {
            let here = gets.iter().take_while(|get| range.contains_key(&get.key));
            here.map(|get| RequestKind::Get(get.clone())).collect()
        }
    }

    /// Returns the longest prefix of `keys` that fits in a batch.
    fn chunk<'k>(&self, keys: &'k [Bytes]) -> &'k [Bytes] {
        let config = &self.sender.config;
        let mut bytes = 0;
        let fits = |key: &&Bytes| {
            bytes += key.len();
            bytes <= config.batch_bytes
        };
        let count = keys.iter().take(config.batch_requests).take_while(fits).count();
        &keys[..count.max(1)]
    }

    /// Reads up to `limit` rows from one end of `[start, end)`. Only the scanned part enters the
    /// read set, and with `look` nothing does.
    pub(super) async fn read_rows(
        &mut self,
        (mut start, mut end): (Bytes, Bytes),
        order: Order,
        limit: usize,
        lock: Option<RowLock>,
        look: Option<RowLock>,
    ) -> Result<Rows, TxnError> {
        self.confirm_before_read(|it| (&start..&end).contains(&it)).await?;
        if self.has_in_flight(&start, &end) {
            self.await_pipelined_writes().await?;
        }
        let mut rows = RowsBuilder::default();
        let mut stored_rows = self.sender.config.batch_requests.max(1);
        // `[start, end)` is the unread remainder.
        while start < end && rows.len() < limit {
            let mut number = 0;
            let mut page_rows = PAGE_ROWS;
            if lock.is_some() {
                // The locked keys are not known yet, but any key can be the anchor except the empty
                // key, which means "no anchor".
                number = self.begin_locking(&start.clone().max(Bytes::from_static(b"\0")), 1);
                if self.locks.are_stored {
                    self.cover_span(&start, &end);
                    // The locks of a page must fit in one command.
                    page_rows = stored_rows;
                }
            }
            let locked = lock.map(|lock| (lock, self.lock_replication()));
            // The next iteration makes up for rows hidden by buffered deletions.
            let page = (limit - rows.len()).min(page_rows) as u32;
            let mode = locked
                .map(|(lock, replication)| lock.mode(number, replication))
                .or(look.and_then(RowLock::look_mode));
            let (found, covered) = match self.scan_here((&start, &end), order, page, (lock, mode)) {
                Some(read) => (read.rows, read.covered),
                None => {
                    self.locks.may_be_unlisted |= lock.is_some();
                    let read = self.request_page((&start, &end), order, page, (lock, mode)).await;
                    let can_shrink = lock.is_some() && self.locks.are_stored && page > 1;
                    if can_shrink && matches!(read, Err(TxnError::TooLarge)) {
                        stored_rows = page as usize / 2;
                        continue;
                    }
                    let Some(read) = self.unless_table_is_full(lock, read)? else { continue };
                    read
                }
            };
            self.note_scanned(&covered.start, found.len());
            self.locks.turns += u64::from(lock.is_some() && self.locks.are_stored);
            if let Some(lock) = lock.filter(|_| !self.locks.are_stored) {
                for (key, value) in found.iter() {
                    self.locks.add(Bytes::copy_from_slice(key), lock.strength);
                    self.note_row_lock(key, locked, true);
                    self.keep_locked_row(key, Some(value), locked);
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
            let skipped = match lock.filter(|lock| lock.policy == WaitPolicy::Skip) {
                Some(lock) => Box::pin(self.skipped_writes(&covered, lock)).await?,
                None => Vec::new(),
            };
            let written = self.buffer.range(seen_from, &covered.end, self.last_visible());
            let written = written.filter(|(key, _)| skipped.binary_search(key).is_err());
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

    /// Returns the ascending keys of a span's buffered rows that SKIP LOCKED must leave out. A scan's
    /// response omits both those and the rows that only the buffer has, so this asks for each key.
    async fn skipped_writes(&mut self, span: &Span, lock: RowLock) -> Result<Vec<Bytes>, TxnError> {
        let mut keys: Vec<Bytes> = Vec::new();
        for (key, value) in self.buffer.range(&span.start, &span.end, self.last_visible()) {
            if value.is_some() && !self.locks.has(key, lock.strength) {
                keys.push(key.clone());
            }
        }
        let values = self.read_keys(&keys, Some(lock), None).await?.values;
        let skipped = keys.into_iter().zip(values).filter(|(_, value)| value.is_none());
        Ok(skipped.map(|(key, _)| key).collect())
    }

    /// Counts the rows of a scan from `start`, for `certainty`. A span under read leases is rarely
    /// written, so its scans are not worth a poll of other regions.
    pub(super) fn note_scanned(&mut self, start: &Bytes, rows: usize) {
        if !self.state.leased.contains(start) {
            self.certainty.scanned_rows += rows;
        }
    }

    /// Asks the range at one end of a span for a page. Returns its rows and the part that they cover.
    async fn request_page(
        &mut self,
        (start, end): (&Bytes, &Bytes),
        order: Order,
        limit: u32,
        (lock, mode): (Option<RowLock>, Option<LockMode>),
    ) -> Result<(Rows, Span), TxnError> {
        let clip = |range: &RangeDescriptor| Span {
            start: start.max(&range.start).clone(),
            end: end.min(&range.end).clone(),
        };
        let scan = |range: &RangeDescriptor| {
            let span = clip(range);
            let reverse = order == Order::Descending;
            vec![RequestKind::Scan(Scan { span, limit, lock: lock.is_some(), mode, reverse })]
        };
        let at = match order {
            Order::Ascending => ReadTarget::Key(start),
            Order::Descending => ReadTarget::Before(end, start),
        };
        let (mut responses, range) = self.send_read(at, lock, scan).await?;
        let response = responses.pop().expect("the sender counts answers");
        let covered = covered(clip(&range), &response.resume, order).ok_or_else(no_progress)?;
        Ok((rows_of(response)?, covered))
    }

    /// Overlays the stored rows of one end of `span` with buffered writes, and records the read.
    fn page_of(
        &mut self,
        mut found: Rows,
        Span { mut start, mut end }: Span,
        span: &Range<Bytes>,
        order: Order,
        limit: u32,
    ) -> SpanPage {
        self.note_scanned(&start, found.len());
        // The limit also applies to buffered writes.
        let visible = self.last_visible();
        let most = limit as usize;
        let excess = match order {
            Order::Ascending => self.buffer.range(&start, &end, visible).nth(most),
            Order::Descending => self.buffer.range(&start, &end, visible).nth_back(most),
        };
        if let Some(key) = excess.map(|(key, _)| key.clone()) {
            match order {
                Order::Ascending => end = key,
                Order::Descending => start = successor(&key),
            }
            found = found.iter().filter(|(key, _)| (&start[..]..&end[..]).contains(key)).collect();
        }
        let mut rows = RowsBuilder::default();
        let written = self.buffer.range(&start, &end, visible);
        let rest = match order {
            Order::Ascending => {
                merge(&mut rows, found, written, usize::MAX, |a, b| a < b);
                (end < span.end).then(|| end.clone()..span.end.clone())
            }
            Order::Descending => {
                merge(&mut rows, found, written.rev(), usize::MAX, |a, b| a > b);
                (span.start < start).then(|| span.start.clone()..start.clone())
            }
        };
        self.note_read((start, end), None, std::iter::empty());
        (rows.finish(), rest)
    }

    /// Reads one page of each span. The spans may overlap and be in any order.
    pub(super) async fn read_spans(
        &mut self,
        spans: Vec<Range<Bytes>>,
        limit: usize,
    ) -> Result<Vec<SpanPage>, TxnError> {
        self.confirm_before_read(|it| spans.iter().any(|span| span.contains(it))).await?;
        let unread = |span: Range<Bytes>| Some(span).filter(|span| span.start < span.end);
        let mut pages: Vec<_> =
            spans.iter().map(|span| (Rows::default(), unread(span.clone()))).collect();
        let mut order: Vec<usize> = (0..spans.len()).filter(|at| pages[*at].1.is_some()).collect();
        order.sort_by_key(|at| &spans[*at].start);
        if order.iter().any(|at| self.has_in_flight(&spans[*at].start, &spans[*at].end)) {
            self.await_pipelined_writes().await?;
        }
        let starts: Vec<Bytes> = order.iter().map(|at| spans[*at].start.clone()).collect();
        let limit = limit.clamp(1, PAGE_ROWS) as u32;
        let read = |at: usize| PageRead::ascending(&spans[at], limit);
        let mut done = 0;
        let mut bytes = 0;
        let mut may_fan_out = true;
        while done < order.len() && bytes < SPANS_BYTES {
            let at = order[done];
            let span = &spans[order[done]];
            if order.len() <= SEPARATE_SPANS
                && let Some(read) =
                    self.scan_here((&span.start, &span.end), Order::Ascending, limit, (None, None))
            {
                pages[at] = self.page_of(read.rows, read.covered, span, Order::Ascending, limit);
                (done, bytes) = (done + 1, bytes + pages[at].0.bytes());
                continue;
            }
            if std::mem::take(&mut may_fan_out) && self.is_spread(&starts[done..]) {
                let reads: Vec<_> = order[done..].iter().copied().map(read).collect();
                for page in self.read_together(&reads).await?.into_iter().map_while(|page| page) {
                    bytes += page.0.bytes();
                    pages[order[done]] = page;
                    done += 1;
                }
                continue;
            }
            // An empty resume key means "complete", so a span from the empty key must go first.
            let count = if starts[done].is_empty() { 1 } else { self.chunk(&starts[done..]).len() };
            let chunk = &order[done..done + count];
            let scans = |range: &RangeDescriptor| {
                let here = chunk.iter().take_while(|at| range.contains_key(&spans[**at].start));
                here.map(|at| read(*at).request(&range.end)).collect()
            };
            let (responses, range) =
                self.send_read(ReadTarget::Key(&starts[done]), None, scans).await?;
            done += responses.len();
            for (&at, response) in chunk.iter().zip(responses) {
                match self.accept_page(&read(at), &spans[at], &range.end, response)? {
                    Some(page) => pages[at] = page,
                    None if at == chunk[0] => return Err(no_progress()),
                    // The response was full before this scan.
                    None => {}
                }
                bytes += pages[at].0.bytes();
            }
        }
        Ok(pages)
    }

    /// Sends the reads from `read_on` (at least one) to the range of `at`, waiting and refreshing
    /// as required. The caller must record them before sending anything else.
    async fn send_read(
        &mut self,
        at: ReadTarget<'_>,
        lock: Option<RowLock>,
        read_on: impl Fn(&RangeDescriptor) -> Vec<RequestKind>,
    ) -> Result<(Vec<Response>, RangeDescriptor), TxnError> {
        if self.must_end_uncertainty() {
            Box::pin(self.reduce_uncertainty()).await?;
        }
        let mut deadline = self.op_deadline();
        let mut wait = LockWait::resuming(&self.waits);
        let mut backoff = Backoff::new();
        let mut moves = 0;
        loop {
            let range = match at {
                ReadTarget::Key(key) => self.sender.lookup(key, deadline).await,
                ReadTarget::Before(end, start) => {
                    self.sender.lookup_before(end, start, deadline).await
                }
            };
            let range = range.map_err(TxnError::from_send)?;
            let kinds = read_on(&range);
            if let (None, Some(ahead)) = (lock, &self.locks.reads_ahead)
                && self.has_its_intents()
                && let Some(responses) = ahead.answer(&self.read_view(), &kinds)
            {
                return Ok((responses, range));
            }
            let mut requests: Vec<_> = kinds.into_iter().map(request).collect();
            // A transaction with replicated locks must itself survive lease changes, so write its
            // record with the first lock.
            let is_replicated = lock.is_some() && self.lock_replication() == Replication::Sync;
            let beats = is_replicated && self.needs_record(&range);
            if beats {
                let now = self.sender.env.clock.now().raw();
                requests
                    .push(request(RequestKind::Heartbeat(Heartbeat { now, is_committing: false })));
            }
            // FOR KEY SHARE passes an update in an intent, as it would one in the writer's buffer.
            let shares_key = lock.is_some_and(|lock| lock.strength == LockStrength::KeyShare);
            let may_pass = self.may_pass() || shares_key;
            let takes_provisional = self.operation == Operation::Blind;
            let yields = self.policy.yields() && lock.is_none();
            let awaits_until = self.policy.awaits_until.0.raw();
            let batch = BatchRequest {
                may_pass,
                awaits_until,
                yields,
                takes_provisional,
                ..self.state.batch(requests)
            };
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
            if let Some(lock) = lock {
                self.locks.note_locked(&answer.response, lock.strength);
            }
            if wait.note(&answer.response, self.sender.env.clock.monotonic()) {
                wait.turn();
                if lock.is_some() && self.waits.suspends(&wait) {
                    return Err(TxnError::Locked);
                }
                self.enter_wait_graph(&mut wait);
                // The operation timeout detects a range that does not answer. This one has
                // answered, so a lock wait must not use it up.
                deadline = self.op_deadline();
                continue;
            }
            let Some(error) = answer.response.error else {
                let mut responses = answer.response.responses;
                self.provisional.offered =
                    responses.first_mut().and_then(|it| it.provisional.take());
                if beats
                    && let Some(record) = responses.pop().and_then(|response| response.record)
                    && let Some(heartbeater) = &self.heartbeater
                {
                    heartbeater.learn(&record, &self.sender.env);
                }
                // The response may lack the transaction's own writes, if it was aborted meanwhile
                // (TXN-READ-3).
                if !self.has_its_intents() {
                    Box::pin(self.confirm_liveness(deadline)).await?;
                }
                if let Some(log) = &mut self.read_log {
                    log.note_batch(range.range_id, &responses);
                }
                return Ok((responses, range));
            };
            // The lock was refused because of the transaction's ID (ASYNC-LOCKS-7).
            if lock.is_some()
                && error.kind() == ErrorKind::Aborted
                && moves < self.sender.config.max_refreshes
                && self.outlives(&aborted_error())
            {
                moves += 1;
                Box::pin(self.recover_locks()).await?;
                self.start_replicator();
                wait = LockWait::default();
                continue;
            }
            // Refresh only if the server asks for it. A shared snapshot must keep its timestamp.
            if error.kind != ErrorKind::RetryAt as i32
                || moves == self.sender.config.max_refreshes
                || !self.state.may_advance()
            {
                return Err(self.refusal(&error));
            }
            moves += 1;
            self.refresh_reads(Timestamp::from_raw(error.retry_ts), deadline).await?;
        }
    }

    /// Adds a span to the read set. The caller must have peeked at it at the current read
    /// timestamp.
    pub fn track_read(&mut self, span: (Bytes, Bytes)) {
        self.note_read(span, None, std::iter::empty());
    }
}

/// Returns the part of `span` that a scan has read before its `resume` key, if there is one.
fn covered(span: Span, resume: &Bytes, order: Order) -> Option<Span> {
    match order {
        _ if resume.is_empty() => Some(span),
        _ if *resume <= span.start => None,
        Order::Ascending if *resume <= span.end => Some(Span { end: resume.clone(), ..span }),
        Order::Descending if *resume < span.end => Some(Span { start: resume.clone(), ..span }),
        _ => None,
    }
}

fn no_progress() -> TxnError {
    TxnError::Invalid("a scan resumes outside of its span".into())
}

fn rows_of(response: Response) -> Result<Rows, TxnError> {
    let cut = || TxnError::Invalid("response contains truncated rows".into());
    response.into_rows().ok_or_else(cut)
}

/// Appends the server's rows, overlaid with buffered writes, until `out` has `limit` rows. Both
/// inputs are sorted by `before`.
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
