//! Changes one of the routines that share a name, and so a descriptor, without delaying the others.
//!
//! The schema lock of a descriptor with one routine is that routine's lock. For any other, and to add
//! an overload, a transaction keeps its changes in memory, as it does for the roles (`roles`).
//!
//! - STORE-ROUTINES-1. At the end of each statement, the transaction locks the signatures that it has
//!   changed. It fails with 40001 if another transaction has changed one of them first.
//! - STORE-ROUTINES-2. Each statement sees the committed descriptor, with the transaction's changes merged in.
//! - STORE-ROUTINES-3. The commit takes the schema lock, merges once more and writes the result. The
//!   transaction holds no lease meanwhile (OBJECTS-1), so the commit checks that the routines to which
//!   it refers still exist.
//! - STORE-ROUTINES-4. A rename or a drop of the whole descriptor merges with nothing. It fails with 40001 if
//!   the descriptor has changed.

use std::collections::BTreeSet;

use bytes::Bytes;
use sql_catalog::descriptor::definition::references;
use sql_catalog::descriptor::routine::RoutineDescriptor;
use sql_catalog::descriptor::{Descriptor, ObjectDefinition, TableId};
use sql_records::keys;
use sql_rows::OrSql;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{Access, Condition, LockStrength, TxnHandle};

use super::acquire::Found;
use super::role_scope::Scope;
use super::{SchemaLocks, TxnCatalog, Used, concurrent_change, find_name};
use crate::codec;
use crate::level::Level;
use crate::links::links_of;

/// A transaction's changes of one descriptor, as the difference between two versions.
#[derive(Clone)]
pub(super) struct GroupEdit {
    /// A committed version. It has no routines once the descriptor has been dropped or renamed.
    base: Descriptor,
    /// That version with the transaction's changes. It has no routines if they have dropped it.
    own: Descriptor,
    /// The committed version when the first change began.
    first_version: u64,
    /// The level at which the commit takes the schema lock.
    pub(super) level: Level,
    /// See STORE-ROUTINES-4.
    is_whole: bool,
    /// The signatures that the transaction has locked.
    locked: BTreeSet<String>,
    /// The links that it has written. Only the commit deletes any, because overloads share them.
    links: BTreeSet<Bytes>,
}

fn signature(routine: &RoutineDescriptor) -> String {
    routine.inputs().map(|input| format!("{},", input.ty.oid())).collect()
}

fn emptied(group: &Descriptor) -> Descriptor {
    let mut empty = group.with_definition(ObjectDefinition::Routines(Vec::new()));
    empty.rights.parts.clear();
    empty
}

fn have_one_name(one: &Descriptor, other: &Descriptor) -> bool {
    (&one.schema, &one.name) == (&other.schema, &other.name)
}

/// Returns the OIDs of the routines in which two versions differ.
fn changed(old: &Descriptor, new: &Descriptor) -> BTreeSet<u32> {
    // Two versions of a type are equal, but their stored forms differ.
    let part = |group: &Descriptor, oid| {
        (group.routine(oid).map(codec::encode_overload), group.rights.of_routine(oid))
    };
    let oids = old.routines().iter().chain(new.routines()).map(|routine| routine.oid);
    oids.filter(|oid| part(old, *oid) != part(new, *oid)).collect()
}

/// Makes in `target` the changes that lead from `old` to `new`.
fn merge(target: &Descriptor, old: &Descriptor, new: &Descriptor) -> SqlResult<Descriptor> {
    let oids = changed(old, new);
    let kept = target.routines().iter().filter(|it| !oids.contains(&it.oid));
    let taken = new.routines().iter().filter(|it| oids.contains(&it.oid));
    let mut all: Vec<RoutineDescriptor> = kept.chain(taken).cloned().collect();
    all.sort_by_key(|routine| routine.oid);
    let signatures: BTreeSet<String> = all.iter().map(signature).collect();
    if signatures.len() < all.len() || !oids.is_disjoint(&changed(old, target)) {
        return Err(concurrent_change());
    }
    let mut merged = target.with_definition(ObjectDefinition::Routines(all));
    merged.rights.parts.retain(|oid, _| !oids.contains(oid));
    let rights = new.rights.parts.iter().filter(|(oid, _)| oids.contains(oid));
    merged.rights.parts.extend(rights.map(|(oid, rights)| (*oid, rights.clone())));
    merged.format = target.format.max(new.format);
    merged.version = Level::Privileges.next_version(target.version.max(new.version));
    Ok(merged)
}

