//! The commit protocols.
//!
//! `TxnHandle::choose_protocol` picks one of the four in `Protocol`. Span deletions have no intents and
//! require a one-phase commit.
//!
//! - COMMIT-1. `phase` is `InDoubt` from before a commit is sent until its outcome is known. Even
//!   if this future is dropped, the gateway therefore lets the record decide (CLEANUP-3) and never
//!   assumes an abort. A parallel commit (`parallel_commit`) does not set it: until all responses
//!   arrive, the client has no acknowledgement and the record may still be aborted.
//! - COMMIT-2. A commit is sent with `read_ts == write_ts` and all reads valid at that timestamp.
//!   For a one-phase commit without reads, or with its checks, the server chooses the timestamp.
//! - COMMIT-3. After an unknown outcome, only the record proves failure. A refused retry does not:
//!   the first request may have committed and been cleaned up.
//! - COMMIT-4. A one-phase commit deletes any record that a heartbeat created. A record that
//!   remains after an unknown outcome shows that the commit did not happen.
//! - COMMIT-5. A commit that was lost on its way is sent again, as when the former leaseholder stops
//!   just after a lease transfer. Only success counts as the answer to that (COMMIT-3).
//!
//! Only the server knows whether a commit fits in one command, because that includes the versions
//! that move to the history. If it answers `TooLarge`, the coordinator falls back to intents.
//!
//! A large commit sends many batches of intents. The operation timeout applies to each batch, and
//! `heartbeat` keeps the transaction alive while it makes progress.
//!
//! HAZARD: a one-phase commit leaves no record, so a refusal of its repetition proves nothing. The
//! anchor's leaseholder can settle the outcome in two cases: it still remembers the commit, or it
//! has held the lease since the transaction began and now prevents the commit
//! (`command::query_txn`). Otherwise a `receipt` shows the outcome, or else the versions of the
//! written keys may (`evidence`).
//!
//! # Example: a parallel commit and a coordinator crash
//!
//! A transaction has buffered writes to `a` on range 1 and then `z` on range 2. Its anchor is `a`,
//! and its reads are valid at its write timestamp, 10. The coordinator sends two batches
//! concurrently:
//!
//! ```text
//! range 1   Put a   intent at 10
//!           Stage   record: Staging at 10, in flight: a, z
//! range 2   Put z   intent at 10
//! ```
//!
//! Once both are replicated, the transaction is implicitly committed, and the coordinator
//! acknowledges the client after this one round of consensus. In the background, `cleanup` marks
//! the record `Committed` and resolves `a` in one command, then resolves `z`, then deletes the
//! record. (Had a read at 12 pushed the intent on `z` above 12, the coordinator would refresh its
//! reads and commit with `EndTxn` at the later timestamp before acknowledging.)
//!
//! Now suppose that the coordinator crashes while the record is `Staging`:
//!
//! 1. A reader meets the intent on `a` and waits. The leaseholder sends `PushTxn` to the anchor.
//! 2. After `TXN_EXPIRY` without a heartbeat, the push reports the transaction as abandoned. The
//!    leaseholder cannot simply abort it, because the client may have been told that it committed.
//! 3. The leaseholder runs `server::recovery`, which sends `QueryWrites` at timestamp 10 for `a`
//!    and `z`.
//! 4. If both intents exist at or below 10, `Recover` marks the record `Committed`. If `z` is
//!    missing, `Recover` marks it `Aborted`. That is safe: the query counts as a read at 10 in the
//!    timestamp cache, so a delayed `Put z` lands above 10 and cannot complete the staged commit.
//! 5. The reader sees or ignores the intent on `a` according to the record, and the leaseholder
//!    resolves it in the background.

mod evidence;
mod unlogged;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv::api::{Leaseholders, SendError};
use kv::clock::Timestamp;
use kv::mutant::Mutant;
use kv::range::bootstrap::DATA_PREFIX;
use kv::range::descriptor::RangeDescriptor;
use smallvec::SmallVec;

use super::cleanup::{Outcome, Unresolved, commit_resolving};
use super::deadline::CommitDeadline;
use super::error::{RetryCause, TxnError};
use super::heartbeat::{Heartbeater, aborted_error, status};
use super::locks::release;
use super::passing::pushed_above;
use super::sender::{Answer, Backoff, FanOutDeadline, request, writes};
use super::spans::{SpanSet, named_or_covered};
use super::wait::{LockWait, millis};
use super::{Phase, TxnHandle};
use crate::api::{
    BatchError, BatchRequest, Commit, DeleteSpan, EndTxn, ErrorKind, Put, QueryTxn, Receipt,
    RequestKind, Resolve, Restock, Span, TxnMeta, TxnStatus,
};
use crate::task::Start;

