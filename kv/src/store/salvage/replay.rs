//! Applies the log entries that no surviving replica of a range has applied (STORE-SALVAGE-3).

use std::collections::BTreeSet;
use std::sync::Arc;

use super::survivor::Survivor;
use crate::engine::{EngineBatch, EngineError};
use crate::ids::{RangeId, StoreId};
use crate::log::{GroupState, LogError, RaftLog, group};
use crate::mutant::Mutant;
use crate::range::command::SubsumedRange;
use crate::range::descriptor::RangeDescriptor;
use crate::range::merge::Merging;
use crate::range::state::RangeState;
use crate::store::copies;
use crate::store::open::OpenError;
use crate::store::removal::is_removed;
use crate::store::shared::LostSpans;

/// Bytes of log entries applied in one batch.
const REPLAY_BYTES: u64 = 4 << 20;

/// One store's log of a range.
struct RangeLog {
    log: Arc<dyn RaftLog>,
    store: StoreId,
    is_outdated: bool,
    group: GroupState,
    /// Term and index of the last entry, which Raft compares in an election.
    last: (u64, u64),
}

impl RangeLog {
    fn load(store: &Survivor, range: RangeId) -> Result<Option<RangeLog>, LogError> {
        let Ok(log) = &store.log else { return Ok(None) };
        let group = log.state(range)?.unwrap_or_else(group::initial);
        let term = match group.last_index > group.truncated.0 {
            true => log.term(range, group.last_index)?,
            false => group.truncated.1,
        };
        let last = (term, group.last_index);
        let is_outdated = store.is_outdated;
        Ok(Some(RangeLog {
            log: log.clone(),
            store: store.ident.store(),
            is_outdated,
            group,
            last,
        }))
    }

    /// Whether the log has entries that follow `state`.
    fn continues(&self, state: &RangeState) -> bool {
        let range = state.descriptor.id();
        let applied = &state.applied;
        self.last.1 > applied.index
            && self.log.term(range, applied.index).ok() == Some(applied.term)
    }

    fn committed(&self) -> u64 {
        self.group.hard_state.commit.min(self.last.1)
    }
}

/// Advances the newest replica of each range and marks the complete ones. Returns the number of
/// entries applied.
pub(super) fn replay_all(
    stores: &mut [Survivor],
    mutation: &impl Fn(Mutant) -> bool,
) -> Result<u64, OpenError> {
    let mut pending: BTreeSet<RangeId> =
        stores.iter().flat_map(|store| store.replicas.keys().copied()).collect();
    let mut replayed = 0;
    while let Some(range) = pending.pop_first() {
        let mut logs = Vec::new();
        for store in stores.iter() {
            logs.extend(RangeLog::load(store, range)?);
        }
        let is_damaged = |store: &Survivor| store.lost.affects(&store.replicas[&range].descriptor);
        let mut holders: Vec<_> =
            stores.iter_mut().filter(|store| store.replicas.contains_key(&range)).collect();
        holders.sort_by_key(|store| store.replicas[&range].applied.index);
        // The older replicas must supply what the newest has lost (STORE-SALVAGE-5).
        let needed = holders.iter().rposition(|store| !is_damaged(store)).unwrap_or(0);
        for store in holders.into_iter().skip(needed) {
            let state = &store.replicas[&range];
            let applied = (state.applied.term, state.applied.index);
            let leader = logs.iter().filter(|log| log.last > applied).max_by_key(|log| log.last);
            let is_complete = can_elect(store, state, leader, &logs)?;
            // With a quorum, the most up-to-date log would win an election and commit all of its
            // entries. Without one, only a commit index proves that an entry was committed
            // (STORE-SALVAGE-3).
            let source = match is_complete {
                true => leader.map(|log| (log, log.last.1)),
                false => {
                    let usable = logs.iter().filter(|log| log.continues(state));
                    usable.map(|log| (log, log.committed())).max_by_key(|(_, last)| *last)
                }
            };
            if let Some((source, last)) = source.filter(|_| !mutation(Mutant::SalvageSkipsLog)) {
                // A replayed split creates a range whose own log may have more.
                pending.extend(apply(store, range, &*source.log, last)?);
                replayed += last.saturating_sub(applied.1);
            }
            if is_complete || mutation(Mutant::SalvageTrustsMinority) {
                store.complete.insert(range);
            }
        }
    }
    exclude_frozen(stores);
    Ok(replayed)
}

