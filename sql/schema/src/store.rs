//! Transactional access to the catalog.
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
pub mod commit_mark;
mod definitions;
mod dependents;
mod drafts;
mod epoch;
pub mod event_triggers;
mod fork;
mod glance;
mod locks;
mod objects;
mod one_version;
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
mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use sql_catalog::descriptor::database::{Database, DatabaseId, QualifiedTableId};
use sql_catalog::descriptor::rights::{BOOTSTRAP_ROLE, Rights, Securable};
use sql_catalog::descriptor::roles::{ROLES, Roles};
use sql_catalog::descriptor::{
    Descriptor, Header, IndexId, Object, ObjectKind, TableDescriptor, TableId,
};
use sql_rows::{OrSql, row};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::{Memory, Reservation};
use sql_values::types::DatabaseLocale;
use txn::db::{CommitDeadline, Db, TxnError, TxnHandle, TxnOptions};
use txn::{Mutant, Timestamp};

use crate::comments;
use crate::deadlock::Holder;
pub use crate::deadlock::SessionWaits;
use crate::lease::Leases;
use crate::lease_state::{Lease, Period};
use crate::level::{Level, is_object, reads_alike};
use crate::presence::Presence;
use crate::schema_lock::{self, SchemaLockGuard};
use crate::schema_notices::SchemaNames;
use crate::snapshot::Snapshot;
use crate::statistics::TxnStatistics;
use crate::{ALL_ROWS, codec, databases, keys, links, pending_drops, staging};
use acquire::{FoundTable, decoded};
pub use definitions::{Binding, Confirmation, Definitions};
use dependents::Searches;
pub use dependents::copies_in;
pub use epoch::CatalogEpoch;
pub use publications::{MAX_PUBLICATIONS, PublicationLock};
pub use publish::Staged;
pub(crate) use publish::with_recording;
pub use release::LockMark;
pub use reuse::CatalogBuffers;
pub(crate) use roles::roles_in;
pub use roles::{MAX_ROLES, RoleChanges};
pub use schemas::schema_exists;
pub use shared::TableUse;

/// The OID stored for a built-in schema that was dropped.
pub(crate) const DROPPED: u32 = 0;

/// A name that is looked up: schema and table.
pub type QualifiedName = (String, String);

#[derive(Clone)]
struct Used {
    table: Descriptor,
    /// The lease at level `Structure`.
    lease: Option<Lease>,
    /// The lease at level `Writes`.
    write_lease: Option<Lease>,
    /// When each of the two leases was taken.
    leased_since: [LockMark; 2],
    /// The lease at level `RowLocks`, and when it was taken. It does not limit the commit.
    lock_lease: Option<(Lease, LockMark)>,
    /// No such lease was available; see `unleased_writes`.
    writes_unleased: bool,
    /// The version at the snapshot when the table was leased, if it existed there.
    snapshot_version: Option<u64>,
    /// Otherwise the last read timestamp at which it was found absent.
    absent_at: Option<Timestamp>,
    /// It has only been looked at, and nothing keeps it from changing.
    is_browsed: bool,
    /// It is browsed, and only for the current statement (`glance`).
    is_glanced: bool,
    /// The current statement has not yet looked for newer privileges.
    is_stale: bool,
    /// It is stale only because the statement has waited, and may be in use (`one_version`).
    is_rechecked: bool,
    /// The transaction may have accessed rows with it, rather than only looked it up.
    is_in_use: bool,
    /// The transaction found no fence on the table, and its commit depends on that.
    is_unfenced: bool,
    /// A first child of the table would have to wait for this transaction (CHILDREN-3).
    stays_childless: bool,
    /// While this lasts, the table has no newer version (`shared`).
    period: Option<Period>,
}

impl Used {
    /// A descriptor that the transaction has read or written itself.
    fn of(table: Descriptor) -> Used {
        Used {
            table,
            lease: None,
            write_lease: None,
            leased_since: Default::default(),
            lock_lease: None,
            writes_unleased: false,
            snapshot_version: None,
            absent_at: None,
            is_browsed: false,
            is_glanced: false,
            is_stale: false,
            is_rechecked: false,
            is_in_use: false,
            is_unfenced: false,
            stays_childless: false,
            period: None,
        }
    }

    fn leases(&self) -> impl Iterator<Item = &Lease> {
        self.lease.iter().chain(&self.write_lease)
    }

