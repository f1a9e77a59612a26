//! Changes the descriptor that a database's publications share, as `roles` does that of the roles.
//!
//! A transaction locks only the publications and names that it changes, and keeps its changes in
//! memory. The commit merges them into the latest version under a brief schema lock.
//!
//! If the database has no such descriptor yet, the transaction works on an empty one (`drafts`). The
//! commit stores that, or merges into the descriptor that another transaction has created meanwhile.

use std::collections::BTreeMap;

use sql_catalog::descriptor::publication::{DESCRIPTOR_NAME, Publication};
use sql_catalog::descriptor::unscoped::NO_SCHEMA;
use sql_catalog::descriptor::{Descriptor, Object, ObjectDefinition, TableId};
use sql_records::keys;
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::db::{LockStrength, TxnHandle};

use super::acquire::Found;
use super::role_scope::Scope;
use super::{SchemaLocks, TxnCatalog, Used, concurrent_change};
use crate::codec;
use crate::level::Level;

/// Maximum publications per database, which share one descriptor.
pub const MAX_PUBLICATIONS: usize = 1_000;

/// What a transaction locks before it changes publications.
#[derive(Clone, Copy)]
pub enum PublicationLock<'a> {
    /// The publication that has this name, or the right to give the name to one.
    Name(&'a str),
    /// A schema that a publication gains.
    AddedSchema(&'a str),
    /// A schema that is dropped or renamed.
    RemovedSchema(&'a str),
}

/// Returns the version after `list`, with publications replaced or removed by OID.
fn merged(list: &Descriptor, changes: &BTreeMap<u32, Option<Publication>>) -> Descriptor {
    let kept = list.publications().iter().filter(|it| !changes.contains_key(&it.oid));
    let mut all: Vec<_> = kept.chain(changes.values().flatten()).cloned().collect();
    all.sort_by_key(|it| it.oid);
    let mut next = list.with_definition(ObjectDefinition::Publications(all));
    next.version = Level::Privileges.next_version(list.version);
    next
}

impl TxnCatalog {
    /// Takes a lock, and returns the latest publications with the transaction's own changes.
    #[txn::boxed]
    pub async fn lock_publications(
        &mut self,
        txn: &mut TxnHandle,
        schema_locks: &mut SchemaLocks,
        lock: PublicationLock<'_>,
    ) -> SqlResult<Vec<Publication>> {
        // A schema lock that the session holds is reused, or the commit would wait for it.
        if let Some(list) = self.descriptor(txn, NO_SCHEMA, DESCRIPTOR_NAME).await?
            && self.holds_schema_lock(list.id)
        {
            self.begin_change_at(txn, schema_locks, list.id, Level::Privileges).await?;
        }
        let schema = |name: &str| Scope::Schema(self.database, name.to_owned());
        let wanted = match lock {
            PublicationLock::Name(name) => {
                (Scope::Publication(self.database, name.to_owned()), LockStrength::Update)
            }
            PublicationLock::AddedSchema(name) => (schema(name), LockStrength::KeyShare),
            PublicationLock::RemovedSchema(name) => (schema(name), LockStrength::Update),
        };
        self.lock_scopes(txn, vec![wanted]).await?;
        // The previous holder may have dropped the schema, or created the first publication.
        txn.try_catch_up().await.or_sql()?;
        let list = match self.descriptor(txn, NO_SCHEMA, DESCRIPTOR_NAME).await? {
            Some(list) if !self.created.contains(&list.id) => {
                self.latest_publications(txn, list.id).await?
            }
            list => list,
        };
        Ok(list.map(|list| list.publications().to_vec()).unwrap_or_default())
    }

    /// Stores or removes the publication `oid`. The caller has locked its old and its new name.
    #[txn::boxed]
    pub async fn put_publication(
        &mut self,
        txn: &mut TxnHandle,
        oid: u32,
        new: Option<Publication>,
    ) -> SqlResult<()> {
        let list = match self.descriptor(txn, NO_SCHEMA, DESCRIPTOR_NAME).await? {
            Some(list) => list,
            None => self.begin_draft(txn).await?,
        };
        if self.created.contains(&list.id) {
            return self.update(txn, &list, merged(&list, &BTreeMap::from([(oid, new)])));
        }
        if let Some(new) = &new {
            self.name_role(new.owner);
        }
        super::schema_notes::replaced(txn, self.database, Some(&list))?;
        self.role_changes.publications.insert(oid, new);
        self.role_changes.publication_list = Some(list.id);
        self.overlay.changing.insert(list.id);
        self.enter_publications(txn, list.id).await.map(drop)
    }

    async fn begin_draft(&mut self, txn: &mut TxnHandle) -> SqlResult<Descriptor> {
        let empty = ObjectDefinition::Publications(Vec::new());
        let draft = self.new_draft(txn, DESCRIPTOR_NAME, empty).await?;
        self.role_changes.draft_list = Some(draft.clone());
        Ok(draft)
    }

    /// Finds the list for a schema change. As with its contents, the commit does not depend on the
    /// answer, so another role's first publication fails no transaction.
    pub(super) async fn find_list(&self, txn: &mut TxnHandle) -> SqlResult<Option<Object>> {
        match self.peek_name(txn, NO_SCHEMA, DESCRIPTOR_NAME).await? {
            None if !self.overlay.is_past => self.committed_unscoped(txn, DESCRIPTOR_NAME).await,
            found => Ok(found),
        }
    }

    fn draft(&self, id: TableId) -> Option<Descriptor> {
        self.role_changes.draft_list.clone().filter(|draft| draft.id == id)
    }

    /// If `id` is the draft's, the result may have the ID of another transaction's list.
    async fn latest_publications(&self, txn: &TxnHandle, id: TableId) -> Found {
        let committed = match self.draft(id) {
            None => self.committed_descriptor(txn, id).await?,
            draft => match Box::pin(self.committed_unscoped(txn, DESCRIPTOR_NAME)).await? {
                Some(list) => self.committed_descriptor(txn, list.table).await?,
                None => draft,
            },
        };
        Ok(committed.map(|list| merged(&list, &self.role_changes.publications)))
    }

    /// Makes the statement see the latest publications with the transaction's own changes.
    pub(super) async fn enter_publications(&mut self, txn: &TxnHandle, id: TableId) -> Found {
        let list = self.latest_publications(txn, id).await?.ok_or_else(concurrent_change)?;
        if list.id != id {
            self.overlay.forget(id);
            self.role_changes.publication_list = Some(list.id);
            self.overlay.changing.insert(list.id);
        }
        self.holder.holdings().leases.remove(&list.id.0);
        self.enter(Used::of(list.clone()));
        Ok(Some(list))
    }

    /// Before the commit: merges the changes into the latest version and writes it.
    pub(super) async fn write_publications(&mut self, txn: &mut TxnHandle) -> SqlResult<()> {
        let Some(mut id) = self.role_changes.publication_list.take() else { return Ok(()) };
        if let Some(draft) = self.draft(id) {
            let Some(list) = self.lock_draft(txn, &draft).await? else {
                let list = merged(&draft, &std::mem::take(&mut self.role_changes.publications));
                return self.store_draft(txn, list);
            };
            id = list.table;
        }
        self.lock_for_commit(txn, id, Level::Privileges).await?;
        let old = self.read_committed_descriptor(txn, id).await?.ok_or_else(concurrent_change)?;
        let new = merged(&old, &std::mem::take(&mut self.role_changes.publications));
        // Concurrent creations may each have been within the limit. A retry reports it.
        if new.publications().len() > MAX_PUBLICATIONS {
            return Err(concurrent_change());
        }
        txn.put(keys::descriptor(self.database, id), codec::encode_table(&new)).or_sql()
    }
}
