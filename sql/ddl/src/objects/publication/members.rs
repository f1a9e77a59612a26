//! Adds tables and schemas to a publication, and removes them. The caller has locked the
//! publications, and stores the changed one.

use sql_catalog::descriptor::publication::{Publication, PublicationEntry, PublishedSchema};
use sql_catalog::descriptor::{ColumnId, ObjectKind, Persistence, TableDescriptor};
use sql_catalog::system;
use sql_catalog_store::store::PublicationLock;
use sql_parse::{PublishedObjects, PublishedTableSpec};
use sql_statement::context::editor::CatalogEditor;
use sql_statement::context::undefined;
use sql_values::error::{SqlError, SqlResult, SqlState};

use super::row_filter;
use crate::catalog::Catalog;
use crate::change::Table;
use crate::columns::SYSTEM_COLUMNS;
use crate::columns::column;
use crate::errors::{duplicate_object, invalid_value, no_schema, syntax_error, undefined_object};
use crate::publications;

const VIA_ROOT: &str = "publish_via_partition_root";

/// Runs ADD, and the FOR clause of CREATE PUBLICATION.
pub(super) async fn add(
    cx: &mut CatalogEditor<'_>,
    publication: &mut Publication,
    objects: &PublishedObjects,
) -> SqlResult<()> {
    let schemas = new_schemas(cx, publication, objects).await?;
    let name = publication.name.clone();
    let has_list =
        |table: &Table| table.entry_for(publication).is_some_and(|it| !it.columns.is_empty());
    if !schemas.is_empty()
        && publications::named_tables(cx, publication).await?.iter().any(has_list)
    {
        return Err(invalid_value(format!("cannot add schema to publication \"{name}\"")).detail(
            "Schemas cannot be added if any tables that specify a column list are already part of the publication.",
        ));
    }
    for schema in schemas {
        if publication.has_schema(&schema) {
            let text = format!("schema \"{schema}\" is already member of publication \"{name}\"");
            return Err(duplicate_object(text));
        }
        publications::locked(cx, PublicationLock::AddedSchema(&schema)).await?;
        Catalog::of(cx).schema(&schema).await?.ok_or_else(|| no_schema(&schema))?;
        let oid = Catalog::of(cx).allocate(1).await?;
        publication.schemas.push(PublishedSchema { oid, name: schema });
    }
    for (table, spec) in tables(cx, objects).await? {
        let (table, entry) = new_entry(cx, publication, &table, spec).await?;
        if table.entry_for(publication).is_some() {
            let table = &table.name;
            let text = format!("relation \"{table}\" is already member of publication \"{name}\"");
            return Err(duplicate_object(text));
        }
        publications::edit_entries(cx, table.id, |entries| entries.push(entry)).await?;
    }
    Ok(())
}

/// Runs SET, which replaces both the tables and the schemas.
pub(super) async fn set(
    cx: &mut CatalogEditor<'_>,
    publication: &mut Publication,
    objects: &PublishedObjects,
) -> SqlResult<()> {
    let oid = publication.oid;
    for table in publications::named_tables(cx, publication).await? {
        publications::edit_entries(cx, table.id, |all| all.retain(|it| it.publication != oid))
            .await?;
    }
    publication.schemas.clear();
    add(cx, publication, objects).await
}

/// Runs DROP.
pub(super) async fn remove(
    cx: &mut CatalogEditor<'_>,
    publication: &mut Publication,
    objects: &PublishedObjects,
) -> SqlResult<()> {
    let oid = publication.oid;
    let schemas = schemas(cx, objects).await?;
    check_not_all_tables(publication, objects)?;
    for (table, spec) in tables(cx, objects).await? {
        if !spec.columns.is_empty() {
            let text = "column list must not be specified in ALTER PUBLICATION ... DROP";
            return Err(syntax_error(text));
        }
        if table.entry_for(publication).is_none() {
            let text = format!("relation \"{}\" is not part of the publication", table.name);
            return Err(undefined_object(text));
        }
        if spec.filter.is_some() {
            let text = "cannot use a WHERE clause when removing a table from a publication";
            return Err(syntax_error(text));
        }
        publications::edit_entries(cx, table.id, |all| all.retain(|it| it.publication != oid))
            .await?;
    }
    for name in schemas {
        if !publication.has_schema(&name) {
            let text = format!("tables from schema \"{name}\" are not part of the publication");
            return Err(undefined_object(text));
        }
        publication.schemas.retain(|schema| schema.name != name);
    }
    Ok(())
}

