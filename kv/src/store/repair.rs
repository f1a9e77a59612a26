//! The loops that react to damage: see [`super::damage`]. The core requests the refills.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;

use crate::engine::FileChoice;
use crate::env::Env;
use crate::store::damage::damaged_ranges;
use crate::store::fail_stop::FailStopEngine;
use crate::store::handle::StoreHandle;
use crate::store::shared::{SharedRef, StopOnPanic};

/// Interval between looks for the suspects of a failed compaction.
const LOOK: Duration = Duration::from_secs(1);
/// Pause between attempts to give leases away.
const SHED_PAUSE: Duration = Duration::from_millis(200);
/// Maximum concurrent lease transfers.
const AT_ONCE: usize = 16;

/// Checks and repairs the files in which a read or a compaction has failed.
pub(super) async fn repair_loop(env: Env, engine: Arc<FailStopEngine>, shared: SharedRef) {
    let _stop = StopOnPanic { shared: shared.clone(), what: "repair" };
    while shared.failure.get().is_none() {
        if let Ok(Some(_)) = engine.check(FileChoice::Suspect) {
            env.tasks.give_way().await;
            continue;
        }
        env.clock.timeout(LOOK, shared.damage.suspected.notified()).await;
    }
}

/// Transfers the leases of damaged replicas (DAMAGE-5).
pub(super) async fn shed_loop(store: StoreHandle) {
    let shared = store.shared();
    while shared.failure.get().is_none() {
        if shared.damage.lost().keys.is_empty() {
            shared.damage.grown.notified().await;
        }
        let mut held = damaged_ranges(&shared);
        held.retain(|range| store.held_range(*range).is_some());
        for some in held.chunks(AT_ONCE) {
            join_all(some.iter().map(|range| store.transfer_lease(*range))).await;
        }
        store.clock().timeout(SHED_PAUSE, shared.damage.grown.notified()).await;
    }
}
