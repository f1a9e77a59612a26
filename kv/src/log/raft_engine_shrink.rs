//! Decides when to shrink a log that is below its purge threshold.
//!
//! Shrinking copies the live entries and deletes all other files. It is due when the files hold
//! far more than the recent rate of writes explains, so an idle log takes a few megabytes.

use std::path::Path;

/// Calls of `RaftLog::purge` per measurement: five seconds.
const WINDOW_CALLS: u32 = 20;
/// The files may hold this many windows of writes: two minutes.
const WINDOWS_KEPT: u64 = 24;
/// The active file grows in steps of 2 MiB.
const BYTES_MIN: u64 = 3 << 20;
/// Limits the average rate of copying.
const COPIED_BYTES_PER_WINDOW: u64 = 4 << 20;

/// The state between calls of `RaftLog::purge`.
#[derive(Default)]
pub(super) struct ShrinkPolicy {
    calls: u32,
    /// The log's written bytes at the start of the window.
    written: u64,
    /// Windows to skip.
    pause: u64,
}

impl ShrinkPolicy {
    /// Counts a call. `written` is the number of bytes appended since the log was opened.
    pub(super) fn is_due(&mut self, dir: &Path, written: u64) -> bool {
        self.calls = (self.calls + 1) % WINDOW_CALLS;
        if self.calls > 0 {
            return false;
        }
        let recent = written - std::mem::replace(&mut self.written, written);
        if self.pause > 0 {
            self.pause -= 1;
            return false;
        }
        let bytes = file_bytes(dir);
        bytes > BYTES_MIN.max(WINDOWS_KEPT * recent) && has_room_for_copy(dir)
    }

    /// Delays the next attempt in proportion to the live entries.
    pub(super) fn note_shrunk(&mut self, dir: &Path) {
        self.pause = file_bytes(dir) / COPIED_BYTES_PER_WINDOW;
    }
}

/// raft-engine panics if a forced rewrite runs out of space.
pub(super) fn has_room_for_copy(dir: &Path) -> bool {
    fs2::available_space(dir).is_ok_and(|free| free > 2 * file_bytes(dir))
}

#[expect(clippy::disallowed_methods, reason = "this measures the real log's files")]
fn file_bytes(dir: &Path) -> u64 {
    let files = std::fs::read_dir(dir).into_iter().flatten().flatten();
    files.flat_map(|file| file.metadata()).map(|metadata| metadata.len()).sum()
}
