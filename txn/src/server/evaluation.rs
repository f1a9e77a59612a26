//! The state of one evaluation of a batch. Under latches, it turns a snapshot into responses, a
//! write batch and in-memory effects. [`super::batch`] runs the commands on it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kv::api::{DiskShortage, MAX_BATCH_BYTES, WriteBatch};
use kv::clock::Timestamp;
use kv::engine::EngineError;
use kv::mutant::Mutant;
use kv::rpc::RangeError;
use smallvec::SmallVec;

use super::plan::Times;
use super::prefetch::Window;
use super::stock::{Refill, Stock};
use super::view::{Leased, NO_OWNERS};
use super::{Attempt, ServerState};
use crate::api::{
    BatchError, BatchRequest, Commit, ErrorKind, KeyLocks, LockCondition, LockMode, LockNumbers,
    LockStrength, Request, RequestKind, TxnMeta, WaitPolicy,
};
use crate::concurrency::{Predecessor, QueueGuard};
use crate::mvcc::{Finished, Intent, Owners, Version};

/// How a request wants to lock its keys.
#[derive(Clone, Copy, Debug)]
pub(super) struct Mode {
    pub(super) strength: LockStrength,
    pub(super) policy: WaitPolicy,
    pub(super) number: u32,
    pub(super) replicated: bool,
    pub(super) is_async: bool,
    pub(super) condition: LockCondition,
    pub(super) is_query: bool,
}

impl Mode {
    /// The mode of a write that keeps its key.
    pub(super) const WRITE: Mode = Mode {
        strength: LockStrength::NoKeyUpdate,
        policy: WaitPolicy::Block,
        number: 0,
        replicated: false,
        is_async: false,
        condition: LockCondition::Always,
        is_query: false,
    };

    /// Returns the mode of a locking read.
    pub(super) fn of_read(lock: bool, mode: Option<LockMode>) -> Option<Mode> {
        let mode = mode.unwrap_or_default();
        let strength = mode.strength();
        let policy = mode.policy();
        let number = mode.number;
        let (LockMode { replicated, is_async, is_query, .. }, condition) = (mode, mode.condition());
        lock.then_some(Mode { strength, policy, number, replicated, is_async, condition, is_query })
    }

    /// Returns the mode of a non-locking read that skips locked rows.
    pub(super) fn of_look(lock: bool, mode: Option<LockMode>) -> Option<Mode> {
        Mode::of_read(!lock && mode.is_some(), mode)
            .map(|mode| Mode { policy: WaitPolicy::Skip, ..mode })
    }
}

/// Returns whether a batch only locks one row for a write, and so may take it from its last writer
/// early. A replicated lock takes a Raft entry in any case.
pub(super) fn is_next_writer(request: &BatchRequest) -> bool {
    let [Request { kind: Some(RequestKind::Get(get)) }] = &request.requests[..] else {
        return false;
    };
    Mode::of_read(get.lock, get.mode).is_some_and(|mode| {
        let is_exclusive = mode.strength <= LockStrength::NoKeyUpdate;
        is_exclusive && mode.policy == WaitPolicy::Block && !mode.replicated
    })
}

/// A conflict that blocks a batch.
#[derive(Debug)]
pub(super) enum Conflict {
    /// A lock, or an earlier request for it.
    Locked(Bytes, Mode),
    /// Intents. They are in the lock table now.
    Intents {
        /// By key.
        found: Vec<(Bytes, Intent)>,
        /// Set if the batch wants to lock or write the first key.
        mode: Option<Mode>,
    },
    /// Intents met by a refresh. It does not wait for them, but those of finished or pushed
    /// transactions may be harmless.
    Refresh(Vec<(Bytes, Intent)>),
    /// A row whose commit may be acknowledged, and is not applied (SERVER-PROVISIONAL-6).
    Unapplied(Bytes),
}

