//! Chooses the schema leases that a node renews while no transaction uses them.
//!
//! Taking a lease costs a commit in the catalog's region. In a database with regions, a
//! node therefore keeps it for [`KEEP_WARM`] after its last use. A change revokes it like any other.

use std::collections::BTreeMap;
use std::sync::PoisonError;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use crossbeam_utils::sync::ShardedLock;
use sql_catalog::descriptor::database::QualifiedTableId;
use txn::db::Db;
use txn::{Env, Timestamp};

use crate::nearby::{self, KEEP_WARM};

/// The most leases that a node keeps in this way. Further ones lapse when idle.
const MAX_WARM: usize = 1_000;

/// The raw timestamp of each lease's last use.
#[derive(Default)]
pub(crate) struct WarmLeases(ShardedLock<BTreeMap<QualifiedTableId, AtomicU64>>);

impl WarmLeases {
    pub(crate) fn note_use(&self, env: &Env, table: QualifiedTableId, now: Timestamp) {
        if !env.regions.are_several() {
            return;
        }
        let uses = self.0.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(used) = uses.get(&table) {
            used.store(now.raw(), Relaxed);
        } else if uses.len() < MAX_WARM {
            drop(uses);
            let mut uses = self.0.write().unwrap_or_else(PoisonError::into_inner);
            if uses.len() < MAX_WARM {
                uses.insert(table, AtomicU64::new(now.raw()));
            }
        }
    }

    /// Returns the tables whose leases are worth keeping, and forgets the others.
    pub(crate) fn wanted(&self, db: &Db, env: &Env, now: Timestamp) -> Vec<QualifiedTableId> {
        let mut uses = self.0.write().unwrap_or_else(PoisonError::into_inner);
        uses.retain(|table, used| {
            now < Timestamp::from_raw(*used.get_mut()).saturating_add(KEEP_WARM)
                && nearby::regions_of(db, env, table.database).is_some()
        });
        uses.keys().copied().collect()
    }
}
