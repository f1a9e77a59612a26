//! The temporary files that a gateway may use. The node injects them.

/// Creates temporary files.
pub trait SpillStorage: Send + Sync {
    /// Creates an empty file, which is deleted when it is dropped. Returns `None` on failure.
    fn create(&self) -> Option<Box<dyn SpillFile>>;
}

/// An append-only file that need not survive a restart.
pub trait SpillFile: Send + Sync {
    /// Appends bytes and returns their offset, or `None` if there is no room. Earlier bytes stay
    /// readable after a failure.
    fn append(&mut self, bytes: &[u8]) -> Option<u64>;
    /// Reads `len` bytes at `offset`. Returns `None` on failure.
    fn read(&self, offset: u64, len: usize) -> Option<Vec<u8>>;
}
