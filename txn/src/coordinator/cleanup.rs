//! Background cleanup of a finished transaction. It is best effort, because other transactions
//! resolve any leftovers that they meet.
//!
//! - CLEANUP-1. Intents are removed as aborted only if no commit was sent or the record is known to
//!   be aborted.
//! - CLEANUP-2. A record is collected only after all its intents are resolved. Resolutions are
//!   acknowledged after they apply.
//! - CLEANUP-3. An interrupted commit (a cancelled statement, for example) is decided immediately
//!   at its record: it aborts unless the commit arrived first, and cleanup follows the record.
//!   Other transactions need not wait for it to expire.
//! - CLEANUP-4. The command that commits the record also resolves keys on the anchor's range.
//!   Cleanup skips only the keys that its response counts.
//! - CLEANUP-5. A successor may commit under a host's ID (`succession`), and then has intents on the same
//!   keys. The host therefore first settles the record. It leaves a staged or committed one, and all
//!   keys, to the successor.
//!
//! After a parallel commit, a leaseholder may delay each step until it can share a Raft entry
//! (`server::deferred`).

use bytes::Bytes;
use futures::future;
use futures::future::{BoxFuture, FutureExt, Shared};
use kv::api::SendError;
use kv::clock::Timestamp;
use kv::mutant::Mutant;
use kv::range::descriptor::RangeDescriptor;
use kv::regions::trips::Background;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

use super::heartbeat::status;
use super::sender::{Answer, FanOutDeadline, Piece, Sender, request};
use super::spans::{SpanSet, named_or_covered};
use crate::api::{
    BatchRequest, CollectTxn, EndTxn, QueryTxn, RECEIPT_AGE, Recover, RequestKind, Resolve, Span,
    TxnMeta, TxnRecord, TxnStatus,
};
use crate::task::Start;

/// Maximum keys resolved together with the record, since a client may be waiting.
const RESOLVED_WITH_RECORD: usize = 256;
/// Spans resolved at a time, in one batch per range. A large transaction thus occupies one part of
/// each range, and leaves the rest and the node's other threads to readers.
const SPANS_AT_ONCE: usize = 60;

/// A transaction's outcome as known to its gateway.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The record is committed.
    Committed(Timestamp),
    /// The record is committed, by a parallel commit that needed a second phase.
    Pushed(Timestamp),
    /// Implicitly committed by a staging record and its writes. The record must be committed first.
    Staged {
        ts: Timestamp,
        /// The leaseholders of all its keys have agreed that this may be deferred.
        may_defer: bool,
    },
    /// Nothing was or will be committed.
    Aborted,
    /// A commit was sent, or the record may be staged. The record decides (CLEANUP-3).
    InDoubt,
    /// This coordinator has sent no commit, but a successor may have (CLEANUP-5).
    Contested,
}

/// The intents, locks and record that a finished transaction must clean up.
pub(crate) struct Unresolved {
    pub(crate) meta: TxnMeta,
    /// Ascending: every key written or locked that is not in `spans`.
    pub(crate) keys: Vec<Bytes>,
    /// Covers the keys of a transaction that outgrew its buffer.
    pub(crate) spans: SpanSet,
    pub(crate) outcome: Outcome,
    /// Intents may exist. Otherwise there are only locks and at most a heartbeat record.
    pub(crate) intents: bool,
}

impl Unresolved {
    /// Spawns the cleanup of a finalized record whose coordinator has left it.
    pub(crate) fn spawn_for_record(
        anchor: Bytes,
        id: Bytes,
        record: TxnRecord,
        sender: &Sender,
    ) -> Shared<oneshot::Receiver<()>> {
        let mut spans = SpanSet::default();
        record.spans.into_iter().for_each(|span| spans.insert(span.start, span.end));
        let min_ts = record.min_ts;
        let ignored = record.ignored;
        let read_ts = min_ts;
        let write_ts = min_ts;
        let meta = TxnMeta { id, anchor, min_ts, read_ts, write_ts, ignored, ..TxnMeta::default() };
        let outcome = match record.status == TxnStatus::Committed as i32 {
            true => Outcome::Committed(Timestamp::from_raw(record.commit_ts)),
            false => Outcome::Aborted,
        };
        // The record does not show whether it has a warrant (WARRANT-5).
        let is_old = min_ts <= sender.env.clock.now().saturating_sub(RECEIPT_AGE).raw();
        Unresolved { meta, keys: record.keys, spans, outcome, intents: true }.spawn_until(
            sender,
            Start::Apart,
            (!is_old).then(|| future::ready(false).boxed()),
        )
    }

    /// Spawns the cleanup. The receiver signals completion.
    pub(crate) fn spawn(self, sender: &Sender) -> Shared<oneshot::Receiver<()>> {
        self.spawn_until(sender, Start::Apart, None)
    }