/// Returns the OIDs of the routines in `group` to which a descriptor refers.
fn called_in(user: &Descriptor, group: TableId) -> Vec<u32> {
    let steps = user.routines().iter().flat_map(RoutineDescriptor::support_functions);
    let triggers = user.relation().into_iter().flat_map(|table| &table.triggers);
    let called = steps.chain(triggers.map(|trigger| trigger.function)).chain(user.own_function());
    let named = user.definitions().into_iter().flat_map(|(_, text)| references(text));
    let named = named.filter(|it| it.descriptor == group).filter_map(|it| it.routine);
    called.filter(|it| it.group == group.0).map(|it| it.oid).chain(named).collect()
}

impl GroupEdit {
    /// Records that `new` replaces `old`, or that `old` is dropped.
    pub(super) fn change(
        &mut self,
        txn: &mut TxnHandle,
        old: &Descriptor,
        new: Option<&Descriptor>,
    ) -> SqlResult<()> {
        self.own = match new {
            Some(new) if have_one_name(old, new) => merge(&self.own, old, new)?,
            // The name is no longer this descriptor's, or the caller has missed an overload.
            _ if self.base.routines().is_empty() || old.version != self.own.version => {
                return Err(concurrent_change());
            }
            _ => {
                self.is_whole = true;
                self.level = self.level.min(new.map_or(Level::Writes, |_| Level::Privileges));
                new.cloned().unwrap_or_else(|| emptied(old))
            }
        };
        for link in links_of(&self.own).difference(&links_of(old)) {
            txn.put(link.clone(), codec::encode(&codec::Link {})).or_sql()?;
            self.links.insert(link.clone());
        }
        Ok(())
    }

    /// Returns the version that the transaction sees, unless it has dropped the descriptor.
    pub(super) fn own(&self) -> Option<&Descriptor> {
        Some(&self.own).filter(|own| !own.routines().is_empty())
    }

    /// Returns the committed routines that still have the name under which they were changed.
    fn target(&self, committed: Option<Descriptor>) -> Descriptor {
        let named = committed.filter(|it| have_one_name(it, &self.base));
        named.unwrap_or_else(|| emptied(&self.base))
    }

    /// Moves the changes onto a later committed version (STORE-ROUTINES-2).
    fn rebase(&mut self, committed: Option<Descriptor>) -> SqlResult<()> {
        let target = self.target(committed);
        let state = |it: &Descriptor| (it.version, it.routines().len());
        if self.is_whole || state(&target) == state(&self.base) {
            return Ok(());
        }
        target.types.hold();
        let merged = merge(&target, &self.base, &self.own)?;
        // If each side has dropped the other's last routine, only the commit drops the descriptor.
        if !merged.routines().is_empty() {
            self.base = target;
            self.own = merged;
        }
        Ok(())
    }
}

impl TxnCatalog {
    /// Returns whether a change of this descriptor stays in memory until the commit.
    pub(super) fn is_merged(&self, id: TableId) -> bool {
        self.role_changes.groups.contains_key(&id)
            || self.known_by_id(id).is_some_and(|it| it.routines().len() > 1) && !self.has_group(id)
    }

    /// Returns whether no other transaction can change a descriptor anyway.
    fn has_group(&self, id: TableId) -> bool {
        self.holds_schema_lock(id) || self.created.contains(&id)
    }

    /// Prepares the addition of an overload to a descriptor. The caller has checked its privileges.
    #[txn::boxed]
    pub async fn begin_overload(
        &mut self,
        txn: &mut TxnHandle,
        schema_locks: &mut SchemaLocks,
        id: TableId,
    ) -> SqlResult<Descriptor> {
        match self.has_group(id) {
            true => self.begin_change_at(txn, schema_locks, id, Level::Privileges).await,
            false => self.begin_merged_change(txn, id, Level::Privileges).await,
        }
    }