/// Why an evaluation stopped without a result.
#[derive(Debug)]
pub(super) enum Stop {
    /// Wait, and evaluate again.
    Conflict(Conflict),
    /// Evaluate again at this read timestamp.
    Forward(Timestamp),
    /// The range's replicated locks must be loaded first.
    UnreadLocks,
    /// Evaluate again without a [`Dependency`], once the last writers' versions are stored or lost.
    Unsettled,
    /// Run the checks of a commit again, because it has lost a lock (CHECKED-COMMIT-3).
    Unchecked,
    /// Respond with this error.
    Error(BatchError),
    /// This replica may not serve the batch, or its proposal has not succeeded.
    Refused(Box<RangeError>),
    /// The engine failed.
    Engine(EngineError),
}

impl From<RangeError> for Stop {
    fn from(error: RangeError) -> Self {
        Stop::Refused(Box::new(error))
    }
}

impl From<EngineError> for Stop {
    fn from(error: EngineError) -> Self {
        Stop::Engine(error)
    }
}

/// Builds an error that fails the batch without effect.
pub(super) fn error(kind: ErrorKind, retry_ts: Timestamp, message: &str) -> Stop {
    Stop::Error(BatchError {
        kind: kind as i32,
        retry_ts: retry_ts.raw(),
        message: message.into(),
        ..BatchError::default()
    })
}

/// Builds the error for a refresh that another transaction's write to `key` prevents.
pub(super) fn refresh_failed(key: &[u8], message: &str) -> Stop {
    Stop::Error(BatchError {
        kind: ErrorKind::RefreshFailed as i32,
        retry_ts: Timestamp::ZERO.raw(),
        message: message.into(),
        conflict_key: Bytes::copy_from_slice(key),
        ..BatchError::default()
    })
}

/// An in-memory change made when the batch takes effect, before its latches are released.
#[derive(Debug)]
pub(super) enum Effect {
    /// The transaction's record must not be created any more.
    Refuse { anchor: Bytes, id: Bytes, ts: Timestamp },
    /// The transaction committed in one phase.
    Committed { anchor: Bytes, id: Bytes, ts: Timestamp, min_ts: Timestamp },
    /// A committed version has a stock.
    Restock(Stock, Option<Refill>),
    /// The transaction finished with this outcome.
    Finished { id: Bytes, finished: Finished },
    /// The transaction has finished, and its locks on the keys are released.
    Release { id: Bytes, keys: Vec<Bytes> },
    /// The transaction's locks on the key are now replicated.
    Replicated { id: Bytes, key: Bytes },
    /// The transaction's replicated locks on the key were removed.
    Unreplicated { id: Bytes, key: Bytes },
    /// The transaction's replicated locks on the key leave the lock table.
    Spilled { id: Bytes, key: Bytes },
    /// Intents have replaced the transaction's locks on the keys.
    Replaced { id: Bytes, keys: Vec<Bytes> },
    /// A savepoint rollback changed or removed the transaction's intent on the key.
    IntentUndone { id: Bytes, key: Bytes },
    /// The transaction released its locks with these numbers. See `Resolve::keeps_numbers`.
    RollBack { id: Bytes, keys: Vec<Bytes>, numbers: LockNumbers, keeps_numbers: bool },
}

/// The effects of one evaluation, in order.
pub(super) type Effects = SmallVec<[Effect; 2]>;

/// What the sender of a batch or a commit says about all its requests.
#[derive(Clone, Copy)]
pub(super) struct Terms<'a> {
    pub(super) txn: Option<&'a TxnMeta>,
    /// See [`BatchRequest::can_forward`].
    pub(super) can_forward: bool,
    /// See [`BatchRequest::packs_rows`].
    pub(super) packs_rows: bool,
    /// The transaction's first reading of this node's clock.
    pub(super) observed: Timestamp,
    /// No request reads.
    pub(super) only_writes: bool,
}

