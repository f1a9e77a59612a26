//! Transactional access to the catalog.
//!
//! The definitions that a transaction sees are a plain value (`overlay`, `definitions`). The other
//! modules are the steps that wait: they resolve names (`names`), lease descriptors (`acquire`), take
//! schema locks (`locks`), write changes (`write`) and check all this at the commit (`commit`).
//!
//! - SCHEMA-STORE-1. Every descriptor that a statement uses is either leased, which sets a commit
//!   deadline, or read by the transaction itself.
//! - SCHEMA-STORE-2. A transaction takes a table's schema lock before changing it, unless it
//!   created the table.
//! - SCHEMA-STORE-3. Descriptor, names and schema lock change in the same transaction as the rows
//!   they describe.
//! - SCHEMA-STORE-4. A statement neither starts nor completes with a read timestamp past a lease's
//!   end, where rows may belong to another table version. HAZARD: rows streamed before the
//!   timestamp advanced are followed by 40001.

mod acquire;
mod allocate;
mod browse;
mod children;
mod cold;
mod commit;
pub mod commit_mark;
mod definitions;
mod dependents;
mod drafts;
mod epoch;
pub mod event_triggers;
mod fork;
mod glance;
mod locks;
mod names;
mod objects;
mod one_version;
mod overlay;
mod overloads;
mod publications;
mod publish;
mod release;
mod remote;
mod reuse;
mod role_scope;
mod roles;
mod routines;
mod row_locks;
pub mod schema_notes;
mod schemas;
mod shared;
mod shares;
mod snapshots;
mod stored;
mod used;
mod versions;
mod write;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sql_catalog::descriptor::database::{DatabaseId, QualifiedTableId};
use sql_catalog::descriptor::rights::BOOTSTRAP_ROLE;
use sql_catalog::descriptor::{Descriptor, TableId};
use sql_records::keys;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::{Memory, Reservation};
use sql_values::types::DatabaseLocale;
use txn::db::TxnHandle;

use crate::deadlock::Holder;
pub use crate::deadlock::SessionWaits;
use crate::lease::Leases;
use crate::level::Level;
use crate::presence::Presence;
use crate::schema_lock::{self, SchemaLockGuard};
use crate::schema_notices::SchemaNames;
use crate::statistics::TxnStatistics;
use acquire::decoded;
pub use definitions::{Binding, Confirmation, Definitions};
use dependents::Searches;
pub use dependents::copies_in;
pub use epoch::CatalogEpoch;
pub use overlay::Overlay;
pub use publications::{MAX_PUBLICATIONS, PublicationLock};
pub use publish::Staged;
pub(crate) use publish::with_recording;
pub use release::LockMark;
pub use reuse::CatalogBuffers;
pub(crate) use roles::roles_in;
pub use roles::{MAX_ROLES, RoleChanges};
pub use schemas::schema_exists;
pub use shared::TableUse;
use stored::find_name;
pub(crate) use stored::relations;
pub use stored::{descriptors_of, roles_now};
use used::{Access, Freshness, Used};
pub(crate) use write::names_of;

/// The OID stored for a built-in schema that was dropped.
pub(crate) const DROPPED: u32 = 0;

/// A name that is looked up: schema and table.
pub type QualifiedName = (String, String);

/// A schema lock under which the transaction changes a table.
#[derive(Clone, Copy)]
struct Entered {
    /// The level at which it is shut.
    level: Level,
    /// When the transaction first used the table.
    since: LockMark,
    /// Set while other transactions may hold it too.
    share: Option<schema_lock::sharing::Share>,
}

/// What the catalog needs to know about the running statement.
#[derive(Clone, Copy, Debug, Default)]
pub struct Statement {
    /// The statement is DDL.
    pub changes_schema: bool,
    /// It is the first of its transaction.
    pub is_first: bool,
    /// Its transaction is READ ONLY.
    pub is_read_only: bool,
}

/// A session's schema locks, held across retries until the transaction ends.
#[derive(Default)]
pub struct SchemaLocks(BTreeMap<TableId, SchemaLockGuard>);

impl SchemaLocks {
    /// How long the victim of a deadlock waits before it takes its schema locks again.
    pub const DEADLOCK_BACKOFF: Duration = schema_lock::DEADLOCK_BACKOFF;

    /// True if the session holds no schema lock.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Releases all schema locks.
    pub fn clear(&mut self) {
        self.0.clear();
    }

    /// Returns the tables whose schema lock heartbeat is unexpired.
    fn alive(&self) -> BTreeSet<TableId> {
        self.0.iter().filter(|(_, schema_lock)| schema_lock.is_alive()).map(|(id, _)| *id).collect()
    }
}

