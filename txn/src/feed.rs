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
//! (COMMAND-CHANGES-1). It costs as much as its changes while the leaseholders list their recent
//! writes (`server::recent_writes`). An idle feed waits on each node for a write, then reads all
//! ranges at one timestamp. On a single range, one request does both.
//!
//! - TXN-FEED-1. `resolved` advances only when all changes up to it are returned, so a cancelled
//!   call has no effect.
//! - TXN-FEED-2. An oversized batch is split by timestamp. If one timestamp is still too large, its
//!   changes are delivered in parts by key and resolved with the last part. A subscriber that
//!   restarts in between receives all parts again.
//!
//! Hazards: an open transaction's intent stalls the feed, as it does readers. Reading at the
//! present pushes long-running writers. A feed that lags by a few seconds ([`FeedOptions::behind`])
//! does not, and any replica can serve it. A subscriber that returns after more than the GC age
//! gets [`TxnError::TooOld`].

mod backlog;
mod history;
mod reader;

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use kv::clock::Timestamp;
use kv::keys::successor;

use self::backlog::{Backlog, Sorter};
pub use self::history::History;
use self::reader::{Call, Holders, Reader};
pub use crate::api::Change;
use crate::api::Span;
use crate::coordinator::TxnError;
use crate::coordinator::sender::{Backoff, Sender};

/// Maximum ranges to long-poll one by one. A wider feed polls periodically if it cannot ask nodes.
const WATCHED_MAX: usize = 16;
/// Maximum concurrent reads. Each may return a few megabytes.
const READS_MAX: usize = 16;
/// Maximum interval between resolved timestamps of an idle feed.
const QUIET: Duration = Duration::from_secs(1);
/// Poll interval of a feed that does not long-poll.
const LOOK: Duration = Duration::from_millis(100);
/// Writers queue behind a read's latches. A busy feed therefore pauses this many times as long as
/// its last read took, and at most [`PAUSE_MAX`].
const PAUSE_FACTOR: u32 = 8;
const PAUSE_MAX: Duration = Duration::from_millis(25);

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
    reader: Reader,
    options: FeedOptions,
    /// Ascending, disjoint and not empty.
    spans: Vec<Span>,
    resolved: Timestamp,
    /// The timestamp and resume key of a commit that is being delivered in parts.
    part: Option<(Timestamp, Bytes)>,
    /// Changes after `resolved` that have been read already.
    backlog: Option<Backlog>,
    /// A commit that was found too large to sort, and must be read in parts.
    large_commit: Option<Timestamp>,
    holders: Holders,
    /// The monotonic time before which [`Feed::next`] does not read several ranges again.
    paused_until: Duration,
}

impl Feed {
    pub(crate) fn new(
        sender: Sender,
        spans: Vec<Range<Bytes>>,
        from: Timestamp,
        options: FeedOptions,
    ) -> Self {
        let mut feed = Feed {
            reader: Reader::new(sender, !options.behind.is_zero()),
            options,
            spans: Vec::new(),
            resolved: from,
            part: None,
            backlog: None,
            large_commit: None,
            holders: Holders::new(),
            paused_until: Duration::ZERO,
        };
        feed.restart(spans, from);
        feed
    }

    /// Makes a new feed fill in [`Change::old`].
    pub fn with_old_values(mut self) -> Self {
        self.reader.with_old_values = true;
        self
    }

    /// Lets the nearest replica answer [`Feed::catch_up`] under the read leases of these spans, as in
    /// [`crate::db::Expect::RareWrites`]. That selects a route, and changes no result.
    pub fn through_read_leases(mut self, spans: Vec<Range<Bytes>>) -> Self {
        let spans = spans.into_iter().map(|Range { start, end }| Span { start, end });
        self.reader.leased_spans = spans.collect();
        self
    }

    /// Continues with the commits after `from` in other spans, which must be ascending and
    /// disjoint. Sends nothing.
    pub fn restart(&mut self, spans: Vec<Range<Bytes>>, from: Timestamp) {
        let spans = spans.into_iter().filter(|span| span.start < span.end);
        self.spans = spans.map(|Range { start, end }| Span { start, end }).collect();
        // Nothing is committed at timestamp zero.
        self.resolved = from.max(Timestamp::from_raw(1));
        self.part = None;
        self.backlog = None;
        self.large_commit = None;
    }

    /// Returns the timestamp up to which all changes have been delivered.
    pub fn resolved(&self) -> Timestamp {
        self.resolved
    }

    /// Returns the highest timestamp of the writes that the reads have left out as too new.
    ///
    /// A feed has no uncertainty interval, so an acknowledged commit can lie above the present of its
    /// node. A read at the present then reports the commit's version or its intent. A read up to
    /// that intent reports the commit. Leaseholders report only from cluster version 5.
    pub fn later(&self) -> Timestamp {
        self.reader.later()
    }

