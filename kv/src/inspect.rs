//! Dumps a stopped store for `meridian debug`, one greppable line per range, log entry or key.
//! Requires exclusive access.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use raft::eraftpb::{Entry, EntryType};

use crate::clock::Timestamp;
use crate::engine::{Engine, EngineError, EngineSnapshot};
use crate::ids::RangeId;
use crate::keys::{self, Space};
use crate::log::{GroupState, LogError, RaftLog};
use crate::range::command::{Command, CommandKind};
use crate::range::descriptor::{Replica, ReplicaKind};
use crate::range::merge::Merging;
use crate::range::state::RangeState;

/// Approximate bytes of entries per read.
const BATCH_SIZE: u64 = 1 << 20;

/// Receives a line. Returns false to stop.
pub type Reader<'r> = &'r mut dyn FnMut(String) -> bool;

/// Formats an entry from its space, suffix and value.
pub type Describe<'d> = &'d dyn Fn(Space, &Bytes, &Bytes) -> String;

/// Why a store cannot be shown.
#[derive(Debug, thiserror::Error)]
pub enum InspectError {
    /// The engine failed.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The log failed.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The store does not have this range.
    #[error("{0} has nothing in this store")]
    NoRange(RangeId),
}

/// A view of a store's on-disk state.
pub struct StoreView {
    /// Must outlive `entries`.
    _engine: Arc<dyn Engine>,
    entries: Arc<dyn EngineSnapshot>,
    log: Arc<dyn RaftLog>,
}

impl StoreView {
    /// Creates a view of one store's engine and log.
    pub fn new(engine: Arc<dyn Engine>, log: Arc<dyn RaftLog>) -> StoreView {
        StoreView { entries: engine.snapshot(), _engine: engine, log }
    }

    /// Lists each range's bounds, members, lease and log state.
    pub fn ranges(&self, read: Reader<'_>) -> Result<(), InspectError> {
        let states = RangeState::load_all(&*self.entries)?.into_iter();
        let states: BTreeMap<RangeId, RangeState> =
            states.map(|state| (state.descriptor.id(), state)).collect();
        let all: BTreeSet<RangeId> = states.keys().copied().chain(self.log.groups()).collect();
        for range in all {
            let log = self.log.state(range)?;
            let log = log.as_ref().map_or_else(|| "no log".to_owned(), describe_log);
            let applied = states.get(&range).map_or_else(|| "no data".to_owned(), describe_state);
            if !read(format!("{range} {applied}; {log}")) {
                break;
            }
        }
        Ok(())
    }

    /// The entries of a range's log, as far as it was not truncated.
    pub fn raft_log(&self, range: RangeId, read: Reader<'_>) -> Result<(), InspectError> {
        let state = self.log.state(range)?.ok_or(InspectError::NoRange(range))?;
        let mut next = state.truncated.0 + 1;
        while next <= state.last_index {
            let entries = self.log.entries(range, next, state.last_index + 1, BATCH_SIZE)?;
            for entry in &entries {
                if !read(describe_entry(entry)) {
                    return Ok(());
                }
            }
            next += entries.len().max(1) as u64;
        }
        Ok(())
    }

    /// Everything that is stored under keys: of one range, or of all.
    pub fn keys(
        &self,
        range: Option<RangeId>,
        describe: Describe<'_>,
        read: Reader<'_>,
    ) -> Result<(), InspectError> {
        let (start, end) = match range {
            Some(range) => {
                let state = RangeState::load(&*self.entries, range)?;
                let descriptor = state.ok_or(InspectError::NoRange(range))?.descriptor;
                (descriptor.start, descriptor.end)
            }
            None => (Bytes::new(), Bytes::from_static(&[0xff])),
        };
        for space in Space::KEYED {
            for entry in self.entries.scan(keys::engine_span(space, &start, &end)) {
                let (engine_key, value) = entry?;
                let (key, suffix) = keys::decode_engine_key(&engine_key).ok_or_else(|| {
                    EngineError::Corrupt(format!("invalid engine key: {engine_key:?}"))
                })?;
                let what = describe(space, &suffix, &value);
                if !read(format!("{space:?} {} {what}", key.escape_ascii())) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

fn describe_state(state: &RangeState) -> String {
    let RangeState { descriptor, lease, applied, .. } = state;
    let member = |member: &Replica| match member.kind() {
        ReplicaKind::Voter => member.node().to_string(),
        kind => format!("{} ({kind:?})", member.node()),
    };
    let members: Vec<String> = descriptor.replicas.iter().map(member).collect();
    let lease = lease.as_ref().map_or_else(
        || "no lease".to_owned(),
        |lease| {
            format!(
                "lease {} of n{} until {}",
                lease.sequence,
                lease.node_id,
                lease.expiration_ts()
            )
        },
    );
    let merging = match &applied.merging {
        None => String::new(),
        Some(Merging::Takes(takes)) => format!("; about to take {}", takes.right.id()),
        Some(Merging::Frozen(frozen)) => format!("; frozen, {} takes it", RangeId(frozen.into)),
    };
    format!(
        "[{}, {}) generation {} on {}; {lease}; applied {} of term {}, closed {}, {} bytes{merging}",
        descriptor.start.escape_ascii(),
        descriptor.end.escape_ascii(),
        descriptor.generation,
        members.join(" "),
        applied.index,
        applied.term,
        Timestamp::from_raw(applied.closed_ts),
        applied.size.total(),
    )
}

fn describe_log(log: &GroupState) -> String {
    if log.last_index == 0 && log.replica_floor > 0 {
        return format!("replicas below {} were removed", log.replica_floor);
    }
    format!(
        "log from {} to {}, committed {} in term {}, engine durable through {}",
        log.truncated.0 + 1,
        log.last_index,
        log.hard_state.commit,
        log.hard_state.term,
        log.durable_applied,
    )
}

fn describe_entry(entry: &Entry) -> String {
    let data = match entry.entry_type {
        EntryType::EntryNormal => &entry.data,
        EntryType::EntryConfChangeV2 | EntryType::EntryConfChange => &entry.context,
    };
    let what = match (data.is_empty(), Command::from_entry_data(data)) {
        (true, _) => "a leader begins".to_owned(),
        (false, None) => format!("{} bytes that are no command of this build", data.len()),
        (false, Some(command)) => describe_command(&command, data.len()),
    };
    format!("{} term {} {what}", entry.index, entry.term)
}

fn describe_command(command: &Command, bytes: usize) -> String {
    let Some(kind) = &command.kind else { return String::new() };
    let name = match kind {
        // `meridian debug` keeps its output stable across releases.
        CommandKind::SetGcThreshold(_) => "SetFloor",
        _ => kind.name(),
    };
    let mut text = format!("{name} under lease {}, {bytes} bytes", command.lease_sequence);
    if let Some((first, last)) = kind.span() {
        text += &format!(", keys {} to {}", first.escape_ascii(), last.escape_ascii());
    }
    if command.write_ts != 0 {
        text += &format!(", written at {}", Timestamp::from_raw(command.write_ts));
    }
    text
}
