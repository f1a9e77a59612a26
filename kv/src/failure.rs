//! Fatal store failures, classified by the operator action they require.

use crate::engine::EngineError;
use crate::log::LogError;
use crate::pinned::Moved;

/// The kinds of failures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// There is no room left on the disk.
    DiskFull,
    /// Stored data is corrupt.
    Damaged,
    /// The disk does not read or write.
    Disk,
    /// The store's directory is no longer where it was opened.
    Moved,
    /// The clock agrees with no majority of the cluster's nodes.
    Clock,
    /// The cluster has removed the node.
    Removed,
    /// The store is an old copy or a clone.
    Outdated,
    /// A range's leader lacks entries that this store knows to be committed.
    Diverged,
    /// An internal invariant was violated.
    Bug,
}

/// Why a store has stopped serving. Its process must exit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}")]
pub struct Failure {
    /// The failure class.
    pub kind: FailureKind,
    /// A human-readable description.
    pub what: String,
}

impl Failure {
    /// A failure with its description.
    pub fn new(kind: FailureKind, what: impl Into<String>) -> Self {
        Failure { kind, what: what.into() }
    }

    /// Returns the SQLSTATE.
    pub fn sqlstate(&self) -> &'static str {
        match self.kind {
            FailureKind::DiskFull => "53100",
            FailureKind::Damaged | FailureKind::Outdated | FailureKind::Diverged => "XX001",
            FailureKind::Disk | FailureKind::Moved => "58030",
            FailureKind::Clock => "57P02",
            FailureKind::Removed => "57P01",
            FailureKind::Bug => "XX000",
        }
    }

    /// Returns advice for the operator.
    pub fn remedy(&self) -> &'static str {
        match self.kind {
            FailureKind::DiskFull => {
                "Free space on the disk of the store and start the node again."
            }
            FailureKind::Damaged => {
                "Check the disk. Nothing is served from this store; its other replicas go on without it."
            }
            FailureKind::Disk => "Check the disk and start the node again.",
            FailureKind::Moved => {
                "Every acknowledged write is in the directory that was opened. Stop a node before \
                 you move its store."
            }
            FailureKind::Clock => "Synchronize the clock (NTP, chrony) and start the node again.",
            FailureKind::Removed => "Start it with an empty store, and it joins as a new node.",
            FailureKind::Outdated => {
                "Do not start a node from a copy or snapshot of its store. Use the current store. \
                 If that is lost, start with an empty store, which joins as a new node, and \
                 decommission the old node."
            }
            FailureKind::Diverged => {
                "Another node was probably started from an old copy of its store. Keep this store: \
                 it may hold acknowledged writes that the others lack."
            }
            FailureKind::Bug => "Start the node again, and report this.",
        }
    }
}

impl From<&EngineError> for Failure {
    fn from(error: &EngineError) -> Self {
        let kind = match error {
            EngineError::Full(_) => FailureKind::DiskFull,
            EngineError::Corrupt(_) | EngineError::Unreadable(_) | EngineError::Lost(_) => {
                FailureKind::Damaged
            }
            EngineError::Io(_) => FailureKind::Disk,
        };
        Failure::new(kind, error.to_string())
    }
}

impl From<&LogError> for Failure {
    fn from(error: &LogError) -> Self {
        let kind = match error {
            LogError::Full(_) => FailureKind::DiskFull,
            LogError::Corrupt(_) => FailureKind::Damaged,
            LogError::Io(_) => FailureKind::Disk,
            LogError::Moved(_) => FailureKind::Moved,
            LogError::Refused { .. } | LogError::NoEntry { .. } => FailureKind::Bug,
        };
        Failure::new(kind, error.to_string())
    }
}

impl From<Moved> for Failure {
    fn from(error: Moved) -> Self {
        Failure::new(FailureKind::Moved, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_are_classified_by_operator_action() {
        let full = EngineError::Full("No space left on device (os error 28)".into());
        let failure = Failure::from(&full);
        assert_eq!((failure.kind, failure.sqlstate()), (FailureKind::DiskFull, "53100"));
        assert!(failure.to_string().contains("No space left on device"), "{failure}");
        let damaged = Failure::from(&LogError::Corrupt("checksum".into()));
        assert_eq!((damaged.kind, damaged.sqlstate()), (FailureKind::Damaged, "XX001"));
    }
}
