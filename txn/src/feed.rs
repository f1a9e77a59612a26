//! Change feeds: the committed changes of some spans in commit order.
//!
//! [`Feed::next`] returns changes and a *resolved* timestamp. All changes up to it have been
//! delivered in timestamp order, and no more can commit at or below it. A new subscription from a
//! resolved timestamp resumes exactly there, on any gateway, regardless of range and lease changes.
//!
//! ```text
//!            resolved                     present
//!  ─── delivered ──┼── c1 ── c2 ────── c3 ──┼──▶ time
//!                  └──── the next batch ────┘
//! ```
//!
//! A batch is read like a scan: it waits for intents and prevents writes below its timestamp
//! (F1 of `server::command::changes`). An idle feed long-polls the leaseholders, then reads all
//! ranges at one timestamp. On a single range, one request does both.
//!
//! - D1. `resolved` advances only when all changes up to it are returned, so a cancelled call has
//!   no effect.
//! - D2. An oversized batch is split by timestamp. If one timestamp is still too large, its changes
//!   are delivered in parts by key and resolved with the last part. A subscriber that restarts in
//!   between receives all parts again.
//!
//! Hazards: an open transaction's intent stalls the feed, as it does readers. Reading at the
//! present pushes long-running writers. A feed that lags by a few seconds ([`FeedOptions::behind`])
//! does not, and any replica can serve it. A subscriber that returns after more than the GC age
//! gets [`TxnError::TooOld`].
//!
//! Not implemented: pushing changes as they apply. Each batch scans the newest version of every key
//! in the spans.

mod history;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::select_all;
use kv::api::SendError;
use kv::clock::Timestamp;
use kv::range::descriptor::RangeDescriptor;
use kv::version::Gate;

pub use self::history::History;
pub use crate::api::Change;
use crate::api::{
    BatchRequest, BatchResponse, Changes as Asked, ErrorKind, RequestKind, Span, TxnMeta,
};
use crate::coordinator::sender::{FanOutDeadline, Sender, request};
use crate::coordinator::{TxnError, new_id};

/// Approximate memory limit for one batch of changes.
const CHUNK_BYTES: usize = 16 << 20;
/// Maximum ranges to long-poll. A wider feed polls periodically.
const WATCHED_MAX: usize = 16;
/// Maximum interval between resolved timestamps of an idle feed.
const QUIET: Duration = Duration::from_secs(1);
/// Poll interval of a feed that does not long-poll.
const LOOK: Duration = Duration::from_millis(100);

/// How a feed is to be read.
#[derive(Clone, Copy, Debug, Default)]
pub struct FeedOptions {
    /// Lag behind the present. With zero, changes arrive as they commit. With a few seconds, the
    /// feed does not affect writers ([`crate::db::Db::closed_here`]).
    pub behind: Duration,
}

/// A batch of changes from a feed.
#[derive(Clone, Debug, PartialEq)]
pub struct FeedBatch {
    /// Ordered by commit timestamp, then key.
    pub changes: Vec<Change>,
    /// All changes up to this timestamp have been delivered. Unchanged until the last part of a
    /// large commit.
    pub resolved: Timestamp,
}

/// A subscription to the committed changes of some spans.
pub struct Feed {
    sender: Sender,
    /// The transaction ID used for the feed's reads.
    id: Bytes,
    options: FeedOptions,
    /// Ascending, disjoint and not empty.
    spans: Vec<Span>,
    resolved: Timestamp,
    /// The timestamp and resume key of a commit that is being delivered in parts.
    part: Option<(Timestamp, Bytes)>,
}

/// Changes, and the unread remainders of the requested spans.
type Changed = (Vec<Change>, Vec<Span>);

impl Feed {
    pub(crate) fn new(
        sender: Sender,
        spans: Vec<Range<Bytes>>,
        from: Timestamp,
        options: FeedOptions,
    ) -> Self {
        let id = new_id(&sender.env);
        let mut feed = Feed { sender, id, options, spans: Vec::new(), resolved: from, part: None };
        feed.restart(spans, from);
        feed
    }

