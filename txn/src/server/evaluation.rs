//! One attempt at a batch: from a snapshot to answers, a write batch, and what has to happen in memory.
//! Under latches. This is what commands work on; [`super::batch`] runs them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::engine::EngineError;
use kv::mutant::Mutant;
use kv::seam::{Eval, MAX_BATCH_BYTES, Shortage, WriteBatch};

use super::Inner;
use super::ahead::Window;
use super::markers::committed_record;
use super::plan::Plan;
use crate::api::{
    BatchError, BatchRequest, ErrorKind, LockMode, LockNumbers, LockStrength, Response, Span,
    TxnMeta, WaitPolicy,
};
use crate::concurrency::Place;
use crate::mvcc::{Finished, Intent, Version};

/// How a request wants to lock its keys.
#[derive(Clone, Copy, Debug)]
pub(super) struct Mode {
    pub(super) strength: LockStrength,
    pub(super) policy: WaitPolicy,
    pub(super) number: u32,
    pub(super) replicated: bool,
}

impl Mode {
    /// A write's: whoever deletes has locked the row more strongly before.
    pub(super) const WRITE: Mode = Mode {
        strength: LockStrength::NoKeyUpdate,
        policy: WaitPolicy::Block,
        number: 0,
        replicated: false,
    };

    /// A read's, if it is to lock.
    pub(super) fn of_read(lock: bool, mode: Option<LockMode>) -> Option<Mode> {
        let mode = mode.unwrap_or_default();
        let (strength, policy, number) = (mode.strength(), mode.policy(), mode.number);
        lock.then_some(Mode { strength, policy, number, replicated: mode.replicated })
    }

    /// How a read would lock that only looks whether it could: it leaves out what others keep it from.
    pub(super) fn of_look(lock: bool, mode: Option<LockMode>) -> Option<Mode> {
        Mode::of_read(!lock && mode.is_some(), mode)
            .map(|mode| Mode { policy: WaitPolicy::Skip, ..mode })
    }
}

/// What is in the way of a batch.
#[derive(Debug)]
pub(super) enum Conflict {
    /// A lock, or an earlier request for it.
    Locked(Bytes, Mode),
    /// Intents. They are in the lock table now.
    Intents {
        /// By key.
        found: Vec<(Bytes, Intent)>,
        /// The batch wants to lock or write the first of the keys.
        mode: Option<Mode>,
    },
    /// Intents in a span that is refreshed: nobody waits for them, but if they are finished they may not count.
    Refresh(Vec<(Bytes, Intent)>),
}

/// Why an evaluation came to nothing.
#[derive(Debug)]
pub(super) enum Stop {
    /// Wait, and evaluate again.
    Conflict(Conflict),
    /// Evaluate again at this read timestamp.
    Forward(Timestamp),
    /// The range's locks have to be read first.
    UnreadLocks,
    /// Answer with this.
    Error(BatchError),
    /// The engine failed.
    Engine(EngineError),
}

impl From<EngineError> for Stop {
    fn from(error: EngineError) -> Self {
        Stop::Engine(error)
    }
}

/// An answer without effect.
pub(super) fn error(kind: ErrorKind, retry_ts: Timestamp, message: &str) -> Stop {
    Stop::Error(BatchError {
        kind: kind as i32,
        retry_ts: retry_ts.raw(),
        message: message.into(),
        ..BatchError::default()
    })
}

/// The answers to a one-phase commit that took effect at `ts`.
pub(super) fn committed_answers(request: &BatchRequest, ts: Timestamp) -> Vec<Response> {
    let mut answers = vec![Response::default(); request.requests.len()];
    if let Some(last) = answers.last_mut() {
        last.record = Some(Box::new(committed_record(ts)));
    }
    answers
}

/// What happens in this node's memory once the batch is applied, before the latches are released.
#[derive(Debug)]
pub(super) enum Effect {
    /// The transaction's record must not be created any more.
    Refuse { anchor: Bytes, id: Bytes, ts: Timestamp },
    /// The transaction committed in one phase.
    Committed { anchor: Bytes, id: Bytes, ts: Timestamp, min_ts: Timestamp },
    /// The transaction has ended so.
    Finished { id: Bytes, finished: Finished },
    /// The transaction is over, and has no lock on the keys any more.
    Release { id: Bytes, keys: Vec<Bytes> },
    /// The range has the transaction's locks on the key as they are in memory.
    Replicated { id: Bytes, key: Bytes },
    /// The range has none of the transaction's locks on the key any more.
    Unreplicated { id: Bytes, key: Bytes },
    /// The transaction has gone back to a savepoint before it locked the keys with these numbers.
    RollBack { id: Bytes, keys: Vec<Bytes>, numbers: LockNumbers },
}

/// What a one-phase commit makes of a key.
pub(super) struct NewVersion {
    /// Number of the write.
    pub(super) sequence: u32,
    /// None deletes.
    pub(super) value: Option<Bytes>,
    /// What it supersedes.
    pub(super) newest: Option<Version>,
}

