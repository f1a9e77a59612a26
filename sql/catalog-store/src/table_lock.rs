//! The table locks of a transaction, as `pg_locks` lists them.

/// How a transaction holds a table, or waits for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum TableLock {
    /// Holds a lease for reads.
    Reads = 0,
    /// Holds a lease for writes.
    Writes = 1,
    /// Holds the schema lock.
    Changes = 2,
    /// Waits for a lease for reads.
    WaitsToRead = 3,
    /// Waits for a lease for writes.
    WaitsToWrite = 4,
    /// Waits for the schema lock.
    WaitsToChange = 5,
    /// Holds the schema lock, and waits for all leases.
    DrainsAll = 6,
    /// Holds the schema lock, and waits for the leases of writers.
    DrainsWriters = 7,
}

/// A transaction whose table locks other sessions can list.
pub trait TableLocks: Send + Sync {
    /// Lists the locks, with their tables' IDs.
    fn list(&self) -> Vec<(u32, TableLock)>;
}