/// After a slower refresh, the new timestamp is nearly closed (`StoreConfig::closed_lag`), so every
/// one-phase attempt could arrive too late. A two-phase commit avoids this by writing intents
/// before it refreshes.
const SLOW_REFRESH: Duration = Duration::from_secs(1);

/// `Waiting` responses (about a second in total) after which a one-phase commit of several writes
/// falls back to intents.
const MAX_WAITS: u32 = 3;

/// The conditions and the progress of a transaction's commit.
#[derive(Default)]
pub(super) struct CommitState {
    pub(super) deadlines: SmallVec<[CommitDeadline; 2]>,
    /// Delay the acknowledgement until all clocks have passed the commit timestamp.
    pub(super) waits: bool,
    /// When the staging request was sent. From then on, recovery may commit the transaction.
    pub(super) staged: Option<Duration>,
    /// Set if the session's client is connected to another node (`warrant`).
    pub(super) warrants: Option<Arc<dyn super::WarrantSource>>,
    /// The receipt of that node's warrant.
    pub(super) receipt: Option<Box<Receipt>>,
    /// See [`crate::db::stock::restock_at_commit`].
    pub(super) restock: Vec<Restock>,
    /// The leaseholder has handed back a commit with checks, which the gateway now runs itself.
    pub(super) has_sent_checks: bool,
    /// The batches of a parallel commit ask whether its cleanup may be deferred.
    pub(super) asks_to_defer: bool,
    /// Every leaseholder has agreed so far (`server::deferred`).
    pub(super) may_defer: bool,
    /// The outcome is unknown, but can no longer change (EVIDENCE-1).
    pub(super) is_final: bool,
    /// See [`crate::db::KeyRole::Witness`].
    pub(super) witness: Option<Bytes>,
    /// See [`crate::db::Condition::DurableOutside`].
    unlogged: SpanSet,
}

impl CommitState {
    /// Returns the earliest current deadline.
    pub(super) fn deadline(&self) -> Option<Timestamp> {
        self.deadlines.iter().map(CommitDeadline::get).min()
    }

    pub(super) fn check_deadline(&self, ts: Timestamp) -> Result<(), TxnError> {
        match self.deadline() {
            Some(deadline) if ts >= deadline => Err(TxnError::DeadlineExceeded),
            _ => Ok(()),
        }
    }
}

/// The ways to commit.
enum Protocol {
    /// Without writes, it is enough that all reads are valid at one timestamp.
    ReadOnly,
    /// One batch to the anchor's range, and one replicated command for each range. Only a single
    /// node can commit several ranges so (`server::joint`).
    OnePhase(Target),
    /// Intents and the record, sent together (`parallel_commit`).
    Parallel,
    /// Intents, and then the record as the commit point.
    TwoPhase,
}

/// Where a one-phase commit goes.
struct Target {
    /// The anchor's range.
    range: Arc<RangeDescriptor>,
    /// This node has its lease.
    is_here: bool,
    is_joint: bool,
}

/// The result of a commit attempt that did not fail.
enum Attempt {
    Committed(Timestamp),
    /// Not committed: the timestamp must advance to at least this value.
    MoveTo(Timestamp),
    /// No effect: the range descriptor was stale.
    Moved,
    /// No effect: blocked by other transactions.
    Waiting,
    /// No effect: too large for one command, or for a refresh in time.
    TooLarge,
    /// No effect, and this ID can never commit in one phase: the lease has moved since the
    /// transaction began, and the new leaseholder has no information about it.
    Unknown,
}

/// What a query does to a one-phase commit that has not happened (`command::query_txn`).
#[derive(Clone, Copy, PartialEq)]
enum Query {
    Read,
    /// Prevents it.
    Settle,
    /// Leaves it possible, if it still is.
    SettleUnlessOpen,
}

