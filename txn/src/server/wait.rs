//! Waits for locks and intents, and pushes their holders.
//!
//! A blocked request queues without latches, joins the wait-for graph and is woken when the key is
//! free. During a longer wait, it reports its edges to its own anchor. A holder's first waiter also
//! pushes the holder and follows its edges transitively. If the holder has finished, its intents
//! are resolved here and the batch is evaluated again. When the batch's wait limit expires, the
//! response is `Waiting` and the gateway resends, since only it knows the client's timeout and
//! whether the client is still there. A plain read waits only briefly, and then tries to [`pass`].
//!
//! - SERVER-WAIT-1. Blocking others never aborts a transaction. Only a deadlock victim or an
//!   expired transaction is aborted.
//! - SERVER-WAIT-2. Final push results are cached (`finished`). A "still live" result is used only
//!   by non-waiting requests, within one batch.
//! - SERVER-WAIT-3. Every wait ends with a wakeup, a resolution, a deadlock error or the batch's
//!   wait limit.
//! - SERVER-WAIT-4. A local cycle is broken immediately. A cycle across nodes is broken by its
//!   members' reports and pushes, within [`LAST_ROUND`] and a few messages. A transaction without
//!   an anchor holds no locks and is not in the graph (but see TXN-WAIT-3).
//! - SERVER-WAIT-5. A waiter that learns that a holder has finished resolves its locks even after
//!   the wait limit. Otherwise they would stay forever if a push takes longer than that limit.

use std::collections::{BTreeSet, VecDeque};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{self, Either};
use kv::api::SendError;
use kv::clock::Timestamp;
use kv::ids::RangeId;
use kv::range::descriptor::RangeDescriptor;
use tokio::sync::oneshot;

use super::evaluation::{Conflict, Mode, Stop, error, refresh_failed};
use super::pass::{self, Passage};
use super::{Attempt, ServerState};
use crate::api::{
    BatchError, BatchRequest, ErrorKind, PushTxn, Request, RequestKind, Response, Span, Ticket,
    TxnMeta, TxnRecord, TxnStatus, Wait, WaitPolicy,
};
use crate::concurrency::{Blocked, Holder, LatchSpan, QueueGuard, Waiting};
use crate::mvcc::{Finished, Intent};

/// Maximum total lock wait for one delivery of a batch.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(10);
/// Delay before a waiter's first round of reports and pushes. Most locks are released sooner.
pub(super) const FIRST_ROUND: Duration = Duration::from_millis(20);
/// Maximum interval between rounds.
const LAST_ROUND: Duration = Duration::from_millis(160);
/// Maximum transactions pushed per round.
const PUSHES_MAX: usize = 32;
pub(super) const PUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause before a push follows a split or a merge.
const MOVED_PAUSE: Duration = Duration::from_millis(5);

/// The conflict that a request waits on.
struct AwaitedConflict<'a> {
    key: &'a Bytes,
    /// None: a plain reader waits for an intent.
    mode: Option<Mode>,
    /// The end key of the batch's span.
    end: &'a Bytes,
    /// When a plain reader stops waiting in order to push the writer.
    until: Option<Duration>,
}

/// The event that ends a wait.
enum WakeReason {
    /// The request should retry.
    Woken,
    /// The transaction is a deadlock victim.
    Victim(String),
}

/// A wait in the graph.
struct RegisteredWait {
    holders: Vec<Bytes>,
    _waiting: Waiting,
    verdict: Option<oneshot::Receiver<String>>,
}

