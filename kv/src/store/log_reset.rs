//! Restarts a damaged Raft log from the engine's state.
//!
//! Each range gets an empty log that begins at its applied index. The store loses its votes and
//! the entries that the engine had not applied.

use raft::eraftpb::HardState;

use crate::engine::{Engine, EngineError};
use crate::ids::{RangeId, StoreId};
use crate::log::{GroupWrite, LogBatch, LogError, RaftLog, group};
use crate::range::bootstrap::read_ident;
use crate::range::state::RangeState;
use crate::store::install_note::InstallNote;
use crate::store::open::OpenError;
use crate::store::removal::is_removed;
use crate::store::snapshot::install::Install;

/// Added to each range's term. The replica then cannot vote twice in one term, and the election
/// that follows makes the leader forget what the replica had acknowledged.
const TERM_JUMP: u64 = 1 << 20;
/// Bytes of entries read at a time.
const READ_BYTES: u64 = 1 << 20;

/// The ranges of a stopped store, as its engine has them.
pub struct LogReset {
    states: Vec<RangeState>,
    /// Ranges whose logs lag behind a snapshot. Opening the store resets them.
    installed: Vec<RangeId>,
    store: StoreId,
}

impl LogReset {
    /// Reads the ranges, after completing any interrupted snapshot installation.
    pub fn load(engine: &dyn Engine) -> Result<LogReset, OpenError> {
        let store = read_ident(engine)?.ok_or(OpenError::Empty)?.store();
        let finish = |note| -> Result<RangeId, EngineError> {
            let mut install = Install::resume(note);
            install.finish(engine)?;
            Ok(install.note.descriptor.id())
        };
        let notes = InstallNote::load_all(&*engine.snapshot())?;
        let installed = notes.into_iter().map(finish).collect::<Result<_, _>>()?;
        Ok(LogReset { states: RangeState::load_all(&*engine.snapshot())?, installed, store })
    }

    /// How many ranges also have replicas on other stores.
    pub fn replicated_ranges(&self) -> usize {
        self.states.iter().filter(|state| state.descriptor.replicas.len() > 1).count()
    }

    /// Checks that `log` is readable and reaches every range's applied index.
    pub fn verify(&self, log: &dyn RaftLog) -> Result<(), LogError> {
        for RangeState { descriptor, applied, .. } in &self.states {
            let range = descriptor.id();
            let known = log.state(range)?.unwrap_or_else(group::initial);
            if self.installed.contains(&range)
                || is_removed(descriptor, self.store, known.replica_floor)
            {
                continue;
            }
            if known.last_index < applied.index && !applied.explains_gap(known.last_index) {
                return Err(LogError::NoEntry { range, index: applied.index });
            }
            let mut next = known.truncated.0 + 1;
            while next <= known.last_index {
                next += log.entries(range, next, known.last_index + 1, READ_BYTES)?.len() as u64;
            }
        }
        Ok(())
    }

    /// The contents of the new log. The engine must be synced before they are written.
    pub fn batch(&self) -> LogBatch {
        let restart = |RangeState { descriptor, applied, .. }: &RangeState| {
            let term = applied.term + TERM_JUMP;
            let commit = applied.index;
            let write = GroupWrite {
                reset: Some((applied.index, applied.term)),
                hard_state: Some(HardState { term, commit, ..HardState::default() }),
                durable_applied: Some(applied.index),
                ..GroupWrite::default()
            };
            (descriptor.id(), write)
        };
        LogBatch { groups: self.states.iter().map(restart).collect() }
    }
}
