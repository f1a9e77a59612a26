//! Keeps a transaction's writes published when a later statement takes their table out of a
//! publication (COMMIT-MARK-4).
//!
//! Many statements can do that, such as ALTER PUBLICATION, DETACH PARTITION and SET SCHEMA. The
//! written tables are therefore compared before and after every schema change.

use sql_catalog::descriptor::publication::{DESCRIPTOR_NAME, Publication};
use sql_catalog::descriptor::unscoped::NO_SCHEMA;
use sql_catalog::descriptor::{Descriptor, TableDescriptor, TableId};
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::SqlResult;

use crate::catalog::Catalog;

/// The descriptors that decide how a table is published: its own, those of its partitioned
/// ancestors, and that of the publications.
pub(crate) struct Membership(Vec<Descriptor>);

impl Membership {
    /// Returns `None` if the table or the publications do not exist.
    async fn of(cx: &mut CatalogEditor<'_>, id: TableId) -> SqlResult<Option<Membership>> {
        let mut catalog = Catalog::of(cx);
        let Some(publications) = catalog.descriptor(NO_SCHEMA, DESCRIPTOR_NAME).await? else {
            return Ok(None);
        };
        let mut all = Vec::new();
        let mut next = Some(id);
        while let Some(id) = next {
            let Some(table) = catalog.table_by_id(id).await? else { return Ok(None) };
            next = table.family.parents.first().copied().filter(|_| table.family.is_partition);
            all.push(table.into());
        }
        all.push(publications);
        Ok(Some(Membership(all)))
    }

    fn is_recorded(&self) -> bool {
        let table = self.0.first().and_then(Descriptor::relation);
        table.is_some_and(|table| table.layout.is_recorded || table.is_partitioned())
    }

    fn publications(&self) -> &[Publication] {
        self.0.last().map_or(&[], Descriptor::publications)
    }

    /// Returns the relation as which a publication has the table.
    fn relation_in(&self, publication: &Publication) -> Option<&TableDescriptor> {
        let lineage = Vec::from_iter(self.0.iter().filter_map(|it| Some(&**it.relation()?)));
        Some(lineage[publication.level_in(&lineage)?])
    }

    /// Returns whether every publication of the table still sends all of its changes in `later`.
    fn is_kept_in(&self, later: &Membership) -> bool {
        self.publications().iter().all(|old| {
            let Some(before) = self.relation_in(old) else { return true };
            // Subscribers know a publication by its name.
            let new = later.publications().iter().find(|new| new.name == old.name);
            let Some((new, after)) = new.and_then(|new| Some((new, later.relation_in(new)?)))
            else {
                return false;
            };
            // An entry keeps its OID when a column in its filter is renamed.
            let is_narrowed = after.entry_for(new).is_some_and(|entry| {
                entry.is_restricted()
                    && before.entry_for(old).is_none_or(|was| {
                        was.oid != entry.oid
                            && (&was.columns, &was.filter) != (&entry.columns, &entry.filter)
                    })
            });
            before.id == after.id && old.actions.0 & !new.actions.0 == 0 && !is_narrowed
        })
    }

    /// Returns the descriptors without the lists of partitions, which may be long.
    fn for_mark(&self) -> Vec<Descriptor> {
        let trim = |descriptor: &Descriptor| match descriptor.relation() {
            Some(table) if table.is_partitioned() => {
                let mut table = TableDescriptor::clone(table);
                table.family.children.clear();
                table.into()
            }
            _ => descriptor.clone(),
        };
        self.0.iter().map(trim).collect()
    }
}

/// Returns the tables that the transaction has written, for [`record`].
pub(crate) async fn written_tables(
    cx: &mut CatalogEditor<'_>,
) -> SqlResult<Vec<(TableId, Membership)>> {
    let ids = Vec::from_iter(cx.open.catalog.statistics.written_tables());
    let mut written = vec![];
    if !ids.is_empty() && Catalog::of(cx).descriptor(NO_SCHEMA, DESCRIPTOR_NAME).await?.is_some() {
        // The transaction's notes then keep the descriptors of each change (SCHEMA-NOTES-1).
        let has_notes = cx.open.txn.writes().last_change > 0;
        for id in ids {
            let membership = Membership::of(cx, id).await?;
            let membership = membership.filter(|it| !(has_notes && it.is_recorded()));
            written.extend(membership.map(|membership| (id, membership)));
        }
    }
    Ok(written)
}

/// Marks the tables that the statement since [`written_tables`] has taken out of a publication.
pub(crate) async fn record(
    cx: &mut CatalogEditor<'_>,
    written: Vec<(TableId, Membership)>,
) -> SqlResult<()> {
    for (id, before) in written {
        // The decoder sends a dropped table's writes without a mark.
        let Some(after) = Membership::of(cx, id).await? else { continue };
        let catalog = &mut cx.open.catalog;
        let txn = &mut cx.open.txn;
        let marked = Membership(catalog.unpublished(txn, id).await?);
        if marked.0.is_empty() && !before.is_kept_in(&after) {
            catalog.mark_unpublished(txn, id, &before.for_mark()).await?;
        } else if !marked.0.is_empty() && marked.is_kept_in(&after) {
            // The table is back, as a partition that was attached again.
            catalog.mark_unpublished(txn, id, &[]).await?;
        }
    }
    Ok(())
}