    /// Waits for the next changes, or returns only a resolved timestamp after an idle second.
    /// Cancel-safe. Calling it again after an error loses and repeats nothing, but
    /// [`TxnError::TooOld`] is permanent.
    #[kv::boxed]
    pub async fn next(&mut self) -> Result<FeedBatch, TxnError> {
        let clock = self.reader.sender.env.clock.clone();
        let due = clock.monotonic() + QUIET;
        let mut misses = 0;
        loop {
            let batch = match self.part.is_some() || self.backlog.is_some() {
                true => self.catch_up(Timestamp::MAX).await?,
                false => self.look(due, misses).await?,
            };
            if !batch.changes.is_empty() || self.part.is_some() || clock.monotonic() >= due {
                return Ok(batch);
            }
            misses += 1;
        }
    }

    /// Like [`Feed::next`], but reads up to `to`, which must not be in the future. Returns only the
    /// first batch if there are many changes.
    #[kv::boxed]
    pub async fn catch_up(&mut self, to: Timestamp) -> Result<FeedBatch, TxnError> {
        match (self.backlog.take(), self.part.clone()) {
            (Some(backlog), _) => self.take_from(backlog, to),
            (None, Some((ts, start))) => self.next_part(ts, start).await,
            (None, None) => self.read_to(to).await,
        }
    }

    /// Returns the spans' first part at or after `key`.
    fn span_from(&self, key: &Bytes) -> Option<Span> {
        let span = self.spans.get(self.spans.partition_point(|span| span.end <= *key))?;
        Some(Span { start: span.start.clone().max(key.clone()), end: span.end.clone() })
    }

    /// Waits for possible changes, at most until shortly after `due`, then reads them. `misses`
    /// counts the preceding reads that found none.
    async fn look(&mut self, due: Duration, misses: u32) -> Result<FeedBatch, TxnError> {
        let clock = self.reader.sender.env.clock.clone();
        if !self.options.behind.is_zero() {
            clock.sleep(LOOK.max(self.options.behind / 16)).await;
            let to = clock.now().saturating_sub(self.options.behind);
            return self.read_to(to).await;
        }
        let calls = self.reader.by_range(&self.spans).await?;
        // A node that has no room to list a span's writes reports possible changes every time.
        let backoff = Duration::from_millis((1 << misses.min(10)) / 4).min(LOOK);
        if let [call] = &calls[..] {
            // With one range, the response's read timestamp can serve as the resolved timestamp.
            return match self.poll_range(call).await? {
                Some((changes, to)) => Ok(self.give(changes, to)),
                None => {
                    // Such a poll may not have waited, so repeating it at once would spin.
                    if !backoff.is_zero() {
                        clock.sleep(backoff).await;
                    }
                    self.read_to(clock.now()).await
                }
            };
        }
        let pause = self.paused_until.saturating_sub(clock.monotonic()).max(backoff);
        if !pause.is_zero() {
            clock.sleep(pause).await;
        }
        if calls.is_empty() || !self.reader.asks_nodes() && calls.len() > WATCHED_MAX {
            clock.sleep(LOOK).await;
        } else if self.reader.asks_nodes() {
            let calls = self.reader.by_node(&calls, &self.holders);
            // Only a read finds a range's leaseholder.
            let are_known = calls.iter().all(|call| call.is_node_wide);
            while are_known && clock.monotonic() < due && self.stay_quiet(&calls).await {}
        } else {
            self.stay_quiet(&calls).await;
        }
        let began = clock.monotonic();
        let batch = self.read_to(clock.now()).await?;
        if !batch.changes.is_empty() {
            let now = clock.monotonic();
            self.paused_until = now + (now.saturating_sub(began) * PAUSE_FACTOR).min(PAUSE_MAX);
        }
        Ok(batch)
    }

    /// Long-polls with all calls. Returns false as soon as one may have found changes, or has failed.
    async fn stay_quiet(&self, calls: &[Call]) -> bool {
        let mut polls: FuturesUnordered<_> = calls.iter().map(|it| self.poll_range(it)).collect();
        while let Some(result) = polls.next().await {
            // The full read reports any errors.
            if !result.is_ok_and(|found| found.is_some_and(|(changes, _)| changes.is_empty())) {
                return false;
            }
        }
        true
    }

    /// Long-polls for changes since `resolved`. Returns all of them with the timestamp that the
    /// range read at, or `None` if that takes a full read.
    async fn poll_range(&self, call: &Call) -> Result<Option<(Vec<Change>, Timestamp)>, TxnError> {
        let sender = &self.reader.sender;
        let interval = (self.resolved, sender.env.clock.now());
        let answer = self.reader.send(call, interval, sender.config.lock_poll).await?;
        // The full read looks the range up again, waits for intents and fetches further pages.
        let Some(answer) = answer else { return Ok(None) };
        let to = Timestamp::from_raw(answer.response.read_ts);
        let found =
            self.reader.found_in(answer.response, &call.spans)?.filter(|(_, rest)| rest.is_empty());
        Ok(found.map(|(changes, _)| (changes, to)))
    }