    fn lacks_write_protection(&self) -> bool {
        self.lease.is_some() && self.write_lease.is_none() && !self.writes_unleased
    }
}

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

/// The catalog state of one transaction attempt.
pub struct TxnCatalog {
    /// Table statistics, including the effects of this transaction.
    pub statistics: TxnStatistics,
    /// The indexes that the transaction has filled by ingestion.
    pub staged: Staged,
    leases: Arc<Leases>,
    database: DatabaseId,
    /// `None` in the first database.
    presence: Option<Arc<Presence>>,
    /// All databases, if they have been read.
    databases: Option<Vec<Database>>,
    used: BTreeMap<TableId, Used>,
    names: BTreeMap<QualifiedName, TableId>,
    /// `names` may lack the tables that are browsed or have a [`Used::period`].
    lacks_names: bool,
    /// Leased objects that another transaction has dropped (`objects`).
    dropped: Vec<TableId>,
    /// Changed or created here: never leased.
    changing: BTreeSet<TableId>,
    /// Tables whose schema locks are released at commit.
    entered: BTreeMap<TableId, Entered>,
    /// The latest mark.
    mark: LockMark,
    role_changes: RoleChanges,
    /// The schema locks of the roles and the publications, if the commit has taken them.
    commit_locks: Vec<SchemaLockGuard>,
    /// Tables whose fences are deleted at commit.
    fenced: BTreeSet<TableId>,
    created: BTreeSet<TableId>,
    /// Tables whose schema locks this session holds from an earlier attempt and must not wait for.
    locked: BTreeSet<TableId>,
    /// The catalog with the transaction's changes, if it has needed that (`browse`).
    snapshot: Option<Snapshot>,
    /// The running statement has browsed, so all descriptors in `snapshot` count as known.
    is_whole: bool,
    /// The transaction has written comments that `snapshot` lacks.
    has_stale_comments: bool,
    /// A statement has listed the objects of a schema.
    has_listed: AtomicBool,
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
    /// User-defined schemas and their OIDs, if loaded.
    schemas: Option<BTreeMap<String, u32>>,
    /// The session's temporary schema, which may be younger than the transaction.
    temporary: Option<(Arc<str>, u32)>,
    /// The transaction reads a historical snapshot, which is immutable and needs no lease.
    is_past: bool,
    committing: bool,
    /// How long to wait for the change of a table.
    lock_timeout: Option<Duration>,
    /// Key prefixes to delete after the commit.
    pending_drops: Vec<Bytes>,
    /// The owner of new objects, and the roles descriptor with their default privileges.
    creator: (u32, Option<Descriptor>),
}

impl TxnCatalog {
    /// Creates an empty catalog state for `database`.
    pub(crate) fn new(leases: Arc<Leases>, database: DatabaseId) -> Self {
        Self::with_holder(Holder::new(leases.clone()), leases, database)
    }

    fn with_holder(holder: Arc<Holder>, leases: Arc<Leases>, database: DatabaseId) -> Self {
        TxnCatalog {
            holder,
            staged: Staged::default(),
            statistics: TxnStatistics::new(leases.statistics().clone(), database),
            leases,
            database,
            presence: None,
            databases: None,
            used: BTreeMap::new(),
            names: BTreeMap::new(),
            lacks_names: false,
            dropped: Vec::new(),
            changing: BTreeSet::new(),
            entered: BTreeMap::new(),
            mark: LockMark::default(),
            role_changes: RoleChanges::default(),
            commit_locks: Vec::new(),
            fenced: BTreeSet::new(),
            created: BTreeSet::new(),
            locked: BTreeSet::new(),
            snapshot: None,
            is_whole: false,
            has_stale_comments: false,
            has_listed: AtomicBool::new(false),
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
            schemas: None,
            temporary: None,
            is_past: false,
            committing: false,
            lock_timeout: None,
            pending_drops: Vec::new(),
            creator: (BOOTSTRAP_ROLE, None),
        }
    }

    /// Returns the number of objects that the transaction has created and not dropped.
    pub fn new_objects(&self) -> usize {
        self.created.iter().filter(|id| self.used.contains_key(id)).count()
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
        self.is_past = true;
        self.release_all_leases();
        self.forget_read();
    }

    /// A statement begins, which must see current privileges.
    pub fn begin_statement(&mut self) {
        let mut has_glanced = false;
        for used in self.used.values_mut() {
            (used.is_stale, used.is_rechecked, used.is_in_use) = (true, false, true);
            has_glanced |= used.is_glanced;
        }
        if has_glanced {
            self.forget_glances();
        }
        self.forget_groups();
    }

