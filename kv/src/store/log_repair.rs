//! Repairs a damaged Raft log while the store runs, because the next start would refuse it.
//!
//! A replica needs no entry that its engine has durably applied. It therefore truncates its log
//! beyond the damage, whatever its leader has decided, and the log copies the rest to new files. A
//! follower that still needed those entries gets a snapshot.
//!
//! - LOG-REPAIR-1. If Raft meets an applied entry's damage first, the entry counts as truncated
//!   already, and the scrub checks the log at once. Damage to any other entry stops the store.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::ids::RangeId;
use crate::log::{LogCheck, LogError, RaftLog};
use crate::store::handle::StoreHandle;

/// How long the damaged entries may take to be applied and truncated.
const TIMEOUT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(50);

/// Verifies the log, and repairs it if it can. An error has stopped the store.
pub(super) async fn check(store: &StoreHandle, log: &dyn RaftLog) -> Result<LogCheck, LogError> {
    let found = log.check()?;
    let Some(what) = &found.damage else { return Ok(found) };
    truncate(store, log, &found.unreadable).await?;
    log.rewrite()?;
    let is_repaired = log.check()?.damage.is_none();
    let outcome = if is_repaired { "the log was rewritten" } else { "some damage remains" };
    store.shared.damage.note(format!("{what}; {outcome}"));
    store.shared.damage.repaired.fetch_add(is_repaired.into(), Ordering::Relaxed);
    Ok(found)
}

/// Makes the core drop each range's entries through the given index, and waits for that.
async fn truncate(
    store: &StoreHandle,
    log: &dyn RaftLog,
    damaged: &[(RangeId, u64)],
) -> Result<(), LogError> {
    let (shared, clock) = (&store.shared, store.clock());
    let deadline = clock.monotonic() + TIMEOUT;
    loop {
        let mut is_done = true;
        for &(range, index) in damaged {
            if log.state(range)?.is_none_or(|state| state.truncated.0 >= index) {
                continue;
            }
            is_done = false;
            // Only the applied entry's term is known without reading the log.
            if let Some(state) = shared.published(range).filter(|it| it.applied_index >= index) {
                shared.notify(|notices| {
                    notices.cuts.insert(range, (state.applied_index, state.applied_term));
                });
            }
        }
        if is_done || clock.monotonic() >= deadline {
            return Ok(());
        }
        clock.sleep(POLL).await;
    }
}
