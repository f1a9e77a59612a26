//! Reads and changes the roles descriptor, which all databases share.
//!
//! A transaction keeps its changes in memory and locks only their scopes (`role_scope`). The commit
//! merges them into the latest version.
//!
//! - STORE-ROLES-1. A transaction holds a replicated lock on each scope that it has changed. It
//!   fails with 40001 if another transaction changed the scope first.
//! - STORE-ROLES-2. Each statement sees the committed roles, with the transaction's own changes
//!   merged in.
//! - STORE-ROLES-3. A transaction that stores a reference to a role locks that role FOR KEY SHARE,
//!   and then finds that it still exists. DROP ROLE locks it FOR UPDATE, and then finds no
//!   reference.
//! - STORE-ROLES-4. The descriptor is written under its schema lock, which drains the nodes'
//!   caches. The commit takes that lock after it has stored its other writes, so it waits for no
//!   client meanwhile.
//!
//! DROP ROLE's search of all databases is outside its read set, so unrelated DDL cannot abort it.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use sql_catalog::descriptor::database::{Database, DatabaseId};
use sql_catalog::descriptor::publication::Publication;
use sql_catalog::descriptor::rights::Rights;
use sql_catalog::descriptor::roles::{ROLES, Roles};
use sql_catalog::descriptor::{Descriptor, TableId};
use sql_records::keys;
use sql_rows::OrSql;
use sql_rows::row::FIRST_USER_TABLE;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{
    Access, Condition, Flush, LockStrength, LockTimeout, Replicate, RowLock, TxnHandle, WaitPolicy,
};

use super::acquire::Found;
use super::role_scope::{self, Scope};
use super::routines::GroupEdit;
use super::{Freshness, SchemaLocks, TxnCatalog, Used, concurrent_change};
use crate::level::Level;
use crate::schema_lock::{self, SchemaLockGuard};
use crate::{ALL_ROWS, codec, databases};

/// Maximum number of roles. Every session subject to privilege checks loads them all.
pub const MAX_ROLES: usize = 10_000;

/// A transaction's uncommitted changes and references to roles. A rollback restores an earlier
/// value.
#[derive(Clone, Default)]
pub struct RoleChanges {
    pub(super) edit: Option<Edit>,
    /// The roles that the transaction refers to and has not locked yet.
    pub(super) named: BTreeSet<u32>,
    /// The roles that no other transaction can drop.
    kept: BTreeSet<u32>,
    /// The changed publications by OID, which the commit merges in the same way. `None` is a drop.
    pub(super) publications: BTreeMap<u32, Option<Publication>>,
    /// Their descriptor, if there are any.
    pub(super) publication_list: Option<TableId>,
    /// The empty list that has stood in for that descriptor, if the database had none.
    pub(super) draft_list: Option<Descriptor>,
    /// The feature flags that the commit creates.
    pub(super) draft_feature_flags: Vec<Descriptor>,
    /// The changes of routines that have overloads, which the commit merges too.
    pub(super) groups: BTreeMap<TableId, GroupEdit>,
}

/// The changes, as the difference between two versions of the descriptor.
#[derive(Clone)]
pub(super) struct Edit {
    /// A committed version, or `None` if there was none.
    base: Option<Descriptor>,
    /// That version with the transaction's changes.
    own: Descriptor,
}

/// Returns the roles that own, or have privileges on, an object or one of its parts.
pub(crate) fn roles_in(table: &Descriptor) -> BTreeSet<u32> {
    let of_rights = |rights: &Rights| {
        let grants = rights.grants.iter().flatten();
        Vec::from_iter(grants.flat_map(|it| [it.grantee, it.grantor]).chain([rights.owner]))
    };
    let all = table.rights.parts.values().chain([&table.rights.own]).flat_map(of_rights);
    let policies = table.relation().into_iter().flat_map(|table| &table.row_security.policies);
    let all = all.chain(table.publications().iter().map(|publication| publication.owner));
    all.chain(policies.flat_map(|policy| policy.roles.iter().copied())).collect()
}