impl TxnHandle {
    pub(super) async fn try_commit(&mut self) -> Result<Timestamp, TxnError> {
        self.keep_validated_reads();
        // Pipelined writes may have been refused or pushed. The commit needs their final timestamps
        // (TXN-PIPELINE-1).
        self.await_pipelined_writes().await?;
        self.confirm_before_commit(true).await?;
        if !self.set_aside.is_empty() {
            self.take_back_reads().await?;
        }
        // While the buffer has all writes, an abort need not be final (ASYNC-LOCKS-5).
        let mut may_renew = !self.flushed;
        loop {
            self.complete_renewal().await?;
            self.commit.is_final = false;
            let mut result = self.commit_once().await;
            // A second delivery of that request may have found a timestamp after all.
            if self.commit.has_sent_checks
                && result.as_ref().is_err_and(|error| *error != TxnError::Ambiguous)
            {
                // A refusal that the anchor has recorded, such as a lock timeout, proves the failure.
                let is_unproven = !self.flushed
                    && matches!(
                        result,
                        Err(TxnError::Retry { .. }
                            | TxnError::Unavailable
                            | TxnError::RangeUnavailable(_))
                    );
                match Box::pin(self.settle_one_phase(None, None)).await {
                    Ok(Attempt::Committed(ts)) => return Ok(ts),
                    Err(TxnError::Ambiguous) if is_unproven => result = Err(TxnError::Ambiguous),
                    _ => {}
                }
            }
            match result {
                Err(TxnError::Ambiguous) if self.commit.is_final => {
                    let outcome = Box::pin(self.outcome_from_versions()).await;
                    if matches!(self.phase, Phase::InDoubt) {
                        self.conclude(outcome.clone().map(Attempt::Committed))?;
                    }
                    return outcome;
                }
                Err(error) if may_renew && self.renew_after(&error) => may_renew = false,
                result => return result,
            }
        }
    }

    /// Chooses the protocol for a transaction that has `locked` some keys without writing them.
    async fn choose_protocol(
        &self,
        locked: &[Bytes],
        needs_intents: bool,
        deadline: Duration,
    ) -> Result<Protocol, TxnError> {
        if !self.has_writes() {
            return Ok(Protocol::ReadOnly);
        }
        let config = &self.sender.config;
        let written = self.buffer.len();
        let keys = self.buffer.iter().map(|(key, ..)| key).chain(locked);
        let bytes = self.buffer.bytes() + keys.map(Bytes::len).sum::<usize>();
        let is_small =
            written.max(locked.len()) <= config.one_phase_writes && bytes <= config.one_phase_bytes;
        // Intents that were already sent need a record to commit them.
        if is_small && !needs_intents && !self.flushed {
            let anchor = &self.state.meta.anchor;
            let here = self.sender.leased_here(anchor);
            let is_here = here.is_some();
            let range = match here {
                Some(range) => range,
                None => {
                    let found = self.sender.lookup(anchor, deadline).await;
                    Arc::new(found.map_err(TxnError::from_send)?)
                }
            };
            let ends = [self.buffer.iter().next(), self.buffer.iter().next_back()];
            let has_writes = ends.into_iter().flatten().all(|(key, ..)| range.contains_key(key));
            let is_joint = !(has_writes
                && locked
                    .first()
                    .into_iter()
                    .chain(locked.last())
                    .all(|it| range.contains_key(it))
                && self.erased.iter().all(|span| range.contains_span(&span.start, &span.end)));
            // A joint commit leaves no record, which a gateway would take for a failure (WARRANT-5).
            let may_join = self.erased.is_empty() && self.commit.warrants.is_none();
            if !is_joint || may_join && self.sender.is_only_node() {
                return Ok(Protocol::OnePhase(Target { range, is_here, is_joint }));
            }
            // Mere locks on other ranges, such as that of a referenced row, need no record.
            if self.erased.is_empty() && has_writes {
                return Ok(Protocol::OnePhase(Target { range, is_here, is_joint: false }));
            }
        }
        if !self.erased.is_empty() {
            return Err(TxnError::retry("a span could not be deleted as a whole"));
        }
        // If all writes were already sent, writing the record also takes only one round.
        let may_stage = (1..=config.staged_writes).contains(&written);
        Ok(if may_stage { Protocol::Parallel } else { Protocol::TwoPhase })
    }

    /// Fixes the writes (TXN-6). Returns the other keys to unlock, in ascending order.
    fn prepare_keys(&mut self) -> Vec<Bytes> {
        if !self.has_writes() {
            return Vec::new();
        }
        let first = self.buffer.first_written().or(self.erased.first().map(|span| &span.start));
        if let Some(first) = first {
            self.state.anchor_at(first, &self.sender.env);
        }
        self.follow_last_write();
        self.buffer.prepare_commit();
        let is_unwritten = |key: &&Bytes| self.buffer.get(key).is_none();
        let mut locked: Vec<Bytes> = self.locks.keys.keys().filter(is_unwritten).cloned().collect();
        let anchor = &self.state.meta.anchor;
        if let Err(at) = locked.binary_search(anchor)
            && is_unwritten(&anchor)
        {
            locked.insert(at, anchor.clone());
        }
        locked
    }

