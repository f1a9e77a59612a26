//! Versions, intents and transaction records on top of a range's entries.
//!
//! These are pure functions from a snapshot to results and write batches. They never wait and are
//! unaware of concurrency: latches ensure that the snapshot contains all relevant writes.
//!
//! A running transaction's write is an [`Intent`] in the lock space, at most one per key. Commit
//! turns it into a [`Version`], and abort removes it. Both have two timestamps. `ts` is the MVCC
//! timestamp. `local_ts` is the leaseholder's clock at the write, which lets most readers rule out
//! uncertainty.
//!
//! - MVCC-1. A key's newest version is older than its unresolved intent.
//! - MVCC-2. A transaction commits at or above each of its intents.
//! - MVCC-3. A finished transaction's outcome ([`Finished`]) determines how its intents resolve, so
//!   readers may treat them as already resolved.
//!
//! [`garbage`] removes versions that can no longer be read.

mod changes;
mod describe;
pub(crate) mod erased_spans;
mod finished;
pub(crate) mod garbage;
pub(crate) mod ingest;
pub mod intent;
mod layout;
pub mod lock;
mod merge;
mod range_tombstone;
mod read;
pub mod record;
#[cfg(test)]
mod tests;
mod version;
mod write;

pub(crate) use changes::{Candidates, ChangeQuery, Changed, IntentSpan, MAX_CHANGED_KEYS, Seen};
pub use describe::describe;
pub use finished::{Finished, Owners};
pub use intent::Intent;
pub use layout::Order;
pub(crate) use layout::{
    erased_at, has_older, newest, newest_encoded, newest_ts_of_span, put as put_version_over,
    versions_above, was_deleted,
};
pub(crate) use merge::find_each;
pub use range_tombstone::RangeTombstone;
pub(crate) use range_tombstone::{RangeTombstones, entries as range_tombstones};
pub use read::{Outcome, Reader, Uncertainty};
pub(crate) use version::VERSION_HEADER_BYTES;
pub use version::{Times, Version};
pub(crate) use write::refresh_unwritten;
pub use write::{Refreshed, put_version, refresh, resolve};
