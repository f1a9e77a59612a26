//! Approximate nearest-neighbour search over the entries of a vector index.
//!
//! The stored entries are the only truth. A leaseholder caches them in [`Block`]s, one for each
//! chunk, and groups the rows of its blocks into partitions around centroids.
//!
//! - SEARCH-VECTOR-1. A [`Search`] returns only rows of the [`Part`]s that it was given. The
//!   transaction layer chooses those, so the partitions have no part in visibility.
//! - SEARCH-VECTOR-2. Each part is either probed through the partitions or scanned whole. Missing
//!   or outdated partitions therefore cost time, but hide no part.
//! - SEARCH-VECTOR-3. Only blocks keep partitions alive, and a block's size includes its share of
//!   them. They leave memory with the chunks of their range.
//! - SEARCH-VECTOR-4. Searches maintain the partitions in bounded steps whose results are shared,
//!   so a cancelled search loses no progress. No search waits for another's step.

mod centroids;
mod closest;
mod partitions;
mod probe;
pub(super) mod quantize;
mod space;
mod strings;

#[cfg(test)]
mod tests;

pub(crate) use closest::{Closest, Neighbour};
pub(crate) use partitions::Block;
pub(crate) use probe::{Effort, Part, Search};
pub(crate) use space::Target;