    async fn commit_once(&mut self) -> Result<Timestamp, TxnError> {
        self.finish_lock_replication().await;
        let locked = self.prepare_keys();
        let mut deadline = self.op_deadline();
        let mut backoff = Backoff::new();
        let mut wait = LockWait::default();
        let mut waits = 0;
        let mut moves = 0;
        let mut needs_intents = false;
        let mut is_renewed = false;
        loop {
            // Choose again for every attempt, because the range may have split since the last one.
            let protocol = self.choose_protocol(&locked, needs_intents, deadline).await?;
            if self.commit.warrants.is_some() && !matches!(protocol, Protocol::ReadOnly) {
                let range = match &protocol {
                    Protocol::OnePhase(target) => Some(&*target.range),
                    _ => None,
                };
                Box::pin(self.obtain_warrant(range)).await?;
            }
            let attempt = match protocol {
                Protocol::ReadOnly => {
                    let ts = self.state.read_ts();
                    self.verify_unwritten_locks(ts).await?;
                    return self.commit.check_deadline(ts).map(|()| ts);
                }
                Protocol::OnePhase(target) => {
                    self.one_phase(target, &locked, &mut wait, deadline).await?
                }
                other => {
                    let mut keys = locked;
                    keys.extend(self.buffer.iter().map(|(key, ..)| key.clone()));
                    keys.sort();
                    return Box::pin(self.with_intents(other, keys)).await;
                }
            };
            match attempt {
                Attempt::Committed(ts) => return Ok(ts),
                Attempt::MoveTo(ts) => {
                    moves += 1;
                    self.state.forward_writes(ts);
                    // Intents hold off the transactions that keep pushing this one.
                    needs_intents = moves > self.sender.config.max_refreshes;
                }
                Attempt::Moved if backoff.pause(&self.sender.env, deadline).await => {}
                Attempt::Moved => return Err(TxnError::Unavailable),
                Attempt::Waiting => {
                    // Many keys may never all be free at once. Intents hold on to the free ones,
                    // and so does a key-by-key deletion.
                    needs_intents =
                        !self.erased.is_empty() || self.buffer.len() > 1 && waits == MAX_WAITS;
                    waits += 1;
                    self.ensure_alive()?;
                    deadline = self.op_deadline();
                }
                Attempt::TooLarge => needs_intents = true,
                // The transaction has a record, through which it can still commit.
                Attempt::Unknown if self.heartbeater.is_some() => needs_intents = true,
                // A fresh ID was refused too, so give up instead of looping.
                Attempt::Unknown if is_renewed => return Err(aborted_error()),
                // The transaction has never held a lock or intent, so nothing refers to its ID. It
                // can commit under a new one.
                Attempt::Unknown => {
                    is_renewed = true;
                    self.state.renew(&self.sender.env);
                }
            }
        }
    }

    /// Returns whether the transaction is known not to be aborted: it has a live record, or has
    /// never held a lock or intent.
    fn is_known(&self) -> bool {
        let has_record = |heartbeater: &Heartbeater| heartbeater.lasts().get() > Timestamp::ZERO;
        self.heartbeater
            .as_ref()
            .is_none_or(|heartbeater| has_record(heartbeater) && !heartbeater.is_aborted())
    }