/// The catalog state of one transaction attempt. Its methods lease, lock and write definitions. Code
/// that only reads them needs no more than the [`Overlay`], to which it dereferences.
pub struct TxnCatalog {
    /// Table statistics, including the effects of this transaction.
    pub statistics: TxnStatistics,
    /// The indexes that the transaction has filled by ingestion.
    pub staged: Staged,
    overlay: Overlay,
    leases: Arc<Leases>,
    database: DatabaseId,
    /// `None` in the first database.
    presence: Option<Arc<Presence>>,
    /// Tables whose schema locks are released at commit.
    entered: BTreeMap<TableId, Entered>,
    /// The latest mark.
    mark: LockMark,
    role_changes: RoleChanges,
    /// The schema locks of the roles and the publications, if the commit has taken them.
    commit_locks: Vec<SchemaLockGuard>,
    /// Tables whose cutoffs are deleted at commit.
    cut_off: BTreeSet<TableId>,
    created: BTreeSet<TableId>,
    /// Tables whose schema locks this session holds from an earlier attempt and must not wait for.
    locked: BTreeSet<TableId>,
    /// See [`TxnCatalog::charge_browsing`].
    budget: Option<(Memory, usize)>,
    /// What the last browse has taken from it.
    reserved: Option<Reservation>,
    searches: Searches,
    /// The descriptors that the running statement gave a copy of a type, with the type's OID.
    copied_types: BTreeSet<(TableId, u32)>,
    /// The descriptors whose new subobjects may still await their OIDs.
    unnumbered: BTreeSet<TableId>,
    statement: Statement,
    /// The level at which the running statement changes descriptors.
    change_level: Level,
    holder: Arc<Holder>,
    /// Descriptors that writes have obeyed and that no lease protects. The commit checks them.
    unleased_writes: BTreeMap<TableId, Descriptor>,
    /// A function has run DDL or LOCK TABLE with this state.
    has_nested_change: bool,
    /// The transaction may have intents on the keys of names.
    has_written_names: bool,
    /// The running statement's changes, if event triggers wait for them.
    journal: Option<Box<event_triggers::Journal>>,
    /// The schemas that the transaction may have created or dropped.
    changed_schemas: SchemaNames,
    committing: bool,
    /// How long to wait for the change of a table.
    lock_timeout: Option<Duration>,
    /// Key prefixes to delete after the commit.
    pending_drops: Vec<Bytes>,
    /// The owner of new objects, and the roles descriptor with their default privileges.
    creator: (u32, Option<Descriptor>),
}

impl Deref for TxnCatalog {
    type Target = Overlay;

    fn deref(&self) -> &Overlay {
        &self.overlay
    }
}

impl TxnCatalog {
    /// Creates an empty catalog state for `database`.
    pub(crate) fn new(leases: Arc<Leases>, database: DatabaseId) -> Self {
        Self::with_holder(Holder::new(leases.clone()), leases, database)
    }

    fn with_holder(holder: Arc<Holder>, leases: Arc<Leases>, database: DatabaseId) -> Self {
        holder.holdings().set_database(database);
        TxnCatalog {
            overlay: Overlay::default(),
            holder,
            staged: Staged::default(),
            statistics: TxnStatistics::new(leases.statistics().clone(), database),
            leases,
            database,
            presence: None,
            entered: BTreeMap::new(),
            mark: LockMark::default(),
            role_changes: RoleChanges::default(),
            commit_locks: Vec::new(),
            cut_off: BTreeSet::new(),
            created: BTreeSet::new(),
            locked: BTreeSet::new(),
            budget: None,
            reserved: None,
            statement: Statement::default(),
            change_level: Level::Structure,
            unleased_writes: BTreeMap::new(),
            searches: Searches::default(),
            copied_types: BTreeSet::new(),
            unnumbered: BTreeSet::new(),
            has_nested_change: false,
            has_written_names: false,
            journal: None,
            changed_schemas: SchemaNames::default(),
            committing: false,
            lock_timeout: None,
            pending_drops: Vec::new(),
            creator: (BOOTSTRAP_ROLE, None),
        }
    }

    /// Returns the number of objects that the transaction has created and not dropped.
    pub fn new_objects(&self) -> usize {
        self.created.iter().filter(|id| self.overlay.used.contains_key(id)).count()
    }

    /// Returns the database ID.
    pub fn database(&self) -> DatabaseId {
        self.database
    }

    /// Returns the database's locale.
    pub fn locale(&self) -> DatabaseLocale {
        self.presence.as_ref().map(|known| known.database.locale.clone()).unwrap_or_default()
    }

    fn place(&self, id: TableId) -> QualifiedTableId {
        self.database.place(id)
    }

    /// Switches to historical reads. The transaction must not have read yet.
    pub fn set_historical(&mut self) {
        self.overlay.is_past = true;
        self.release_all_leases();
        self.forget_read();
    }