    /// Like [`Unresolved::spawn`], but collects a committed record only if `may_collect` gives true.
    /// The receiver does not wait for that answer.
    pub(super) fn spawn_until(
        mut self,
        sender: &Sender,
        start: Start,
        may_collect: Option<BoxFuture<'static, bool>>,
    ) -> Shared<oneshot::Receiver<()>> {
        let owned = sender.clone();
        let (done, cleaned) = oneshot::channel();
        let clean = async move {
            let is_kept = self.clean(&owned, may_collect.is_some()).await;
            // The receiver has usually been dropped.
            let _ = done.send(());
            if let Some(may_collect) = may_collect.filter(|_| is_kept)
                && may_collect.await
            {
                self.collect(&owned).await;
            }
        };
        start.spawn(&sender.env, "txn-cleanup", Background::Cleanup.task(Box::pin(clean)));
        cleaned.shared()
    }

    /// Returns true if only the record of a commit remains, because the caller `keeps_commit`.
    async fn clean(&mut self, sender: &Sender, keeps_commit: bool) -> bool {
        let deadline = sender.deadline_in(sender.config.cleanup_timeout);
        let (commit_ts, is_recorded) = match self.outcome {
            Outcome::Committed(ts) | Outcome::Pushed(ts) => (Some(ts), true),
            Outcome::Staged { ts, may_defer } => {
                let skips_record = sender.env.mutation(Mutant::ResolveBeforeRecord);
                if !skips_record && !self.confirm(sender, (ts, may_defer), deadline).await {
                    // Other transactions recover it after it expires.
                    return false;
                }
                (Some(ts), true)
            }
            Outcome::Contested if !self.rules_out_commit(sender, deadline).await => return false,
            Outcome::Aborted | Outcome::Contested if !self.intents => {
                // Waiters on any lock missed here learn of the abort at the anchor.
                future::join(self.abort(sender, deadline), self.resolve(sender, None)).await;
                return false;
            }
            Outcome::Aborted | Outcome::Contested => match self.abort(sender, deadline).await {
                Some(Outcome::Committed(_)) => {
                    // Impossible by CLEANUP-1 (no commit was sent). If it happens, trust the
                    // record.
                    tracing::error!("an abandoned transaction turned out to be committed");
                    return false;
                }
                // No commit was sent, so the intents can be removed even if the anchor did not
                // answer (CLEANUP-1).
                recorded => (None, recorded.is_some()),
            },
            Outcome::InDoubt if sender.env.mutation(Mutant::InterruptedCommitLeft) => return false,
            Outcome::InDoubt => match self.abort(sender, deadline).await {
                // A one-phase commit leaves nothing to clean up.
                Some(Outcome::Committed(_)) if !self.intents => return false,
                Some(Outcome::Committed(ts)) => (Some(ts), true),
                Some(_) => (None, self.intents),
                // It may still commit. Other transactions will determine the outcome.
                None => return false,
            },
        };
        let is_early = sender.env.mutation(Mutant::RecordGoneBeforeIntents);
        // Pushers take a missing record for an abort. Collecting it before the last intent is
        // resolved would lose a committed write (CLEANUP-2).
        let is_collectable = (is_early || self.resolve(sender, commit_ts).await) && is_recorded;
        let is_kept = is_collectable && keeps_commit && commit_ts.is_some() && !is_early;
        if is_collectable && !is_kept {
            self.collect(sender).await;
        }
        if is_early {
            self.resolve(sender, commit_ts).await;
        }
        is_kept
    }

    async fn collect(&self, sender: &Sender) {
        let deadline = sender.deadline_in(sender.config.cleanup_timeout);
        let collect = CollectTxn { txn_id: self.meta.id.clone(), anchor: self.meta.anchor.clone() };
        let batch = untransacted(RequestKind::CollectTxn(collect), self.may_defer());
        // If it fails, a small record is left behind.
        let _ = sender.send_to_key(&self.meta.anchor, Arc::new(batch), true, deadline).await;
    }

    /// Returns whether resolutions and the record's collection may be deferred. Spans are resolved
    /// after the keys, so their waiters could not end the delay.
    fn may_defer(&self) -> bool {
        matches!(self.outcome, Outcome::Staged { .. } | Outcome::Pushed(_)) && self.spans.is_empty()
    }

    /// Makes an implicit commit explicit (PARALLEL-COMMIT-3). Returns whether the record is
    /// committed.
    async fn confirm(
        &mut self,
        sender: &Sender,
        (staged_ts, may_defer): (Timestamp, bool),
        deadline: Duration,
    ) -> bool {
        let TxnMeta { id: txn_id, anchor, min_ts, .. } = self.meta.clone();
        let staged_ts = staged_ts.raw();
        let recover = Recover {
            txn_id,
            anchor: anchor.clone(),
            min_ts,
            staged_ts,
            committed: true,
            resolve: Vec::new(),
        };
        let batch = |resolve| {
            let recover = Box::new(Recover { resolve, ..recover.clone() });
            untransacted(RequestKind::Recover(recover), may_defer)
        };
        let sent = commit_resolving(sender, (&anchor, &mut self.keys), batch, true, deadline).await;
        let record = sent.ok().and_then(|answer| status(&answer.response));
        record == Some(TxnStatus::Committed)
    }

