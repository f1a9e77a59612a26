//! A host's requests to its gateway (`docs/internals/calls.md`).
//!
//! - CALLBACK-1. Only the gateway holds state that outlives a transaction and that other sessions or
//!   nodes can observe: advisory locks, subscriptions and the temporary schema. It also gets the rows of
//!   a held cursor before their commit. A host therefore fails with nothing but its open transaction.
//! - CALLBACK-2. A host commits only while the gateway's locks and temporary schema are guaranteed. Each
//!   request of the gateway renews those [`Guarantees`].

use std::sync::{Mutex, PoisonError, Weak};

use bytes::Bytes;
use futures::future::BoxFuture;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::Timestamp;
use txn::db::{CommitDeadline, SessionLocks, TxnMeta};

/// A hosted session's way to the state on its gateway.
pub trait Callbacks: Send + Sync {
    /// Returns the gateway's answer, or `None` if the gateway is gone. Dropping the future cancels the
    /// gateway's work.
    fn send(&self, callback: Callback) -> BoxFuture<'_, Option<Answer>>;
    /// Returns what the gateway has last said of its state.
    fn guarantees(&self) -> &Guarantees;
}

impl dyn Callbacks {
    /// Returns the numbers of the gateway's answer, or its error.
    pub async fn call(&self, callback: Callback) -> SqlResult<[u64; 2]> {
        let lost =
            || SqlError::new(SqlState::SERIALIZATION_FAILURE, "the client's node is unreachable");
        let Answer { first, second, error, .. } = self.send(callback).await.ok_or_else(lost)?;
        let Some(Failure { state, message, detail, hint }) = error else {
            return Ok([first, second]);
        };
        Err(SqlError { detail, hint, ..SqlError::new(SqlState::new(&state), message) })
    }
}

/// What a host wants of its gateway.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Callback {
    /// Takes an advisory lock. The answer is 1, or 0 if the lock is unavailable.
    #[prost(message, tag = "2")]
    Lock(Box<LockRequest>),
    /// Releases advisory locks before the exchange ends.
    #[prost(message, tag = "3")]
    Unlock(MovedLocks),
    /// Subscribes to the channels of a transaction that is about to commit.
    #[prost(message, tag = "4")]
    Listen(Channels),
    /// Creates the temporary schema with this OID. The answer is its OID, and a time at which it exists.
    #[prost(uint32, tag = "5")]
    Temporary(u32),
    /// Stores some rows of a cursor that is about to outlive its transaction.
    #[prost(message, tag = "6")]
    Cursor(Box<MovedCursor>),
    /// Announces an [`Effect`].
    #[prost(enumeration = "Effect", tag = "7")]
    Effect(i32),
    /// Charges the role for this many temporary relations. The answer is 1, or 0 if that is too many.
    #[prost(uint64, tag = "8")]
    Relations(u64),
}

/// An effect that no rollback undoes, and that must not happen twice (FORWARDING-5).
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Effect {
    /// A replay of the block can do without it.
    SkippedInReplay = 0,
    /// The block can no longer be replayed.
    PreventsReplay = 1,
    /// It must happen on the gateway, which therefore takes the transaction over.
    NeedsGateway = 2,
}

/// A callback on its way.
#[derive(Clone, PartialEq, prost::Message)]
pub struct NumberedCallback {
    /// Counts the session's callbacks, so that a late answer misses the next one.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// Absent if the host still waits for the answer.
    #[prost(oneof = "Callback", tags = "2, 3, 4, 5, 6, 7, 8")]
    pub callback: Option<Callback>,
}

/// The result of a callback.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Answer {
    /// That of the callback.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    #[prost(uint64, tag = "2")]
    first: u64,
    #[prost(uint64, tag = "3")]
    second: u64,
    #[prost(message, optional, tag = "4")]
    error: Option<Failure>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Failure {
    #[prost(string, tag = "1")]
    state: String,
    #[prost(string, tag = "2")]
    message: String,
    #[prost(string, optional, tag = "3")]
    detail: Option<String>,
    #[prost(string, optional, tag = "4")]
    hint: Option<String>,
}

impl Answer {
    /// Returns the answer to the callback with this number.
    pub fn new(number: u64, result: SqlResult<[u64; 2]>) -> Answer {
        match result {
            Ok([first, second]) => Answer { number, first, second, error: None },
            Err(SqlError { state, message, detail, hint, .. }) => {
                let failure = Failure { state: state.as_str().to_owned(), message, detail, hint };
                Answer { number, first: 0, second: 0, error: Some(failure) }
            }
        }
    }
}

/// An advisory lock, and how often the session and its transaction have taken it.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct MovedLock {
    #[prost(uint32, tag = "1")]
    pub(super) kind: u32,
    #[prost(uint64, tag = "2")]
    pub(super) key: u64,
    #[prost(bool, tag = "3")]
    pub(super) is_shared: bool,
    #[prost(uint32, tag = "4")]
    pub(super) session_count: u32,
    /// The savepoint depth at which the transaction has taken it.
    #[prost(uint64, optional, tag = "5")]
    pub(super) depth: Option<u64>,
}

