//! Lends a transaction to a leaseholder for one statement (`call`).
//!
//! The leaseholder works on a copy, the *borrowed* transaction, and returns its new state. The gateway
//! keeps the savepoints and the heartbeats, so a block survives the leaseholder's failure.
//!
//! - LOAN-1. A borrowed transaction leaves only unreplicated locks behind, or commits in one phase
//!   with a receipt. The gateway can therefore discard a statement and run it again.
//! - LOAN-2. The copy has all that a statement depends on. Its reads, writes and pending locks come
//!   back together or not at all.
//! - LOAN-3. The statement's locks have numbers of their own, and a first lock has an ID of its
//!   own. A late statement or release then cannot disturb a gateway that has gone on without its
//!   reply.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::mutant::Mutant;

use super::config::Config;
use super::deadline::CommitDeadline;
use super::error::TxnError;
use super::loan_terms::LoanTerms;
use super::row_lock::Replication;
use super::spans::SpanSet;
use super::{Txn, TxnHandle};
use crate::api::{CallReply, Decline, Loan, Put, Receipt, Span, StatementCall};

/// Every call carries the whole state. Beyond these sizes, that costs more than the call saves.
const MAX_LENT_ITEMS: usize = 256;
const MAX_LENT_BYTES: usize = 128 << 10;
/// The most bytes of writes that a statement returns.
const MAX_RETURNED_BYTES: usize = 1 << 20;
/// A larger result would weigh on the log, so the gateway commits its statement.
const MAX_RECEIPT_BYTES: usize = 8 << 10;

fn list(set: &mut SpanSet, config: &Config) -> Vec<Span> {
    set.sort_keys(config);
    set.iter().collect()
}

fn set_of(spans: Vec<Span>) -> SpanSet {
    let mut set = SpanSet::default();
    spans.into_iter().for_each(|span| set.insert(span.start, span.end));
    set
}

impl TxnHandle {
    /// True if a loan can describe the transaction. Any node can read its confirmed intents, but only
    /// the gateway knows where they are, so a borrower must have added none (LOAN-1).
    fn is_self_contained(&self) -> bool {
        let has_sent =
            |terms: &LoanTerms| self.flushed != terms.has_intents || !self.sent_spans.is_empty();
        self.phase.is_open()
            && self.erased.is_empty()
            && self.set_aside.is_empty()
            && self.flight.is_none()
            && self.inserts.is_none()
            && !self.locks.was_refused
            && !self.locks.are_stored
            && !self.sender.loan.as_deref().is_some_and(has_sent)
    }

    /// Copies the state, with the writes that follow number `after`.
    pub(super) fn export(&mut self, after: u32) -> Loan {
        self.deselect_snapshot();
        let config = &self.sender.config;
        let put = |(key, sequence, value): (&Bytes, u32, &Option<Bytes>)| Put {
            key: key.clone(),
            value: value.clone(),
            sequence,
            ..Put::default()
        };
        let mut loan = Loan {
            reads: list(&mut self.state.reads, config),
            validated_reads: list(&mut self.validated_reads, config),
            unprotected_reads: list(&mut self.snapshots.unprotected, config),
            writes: self.buffer.iter().filter(|it| it.1 > after).map(put).collect(),
            sequence: self.buffer.sequence(),
            last_change: self.buffer.last_change,
            unconfirmed: self.provisional.unconfirmed.clone(),
            is_marked_as_writer: self.is_marked_as_writer,
            newest_read: self.snapshots.newest.raw(),
            repeats: self.repeats,
            deadline: self.commit.deadline().map(Timestamp::raw),
            intents_until: self
                .flushed
                .then(|| self.heartbeater.as_ref().map_or(0, |it| it.lasts().get().raw())),
            ..Loan::default()
        };
        self.state.export(&mut loan);
        self.locks.export(&mut loan);
        self.certainty.export(&mut loan);
        loan
    }