    /// A statement begins, which must see current privileges.
    pub fn begin_statement(&mut self) {
        self.overlay.begin_statement();
        self.forget_groups();
    }

    /// Describes the running statement.
    pub fn set_statement(&mut self, statement: Statement) {
        self.statement = statement;
        self.change_level = Level::Structure;
    }

    /// Declares that the running statement changes descriptors only at this level. Returns the
    /// previous one.
    pub fn set_change_level(&mut self, level: Level) -> Level {
        std::mem::replace(&mut self.change_level, level)
    }

    /// Returns the level at which the running statement changes descriptors.
    pub fn change_level(&self) -> Level {
        self.change_level
    }

    /// Limits subsequent waits for schema changes.
    pub fn set_lock_timeout(&mut self, limit: Option<Duration>) {
        self.lock_timeout = limit;
    }

    /// Records the schema locks that the session holds.
    pub fn set_schema_locks(&mut self, schema_locks: &SchemaLocks) {
        if schema_locks.0.is_empty() && self.locked.is_empty() {
            return;
        }
        let alive = schema_locks.alive();
        if alive != self.locked {
            self.holder.holdings().schema_locks = alive.iter().map(|id| id.0).collect();
            self.locked = alive;
        }
    }

    /// Records the session's temporary schema.
    pub fn set_temporary_schema(&mut self, schema: Option<(Arc<str>, u32)>) {
        self.overlay.temporary = schema;
    }

    fn enter(&mut self, mut used: Used) {
        if self.was_dropped(used.table.id) {
            return;
        }
        if let Some(edit) = self.role_changes.groups.get(&used.table.id) {
            // The stored version lacks the transaction's changes.
            let Some(own) = edit.own() else { return };
            used.table = own.clone();
        }
        if let Some(presence) = &self.presence {
            used.table = presence.seen(used.table);
        }
        used.table.types.hold();
        self.overlay.used.insert(used.table.id, used);
    }

    /// Returns all objects of a schema that have descriptors.
    #[txn::boxed]
    pub async fn relations(
        &mut self,
        txn: &mut TxnHandle,
        schema: &str,
    ) -> SqlResult<Vec<Descriptor>> {
        let mut found = Vec::new();
        for id in relations(txn, self.database, schema).await? {
            // Read rather than leased: the caller is about to change them.
            if self.overlay.used.get(&id).is_none_or(|used| used.is_browsed())
                && let Some(table) = decoded(
                    txn.get(keys::descriptor(self.database, id)).await,
                    self.leases.db().version(),
                )?
            {
                self.enter(Used::of(table));
            }
            found.extend(self.descriptor_by_id(txn, id).await?);
        }
        Ok(found)
    }

    /// Returns whether a schema change must acquire this descriptor before using it. A query
    /// acquires its tables after binding instead, so a `regclass` alone waits for no change.
    /// Any statement must look again at an object that may have been dropped (OBJECTS-1,
    /// OBJECTS-2).
    fn must_acquire(&self, id: TableId) -> bool {
        match (self.overlay.used.get(&id), self.statement.changes_schema) {
            (Some(used), true) => {
                // A function or type of an earlier statement may have other privileges by now.
                let is_outdated =
                    used.is_stale() && !used.table.is_relation() && !self.is_changed(id);
                used.is_browsed() || used.admits_drop() || is_outdated
            }
            (Some(used), false) => used.is_stale() && used.admits_drop(),
            (None, changes_schema) => changes_schema,
        }
    }

    /// Allocates IDs outside the transaction, so changes to different tables do not contend. Unused
    /// IDs are lost.
    #[txn::boxed]
    pub async fn allocate(&self, count: u32) -> SqlResult<u32> {
        self.leases.ids().allocate(self.leases.db(), count).await
    }

    /// Invalidates unleased state after a rollback to a savepoint. Keeps leases and schema locks.
    pub fn forget_read(&mut self) {
        self.overlay.snapshot = None;
        self.advance_statement();
    }

    /// Invalidates unleased state after a statement has taken a newer snapshot.
    pub fn advance_statement(&mut self) {
        self.overlay.forget_unleased();
    }

    /// Releases the leases after a final rollback, unblocking schema changes.
    pub fn release_all_leases(&mut self) {
        self.holder.holdings().leases.clear();
        self.overlay.used.clear();
        self.overlay.snapshot = None;
        self.overlay.is_whole = false;
    }
}

/// 40001 for a table that another transaction has changed.
pub fn concurrent_change() -> SqlError {
    let text = "could not serialize access due to a concurrent schema change";
    SqlError::new(SqlState::SERIALIZATION_FAILURE, text)
        .hint("The transaction might succeed if retried.")
}
