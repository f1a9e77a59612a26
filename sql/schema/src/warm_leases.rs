//! Chooses the schema leases that a node renews while no transaction uses them.
//!
//! Taking a lease costs a commit in the catalog's region. In a database with regions, a
//! node therefore keeps it for [`KEEP_WARM`] after its last use. A change revokes it like any other.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use sql_catalog::descriptor::database::QualifiedTableId;
use txn::db::Db;
use txn::{Env, Timestamp};

use crate::nearby::{self, KEEP_WARM};

/// The most leases that a node keeps in this way. Further ones lapse when idle.
const MAX_WARM: usize = 1_000;

/// The last use of each lease.
#[derive(Default)]
pub(crate) struct WarmLeases(Mutex<BTreeMap<QualifiedTableId, Timestamp>>);

impl WarmLeases {
    pub(crate) fn note_use(&self, env: &Env, table: QualifiedTableId, now: Timestamp) {
        if !env.regions.are_several() {
            return;
        }
        let mut uses = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if uses.len() < MAX_WARM || uses.contains_key(&table) {
            uses.insert(table, now);
        }
    }

    /// Returns the tables whose leases are worth keeping, and forgets the others.
    pub(crate) fn wanted(&self, db: &Db, env: &Env, now: Timestamp) -> Vec<QualifiedTableId> {
        let mut uses = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        uses.retain(|table, used| {
            now < used.saturating_add(KEEP_WARM)
                && nearby::regions_of(db, env, table.database).is_some()
        });
        uses.keys().copied().collect()
    }
}