impl ServerState {
    /// Waits until it is worth evaluating again.
    pub(super) async fn wait(
        self: &Arc<Self>,
        range: RangeId,
        (txn, end): (&TxnMeta, &Bytes),
        conflict: Conflict,
        attempt: &mut Attempt,
    ) -> Result<(), Stop> {
        match conflict {
            Conflict::Locked(key, mode) => {
                let blocker = AwaitedConflict { key: &key, mode: Some(mode), end, until: None };
                self.wait_for(range, txn, blocker, attempt).await
            }
            Conflict::Intents { found, mode } => {
                let has_new_outcome = attempt.recall(self, &found);
                self.demand_ahead(&found, &attempt.owners);
                let Some((key, _)) = found.first() else { return Ok(()) };
                let passage = match mode {
                    // A locking request needs the key itself, so moving the writer's timestamp does
                    // not help.
                    Some(_) => Passage::Blocked,
                    // A non-locking reader treats the intents of finished transactions as resolved.
                    None if has_new_outcome => Passage::Free,
                    None => self.pass(txn, &found, attempt).await,
                };
                if passage != Passage::Free {
                    let blocker = AwaitedConflict { key, mode, end, until: passage.retry_at() };
                    self.wait_for(range, txn, blocker, attempt).await?;
                }
                if mode.is_none() {
                    self.schedule_sweeps(range, end, &found, attempt);
                }
                Ok(())
            }
            // A stream of commits must not starve the request.
            Conflict::Unapplied(_) if self.env.clock.monotonic() >= attempt.deadline => {
                Err(Stop::Unsettled)
            }
            // The whole span's latch would wait for every commit in flight, and hold up all others.
            Conflict::Unapplied(key) => {
                let row = [LatchSpan { end: kv::keys::successor(&key), start: key, write: false }];
                self.latch_in_time(&self.latches, &row).await.map(drop).map_err(Stop::from)
            }
            Conflict::Refresh(found) => {
                if attempt.recall(self, &found)
                    || self.pass(txn, &found, attempt).await == Passage::Free
                {
                    return Ok(());
                }
                self.demand_ahead(&found, &attempt.owners);
                let Some((key, intent)) = found.first() else { return Ok(()) };
                // A refresh does not queue. It pushes once, in case the writer has finished, and
                // otherwise fails the transaction.
                let pushed = self.push(Some(txn), &intent.txn, intent.local_ts()).await;
                if attempt.learn(self, &intent.txn.id, pushed.map(|(record, _)| record)) {
                    return Ok(());
                }
                Err(refresh_failed(key, "a concurrent transaction is changing data that was read"))
            }
        }
    }

    /// Tries to get a plain read or a refresh past the intents that it found.
    async fn pass(
        &self,
        txn: &TxnMeta,
        found: &[(Bytes, Intent)],
        attempt: &mut Attempt,
    ) -> Passage {
        let until = Some(attempt.awaits_until).filter(|until| until.raw() != 0);
        if !attempt.may_pass || found.iter().any(|(_, intent)| Some(intent.local_ts()) <= until) {
            return Passage::Blocked;
        }
        let ts = attempt.read_ts;
        let writers = match pass::writers(found, &attempt.owners, ts, &self.env.clock) {
            Ok(writers) => writers,
            Err(passage) => return passage,
        };
        let push = |intent: &&Intent| {
            let pushee = intent.txn.clone();
            let last_active = intent.local_ts();
            async move { self.push_above(Some(txn), &pushee, last_active, ts).await }
        };
        let answers = future::join_all(writers.iter().map(push).collect::<Vec<_>>()).await;
        let mut passage = Passage::Blocked;
        for (intent, (record, _)) in writers.iter().zip(answers).filter_map(|(i, a)| Some((i, a?)))
        {
            if pass::learn(&mut attempt.owners, intent, &record, ts)
                || attempt.learn(self, &intent.txn.id, Some(record))
            {
                passage = Passage::Free;
            }
        }
        passage
    }

    /// Schedules background resolution of the finished transactions' intents that a reader met.
    fn schedule_sweeps(
        self: &Arc<Self>,
        range: RangeId,
        end: &Bytes,
        found: &[(Bytes, Intent)],
        attempt: &Attempt,
    ) {
        let mut seen = BTreeSet::new();
        for (key, intent) in found {
            let id = &intent.txn.id;
            if let Some(finished) = attempt.owners.finished.get(id)
                && seen.insert(id)
            {
                let span = Span { start: key.clone(), end: end.clone() };
                self.sweep(range, id, finished, span);
            }
        }
    }