    async fn one_phase(
        &mut self,
        Target { range, is_here, is_joint }: Target,
        locked: &[Bytes],
        wait: &mut LockWait,
        deadline: Duration,
    ) -> Result<Attempt, TxnError> {
        debug_assert!(!self.flushed, "only a record can commit intents");
        debug_assert!(!is_joint || self.commit.warrants.is_none(), "WARRANT-5");
        debug_assert!(locked.is_sorted_by(|a, b| a < b), "each lock is released once");
        let may_carry = !is_joint && !self.commit.has_sent_checks && self.erased.is_empty();
        let checks = if may_carry { self.checks_within(&range, is_here) } else { Vec::new() };
        let has_checks = !checks.is_empty();
        if !has_checks {
            let before = self.sender.env.clock.monotonic();
            self.refresh_reads(self.state.write_ts(), deadline).await?;
            if self.sender.env.clock.monotonic() > before + SLOW_REFRESH {
                return Ok(Attempt::TooLarge);
            }
        }
        self.commit.check_deadline(self.state.write_ts())?;
        let (locked, elsewhere): (Vec<_>, Vec<_>) =
            locked.iter().cloned().partition(|key| is_joint || range.contains_key(key));
        let needs_receipt = !is_joint && !is_here && self.needs_receipt(&range);
        let receipt = needs_receipt.then(|| self.sender.new_receipt(&range));
        let can_forward = self.state.reads.is_empty() && self.state.may_advance();
        let commit = Commit {
            txn: self.state.meta.clone(),
            writes: self.buffered_puts(),
            deletions: self.erased.iter().map(|span| DeleteSpan { span: span.clone() }).collect(),
            // TXN-PROVISIONAL-3.
            versions: self.provisional.unconfirmed.clone(),
            restock: if is_joint { Vec::new() } else { self.commit.restock.clone() },
            locked,
            checks,
            deadline: self.commit.deadline().map_or(0, Timestamp::raw),
            receipt: self.commit.receipt.clone().or_else(|| receipt.clone().map(Box::new)),
            can_forward: can_forward && !self.locks.asynchronous.has_unwritten(),
            is_joint,
            max_wait_ms: Some(millis(self.wait_budget(wait)?)),
            tickets: wait.tickets(),
            is_expendable: self.writes_only_unlogged(),
        };
        self.phase.enter(Phase::InDoubt);
        let attempt = match self.sender.commit(&range, &commit, deadline).await {
            Ok(answer) => {
                self.state.learn(&answer);
                match &answer.response.error {
                    _ if wait.note(&answer.response, self.sender.env.clock.monotonic()) => {
                        wait.turn();
                        Ok(Attempt::Waiting)
                    }
                    None => Ok(Attempt::Committed(self.recorded_ts(&answer))),
                    // No transaction has aborted this one, so the refusal comes from the low-water
                    // mark of a new lease.
                    Some(error) if error.kind() == ErrorKind::Aborted && self.is_known() => {
                        Ok(Attempt::Unknown)
                    }
                    Some(error) => refused(error),
                }
            }
            Err(SendError::Unknown) => {
                let lost = (!is_joint).then_some(&commit);
                let settled =
                    Box::pin(self.settle_one_phase(commit.receipt.as_deref(), lost)).await;
                // The anchor's answer does not cover the commands of the other ranges.
                self.commit.is_final &= !is_joint;
                settled
            }
            Err(SendError::Moved) => Ok(Attempt::Moved),
            Err(error) => Err(TxnError::from_send(error)),
        };
        self.sender.free_receipt(receipt.filter(|_| !matches!(attempt, Err(TxnError::Ambiguous))));
        match attempt {
            Ok(Attempt::MoveTo(_)) => self.commit.has_sent_checks |= has_checks,
            Ok(Attempt::Committed(ts)) if !elsewhere.is_empty() => {
                let txn_id = self.id().clone();
                let commit_ts = ts.raw();
                let all = Resolve { txn_id, commit_ts, keys: elsewhere, ..Resolve::default() };
                drop(release(&self.sender, all, None));
            }
            _ => {}
        }
        self.conclude(attempt)
    }

    /// True if a client's commit goes to a node that could fail while the session lives on.
    fn needs_receipt(&self, range: &RangeDescriptor) -> bool {
        let holder =
            || self.sender.routing().leaseholders(&(range.start.clone()..range.end.clone()));
        !self.sender.is_only_node()
            && self.commit.receipt.is_none()
            && range.start.first() >= Some(&DATA_PREFIX)
            && matches!(holder(), Leaseholders::One(node) if node != self.sender.env.node_id)
    }

    /// Asks the anchor's leaseholder to settle a one-phase commit whose response was lost. If the
    /// `lost` commit has not arrived there, sends it once more (COMMIT-5).
    async fn settle_one_phase(
        &mut self,
        receipt: Option<&Receipt>,
        lost: Option<&Commit>,
    ) -> Result<Attempt, TxnError> {
        let timed_out = self.deadline.is_some_and(|end| self.sender.env.clock.monotonic() >= end);
        let lost = lost.filter(|_| !timed_out);
        let deadline = self.sender.deadline_in(self.sender.config.op_timeout);
        // Settling may abort the transaction, whose locks then pass to rivals (FENCE-4).
        if self.locks.asynchronous.has_fence && self.locks.asynchronous.settled_after.is_none() {
            let now = self.query(Query::Read, deadline).await.map_or(0, |it| it.response.now);
            self.locks.asynchronous.settled_after = Some(now);
        }
        let query = if lost.is_some() { Query::SettleUnlessOpen } else { Query::Settle };
        let Ok(asked) = self.query(query, deadline).await else { return Err(TxnError::Ambiguous) };
        let mut found = status(&asked.response);
        if let Some(commit) = lost.filter(|_| found == Some(TxnStatus::Pending)) {
            return match self.resend_one_phase(commit).await {
                Some(ts) => Ok(Attempt::Committed(ts)),
                None => Box::pin(self.settle_one_phase(receipt, None)).await,
            };
        }
        // This answer covers all deliveries. Another query would meet its remnant, and learn nothing.
        if found == Some(TxnStatus::Aborted) && asked.response.error.is_none() {
            self.commit.has_sent_checks = false;
        }
        self.commit.is_final =
            found == Some(TxnStatus::Unrecorded) && asked.response.error.is_none();
        if let Some(receipt) = receipt.filter(|_| found == Some(TxnStatus::Unrecorded)) {
            match self.sender.read_receipt(receipt, &self.state.meta.id, deadline).await? {
                Some((ts, _)) => return Ok(Attempt::Committed(ts)),
                None => found = Some(TxnStatus::Aborted),
            }
        }
        match found {
            Some(TxnStatus::Committed) => Ok(Attempt::Committed(self.recorded_ts(&asked))),
            // The commit did not happen (COMMIT-4), and a late delivery will fail. A batch error
            // would not prove this.
            Some(TxnStatus::Aborted) if asked.response.error.is_none() => Err(match timed_out {
                true => TxnError::retry("the transaction's deadline passed during its commit"),
                false => aborted_error(),
            }),
            // The leaseholder cannot rule out a commit. A retry error could make the client apply
            // the transaction twice.
            _ => Err(TxnError::Ambiguous),
        }
    }

