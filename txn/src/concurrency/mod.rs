//! What keeps requests of one node apart: latches for the length of an evaluation, the lock table for the
//! length of a transaction, the timestamp cache for ever. Who waits for whom is beside them, for deadlocks; where nothing is
//! left, for those who look for the first row of a queue; and who wants to hear of what is written.
//!
//! All of it is keyed by user key and belongs to the node, not to a range, so that a split moves nothing; what every request
//! comes by is in [`shards`]. It
//! is deterministic: ordered maps, first come first served, no clocks. It lives in memory only; what a lease
//! holder may have forgotten, the start of its lease covers ([`Marked, TimestampCache`]) or an evaluation finds
//! again ([`LockTable`]).

mod key;
mod shards;

mod dead_spans;
mod ended;
mod latches;
mod lock_table;
mod timestamp_cache;
mod waits;
mod watchers;

pub use dead_spans::{DeadSpan, DeadSpans, without};
pub use ended::Ended;
pub use latches::{LatchGuard, LatchSpan, Latches};
pub use lock_table::{Blocked, Holder, LockTable, Place, TxnLocks, owned};
pub use timestamp_cache::{Mark, Marked, TimestampCache};
pub use waits::{Search, Waiting, Waits, order};
pub use watchers::{Wake, Watch, Watchers};

use crate::api::MAX_ONE_PHASE_WRITES;

/// How much a lease holder remembers of what it has served.
#[derive(Clone, Copy, Debug)]
pub struct Memory {
    /// Spans of reads that are told apart: more than the keys that a one-phase commit writes and has read one by one. To forget some of
    /// those would make the commit move in time, and read all of them again.
    pub read_spans: usize,
    /// So many deleted keys in a row are worth knowing of: later scans pass over them.
    pub dead_keys: usize,
    /// So many reads of a range, and it is looked whether it has no intents, so that others need not look for one.
    pub reads_unlooked: u64,
}

impl Default for Memory {
    fn default() -> Self {
        Memory { read_spans: 3 * MAX_ONE_PHASE_WRITES / 2, dead_keys: 32, reads_unlooked: 1_000 }
    }
}