    async fn wait_for(
        self: &Arc<Self>,
        range: RangeId,
        txn: &TxnMeta,
        blocker: AwaitedConflict<'_>,
        attempt: &mut Attempt,
    ) -> Result<(), Stop> {
        if let Some(mode) = blocker.mode
            && mode.policy != WaitPolicy::Block
        {
            return self.ask(range, txn, blocker, mode, attempt).await;
        }
        attempt.begin_waiting(blocker.key, self.env.clock.monotonic());
        self.ranges.note_blocked();
        let mut pause = FIRST_ROUND;
        let mut entered: Option<RegisteredWait> = None;
        let mut has_pushed = false;
        let yields = attempt.yields;
        loop {
            let Some(mut blocked) = self.block(txn, &blocker, attempt) else { return Ok(()) };
            if attempt.takes_handoff
                && self.hand_off(blocker.key, &blocked.holders, &attempt.owners)
            {
                return Ok(());
            }
            let now = self.env.clock.monotonic();
            let left = attempt.deadline.saturating_sub(now);
            // Act on a push result even after the wait limit (SERVER-WAIT-5).
            if std::mem::take(&mut has_pushed) || !left.is_zero() {
                for holder in &blocked.holders {
                    if self.resolve_finished(range, &blocker, holder, attempt).await? {
                        return Ok(());
                    }
                }
            }
            if blocker.until.is_some_and(|until| until <= now) {
                return Ok(());
            }
            if left.is_zero() {
                return Err(attempt.still_waiting(blocker.key, now));
            }
            let holders = blocked.holders.iter().map(|holder| holder.txn.clone());
            // A reader that will pass the writer is in no deadlock, so it adds no edges.
            let others: Vec<TxnMeta> =
                holders.chain(blocked.before).filter(|_| blocker.until.is_none()).collect();
            let ids: Vec<Bytes> = others.iter().map(|other| other.id.clone()).collect();
            // The blockers have changed, and stale edges could show a deadlock that does not exist.
            if entered.as_ref().is_none_or(|entered| entered.holders != ids) {
                // Remove the old edges first.
                drop(entered.take());
                entered = self.enter(txn, (blocker.key, yields), &others, ids);
                pause = FIRST_ROUND;
            }
            let mut none = None;
            let verdict = entered.as_mut().map_or(&mut none, |entered| &mut entered.verdict);
            // A holder whose cleanup is deferred at its anchor releases the key only after a push
            // (DEFERRED-3).
            let mut must_push = false;
            for holder in &blocked.holders {
                must_push |= self.demand_cleanup(&holder.txn.id, blocker.key);
            }
            let (wakeup, reported, pushed) = if must_push {
                (None, &[][..], &blocked.holders)
            } else {
                let wakeup = next_wakeup(&mut blocked.wake, verdict);
                let wakeup = self.env.clock.timeout(pause.min(left), wakeup).await;
                pause = (pause * 2).min(LAST_ROUND);
                (wakeup, &others[..], &blocked.to_push)
            };
            let Some(wakeup) = wakeup else {
                // A round may wait for unreachable ranges, so a wakeup must be able to interrupt
                // it.
                let round = pin!(self.round(txn, (blocker.key, yields), reported, pushed));
                let wakeup = pin!(next_wakeup(&mut blocked.wake, verdict));
                match future::select(wakeup, round).await {
                    Either::Left((WakeReason::Woken, _)) => return Ok(()),
                    Either::Left((WakeReason::Victim(detail), _)) => {
                        return Err(victim_error(detail));
                    }
                    Either::Right((learned, _)) => {
                        for (id, record) in learned {
                            attempt.learn(self, &id, Some(record));
                        }
                    }
                }
                has_pushed = true;
                continue;
            };
            match wakeup {
                WakeReason::Woken => return Ok(()),
                WakeReason::Victim(detail) => return Err(victim_error(detail)),
            }
        }
    }