/// Returns whether a membership in `scopes` is part of a cycle.
fn has_cycle(roles: &Roles, scopes: &BTreeSet<Scope>) -> bool {
    let mut own =
        roles.members.iter().filter(|it| scopes.contains(&Scope::Membership(it.role, it.member)));
    own.any(|known| roles.authority(known.role).is_member_of(known.member))
}

impl TxnCatalog {
    /// Returns the roles descriptor, or `None` if only the bootstrap role exists.
    #[txn::boxed]
    pub async fn roles(&mut self, txn: &mut TxnHandle) -> Found {
        self.descriptor_by_id(txn, ROLES).await
    }

    /// Returns the roles as the current statement sees them (STORE-ROLES-2).
    pub(super) async fn current_roles(&mut self, txn: &mut TxnHandle) -> Found {
        let used = self.overlay.used.get(&ROLES);
        if let Some(used) = used.filter(|used| !used.is_stale() && !used.is_browsed()) {
            return Ok(Some(used.table.clone()));
        }
        let committed = match self.leases.shared(self.place(ROLES), self.statement_time()) {
            Some((roles, _)) => Some(roles),
            None => self.committed_descriptor(txn, ROLES).await?,
        };
        if let Some(edit) = &self.role_changes.edit {
            self.role_changes.edit = Some(self.rebased(edit, committed.clone())?);
        }
        let own = self.role_changes.edit.as_ref().map(|edit| edit.own.clone());
        let Some(table) = own.or(committed) else { return Ok(None) };
        self.enter(Used::of(table));
        Ok(self.known_by_id(ROLES).cloned())
    }

    /// Returns the contents of a version, seen from the session's database.
    pub fn roles_of(&self, table: Option<&Descriptor>) -> Roles {
        self.roles_seen(table).into_owned()
    }