impl<'a> Terms<'a> {
    /// The batch has `arrived` at this reading of the node's clock.
    pub(super) fn of_batch(
        server: &ServerState,
        batch: &'a BatchRequest,
        arrived: Timestamp,
    ) -> Self {
        use RequestKind::{EndTxn, Put, Stage};
        let is_write = |one: &Request| matches!(one.kind, Some(Put(_) | Stage(_) | EndTxn(_)));
        Terms {
            txn: batch.txn.as_ref(),
            can_forward: batch.can_forward,
            packs_rows: batch.packs_rows,
            // The arrival is an observed timestamp too (STATE-3). Without it, each write that the
            // batch waits for would be uncertain, and a read of a busy key would follow them for the
            // maximum offset.
            observed: server.observed(batch).unwrap_or(arrived),
            only_writes: batch.requests.iter().all(is_write),
        }
    }

    pub(super) fn of_commit(commit: &'a Commit, arrived: Timestamp) -> Self {
        Terms {
            txn: Some(&commit.txn),
            can_forward: commit.can_forward,
            packs_rows: true,
            observed: arrived,
            only_writes: commit.versions.is_empty() && commit.restock.is_empty(),
        }
    }
}

/// A version that a batch takes from a row's last writer before it is stored
/// (`server::dependency`).
pub(super) struct Dependency {
    pub(super) key: Bytes,
    pub(super) version: Version,
    /// The term in which a provisional version was appended. A committed intent has none.
    pub(super) term: Option<u64>,
}

/// An evaluation's work on spilled locks (`server::spilled`).
#[derive(Default)]
pub(super) struct Spill {
    /// A span whose stored locks are all in `stored`.
    pub(super) known: std::ops::Range<Bytes>,
    /// Ascending by key.
    pub(super) stored: Vec<(Bytes, KeyLocks)>,
    /// Prefetched state for the next locking gets.
    pub(super) rows: Window,
    /// The first and the last key whose locks the batch spills.
    pub(super) extent: Option<(Bytes, Bytes)>,
}

/// One evaluation of a batch.
pub(super) struct Evaluation<'a> {
    pub(super) server: &'a ServerState,
    pub(super) eval: &'a Leased,
    pub(super) terms: Terms<'a>,
    /// The request's place in the queue of a lock, if it has been waiting.
    pub(super) place: Option<&'a QueueGuard>,
    /// Transactions that are not finished, as far as is known.
    pub(super) alive: &'a BTreeSet<Bytes>,
    /// Conflicting transactions known to be finished or pushed.
    pub(super) owners: &'a Owners,
    /// The one-phase commits whose latches the batch has passed (`server::provisional`).
    pub(super) predecessors: &'a [Predecessor],
    /// A locking read may pass a committed intent (`server::handoff`).
    pub(super) takes_handoff: bool,
    /// The versions that its writes follow.
    pub(super) dependencies: Vec<Dependency>,
    /// The range may have locks that the lock table lacks (`server::spilled`).
    pub(super) has_spilled: bool,
    pub(super) spill: Spill,
    /// The replica's node that is low on disk space, if any.
    pub(super) shortage: Option<DiskShortage>,
    /// Keys that this attempt has locked.
    pub(super) locked: BTreeSet<Bytes>,
    /// The transaction as the lock table keeps it, if this attempt has locked a key.
    pub(super) owner: Option<TxnMeta>,
    /// A clock reading, below the lease's stasis period if `Plan::acts` is set.
    pub(super) now: Timestamp,
    pub(super) read_ts: Timestamp,
    pub(super) write_ts: Timestamp,
    /// Intents of this batch, not yet in `batch`.
    pub(super) intents: BTreeMap<Bytes, Intent>,
    /// The stored lengths of the intents that they replace.
    pub(super) replaced_intents: BTreeMap<Bytes, usize>,
    /// Prefetched state for the next writes.
    pub(super) ahead: Window,
    pub(super) batch: WriteBatch,
    /// The highest timestamp in `batch`.
    pub(super) batch_ts: Timestamp,
    /// The spans read at `read_ts`.
    pub(super) reads: Vec<(Bytes, Bytes)>,
    /// Bytes of keys and values in the answers so far.
    pub(super) answer_bytes: usize,
    /// The highest timestamp that a read of this batch has to be refreshed to; zero if none.
    pub(super) refresh_ts: Timestamp,
    pub(super) effects: Effects,
}

