//! Resolves the objects that a statement names, and their relatives.

use std::sync::Arc;

use sql_catalog::descriptor::database::{Database, DatabaseId};
use sql_catalog::descriptor::routine::{RoutineDescriptor, group_name};
use sql_catalog::descriptor::{Descriptor, IndexDescriptor, Object, ObjectKind, TableDescriptor};
use sql_catalog::function::ParamType;
use sql_catalog::{FoundCollation, resolve, system};
use sql_catalog_store::databases;
use sql_parse::types::NamedType;
use sql_parse::{
    ColumnSpec, Name, ParameterModeSpec, RoutineKind, RoutineName, TypeSpec, no_collation,
    not_collatable,
};
use sql_planner::bind::{self, Environment};
use sql_rows::OrSql;
use sql_statement::context::editor::CatalogEditor;
use sql_statement::context::undefined;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Derivation, SqlType};

use crate::catalog::Catalog;
use crate::columns;
use crate::errors::{undefined_object, wrong_type};

pub(crate) async fn find_collation(
    cx: &mut CatalogEditor<'_>,
    name: &Name,
) -> SqlResult<Option<FoundCollation>> {
    name.within(cx.session.database)?;
    let find = |environment: &Environment<'_>| {
        environment.catalog.collation(name.schema.as_deref(), &name.name)
    };
    cx.bind_with(&[], find).await
}

pub(crate) async fn collation_named(
    cx: &mut CatalogEditor<'_>,
    name: &Name,
) -> SqlResult<FoundCollation> {
    find_collation(cx, name).await?.ok_or_else(|| no_collation(name))
}

/// Applies an optional COLLATE clause to a column type.
pub(crate) async fn collated(
    cx: &mut CatalogEditor<'_>,
    ty: SqlType,
    name: Option<&Name>,
) -> SqlResult<SqlType> {
    let Some(name) = name else { return Ok(ty) };
    let (collation, _) = collation_named(cx, name).await?;
    if !ty.is_collatable() {
        return Err(not_collatable(ty).at_if(name.position));
    }
    // Naming the type's own collation has no effect.
    ty.collated(
        (ty.collation_oid() != collation.def.oid)
            .then_some(Derivation::Implicit(collation.handle())),
    )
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

pub(crate) async fn parameter_type(
    cx: &mut CatalogEditor<'_>,
    spec: &TypeSpec,
) -> SqlResult<ParamType> {
    if let Some((table, column)) = spec.of_column.as_deref() {
        let found = cx.find_table(table).await?.ok_or_else(|| undefined(table))?;
        return Ok(ParamType::Exact(
            columns::column(&found, column)?.ty.uncollated().with_typmod(-1),
        ));
    }
    let Some(named) = &spec.named else {
        // Some polymorphic types also parse as ordinary types.
        let several = ParamType::named(&spec.ty.typname());
        return Ok(several.unwrap_or(ParamType::Exact(spec.ty.with_typmod(-1))));
    };
    let name = &named.name;
    let is_ours = matches!(name.schema.as_deref(), None | Some("pg_catalog"));
    if let Some(ty) = ParamType::named(&name.name).filter(|_| is_ours && !named.is_array) {
        return Ok(ty);
    }
    Ok(ParamType::Exact(type_named(cx, named).await?.with_typmod(-1)))
}

/// Returns the functions that a name can mean in a new definition, built-in ones included.
pub(crate) async fn overloads(
    cx: &mut CatalogEditor<'_>,
    name: &Name,
) -> SqlResult<Vec<resolve::Overload>> {
    name.within(cx.session.database)?;
    check_usage(cx, name).await?;
    let find = |it: &Environment<'_>| {
        resolve::functions(it.catalog, it.functions, name.schema.as_deref(), &name.name)
    };
    Box::pin(cx.bind_with(&[], find)).await
}

/// Fails with 42501 if a name is qualified with a schema that the role may not use.
async fn check_usage(cx: &mut CatalogEditor<'_>, name: &Name) -> SqlResult<()> {
    if name.schema.is_some() {
        cx.schemas_for(name).await?;
    }
    Ok(())
}

/// Like [`find_routine`], but returns `None` if a built-in function comes first.
pub(crate) async fn find_visible_routine(
    cx: &mut CatalogEditor<'_>,
    kind: RoutineKind,
    wanted: &RoutineName,
) -> SqlResult<Option<(Descriptor, u32)>> {
    let Some((group, oid)) = find_routine(cx, kind, wanted).await? else { return Ok(None) };
    let visible = overloads(cx, &wanted.name).await?;
    Ok(visible.iter().any(|overload| overload.oid == oid).then_some((group, oid)))
}

/// Returns the types of the input parameters, if a function's name comes with a list.
pub(crate) async fn input_types(
    cx: &mut CatalogEditor<'_>,
    wanted: &RoutineName,
) -> SqlResult<Option<Vec<ParamType>>> {
    let Some(parameters) = &wanted.parameters else { return Ok(None) };
    let mut types = Vec::new();
    for parameter in parameters.iter().filter(|it| it.mode != ParameterModeSpec::Out) {
        types.push(parameter_type(cx, &parameter.ty).await?);
    }
    Ok(Some(types))
}

