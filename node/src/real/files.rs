//! Divides the process's limit on open files, so that clients cannot starve the storage engine.
//! Memory also bounds the number of sessions.

use std::io;

use super::machine;
use crate::pg::Limits;

/// The soft limit that a process asks for. Every share is at its maximum here.
const WANTED: usize = 65_536;
/// Shares are never computed from less, so that a node can serve under any limit.
const SMALLEST: usize = 256;
/// Table files take half of the reserve above this size.
const RESERVE_KEPT: usize = 2_048;
/// The memory of a session between statements, with its buffers and TLS state.
const SESSION_BYTES: u64 = 64 << 10;
/// Sessions above the default number may take one part in this many of the memory.
const SESSIONS_PART: u64 = 4;

/// How many files each part of a node may keep open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileBudget {
    /// Table files that the storage engine caches.
    pub tables: usize,
    /// SQL sessions by default.
    pub sessions: usize,
    /// SQL sessions at most, whatever `max_connections` says.
    pub sessions_max: usize,
    /// SQL connections without a session: cancel requests, and clients that are being refused.
    pub sql_handshakes: usize,
    /// For each of: RPC handshakes, administrative connections, and HTTP connections.
    pub side_connections: usize,
}

impl Default for FileBudget {
    fn default() -> Self {
        FileBudget::within(WANTED)
    }
}

impl FileBudget {
    /// Raises the soft limit as far as needed and allowed. Returns the budget for each of the
    /// `nodes` that run in this process.
    pub fn acquire(nodes: usize) -> io::Result<FileBudget> {
        let limit = rlimit::increase_nofile_limit(WANTED as u64)
            .or_else(|_| rlimit::Resource::NOFILE.get_soft())?;
        let budget = FileBudget::within(usize::try_from(limit).unwrap_or(WANTED) / nodes.max(1));
        let sessions = budget.sessions;
        let usual = Limits::recommended().sessions;
        if sessions < usual && nodes == 1 {
            tracing::warn!(
                "the limit of {limit} open files allows {sessions} sessions instead of {usual}: \
                 raise the hard limit (ulimit -Hn, or LimitNOFILE for systemd) to {WANTED}"
            );
        }
        let memory = machine::memory().unwrap_or(machine::FALLBACK_MEMORY);
        Ok(budget.with_memory(memory / nodes.max(1) as u64))
    }

    /// Returns the budget of a node inside another program, whose limit it must not change. The
    /// sessions of such a node need no files.
    pub(crate) fn of_guest() -> io::Result<FileBudget> {
        let limit = usize::try_from(rlimit::Resource::NOFILE.get_soft()?).unwrap_or(WANTED);
        let budget =
            FileBudget { tables: FileBudget::within(limit).tables, ..FileBudget::default() };
        Ok(budget.with_memory(machine::memory().unwrap_or(machine::FALLBACK_MEMORY)))
    }

    /// Lowers the most sessions to what `memory` allows, but not below their default number.
    fn with_memory(self, memory: u64) -> FileBudget {
        let fitting = usize::try_from(memory / SESSIONS_PART / SESSION_BYTES).unwrap_or(usize::MAX);
        FileBudget { sessions_max: self.sessions_max.min(fitting).max(self.sessions), ..self }
    }

    fn within(limit: usize) -> FileBudget {
        let limit = limit.clamp(SMALLEST, WANTED);
        // For the Raft log, journals, compactions, temporary files, and ten sockets for each peer.
        let reserve = (limit / 4).max(128);
        let tables = (limit / 8).min(900);
        let sql_handshakes = (limit / 32).min(256);
        let side_connections = (limit / 64).max(8);
        let rest = limit - reserve - tables - sql_handshakes - 3 * side_connections;
        let sessions = rest.min(Limits::recommended().sessions);
        // Further tables come from the reserve, so that they cost no sessions.
        let tables = tables + reserve.saturating_sub(RESERVE_KEPT) / 2;
        FileBudget { tables, sessions, sessions_max: rest, sql_handshakes, side_connections }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_get_the_remaining_file_budget() {
        let sessions = [0, 256, 1_024, 2_048, usize::MAX].map(|n| FileBudget::within(n).sessions);
        assert_eq!(sessions, [64, 64, 560, 1_000, 1_000]);
    }

    #[test]
    fn open_tables_follow_the_limit() {
        let tables = [1_024, 8_192, 16_384, WANTED].map(|n| FileBudget::within(n).tables);
        assert_eq!(tables, [128, 900, 1_924, 8_068]);
    }

    #[test]
    fn files_and_memory_both_bound_max_connections() {
        let most = |files, mib: u64| FileBudget::within(files).with_memory(mib << 20).sessions_max;
        assert_eq!([most(WANTED, 64), most(WANTED, 4_096)], [1_000, 16_384]);
        assert_eq!([most(1_024, 4_096), most(16_384, 4_096)], [560, 10_364]);
    }
}