/// Fails with 22023 if a partitioned table has a row filter or column list that could not apply.
pub(super) async fn check_roots(
    cx: &mut CatalogEditor<'_>,
    publication: &Publication,
) -> SqlResult<()> {
    if publication.via_root {
        return Ok(());
    }
    for table in publications::named_tables(cx, publication).await? {
        let entry = table.entry_for(publication).filter(|it| it.is_restricted());
        let Some(entry) = entry.filter(|_| table.is_partitioned()) else { continue };
        let what = if entry.filter.is_some() { "a WHERE clause" } else { "a column list" };
        let name = &publication.name;
        let table = &table.name;
        let text =
            format!("cannot set parameter \"{VIA_ROOT}\" to false for publication \"{name}\"");
        return Err(invalid_value(text).detail(format!(
            "The publication contains {what} for partitioned table \"{table}\", which is not allowed when \"{VIA_ROOT}\" is false."
        )));
    }
    Ok(())
}

fn check_not_all_tables(publication: &Publication, objects: &PublishedObjects) -> SqlResult<()> {
    if !publication.all_tables || objects.schemas.is_empty() && objects.tables.is_empty() {
        return Ok(());
    }
    let what = if objects.schemas.is_empty() { "Tables" } else { "Schemas" };
    let text = format!("publication \"{}\" is defined as FOR ALL TABLES", publication.name);
    Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text)
        .detail(format!("{what} cannot be added to or dropped from FOR ALL TABLES publications.")))
}

/// Resolves the named schemas, each once.
async fn schemas(cx: &mut CatalogEditor<'_>, objects: &PublishedObjects) -> SqlResult<Vec<String>> {
    let mut found = Vec::new();
    for name in &objects.schemas {
        let name = match name {
            Some(name) => name.clone(),
            None => cx.current_schema().await?.ok_or_else(|| {
                let text = "no schema has been selected for CURRENT_SCHEMA";
                SqlError::new(SqlState::INVALID_SCHEMA_NAME, text)
            })?,
        };
        Catalog::of(cx).schema(&name).await?.ok_or_else(|| no_schema(&name))?;
        if !found.contains(&name) {
            found.push(name);
        }
    }
    Ok(found)
}

/// Like [`schemas`], and checks that they may be added.
async fn new_schemas(
    cx: &mut CatalogEditor<'_>,
    publication: &Publication,
    objects: &PublishedObjects,
) -> SqlResult<Vec<String>> {
    let found = schemas(cx, objects).await?;
    if !found.is_empty() {
        cx.current_role.check_superuser("add or set schemas")?;
    }
    check_not_all_tables(publication, objects)?;
    for name in &found {
        let detail = match () {
            () if system::is_virtual_schema(name) => {
                "This operation is not supported for system schemas."
            }
            () if system::is_temporary_schema(name) => "Temporary schemas cannot be replicated.",
            () => continue,
        };
        let text = format!("cannot add schema \"{name}\" to publication");
        return Err(invalid_value(text).detail(detail));
    }
    Ok(found)
}

