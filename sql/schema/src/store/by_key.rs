//! Browses single descriptors, by name or ID, for queries that do not need the whole catalog.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use sql_catalog::descriptor::roles::ROLES;
use sql_catalog::descriptor::{Descriptor, TableId};
use sql_rows::OrSql;
use sql_rows::row::FIRST_USER_TABLE;
use sql_values::error::SqlResult;
use txn::db::{Isolation, RowLock, Txn};

use super::{Missing, TxnCatalog, Used};
use crate::level::Level;
use crate::{ALL_ROWS, codec, comments, keys};

/// One scan of a catalog with at most this many descriptors is cheaper than several point reads.
const SMALL_CATALOG: usize = 64;
/// The most scans for one set of wanted comments.
const MAX_COMMENT_SCANS: usize = 4;
/// The comments on OIDs that are at most this far apart share a scan.
const NEARBY_OIDS: u32 = 32;

/// Returns a few ranges that contain the OIDs whose comments are wanted.
fn comment_ranges(wanted: &BTreeSet<Missing>) -> Vec<RangeInclusive<u32>> {
    let mut ranges: Vec<RangeInclusive<u32>> = Vec::new();
    for what in wanted {
        let Missing::Comments(only) = what else { continue };
        let (next, is_full) = (comments::range_of(*only), ranges.len() == MAX_COMMENT_SCANS);
        match ranges.last_mut() {
            Some(last) if is_full || next.start().saturating_sub(*last.end()) <= NEARBY_OIDS => {
                *last = *last.start()..=u32::max(*last.end(), *next.end());
            }
            _ => ranges.push(next),
        }
    }
    ranges
}

impl TxnCatalog {
    /// True unless the whole catalog is loaded already or was small when this node last read it.
    pub fn prefers_keys(&self) -> bool {
        !self.is_whole()
            && !self.statement.changes_schema
            && !(1..=SMALL_CATALOG).contains(&self.descriptor_cache().count())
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

    /// Loads what a browse loads apart from new descriptors and comments: schemas, roles, and the
    /// current privileges of leased tables.
    #[txn::boxed]
    pub async fn browse_context(&mut self, txn: &mut Txn) -> SqlResult<()> {
        self.load(txn, sql_catalog::CatalogPreload::Schemas).await?;
        self.roles(txn).await?;
        let leased: BTreeSet<Missing> = self
            .used
            .iter()
            .filter(|(_, used)| used.lease.is_some())
            .map(|(id, _)| Missing::Id(*id))
            .collect();
        self.browse_keys(txn, &leased).await.map(drop)
    }

    /// Browses the wanted descriptors and comments, except those that were requested before.
    /// Ignores [`Missing::Whole`]. Returns true if it found any.
    #[txn::boxed]
    pub async fn browse_keys(
        &mut self,
        txn: &mut Txn,
        wanted: &BTreeSet<Missing>,
    ) -> SqlResult<bool> {
        let (mut names, mut linked) = (Vec::new(), Vec::new());
        let mut ids: BTreeSet<TableId> = BTreeSet::new();
        for what in wanted.difference(&self.browsed_keys) {
            match what {
                Missing::Name((schema, name)) | Missing::Owner((schema, name)) => {
                    names.push(keys::name(self.database, schema, name));
                }
                Missing::Id(id) if *id >= FIRST_USER_TABLE && *id != ROLES => _ = ids.insert(*id),
                Missing::Linked(id) => linked.push(*id),
                Missing::Id(_) | Missing::Comments(_) | Missing::Whole => {}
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
        for id in linked {
            let links =
                txn.peek_span(keys::all_owned(self.database, id), ALL_ROWS).await.or_sql()?;
            ids.extend(links.iter().filter_map(|(key, _)| Some(keys::owned_in(key)?.1)));
            let links =
                txn.peek_span(keys::all_viewed(self.database, id), ALL_ROWS).await.or_sql()?;
            ids.extend(links.iter().filter_map(|(key, _)| keys::viewed_in(key)));
        }
        let stored: Vec<_> = ids.iter().map(|id| keys::descriptor(self.database, *id)).collect();
        let found = txn.look_at_many(&stored, RowLock::UPDATE).await.or_sql()?;
        let mut has_found = false;
        for (id, bytes) in ids.into_iter().zip(found) {
            if let Some(table) = self.decode(id, bytes)? {
                self.enter_read(table, true);
                has_found = true;
            }
        }
        for oids in comment_ranges(wanted) {
            let known = self.comments.get_or_insert_default();
            has_found |= known.read(txn, self.database, oids).await?;
        }
        self.browsed_keys.extend(wanted.iter().cloned());
        Ok(has_found)
    }
}