    /// Describes the running statement.
    pub fn set_statement(&mut self, statement: Statement) {
        (self.statement, self.change_level) = (statement, Level::Structure);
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
        self.temporary = schema;
    }

    /// The table that an index of this name belongs to.
    #[txn::boxed]
    pub async fn table_of_index(
        &mut self,
        txn: &mut TxnHandle,
        schema: &str,
        name: &str,
    ) -> FoundTable {
        match self.object(txn, schema, name).await? {
            Some(Object { kind: ObjectKind::Index, table, .. }) => {
                self.table_by_id(txn, table).await
            }
            _ => Ok(None),
        }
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
        let Header { id, schema, name, .. } = &*used.table;
        // Every statement of a plain role enters the roles, and none asks for them by name.
        if *id != ROLES && !used.is_browsed {
            self.names.insert((schema.clone(), name.clone()), *id);
        }
        self.lacks_names |= used.is_browsed;
        self.used.insert(*id, used);
    }

    fn forget(&mut self, id: TableId) {
        self.used.remove(&id);
        self.names.retain(|_, named| *named != id);
    }

    /// Forgets an object that no longer exists for the transaction (BROWSE-2).
    fn forget_dropped(&mut self, id: TableId) {
        self.forget(id);
        self.snapshot.iter_mut().for_each(|snapshot| snapshot.remove(id));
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
            if self.used.get(&id).is_none_or(|used| used.is_browsed)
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

    /// All databases, if they have been read.
    pub fn known_databases(&self) -> Option<&[Database]> {
        self.databases.as_deref()
    }

    /// Drops a database and schedules its keys for deletion. It has no sessions (`presence`), so no
    /// schema lock is needed.
    pub fn drop_database(&mut self, txn: &mut TxnHandle, database: &Database) -> SqlResult<()> {
        databases::forget(txn, &database.name)?;
        comments::put(txn, comments::SHARED, (database.id.0, 0), None)?;
        self.schedule_deletion(txn, keys::catalog_of(database.id).to_vec())?;
        self.schedule_deletion(txn, row::database_prefix(database.id))
    }

    /// Returns the descriptors that the transaction has used or browsed, in the order of their IDs.
    pub fn known(&self) -> impl Iterator<Item = &Descriptor> {
        let mut used = self.used.values().map(|used| &used.table).peekable();
        let browsed = self.browsed().into_iter().flat_map(Snapshot::all);
        let mut browsed = browsed.filter(|it| !self.used.contains_key(&it.id)).peekable();
        std::iter::from_fn(move || {
            let is_first = |it: &&Descriptor| used.peek().is_none_or(|next| it.id < next.id);
            browsed.next_if(is_first).inspect(|it| it.types.hold()).or_else(|| used.next())
        })
    }

    /// The descriptor with this ID, if the transaction knows it.
    pub fn known_by_id(&self, id: TableId) -> Option<&Descriptor> {
        match self.used.get(&id) {
            Some(used) => Some(&used.table),
            None => self.browsed()?.get(id).inspect(|object| object.types.hold()),
        }
    }

    /// True iff the transaction has changed a table, or is about to.
    pub fn is_changing(&self) -> bool {
        !self.changing.is_empty()
    }

    /// True iff the transaction has changed this table, or is about to.
    pub fn is_changed(&self, id: TableId) -> bool {
        self.changing.contains(&id)
    }

    /// The tables that the transaction has changed, or is about to.
    pub fn changed(&self) -> impl Iterator<Item = TableId> + '_ {
        self.changing.iter().copied()
    }

    /// Returns whether a schema change must acquire this descriptor before using it. A query
    /// acquires its tables after binding instead, so a `regclass` alone waits for no change.
    /// Any statement must look again at an object that may have been dropped (OBJECTS-1,
    /// OBJECTS-2).
    fn must_acquire(&self, id: TableId) -> bool {
        match (self.used.get(&id), self.statement.changes_schema) {
            (Some(used), true) => used.is_browsed || used.admits_drop(),
            (Some(used), false) => used.is_stale && used.admits_drop(),
            (None, changes_schema) => changes_schema,
        }
    }