    /// Continues with the commits after `from` in other spans, which must be ascending and
    /// disjoint. Sends nothing.
    pub fn restart(&mut self, spans: Vec<Range<Bytes>>, from: Timestamp) {
        let spans = spans.into_iter().filter(|span| span.start < span.end);
        self.spans = spans.map(|Range { start, end }| Span { start, end }).collect();
        // Nothing is committed at timestamp zero.
        (self.resolved, self.part) = (from.max(Timestamp::from_raw(1)), None);
    }

    /// Returns the timestamp up to which all changes have been delivered.
    pub fn resolved(&self) -> Timestamp {
        self.resolved
    }

    /// Waits for the next changes, or returns only a resolved timestamp after an idle second.
    /// Cancel-safe. Calling it again after an error loses and repeats nothing, but
    /// [`TxnError::TooOld`] is permanent.
    #[kv::boxed]
    pub async fn next(&mut self) -> Result<FeedBatch, TxnError> {
        if let Some((ts, start)) = self.part.clone() {
            return self.next_part(ts, start).await;
        }
        let began = self.sender.env.clock.monotonic();
        loop {
            let chunk = self.look().await?;
            let waited = self.sender.env.clock.monotonic().saturating_sub(began);
            if !chunk.changes.is_empty() || self.part.is_some() || waited >= QUIET {
                return Ok(chunk);
            }
        }
    }

    /// Like [`Feed::next`], but reads up to `to`, which must not be in the future. Returns only the
    /// first batch if there are many changes.
    #[kv::boxed]
    pub async fn catch_up(&mut self, to: Timestamp) -> Result<FeedBatch, TxnError> {
        match self.part.clone() {
            Some((ts, start)) => self.next_part(ts, start).await,
            None => self.read_to(to).await,
        }
    }

    /// Returns the spans' first part at or after `key`.
    fn span_from(&self, key: &Bytes) -> Option<Span> {
        let span = self.spans.get(self.spans.partition_point(|span| span.end <= *key))?;
        Some(Span { start: span.start.clone().max(key.clone()), end: span.end.clone() })
    }

    /// Waits briefly for possible changes, then reads them.
    async fn look(&mut self) -> Result<FeedBatch, TxnError> {
        let clock = self.sender.env.clock.clone();
        if !self.options.behind.is_zero() {
            clock.sleep(LOOK.max(self.options.behind / 16)).await;
            let to = clock.now().saturating_sub(self.options.behind);
            return self.read_to(to).await;
        }
        let ranges = self.ranges().await?;
        if let [range] = &ranges[..] {
            // With one range, the response's read timestamp can serve as the resolved timestamp.
            return match self.poll_range(range).await? {
                Some((changes, to)) => Ok(self.give(changes, to)),
                None => self.read_to(clock.now()).await,
            };
        }
        if ranges.len() > WATCHED_MAX {
            clock.sleep(LOOK).await;
        } else {
            let mut waits: Vec<_> = ranges.iter().map(|it| Box::pin(self.poll_range(it))).collect();
            while !waits.is_empty() {
                let (first_result, _, others) = select_all(waits).await;
                // The full read below reports any errors.
                if first_result.is_ok_and(|found| found.is_some_and(|(all, _)| all.is_empty())) {
                    waits = others;
                    continue;
                }
                break;
            }
        }
        self.read_to(clock.now()).await
    }

    /// Returns the spans' ranges, at most `WATCHED_MAX + 1`.
    async fn ranges(&self) -> Result<Vec<RangeDescriptor>, TxnError> {
        let deadline = self.sender.deadline_in(self.sender.config.op_timeout);
        let (mut ranges, mut next) = (Vec::new(), Bytes::new());
        while let Some(span) = self.span_from(&next)
            && ranges.len() <= WATCHED_MAX
        {
            let range = self.sender.lookup(&span.start, deadline).await;
            let range = range.map_err(TxnError::from_send)?;
            next = range.end.clone();
            ranges.push(range);
        }
        Ok(ranges)
    }

