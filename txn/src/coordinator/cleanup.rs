//! What remains to be done when a transaction's gateway is done with it: in the background, and best effort,
//! since others finish it when they run into what is left.
//!
//! - C1. Intents are removed as aborted only if no commit was ever sent, or the record is known to be aborted.
//! - C2. A record is collected only after every intent of the transaction is resolved, and resolutions are
//!   answered after they were applied.
//! - C3. A commit that nobody waits for any more (its statement was cancelled, say) is decided at its record, at once: it is aborted there
//!   unless it has arrived first, and cleaned up as the record says. Others do not have to wait until its gateway is taken for dead.
//! - C4. Keys of the anchor's range are resolved by the command that says that the transaction has committed. Only those that its answer
//!   counts are left out afterwards.

use bytes::Bytes;
use futures::future;
use kv::clock::Timestamp;
use kv::mutant::Mutant;
use kv::range::descriptor::RangeDescriptor;
use kv::seam::SendError;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

use super::heartbeat::status;
use super::sender::{Answer, FanOutDeadline, Piece, Sender, request};
use super::spans::{SpanSet, named_or_covered};
use crate::api::{
    BatchRequest, CollectTxn, EndTxn, Recover, RequestKind, Resolve, Span, TxnMeta, TxnRecord,
    TxnStatus,
};

/// Keys that are resolved together with their record, at most: a client may be waiting for it.
const RESOLVED_WITH_RECORD: usize = 256;
/// Spans that are being resolved at a time. They go into one batch for a range: so a large transaction is resolved at one place in each, and
/// leaves the rest of the range, and of the node's threads, to its readers.
const SPANS_AT_ONCE: usize = 32;

/// What a gateway knows of the end of a transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The record says so.
    Committed(Timestamp),
    /// By a staged record and all its writes. That the record says so has to be written first.
    Staged(Timestamp),
    /// Nothing was or will be committed.
    Aborted,
    /// A commit has left, or the record may be staged (C3).
    InDoubt,
}

/// What a finished transaction has left to resolve and to collect.
pub(crate) struct Unresolved {
    pub(crate) meta: TxnMeta,
    /// Ascending: every key written or locked that is not in `spans`.
    pub(crate) keys: Vec<Bytes>,
    /// Over the keys of a transaction that was larger than its buffer.
    pub(crate) spans: SpanSet,
    pub(crate) outcome: Outcome,
    /// There may be intents. Otherwise nothing but locks, and a record at most that only says that it is alive.
    pub(crate) intents: bool,
}

impl Unresolved {
    /// Of a transaction that has ended as its record says.
    pub(crate) fn of_record(anchor: Bytes, id: Bytes, record: TxnRecord) -> Unresolved {
        let mut spans = SpanSet::default();
        record.spans.into_iter().for_each(|span| spans.insert(span.start, span.end));
        let (min_ts, ignored) = (record.min_ts, record.ignored);
        let (read_ts, write_ts) = (min_ts, min_ts);
        let meta = TxnMeta { id, anchor, min_ts, read_ts, write_ts, ignored, ..TxnMeta::default() };
        let outcome = match record.status == TxnStatus::Committed as i32 {
            true => Outcome::Committed(Timestamp::from_raw(record.commit_ts)),
            false => Outcome::Aborted,
        };
        Unresolved { meta, keys: record.keys, spans, outcome, intents: true }
    }

    /// Starts the work as a task of the node. What is received says that it is done.
    pub(crate) fn spawn(self, sender: &Sender) -> oneshot::Receiver<()> {
        let owned = sender.clone();
        let (done, cleaned) = oneshot::channel();
        let clean = async move {
            self.clean(&owned).await;
            // Mostly nobody wants to know.
            let _ = done.send(());
        };
        sender.env.tasks.spawn("txn-cleanup", Box::pin(clean));
        cleaned
    }

