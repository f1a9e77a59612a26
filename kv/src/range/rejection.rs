//! Why a command that was committed does nothing.

/// Which check failed: the command has no effect, and never will.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// The lease is stale or invalid (MACHINE-2).
    Lease,
    /// The lease index is not above the applied one (MACHINE-3).
    LeaseIndex,
    /// The write is at or below the GC threshold (MACHINE-4).
    Floor,
    /// The keys or split do not match the range's bounds (MACHINE-5).
    Bounds,
    /// The command violates the membership rules (MEMBERS-1 to MEMBERS-3).
    Members,
    /// The proposer violated its closed timestamp (MACHINE-6).
    Closed,
    /// The command conflicts with the merge state (MERGE-1 and MERGE-3).
    Merging,
}