/// Resolves a function that a statement changes to its descriptor and OID. Built-in functions
/// cannot be changed, so they do not compete.
pub(crate) async fn find_routine(
    cx: &mut CatalogEditor<'_>,
    kind: RoutineKind,
    wanted: &RoutineName,
) -> SqlResult<Option<(Descriptor, u32)>> {
    let name = &wanted.name;
    name.within(cx.session.database)?;
    let types = input_types(cx, wanted).await?;
    let fits = |routine: &&RoutineDescriptor| {
        let is_kind = match kind {
            RoutineKind::Aggregate => routine.aggregate.is_some(),
            RoutineKind::Function => !routine.is_procedure,
            RoutineKind::Procedure => routine.is_procedure,
            RoutineKind::Any => true,
        };
        let inputs = || routine.parameters.iter().filter(|parameter| parameter.mode.is_input());
        is_kind
            && types
                .as_ref()
                .is_none_or(|types| inputs().map(|input| input.ty).eq(types.iter().copied()))
    };
    let stored = group_name(&name.name);
    for schema in cx.schemas_for(name).await? {
        if name.schema.is_none() && !resolve::is_searched(&schema, &stored) {
            continue;
        }
        let Some(group) = Catalog::of(cx).group(&schema, &name.name).await? else { continue };
        let mut found = group.routines().iter().filter(fits);
        match (found.next(), found.next()) {
            (Some(_), Some(_)) => {
                let what = word(kind).to_lowercase();
                let text = format!("{what} name \"{}\" is not unique", name.name);
                return Err(SqlError::new(SqlState::AMBIGUOUS_FUNCTION, text).hint(format!(
                    "Specify the argument list to select the {what} unambiguously."
                )));
            }
            (Some(routine), None) => return Ok(Some((group.clone(), routine.oid))),
            _ => {}
        }
    }
    Ok(None)
}

/// Returns the undefined function error (42883).
pub(crate) async fn no_routine(
    cx: &mut CatalogEditor<'_>,
    kind: RoutineKind,
    wanted: &RoutineName,
) -> SqlError {
    let Name { schema, name, .. } = &wanted.name;
    let name = match schema {
        Some(schema) => format!("{schema}.{name}"),
        None => name.clone(),
    };
    let what = word(kind).to_lowercase();
    let is_of_other_kind = wanted.parameters.is_some()
        && matches!(find_routine(cx, RoutineKind::Any, wanted).await, Ok(Some(_)));
    let text = match &wanted.parameters {
        None => format!("could not find a {what} named \"{name}\""),
        Some(parameters) => {
            let mut types = Vec::new();
            for parameter in parameters {
                match parameter_type(cx, &parameter.ty).await {
                    Ok(ty) => types.push(ty.name()),
                    Err(error) => return error,
                }
            }
            let types = types.join(", ");
            if is_of_other_kind {
                let text = match kind {
                    RoutineKind::Aggregate => {
                        format!("function {name}({types}) is not an aggregate")
                    }
                    _ => format!("{name}({types}) is not a {what}"),
                };
                return wrong_type(text);
            }
            format!("{what} {name}({types}) does not exist")
        }
    };
    SqlError::new(SqlState::UNDEFINED_FUNCTION, text)
}

/// Looks up a type that a statement changes. Built-in types cannot be changed, so they do not compete.
pub(crate) async fn find_type(
    cx: &mut CatalogEditor<'_>,
    name: &Name,
) -> SqlResult<Option<Descriptor>> {
    name.within(cx.session.database)?;
    let schemas = cx.schemas_for(name).await?;
    for schema in schemas.iter().filter(|schema| !system::is_virtual_schema(schema)) {
        let found = Catalog::of(cx).descriptor(schema, &name.name).await?;
        if let Some(found) = found.filter(|found| found.is_type()) {
            return Ok(Some(found));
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
    spec.ty = collated(cx, spec.ty, spec.collation.take().as_ref()).await?;
    Ok(spec)
}

/// Resolves a type name through the catalog.
#[txn::boxed]
pub async fn type_named(cx: &mut CatalogEditor<'_>, named: &NamedType) -> SqlResult<SqlType> {
    check_usage(cx, &named.name).await?;
    let find = |environment: &Environment<'_>| bind::find_type(environment.catalog, named);
    let found = Box::pin(cx.bind_with(&[], find)).await;
    found.map_err(|error| SqlError { position: None, ..error })
}

pub(crate) fn word(kind: RoutineKind) -> &'static str {
    match kind {
        RoutineKind::Function => "FUNCTION",
        RoutineKind::Procedure => "PROCEDURE",
        RoutineKind::Aggregate => "AGGREGATE",
        RoutineKind::Any => "ROUTINE",
    }
}