    /// Long-polls a range for changes since `resolved`. Returns all of them with the timestamp that
    /// it read at, or `None` if that takes a full read.
    async fn poll_range(
        &self,
        range: &RangeDescriptor,
    ) -> Result<Option<(Vec<Change>, Timestamp)>, TxnError> {
        let sender = &self.sender;
        let clipped = self.spans.iter().map(|span| Span {
            start: span.start.clone().max(range.start.clone()),
            end: span.end.clone().min(range.end.clone()),
        });
        let spans: Vec<Span> = clipped.filter(|span| span.start < span.end).collect();
        let asked = spans.iter().map(|span| self.asked(span, sender.config.lock_poll));
        let batch = Arc::new(self.batch(asked.collect(), sender.env.clock.now()));
        let deadline = sender.deadline_in(sender.config.op_timeout);
        let answer = match sender.send(range.clone(), batch, true, deadline).await {
            Ok(answer) => answer.response,
            // The full read looks the range up again.
            Err(SendError::Moved) => return Ok(None),
            Err(error) => return Err(TxnError::from_send(error)),
        };
        let to = Timestamp::from_raw(answer.read_ts);
        // The full read waits for intents and fetches further pages.
        let found = found_in(answer, &spans)?.filter(|(_, rest)| rest.is_empty());
        Ok(found.map(|(changes, _)| (changes, to)))
    }

    /// Returns the changes up to `to`, or up to an earlier timestamp if there are too many.
    async fn read_to(&mut self, to: Timestamp) -> Result<FeedBatch, TxnError> {
        let mut to = to.max(self.resolved);
        loop {
            if to == self.resolved {
                return Ok(FeedBatch { changes: Vec::new(), resolved: to });
            }
            match self.read(to).await? {
                Some(changes) => return Ok(self.give(changes, to)),
                None if to.raw() - self.resolved.raw() > 1 => {
                    let half = (to.raw() - self.resolved.raw()) / 2;
                    to = Timestamp::from_raw(self.resolved.raw() + half);
                }
                None => return self.next_part(to, Bytes::new()).await,
            }
        }
    }

    /// Advances `resolved`. Must be the last step, with no await after it (D1).
    fn give(&mut self, mut changes: Vec<Change>, resolved: Timestamp) -> FeedBatch {
        changes.sort_by(|a, b| (a.ts, &a.key).cmp(&(b.ts, &b.key)));
        self.resolved = self.resolved.max(resolved);
        FeedBatch { changes, resolved: self.resolved }
    }

    /// All changes of the spans up to a time; none if they are too many.
    async fn read(&self, to: Timestamp) -> Result<Option<Vec<Change>>, TxnError> {
        let (mut changes, mut bytes) = (Vec::new(), 0);
        let mut pending = self.spans.clone();
        while !pending.is_empty() {
            let Some(found) = self.ask(std::mem::take(&mut pending), to).await? else {
                return Ok(None);
            };
            let len = |change: &Change| {
                size_of::<Change>() + change.key.len() + change.value.as_ref().map_or(0, Bytes::len)
            };
            bytes += found.0.iter().map(len).sum::<usize>();
            if bytes > CHUNK_BYTES {
                return Ok(None);
            }
            changes.extend(found.0);
            pending = found.1;
        }
        Ok(Some(changes))
    }

