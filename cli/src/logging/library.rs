//! Forwards the messages of the storage libraries, which use the `log` crate, to the node's log.
//!
//! Their informational messages describe routine work, so they are logged one level lower.

use log::{Level, Log, Metadata, Record};
use tracing::level_filters::LevelFilter;

struct Forwarder;

impl Log for Forwarder {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &Record<'_>) {
        let source = record.target();
        let message = record.args();
        match record.level() {
            Level::Error => tracing::error!(target: "library", "{source}: {message}"),
            Level::Warn => tracing::warn!(target: "library", "{source}: {message}"),
            Level::Info => tracing::debug!(target: "library", "{source}: {message}"),
            _ if source.starts_with("fjall") || source.starts_with("lsm_tree") => {
                tracing::trace!(target: "library", "{source}: {message}")
            }
            // Other libraries' details can contain secrets: the SQL parser prints every literal.
            Level::Debug | Level::Trace => {}
        }
    }

    fn flush(&self) {}
}

/// Call once, with the level of the node's log.
pub(super) fn install(level: LevelFilter) {
    log::set_logger(&Forwarder).expect("no other logger is installed");
    set_level(level);
}

/// Follows a change of the node's level.
pub(super) fn set_level(level: LevelFilter) {
    log::set_max_level(match level {
        LevelFilter::TRACE => log::LevelFilter::Debug,
        LevelFilter::DEBUG => log::LevelFilter::Info,
        _ => log::LevelFilter::Warn,
    });
}
