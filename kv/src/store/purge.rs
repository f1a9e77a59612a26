//! The purge loop: deletes old files of the Raft log, outside the write path.

use std::sync::Arc;
use std::time::Duration;

use crate::env::Env;
use crate::log::RaftLog;
use crate::store::shared::{SharedRef, StopOnPanic};

/// How often the loop checks whether a purge is due.
const INTERVAL: Duration = Duration::from_millis(250);

/// Purges the log until the store stops.
pub(crate) async fn purge_loop(env: Env, log: Arc<dyn RaftLog>, shared: SharedRef) {
    let _stop = StopOnPanic { shared: shared.clone(), what: "purge" };
    while shared.failure.get().is_none() {
        env.clock.pace(INTERVAL).await;
        if let Err(error) = log.purge() {
            shared.fail((&error).into());
        }
    }
}
