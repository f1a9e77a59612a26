//! The hook through which a node decides where reads wait for the disk.

use std::fmt::Debug;

/// Runs reads that may block on the disk.
pub trait ReadPool: Debug + Send + Sync {
    /// Calls `read` exactly once, on the calling thread.
    fn run(&self, read: &mut dyn FnMut());
}

/// Runs `read` through the pool, if there is one.
pub(crate) fn pooled<T>(pool: Option<&dyn ReadPool>, mut read: impl FnMut() -> T) -> T {
    let Some(pool) = pool else { return read() };
    let mut result = None;
    pool.run(&mut || result = Some(read()));
    result.expect("a pool runs every read")
}

/// The items that `next` yields. The first call, which seeks, runs through the pool.
pub(crate) fn pooled_scan<T>(
    mut pool: Option<&dyn ReadPool>,
    mut next: impl FnMut() -> Option<T>,
) -> impl Iterator<Item = T> {
    std::iter::from_fn(move || pooled(pool.take(), &mut next))
}
