//! Divides a node's concurrent runs of schedules among roles.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use sql_catalog::descriptor::roles::Roles;
use sql_records::jobs::is_backup_statement;

/// The runs of superusers' backups, and as many of their other statements. No other run can take
/// these slots.
const RESERVED_RUNS: usize = 8;
/// The runs of all other schedules together.
const SHARED_RUNS: usize = 16;
/// One role's part of those.
const RUNS_PER_ROLE: usize = 4;

/// The slots that a run competes for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Share {
    Backup,
    Reserved,
    Role(u32),
}

impl Share {
    /// Classifies a run by its owner and its statement. A TTL run is never reserved, because other
    /// roles' rows and triggers decide how long it takes.
    pub(super) fn of(roles: &Roles, owner: u32, is_ttl: bool, statement: &str) -> Share {
        match !is_ttl && roles.authority(owner).is_superuser {
            true if is_backup_statement(statement) => Share::Backup,
            true => Share::Reserved,
            false => Share::Role(owner),
        }
    }
}

/// The runs that a node has started or adopted. Clones share the counts.
#[derive(Clone, Default)]
pub(super) struct Slots(Arc<Mutex<BTreeMap<Share, usize>>>);

/// One run's slot, which is freed on drop.
pub(super) struct Slot(Slots, Share);

impl Slots {
    fn counts(&self) -> MutexGuard<'_, BTreeMap<Share, usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes a slot, if the share has room.
    pub(super) fn take(&self, share: Share) -> Option<Slot> {
        let mut counts = self.counts();
        let own = counts.get(&share).copied().unwrap_or(0);
        let shared: usize = counts.range(Share::Role(0)..).map(|(_, count)| count).sum();
        let has_room = match share {
            Share::Backup | Share::Reserved => own < RESERVED_RUNS,
            Share::Role(_) => own < RUNS_PER_ROLE && shared < SHARED_RUNS,
        };
        has_room.then(|| {
            counts.insert(share, own + 1);
            Slot(self.clone(), share)
        })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut counts = self.0.counts();
        if let Some(count) = counts.remove(&self.1).filter(|count| *count > 1) {
            counts.insert(self.1, count - 1);
        }
    }
}
