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

    /// The defaults for a machine. The page cache holds the compressed files in the rest.
    pub fn of(memory: u64) -> Self {
        let rows = (memory / 128).clamp(16 << 20, 1 << 30);
        CacheBudget { blocks: (memory / 32).max(64 << 20), rows, columns: 256 << 20 }
    }
}
