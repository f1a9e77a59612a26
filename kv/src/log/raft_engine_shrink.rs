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
/// A node's own housekeeping writes less than this.
const IDLE_BYTES_PER_WINDOW: u64 = 64 << 10;
/// Copies that free nothing become up to two to the power of this times rarer.
const MAX_FUTILE: u32 = 10;

/// The state between calls of `RaftLog::purge`.
#[derive(Default)]
pub(super) struct ShrinkPolicy {
    calls: u32,
    /// The log's written bytes at the start of the window.
    written: u64,
    /// Windows to skip.
    pause: u64,
    /// The size of the files after the last copy.
    shrunk_to: u64,
    /// How many copies in a row have left that size.
    futile: u32,
}

impl ShrinkPolicy {
    /// Counts a call. `written` is the number of bytes appended since the log was opened.
    pub(super) fn is_due(&mut self, dir: &Path, written: u64) -> bool {
        self.calls = (self.calls + 1) % WINDOW_CALLS;
        if self.calls > 0 {
            return false;
        }
        let recent = written - std::mem::replace(&mut self.written, written);
        if recent > IDLE_BYTES_PER_WINDOW {
            self.pause >>= std::mem::take(&mut self.futile);
        }
        if self.pause > 0 {
            self.pause -= 1;
            return false;
        }
        let bytes = file_bytes(dir);
        bytes > BYTES_MIN.max(WINDOWS_KEPT * recent) && has_room_for_copy(dir)
    }

    /// Delays the next attempt in proportion to the live entries.
    pub(super) fn note_shrunk(&mut self, dir: &Path) {
        self.note_size(file_bytes(dir));
    }

    fn note_size(&mut self, bytes: u64) {
        // An idle log whose live entries exceed the minimum would otherwise be copied for ever.
        let is_futile = bytes.abs_diff(std::mem::replace(&mut self.shrunk_to, bytes)) < bytes / 8;
        self.futile = if is_futile { (self.futile + 1).min(MAX_FUTILE) } else { 0 };
        self.pause = ((bytes / COPIED_BYTES_PER_WINDOW + 1) << self.futile) - 1;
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how many copies of a log with 4 MiB of live entries are due in `windows`.
    fn copies(policy: &mut ShrinkPolicy, windows: u32, written_per_call: u64) -> usize {
        let dir = tempfile::tempdir().unwrap();
        #[expect(clippy::disallowed_methods, reason = "the policy measures real files")]
        std::fs::write(dir.path().join("log"), vec![0; 4 << 20]).unwrap();
        let (mut written, mut copies) = (policy.written, 0);
        for _ in 0..windows * WINDOW_CALLS {
            written += written_per_call;
            if policy.is_due(dir.path(), written) {
                policy.note_shrunk(dir.path());
                copies += 1;
            }
        }
        copies
    }

    #[test]
    fn an_idle_log_is_not_copied_again_and_again() {
        let policy = &mut ShrinkPolicy::default();
        assert_eq!(copies(policy, 720, 10), 9, "in an hour");
        assert!(copies(policy, 3, 5_000) > 0, "new writes end the pause");
    }
}
