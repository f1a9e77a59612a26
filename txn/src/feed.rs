//! Feeds: what is committed in a span, in the order of the commits.
//!
//! Promise: [`Feed::next`] gives out changes, and a *resolved* timestamp. All changes up to there have been given out, in the order of their
//! commit timestamps, and nothing will ever be committed there any more. Whoever subscribes again from a resolved timestamp goes on from
//! exactly there, on any gateway, whatever has become of ranges and leases meanwhile.
//!
//! ```text
//!            resolved                     present
//!  ─── given out ──┼── c1 ── c2 ────── c3 ──┼──▶ time        read as a scan reads: nobody writes beneath it any more (F1 of
//!                  └──── the next portion ──┘                `server::command::changes`), and who has laid an intent is waited for
//! ```
//!
//! Flow: as long as nothing happens, the lease holders are asked to answer when something does. Then all ranges are read at one time. A
//! feed of one range needs one request for both.
//!
//! - D1. `resolved` moves when everything up to there has been given out, and never else: a call that is dropped has done nothing.
//! - D2. What is too much for one portion is divided by time. What was committed at one moment alone may still be too much: then it is
//!   given out in parts, by key, and resolved with the last one. Whoever begins anew meanwhile gets all of it again.
//!
//! Hazards: a transaction that has laid an intent and does not end holds the feed up, as it does readers. Reads at the present make
//! writers of long transactions move in time, as every reader does; a feed that stays some seconds behind
//! ([`FeedOptions::behind`]) does not, and any replica serves it. What was collected as garbage is not given out any more: who comes back
//! after longer than the garbage age gets [`TxnError::TooOld`].
//!
//! Not done: to send changes as they are applied. Each portion looks at the newest version of every key of the span.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::select_all;
use kv::clock::Timestamp;
use kv::range::descriptor::RangeDescriptor;
use kv::seam::SendError;

pub use crate::api::Change;
use crate::api::{
    BatchRequest, BatchResponse, Changes as Asked, ErrorKind, RequestKind, Span, TxnMeta,
};
use crate::coordinator::sender::{FanOutDeadline, Sender, request};
use crate::coordinator::{TxnError, new_id};

/// Changes of a portion, about: with their values they are in memory.
const PORTION_BYTES: usize = 16 << 20;
/// Ranges that are asked to say when something happens. A feed of more looks by itself.
const WATCHED_MAX: usize = 16;
/// Longest pause between two resolved timestamps on which nothing has happened.
const QUIET: Duration = Duration::from_secs(1);
/// Pause between two looks of a feed whom nobody tells.
const LOOK: Duration = Duration::from_millis(100);

/// How a feed is to be read.
#[derive(Clone, Copy, Debug, Default)]
pub struct FeedOptions {
    /// So far behind the present. Zero: changes come as soon as they are committed. From some seconds on no writer notices the
    /// feed ([`crate::db::Db::closed_here`]).
    pub behind: Duration,
}

/// A portion of a feed.
#[derive(Clone, Debug, PartialEq)]
pub struct Portion {
    /// In the order of their commits; of one commit, by key.
    pub changes: Vec<Change>,
    /// Everything up to here has been given out. That of the portion before, if this is a part of a large commit.
    pub resolved: Timestamp,
}

/// A subscription to what is committed in a span.
pub struct Feed {
    sender: Sender,
    /// As readers are known by.
    id: Bytes,
    options: FeedOptions,
    span: Span,
    resolved: Timestamp,
    /// A commit that is given out in parts: when it was, and where the next one begins.
    part: Option<(Timestamp, Bytes)>,
}

/// Changes, and what is left of the spans that were asked about.
type Changed = (Vec<Change>, Vec<Span>);

/// What was found of a span.
struct Found {
    changes: Vec<Change>,
    /// What is left of the span.
    rest: Option<Span>,
}

impl Feed {
    pub(crate) fn new(sender: Sender, span: Span, from: Timestamp, options: FeedOptions) -> Self {
        // Of the beginning of time there is nothing to read.
        let resolved = from.max(Timestamp::from_raw(1));
        let id = new_id(&sender.env);
        Feed { sender, id, options, span, resolved, part: None }
    }

    /// Everything up to here has been given out.
    pub fn resolved(&self) -> Timestamp {
        self.resolved
    }