    fn block(
        &self,
        txn: &TxnMeta,
        blocker: &AwaitedConflict<'_>,
        attempt: &mut Attempt,
    ) -> Option<Blocked> {
        let key = blocker.key;
        let strength = blocker.mode.map(|mode| mode.strength);
        let has = |place: &QueueGuard| place.key() == key && place.strength() == strength;
        if !attempt.place.as_ref().is_some_and(has) {
            // Leave the old queue first: a request holds one position at a time.
            attempt.place = None;
            let earlier = attempt.tickets.get(key).copied();
            attempt.place = Some(self.locks.enqueue(key, txn, strength, earlier));
        }
        let place = attempt.place.as_ref().expect("entered above");
        self.locks.block(place, &txn.id)
    }

    /// Adds a wait to the graph and checks for a cycle.
    fn enter(
        &self,
        txn: &TxnMeta,
        (key, yields): (&Bytes, bool),
        others: &[TxnMeta],
        ids: Vec<Bytes>,
    ) -> Option<RegisteredWait> {
        // A transaction without an anchor holds no locks, so it cannot be part of a cycle
        // (SERVER-WAIT-4).
        if txn.anchor.is_empty() || ids.is_empty() {
            return None;
        }
        let (waiting, verdict) = self.waits.enter(txn, others.to_vec(), key, yields);
        self.break_cycle(&txn.id);
        Some(RegisteredWait { holders: ids, _waiting: waiting, verdict: Some(verdict) })
    }

    /// Reports a long wait and pushes the holders. Returns the finished transactions.
    async fn round(
        &self,
        txn: &TxnMeta,
        (key, yields): (&Bytes, bool),
        others: &[TxnMeta],
        to_push: &[Holder],
    ) -> Vec<(Bytes, TxnRecord)> {
        if !txn.anchor.is_empty() && !others.is_empty() {
            let waits = others.iter().take(PUSHES_MAX).map(|other| {
                let wait = Wait { holder: other.clone(), key: key.clone(), yields };
                Request { kind: Some(RequestKind::ReportWait(Box::new(wait))) }
            });
            let request = BatchRequest {
                txn: Some(txn.clone()),
                requests: waits.collect(),
                ..BatchRequest::default()
            };
            // If it gets lost, the next round reports again.
            let _ = self.send(txn.anchor.clone(), request).await;
        }
        self.follow_edges(txn, to_push).await
    }

    /// Pushes the holders, follows their edges transitively and checks for cycles.
    async fn follow_edges(&self, txn: &TxnMeta, holders: &[Holder]) -> Vec<(Bytes, TxnRecord)> {
        let mut finished = Vec::new();
        let mut seen = BTreeSet::new();
        let direct = holders.iter().map(|holder| (holder.txn.clone(), Some(holder.last_active)));
        let mut next: VecDeque<_> = direct.collect();
        while let Some((other, last_active)) = next.pop_front() {
            if seen.len() >= PUSHES_MAX || other.id == txn.id || !seen.insert(other.id.clone()) {
                continue;
            }
            let now = self.env.clock.monotonic();
            // An indirect blocker with known edges is live and needs no push.
            if last_active.is_some() || self.waits.of(&other.id, now).is_empty() {
                // For an indirect blocker there is no lock whose age is known. Claiming that it is
                // active now keeps this push from aborting it.
                let alive = last_active.unwrap_or_else(|| self.env.clock.now());
                let Some((record, waits)) = self.push(Some(txn), &other, alive).await else {
                    continue;
                };
                if is_finished(&record) {
                    finished.push((other.id, record));
                    continue;
                }
                let now = self.env.clock.monotonic();
                waits.iter().for_each(|wait| {
                    self.waits.report(&other, wait, now, now + LAST_ROUND);
                });
            }
            let waits = self.waits.of(&other.id, self.env.clock.monotonic());
            next.extend(waits.into_iter().map(|wait| (wait.holder, None)));
        }
        seen.iter().for_each(|id| self.break_cycle(id));
        finished
    }

