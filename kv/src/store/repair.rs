//! The loop that repairs damaged files: see [`super::damage`]. The core requests the refills.

use std::sync::Arc;
use std::time::Duration;

use crate::engine::FileChoice;
use crate::env::Env;
use crate::store::fail_stop::FailStopEngine;
use crate::store::shared::{SharedRef, StopOnPanic};

/// Interval between looks for the suspects of a failed compaction.
const LOOK: Duration = Duration::from_secs(1);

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
