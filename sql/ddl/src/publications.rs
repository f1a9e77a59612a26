//! The descriptor of a database's publications, and the effects of other statements on it.
//!
//! Every change locks its publication first and the named tables afterwards. As in PostgreSQL it
//! waits for no query or writer, because each statement looks for the newest versions.

use sql_catalog::descriptor::publication::{DESCRIPTOR_NAME, Publication, PublicationEntry};
use sql_catalog::descriptor::rights::{Privileges, Securable};
use sql_catalog::descriptor::unscoped::NO_SCHEMA;
use sql_catalog::descriptor::{ColumnId, Descriptor, TableDescriptor, TableId};
use sql_catalog_store::level::Level;
use sql_catalog_store::store::{PublicationLock, concurrent_change};
use sql_statement::context::editor::CatalogEditor;
use sql_statement::context::roles::authority::denied;
use sql_values::error::SqlResult;

use crate::catalog::Catalog;
use crate::change::{self, Table};

/// Returns the publications, without locking them.
pub(crate) async fn all(cx: &mut CatalogEditor<'_>) -> SqlResult<Vec<Publication>> {
    let list = Catalog::of(cx).descriptor(NO_SCHEMA, DESCRIPTOR_NAME).await?;
    Ok(list.map(|list| list.publications().to_vec()).unwrap_or_default())
}

/// Takes a lock, and returns the latest publications.
pub(crate) async fn locked(
    cx: &mut CatalogEditor<'_>,
    lock: PublicationLock<'_>,
) -> SqlResult<Vec<Publication>> {
    let open = &mut *cx.open;
    open.catalog.lock_publications(&mut open.txn, cx.schema_locks, lock).await
}

/// Locks a publication and returns its latest version. Fails with 40001 if it has lost its name.
async fn lock_again(cx: &mut CatalogEditor<'_>, seen: &Publication) -> SqlResult<Publication> {
    let all = locked(cx, PublicationLock::Name(&seen.name)).await?;
    all.into_iter()
        .find(|it| it.oid == seen.oid && it.name == seen.name)
        .ok_or_else(concurrent_change)
}

/// Locks a table and changes its entries. The caller has locked the publication.
pub(crate) async fn edit_entries(
    cx: &mut CatalogEditor<'_>,
    table: TableId,
    change: impl FnOnce(&mut Vec<PublicationEntry>),
) -> SqlResult<()> {
    let open = &mut *cx.open;
    let old = open
        .catalog
        .begin_change_at(&mut open.txn, cx.schema_locks, table, Level::Privileges)
        .await?;
    Catalog::of(cx).edit(change::as_relation(&old)?, |table| change(&mut table.publications))
}

/// Returns the tables that a publication names. The caller has locked the publication.
pub(crate) async fn named_tables(
    cx: &mut CatalogEditor<'_>,
    publication: &Publication,
) -> SqlResult<Vec<Table>> {
    cx.open.catalog.browse_present(&mut cx.open.txn).await?;
    let tables = cx.open.catalog.known().filter_map(Descriptor::relation);
    Ok(tables.filter(|table| table.entry_for(publication).is_some()).cloned().collect())
}

/// Drops a publication. The caller has locked the publication.
pub(crate) async fn remove(cx: &mut CatalogEditor<'_>, publication: &Publication) -> SqlResult<()> {
    let oid = publication.oid;
    for table in named_tables(cx, publication).await? {
        edit_entries(cx, table.id, |entries| entries.retain(|it| it.publication != oid)).await?;
    }
    Catalog::of(cx).forget_comment(oid).await?;
    cx.open.catalog.put_publication(&mut cx.open.txn, oid, None).await
}

/// Gives a role's publications to another role, or else drops them.
pub(crate) async fn disown(
    cx: &mut CatalogEditor<'_>,
    role: u32,
    heir: Option<u32>,
) -> SqlResult<()> {
    let mut owned = all(cx).await?;
    owned.retain(|it| it.owner == role);
    for seen in &owned {
        let publication = &lock_again(cx, seen).await?;
        match heir {
            _ if publication.owner != role => {}
            Some(heir) => give(cx, publication, heir).await?,
            None => remove(cx, publication).await?,
        }
    }
    Ok(())
}

/// Changes the owner of a publication that the current role owns, to a role that it may become.
pub(crate) async fn give(
    cx: &mut CatalogEditor<'_>,
    publication: &Publication,
    role: u32,
) -> SqlResult<()> {
    if cx.current_role.bound.is_some()
        && let Some(roles) = cx.roles().await?
        && let Some(roles) = roles.roles()
    {
        let heir = roles.authority(role);
        if !heir.privileges(&roles.database, Securable::Database).has(Privileges::CREATE) {
            return Err(denied(format!("permission denied for database {}", cx.session.database)));
        }
        if !heir.is_superuser && (publication.all_tables || !publication.schemas.is_empty()) {
            let kind = if publication.all_tables { "ALL TABLES" } else { "TABLES IN SCHEMA" };
            let name = &publication.name;
            let text = format!("permission denied to change owner of publication \"{name}\"");
            let hint = format!("The owner of a FOR {kind} publication must be a superuser.");
            return Err(denied(text).hint(hint));
        }
    }
    store(cx, Publication { owner: role, ..publication.clone() }).await
}

/// Writes a new or changed publication.
pub(crate) async fn store(cx: &mut CatalogEditor<'_>, new: Publication) -> SqlResult<()> {
    cx.open.catalog.put_publication(&mut cx.open.txn, new.oid, Some(new)).await
}

/// Follows a schema that is renamed or, without a new name, dropped. It locks the schema even if no
/// publication has it, because another transaction may be adding it.
pub(crate) async fn follow_schema(
    cx: &mut CatalogEditor<'_>,
    name: &str,
    new: Option<&str>,
) -> SqlResult<()> {
    let mut having = locked(cx, PublicationLock::RemovedSchema(name)).await?;
    having.retain(|it| it.has_schema(name));
    for seen in &having {
        let mut publication = lock_again(cx, seen).await?;
        let schemas = &mut publication.schemas;
        let Some(at) = schemas.iter().position(|schema| schema.name == name) else { continue };
        match new {
            Some(new) => new.clone_into(&mut schemas[at].name),
            None => drop(schemas.remove(at)),
        }
        store(cx, publication).await?;
    }
    Ok(())
}

/// Returns whether a publication may include the table.
pub(crate) async fn may_include(
    cx: &mut CatalogEditor<'_>,
    table: &TableDescriptor,
) -> SqlResult<bool> {
    Ok(all(cx).await?.iter().any(|it| table.family.is_partition || it.includes(table)))
}

/// Returns the OIDs of the table's entries whose column list or row filter has a column, with the
/// names of their publications.
pub(crate) async fn using_column(
    cx: &mut CatalogEditor<'_>,
    table: &TableDescriptor,
    column: ColumnId,
) -> SqlResult<Vec<(u32, String)>> {
    let uses = |entry: &&PublicationEntry| {
        entry.columns.contains(&column) || entry.filter_columns.contains(&column)
    };
    let mut found = Vec::new();
    for entry in table.publications.iter().filter(uses) {
        let publication = all(cx).await?.into_iter().find(|it| it.oid == entry.publication);
        found.push((entry.oid, publication.map(|it| it.name).unwrap_or_default()));
    }
    Ok(found)
}