/// Some advisory locks.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MovedLocks {
    #[prost(message, repeated, tag = "1")]
    pub(super) all: Vec<MovedLock>,
}

/// A host's request for an advisory lock.
#[derive(Clone, PartialEq, prost::Message)]
pub struct LockRequest {
    #[prost(message, required, tag = "1")]
    pub(super) lock: MovedLock,
    #[prost(bool, tag = "2")]
    pub(super) waits: bool,
    /// The `lock_timeout`, in milliseconds.
    #[prost(uint64, optional, tag = "3")]
    pub(super) timeout: Option<u64>,
    /// The transaction that is blocked meanwhile.
    #[prost(message, required, tag = "4")]
    pub(super) txn: TxnMeta,
}

/// A session's channels around a commit.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Channels {
    /// Those before it.
    #[prost(string, repeated, tag = "1")]
    pub present: Vec<String>,
    /// Those after it.
    #[prost(string, repeated, tag = "2")]
    pub planned: Vec<String>,
}

/// A cursor WITH HOLD, with some of its rows. Only its first part has more than `serial` and `rows`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MovedCursor {
    /// Tells it from the other cursors of its hosted session, whose names may be equal.
    #[prost(uint64, tag = "1")]
    pub serial: u64,
    /// Its name.
    #[prost(string, tag = "2")]
    pub name: String,
    /// Its query.
    #[prost(string, tag = "3")]
    pub text: String,
    /// The text of its DECLARE.
    #[prost(string, optional, tag = "4")]
    pub written: Option<String>,
    /// When it was declared, in microseconds since 2000.
    #[prost(int64, tag = "5")]
    pub since: i64,
    /// SCROLL or NO SCROLL, if it has either.
    #[prost(bool, optional, tag = "6")]
    pub scrolls: Option<bool>,
    /// It was declared BINARY.
    #[prost(bool, tag = "7")]
    pub is_binary: bool,
    /// Its result columns.
    #[prost(message, repeated, tag = "8")]
    pub columns: Vec<MovedColumn>,
    /// The number of rows that it has discarded.
    #[prost(uint64, tag = "9")]
    pub discarded: u64,
    /// The encoded rows.
    #[prost(bytes = "bytes", repeated, tag = "10")]
    pub rows: Vec<Bytes>,
    /// See [`sql_plan::Plan::converts_xmin`].
    #[prost(bool, tag = "11")]
    pub converts_xmin: bool,
}

/// A result column.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MovedColumn {
    /// Its name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The OID of its type.
    #[prost(uint32, tag = "2")]
    pub oid: u32,
    /// The modifier of its type.
    #[prost(sint32, tag = "3")]
    pub typmod: i32,
    /// The IDs of the table and the column that it comes from, or nothing.
    #[prost(uint32, repeated, tag = "4")]
    pub source: Vec<u32>,
}

/// A gateway's view of the state whose guarantees it passes on (CALLBACK-2).
#[derive(Clone, Default)]
pub struct Guarantor {
    /// The session's advisory locks.
    pub locks: Weak<SessionLocks>,
    /// The deadline of its temporary schema.
    pub temporary: Option<CommitDeadline>,
}

/// The present guarantees of a [`Guarantor`]. The times are raw timestamps.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Renewal {
    #[prost(message, optional, tag = "1")]
    owner: Option<TxnMeta>,
    #[prost(fixed64, tag = "2")]
    locks: u64,
    #[prost(fixed64, tag = "3")]
    temporary: u64,
}

impl Guarantor {
    /// Returns `None` if there is nothing to guarantee.
    pub fn renewal(&self) -> Option<Box<Renewal>> {
        let locks = self.locks.upgrade();
        let raw = |deadline: Option<&CommitDeadline>| deadline.map_or(0, |it| it.get().raw());
        (locks.is_some() || self.temporary.is_some()).then(|| {
            Box::new(Renewal {
                owner: locks.as_ref().map(|it| it.owner()),
                locks: raw(locks.and_then(|it| it.lasts()).as_ref()),
                temporary: raw(self.temporary.as_ref()),
            })
        })
    }
}

/// A host's copy of the guarantees.
#[derive(Default)]
pub struct Guarantees {
    owner: Mutex<Option<TxnMeta>>,
    pub(super) locks: CommitDeadline,
    pub(super) temporary: CommitDeadline,
}

impl Guarantees {
    /// Applies the renewal of a gateway's request.
    pub fn renew(&self, Renewal { owner, locks, temporary }: Renewal) {
        *self.owner.lock().unwrap_or_else(PoisonError::into_inner) = owner;
        self.locks.extend(Timestamp::from_raw(locks));
        self.temporary.extend(Timestamp::from_raw(temporary));
    }

    /// Returns the owner of the session's advisory locks.
    pub(super) fn owner(&self) -> Option<TxnMeta> {
        self.owner.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
