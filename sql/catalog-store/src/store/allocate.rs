//! Allocates the IDs of a database's objects, and the OIDs of their subobjects.

use sql_catalog::descriptor::Descriptor;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::subobject::{self, Subobject};
use sql_records::keys;
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::db::TxnHandle;

use super::{TxnCatalog, Used};
use crate::{codec, comments, ids};

impl TxnCatalog {
    /// Allocates the ID of a new database (IDS-4).
    #[txn::boxed]
    pub async fn allocate_database(&self) -> SqlResult<DatabaseId> {
        ids::allocate_database(self.leases.db()).await
    }

    /// Allocates IDs for objects that join those of a database (IDS-3).
    #[txn::boxed]
    pub async fn allocate_in(
        &self,
        txn: &mut TxnHandle,
        database: DatabaseId,
        count: u32,
    ) -> SqlResult<u32> {
        loop {
            let first = self.allocate(count).await?;
            if !ids::are_derived_oids(txn, database, first..first + count).await? {
                return Ok(first);
            }
        }
    }

    /// Gives the next version of a descriptor the OIDs of the subobjects that it keeps, and marks the
    /// others for [`Self::number_new_subobjects`].
    pub(super) fn carry_oids(&mut self, old: Option<&Descriptor>, new: &mut Descriptor) {
        new.subobject_oids = subobject::next_oids(old, new);
        if !Subobject::pending(new).is_empty() {
            self.unnumbered.insert(new.id);
        }
    }

    /// Allocates the OIDs of new defaults, rules and NOT NULL constraints. Each schema change ends
    /// with this step, and the commit takes it for the steps of jobs.
    #[txn::boxed]
    pub async fn number_new_subobjects(&mut self, txn: &mut TxnHandle) -> SqlResult<()> {
        while let Some(id) = self.unnumbered.pop_first() {
            // The transaction may have dropped the descriptor, or rolled back its change.
            let Some(owner) = self.descriptor_by_id(txn, id).await? else { continue };
            let pending = Subobject::pending(&owner);
            self.number_subobjects(txn, owner, &pending).await?;
        }
        Ok(())
    }

    /// Gives new OIDs to subobjects of a descriptor that the transaction has written.
    #[txn::boxed]
    pub async fn number_subobjects(
        &mut self,
        txn: &mut TxnHandle,
        mut owner: Descriptor,
        chosen: &[Subobject],
    ) -> SqlResult<()> {
        if chosen.is_empty() {
            return Ok(());
        }
        let first = self.allocate_in(txn, self.database, chosen.len() as u32).await?;
        for (subobject, oid) in chosen.iter().zip(first..) {
            if matches!(subobject, Subobject::Check(_)) {
                // The check that keeps the OID has shown the same comment.
                comments::copy(txn, self.database, subobject.oid(&owner), oid).await?;
            }
            subobject.set_oid(&mut owner, oid);
        }
        txn.put(keys::descriptor(self.database, owner.id), codec::encode_table(&owner)).or_sql()?;
        self.enter(Used::of(owner));
        Ok(())
    }
}
