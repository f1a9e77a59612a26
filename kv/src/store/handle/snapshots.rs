//! Passes incoming snapshot parts to the apply loop.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::oneshot;

use super::StoreHandle;
use crate::range::nodes::DiskStatus;
use crate::rpc::{RangeError, RangeErrorReason, SnapshotPart};
use crate::store::snapshot::Stage;

impl StoreHandle {
    /// Stages a snapshot part. For the last part, returns the result of installation.
    pub(crate) async fn receive_snapshot_part(&self, part: SnapshotPart) -> Result<(), RangeError> {
        let (answer, taken) = oneshot::channel();
        let refuse = |message: String| RangeError {
            reason: RangeErrorReason::Unavailable as i32,
            message,
            ..RangeError::default()
        };
        if self.shared.room() == DiskStatus::Out {
            // A full disk accepts no snapshots (DISK-RESERVE-3).
            return Err(refuse("the disk is full".into()));
        }
        // A stream must not outrun the compactions. The wait stays below the silence that ends it.
        let deadline = self.env.clock.monotonic() + Duration::from_secs(2);
        while part.number > 0 && self.engine.is_congested() && self.env.clock.monotonic() < deadline
        {
            self.env.clock.sleep(Duration::from_millis(20)).await;
        }
        if self.parts.try_send(Stage { part, answer }).is_err() {
            return Err(refuse("snapshot queue is full".into()));
        }
        let ended = |_| Err("the store is stopping".into());
        taken.await.unwrap_or_else(ended).map_err(refuse)
    }

    /// Counts the snapshots installed since the store was opened.
    pub fn snapshots_installed(&self) -> u64 {
        self.shared.installed.load(Ordering::Relaxed)
    }
}