/// Whether the survivors are a quorum of every configuration from `state` to the end of the most
/// up-to-date log. By Raft's election rule, that log then has every committed entry.
fn can_elect(
    store: &Survivor,
    state: &RangeState,
    leader: Option<&RangeLog>,
    logs: &[RangeLog],
) -> Result<bool, OpenError> {
    if !is_quorum(&state.descriptor, logs) {
        return Ok(false);
    }
    // No log goes beyond the applied state, so it already has every committed entry.
    let Some(leader) = leader else { return Ok(true) };
    if !leader.continues(state) {
        return Ok(false);
    }
    // Apply to a copy, to find each configuration and merge without changing the store.
    let range = state.descriptor.id();
    let mut state = state.clone();
    while state.applied.index < leader.last.1 {
        let next = state.applied.index + 1;
        for entry in leader.log.entries(range, next, leader.last.1 + 1, REPLAY_BYTES)? {
            let outcome = state.apply(&entry, &mut EngineBatch::default(), &|_| false)?;
            let Ok(effects) = outcome else { continue };
            if (effects.members && !is_quorum(&state.descriptor, logs))
                || effects.taken.is_some_and(|taken| !can_absorb(store, &taken))
            {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

fn is_quorum(range: &RangeDescriptor, logs: &[RangeLog]) -> bool {
    // An outdated copy or a removed replica may lack entries that it acknowledged.
    let present: Vec<u64> = logs
        .iter()
        .filter(|log| !log.is_outdated && !is_removed(range, log.store, log.group.replica_floor))
        .filter_map(|log| Some(range.replica_on(log.store)?.replica_id))
        .collect();
    let is_majority =
        |voters: &[u64]| 2 * voters.iter().filter(|id| present.contains(id)).count() > voters.len();
    let conf = range.conf_state();
    is_majority(&conf.voters)
        && (conf.voters_outgoing.is_empty() || is_majority(&conf.voters_outgoing))
}

fn can_absorb(store: &Survivor, taken: &SubsumedRange) -> bool {
    let right = store.replicas.get(&taken.right.id());
    right.is_some_and(|right| right.applied.lease_index >= taken.lease_index)
}

/// Applies the entries through `last`. Returns the ranges that splits have created.
fn apply(
    store: &mut Survivor,
    range: RangeId,
    log: &dyn RaftLog,
    last: u64,
) -> Result<Vec<RangeId>, OpenError> {
    let mut state = store.replicas.remove(&range).expect("the store was chosen for this replica");
    let mut created = Vec::new();
    while state.applied.index < last {
        let mut batch = EngineBatch::default();
        for entry in log.entries(range, state.applied.index + 1, last + 1, REPLAY_BYTES)? {
            if batch.copied_bytes() >= REPLAY_BYTES as usize {
                break;
            }
            let Ok(effects) = state.apply(&entry, &mut batch, &|_| false)? else { continue };
            if let Some(right) = effects.created {
                created.push(right.descriptor.id());
                store.replicas.insert(right.descriptor.id(), *right);
            }
            if let Some(taken) = effects.taken {
                let id = taken.right.id();
                let is_whole = can_absorb(store, &taken);
                let right = store.replicas.remove(&id).filter(|_| is_whole).ok_or_else(|| {
                    EngineError::Corrupt(format!("{range} cannot merge incomplete {id}"))
                })?;
                state.absorb(&right, &mut batch);
            }
        }
        fill_copies(store, &mut batch)?;
        state.save_applied(&mut batch);
        store.engine.apply(batch)?;
    }
    store.replicas.insert(range, state);
    Ok(created)
}

/// Completes a batch's copies. The store cannot supply the keys of those that fail
/// (STORE-SALVAGE-5).
fn fill_copies(store: &mut Survivor, batch: &mut EngineBatch) -> Result<(), EngineError> {
    let view = store.engine.snapshot();
    let read = |key: &[u8]| match view.get(key) {
        Err(error) if error.is_confined() => Ok(None),
        found => found,
    };
    let failed = batch.fill_copies(read, &|_| false)?;
    if !failed.is_empty() {
        let mut lost = store.lost.entries.clone();
        for copy in &failed {
            copies::add_failed(&mut lost, copy);
        }
        store.lost = LostSpans::new(lost);
    }
    Ok(())
}

/// The history of a frozen range continues in its left neighbour's log. It is complete only if
/// that neighbour is complete and has not merged it.
fn exclude_frozen(stores: &mut [Survivor]) {
    let mut unmerged = BTreeSet::new();
    for store in stores.iter() {
        for state in store.complete.iter().filter_map(|range| store.replicas.get(range)) {
            if let Some(Merging::Takes(takes)) = &state.applied.merging {
                unmerged.insert(takes.right.id());
            }
        }
    }
    for store in stores {
        for (range, state) in &store.replicas {
            if matches!(state.applied.merging, Some(Merging::Frozen(_)))
                && !unmerged.contains(range)
            {
                store.complete.remove(range);
            }
        }
    }
}
