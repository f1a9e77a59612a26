//! Decides how long a request to a store is repeated.
//!
//! A store that is down cannot be told from a wrong address, which must be reported soon. A
//! statement therefore waits long only after the store has shown that it exists.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use sql_statement::object_store::{FailureKind, StoreError};

pub(crate) const SHORT: Duration = Duration::from_secs(3);
const LONG: Duration = Duration::from_secs(300);

/// How long transient errors are retried.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Retries {
    /// For work that another node or a later attempt can do instead.
    Short,
    /// Short until the store has served a request or reported that it is busy, and then long.
    LongOnceReached,
    /// For a location that is known to be right.
    Long,
}

/// The time limit for the requests to one location. Clones share what they learn.
#[derive(Clone)]
pub(crate) struct RetryLimit {
    retries: Retries,
    is_reached: Arc<AtomicBool>,
}

impl RetryLimit {
    pub(crate) fn new(retries: Retries) -> Self {
        RetryLimit { retries, is_reached: Arc::default() }
    }

    pub(crate) fn observe<T>(&self, result: &Result<T, StoreError>) {
        if result.as_ref().err().is_none_or(|error| error.kind == FailureKind::Busy) {
            self.is_reached.store(true, Ordering::Relaxed);
        }
    }

    pub(crate) fn get(&self) -> Duration {
        match self.retries {
            Retries::Long => LONG,
            Retries::LongOnceReached if self.is_reached.load(Ordering::Relaxed) => LONG,
            Retries::LongOnceReached | Retries::Short => SHORT,
        }
    }
}
