//! Counts a node's SQL activity, and gathers sessions, locks and counters from all nodes.
//!
//! Each session's [`Recorder`] writes to the memory of its own node. A reader asks every node for
//! a [`Snapshot`], so nothing is stored or sent while nobody looks. The caller checks privileges.

mod conflicts;
mod counters;
mod locks;
mod metrics;
mod monitor;
mod plan_outline;
mod recorder;
mod snapshot;
mod statements;

pub use conflicts::RoleConflicts;
pub use counters::{Counter, CounterKey, Counters};
pub use locks::LockEntry;
pub use metrics::{BUCKET_MICROS, Histogram, SqlMetrics};
pub use monitor::{Gathered, Monitor};
pub use recorder::Recorder;
pub use snapshot::{Command, Request, SessionInfo, Signal, Snapshot};
pub use statements::{StatementFilter, StatementInfo};

use std::sync::{Mutex, MutexGuard, PoisonError};

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