    fn roles_seen<'t>(&self, table: Option<&'t Descriptor>) -> Cow<'t, Roles> {
        let roles = table.and_then(Descriptor::roles).map(Cow::Borrowed).unwrap_or_default();
        match &self.presence {
            Some(presence) if roles.here != self.database => {
                Cow::Owned(roles.seen_from(&presence.database))
            }
            _ => roles,
        }
    }

    /// Moves changes onto a later committed version (STORE-ROLES-1).
    fn rebased(&self, edit: &Edit, committed: Option<Descriptor>) -> SqlResult<Edit> {
        let version = |table: &Option<Descriptor>| table.as_ref().map(|it| it.version);
        if version(&edit.base) == version(&committed) {
            return Ok(edit.clone());
        }
        let [base, own, theirs] = [edit.base.as_ref(), Some(&edit.own), committed.as_ref()]
            .map(|table| self.roles_seen(table));
        let scopes = role_scope::changed(&base, &own);
        if !scopes.is_disjoint(&role_scope::changed(&base, &theirs)) {
            return Err(concurrent_change());
        }
        let merged = role_scope::merge(&theirs, &own, &scopes);
        // Changes that are valid one by one may not be valid together. A retry reports the cause.
        if has_cycle(&merged, &scopes) || merged.roles.len() > MAX_ROLES {
            return Err(concurrent_change());
        }
        Ok(Edit { own: successor(committed.as_ref(), merged), base: committed })
    }

    /// Replaces the roles that the current statement has read with `new`, and locks what differs.
    #[txn::boxed]
    pub async fn change_roles(
        &mut self,
        txn: &mut TxnHandle,
        schema_locks: &mut SchemaLocks,
        new: Roles,
    ) -> SqlResult<()> {
        let seen = self.current_roles(txn).await?;
        let scopes = role_scope::changed(&self.roles_seen(seen.as_ref()), &new);
        if scopes.is_empty() {
            return Ok(());
        }
        let base = self.role_changes.edit.as_ref().map_or(seen, |edit| edit.base.clone());
        // A schema lock that the session holds is reused, or the commit would wait for it.
        if base.is_some() && self.holds_schema_lock(ROLES) {
            self.begin_change_at(txn, schema_locks, ROLES, Level::Privileges).await?;
        }
        self.lock_scopes(txn, role_scope::locks(&scopes, &new)).await?;
        let created = scopes.iter().filter_map(|scope| match scope {
            Scope::Role(role) => new.role(*role),
            _ => None,
        });
        let created: Vec<u32> = created.map(|role| role.oid).collect();
        let edit = Edit { own: successor(base.as_ref(), new), base };
        // The result is discarded: the rest of the statement may depend on the version that it read.
        self.rebased(&edit, self.committed_descriptor(txn, ROLES).await?)?;
        self.role_changes.kept.extend(created);
        self.overlay.changing.insert(ROLES);
        self.enter(Used::of(edit.own.clone()));
        self.role_changes.edit = Some(edit);
        Ok(())
    }

    /// Takes replicated locks.
    pub(super) async fn lock_scopes(
        &self,
        txn: &mut TxnHandle,
        locks: Vec<(Scope, LockStrength)>,
    ) -> SqlResult<()> {
        // A schema change limits its waits for rows. These locks stand for the objects themselves.
        let txn = &mut *txn.with((Replicate::Always, LockTimeout(self.lock_timeout)));
        for strength in [LockStrength::Update, LockStrength::NoKeyUpdate, LockStrength::KeyShare] {
            let wanted = locks.iter().filter(|(_, wanted)| *wanted == strength);
            let keys: Vec<_> = wanted.map(|(scope, _)| scope.key()).collect();
            if !keys.is_empty() {
                let lock = RowLock { strength, policy: WaitPolicy::Block, ..RowLock::UPDATE };
                txn.read_many(&keys, Access::Lock(lock)).await.or_sql()?;
            }
        }
        Ok(())
    }

    /// Records that the transaction may store a reference to a role (STORE-ROLES-3).
    pub fn name_role(&mut self, role: u32) {
        // The bootstrap role, the predefined roles and PUBLIC cannot be dropped.
        if TableId(role) >= FIRST_USER_TABLE && !self.role_changes.kept.contains(&role) {
            self.role_changes.named.insert(role);
        }
    }

    /// Keeps the named roles from being dropped (STORE-ROLES-3), or fails with 42704. Also
    /// locks the changed routines (STORE-ROUTINES-1). A statement calls this after its privilege checks.
    #[txn::boxed]
    pub async fn keep_named_roles(&mut self, txn: &mut TxnHandle) -> SqlResult<()> {
        if !self.role_changes.groups.is_empty() {
            Box::pin(self.lock_routines(txn)).await?;
        }
        let RoleChanges { named, kept, .. } = &self.role_changes;
        let named: Vec<u32> = named.difference(kept).copied().collect();
        if !named.is_empty() {
            let locks = named.iter().map(|role| (Scope::Role(*role), LockStrength::KeyShare));
            self.lock_scopes(txn, locks.collect()).await?;
            let committed = self.committed_descriptor(txn, ROLES).await?;
            let roles = committed.as_ref().and_then(Descriptor::roles);
            if let Some(role) =
                named.iter().find(|it| roles.and_then(|all| all.role(**it)).is_none())
            {
                let text = format!("role {role} was concurrently dropped");
                return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, text));
            }
        }
        self.role_changes.named.clear();
        self.role_changes.kept.extend(named);
        Ok(())
    }

    /// Waits for the transactions that refer to a role, and keeps others from doing so
    /// (STORE-ROLES-3). Then moves to the present and loads all descriptors of the session's
    /// database.
    #[txn::boxed]
    pub async fn begin_drop_of_role(&mut self, txn: &mut TxnHandle, role: u32) -> SqlResult<()> {
        let entry = |table: Option<Descriptor>| table?.roles()?.role(role).cloned();
        let before = entry(self.current_roles(txn).await?);
        self.lock_scopes(txn, vec![(Scope::Role(role), LockStrength::Update)]).await?;
        self.role_changes.kept.insert(role);
        self.overlay.used.entry(ROLES).and_modify(|used| used.freshness = Freshness::Stale);
        // The caller's privilege checks depend on the role's attributes.
        if entry(self.current_roles(txn).await?) != before {
            return Err(concurrent_change());
        }
        self.browse_present(txn).await
    }

    /// Returns all databases for DROP ROLE, each with its descriptors unless it is the session's.
    pub async fn search_databases(
        &self,
        txn: &mut TxnHandle,
        mut visit: impl FnMut(Database, Vec<Descriptor>),
    ) -> SqlResult<()> {
        // STORE-ROLES-3 keeps new references away, so the commit need not depend on these reads.
        for database in databases::browse(txn).await? {
            let tables = match database.id {
                id if id == self.database => Vec::new(),
                id => peek_descriptors_of(txn, id).await?,
            };
            visit(database, tables);
        }
        Ok(())
    }

    /// Returns the state that [`TxnCatalog::restore_role_changes`] goes back to.
    pub fn role_changes(&self) -> RoleChanges {
        self.role_changes.clone()
    }

    /// Undoes later changes of the roles. The caller rolls back the transaction's locks.
    pub fn restore_role_changes(&mut self, earlier: RoleChanges) {
        if let Some(list) = self.role_changes.publication_list {
            self.overlay.forget(list);
            self.overlay.is_whole = false;
        }
        self.forget_groups();
        for id in self.role_changes.groups.keys().filter(|id| !earlier.groups.contains_key(id)) {
            self.overlay.changing.remove(id);
            self.searches.forget_change(*id);
        }
        self.role_changes = earlier;
        self.overlay.used.entry(ROLES).and_modify(|used| used.freshness = Freshness::Stale);
    }

    /// Takes the schema lock of a descriptor that the commit writes (STORE-ROLES-4), and returns
    /// its level.
    pub(super) async fn lock_for_commit(
        &mut self,
        txn: &mut TxnHandle,
        id: TableId,
        level: Level,
    ) -> SqlResult<Level> {
        if let Some(entered) = self.entered.get(&id) {
            return Ok(entered.level);
        }
        txn.flush(Flush::Complete).await.or_sql()?;
        let options = self.wait_options(txn);
        let lock = SchemaLockGuard::close(
            &self.leases,
            self.place(id).cluster_id(),
            level,
            options,
            Vec::new(),
        )
        .await?;
        // The transaction keeps its snapshot, so it cannot order itself by reading the lock.
        txn.require(Condition::After(self.leases.env().clock.now()));
        txn.require(Condition::Before(lock.deadline()));
        schema_lock::release_in(txn, self.place(id).cluster_id())?;
        self.commit_locks.push(lock);
        Ok(level)
    }

    /// Before the commit: merges the changes into the latest version and writes it (STORE-ROLES-4).
    pub(super) async fn write_roles(&mut self, txn: &mut TxnHandle) -> SqlResult<()> {
        self.keep_named_roles(txn).await?;
        let Some(edit) = self.role_changes.edit.take() else { return Ok(()) };
        let level = self.lock_for_commit(txn, ROLES, Level::Privileges).await?;
        let committed = self.read_committed_descriptor(txn, ROLES).await?;
        let mut table = self.rebased(&edit, committed.clone())?.own;
        if let Some(old) = &committed {
            table.version = level.next_version(old.version);
        }
        codec::check_writable(committed.as_ref(), &table, txn.gateway().version())?;
        txn.put(keys::roles(), codec::encode_table(&table)).or_sql()
    }
}

/// Returns the version that follows `base`, with these contents.
fn successor(base: Option<&Descriptor>, roles: Roles) -> Descriptor {
    let mut table = Roles::first().with_roles(roles);
    if let Some(base) = base {
        table.version = Level::Privileges.next_version(base.version);
    }
    table
}

async fn peek_descriptors_of(
    txn: &mut TxnHandle,
    database: DatabaseId,
) -> SqlResult<Vec<Descriptor>> {
    let rows = txn.peek_span(keys::descriptors(database), ALL_ROWS).await.or_sql()?;
    rows.iter().map(|(_, value)| codec::read_table(value, txn.gateway().version())).collect()
}