    /// The next changes, as soon as there are some; after a second without any, a resolved timestamp alone. Whatever error
    /// comes, it may be called again, and nothing is lost or given out twice; after [`TxnError::TooOld`] it fails again. May be dropped
    /// at any await.
    pub async fn next(&mut self) -> Result<Portion, TxnError> {
        if let Some((ts, start)) = self.part.clone() {
            return self.next_part(ts, start).await;
        }
        let began = self.sender.env.clock.monotonic();
        loop {
            let portion = self.look().await?;
            let waited = self.sender.env.clock.monotonic().saturating_sub(began);
            if !portion.changes.is_empty() || self.part.is_some() || waited >= QUIET {
                return Ok(portion);
            }
        }
    }

    /// All that was committed up to a time at or before the present; or a portion of it, if that is much. Nothing is committed later
    /// at or before its resolved timestamp. Otherwise as [`Feed::next`].
    pub async fn catch_up(&mut self, to: Timestamp) -> Result<Portion, TxnError> {
        match self.part.clone() {
            Some((ts, start)) => self.next_part(ts, start).await,
            None => self.read_to(to).await,
        }
    }

    /// What lies before a key is nobody's concern from here on: it need not be looked at. Never goes back.
    pub fn skip_to(&mut self, start: Bytes) {
        if self.span.start < start && start < self.span.end {
            self.span.start = start;
        }
    }

    /// Waits until something may have happened, but not for long, and reads up to there.
    async fn look(&mut self) -> Result<Portion, TxnError> {
        let clock = self.sender.env.clock.clone();
        if !self.options.behind.is_zero() {
            clock.sleep(LOOK.max(self.options.behind / 16)).await;
            let to = clock.now().saturating_sub(self.options.behind);
            return self.read_to(to).await;
        }
        let ranges = self.ranges().await?;
        if let [range] = &ranges[..] {
            // A lease holder that has all of the span says up to which time it has looked, too.
            let (found, to) = self.hear(range, self.span.clone()).await?;
            return match found.rest {
                None => Ok(self.give(found.changes, to)),
                Some(_) => self.read_to(to).await,
            };
        }
        if ranges.len() > WATCHED_MAX {
            clock.sleep(LOOK).await;
        } else {
            let waits = ranges.iter().map(|range| {
                let clipped = Span {
                    start: self.span.start.clone().max(range.start.clone()),
                    end: self.span.end.clone().min(range.end.clone()),
                };
                Box::pin(self.hear(range, clipped))
            });
            let mut waits: Vec<_> = waits.collect();
            while !waits.is_empty() {
                let (heard, _, others) = select_all(waits).await;
                // That somebody could not be asked is found out when everything is read.
                if heard.is_ok_and(|(found, _)| found.changes.is_empty() && found.rest.is_none()) {
                    waits = others;
                    continue;
                }
                break;
            }
        }
        self.read_to(clock.now()).await
    }

    /// The ranges that have keys of the span, but no more than are watched and one.
    async fn ranges(&self) -> Result<Vec<RangeDescriptor>, TxnError> {
        let deadline = self.sender.deadline_in(self.sender.config.op_timeout);
        let (mut ranges, mut next) = (Vec::new(), self.span.start.clone());
        while next < self.span.end && ranges.len() <= WATCHED_MAX {
            let range = self.sender.lookup(&next, deadline).await.map_err(TxnError::from_send)?;
            next = range.end.clone();
            ranges.push(range);
        }
        Ok(ranges)
    }

    /// What a range has had since the last resolved timestamp, as soon as there is something; and up to which time.
    async fn hear(
        &self,
        range: &RangeDescriptor,
        span: Span,
    ) -> Result<(Found, Timestamp), TxnError> {
        let sender = &self.sender;
        let wait = sender.config.lock_poll;
        let asked = self.asked(&span, wait);
        let batch = Arc::new(self.batch(vec![asked], sender.env.clock.now()));
        let deadline = sender.deadline_in(sender.config.op_timeout);
        let answer = match sender.send(range.clone(), batch, true, deadline).await {
            Ok(answer) => answer.response,
            // It is looked up anew where everything is read.
            Err(SendError::Moved) => {
                let found = Found { changes: Vec::new(), rest: Some(span) };
                return Ok((found, sender.env.clock.now()));
            }
            Err(error) => return Err(TxnError::from_send(error)),
        };
        let to = Timestamp::from_raw(answer.read_ts);
        match found_in(answer, std::slice::from_ref(&span))? {
            Some((changes, mut rest)) => Ok((Found { changes, rest: rest.pop() }, to)),
            // Others are in the way: they are waited for where everything is read.
            None => Ok((Found { changes: Vec::new(), rest: Some(span) }, sender.env.clock.now())),
        }
    }