    /// Checks whether the holders are live, for NOWAIT and SKIP LOCKED.
    async fn ask(
        self: &Arc<Self>,
        range: RangeId,
        txn: &TxnMeta,
        blocker: AwaitedConflict<'_>,
        mode: Mode,
        attempt: &mut Attempt,
    ) -> Result<(), Stop> {
        for holder in self.locks.conflicting_holders(blocker.key, &txn.id, mode.strength) {
            let id = &holder.txn.id;
            let mut pause = FIRST_ROUND;
            while !attempt.owners.finished.contains_key(id) && !attempt.alive.contains(id) {
                let pushed = self.push(Some(txn), &holder.txn, holder.last_active).await;
                let record = pushed.map(|(record, _)| record);
                let is_staged =
                    record.as_ref().is_some_and(|record| record.status() == TxnStatus::Staging);
                attempt.learn(self, id, record);
                if !is_staged || pause > LAST_ROUND {
                    break;
                }
                // A staged commit may already be acknowledged, and its client expects the lock to
                // be free.
                self.env.clock.sleep(pause).await;
                pause *= 2;
            }
            if self.resolve_finished(range, &blocker, &holder, attempt).await? {
                return Ok(());
            }
            // An unanswered push also counts as live.
            attempt.alive.insert(id.clone());
        }
        match mode.policy {
            WaitPolicy::Skip => Ok(()),
            WaitPolicy::Error | WaitPolicy::Block => {
                let ticket = Some(Ticket { key: blocker.key.clone(), number: 0 });
                Err(Stop::Error(BatchError {
                    kind: ErrorKind::Locked as i32,
                    message: "lock not available".into(),
                    ticket,
                    ..BatchError::default()
                }))
            }
        }
    }

    /// Pushes a transaction and returns its record and wait-for edges, or `None` without a
    /// response. Recovers an abandoned parallel commit.
    pub(super) async fn push(
        &self,
        pusher: Option<&TxnMeta>,
        pushee: &TxnMeta,
        last_active: Timestamp,
    ) -> Option<(TxnRecord, Vec<Wait>)> {
        self.push_above(pusher, pushee, last_active, Timestamp::ZERO).await
    }

    /// Like [`Self::push`], and asks that an open transaction commit above `above`.
    async fn push_above(
        &self,
        pusher: Option<&TxnMeta>,
        pushee: &TxnMeta,
        last_active: Timestamp,
        above: Timestamp,
    ) -> Option<(TxnRecord, Vec<Wait>)> {
        let push = PushTxn {
            pushee: pushee.clone(),
            last_active: last_active.raw(),
            now: self.env.clock.now().raw(),
            above: above.raw(),
        };
        let request = alone(pusher.cloned(), RequestKind::PushTxn(Box::new(push)));
        let answer = self.send(pushee.anchor.clone(), request).await?;
        let Response { record, waits, is_abandoned, .. } = answer;
        let record = *record?;
        if is_abandoned {
            return self.recover(pushee, record).await.map(|record| (record, waits));
        }
        Some((record, waits))
    }

    /// The range that holds a key, as far as is known.
    pub(super) async fn range_of(&self, key: Bytes) -> Option<RangeDescriptor> {
        let deadline = self.env.clock.monotonic() + PUSH_TIMEOUT;
        self.routing.lookup(key, deadline).await.ok()
    }

    /// Sends a batch to the range of a key, and returns the response to its last request.
    pub(super) async fn send(&self, key: Bytes, request: BatchRequest) -> Option<Response> {
        let deadline = self.env.clock.monotonic() + PUSH_TIMEOUT;
        let request = Arc::new(request);
        loop {
            let descriptor = self.routing.lookup(key.clone(), deadline).await.ok()?;
            match self.routing.send(descriptor, request.clone(), true, deadline).await {
                Ok((mut answer, _)) => return answer.responses.pop(),
                // Without an answer, SKIP LOCKED and NOWAIT would take a finished holder for live.
                Err(SendError::Moved) if self.env.clock.monotonic() < deadline => {}
                Err(_) => return None,
            }
            self.env.clock.sleep(MOVED_PAUSE).await;
        }
    }