    /// Prevents a commit that has not begun. Returns true if no intent under this ID can be committed.
    /// A missing record has none left (CLEANUP-2), and the anchor refuses a new one.
    async fn rules_out_commit(&self, sender: &Sender, deadline: Duration) -> bool {
        let TxnMeta { id: txn_id, anchor, min_ts, .. } = self.meta.clone();
        let query = QueryTxn { txn_id, anchor, min_ts, settle: true, may_resend: false };
        let status = sender.query_record(query, deadline).await.map(|record| record.status());
        matches!(status, Ok(TxnStatus::Aborted | TxnStatus::Unrecorded))
    }

    /// Tries to abort the record. Returns the final outcome, or `None` if it is unknown.
    async fn abort(&self, sender: &Sender, deadline: Duration) -> Option<Outcome> {
        // Without intents no record is written: the anchor remembers that it is over.
        let keys = if self.intents { &self.keys[..] } else { &[] };
        let (keys, spans) = named_or_covered(keys, &self.spans, &sender.config);
        let end = EndTxn { keys, spans, ..EndTxn::default() };
        let batch = BatchRequest {
            txn: Some(self.meta.clone()),
            requests: vec![request(RequestKind::EndTxn(end))],
            ..BatchRequest::default()
        };
        let sent =
            sender.send_to_key(&self.meta.anchor, Arc::new(batch), true, deadline).await.ok()?;
        match status(&sent.response)? {
            TxnStatus::Committed => {
                let record = sent.response.responses.first()?.record.as_ref()?;
                Some(Outcome::Committed(Timestamp::from_raw(record.commit_ts)))
            }
            TxnStatus::Aborted => Some(Outcome::Aborted),
            _ => None,
        }
    }

    /// Resolves all keys and spans. Returns whether all were confirmed.
    async fn resolve(&self, sender: &Sender, commit_ts: Option<Timestamp>) -> bool {
        let resolution = Resolve {
            txn_id: self.meta.id.clone(),
            commit_ts: commit_ts.map_or(0, Timestamp::raw),
            ignored: self.meta.ignored.clone(),
            ..Resolve::default()
        };
        let of_keys = |keys: &[Bytes]| Resolve { keys: keys.to_vec(), ..resolution.clone() };
        let of_spans = |spans: &[Span]| Resolve { spans: spans.to_vec(), ..resolution.clone() };
        let mut is_done = resolve_all(sender, self.keys.clone(), of_keys, self.may_defer()).await;
        let spans: Vec<Span> = self.spans.iter().collect();
        for spans in spans.chunks(SPANS_AT_ONCE) {
            is_done = is_done && resolve_all(sender, spans.to_vec(), of_spans, false).await;
        }
        is_done
    }
}

/// Sends a batch that commits the record and resolves those of the ascending `keys` that are on its
/// range. Removes the resolved ones from `keys` (CLEANUP-4).
pub(super) async fn commit_resolving(
    sender: &Sender,
    (anchor, keys): (&Bytes, &mut Vec<Bytes>),
    batch_with: impl Fn(Vec<Bytes>) -> BatchRequest,
    repeatable: bool,
    deadline: Duration,
) -> Result<Answer, SendError> {
    let mut first = 0;
    let mut count = 0;
    let batch = |range: &RangeDescriptor| {
        first = keys.partition_point(|key| *key < range.start);
        count = keys[first..].partition_point(|key| *key < range.end).min(RESOLVED_WITH_RECORD);
        Arc::new(batch_with(keys[first..first + count].to_vec()))
    };
    let answer = sender.send_to_range_of(anchor, batch, repeatable, deadline).await?;
    let resolved = answer.response.responses.first().map_or(0, |response| response.resolved);
    keys.drain(first..first + count.min(resolved as usize));
    Ok(answer)
}

/// Resolves ascending pieces, following resume keys. Returns whether all were confirmed.
pub(super) async fn resolve_all<P: Piece>(
    sender: &Sender,
    pieces: Vec<P>,
    of: impl Fn(&[P]) -> Resolve,
    may_defer: bool,
) -> bool {
    let bound = FanOutDeadline { each: sender.config.cleanup_timeout, end: Duration::MAX };
    let mut pending = pieces;
    while !pending.is_empty() {
        let sent = sender.fan_out(pending, bound, |pieces| {
            untransacted(RequestKind::Resolve(Box::new(of(pieces))), may_defer)
        });
        let Ok(answers) = sent.await else { return false };
        pending = Vec::new();
        for (pieces, answer) in answers {
            let Some(response) = answer.response.responses.first() else { return false };
            let resume = &response.resume;
            if resume.is_empty() {
                continue;
            }
            // A resume key that does not advance would repeat this request forever.
            if pieces.first().is_none_or(|first| first.start() >= resume) {
                tracing::error!("intent resolution made no progress");
                return false;
            }
            pending.extend(pieces.into_iter().filter_map(|piece| piece.rest_from(resume)));
        }
        // Rerouted pieces come back last, so restore the order.
        pending.sort_by(|a, b| a.start().cmp(b.start()));
    }
    true
}

fn untransacted(kind: RequestKind, may_defer: bool) -> BatchRequest {
    BatchRequest { requests: vec![request(kind)], may_defer, ..BatchRequest::default() }
}
