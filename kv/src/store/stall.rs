//! Detects disk operations that hang without an error.
//!
//! Such a node still responds to its peers, so they would wait for it forever. The watchdog tracks
//! log writes, engine writes and engine syncs. Syncs also probe an idle store.
//!
//! - STALL-1. After [`SUSPECTED_AFTER`], the store rejects proposals and gives waiting requests an
//!   unknown outcome. Their batches still apply if the disk recovers.
//! - STALL-2. Meanwhile the node takes no leadership, by transfer or as leaseholder. It keeps
//!   existing ones, since a compaction backlog is temporary.
//! - STALL-3. After [`ENDED_AFTER`], the store fails with a disk error, and peers elect new leaders
//!   immediately.
//! - STALL-4. An engine write's age counts from the last [progress](Engine::progress) of a bulk
//!   load, or of a compaction that it waits for. Both take long on a busy machine. Progress excuses
//!   neither a log write nor a sync, so these still reveal a disk that hangs.
//! - STALL-5. While the engine [may pause](Engine::may_pause), its operations can be suspected, but do
//!   not fail the store. It would only meet the same pause after its restart.
//!
//! HAZARD: after SIGSTOP, every operation would appear old by the clock. The watchdog therefore
//! counts its own checks, which pause with the process.

use std::sync::Arc;
use std::time::Duration;

use crate::engine::Engine;
use crate::env::Env;
use crate::failure::{Failure, FailureKind};
use crate::store::shared::{Disk, DiskOperation, SharedRef};

/// Interval between checks.
const LOOK: Duration = Duration::from_millis(500);
/// Checks until a stall is suspected: longer than a healthy disk needs under load.
const SUSPECTED_LOOKS: u32 = 5;
/// Checks until the store fails: longer than transient stalls.
const ENDED_LOOKS: u32 = 30;
/// How long an operation may block before a stall is suspected.
pub const SUSPECTED_AFTER: Duration = LOOK.saturating_mul(SUSPECTED_LOOKS);
/// How long an operation may block before the store fails.
pub const ENDED_AFTER: Duration = LOOK.saturating_mul(ENDED_LOOKS);

#[derive(Default)]
struct StallDetector {
    /// Per operation kind, the current busy period and the checks that it has lasted.
    periods: [(Option<u64>, u32); 3],
    /// The engine's progress at the last check.
    progress: u64,
}

impl StallDetector {
    /// Restarts the age of engine writes if the engine has advanced (STALL-4).
    fn note_progress(&mut self, progress: u64) {
        if std::mem::replace(&mut self.progress, progress) != progress {
            self.periods[DiskOperation::Apply as usize] = (None, 0);
        }
    }

    /// Keeps the engine's operations from aging beyond a suspicion (STALL-5).
    fn note_pause(&mut self) {
        for work in [DiskOperation::Apply, DiskOperation::Sync] {
            let (_, looks) = &mut self.periods[work as usize];
            *looks = SUSPECTED_LOOKS.min(*looks);
        }
    }

    /// Returns the longest-running operation and its age in checks.
    fn look(&mut self, disk: &Disk) -> (&'static str, u32) {
        let mut oldest = ("", 0);
        for (work, name) in DiskOperation::ALL {
            let (number, looks) = &mut self.periods[work as usize];
            let now = disk.busy_period(work);
            let same = now == *number && now.is_some();
            *number = now;
            *looks = if same { *looks + 1 } else { 0 };
            if *looks > oldest.1 {
                oldest = (name, *looks);
            }
        }
        oldest
    }
}

/// Watches the disk, until the store has failed.
pub(crate) async fn watch_loop(env: Env, engine: Arc<dyn Engine>, shared: SharedRef) {
    let mut looks = StallDetector::default();
    while shared.failure.get().is_none() {
        env.clock.pace(LOOK).await;
        looks.note_progress(engine.progress());
        if engine.may_pause() {
            looks.note_pause();
        }
        let (work, count) = looks.look(&shared.disk);
        let suspected = count >= SUSPECTED_LOOKS;
        if suspected && !shared.disk.is_suspected() {
            tracing::warn!(work, "disk stalled for {SUSPECTED_AFTER:?}: writes are blocked");
        } else if !suspected && shared.disk.is_suspected() {
            tracing::warn!("disk stall ended");
        }
        shared.disk.suspect(suspected);
        if count >= ENDED_LOOKS {
            let what = format!("disk stalled: {work} blocked for {ENDED_AFTER:?}");
            shared.fail(Failure::new(FailureKind::Disk, what));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn stall_age_counts_checks_per_operation() {
        let (disk, mut looks) = (Disk::default(), StallDetector::default());
        let slow = disk.begin(DiskOperation::Apply);
        for count in 0..10 {
            drop(disk.begin(DiskOperation::Log));
            let busy = disk.begin(DiskOperation::Sync);
            let (work, looks) = looks.look(&disk);
            drop(busy);
            assert_eq!(looks, count);
            assert!(count == 0 || work.contains("write of the storage engine"), "{work}");
        }
        drop(slow);
        // A new operation starts at age zero.
        let _next = disk.begin(DiskOperation::Apply);
        assert_eq!(looks.look(&disk), ("", 0));
    }

    #[test]
    fn a_second_writer_does_not_hide_a_stall() {
        let (disk, mut looks) = (Disk::default(), StallDetector::default());
        let _stalled = disk.begin(DiskOperation::Apply);
        for count in 0..3 {
            let _second = disk.begin(DiskOperation::Apply);
            assert_eq!(looks.look(&disk).1, count);
        }
    }

    #[test]
    fn progress_excuses_only_an_engine_write_and_only_while_it_lasts() {
        let (disk, mut looks) = (Disk::default(), StallDetector::default());
        let mut age = |progress| {
            looks.note_progress(progress);
            looks.look(&disk).1
        };
        let _slow = disk.begin(DiskOperation::Apply);
        assert_eq!([1, 2, 3, 3, 3, 4].map(&mut age), [0, 0, 0, 1, 2, 0]);
        for (work, progress) in [(DiskOperation::Log, [5, 6, 7]), (DiskOperation::Sync, [8, 9, 10])]
        {
            let _stalled = disk.begin(work);
            assert_eq!(progress.map(&mut age), [0, 1, 2]);
        }
    }

    #[test]
    fn a_pause_of_the_engine_is_suspected_but_only_the_log_can_fail_the_store() {
        for (work, name) in DiskOperation::ALL {
            let (disk, mut looks) = (Disk::default(), StallDetector::default());
            let _stalled = disk.begin(work);
            for _ in 0..2 * ENDED_LOOKS {
                looks.note_pause();
                looks.look(&disk);
            }
            let (age, is_log) = (looks.look(&disk).1, matches!(work, DiskOperation::Log));
            assert_eq!((age >= SUSPECTED_LOOKS, age >= ENDED_LOOKS), (true, is_log), "{name}");
        }
    }

    #[test]
    fn waiters_are_notified_of_a_suspected_stall() {
        let disk = Disk::default();
        let mut early = Box::pin(disk.suspected());
        assert_eq!(early.as_mut().now_or_never(), None);
        disk.suspect(true);
        assert_eq!(early.now_or_never(), Some(()));
        assert_eq!(disk.suspected().now_or_never(), Some(()));
        disk.suspect(false);
        assert_eq!(disk.suspected().now_or_never(), None);
    }
}