    /// All changes up to a time, or up to an earlier one if these are too many.
    async fn read_to(&mut self, to: Timestamp) -> Result<Portion, TxnError> {
        let mut to = to.max(self.resolved);
        loop {
            if to == self.resolved {
                return Ok(Portion { changes: Vec::new(), resolved: to });
            }
            match self.read(to).await? {
                Some(changes) => return Ok(self.give(changes, to)),
                None if to.raw() - self.resolved.raw() > 1 => {
                    let half = (to.raw() - self.resolved.raw()) / 2;
                    to = Timestamp::from_raw(self.resolved.raw() + half);
                }
                None => {
                    let start = self.span.start.clone();
                    return self.next_part(to, start).await;
                }
            }
        }
    }

    /// By D1, at once and at the end.
    fn give(&mut self, mut changes: Vec<Change>, resolved: Timestamp) -> Portion {
        changes.sort_by(|a, b| (a.ts, &a.key).cmp(&(b.ts, &b.key)));
        self.resolved = self.resolved.max(resolved);
        Portion { changes, resolved: self.resolved }
    }

    /// All changes of the span up to a time; none if they are too many.
    async fn read(&self, to: Timestamp) -> Result<Option<Vec<Change>>, TxnError> {
        let (mut changes, mut bytes) = (Vec::new(), 0);
        let mut pending = vec![self.span.clone()];
        while !pending.is_empty() {
            let Some(found) = self.ask(std::mem::take(&mut pending), to).await? else {
                return Ok(None);
            };
            let len = |change: &Change| {
                size_of::<Change>() + change.key.len() + change.value.as_ref().map_or(0, Bytes::len)
            };
            bytes += found.0.iter().map(len).sum::<usize>();
            if bytes > PORTION_BYTES {
                return Ok(None);
            }
            changes.extend(found.0);
            pending = found.1;
        }
        Ok(Some(changes))
    }

    /// The next part of a commit that is too large to be given out at once.
    async fn next_part(&mut self, ts: Timestamp, start: Bytes) -> Result<Portion, TxnError> {
        let mut rest = vec![Span { start, end: self.span.end.clone() }];
        let mut changes = Vec::new();
        while let Some(first) = rest.first().cloned()
            && changes.is_empty()
        {
            // One range after the other: the parts come in the order of the keys.
            let deadline = self.sender.deadline_in(self.sender.config.op_timeout);
            let range = self.sender.lookup(&first.start, deadline).await;
            let range = range.map_err(TxnError::from_send)?;
            let here = Span { start: first.start, end: first.end.min(range.end) };
            let beyond = Span { start: here.end.clone(), end: self.span.end.clone() };
            let found = self.ask(vec![here], ts).await?.ok_or(TxnError::TooLarge)?;
            (changes, rest) = found;
            rest.extend((beyond.start < beyond.end).then_some(beyond));
        }
        self.part = rest.first().map(|rest| (ts, rest.start.clone()));
        Ok(match self.part {
            Some(_) => Portion { changes, resolved: self.resolved },
            None => self.give(changes, ts),
        })
    }

    /// What was committed in spans up to a time, as far as one answer of each range goes; and what is left of them. None: a key
    /// was changed too often.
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
            of_past: !self.options.behind.is_zero(),
            ..BatchRequest::default()
        }
    }
}

/// The changes in an answer, and what is left of its spans. None: others are in the way still.
fn found_in(answer: BatchResponse, spans: &[Span]) -> Result<Option<Changed>, TxnError> {
    match &answer.error {
        Some(error) if error.kind == ErrorKind::Waiting as i32 => return Ok(None),
        Some(error) => return Err(TxnError::from_server(error)),
        None => {}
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

#[cfg(test)]
mod tests;