    /// Allocates IDs outside the transaction, so changes to different tables do not contend. Unused
    /// IDs are lost.
    #[txn::boxed]
    pub async fn allocate(&self, count: u32) -> SqlResult<u32> {
        self.leases.ids().allocate(self.leases.db(), count).await
    }

    /// Sets the owner of new objects.
    pub fn set_creator(&mut self, role: u32, roles: Option<Descriptor>) {
        self.creator = (role, roles);
    }

    /// Returns the owner and default privileges of a new object.
    pub fn rights_of_new(&self, schema: &str, kind: Securable) -> Rights {
        let (owner, roles) = &self.creator;
        let roles = roles.as_ref().and_then(|table| table.roles());
        let grants = roles.and_then(|roles| roles.defaults_of(*owner, schema, kind));
        Rights { owner: *owner, grants }
    }

    /// Writes a new table, owned by the creating role.
    pub fn create(&mut self, txn: &mut TxnHandle, new: impl Into<Descriptor>) -> SqlResult<()> {
        self.create_descriptor(txn, new.into())
    }

    fn create_descriptor(&mut self, txn: &mut TxnHandle, mut table: Descriptor) -> SqlResult<()> {
        if !table.is_routine_group() {
            table.rights.own = self.rights_of_new(&table.schema, table.securable());
            if !table.is_relation() && !table.is_type() {
                table.rights.own.grants = None;
            }
        }
        if let Some(relation) = table.relation_mut() {
            relation.locale = self.locale();
        }
        self.created.insert(table.id);
        self.changing.insert(table.id);
        self.write(txn, None, table)
    }

    /// Writes a table's next version and updates its name records.
    pub fn update(
        &mut self,
        txn: &mut TxnHandle,
        old: impl Into<Descriptor>,
        new: impl Into<Descriptor>,
    ) -> SqlResult<()> {
        self.update_descriptor(txn, &old.into(), new.into())
    }

    fn update_descriptor(
        &mut self,
        txn: &mut TxnHandle,
        old: &Descriptor,
        mut table: Descriptor,
    ) -> SqlResult<()> {
        let (level, before) = match self.role_changes.groups.get(&old.id) {
            Some(edit) => (edit.level, None),
            // Other transactions still use the committed version.
            None => (
                self.locked_level(old.id).unwrap_or(Level::Structure),
                self.searches.committed(old.id),
            ),
        };
        if !level.permits(before.unwrap_or(old), &table) {
            return Err(SqlError::internal(format!("a change exceeds its level {level:?}")));
        }
        table.version = level.next_version(old.version);
        children::mark_growth(txn, old, &table)?;
        self.write(txn, Some(old), table)
    }

    fn write(
        &mut self,
        txn: &mut TxnHandle,
        old: Option<&Descriptor>,
        mut table: Descriptor,
    ) -> SqlResult<()> {
        table.database = self.database;
        self.carry_oids(old, &mut table);
        let named = old.map(roles_in).unwrap_or_default();
        roles_in(&table).difference(&named).for_each(|role| self.name_role(*role));
        codec::check_writable(old, &table, txn.version())?;
        self.check_outlives_nothing(&table)?;
        self.note_copied_types(old, &table);
        self.note_write(old, Some(&table));
        self.has_written_names = true;
        let (gone, here) = (old.map(names_of).unwrap_or_default(), names_of(&table));
        for (name, object) in &gone {
            if here.get(name) != Some(object) {
                txn.delete(keys::name(self.database, &name.0, &name.1)).or_sql()?;
            }
        }
        for (name, object) in here {
            if gone.get(&name) != Some(&object) {
                txn.put(keys::name(self.database, &name.0, &name.1), codec::encode_object(object))
                    .or_sql()?;
            }
        }
        schema_notes::replaced(txn, self.database, old)?;
        if let Some((edit, old)) = self.role_changes.groups.get_mut(&table.id).zip(old) {
            edit.change(txn, old, Some(&table))?;
        } else {
            links::write(txn, old, Some(&table))?;
            let key = keys::descriptor(self.database, table.id);
            txn.put(key, codec::encode_table(&table)).or_sql()?;
        }
        if old.is_some() {
            self.names.retain(|_, id| *id != table.id);
        }
        self.snapshot.iter_mut().for_each(|snapshot| snapshot.insert(table.clone()));
        self.enter(Used::of(table));
        Ok(())
    }