    fn import(&mut self, mut loan: Loan) -> Result<(), TxnError> {
        self.state.import(&loan);
        self.certainty.import(&loan);
        // Reads on either node must notice if an abort has removed the intents (TXN-READ-3).
        if let Some(until) = loan.intents_until {
            self.flushed = true;
            self.hold(&loan.meta.anchor);
            self.heartbeater.iter().for_each(|it| it.lasts().extend(Timestamp::from_raw(until)));
        }
        self.locks.import(&mut loan);
        self.locks.early = None;
        self.state.reads = set_of(loan.reads);
        self.validated_reads = set_of(loan.validated_reads);
        self.snapshots.unprotected = set_of(loan.unprotected_reads);
        self.snapshots.newest = Timestamp::from_raw(loan.newest_read);
        self.buffer.sealed = loan.unconfirmed.iter().map(|check| check.key.clone()).collect();
        self.provisional.unconfirmed = loan.unconfirmed;
        self.is_marked_as_writer = loan.is_marked_as_writer;
        self.buffer.last_change = loan.last_change;
        self.buffer.replay(loan.writes, loan.sequence)
    }

    /// True if another node coordinates this transaction.
    pub fn is_borrowed(&self) -> bool {
        self.sender.loan.is_some()
    }

    /// Fails in a borrowed transaction, whose statement the gateway then runs.
    pub fn require_gateway(&self, reason: Decline) -> Result<(), TxnError> {
        let Some(terms) = &self.sender.loan else { return Ok(()) };
        terms.decline(reason);
        Err(TxnError::Invalid("the statement must run on its gateway".into()))
    }
}

