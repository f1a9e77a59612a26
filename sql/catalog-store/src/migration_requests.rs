//! What a node's sessions and its migration (`migration`) tell each other.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use sql_catalog::descriptor::database::DatabaseId;
use tokio::sync::Notify;

/// The databases that await a node's migration.
#[derive(Default)]
pub struct MigrationRequests {
    is_binding: AtomicBool,
    databases: Mutex<BTreeSet<DatabaseId>>,
    added: Notify,
}

impl MigrationRequests {
    /// True from the node's start until it has found all definitions bound (MIGRATION-4).
    pub fn is_binding(&self) -> bool {
        self.is_binding.load(Ordering::Acquire)
    }

    /// See [`Self::is_binding`].
    pub fn set_binding(&self, is_binding: bool) {
        self.is_binding.store(is_binding, Ordering::Release);
    }

    /// Asks for the migration of a database that has gained descriptors of an earlier release.
    pub(crate) fn add(&self, database: DatabaseId) {
        self.databases.lock().unwrap_or_else(PoisonError::into_inner).insert(database);
        self.added.notify_one();
    }

    /// Waits for a request. Cancellation loses none.
    pub async fn wait(&self) {
        self.added.notified().await;
    }

    /// Takes the requests.
    pub fn take(&self) -> BTreeSet<DatabaseId> {
        std::mem::take(&mut self.databases.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