    /// Schedules a dropped index's entries for deletion after the commit.
    pub fn drop_index(
        &mut self,
        txn: &mut TxnHandle,
        table: &TableDescriptor,
        index: IndexId,
    ) -> SqlResult<()> {
        let mut prefixes = table.span_ids(index).map(|id| row::index_prefix(table.place(), id));
        prefixes.try_for_each(|prefix| self.schedule_deletion(txn, prefix))
    }

    fn schedule_deletion(&mut self, txn: &mut TxnHandle, prefix: Vec<u8>) -> SqlResult<()> {
        pending_drops::record(&self.leases, txn, &prefix).or_sql()?;
        self.pending_drops.push(prefix.into());
        Ok(())
    }

    /// Removes a table from the catalog and schedules its rows for deletion after the commit.
    pub fn drop_table(&mut self, txn: &mut TxnHandle, old: impl Into<Descriptor>) -> SqlResult<()> {
        self.drop_descriptor(txn, &old.into())
    }

    fn drop_descriptor(&mut self, txn: &mut TxnHandle, table: &Descriptor) -> SqlResult<()> {
        let needed = if is_object(table) { Level::Writes } else { Level::Structure };
        if self.entered.get(&table.id).is_some_and(|entered| entered.level > needed) {
            return Err(SqlError::internal("a table is dropped without waiting for its readers"));
        }
        self.has_written_names = true;
        for name in names_of(table).keys() {
            txn.delete(keys::name(self.database, &name.0, &name.1)).or_sql()?;
        }
        self.note_write(Some(table), None);
        schema_notes::replaced(txn, self.database, Some(table))?;
        if let Some(edit) = self.role_changes.groups.get_mut(&table.id) {
            edit.change(txn, table, None)?;
            self.forget_dropped(table.id);
            return Ok(());
        }
        links::write(txn, Some(table), None)?;
        self.statistics.drop_table(txn, table)?;
        if let Some(table) = table.relation() {
            crate::schedules::delete_ttl(txn, table)?;
            self.drop_commit_mark(txn, table)?;
        }
        txn.delete(keys::descriptor(self.database, table.id)).or_sql()?;
        match table.sequence() {
            Some(sequence) if !sequence.is_with_data => {
                txn.delete(keys::state(self.database, table.id)).or_sql()?;
            }
            None if !table.is_relation() => {}
            // The drop writes only system keys, which a full disk still accepts.
            _ => self.schedule_deletion(txn, row::table_prefix(table.place()))?,
        }
        self.forget_dropped(table.id);
        Ok(())
    }

    /// Invalidates unleased state after a rollback to a savepoint. Keeps leases and schema locks.
    pub fn forget_read(&mut self) {
        self.snapshot = None;
        self.advance_statement();
    }

    /// Invalidates unleased state after a statement has taken a newer snapshot.
    pub fn advance_statement(&mut self) {
        self.is_whole = false;
        (self.schemas, self.databases) = (None, None);
        let mut has_unleased = false;
        for used in self.used.values_mut() {
            (used.is_stale, used.is_rechecked) = (true, false);
            has_unleased |= used.lease.is_none();
        }
        if has_unleased {
            self.used.retain(|_, used| used.lease.is_some());
            let used = &self.used;
            self.names.retain(|_, id| used.contains_key(id));
        }
    }

    /// Fails with 40001 if a table in use was changed concurrently. The transaction could not
    /// commit anyway; this explains errors that it meets earlier in reads outside its snapshot.
    #[txn::boxed]
    pub async fn check_current(&self) -> SqlResult<()> {
        let used = self
            .used
            .iter()
            .filter(|(id, used)| **id != ROLES && !used.is_browsed && !self.changing.contains(id))
            .filter(|(_, used)| !used.admits_drop());
        let (keys, tables): (Vec<_>, Vec<_>) =
            used.map(|(id, used)| (keys::descriptor(self.database, *id), &used.table)).unzip();
        let mut beside = self.leases.db().begin(TxnOptions::default());
        for (table, now) in tables.into_iter().zip(beside.get_many(&keys).await.or_sql()?) {
            let now = now.map(|bytes| codec::read_table(&bytes, beside.version())).transpose()?;
            if now.is_none_or(|now| !Level::Structure.agrees(&now, table)) {
                let text =
                    format!("could not serialize access: \"{}\" has been changed", table.name);
                return Err(SqlError::new(SqlState::SERIALIZATION_FAILURE, text));
            }
        }
        Ok(())
    }