impl Txn {
    /// Returns why the next statement cannot run on another node, if it cannot.
    pub fn obstacle_to_call(&mut self) -> Option<&'static str> {
        self.0.state.reads.sort_keys(&self.0.sender.config);
        let items = self.buffer.len() + self.locks.keys.len() + self.state.reads.len();
        if !self.state.may_advance() {
            Some("the transaction reads a historical or shared snapshot")
        } else if self.generation > 0 {
            Some("the transaction has read the addresses of its own rows")
        } else if self.replication() == Replication::Sync {
            Some("the transaction replicates each lock")
        } else if !self.is_self_contained() || self.may_have_lost_locks() {
            Some("the transaction is writing in bulk, or may have lost locks")
        } else if items > MAX_LENT_ITEMS
            || self.buffer.bytes() > MAX_LENT_BYTES
            || self.locks.numbers.current() > u32::MAX / 2
        {
            Some("the transaction is large")
        } else {
            None
        }
    }

    /// Takes over the state after a statement that has run on another node (LOAN-2).
    pub fn accept(&mut self, mut loan: Loan) -> Result<(), TxnError> {
        if self.mutation(Mutant::CallReadsForgotten) {
            loan.reads.clear();
        }
        if self.mutation(Mutant::CallGrantsForgotten) {
            loan.grants.clear();
        }
        if !loan.writes.is_empty() {
            self.requests.note_write();
        }
        self.import(loan)?;
        self.start_replicator();
        Ok(())
    }

    /// Makes a new transaction the copy of a call's. The isolation levels must agree. With
    /// `takes_snapshot`, no earlier statement has fixed the snapshot.
    pub fn borrow_from(&mut self, call: StatementCall, takes_snapshot: bool) -> Arc<LoanTerms> {
        let StatementCall { txn: mut loan, receipt, .. } = call;
        let terms = Arc::new(LoanTerms {
            id: loan.meta.id.clone(),
            sequence: loan.sequence,
            is_sole_holder: receipt.is_some() || loan.meta.anchor.is_empty(),
            has_intents: loan.intents_until.is_some(),
            receipt,
            ..LoanTerms::default()
        });
        if self.mutation(Mutant::CallMissesOwnWrites) {
            loan.writes.clear();
        }
        let (node, now) = (self.sender.env.node_id, self.read_ts());
        (self.sender.loan, self.repeats) = (Some(terms.clone()), loan.repeats);
        self.commit
            .deadlines
            .extend(loan.deadline.map(Timestamp::from_raw).map(CommitDeadline::new));
        self.state.meta = loan.meta.clone();
        if self.import(loan).is_err() {
            terms.decline(Decline::TooLarge);
        }
        self.state.observe(node, now);
        // What this node wrote while the call was on its way would otherwise be uncertain.
        if takes_snapshot && !self.has_read() && self.state.is_uncertain() {
            let written = self.sender.env.clock.latest_write().min(self.state.global_limit());
            self.state.forward(now.max(written));
        }
        terms
    }

    /// Returns whether a borrowed transaction can commit here. If so, its commit stores `output`.
    #[kv::boxed]
    pub async fn take_over_commit(&mut self, output: &Bytes) -> bool {
        let Some(terms) = self.sender.loan.clone() else { return false };
        let Some(receipt) = terms.receipt.clone() else { return false };
        if terms.declined().is_some()
            || !self.is_self_contained()
            || output.len() > MAX_RECEIPT_BYTES
        {
            return false;
        }
        let config = self.sender.config.clone();
        let is_small = !self.buffer.exceeds(config.one_phase_writes, config.one_phase_bytes / 2);
        let range = self.sender.lookup(&receipt.anchor, self.op_deadline()).await;
        let keys = || self.buffer.iter().map(|(key, ..)| key).chain([&self.state.meta.anchor]);
        if !is_small || !range.is_ok_and(|range| keys().all(|key| range.contains_key(key))) {
            return false;
        }
        self.commit.receipt = Some(Box::new(Receipt { output: output.clone(), ..receipt }));
        terms.is_ending.store(true, Ordering::Relaxed);
        true
    }

    /// Ends the loan. `committed` is the timestamp of a successful commit.
    #[kv::boxed]
    pub async fn hand_back(&mut self, output: Bytes, committed: Option<Timestamp>) -> CallReply {
        let mut reply = CallReply { output, ..CallReply::default() };
        let Some(terms) = self.sender.loan.clone() else { return reply };
        if let Some(ts) = committed {
            return CallReply { has_run: true, commit_ts: ts.raw(), ..reply };
        }
        // Any other failed commit leaves the phase `Failed`.
        if terms.may_end() && matches!(self.phase, super::Phase::Ended) {
            return CallReply { is_in_doubt: true, ..reply };
        }
        if terms.may_end() || !self.phase.is_open() {
            terms.decline(Decline::Conflict);
        } else if !self.is_self_contained() || self.buffer.bytes() > MAX_RETURNED_BYTES {
            terms.decline(Decline::TooLarge);
        }
        let mut loan = Loan::default();
        if let Some(reason) = terms.declined() {
            let (ticket, waited_ms) = terms.ticket.get().cloned().unzip();
            (reply.decline, reply.ticket) = (reason as i32, ticket);
            reply.waited_ms = waited_ms.unwrap_or(0);
            // A statement that waits keeps its earlier locks, as it would on the gateway.
            if terms.may_end() || terms.is_sole_holder && reason != Decline::LockWait {
                // A failed statement has stopped its heartbeats, without which nothing is released.
                if !terms.may_end() && !self.locks.keys.is_empty() {
                    let anchor = self.state.meta.anchor.clone();
                    self.hold(&anchor);
                }
                terms.is_ending.store(true, Ordering::Relaxed);
                // No intent was sent, whatever the statement has tried (LOAN-1).
                self.flushed = false;
                self.rollback();
                self.released().await;
                return reply;
            }
            self.give_up_undecided().await;
            self.state.export(&mut loan);
            self.locks.export(&mut loan);
        } else {
            (reply.has_run, loan) = (true, self.export(terms.sequence));
            loan.grants = self.locks.asynchronous.export();
        }
        CallReply { txn: Some(Box::new(loan)), ..reply }
    }
}