    /// Returns the commit timestamp if this delivery, or the earlier one, has succeeded (SERVER-3).
    async fn resend_one_phase(&mut self, commit: &Commit) -> Option<Timestamp> {
        let deadline = self.op_deadline();
        let range = self.sender.lookup(&self.state.meta.anchor, deadline).await.ok()?;
        let answer = self.sender.commit(&range, commit, deadline).await.ok()?;
        if answer.response.error.is_some() {
            return None;
        }
        self.state.learn(&answer);
        Some(self.recorded_ts(&answer))
    }

    async fn query(&self, kind: Query, deadline: Duration) -> Result<Answer, SendError> {
        let TxnMeta { id: txn_id, anchor, min_ts, .. } = self.state.meta.clone();
        let settle = kind != Query::Read;
        let may_resend = kind == Query::SettleUnlessOpen;
        let query = QueryTxn { txn_id, anchor: anchor.clone(), min_ts, settle, may_resend };
        let query = self.state.fixed_batch(vec![request(RequestKind::QueryTxn(query))]);
        self.sender.send_to_key(&anchor, Arc::new(query), true, deadline).await
    }

    /// Commits with intents and a record.
    async fn with_intents(
        &mut self,
        protocol: Protocol,
        mut keys: Vec<Bytes>,
    ) -> Result<Timestamp, TxnError> {
        debug_assert!(self.erased.is_empty(), "a span deletion has no intents");
        debug_assert!(self.commit.receipt.is_none(), "WARRANT-2");
        debug_assert!(!self.state.meta.anchor.is_empty(), "the record needs an anchor");
        self.confirm_before_commit(false).await?;
        self.sender.routing().note_commit(&keys);
        self.hold(&self.state.meta.anchor.clone());
        let mut staged = None;
        if let Protocol::Parallel = protocol {
            match self.stage(&keys).await {
                Ok(ts) => staged = ts,
                // The record may be staged, and recovery may commit it. Only the record can confirm
                // the failure (PARALLEL-COMMIT-2).
                Err(error) => return self.unstage(&keys, error).await,
            }
        } else {
            self.write_intents().await?;
        }
        let ts = match staged {
            Some(ts) => ts,
            None => match self.record(&mut keys).await {
                Ok(ts) => ts,
                Err(error) => return self.unstage(&keys, error).await,
            },
        };
        // No heartbeat may follow the deletion of the record.
        self.heartbeater = None;
        let meta = self.state.meta.clone();
        let spans = self.sent_spans.clone();
        let outcome = match staged {
            Some(ts) => Outcome::Staged { ts, may_defer: self.commit.may_defer },
            None if self.commit.staged.is_some() => Outcome::Pushed(ts),
            None => Outcome::Committed(ts),
        };
        let unresolved = Unresolved { meta, keys, spans, outcome, intents: true };
        // The commit is durable, so the client need not wait for intent resolution.
        drop(self.clean_up(unresolved, Start::Apart));
        Ok(ts)
    }

    /// Runs the second phase, once all writes are intents.
    async fn record(&mut self, keys: &mut Vec<Bytes>) -> Result<Timestamp, TxnError> {
        debug_assert!(self.flushed, "the record follows the intents (COMMIT-2)");
        for _ in 0..=self.sender.config.max_refreshes {
            let deadline = self.op_deadline();
            let ts = self.state.write_ts();
            self.refresh_reads(ts, deadline).await?;
            self.commit.check_deadline(ts)?;
            match self.end(keys, deadline).await? {
                Attempt::Committed(ts) => return Ok(ts),
                Attempt::MoveTo(ts) => {
                    self.state.forward_writes(ts);
                    // A reader has pushed the record. Make readers wait, or they could push it
                    // again during every refresh (PASS-3).
                    self.stop_pushes(deadline).await?;
                }
                Attempt::Moved | Attempt::Waiting | Attempt::Unknown => {}
                Attempt::TooLarge => return Err(TxnError::TooLarge),
            }
        }
        Err(TxnError::retry_for(
            RetryCause::Pushed,
            "the commit timestamp was pushed too many times",
        ))
    }