    /// Returns whether `read_ts` precedes the known end of every lease.
    pub fn covers(&self, read_ts: Timestamp) -> bool {
        self.used.values().all(|used| {
            used.absent_at.is_none_or(|at| at == read_ts)
                && used.lease.as_ref().is_none_or(|lease| read_ts < lease.end)
        })
    }

    /// Extends all leases past `read_ts` (SCHEMA-STORE-4). Fails with 40001 if a table may have
    /// changed.
    #[txn::boxed]
    pub async fn cover(&mut self, read_ts: Timestamp) -> SqlResult<()> {
        for Used { table, lease, absent_at, .. } in self.used.values_mut() {
            if absent_at.is_some_and(|at| at != read_ts) {
                // The snapshot has advanced, possibly to an earlier structure of the table.
                let options = TxnOptions { as_of: Some(read_ts), ..TxnOptions::default() };
                let key = keys::descriptor(self.database, table.id);
                *absent_at = match decoded(
                    self.leases.db().begin(options).get(key).await,
                    self.leases.db().version(),
                )? {
                    None if Box::pin(staging::was_loading(self.leases.db(), table, read_ts))
                        .await? =>
                    {
                        return Err(concurrent_change());
                    }
                    None => Some(read_ts),
                    Some(seen) if reads_alike(&seen, table) => None,
                    Some(_) => return Err(concurrent_change()),
                };
            }
            let Some(lease) = lease.as_mut().filter(|lease| lease.end <= read_ts) else { continue };
            lease.end = lease.end.max(self.leases.extended(lease).await.unwrap_or_default());
            if objects::is_void(&self.leases, lease, read_ts).await? {
                lease.end = Timestamp::MAX;
            }
            if lease.end <= read_ts && !self.leases.env().mutation(Mutant::CommitPastSchemaLease) {
                return Err(sql_rows::from_txn(TxnError::DeadlineExceeded));
            }
        }
        Ok(())
    }

    /// Releases the leases after a final rollback, unblocking schema changes.
    pub fn release_all_leases(&mut self) {
        self.holder.holdings().leases.clear();
        self.used.clear();
        self.names.clear();
        (self.snapshot, self.is_whole) = (None, false);
    }

    /// Bounds the commit by the end of each lease, including later renewals.
    #[txn::boxed]
    pub async fn bind_commit(&mut self, txn: &mut TxnHandle) -> SqlResult<()> {
        if let Some(presence) = &self.presence {
            presence.bind(txn)?;
        }
        for (load, _) in &self.staged.loads {
            if load.is_pending(txn).await? {
                return Err(SqlError::internal("a load was not applied before the commit"));
            }
        }
        if self.is_changing() || !self.role_changes.named.is_empty() {
            self.number_new_subobjects(txn).await?;
            Box::pin(self.finish_commit_marks(txn)).await?;
            // This may wait for open DDL, so it precedes the locks that must be brief.
            Box::pin(self.write_groups(txn)).await?;
            Box::pin(self.write_roles(txn)).await?;
            Box::pin(self.write_markers(txn)).await?;
            Box::pin(self.write_publications(txn)).await?;
            Box::pin(self.write_homes(txn)).await?;
            Box::pin(self.validate_searches(txn)).await?;
        }
        while let Some((id, then)) = self.unleased_writes.pop_first() {
            let key = keys::descriptor(self.database, id);
            let now = decoded(Box::pin(txn.get(key.clone())).await, self.leases.db().version())?;
            if now.is_none_or(|now| !Level::Writes.agrees(&then, &now)) {
                return Err(concurrent_change());
            }
            txn.rely_on(&key);
        }
        self.leave_shares();
        while let Some((table, _)) = self.entered.pop_first() {
            schema_lock::release_in(txn, table)?;
        }
        while let Some(table) = self.fenced.pop_first() {
            txn.delete(keys::fence(table)).or_sql()?;
        }
        let mut read_at: Option<Timestamp> = None;
        for used in self.used.values_mut() {
            for lease in used.lease.iter_mut().chain(&mut used.write_lease) {
                // A function gave the lease up and was cancelled before its fork was merged.
                if lease.is_surrendered() {
                    return Err(concurrent_change());
                }
                // The time only decides whether to renew. It is read again after a renewal.
                let now = read_at.unwrap_or_else(|| self.leases.env().clock.now());
                let end = match Leases::distant_end(lease, now) {
                    None => self.leases.extended_at(lease, now).await,
                    known => known,
                };
                read_at = (end == Some(lease.end)).then_some(now);
                lease.end = lease.end.max(end.unwrap_or_default());
                if lease.end == Timestamp::MAX
                    || is_object(&lease.table)
                        && Box::pin(objects::is_void(&self.leases, lease, now)).await?
                {
                    continue;
                }
                if !self.leases.env().mutation(Mutant::CommitPastSchemaLease) {
                    txn.commit_before(CommitDeadline::clone(&lease.deadline));
                }
            }
        }
        self.committing = true;
        Ok(())
    }