    /// The next part of a commit that is too large to be given out at once.
    async fn next_part(&mut self, ts: Timestamp, start: Bytes) -> Result<FeedBatch, TxnError> {
        let (mut changes, mut rest) = (Vec::new(), self.span_from(&start));
        while let Some(first) = rest.clone()
            && changes.is_empty()
        {
            // Read ranges sequentially, so that parts arrive in key order.
            let deadline = self.sender.deadline_in(self.sender.config.op_timeout);
            let range = self.sender.lookup(&first.start, deadline).await;
            let end = first.end.min(range.map_err(TxnError::from_send)?.end);
            let here = Span { start: first.start, end: end.clone() };
            let (found, unread) = self.ask(vec![here], ts).await?.ok_or(TxnError::TooLarge)?;
            // Several ranges answer if this one has just split.
            let resume = unread.into_iter().map(|span| span.start).min().unwrap_or(end);
            changes = found;
            changes.retain(|change| change.key < resume);
            changes.sort_by(|a, b| a.key.cmp(&b.key));
            rest = self.span_from(&resume);
        }
        self.part = rest.map(|rest| (ts, rest.start));
        Ok(match self.part {
            Some(_) => FeedBatch { changes, resolved: self.resolved },
            None => self.give(changes, ts),
        })
    }

    /// Fetches one response per range with changes up to `to`, and the unread remainders. Returns
    /// `None` if one key has too many versions.
    async fn ask(&self, spans: Vec<Span>, to: Timestamp) -> Result<Option<Changed>, TxnError> {
        let bound = FanOutDeadline { each: self.sender.config.op_timeout, end: Duration::MAX };
        let batch_of = |spans: &[Span]| {
            let asked = spans.iter().map(|span| self.asked(span, Duration::ZERO));
            self.batch(asked.collect(), to)
        };
        let answers = self.sender.fan_out(spans, bound, batch_of).await;
        let (mut changes, mut rest) = (Vec::new(), Vec::new());
        for (spans, answer) in answers.map_err(TxnError::from_send)? {
            let is_too_much =
                |error: &crate::api::BatchError| error.kind == ErrorKind::TooLarge as i32;
            if answer.response.error.as_ref().is_some_and(is_too_much) {
                return Ok(None);
            }
            match found_in(answer.response, &spans)? {
                Some(found) => {
                    changes.extend(found.0);
                    rest.extend(found.1);
                }
                None => rest.extend(spans),
            }
        }
        Ok(Some((changes, rest)))
    }

    fn asked(&self, span: &Span, wait: Duration) -> RequestKind {
        let wait_ms = u32::try_from(wait.as_millis()).unwrap_or(u32::MAX);
        let (span, from_ts) = (span.clone(), self.resolved.raw());
        RequestKind::Changes(Asked { span, from_ts, wait_ms })
    }

    fn batch(&self, kinds: Vec<RequestKind>, to: Timestamp) -> BatchRequest {
        let (id, ts) = (self.id.clone(), to.raw());
        let txn = TxnMeta {
            id,
            min_ts: ts,
            read_ts: ts,
            write_ts: ts,
            global_limit: ts,
            ..TxnMeta::default()
        };
        BatchRequest {
            txn: Some(txn),
            requests: kinds.into_iter().map(request).collect(),
            max_wait_ms: Some(self.sender.config.lock_poll.as_millis() as u32),
            packs_rows: true,
            may_pass: self.sender.env.version.is_active(Gate::ReaderPush),
            of_past: !self.options.behind.is_zero(),
            ..BatchRequest::default()
        }
    }
}

/// Extracts the changes and unread remainders from a response. Returns `None` for `Waiting`.
fn found_in(answer: BatchResponse, spans: &[Span]) -> Result<Option<Changed>, TxnError> {
    match &answer.error {
        Some(error) if error.kind == ErrorKind::Waiting as i32 => return Ok(None),
        Some(error) => return Err(TxnError::from_server(error)),
        None => {}
    }
    if answer.responses.len() != spans.len() {
        return Err(TxnError::Invalid("a span of a feed has no response".into()));
    }
    let (mut changes, mut rest) = (Vec::new(), Vec::new());
    for (span, response) in spans.iter().zip(answer.responses) {
        changes.extend(response.changes);
        let resume = response.resume;
        if !resume.is_empty() {
            if resume < span.start || span.end <= resume {
                return Err(TxnError::Invalid("changes resume outside of their span".into()));
            }
            rest.push(Span { start: resume, end: span.end.clone() });
        }
    }
    Ok(Some((changes, rest)))
}
