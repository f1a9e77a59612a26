//! The part of the process's log that a node can reach: its level and its recent entries.
//!
//! The binary installs the subscriber. Nodes that share a process share its log.

use std::sync::OnceLock;

use tracing::level_filters::LevelFilter;

static LOG: OnceLock<&'static dyn ProcessLog> = OnceLock::new();

/// The log of a process.
pub trait ProcessLog: Sync {
    /// Returns the level that the process started with.
    fn initial_level(&self) -> LevelFilter;
    /// Overrides the level that the process started with, or restores it.
    fn set_level(&self, level: Option<LevelFilter>);
    /// Returns recent entries as JSON lines, without user data.
    fn redacted_entries(&self) -> String;
}

/// Registers the process's log. Only the first call has an effect.
pub fn install(log: &'static dyn ProcessLog) {
    LOG.get_or_init(|| log);
}

/// Returns the level of `--log`.
pub fn initial_level() -> LevelFilter {
    LOG.get().map_or(LevelFilter::OFF, |log| log.initial_level())
}

/// Changes the log level at once. `None` restores the level of `--log`.
pub fn set_level(level: Option<LevelFilter>) {
    if let Some(log) = LOG.get() {
        log.set_level(level);
    }
}

/// Returns recent entries as JSON lines, without user data.
pub fn redacted_entries() -> String {
    LOG.get().map(|log| log.redacted_entries()).unwrap_or_default()
}
