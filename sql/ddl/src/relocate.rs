//! SET SCHEMA, for every kind of object.

use sql_catalog::descriptor::Descriptor;
use sql_catalog::system;
use sql_catalog_store::level::Level;
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::{SqlError, SqlResult, SqlState};

use crate::catalog::Catalog;
use crate::errors::{no_schema, not_supported};
use crate::{definition, nested_rows};

/// Runs SET SCHEMA, which also moves the objects that the table owns.
pub(crate) async fn set_schema(
    cx: &mut CatalogEditor<'_>,
    old: &Descriptor,
    schema: &str,
) -> SqlResult<()> {
    if Catalog::of(cx).schema(schema).await?.is_none() {
        return Err(no_schema(schema));
    }
    if system::is_virtual_schema(schema) {
        let text = format!("permission denied for schema {schema}");
        return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, text));
    }
    cx.current_role.check_owns(old)?;
    if old.schema == schema {
        return Ok(());
    }
    cx.check_may_create(schema).await?;
    if [&*old.schema, schema].into_iter().any(system::is_temporary_schema) {
        return Err(not_supported("cannot move objects into or out of temporary schemas"));
    }
    let mut all = vec![old.clone()];
    for (_, id) in sql_catalog_store::links::owned(&mut cx.open.txn, old.place()).await? {
        all.extend(Catalog::of(cx).descriptor_by_id(id).await?);
    }
    for table in all {
        let indexes = table
            .relation()
            .into_iter()
            .flat_map(|it| it.maintained())
            .map(|index| index.name.clone());
        let names: Vec<String> = indexes.chain([table.name.clone()]).collect();
        for name in names.into_iter().filter(|name| !name.is_empty()) {
            if Catalog::of(cx).is_named(schema, &name).await? {
                let text = format!("relation \"{name}\" already exists in schema \"{schema}\"");
                return Err(SqlError::new(SqlState::DUPLICATE_TABLE, text));
            }
        }
        move_object(cx, &table, schema).await?;
    }
    Ok(())
}

/// Gives a table, a view, a sequence or a type another schema.
pub(crate) async fn move_object(
    cx: &mut CatalogEditor<'_>,
    table: &Descriptor,
    schema: &str,
) -> SqlResult<()> {
    let level = cx.open.catalog.change_level();
    if table.is_type() {
        // DDL that copies the type counts as a writer of it, and must wait.
        cx.open.catalog.set_change_level(level.min(Level::Writes));
    }
    let old = cx.follow_object_change(table.id).await?;
    cx.open.catalog.set_change_level(level);
    let schema = schema.to_owned();
    if let Some(ty) = old.user_type() {
        let ty = ty.renamed(&schema, &ty.name())?;
        return definition::put_type(cx, &old, ty).await;
    }
    let mut new = old.clone();
    new.schema = schema;
    Catalog::of(cx).update(&old, new)?;
    match old.relation() {
        Some(old) => Box::pin(nested_rows::follow(cx, old)).await,
        None => Ok(()),
    }
}