    /// Writes every buffered write as an intent. The anchor must be held.
    pub(super) async fn write_intents(&mut self) -> Result<(), TxnError> {
        let puts = self.take_puts();
        self.put_intents(puts).await
    }

    /// Returns the buffered writes and marks them as possibly sent.
    pub(super) fn take_puts(&mut self) -> Vec<Put> {
        self.flushed = true;
        self.state.meta.sequence = self.buffer.sequence();
        self.state.meta.keep = self.buffer.kept();
        self.buffered_puts()
    }

    fn buffered_puts(&mut self) -> Vec<Put> {
        let mut puts = self.buffer.send();
        self.locks.attach(&mut puts);
        puts
    }

    /// How long the batches of intents may take.
    pub(super) fn fan_out_deadline(&self) -> FanOutDeadline {
        FanOutDeadline {
            each: self.sender.config.op_timeout,
            end: self.deadline.unwrap_or(Duration::MAX),
        }
    }

    /// Writes `puts`, ordered by key and sequence number, as intents. Waits for conflicting locks.
    pub(super) async fn put_intents(&mut self, puts: Vec<Put>) -> Result<(), TxnError> {
        self.resume_intents(puts, LockWait::default()).await
    }

    /// Like [`TxnHandle::put_intents`], for writes that may have waited before.
    pub(super) async fn resume_intents(
        &mut self,
        puts: Vec<Put>,
        mut wait: LockWait,
    ) -> Result<(), TxnError> {
        let bound = self.fan_out_deadline();
        // A batch that is too large for one command is split in half.
        let mut parts = vec![puts];
        let mut moves = 0;
        while let Some(part) = parts.pop() {
            let budget = self.wait_budget(&wait)?;
            let state = &self.state;
            let waits = &wait;
            let may_defer = self.commit.asks_to_defer;
            let batch = |puts: &[Put]| {
                waits.complete(BatchRequest { may_defer, ..state.batch(writes(puts)) }, budget)
            };
            let sent = self.sender.fan_out(part, bound, batch);
            let answers = self.unless_aborted(sent).await?.map_err(TxnError::from_send)?;
            let mut again = Vec::new();
            let mut refresh_ts = Timestamp::ZERO;
            for (mut puts, answer) in answers {
                self.state.learn(&answer);
                if wait.note(&answer.response, self.sender.env.clock.monotonic()) {
                    again.extend(puts);
                    continue;
                }
                self.commit.may_defer &= answer.response.may_defer;
                let Some(error) = &answer.response.error else { continue };
                match ErrorKind::try_from(error.kind) {
                    Ok(ErrorKind::RetryAt) => {
                        // Collect the highest timestamp, so that one refresh serves all batches.
                        refresh_ts = refresh_ts.max(Timestamp::from_raw(error.retry_ts));
                        again.extend(puts);
                    }
                    Ok(ErrorKind::TooLarge) if puts.len() > 1 => {
                        parts.push(puts.split_off(puts.len() / 2));
                        parts.push(puts);
                    }
                    _ => return Err(TxnError::from_server(error)),
                }
            }
            wait.turn();
            if refresh_ts > Timestamp::ZERO {
                if moves == self.sender.config.max_refreshes {
                    return Err(TxnError::retry_for(
                        RetryCause::Pushed,
                        "the writes were pushed too many times",
                    ));
                }
                moves += 1;
                self.refresh_reads(refresh_ts, self.op_deadline()).await?;
            }
            if !again.is_empty() {
                // `fan_out` requires key order.
                again.sort_unstable_by(|a, b| (&a.key, a.sequence).cmp(&(&b.key, b.sequence)));
                parts.push(again);
            }
        }
        Ok(())
    }

