//! Why a command that was committed does nothing.

/// Which check failed: the command has no effect, and never will.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// The lease is stale or invalid (I2 of `range::machine`).
    Lease,
    /// The lease index is not above the applied one (I3 of `range::machine`).
    LeaseIndex,
    /// The write is at or below the GC threshold (I4 of `range::machine`).
    Floor,
    /// The keys or split do not match the range's bounds (I5 of `range::machine`).
    Bounds,
    /// The command violates the membership rules (M1 to M3 of `range::members`).
    Members,
    /// The proposer violated its closed timestamp (I6 of `range::machine`).
    Closed,
    /// The command conflicts with the merge state (M1 and M3 of `range::merge`).
    Merging,
}
