//! Looks up what publications contain, for the catalog's functions and views.

use std::collections::BTreeMap;
use std::sync::Arc;

use sql_values::error::SqlResult;

use crate::CatalogView;
use crate::descriptor::publication::{DESCRIPTOR_NAME, Publication};
use crate::descriptor::unscoped::NO_SCHEMA;
use crate::descriptor::{ColumnId, Descriptor, TableDescriptor};
use crate::system::is_virtual_schema;

/// A table as `pg_get_publication_tables` lists it.
pub struct PublishedTable {
    /// The table.
    pub table: Arc<TableDescriptor>,
    /// The column list, if there is one.
    pub columns: Option<Vec<ColumnId>>,
    /// The row filter as bound SQL.
    pub filter: Option<String>,
}

/// Returns the database's publications.
pub fn publications(catalog: &dyn CatalogView) -> SqlResult<Vec<Publication>> {
    let all = catalog.descriptors(NO_SCHEMA)?;
    let list = all.iter().find(|it| it.name == DESCRIPTOR_NAME);
    Ok(list.map(|list| list.publications().to_vec()).unwrap_or_default())
}

/// Returns a table and, if it is a partition, its ancestors up to the root.
pub fn lineage(
    catalog: &dyn CatalogView,
    table: &Arc<TableDescriptor>,
) -> SqlResult<Vec<Arc<TableDescriptor>>> {
    let mut line = vec![table.clone()];
    while let Some(last) = line.last().filter(|last| last.family.is_partition)
        && let Some(parent) = last.family.parents.first()
        && let Some(parent) = catalog.table_by_id(*parent)?
    {
        line.push(parent);
    }
    Ok(line)
}

/// Returns, for each of the publications, the relations that changes appear as, in OID order.
/// A partition is left out if one of the publications sends it as an ancestor.
pub fn tables_of(
    catalog: &dyn CatalogView,
    publications: &[Publication],
) -> SqlResult<Vec<PublishedTable>> {
    let mut found = BTreeMap::new();
    for (schema, _) in catalog.schemas().into_iter().filter(|(name, _)| !is_virtual_schema(name)) {
        for table in catalog.descriptors(&schema)?.iter().filter_map(Descriptor::relation) {
            let lineage = lineage(catalog, table)?;
            let lineage: Vec<&TableDescriptor> = lineage.iter().map(|table| &**table).collect();
            if publications.iter().any(|it| it.level_in(&lineage) > Some(0)) {
                continue;
            }
            for (at, publication) in publications.iter().enumerate() {
                if publication.level_in(&lineage).is_none()
                    || table.is_partitioned() && !publication.via_root
                {
                    continue;
                }
                let entry = table.entry_for(publication);
                let entry = entry.filter(|_| !publication.has_schema(&table.schema));
                let columns = entry.map(|it| it.columns.clone()).filter(|list| !list.is_empty());
                let filter = entry.and_then(|it| it.filter.clone());
                found.insert(
                    (at, table.id),
                    PublishedTable { table: table.clone(), columns, filter },
                );
            }
        }
    }
    Ok(found.into_values().collect())
}
