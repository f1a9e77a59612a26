//! Verifies and replaces the files of an open log.
//!
//! raft-engine keeps everything but the entries in memory. A copy of the live records therefore
//! repairs any damage, once the damaged entries have been truncated.

#![expect(clippy::disallowed_methods, reason = "the real log's files are this module's subject")]

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use raft_engine::Command;
use raft_engine::internals::LogQueue;

use super::{Entries, LAST_READ, RaftEngineLog, SENTINEL_GROUP};
use crate::ids::RangeId;
use crate::log::raft_engine_repair::examine;
use crate::log::raft_engine_shrink::has_room_for_copy;
use crate::log::raft_engine_synced::{Queue, Synced};
use crate::log::{LogCheck, LogError};
use crate::pinned::shown;

const QUEUES: [(Queue, LogQueue, &str); 2] =
    [(Queue::Append, LogQueue::Append, "raftlog"), (Queue::Rewrite, LogQueue::Rewrite, "rewrite")];

impl RaftEngineLog {
    pub(super) fn check_files(&self) -> Result<LogCheck, LogError> {
        // Without a purge, no file is deleted.
        let _purging = self.shrink_policy.lock().expect("no purge follows a panic");
        let dir = Path::new(self.engine.path());
        let mut check = LogCheck::default();
        for (queue, log_queue, extension) in QUEUES {
            let synced = Synced::read(dir, queue).unwrap_or_default();
            let (first, active) = self.engine.file_span(log_queue);
            for number in first..=active {
                let path = dir.join(format!("{number:016}.{extension}"));
                let bytes = match fs::read(&path) {
                    Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
                    bytes => bytes?,
                };
                (check.files, check.bytes) = (check.files + 1, check.bytes + bytes.len() as u64);
                let valid = examine(&bytes, number as u32).map_or(0, |(valid, _)| valid);
                // The end of the active file may be half written.
                let needed = match number < active {
                    true => bytes.len(),
                    false if number == synced.file => synced.offset as usize,
                    false => 0,
                };
                if valid < needed.max(1) && check.damage.is_none() {
                    check.damage = Some(format!("{} is invalid from byte {valid}", shown(&path)));
                }
            }
        }
        if check.damage.is_some() {
            check.unreadable = self.unreadable()?;
        }
        Ok(check)
    }

    /// Returns each group's last damaged entry. The caller must exclude purges.
    pub(super) fn unreadable(&self) -> Result<Vec<(RangeId, u64)>, LogError> {
        // This thread's cached block may date from before the damage.
        LAST_READ.set(0);
        self.claim_cache()?;
        let mut found = Vec::new();
        for group in self.engine.raft_groups().into_iter().filter(|group| *group != SENTINEL_GROUP)
        {
            let stored = self.engine.first_index(group).zip(self.engine.last_index(group));
            for index in stored.into_iter().flat_map(|(first, last)| first..=last).rev() {
                match self.engine.get_entry::<Entries>(group, index).map_err(LogError::from) {
                    Ok(_) => {}
                    Err(LogError::Corrupt(_)) => {
                        found.push((RangeId(group), index));
                        break;
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(found)
    }

    pub(super) fn rewrite_files(&self) -> Result<(), LogError> {
        let _purging = self.shrink_policy.lock().expect("no purge follows a panic");
        {
            // Truncated entries may have reappeared (RAFT-ENGINE-4), and would be copied.
            let mut records = self.appended.lock().expect("lock poisoned");
            for (range, state) in self.states.read().expect("lock poisoned").iter() {
                let index = state.truncated.0 + 1;
                if self.engine.first_index(range.0).is_some_and(|first| first < index) {
                    records.add_command(range.0, Command::Compact { index });
                }
            }
        }
        self.flush_now(true)?;
        match has_room_for_copy(Path::new(self.engine.path())) && self.unreadable()?.is_empty() {
            true => self.shrink(),
            false => Ok(()),
        }
    }
}