    /// Returns whether the holder is known to be finished. For a locking request, also resolves its
    /// intents and locks over the rest of the batch's span.
    async fn resolve_finished(
        self: &Arc<Self>,
        range: RangeId,
        blocker: &AwaitedConflict<'_>,
        holder: &Holder,
        attempt: &Attempt,
    ) -> Result<bool, Stop> {
        let id = &holder.txn.id;
        let Some(finished) = attempt.owners.finished.get(id) else { return Ok(false) };
        // A plain reader can interpret the intents from the outcome, which saves it a round of
        // consensus.
        if blocker.mode.is_some() {
            let span = Span { start: blocker.key.clone(), end: blocker.end.clone() };
            self.resolve_for(range, id, finished, span).await?;
        }
        Ok(true)
    }
}

pub(super) fn alone(txn: Option<TxnMeta>, kind: RequestKind) -> BatchRequest {
    BatchRequest { txn, requests: vec![Request { kind: Some(kind) }], ..BatchRequest::default() }
}

fn victim_error(detail: String) -> Stop {
    error(ErrorKind::Deadlock, Timestamp::ZERO, &detail)
}

/// Waits for a wakeup or a deadlock verdict. The wakeup wins, since it means that the cycle is
/// gone.
async fn next_wakeup(
    wake: &mut oneshot::Receiver<()>,
    verdict: &mut Option<oneshot::Receiver<String>>,
) -> WakeReason {
    poll_fn(|cx| {
        if wake.poll_unpin(cx).is_ready() {
            return Poll::Ready(WakeReason::Woken);
        }
        match verdict.as_mut().map(|verdict| verdict.poll_unpin(cx)) {
            Some(Poll::Ready(Ok(detail))) => Poll::Ready(WakeReason::Victim(detail)),
            Some(Poll::Ready(Err(_))) => {
                // No verdict will come, and a completed receiver must not be polled again.
                *verdict = None;
                Poll::Pending
            }
            Some(Poll::Pending) | None => Poll::Pending,
        }
    })
    .await
}

fn is_finished(record: &TxnRecord) -> bool {
    super::records::is_finished(record)
}

impl Attempt {
    /// Caches a transaction's outcome. Returns whether it is finished.
    fn learn(&mut self, server: &ServerState, id: &Bytes, record: Option<TxnRecord>) -> bool {
        let Some(finished) = record.as_ref().and_then(Finished::of_record) else { return false };
        server.finished.learn(id, &finished);
        self.owners.finished.insert(id.clone(), finished);
        true
    }

    /// Loads the cached outcomes of the intents' owners. Returns whether any is new to this batch.
    fn recall(&mut self, server: &ServerState, found: &[(Bytes, Intent)]) -> bool {
        let mut has_new_outcome = false;
        for (_, intent) in found {
            let id = &intent.txn.id;
            if !self.owners.finished.contains_key(id)
                && let Some(finished) = server.finished.recall(id)
            {
                has_new_outcome |= self.owners.finished.insert(id.clone(), finished).is_none();
            }
        }
        has_new_outcome
    }

    fn begin_waiting(&mut self, key: &Bytes, now: Duration) {
        if self.waiting.as_ref().is_none_or(|(waited, _)| waited != key) {
            self.waiting = Some((key.clone(), now));
        }
    }

    /// Builds the error for an expired wait limit.
    fn still_waiting(&self, key: &Bytes, now: Duration) -> Stop {
        // This sender does not understand `Waiting`, so it would not resend.
        if !self.asks_again {
            return error(ErrorKind::LockTimeout, Timestamp::ZERO, "lock wait timed out");
        }
        // The ticket lets the resent request regain its position (LOCK-TABLE-4).
        let place = self.place.as_ref().filter(|place| place.key() == key);
        place.iter().for_each(|place| place.pause(now));
        let number = place.map_or(0, QueueGuard::number);
        let since = self.waiting.as_ref().map_or(now, |(_, since)| *since);
        Stop::Error(BatchError {
            kind: ErrorKind::Waiting as i32,
            message: "still waiting for a lock".into(),
            ticket: Some(Ticket { key: key.clone(), number }),
            waited_ms: u32::try_from(now.saturating_sub(since).as_millis()).unwrap_or(u32::MAX),
            ..BatchError::default()
        })
    }
}
