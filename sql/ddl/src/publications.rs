//! The descriptor of a database's publications, and the effects of other statements on it.
//!
//! Every change locks that descriptor first and the named tables afterwards. As in PostgreSQL it
//! waits for no query or writer, because each statement looks for the newest versions.

use sql_catalog::descriptor::publication::{DESCRIPTOR_NAME, Publication, PublicationEntry};
use sql_catalog::descriptor::rights::{Privileges, Securable};
use sql_catalog::descriptor::unscoped::NO_SCHEMA;
use sql_catalog::descriptor::{ColumnId, Descriptor, ObjectDefinition, TableDescriptor, TableId};
use sql_schema::level::Level;
use sql_statement::context::StatementContext;
use sql_statement::context::authority::denied;
use sql_values::error::SqlResult;

use crate::catalog::Catalog;
use crate::change::{self, Table};

/// Returns the publications, without locking them.
pub(crate) async fn all(cx: &mut StatementContext<'_>) -> SqlResult<Vec<Publication>> {
    let list = Catalog::of(cx).descriptor(NO_SCHEMA, DESCRIPTOR_NAME).await?;
    Ok(list.map(|list| list.publications().to_vec()).unwrap_or_default())
}

async fn lock(cx: &mut StatementContext<'_>, id: TableId) -> SqlResult<Descriptor> {
    let open = &mut *cx.open;
    open.catalog.begin_change_at(&mut open.txn, cx.schema_locks, id, Level::Privileges).await
}

/// Locks the publications and changes them. Does nothing if the database has never had one.
pub(crate) async fn edit(
    cx: &mut StatementContext<'_>,
    change: impl FnOnce(&mut Vec<Publication>),
) -> SqlResult<()> {
    let Some(list) = Catalog::of(cx).descriptor(NO_SCHEMA, DESCRIPTOR_NAME).await? else {
        return Ok(());
    };
    let old = lock(cx, list.id).await?;
    let mut all = old.publications().to_vec();
    change(&mut all);
    if all == old.publications() {
        return Ok(());
    }
    Catalog::of(cx).update(&old, old.with_definition(ObjectDefinition::Publications(all)))
}

/// Locks the publications and returns them.
pub(crate) async fn locked(cx: &mut StatementContext<'_>) -> SqlResult<Vec<Publication>> {
    edit(cx, |_| {}).await?;
    all(cx).await
}

/// Locks a table and changes its entries. The caller has locked the publications.
pub(crate) async fn edit_entries(
    cx: &mut StatementContext<'_>,
    table: TableId,
    change: impl FnOnce(&mut Vec<PublicationEntry>),
) -> SqlResult<()> {
    let old = lock(cx, table).await?;
    Catalog::of(cx).edit(change::as_relation(&old)?, |table| change(&mut table.publications))
}

/// Returns the tables that a publication names. The caller has locked the publications.
pub(crate) async fn named_tables(
    cx: &mut StatementContext<'_>,
    publication: &Publication,
) -> SqlResult<Vec<Table>> {
    cx.open.catalog.browse_present(&mut cx.open.txn).await?;
    let tables = cx.open.catalog.known().filter_map(Descriptor::relation);
    Ok(tables.filter(|table| table.entry_for(publication).is_some()).cloned().collect())
}

/// Drops a publication. The caller has locked the publications.
pub(crate) async fn remove(
    cx: &mut StatementContext<'_>,
    publication: &Publication,
) -> SqlResult<()> {
    let oid = publication.oid;
    for table in named_tables(cx, publication).await? {
        edit_entries(cx, table.id, |entries| entries.retain(|it| it.publication != oid)).await?;
    }
    Catalog::of(cx).forget_comment(oid).await?;
    edit(cx, |all| all.retain(|it| it.oid != oid)).await
}

/// Gives a role's publications to another role, or else drops them.
pub(crate) async fn disown(
    cx: &mut StatementContext<'_>,
    role: u32,
    heir: Option<u32>,
) -> SqlResult<()> {
    if all(cx).await?.iter().all(|it| it.owner != role) {
        return Ok(());
    }
    let mut owned = locked(cx).await?;
    owned.retain(|it| it.owner == role);
    for publication in &owned {
        match heir {
            Some(heir) => give(cx, publication, heir).await?,
            None => remove(cx, publication).await?,
        }
    }
    Ok(())
}

/// Changes the owner of a publication that the current role owns, to a role that it may become.
pub(crate) async fn give(
    cx: &mut StatementContext<'_>,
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
pub(crate) async fn store(cx: &mut StatementContext<'_>, new: Publication) -> SqlResult<()> {
    edit(cx, |all| match all.binary_search_by_key(&new.oid, |it| it.oid) {
        Ok(at) => all[at] = new,
        Err(at) => all.insert(at, new),
    })
    .await
}

/// Follows a schema that is renamed or, without a new name, dropped. It takes the lock even if no
/// publication has the schema, because another transaction may be adding it.
pub(crate) async fn follow_schema(
    cx: &mut StatementContext<'_>,
    name: &str,
    new: Option<&str>,
) -> SqlResult<()> {
    edit(cx, |all| {
        for schemas in all.iter_mut().map(|it| &mut it.schemas) {
            let Some(at) = schemas.iter().position(|schema| schema.name == name) else { continue };
            match new {
                Some(new) => new.clone_into(&mut schemas[at].name),
                None => drop(schemas.remove(at)),
            }
        }
    })
    .await
}

/// Returns whether a publication may include the table.
pub(crate) async fn may_include(
    cx: &mut StatementContext<'_>,
    table: &TableDescriptor,
) -> SqlResult<bool> {
    Ok(all(cx).await?.iter().any(|it| table.family.is_partition || it.includes(table)))
}

/// Returns the OIDs of the table's entries whose column list or row filter has a column, with the
/// names of their publications.
pub(crate) async fn using_column(
    cx: &mut StatementContext<'_>,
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
