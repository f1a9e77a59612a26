//! Resolves the objects that a statement names, and their relatives.

use std::sync::{Arc, Mutex, PoisonError};

use sql_catalog::descriptor::database::{Database, DatabaseId};
use sql_catalog::descriptor::{Descriptor, IndexDescriptor, Object, ObjectKind, TableDescriptor};
use sql_catalog_store::databases;
use sql_parse::types::NamedType;
use sql_parse::{ColumnSpec, Name};
use sql_planner::bind::Environment;
use sql_rows::OrSql;
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::SqlType;

use crate::checks::names::Resolver;
use crate::errors::{undefined_object, wrong_type};

/// Runs a check that resolves names. Its result counts once the objects that it has looked up are
/// acquired (DEFINITIONS-1), so it may run again, and must have no effect (DDL-CHECKS-1).
pub(crate) async fn resolve<T: Send>(
    cx: &mut CatalogEditor<'_>,
    check: impl Fn(&Resolver<'_>) -> SqlResult<T> + Sync,
) -> SqlResult<T> {
    let role = cx.current_role.clone();
    let stored = if role.bound.is_some() { cx.roles().await? } else { None };
    let roles = stored.as_ref().and_then(Descriptor::roles);
    let settings = cx.session.settings.present();
    let database = cx.session.database;
    let result = Mutex::new(None);
    let run = |environment: &Environment<'_>| {
        let found = check(&Resolver { environment, role: &role, roles, settings, database })?;
        *result.lock().unwrap_or_else(PoisonError::into_inner) = Some(found);
        Ok(())
    };
    settle(cx, &run).await?;
    let result = result.into_inner().unwrap_or_else(PoisonError::into_inner);
    result.ok_or_else(|| SqlError::internal("a check has no result"))
}

/// The part of [`resolve`] that is compiled only once.
#[txn::boxed]
async fn settle(
    cx: &mut CatalogEditor<'_>,
    run: &(dyn Fn(&Environment<'_>) -> SqlResult<()> + Sync),
) -> SqlResult<()> {
    cx.bind_with(&[], run).await
}

pub(crate) async fn find_database(
    cx: &mut CatalogEditor<'_>,
    name: &str,
) -> SqlResult<Option<Database>> {
    if name == cx.session.database && cx.session.engine.database == DatabaseId::FIRST {
        return Ok(Some(Database::new(DatabaseId::FIRST, name)));
    }
    databases::find(&mut cx.open.txn, name).await.or_sql()
}

/// The database of a name; 3D000 if there is none.
pub(crate) async fn database_named(cx: &mut CatalogEditor<'_>, name: &str) -> SqlResult<Database> {
    find_database(cx, name).await?.ok_or_else(|| databases::unknown(name))
}

/// Returns all databases, using the session's name for the current one.
#[txn::boxed]
pub async fn all_databases(cx: &mut CatalogEditor<'_>) -> SqlResult<Vec<Database>> {
    let mut all = databases::all(&mut cx.open.txn).await?;
    let own = all.iter_mut().filter(|known| known.id == cx.session.engine.database);
    own.for_each(|own| cx.session.database.clone_into(&mut own.name));
    Ok(all)
}

/// Fails with 42809 if the named object has another kind.
pub(crate) async fn check_kind(
    cx: &mut CatalogEditor<'_>,
    name: &Name,
    wanted: ObjectKind,
) -> SqlResult<()> {
    let Some(Object { kind, .. }) = cx.find_object(name).await? else { return Ok(()) };
    if kind == wanted {
        return Ok(());
    }
    let text = format!("\"{}\" is not {}", name.name, wanted.noun());
    let hint = format!("Use DROP {} to remove {}.", kind.keyword(), kind.noun());
    Err(wrong_type(text).hint(hint))
}

/// Resolves an index name, or a table name to its primary index.
pub(crate) async fn index_or_primary(
    cx: &mut CatalogEditor<'_>,
    name: &Name,
    of_index: bool,
) -> SqlResult<(Arc<TableDescriptor>, IndexDescriptor)> {
    if !of_index {
        let table = cx.stored_table(name).await?;
        let index = table.primary().cloned();
        return Ok((table, index.ok_or_else(|| undefined_object(name.name.clone()))?));
    }
    if let Some(found) = find_index(cx, name).await? {
        return Ok(found);
    }
    check_kind(cx, name, ObjectKind::Index).await?;
    Err(undefined_object(format!("index \"{}\" does not exist", name.name)))
}

pub(crate) async fn find_index(
    cx: &mut CatalogEditor<'_>,
    name: &Name,
) -> SqlResult<Option<(Arc<TableDescriptor>, IndexDescriptor)>> {
    name.within(cx.session.database)?;
    let schemas = cx.schemas_for(name).await?;
    for schema in schemas {
        let table = cx.open.catalog.table_of_index(&mut cx.open.txn, &schema, &name.name).await?;
        let found = table.and_then(|table| {
            let index = table.maintained().find(|index| index.name == name.name)?;
            let index = index.clone();
            Some((table, index))
        });
        if found.is_some() {
            return Ok(found);
        }
    }
    Ok(None)
}

/// Resolves a column's user-defined type and collation, and checks USAGE on the type.
pub(crate) async fn typed(cx: &mut CatalogEditor<'_>, spec: &ColumnSpec) -> SqlResult<ColumnSpec> {
    let mut spec = spec.clone();
    if let Some(named) = spec.named.take() {
        spec.ty = type_named(cx, &named).await.map_err(|error| error.at_if(spec.position))?;
    }
    cx.check_type(spec.ty).await?;
    if let Some(name) = spec.collation.take() {
        let ty = spec.ty;
        spec.ty = resolve(cx, |it| it.collated(ty, Some(&name))).await?;
    }
    Ok(spec)
}

/// Resolves a type name through the catalog.
#[txn::boxed]
pub async fn type_named(cx: &mut CatalogEditor<'_>, named: &NamedType) -> SqlResult<SqlType> {
    resolve(cx, |it| it.type_named(named)).await
}
