//! Divides a node's memory among all its caches of table data.

/// The bytes of each share. A flag can set each one, so they do not borrow from each other.
#[derive(Clone, Copy, Debug)]
pub struct CacheBudget {
    /// Decompressed blocks.
    pub blocks: u64,
    /// Single rows, and with a quarter, scanned spans.
    pub rows: u64,
    /// Decoded columns, while statements do not need the memory.
    pub columns: usize,
}

impl CacheBudget {
    /// The share of each list of keys that scans skip: hot keys and dead spans.
    pub const HINTS: usize = 512 << 10;

    /// The defaults for a node that has `memory` to itself. The page cache holds the compressed files
    /// in the rest.
    pub fn of(memory: u64) -> Self {
        let blocks = (memory / 16).max(16 << 20);
        CacheBudget { blocks, rows: (memory / 64).max(4 << 20), columns: 256 << 20 }
    }

    /// The defaults for a node inside another program, which may need the memory itself.
    pub fn of_guest(memory: u64) -> Self {
        CacheBudget::of((memory / 2).min(16 << 30))
    }
}