    /// Commits the record, and removes the keys resolved with it from `keys`.
    async fn end(
        &mut self,
        keys: &mut Vec<Bytes>,
        deadline: Duration,
    ) -> Result<Attempt, TxnError> {
        let held = named_or_covered(keys, &self.sent_spans, &self.sender.config);
        let end = self.end_txn(held);
        let batch = |resolve| {
            let end = RequestKind::EndTxn(EndTxn { resolve, ..end.clone() });
            self.state.fixed_batch(vec![request(end)])
        };
        self.phase.enter(Phase::InDoubt);
        let anchor = self.state.meta.anchor.clone();
        // Not repeatable: a refusal of a hidden retry would look like a definite failure
        // (COMMIT-3).
        let sent = commit_resolving(&self.sender, (&anchor, keys), batch, false, deadline).await;
        let attempt = match sent {
            Ok(answer) => {
                self.state.learn(&answer);
                match (&answer.response.error, status(&answer.response)) {
                    (Some(error), _) => refused(error),
                    (None, Some(TxnStatus::Aborted)) => Err(aborted_error()),
                    (None, _) => Ok(Attempt::Committed(self.recorded_ts(&answer))),
                }
            }
            Err(SendError::Unknown) if self.sender.env.mutation(Mutant::UnknownTakenForFailed) => {
                Err(TxnError::from_send(SendError::Unknown))
            }
            Err(SendError::Unknown) => {
                // A resent commit resolves no keys, so it stays valid if the range has split.
                // Cleanup resolves them.
                let again = Arc::new(batch(Vec::new()));
                self.settle_two_phase(again).await
            }
            Err(error) => Err(TxnError::from_send(error)),
        };
        self.conclude(attempt)
    }

    /// Settles a commit whose response was lost: queries the record, and resends the commit while
    /// it is undecided.
    async fn settle_two_phase(&mut self, end: Arc<BatchRequest>) -> Result<Attempt, TxnError> {
        // Use a fresh deadline, since the lost response may have exhausted the old one.
        let deadline = self.sender.deadline_in(self.sender.config.op_timeout);
        let anchor = self.state.meta.anchor.clone();
        let mut backoff = Backoff::new();
        let mut refused = false;
        while backoff.pause(&self.sender.env, deadline).await {
            let Ok(asked) = self.query(Query::Read, deadline).await else { continue };
            // A batch error says nothing about the record.
            if asked.response.error.is_none() {
                match status(&asked.response) {
                    Some(TxnStatus::Committed) => {
                        return Ok(Attempt::Committed(self.recorded_ts(&asked)));
                    }
                    // No delivery of this commit can succeed any more (PASS-1).
                    Some(TxnStatus::Pending) if pushed_above(&asked) >= self.state.write_ts() => {
                        return Ok(Attempt::MoveTo(pushed_above(&asked).next()));
                    }
                    Some(TxnStatus::Aborted) => {
                        return Err(aborted_error());
                    }
                    // No record exists or can be created, which does not prove failure (COMMIT-3).
                    found if refused => {
                        self.commit.is_final = found == Some(TxnStatus::Unrecorded);
                        return Err(TxnError::Ambiguous);
                    }
                    _ => {}
                }
            }
            if let Ok(ended) = self.sender.send_to_key(&anchor, end.clone(), false, deadline).await
            {
                match (&ended.response.error, status(&ended.response)) {
                    // The next query decides: this answer alone does not prove that the first
                    // delivery failed (COMMIT-3).
                    (None, Some(TxnStatus::Aborted)) => {}
                    (None, _) => return Ok(Attempt::Committed(self.recorded_ts(&ended))),
                    (Some(error), _) => refused |= error.kind == ErrorKind::Aborted as i32,
                }
            }
        }
        Err(TxnError::Ambiguous)
    }

    /// Returns the commit timestamp from the response to a successful commit.
    pub(super) fn recorded_ts(&self, answer: &Answer) -> Timestamp {
        let Some(last) = answer.response.responses.last() else {
            return Timestamp::from_raw(answer.response.write_ts);
        };
        match last.record.as_ref().map(|record| record.commit_ts) {
            Some(ts) if ts != 0 => Timestamp::from_raw(ts),
            _ => self.state.write_ts(),
        }
    }

    /// Ends the doubt about a commit request that has had no effect (COMMIT-1).
    fn conclude(&mut self, attempt: Result<Attempt, TxnError>) -> Result<Attempt, TxnError> {
        if !matches!(attempt, Ok(Attempt::Committed(_)) | Err(TxnError::Ambiguous)) {
            self.phase.enter(Phase::Preparing);
        }
        attempt
    }

    fn end_txn(&self, (keys, spans): (Vec<Bytes>, Vec<Span>)) -> EndTxn {
        let deadline = self.commit.deadline().map_or(0, Timestamp::raw);
        let receipt = self.commit.receipt.clone();
        EndTxn { commit: true, keys, deadline, spans, receipt, ..EndTxn::default() }
    }
}

/// Interprets a definite refusal of the commit.
fn refused(error: &BatchError) -> Result<Attempt, TxnError> {
    match error.kind() {
        ErrorKind::RetryAt => Ok(Attempt::MoveTo(Timestamp::from_raw(error.retry_ts))),
        ErrorKind::TooLarge => Ok(Attempt::TooLarge),
        _ => Err(TxnError::from_server(error)),
    }
}