    pub(super) async fn begin_merged_change(
        &mut self,
        txn: &mut TxnHandle,
        id: TableId,
        level: Level,
    ) -> SqlResult<Descriptor> {
        if !self.role_changes.groups.contains_key(&id) {
            self.give_up_leases(txn, id);
            // STORE-ROUTINES-3 takes the place of this check.
            self.unleased_writes.remove(&id);
            let base =
                self.read_committed_descriptor(txn, id).await?.ok_or_else(concurrent_change)?;
            base.types.hold();
            self.searches.note_change(&base);
            let edit = GroupEdit {
                own: base.clone(),
                first_version: base.version,
                base,
                level,
                is_whole: false,
                locked: BTreeSet::new(),
                links: BTreeSet::new(),
            };
            self.role_changes.groups.insert(id, edit);
            self.overlay.changing.insert(id);
            self.overlay.forget(id);
        }
        if level < Level::Privileges {
            // The search for dependents must see those that are committed.
            txn.catch_up().await.or_sql()?;
        }
        self.role_changes.groups.entry(id).and_modify(|edit| edit.level = edit.level.min(level));
        let gone = || SqlError::new(SqlState::UNDEFINED_FUNCTION, "the function has been dropped");
        self.current_group(txn, id).await?.ok_or_else(gone)
    }

    /// Returns the ID of the changed descriptor that has this name.
    pub(super) fn edited_group(&self, schema: &str, name: &str) -> Option<TableId> {
        let mut all = self.role_changes.groups.values().filter_map(GroupEdit::own);
        all.find(|own| own.schema == schema && own.name == name).map(|own| own.id)
    }

    /// Returns a changed descriptor as the current statement sees it (STORE-ROUTINES-2).
    pub(super) async fn current_group(&mut self, txn: &TxnHandle, id: TableId) -> Found {
        if self.overlay.used.get(&id).is_none_or(|used| used.is_browsed()) {
            let committed = self.committed_descriptor(txn, id).await?;
            let Some(edit) = self.role_changes.groups.get_mut(&id) else { return Ok(None) };
            edit.rebase(committed)?;
            let Some(own) = edit.own().cloned() else { return Ok(None) };
            self.enter(Used::of(own));
        }
        Ok(self.known_by_id(id).cloned())
    }

    /// Makes the next use of each changed descriptor look for its committed version (STORE-ROUTINES-2).
    pub(super) fn forget_groups(&mut self) {
        for id in Vec::from_iter(self.role_changes.groups.keys().copied()) {
            self.overlay.forget(id);
            self.overlay.is_whole = false;
        }
    }

    /// Locks the signatures that the transaction has changed (STORE-ROUTINES-1).
    pub(super) async fn lock_routines(&mut self, txn: &mut TxnHandle) -> SqlResult<()> {
        for id in Vec::from_iter(self.role_changes.groups.keys().copied()) {
            let GroupEdit { base, own, locked, .. } = &self.role_changes.groups[&id];
            let oids = changed(base, own);
            let all = base.routines().iter().chain(own.routines());
            let all = all.filter(|routine| oids.contains(&routine.oid)).map(signature);
            let wanted: BTreeSet<String> = all.filter(|it| !locked.contains(it)).collect();
            if wanted.is_empty() {
                continue;
            }
            let lock = |it: &String| (Scope::Routine(id.0, it.clone()), LockStrength::Update);
            self.lock_scopes(txn, wanted.iter().map(lock).collect()).await?;
            let committed = self.read_committed_descriptor(txn, id).await?;
            if let Some(edit) = self.role_changes.groups.get_mut(&id) {
                edit.locked.extend(wanted);
                // The result is discarded: the rest of the statement may depend on its version.
                edit.clone().rebase(committed)?;
            }
        }
        Ok(())
    }

    /// Before the commit: merges the changes into the latest versions and writes them (STORE-ROUTINES-3).
    pub(super) async fn write_groups(&mut self, txn: &mut TxnHandle) -> SqlResult<()> {
        if self.role_changes.groups.is_empty() {
            return Ok(());
        }
        let mut changed = Vec::new();
        for id in Vec::from_iter(self.changed()) {
            changed.extend(match self.role_changes.groups.get(&id) {
                Some(edit) => edit.own().cloned(),
                None => self.decode(
                    id,
                    txn.read(keys::descriptor(self.database, id), Access::Peek).await.or_sql()?,
                )?,
            });
        }
        let mut edits = Vec::from_iter(std::mem::take(&mut self.role_changes.groups));
        // A lock that waits for open DDL precedes those that must be brief.
        edits.sort_by_key(|(_, edit)| edit.level);
        for (id, edit) in edits {
            let others = changed.iter().filter(|user| user.id != id);
            let called = others.flat_map(|user| called_in(user, id)).collect();
            self.write_group(txn, edit, called).await?;
        }
        Ok(())
    }