/// An attempt.
pub(super) struct Evaluation<'a> {
    pub(super) server: &'a Inner,
    pub(super) eval: &'a Eval,
    pub(super) request: &'a BatchRequest,
    /// The request's place in the queue of a lock, if it has been waiting.
    pub(super) place: Option<&'a Place>,
    /// Transactions that are not finished, as far as is known.
    pub(super) alive: &'a BTreeSet<Bytes>,
    /// Transactions in the way that are known to be finished.
    pub(super) finished: &'a BTreeMap<Bytes, Finished>,
    /// There may be intents on the range.
    pub(super) has_intents: bool,
    /// Who lacks room for the batch's writes.
    pub(super) shortage: Option<Shortage>,
    /// Keys that this attempt has locked.
    pub(super) locked: BTreeSet<Bytes>,
    /// The transaction as the lock table keeps it, if this attempt has locked a key.
    pub(super) owner: Option<TxnMeta>,
    /// A reading of the clock, below the lease's stasis if the plan says that it is acted upon.
    pub(super) now: Timestamp,
    pub(super) read_ts: Timestamp,
    pub(super) write_ts: Timestamp,
    pub(super) one_phase: bool,
    /// Intents of this batch, not yet in `batch`.
    pub(super) intents: BTreeMap<Bytes, Intent>,
    /// The stored lengths of the intents that they replace.
    pub(super) replaced_intents: BTreeMap<Bytes, usize>,
    /// Newest writes of a one-phase commit.
    pub(super) versions: BTreeMap<Bytes, NewVersion>,
    /// Spans that a one-phase commit deletes.
    pub(super) deleted: Vec<Span>,
    /// What is known of the writes that come next.
    pub(super) ahead: Window,
    pub(super) batch: WriteBatch,
    /// The highest timestamp in `batch`.
    pub(super) batch_ts: Timestamp,
    /// What was read, at `read_ts`.
    pub(super) reads: Vec<(Bytes, Bytes)>,
    /// Bytes of keys and values in the answers so far.
    pub(super) answer_bytes: usize,
    /// The highest timestamp that a get of this batch has to be refreshed to; zero if none.
    pub(super) refresh_ts: Timestamp,
    pub(super) effects: Vec<Effect>,
}

impl<'a> Evaluation<'a> {
    /// An attempt that has not begun.
    pub(super) fn new(
        server: &'a Inner,
        eval: &'a Eval,
        request: &'a BatchRequest,
        plan: &Plan,
        place: Option<&'a Place>,
        (alive, finished): (&'a BTreeSet<Bytes>, &'a BTreeMap<Bytes, Finished>),
        (now, read_ts, write_ts): (Timestamp, Timestamp, Timestamp),
    ) -> Self {
        Evaluation {
            server,
            eval,
            request,
            place,
            alive,
            finished,
            has_intents: server.may_have_intents(&eval.descriptor),
            shortage: plan.puts.then(|| server.ranges.shortage(&eval.descriptor)).flatten(),
            locked: BTreeSet::new(),
            owner: None,
            now,
            read_ts,
            write_ts,
            one_phase: plan.one_phase,
            intents: BTreeMap::new(),
            replaced_intents: BTreeMap::new(),
            versions: BTreeMap::new(),
            deleted: Vec::new(),
            ahead: Window::default(),
            batch: WriteBatch::default(),
            batch_ts: Timestamp::ZERO,
            reads: Vec::new(),
            answer_bytes: 0,
            refresh_ts: Timestamp::ZERO,
            effects: Vec::new(),
        }
    }

    /// By which reading of this node's clock the batch's writes are made.
    pub(super) fn written_by(&self) -> Timestamp {
        match self.server.env.mutation(Mutant::WrittenAtItsTimestamp) {
            true => Timestamp::MAX,
            false => self.now,
        }
    }

    /// Stops what would make a command that is too large to be replicated.
    pub(super) fn fits(&self) -> Result<(), Stop> {
        if self.batch.bytes() <= MAX_BATCH_BYTES {
            return Ok(());
        }
        let message = "the changes of the batch are too large for one command";
        Err(error(ErrorKind::TooLarge, Timestamp::ZERO, message))
    }

    /// What a write must be at or above for what is closed. One that is too late moves to the present: by the time that its
    /// transaction has refreshed its reads, more is closed, and it would be too late again.
    pub(super) fn above_closed(&self) -> Timestamp {
        let min = self.eval.min_write_ts();
        if self.write_ts < min { min.max(self.now) } else { Timestamp::ZERO }
    }

    /// The batch's transaction.
    pub(super) fn txn(&self) -> Result<&'a TxnMeta, Stop> {
        let missing = || error(ErrorKind::Invalid, Timestamp::ZERO, "no transaction");
        self.request.txn.as_ref().ok_or_else(missing)
    }

    /// The transaction has to read at `ts`: forwards it here if nothing it read stands against it.
    pub(super) fn must_refresh(&self, ts: Timestamp, why: &str) -> Stop {
        if self.request.can_forward {
            Stop::Forward(ts)
        } else {
            error(ErrorKind::RetryAt, ts, why)
        }
    }

    /// Enters intents into the lock table, under the latches, so that a resolution comes after.
    pub(super) fn discovered(&self, found: &[(Bytes, Intent)]) {
        for (key, intent) in found {
            self.server.locks.discover(key, &intent.txn, intent.local_ts());
        }
    }
}