    async fn clean(mut self, sender: &Sender) {
        let limit = sender.config.cleanup_timeout;
        let deadline = sender.deadline_in(limit);
        let (commit_ts, is_recorded) = match self.outcome {
            Outcome::Committed(ts) => (Some(ts), true),
            Outcome::Staged(ts) => {
                let is_hasty = sender.env.mutation(Mutant::ResolveBeforeRecord);
                if !is_hasty && !self.confirm(sender, ts, deadline).await {
                    // Others do it, when they take the gateway for dead.
                    return;
                }
                (Some(ts), true)
            }
            Outcome::Aborted if !self.intents => {
                // A lock that nobody knows here is found to be nobody's at the anchor.
                future::join(self.abort(sender, deadline), self.resolve(sender, None)).await;
                return;
            }
            Outcome::Aborted => match self.abort(sender, deadline).await {
                Some(Outcome::Committed(_)) => {
                    // C1 excludes it; if it is broken nevertheless, the record is right and not we.
                    tracing::error!("an abandoned transaction turned out to be committed");
                    return;
                }
                said => (None, said.is_some()),
            },
            Outcome::InDoubt if sender.env.mutation(Mutant::InterruptedCommitLeft) => return,
            Outcome::InDoubt => match self.abort(sender, deadline).await {
                // In one phase, which has left nothing.
                Some(Outcome::Committed(_)) if !self.intents => return,
                Some(Outcome::Committed(ts)) => (Some(ts), true),
                Some(_) => (None, self.intents),
                // It may commit yet: others find out.
                None => return,
            },
        };
        let is_early = sender.env.mutation(Mutant::RecordGoneBeforeIntents);
        if (is_early || self.resolve(sender, commit_ts).await) && is_recorded {
            let deadline = sender.deadline_in(limit);
            let collect =
                CollectTxn { txn_id: self.meta.id.clone(), anchor: self.meta.anchor.clone() };
            let batch = untransacted(RequestKind::CollectTxn(collect));
            // If it fails, a small record is left behind.
            let _ = sender.send_to_key(&self.meta.anchor, Arc::new(batch), true, deadline).await;
        }
        if is_early {
            self.resolve(sender, commit_ts).await;
        }
    }

    /// Writes that a staged transaction has committed (G3 of `stage`). True iff the record says so.
    async fn confirm(&mut self, sender: &Sender, staged_ts: Timestamp, deadline: Duration) -> bool {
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
            untransacted(RequestKind::Recover(Box::new(Recover { resolve, ..recover.clone() })))
        };
        let sent = commit_resolving(sender, (&anchor, &mut self.keys), batch, true, deadline).await;
        let record = sent.ok().and_then(|answer| status(&answer.response));
        record == Some(TxnStatus::Committed)
    }

    /// Aborts the transaction at its record, unless that says otherwise. What it says then; none if that is not known.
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

    /// Resolves everything; true iff all is known to be.
    async fn resolve(&self, sender: &Sender, commit_ts: Option<Timestamp>) -> bool {
        let resolution = Resolve {
            txn_id: self.meta.id.clone(),
            commit_ts: commit_ts.map_or(0, Timestamp::raw),
            ignored: self.meta.ignored.clone(),
            ..Resolve::default()
        };
        let of_keys = |keys: &[Bytes]| Resolve { keys: keys.to_vec(), ..resolution.clone() };
        let of_spans = |spans: &[Span]| Resolve { spans: spans.to_vec(), ..resolution.clone() };
        let mut is_done = resolve_all(sender, self.keys.clone(), of_keys).await;
        let spans: Vec<Span> = self.spans.iter().collect();
        for spans in spans.chunks(SPANS_AT_ONCE) {
            is_done = is_done && resolve_all(sender, spans.to_vec(), of_spans).await;
        }
        is_done
    }
}

/// Sends what commits a record, with those of the ascending keys that lie on its range. What was resolved is taken from the keys: C4.
pub(super) async fn commit_resolving(
    sender: &Sender,
    (anchor, keys): (&Bytes, &mut Vec<Bytes>),
    batch_with: impl Fn(Vec<Bytes>) -> BatchRequest,
    repeatable: bool,
    deadline: Duration,
) -> Result<Answer, SendError> {
    let (mut first, mut count) = (0, 0);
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

/// Resolves ascending pieces, as many at a time as the servers do; true iff all are known to be.
async fn resolve_all<P: Piece>(
    sender: &Sender,
    pieces: Vec<P>,
    of: impl Fn(&[P]) -> Resolve,
) -> bool {
    let bound = FanOutDeadline { each: sender.config.cleanup_timeout, end: Duration::MAX };
    let mut pending = pieces;
    while !pending.is_empty() {
        let sent = sender.fan_out(pending, bound, |pieces| {
            untransacted(RequestKind::Resolve(Box::new(of(pieces))))
        });
        let Ok(answers) = sent.await else { return false };
        pending = Vec::new();
        for (pieces, answer) in answers {
            let Some(response) = answer.response.responses.first() else { return false };
            let resume = &response.resume;
            if resume.is_empty() {
                continue;
            }
            if pieces.first().is_none_or(|first| first.start() >= resume) {
                tracing::error!("a resolution that does not get ahead");
                return false;
            }
            pending.extend(pieces.into_iter().filter_map(|piece| piece.rest_from(resume)));
        }
        // What had moved comes last.
        pending.sort_by(|a, b| a.start().cmp(b.start()));
    }
    true
}

fn untransacted(kind: RequestKind) -> BatchRequest {
    BatchRequest { requests: vec![request(kind)], ..BatchRequest::default() }
}
