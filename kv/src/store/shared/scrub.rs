//! The state that the scrub (`store::scrub`) shares with requests and metrics.

use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Mutex, MutexGuard, OnceLock};

use tokio::sync::Notify;

use crate::rpc::{CheckResult, CheckScope};

/// Verifies a file that the store does not own, and repairs it. Returns the damage, and whether
/// it is repaired.
pub(crate) type FileChecker = Box<dyn Fn() -> Option<(String, bool)> + Send + Sync>;

/// The scrub's shared state.
#[derive(Default)]
pub(crate) struct Scrub {
    requested: Mutex<RequestedCheck>,
    /// A check was requested, the log is suspect, or the settings have changed.
    pub(crate) due: Notify,
    /// A read has met a damaged entry since the log was last checked.
    pub(crate) is_log_suspect: AtomicBool,
    /// When the last round ended, or else when the first began, in Unix milliseconds.
    pub(crate) completed_ms: AtomicU64,
    pub(crate) node_files: OnceLock<FileChecker>,
}

/// A check that an operator has requested.
#[derive(Default)]
pub(crate) struct RequestedCheck {
    /// The check that runs next.
    pub(crate) pending: Option<CheckScope>,
    pub(crate) is_running: bool,
    /// The result of the last one.
    pub(crate) result: Option<CheckResult>,
}

impl Scrub {
    pub(crate) fn requested(&self) -> MutexGuard<'_, RequestedCheck> {
        self.requested.lock().expect("lock poisoned")
    }
}
