//! Browses single descriptors, by name or ID, for queries that do not need the whole catalog.

use std::collections::BTreeSet;

use sql_catalog::descriptor::roles::ROLES;
use sql_catalog::descriptor::{Descriptor, TableId};
use sql_rows::OrSql;
use sql_rows::row::FIRST_USER_TABLE;
use sql_values::error::SqlResult;
use txn::db::{Isolation, RowLock, Txn};

use super::{Missing, TxnCatalog, Used};
use crate::level::Level;
use crate::{codec, comments, keys};

/// One scan of a catalog with at most this many descriptors is cheaper than several point reads.
const SMALL_CATALOG: usize = 64;

impl TxnCatalog {
    /// True unless the whole catalog is loaded already or was small when this node last read it.
    pub fn prefers_keys(&self) -> bool {
        let decoded = self.presence.as_ref().map_or(&self.leases.decoded, |known| &known.decoded);
        !self.is_whole()
            && !self.statement.changes_schema
            && !(1..=SMALL_CATALOG).contains(&decoded.count())
    }

    /// Records a descriptor that was read at the snapshot, unless a better one is known.
    pub(super) fn enter_read(&mut self, table: Descriptor, is_browsed: bool) {
        match self.used.get(&table.id) {
            None => self.enter(Used { is_browsed, ..Used::of(table) }),
            Some(used)
                if used.lease.is_some()
                    && used.table.version < table.version
                    && Level::Structure.agrees(&used.table, &table) =>
            {
                self.enter(Used { table, ..used.clone() });
            }
            Some(_) => {}
        }
    }

    /// Loads what a browse loads apart from new descriptors: schemas, roles, comments, and the
    /// current privileges of leased tables.
    #[txn::boxed]
    pub async fn browse_context(&mut self, txn: &mut Txn) -> SqlResult<()> {
        self.load(txn, sql_catalog::CatalogPreload::Schemas).await?;
        self.roles(txn).await?;
        if self.comments.is_none() {
            self.comments = Some(comments::read_all(txn, self.database).await?);
        }
        let leased: BTreeSet<Missing> = self
            .used
            .iter()
            .filter(|(_, used)| used.lease.is_some())
            .map(|(id, _)| Missing::Id(*id))
            .collect();
        self.browse_keys(txn, &leased).await.map(drop)
    }

    /// Browses the descriptors with these names and IDs, except those that were requested before.
    /// Ignores [`Missing::Whole`]. Returns true if it found any.
    #[txn::boxed]
    pub async fn browse_keys(
        &mut self,
        txn: &mut Txn,
        wanted: &BTreeSet<Missing>,
    ) -> SqlResult<bool> {
        let mut names = Vec::new();
        let mut ids: BTreeSet<TableId> = BTreeSet::new();
        for what in wanted.difference(&self.browsed_keys) {
            match what {
                Missing::Name((schema, name)) | Missing::Owner((schema, name)) => {
                    names.push(keys::name(self.database, schema, name));
                }
                Missing::Id(id) if *id >= FIRST_USER_TABLE && *id != ROLES => _ = ids.insert(*id),
                Missing::Id(_) | Missing::Whole => {}
            }
        }
        // As in a whole browse, the snapshot must not move unnoticed from here on.
        if txn.isolation() != Isolation::ReadCommitted {
            txn.rely_on(&keys::never_written());
        }
        let objects = txn.look_at_many(&names, RowLock::UPDATE).await.or_sql()?;
        for bytes in objects.into_iter().flatten() {
            ids.insert(codec::decode_object(&bytes)?.table);
        }
        let stored: Vec<_> =
            ids.into_iter().map(|id| keys::descriptor(self.database, id)).collect();
        let found = txn.look_at_many(&stored, RowLock::UPDATE).await.or_sql()?;
        for bytes in found.iter().flatten() {
            self.enter_read(codec::read_table(bytes, txn.version())?, true);
        }
        self.browsed_keys.extend(wanted.iter().cloned());
        Ok(found.iter().any(Option::is_some))
    }
}
