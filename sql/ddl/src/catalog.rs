//! Access to the catalog within a transaction.

use sql_catalog::descriptor::routine::group_name;
use sql_catalog::descriptor::{Descriptor, IndexId, TableDescriptor, TableId};
use sql_catalog_store::comments;
use sql_catalog_store::store::{Binding, Confirmation, Definitions, TxnCatalog, concurrent_change};
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::interrupt::Interrupt;
use txn::db::TxnHandle;

use crate::change::Table;
use crate::checks::Objects;
use crate::errors::taken;

/// How often a check runs again because other transactions keep changing its objects.
const MAX_UNSETTLED: usize = 16;

/// A transaction with its view of the catalog. It takes no schema lock and checks no privilege.
pub(crate) struct Catalog<'a> {
    pub(crate) store: &'a mut TxnCatalog,
    pub(crate) txn: &'a mut TxnHandle,
    interrupt: &'a Interrupt,
}

impl<'a> Catalog<'a> {
    pub(crate) fn of(cx: &'a mut CatalogEditor<'_>) -> Self {
        let interrupt = cx.session.interrupt;
        Catalog { store: &mut cx.open.catalog, txn: &mut cx.open.txn, interrupt }
    }

    /// Runs one of the [`crate::checks`] on the node's snapshot, below the transaction's own descriptors.
    /// Its result counts once the objects that it has looked up are acquired (DEFINITIONS-1).
    pub(crate) async fn check<T>(
        &mut self,
        check: impl Fn(&dyn Objects) -> SqlResult<T>,
    ) -> SqlResult<T> {
        let mut binding = Binding::for_check(self.store);
        let mut unsettled = 0;
        loop {
            let result = check(&Definitions::new(self.store, Some(&binding)));
            match self.store.confirm(self.txn, &mut binding, self.interrupt).await? {
                Confirmation::Confirmed => return result,
                Confirmation::Corrected => {}
                Confirmation::Unsettled if unsettled < MAX_UNSETTLED => unsettled += 1,
                Confirmation::Unsettled => return Err(concurrent_change()),
            }
            binding.forget_snapshot();
            binding.begin_attempt();
        }
    }

    pub(crate) async fn descriptor(
        &mut self,
        schema: &str,
        name: &str,
    ) -> SqlResult<Option<Descriptor>> {
        self.store.descriptor(self.txn, schema, name).await
    }

    pub(crate) async fn descriptor_by_id(&mut self, id: TableId) -> SqlResult<Option<Descriptor>> {
        self.store.descriptor_by_id(self.txn, id).await
    }

    pub(crate) async fn table_by_id(&mut self, id: TableId) -> SqlResult<Option<Table>> {
        self.store.table_by_id(self.txn, id).await
    }

    /// Returns the descriptor that holds all functions of a name in a schema.
    pub(crate) async fn group(
        &mut self,
        schema: &str,
        name: &str,
    ) -> SqlResult<Option<Descriptor>> {
        self.descriptor(schema, &group_name(name)).await
    }

    /// Returns a schema's OID.
    pub(crate) async fn schema(&mut self, name: &str) -> SqlResult<Option<u32>> {
        self.store.schema(self.txn, name).await
    }

    /// Returns all descriptors in a schema.
    pub(crate) async fn objects_of_schema(&mut self, schema: &str) -> SqlResult<Vec<Descriptor>> {
        let mut tables = self.store.relations(self.txn, schema).await?;
        tables.sort_by_key(|table| table.id);
        Ok(tables)
    }

    /// See [`Objects::parents`].
    pub(crate) async fn parents(&mut self, table: &TableDescriptor) -> SqlResult<Vec<Table>> {
        self.check(|objects| Ok(objects.parents(table))).await
    }

    /// See [`Objects::tables_below`].
    pub(crate) async fn tables_below(&mut self, table: TableId) -> SqlResult<Vec<TableId>> {
        self.check(|objects| Ok(objects.tables_below(table))).await
    }

    /// Loads all descriptors without leases.
    pub(crate) async fn browse(&mut self) -> SqlResult<()> {
        self.store.browse(self.txn).await
    }

    /// Loads all descriptors for a search for an object's dependents.
    pub(crate) async fn search_dependents(&mut self) -> SqlResult<()> {
        self.store.search_dependents(self.txn).await
    }

    pub(crate) async fn is_named(&mut self, schema: &str, name: &str) -> SqlResult<bool> {
        self.store.is_taken(self.txn, schema, name).await
    }

    /// Fails with 42P07 if a table or index has this name.
    pub(crate) async fn check_free(&mut self, schema: &str, name: &str) -> SqlResult<()> {
        if self.is_named(schema, name).await? { Err(taken(name)) } else { Ok(()) }
    }

    /// Allocates `count` consecutive object IDs.
    pub(crate) async fn allocate(&mut self, count: u32) -> SqlResult<u32> {
        let database = self.store.database();
        self.store.allocate_in(self.txn, database, count).await
    }

    pub(crate) fn create(&mut self, new: impl Into<Descriptor>) -> SqlResult<()> {
        self.store.create(self.txn, new)
    }

    /// Writes the next version of a table, which `change` makes of a copy.
    pub(crate) fn edit(
        &mut self,
        old: &Table,
        change: impl FnOnce(&mut TableDescriptor),
    ) -> SqlResult<()> {
        let mut new = (**old).clone();
        change(&mut new);
        self.update(old, new)
    }

    /// Writes a descriptor's next version in this transaction.
    pub(crate) fn update(
        &mut self,
        old: impl Into<Descriptor>,
        new: impl Into<Descriptor>,
    ) -> SqlResult<()> {
        let (old, new): (Descriptor, Descriptor) = (old.into(), new.into());
        if let (Some(old), Some(new)) = (old.relation(), new.relation()) {
            check_no_transition(old, new)?;
            crate::virtual_column::check_uses(new)?;
        }
        self.store.update(self.txn, old, new)
    }

    pub(crate) fn drop_object(&mut self, old: &Descriptor) -> SqlResult<()> {
        self.store.drop_table(self.txn, old)
    }

    pub(crate) fn drop_index(&mut self, table: &TableDescriptor, index: IndexId) -> SqlResult<()> {
        self.store.drop_index(self.txn, table, index)
    }

    /// Deletes the comments on an object and its columns.
    pub(crate) async fn forget_comment(&mut self, oid: u32) -> SqlResult<()> {
        comments::forget(self.txn, self.store.database(), oid).await
    }
}

/// Fails with 55006 for any change during a transition, except ending it
/// (TRANSITION-1).
fn check_no_transition(old: &TableDescriptor, new: &TableDescriptor) -> SqlResult<()> {
    if old.layout.transition.is_none() || new.layout.transition.is_none() {
        return Ok(());
    }
    let text = format!("table \"{}\" is being altered", old.name);
    Err(SqlError::new(SqlState::OBJECT_IN_USE, text).hint("Wait for its job, or use CANCEL JOB."))
}