impl<'a> Evaluation<'a> {
    /// Creates an empty evaluation. Without an `attempt`, it knows nothing of other transactions.
    pub(super) fn new(
        server: &'a ServerState,
        eval: &'a Leased,
        terms: Terms<'a>,
        puts: bool,
        attempt: Option<&'a Attempt>,
        Times { now, read_ts, write_ts }: Times,
    ) -> Self {
        static NO_TXNS: BTreeSet<Bytes> = BTreeSet::new();
        Evaluation {
            server,
            eval,
            terms,
            place: attempt.and_then(|it| it.place.as_ref()),
            alive: attempt.map_or(&NO_TXNS, |it| &it.alive),
            owners: attempt.map_or(&NO_OWNERS, |it| &it.owners),
            predecessors: &[],
            takes_handoff: attempt.is_some_and(|it| it.takes_handoff),
            dependencies: Vec::new(),
            has_spilled: server.may_have_spilled(&eval.descriptor),
            spill: Spill::default(),
            shortage: puts.then(|| server.ranges.shortage(&eval.descriptor)).flatten(),
            locked: BTreeSet::new(),
            owner: None,
            now,
            read_ts,
            write_ts,
            intents: BTreeMap::new(),
            replaced_intents: BTreeMap::new(),
            ahead: Window::default(),
            batch: WriteBatch::default(),
            batch_ts: Timestamp::ZERO,
            reads: Vec::new(),
            answer_bytes: 0,
            refresh_ts: Timestamp::ZERO,
            effects: Effects::new(),
        }
    }

    /// Returns the local timestamp for the batch's writes.
    pub(super) fn written_by(&self) -> Timestamp {
        match self.server.env.mutation(Mutant::WrittenAtItsTimestamp) {
            true => Timestamp::MAX,
            false => self.now,
        }
    }

    /// Fails if the command is too large to replicate.
    pub(super) fn fits(&self) -> Result<(), Stop> {
        if self.batch.bytes() <= MAX_BATCH_BYTES {
            return Ok(());
        }
        let message = "the changes of the batch are too large for one command";
        Err(error(ErrorKind::TooLarge, Timestamp::ZERO, message))
    }

    /// Returns the minimum write timestamp that the closed timestamp requires. A write below it
    /// moves to the present, or the closed timestamp would overtake it again during the refresh.
    pub(super) fn above_closed(&self) -> Timestamp {
        let min = self.eval.min_write_ts();
        if self.write_ts < min { min.max(self.now) } else { Timestamp::ZERO }
    }

    /// The batch's transaction.
    pub(super) fn txn(&self) -> Result<&'a TxnMeta, Stop> {
        let missing = || error(ErrorKind::Invalid, Timestamp::ZERO, "no transaction");
        self.terms.txn.ok_or_else(missing)
    }

    /// Requires a read timestamp of `ts`: retries here if there are no earlier reads, otherwise
    /// asks the gateway to refresh.
    pub(super) fn must_refresh(&self, ts: Timestamp, why: &str) -> Stop {
        if self.terms.can_forward { Stop::Forward(ts) } else { error(ErrorKind::RetryAt, ts, why) }
    }

    /// Adds intents to the lock table. The latches order this before their resolution.
    pub(super) fn discovered(&self, found: &[(Bytes, Intent)]) {
        // The request waits for the first, which the others could evict from a full table.
        for (key, intent) in found.iter().rev() {
            self.server.locks.discover(key, &intent.txn, intent.local_ts(), intent.strength());
        }
    }
}