    /// Records the commit's outcome: its timestamp, or `None` if it failed.
    pub fn commit_settled(&mut self, committed: Option<Timestamp>) {
        self.committing = false;
        let pending_drops = std::mem::take(&mut self.pending_drops);
        let Some(at) = committed else { return };
        self.leases.relied_on_at(at);
        self.statistics.committed(at);
        self.clear_leases_of_dropped();
        self.staged.restored.iter().for_each(|database| self.leases.migration.add(*database));
        for prefix in pending_drops {
            pending_drops::clear(&self.leases, prefix);
        }
    }
}

impl Drop for TxnCatalog {
    fn drop(&mut self) {
        if !self.committing {
            return;
        }
        // A lease without an end is that of a dropped object.
        let leases = self.used.values().flat_map(Used::leases);
        for lease in leases.filter(|lease| lease.end != Timestamp::MAX) {
            self.leases.doubt(lease);
        }
    }
}

/// 40001 for a table that another transaction has changed.
pub fn concurrent_change() -> SqlError {
    let text = "could not serialize access due to a concurrent schema change";
    SqlError::new(SqlState::SERIALIZATION_FAILURE, text)
        .hint("The transaction might succeed if retried.")
}

/// Returns the name records of a table and its indexes. An implicit primary key has none.
pub(crate) fn names_of(table: &Descriptor) -> BTreeMap<QualifiedName, Object> {
    let named = |kind, name: &str, oid| {
        ((table.schema.clone(), name.to_owned()), Object { kind, oid, table: table.id })
    };
    // A transition's indexes are named when it completes.
    let settled = table.relation().filter(|table| table.layout.transition.is_none());
    let building = settled.into_iter().flat_map(|table| &table.building);
    let indexes = table.indexes().iter().chain(building).filter(|index| !index.name.is_empty());
    let indexes = indexes.map(|index| named(ObjectKind::Index, &index.name, index.oid));
    indexes.chain([named(table.object_kind(), &table.name, table.id.0)]).collect()
}

async fn find_name(
    txn: &mut TxnHandle,
    database: DatabaseId,
    schema: &str,
    name: &str,
) -> SqlResult<Option<Object>> {
    match txn.get(keys::name(database, schema, name)).await.or_sql()? {
        Some(bytes) => codec::decode_object(&bytes).map(Some),
        None => Ok(None),
    }
}

/// Reads the committed roles, or `None` if only the bootstrap role exists.
#[txn::boxed]
pub async fn roles_now(db: &Db) -> SqlResult<Option<Roles>> {
    let mut txn = crate::nearby::begin_for_login(db);
    match txn.get(keys::descriptor(DatabaseId::FIRST, ROLES)).await.or_sql()? {
        Some(bytes) => Ok(codec::read_table(&bytes, txn.version())?.roles().cloned()),
        None => Ok(None),
    }
}

/// The descriptors of a database, as they are stored.
#[txn::boxed]
pub async fn descriptors_of(
    txn: &mut TxnHandle,
    database: DatabaseId,
) -> SqlResult<Vec<Descriptor>> {
    let (start, end) = keys::descriptors(database);
    let rows = txn.scan(start, end, ALL_ROWS).await.or_sql()?;
    rows.iter().map(|row| codec::read_table(&row.value, txn.version())).collect()
}

/// Lists a schema's relations from its name records.
pub(crate) async fn relations(
    txn: &mut TxnHandle,
    database: DatabaseId,
    schema: &str,
) -> SqlResult<Vec<TableId>> {
    let (start, end) = keys::names_in(database, schema);
    let rows = txn.scan(start, end, ALL_ROWS).await.or_sql()?;
    let mut found = Vec::new();
    for row in rows {
        let object = codec::decode_object(&row.value)?;
        if object.kind.has_descriptor() {
            found.push(object.table);
        }
    }
    Ok(found)
}