    /// Returns the changes up to `to`, or up to an earlier timestamp if there are too many.
    async fn read_to(&mut self, to: Timestamp) -> Result<FeedBatch, TxnError> {
        while self.resolved < to {
            if self.large_commit == Some(self.resolved.next()) {
                return self.next_part(self.resolved.next(), Bytes::new()).await;
            }
            let sorter = self.read(to).await?;
            self.large_commit = sorter.precedes_large_commit.then(|| sorter.to.next());
            if sorter.to > self.resolved {
                return self.take_from(sorter.finish()?, to);
            }
        }
        Ok(FeedBatch { changes: Vec::new(), resolved: self.resolved })
    }

    /// Advances `resolved`. Must be the last step, with no await after it (TXN-FEED-1).
    fn give(&mut self, mut changes: Vec<Change>, resolved: Timestamp) -> FeedBatch {
        changes.sort_by(|a, b| (a.ts, &a.key).cmp(&(b.ts, &b.key)));
        self.resolved = self.resolved.max(resolved);
        self.part = None;
        FeedBatch { changes, resolved: self.resolved }
    }

    /// Delivers a backlog's next batch, and keeps the rest. After an error, the feed reads that
    /// rest again, from `resolved` or `part`.
    fn take_from(&mut self, mut backlog: Backlog, to: Timestamp) -> Result<FeedBatch, TxnError> {
        // The last part of a commit comes without later commits.
        let (changes, complete) = backlog.next(self.part.as_ref().map_or(to, |(ts, _)| *ts))?;
        let batch = match complete {
            Some(complete) => self.give(changes, complete),
            None => {
                let last = changes.last().expect("a part is not empty");
                self.part = Some((Timestamp::from_raw(last.ts), successor(&last.key)));
                FeedBatch { changes, resolved: self.resolved }
            }
        };
        self.backlog = Some(backlog).filter(|backlog| self.resolved < backlog.to);
        Ok(batch)
    }

    /// Reads the changes after `resolved` once, up to `to` or as far as there is room for them.
    async fn read(&mut self, to: Timestamp) -> Result<Sorter, TxnError> {
        let reader = &self.reader;
        let from = self.resolved;
        let mut sorter = Sorter::new(&reader.sender, to);
        let mut calls = reader.by_range(&self.spans).await?;
        let known = |call: &Call| Some((call.range.id(), *self.holders.get(&call.range.id())?));
        self.holders = calls.iter().filter_map(known).collect();
        if reader.asks_nodes() && calls.len() > 1 {
            calls = reader.by_node(&calls, &self.holders);
        }
        let env = &reader.sender.env;
        let patience = reader.sender.config.op_timeout;
        let mut moves = None;
        while !calls.is_empty() && from < sorter.to {
            let interval = (from, sorter.to);
            let send = |call: Call| async move {
                let answer = reader.send(&call, interval, Duration::ZERO).await;
                (call, answer)
            };
            let sends: Vec<_> = calls.into_iter().map(send).collect();
            let mut answers = futures::stream::iter(sends).buffer_unordered(READS_MAX);
            let mut unread = Vec::new();
            let mut crowded = Vec::new();
            let mut is_answered = false;
            while from < sorter.to
                && let Some((call, answer)) = answers.next().await
            {
                let Some(answer) = answer? else {
                    unread.extend(call.spans);
                    continue;
                };
                is_answered = true;
                self.holders.insert(call.range.id(), answer.node);
                match reader.found_in(answer.response, &call.spans)? {
                    Some((changes, rest)) => {
                        sorter.extend(changes);
                        unread.extend(rest);
                    }
                    None => crowded.extend(call.spans),
                }
            }
            // A key with more versions than a response holds must be read in several intervals.
            let mut history = History::of(reader.clone(), &crowded, interval);
            while let Some(changes) = history.next_page().await? {
                sorter.extend(changes);
                history.end_at(sorter.to);
            }
            if is_answered {
                moves = None;
            } else {
                let new = || (Backoff::new(), reader.sender.deadline_in(patience));
                let (backoff, deadline) = moves.get_or_insert_with(new);
                if !backoff.pause(env, *deadline).await {
                    return Err(TxnError::Unavailable);
                }
            }
            unread.sort_unstable_by(|a, b| a.start.cmp(&b.start));
            calls = reader.by_range(&unread).await?;
        }
        Ok(sorter)
    }

    /// The next part of a commit that is too large to be given out at once.
    async fn next_part(&mut self, ts: Timestamp, start: Bytes) -> Result<FeedBatch, TxnError> {
        let mut changes = Vec::new();
        let mut rest = self.span_from(&start);
        // Read ranges sequentially, so that parts arrive in key order.
        while let Some(first) = rest.take_if(|_| changes.is_empty()) {
            let page = self.reader.page(first, (self.resolved, ts)).await?;
            let (found, resume) = page.ok_or(TxnError::TooLarge)?;
            changes = found;
            rest = self.span_from(&resume);
        }
        self.part = rest.map(|rest| (ts, rest.start));
        Ok(match self.part {
            Some(_) => FeedBatch { changes, resolved: self.resolved },
            None => self.give(changes, ts),
        })
    }
}
