//! Lets a plain read pass the intents of an open transaction.
//!
//! The reader pushes the writer's commit above its own timestamp, and reads the versions below the
//! intents. The push is stored in the writer's record, so lease changes and restarts keep it. It
//! costs the reader one round of consensus. The writer refreshes its reads before it commits.
//!
//! - PASS-1. A transaction neither stages nor commits at or below its record's `pushed_above`.
//! - PASS-2. Only a pending record is pushed. A staged transaction may already have committed.
//! - PASS-3. A coordinator whose commit was refused marks its record as committing, and readers
//!   wait from then on. Otherwise steady readers could overtake every refresh.
//! - PASS-4. A push counts only for the batch that made it. It also proves that the writer was open
//!   after that reader began (MVCC-READ-7), which does not hold for later readers.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use kv::clock::{Clock, Timestamp};

use crate::api::{TxnRecord, TxnStatus};
use crate::mvcc::{Intent, Owners};

/// Readers wait for younger intents. Most belong to a commit, which a push would only delay.
const MIN_INTENT_AGE: Duration = Duration::from_millis(50);
/// The most writers that a reader pushes at once.
const MAX_WRITERS: usize = 16;

/// How a reader continues after it has met intents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Passage {
    /// Another evaluation will get further.
    Free,
    /// The first intent is old enough for a push at this monotonic time.
    Later(Duration),
    /// The reader must wait until the first intent is resolved.
    Blocked,
}

impl Passage {
    /// Returns when a waiting reader should try to pass again.
    pub(super) fn retry_at(self) -> Option<Duration> {
        match self {
            Passage::Later(at) => Some(at),
            Passage::Free | Passage::Blocked => None,
        }
    }
}

/// Returns one intent of each writer that a reader at `ts` should push, or the reason to push none.
pub(super) fn writers<'a>(
    found: &'a [(Bytes, Intent)],
    owners: &Owners,
    ts: Timestamp,
    clock: &Clock,
) -> Result<Vec<&'a Intent>, Passage> {
    let now = clock.now().wall_ms();
    let too_young_by = |intent: &Intent| {
        let age = Duration::from_millis(now.saturating_sub(intent.local_ts().wall_ms()));
        MIN_INTENT_AGE.saturating_sub(age)
    };
    let mut seen = BTreeSet::new();
    let due = found.iter().map(|(_, intent)| intent).filter(|intent| {
        // A refresh that looks beyond its timestamp still meets a pushed writer's intents.
        !owners.is_pushed_above(intent, ts)
            && too_young_by(intent).is_zero()
            && seen.insert(&intent.txn.id)
    });
    let due: Vec<_> = due.take(MAX_WRITERS).collect();
    match found.first().map(|(_, first)| too_young_by(first)) {
        _ if !due.is_empty() => Ok(due),
        Some(left) if !left.is_zero() => Err(Passage::Later(clock.monotonic() + left)),
        _ => Err(Passage::Blocked),
    }
}

/// Records the answer to a push. Returns whether a reader at `ts` can now ignore the writer.
pub(super) fn learn(
    owners: &mut Owners,
    intent: &Intent,
    record: &TxnRecord,
    ts: Timestamp,
) -> bool {
    let above = Timestamp::from_raw(record.pushed_above);
    let is_pushed = record.status() == TxnStatus::Pending && ts <= above;
    if is_pushed {
        owners.pushed.insert(intent.txn.id.clone(), above);
    }
    is_pushed
}