    /// `called` lists the routines to which the transaction's other descriptors refer.
    async fn write_group(
        &mut self,
        txn: &mut TxnHandle,
        edit: GroupEdit,
        mut called: Vec<u32>,
    ) -> SqlResult<()> {
        let id = edit.base.id;
        let level = self.lock_for_commit(txn, id, edit.level).await?;
        let committed = self.read_committed_descriptor(txn, id).await?;
        committed.iter().for_each(|it| it.types.hold());
        let target = edit.target(committed.clone());
        let is_unchanged = target.version == edit.base.version && !target.routines().is_empty();
        let mut merged = match edit.is_whole {
            true if is_unchanged => edit.own.clone(),
            true => return Err(concurrent_change()),
            false => merge(&target, &edit.base, &edit.own)?,
        };
        called.extend(called_in(&merged, id));
        let is_gone = |oid: &u32| target.routines().is_empty() || merged.routine(*oid).is_none();
        // The search for dependents has not seen the overloads that were committed after it.
        let may_depend = target.version != edit.first_version && self.searches.concerns(&target);
        if may_depend || called.iter().any(is_gone) {
            return Err(concurrent_change());
        }
        self.overlay.forget(id);
        // The stored version stays if it has another name by now.
        let stored = if target.routines().is_empty() { committed.as_ref() } else { Some(&merged) };
        let had = committed.iter().flat_map(links_of);
        let needed = stored.map(links_of);
        let had = BTreeSet::from_iter(had);
        let needed = needed.unwrap_or_default();
        for link in had.union(&edit.links).filter(|link| !needed.contains(*link)) {
            txn.delete(link.clone()).or_sql()?;
        }
        for link in needed.difference(&had) {
            txn.put(link.clone(), codec::encode(&codec::Link {})).or_sql()?;
        }
        let key = keys::descriptor(self.database, id);
        match (target.routines().is_empty(), merged.routines().is_empty()) {
            (true, true) => Ok(()),
            (true, false) => self.write_elsewhere(txn, merged).await,
            (false, true) if edit.is_whole => txn.delete(key).or_sql(),
            (false, true) => self.drop_descriptor(txn, &target),
            (false, false) => {
                merged.version = level.next_version(target.version);
                txn.put(key, codec::encode_table(&merged)).or_sql()?;
                self.enter(Used::of(merged));
                Ok(())
            }
        }
    }

    /// Stores new overloads whose descriptor has been dropped or renamed. Its ID is not used again.
    async fn write_elsewhere(&mut self, txn: &mut TxnHandle, mut new: Descriptor) -> SqlResult<()> {
        txn.try_catch_up().await.or_sql()?;
        let Some(found) = find_name(txn, self.database, &new.schema, &new.name).await? else {
            txn.require(Condition::Unchanged(&keys::name(self.database, &new.schema, &new.name)));
            new.id = TableId(self.allocate_in(txn, self.database, 1).await?);
            new.version = 1;
            self.created.insert(new.id);
            self.overlay.changing.insert(new.id);
            return self.write(txn, None, new);
        };
        // The snapshot is too old to show the drop, or the commit would wait for its own lock.
        if self.overlay.changing.contains(&found.table) || self.holds_schema_lock(found.table) {
            return Err(concurrent_change());
        }
        let level = self.lock_for_commit(txn, found.table, Level::Privileges).await?;
        let old = self.read_committed_descriptor(txn, found.table).await?;
        let old = old.filter(|old| have_one_name(old, &new)).ok_or_else(concurrent_change)?;
        old.types.hold();
        let mut merged = merge(&old, &emptied(&new), &new)?;
        merged.version = level.next_version(old.version);
        self.overlay.changing.insert(old.id);
        self.write(txn, Some(&old), merged)
    }
}
