//! Why a command that was committed does nothing.

/// Which check failed: the command has no effect, and never will.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// Of the lease that it was proposed under: I2 of `range::machine`.
    Lease,
    /// Of its lease index: I3 of `range::machine`.
    LeaseIndex,
    /// Of its timestamp: I4 of `range::machine`.
    Floor,
    /// Of its keys: I5 of `range::machine`, and what a split divides.
    Bounds,
    /// Of the range's members as they are: M1 to M3 of `range::members`.
    Members,
    /// Of what was closed: I6 of `range::machine`. Whoever proposed it has broken its word.
    Closed,
    /// Of a merge that is under way, or is not: M1 and M3 of `range::merge`.
    Merging,
}
