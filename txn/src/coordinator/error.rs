//! Transaction errors, classified by how the caller should react.

use bytes::Bytes;
use kv::api::{LostData, SendError};
use kv::failure::Failure;

use crate::api::{BatchError, ErrorKind, MAX_KEY_BYTES, MAX_VALUE_BYTES};

/// Why a transaction must restart, for diagnostics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum RetryCause {
    /// Another transaction wrote this key after it was read. Empty if the key is unknown.
    Conflict(Bytes),
    /// The timestamp had to advance, and could not.
    Pushed,
    /// Another transaction aborted this one.
    Aborted,
    /// Anything else.
    #[default]
    Other,
}

/// Why an operation of a transaction failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TxnError {
    /// Nothing was or will be committed. Restart the transaction: a savepoint rollback is not
    /// enough.
    #[error("could not serialize access: {reason}")]
    Retry {
        /// A human-readable cause.
        reason: String,
        /// The kind of cause.
        cause: Box<RetryCause>,
    },
    /// The commit may have happened or may still happen. Report this, and never retry
    /// automatically.
    #[error("the outcome of the commit is unknown")]
    Ambiguous,
    /// Nothing was committed: the data was not reachable in time. The transaction remains usable,
    /// but the caller should roll back and report the error.
    #[error("the data could not be reached in time")]
    Unavailable,
    /// As [`TxnError::Unavailable`], naming the range and its unreachable nodes.
    #[error("the data could not be reached in time: {0}")]
    RangeUnavailable(String),
    /// Nothing was committed: no replica can read the data. Report it.
    #[error("{0}")]
    Damaged(Box<LostData>),
    /// A historical transaction tried to write or lock. It may continue to read.
    #[error("a historical transaction is read-only")]
    ReadOnly,
    /// Nothing was committed: the read timestamp has fallen behind the GC threshold. Restart.
    #[error("snapshot too old")]
    TooOld,
    /// Nothing was committed: the commit deadline has passed. Renew the lease that set it, then
    /// retry.
    #[error("the commit deadline has passed")]
    DeadlineExceeded,
    /// Waited for another transaction until the lock timeout. Roll back, then report or run again.
    #[error("lock wait timed out")]
    LockTimeout,
    /// Another transaction has a lock, and the caller did not want to wait for it.
    #[error("lock not available")]
    Locked,
    /// This transaction is a deadlock victim. Handle it like [`TxnError::Retry`].
    #[error("deadlock detected")]
    Deadlock {
        /// The wait-for cycle, one line per edge.
        detail: String,
    },
    /// The lock table is full. The caller may continue without the lock.
    #[error("out of shared memory")]
    TooManyLocks,
    /// The transaction exceeds a bound: the write buffer's, the number of locks or of savepoints.
    #[error("the transaction is too large")]
    TooLarge,
    /// A value is larger than [`MAX_VALUE_BYTES`]. Nothing was written.
    #[error("row is too big: size {bytes}, maximum size {MAX_VALUE_BYTES}")]
    RowTooLarge {
        /// The value's size.
        bytes: usize,
    },
    /// A key is larger than [`MAX_KEY_BYTES`]. Nothing was written.
    #[error("index row size {bytes} exceeds maximum {MAX_KEY_BYTES}")]
    KeyTooLarge {
        /// The key's size.
        bytes: usize,
    },
    /// Nothing was committed: the node named in the message is low on disk space. Report it.
    #[error("{0}")]
    DiskFull(String),
    /// The request makes no sense: a bug of the caller, or nodes of different versions.
    #[error("invalid request: {0}")]
    Invalid(String),
    /// Nothing was committed: the gateway's store has failed and it is exiting. Use another node.
    #[error("this node has stopped: {0}")]
    Stopped(Failure),
}

impl TxnError {
    /// The error that asks for a new attempt.
    pub(crate) fn retry(reason: impl Into<String>) -> Self {
        Self::retry_for(RetryCause::Other, reason)
    }

    /// As [`TxnError::retry`], with a specific cause.
    pub(crate) fn retry_for(cause: RetryCause, reason: impl Into<String>) -> Self {
        TxnError::Retry { reason: reason.into(), cause: Box::new(cause) }
    }

    /// Returns the SQLSTATE.
    pub fn sqlstate(&self) -> &'static str {
        match self {
            TxnError::Retry { .. } | TxnError::DeadlineExceeded => "40001",
            TxnError::Ambiguous => "40003",
            TxnError::Unavailable | TxnError::RangeUnavailable(_) => "58000",
            TxnError::Damaged(_) => "XX001",
            TxnError::ReadOnly => "25006",
            TxnError::TooOld => "72000",
            TxnError::LockTimeout | TxnError::Locked => "55P03",
            TxnError::Deadlock { .. } => "40P01",
            TxnError::TooLarge | TxnError::RowTooLarge { .. } | TxnError::KeyTooLarge { .. } => {
                "54000"
            }
            TxnError::TooManyLocks => "53200",
            TxnError::DiskFull(_) => "53100",
            TxnError::Invalid(_) => "XX000",
            TxnError::Stopped(failure) => failure.sqlstate(),
        }
    }

    /// Returns whether simply retrying the transaction may succeed.
    pub fn is_retry(&self) -> bool {
        matches!(self, TxnError::Retry { .. } | TxnError::Deadlock { .. })
    }

    /// Converts a batch error that no refresh will handle.
    pub(crate) fn from_server(error: &BatchError) -> Self {
        let retry = |cause| TxnError::retry_for(cause, error.message.clone());
        match ErrorKind::try_from(error.kind) {
            Ok(ErrorKind::RetryAt) => retry(RetryCause::Pushed),
            Ok(ErrorKind::RefreshFailed) => retry(RetryCause::Conflict(error.conflict_key.clone())),
            Ok(ErrorKind::Aborted) => retry(RetryCause::Aborted),
            Ok(ErrorKind::DeadlineExceeded) => TxnError::DeadlineExceeded,
            Ok(ErrorKind::LockTimeout) => TxnError::LockTimeout,
            Ok(ErrorKind::Locked) => TxnError::Locked,
            Ok(ErrorKind::Deadlock) => TxnError::Deadlock { detail: error.message.clone() },
            Ok(ErrorKind::TooLarge) => TxnError::TooLarge,
            Ok(ErrorKind::DiskFull) => TxnError::DiskFull(error.message.clone()),
            // Callers handle `Waiting` by resending, so it is invalid here.
            Ok(ErrorKind::Waiting | ErrorKind::Invalid) | Err(_) => {
                TxnError::Invalid(error.message.clone())
            }
        }
    }

    /// Converts a send error of a request that commits nothing.
    pub(crate) fn from_send(error: SendError) -> Self {
        match error {
            SendError::Moved | SendError::Unknown | SendError::Unavailable => TxnError::Unavailable,
            SendError::RangeUnavailable(cause) => TxnError::RangeUnavailable(cause),
            SendError::Damaged(lost) => TxnError::Damaged(lost),
            SendError::Invalid(message) => TxnError::Invalid(message),
            SendError::TooOld => TxnError::TooOld,
            SendError::Stopped(failure) => TxnError::Stopped(failure),
        }
    }
}

/// The error type of a transaction body. Lets [`crate::db::Db::run`] recognise retryable errors.
pub trait BodyError: From<TxnError> {
    /// The transaction layer's error within, if it is one.
    fn as_txn_error(&self) -> Option<&TxnError>;
}

impl BodyError for TxnError {
    fn as_txn_error(&self) -> Option<&TxnError> {
        Some(self)
    }
}
