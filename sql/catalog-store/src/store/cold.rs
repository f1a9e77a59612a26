//! Lets a statement take all the leases that its node lacks at once.
//!
//! Everything here is a hint. The statement goes on to acquire each descriptor as usual (`acquire`).

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_records::keys;
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::db::{Leaseholders, TxnHandle};

use super::TxnCatalog;
use crate::nearby;

impl TxnCatalog {
    /// Returns whether the statement would wait for its leases, and they may involve another node. A
    /// schema change would only have to revoke those of related objects again.
    pub fn leases_together(&self, txn: &TxnHandle) -> bool {
        self.is_plain()
            && (!self.statement.is_read_only || self.may_begin_later(txn))
            && self.leases.db().has_peers()
    }

    /// Returns those of `ids` on which neither the transaction nor its node has a lease.
    pub fn unleased(&self, ids: &mut dyn Iterator<Item = TableId>) -> Vec<TableId> {
        let is_new = |id: &TableId| self.overlay.used.get(id).is_none_or(|used| used.is_browsed());
        self.leases
            .lacking(self.database, &mut ids.filter(|id| id.0 >= FIRST_USER_OID && is_new(id)))
    }

    /// Returns whether the node has a lease under none of the schemas in which a name is wanted.
    fn has_unleased_name(&self, txn: &TxnHandle, wanted: &[(String, String)]) -> bool {
        let leased: BTreeSet<&String> = wanted
            .iter()
            .filter(|it| self.leases.id_of(self.database, &it.0, &it.1, txn.read_ts()).is_some())
            .map(|it| &it.1)
            .collect();
        wanted.iter().any(|(_, name)| !leased.contains(name) && !self.overloads_built_in(name))
    }

    /// Begins to lease descriptors and their related objects. The result waits briefly for that.
    pub fn lease_together(&self, ids: Vec<TableId>) -> BoxFuture<'static, ()> {
        let leases = self.leases.clone();
        let database = self.database;
        leases.want_together(database, &ids);
        Box::pin(async move { leases.await_settled(database, &ids).await })
    }

    /// Takes the leases that a statement lacks on `ids`. If the catalog may be in another region, it
    /// takes those of `names` too, which saves the trip that would resolve them.
    #[txn::boxed]
    pub async fn lease_for_statement(
        &self,
        txn: &mut TxnHandle,
        ids: Vec<TableId>,
        names: &[(String, String)],
    ) -> SqlResult<()> {
        if !nearby::lacks_regions(self.leases.db(), self.leases.env(), self.database) {
            if !ids.is_empty() {
                self.lease_together(ids).await;
            }
            return Ok(());
        }
        let mut named = Vec::new();
        // A lease vouches for its name only from its start, so the snapshot must be free to move.
        if self.may_begin_later(txn) && self.has_unleased_name(txn, names) {
            let wanted = names.iter().filter(|(_, name)| !self.overloads_built_in(name));
            named.extend(wanted.map(|(schema, name)| keys::name(self.database, schema, name)));
        }
        if !ids.is_empty() || !named.is_empty() {
            self.leases.take_and_announce(self.database, &ids, &named).await;
        }
        if !named.is_empty() {
            txn.try_catch_up().await.or_sql()?;
        }
        Ok(())
    }

    /// Returns whether the catalog's leaseholder is in this node's region.
    pub fn is_near(&self) -> bool {
        let (start, end) = keys::descriptors(self.database);
        let holder = self.leases.db().leaseholders(&(start..end));
        matches!(holder, Leaseholders::One(node) if !self.leases.env().regions.is_remote(node))
    }
}