/// Resolves the named tables and those that inherit from them, each once.
async fn tables<'s>(
    cx: &mut CatalogEditor<'_>,
    objects: &'s PublishedObjects,
) -> SqlResult<Vec<(Table, &'s PublishedTableSpec)>> {
    let mut found: Vec<(Table, &PublishedTableSpec)> = Vec::new();
    for spec in &objects.tables {
        let named = cx.find_table(&spec.name).await?.ok_or_else(|| undefined(&spec.name))?;
        let mut all = vec![named.clone()];
        // Partitions are published through their parent.
        if !spec.only && !named.is_partitioned() && !named.family.children.is_empty() {
            for id in Catalog::of(cx).tables_below(named.id).await? {
                all.extend(Catalog::of(cx).table_by_id(id).await?);
            }
        }
        for table in all {
            let Some((_, first)) = found.iter().find(|(known, _)| known.id == table.id) else {
                found.push((table, spec));
                continue;
            };
            let what = match () {
                () if spec.filter.is_some() || first.filter.is_some() => "WHERE clauses",
                () if !spec.columns.is_empty() || !first.columns.is_empty() => "column lists",
                () => continue,
            };
            let text = format!("conflicting or redundant {what} for table \"{}\"", table.name);
            return Err(duplicate_object(text));
        }
    }
    Ok(found)
}

fn check_publishable(table: &TableDescriptor) -> SqlResult<()> {
    let kind = match (table.object_kind(), table.persistence) {
        _ if table.is_publishable() => return Ok(()),
        _ if table.is_virtual() => "system table".to_owned(),
        (ObjectKind::Table, Persistence::Unlogged) => "unlogged table".to_owned(),
        (ObjectKind::Table, _) => "temporary table".to_owned(),
        (kind, _) => kind.keyword().to_lowercase(),
    };
    Err(invalid_value(format!("cannot add relation \"{}\" to publication", table.name))
        .detail(format!("This operation is not supported for {kind}s.")))
}

/// Locks a table, and returns it with the entry that `spec` describes.
async fn new_entry(
    cx: &mut CatalogEditor<'_>,
    publication: &Publication,
    table: &Table,
    spec: &PublishedTableSpec,
) -> SqlResult<(Table, PublicationEntry)> {
    cx.current_role.check_owns(table)?;
    check_publishable(table)?;
    let table = cx.begin_change(table.id).await?;
    check_publishable(&table)?;
    let lacks_root = table.is_partitioned() && !publication.via_root;
    let mut filter = None;
    let mut filter_columns = Vec::new();
    if let Some(text) = &spec.filter {
        if lacks_root {
            let text =
                format!("cannot use publication WHERE clause for relation \"{}\"", table.name);
            return Err(invalid_value(text).detail(format!(
                "WHERE clause cannot be used for a partitioned table when {VIA_ROOT} is false."
            )));
        }
        let (text, read) = Box::pin(row_filter::bind(cx, &table, text)).await?;
        filter = Some(text);
        filter_columns = read;
    }
    if !spec.columns.is_empty() && (lacks_root || !publication.schemas.is_empty()) {
        let place = match publication.schemas.is_empty() {
            true => format!("for partitioned tables when {VIA_ROOT} is false"),
            false => "in publications containing FOR TABLES IN SCHEMA elements".to_owned(),
        };
        let text = format!(
            "cannot use column list for relation \"{}.{}\" in publication \"{}\"",
            table.schema, table.name, publication.name
        );
        return Err(
            invalid_value(text).detail(format!("Column lists cannot be specified {place}."))
        );
    }
    let oid = Catalog::of(cx).allocate(1).await?;
    let columns = column_list(&table, &spec.columns)?;
    let entry =
        PublicationEntry { oid, publication: publication.oid, columns, filter, filter_columns };
    Ok((table, entry))
}

fn column_list(table: &TableDescriptor, names: &[String]) -> SqlResult<Vec<ColumnId>> {
    let mut ids = Vec::new();
    for name in names {
        let refused = |kind: &str| {
            let text = format!("cannot use {kind} column \"{name}\" in publication column list");
            SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, text)
        };
        let column =
            column(table, name).map_err(|error| match SYSTEM_COLUMNS.contains(&name.as_str()) {
                true => refused("system"),
                false => error,
            })?;
        if column.generated.is_some() {
            return Err(refused("generated"));
        }
        if ids.contains(&column.id) {
            let text = format!("duplicate column \"{name}\" in publication column list");
            return Err(duplicate_object(text));
        }
        ids.push(column.id);
    }
    ids.sort_unstable();
    Ok(ids)
}
