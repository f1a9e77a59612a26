//! A transaction's part in [`crate::absent_overloads`].

use std::time::Duration;

use futures::future::BoxFuture;
use sql_catalog::descriptor::publication;
use sql_records::keys;
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::db::{Access, TxnHandle, TxnOptions};

use super::{RoleChanges, TxnCatalog, find_name};
use crate::absent_overloads::LIFETIME;

impl TxnCatalog {
    /// Returns whether a descriptor with this name could take the place of a built-in object.
    pub fn overloads_built_in(&self, descriptor_name: &str) -> bool {
        self.leases.absent_overloads.applies_to(descriptor_name)
    }

    /// Returns whether the node knows that no function has this descriptor name
    /// (ABSENT-OVERLOADS-1). The node's knowledge says nothing about the past or about the
    /// transaction's own changes, and DDL must conflict with a concurrent creation.
    pub fn lacks_overloads(&self, schema: &str, name: &str) -> bool {
        if self.overlay.is_past || self.has_written_names || self.statement.changes_schema {
            return false;
        }
        let key = (self.database, schema.to_owned(), name.to_owned());
        let known = &self.leases.absent_overloads;
        let now = self.leases.env().clock.monotonic();
        let (is_absent, is_due) = known.look_up(&key, now);
        // In a cluster, the statement that finds the read expired would wait for another node. Regions
        // read the catalog from a nearby replica instead.
        if is_due && self.leases.db().has_peers() && !self.leases.env().regions.are_several() {
            let leases = self.leases.clone();
            let renew = async move {
                let mut txn = leases.db().begin(TxnOptions::default());
                let found = find_name(&mut txn, key.0, &key.1, &key.2).await;
                if matches!(found, Ok(None)) {
                    leases.absent_overloads.insert(key, now);
                }
            };
            self.leases.env().tasks.spawn("overload-renewal", Box::pin(renew));
        }
        is_absent
    }

    /// Renews the node's knowledge of several names with one read, instead of one for each.
    #[txn::boxed]
    pub async fn renew_overloads(
        &self,
        txn: &mut TxnHandle,
        names: &[(String, String)],
    ) -> SqlResult<()> {
        let mut expired: Vec<&(String, String)> = names.iter().collect();
        expired.retain(|it| self.overloads_built_in(&it.1) && !self.lacks_overloads(&it.0, &it.1));
        if expired.len() < 2
            || self.overlay.is_past
            || self.has_written_names
            || self.statement.changes_schema
        {
            return Ok(());
        }
        let started = self.leases.env().clock.monotonic();
        let keys: Vec<_> =
            expired.iter().map(|it| keys::name(self.database, &it.0, &it.1)).collect();
        let mut beside = self.begin_beside(txn, TxnOptions::default());
        let found = beside.read_many(&keys, Access::Plain).await.or_sql()?;
        for ((schema, name), _) in expired.into_iter().zip(found).filter(|it| it.1.is_none()) {
            self.note_absent(schema, name, started);
        }
        Ok(())
    }

    /// Records that a read of the committed catalog, which started at `started`, missed a name.
    pub(super) fn note_absent(&self, schema: &str, name: &str, started: Duration) {
        if self.overloads_built_in(name) {
            let key = (self.database, schema.to_owned(), name.to_owned());
            self.leases.absent_overloads.insert(key, started);
        }
    }

    /// Returns the wait that must follow the commit, if any (ABSENT-OVERLOADS-2).
    pub fn overload_wait(&self) -> Option<BoxFuture<'static, ()>> {
        let mut changed = self.overlay.changing.iter().filter_map(|id| self.known_by_id(*id));
        let must_wait = changed.any(|table| {
            // Once the list of publications exists, no node takes it as absent.
            self.overloads_built_in(&table.name)
                && (table.name != publication::DESCRIPTOR_NAME || self.created.contains(&table.id))
        });
        // Another transaction may have stored its draft just now, and still be waiting.
        let RoleChanges { draft_list, draft_feature_flags, .. } = &self.role_changes;
        let must_wait = must_wait || draft_list.is_some() || !draft_feature_flags.is_empty();
        must_wait.then(|| self.leases.env().clock.sleep(LIFETIME))
    }
}
