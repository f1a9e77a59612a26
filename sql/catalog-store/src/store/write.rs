//! Writes a transaction's changes of descriptors, with their names and links (SCHEMA-STORE-3).

use std::collections::BTreeMap;

use sql_catalog::descriptor::database::Database;
use sql_catalog::descriptor::distribution::Slot;
use sql_catalog::descriptor::rights::{Rights, Securable};
use sql_catalog::descriptor::{Descriptor, IndexId, Object, ObjectKind, TableDescriptor};
use sql_records::keys;
use sql_rows::{OrSql, row};
use sql_values::error::{SqlError, SqlResult};
use txn::db::TxnHandle;

use super::{QualifiedName, TxnCatalog, Used, children, roles_in, schema_notes};
use crate::level::{Level, is_object};
use crate::{codec, comments, databases, links, pending_drops};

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

impl TxnCatalog {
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
        self.overlay.changing.insert(table.id);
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

    pub(super) fn write(
        &mut self,
        txn: &mut TxnHandle,
        old: Option<&Descriptor>,
        mut table: Descriptor,
    ) -> SqlResult<()> {
        table.database = self.database;
        self.carry_oids(old, &mut table);
        let named = old.map(roles_in).unwrap_or_default();
        roles_in(&table).difference(&named).for_each(|role| self.name_role(*role));
        codec::check_writable(old, &table, txn.gateway().version())?;
        self.check_outlives_nothing(&table)?;
        self.note_copied_types(old, &table);
        self.note_write(old, Some(&table));
        self.has_written_names = true;
        let gone = old.map(names_of).unwrap_or_default();
        let here = names_of(&table);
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
        self.overlay.snapshot.iter_mut().for_each(|snapshot| snapshot.insert(table.clone()));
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
        let slots = table.slots();
        let mut prefixes = table.span_ids(index).map(|id| row::index_prefix(table.place(), id));
        prefixes.try_for_each(|prefix| self.schedule_deletion(txn, prefix, &slots))
    }

    pub(super) fn schedule_deletion(
        &mut self,
        txn: &mut TxnHandle,
        prefix: Vec<u8>,
        slots: &[Slot],
    ) -> SqlResult<()> {
        pending_drops::record(&self.leases, txn, (&prefix, slots)).or_sql()?;
        self.pending_drops.push(prefix.into());
        Ok(())
    }

    /// Removes a table from the catalog and schedules its rows for deletion after the commit.
    pub fn drop_table(&mut self, txn: &mut TxnHandle, old: impl Into<Descriptor>) -> SqlResult<()> {
        self.drop_descriptor(txn, &old.into())
    }

    pub(super) fn drop_descriptor(
        &mut self,
        txn: &mut TxnHandle,
        table: &Descriptor,
    ) -> SqlResult<()> {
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
            self.overlay.forget_dropped(table.id);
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
            _ => {
                let slots = table.relation().map(|table| table.slots()).unwrap_or_default();
                self.schedule_deletion(txn, row::table_prefix(table.place()), &slots)?;
            }
        }
        self.overlay.forget_dropped(table.id);
        Ok(())
    }

    /// Drops a database and schedules its keys for deletion. It has no sessions (`presence`), so no
    /// schema lock is needed.
    pub fn drop_database(&mut self, txn: &mut TxnHandle, database: &Database) -> SqlResult<()> {
        databases::forget(txn, &database.name)?;
        comments::put(txn, comments::SHARED, (database.id.0, 0), None)?;
        self.schedule_deletion(txn, keys::catalog_of(database.id).to_vec(), &[])?;
        self.schedule_deletion(txn, row::database_prefix(database.id), &[])
    }
}
