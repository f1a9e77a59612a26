//! Chooses the schema and the name of a new object.

use sql_catalog::descriptor::rights::{Privileges, Securable};
use sql_catalog::descriptor::{OnCommit, Persistence, TableDescriptor};
use sql_catalog::system;
pub(crate) use sql_catalog::system::generated_name;
use sql_parse::{CommitAction, Name, PersistenceSpec};
use sql_statement::context::editor::CatalogEditor;
use sql_statement::context::roles::authority::denied;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::shares::Tenant;

use crate::catalog::Catalog;
use crate::errors::{invalid_table, no_schema};

/// The suffixes of the generated names of constraints.
const OF_CONSTRAINTS: [&str; 5] = ["check", "excl", "fkey", "key", "pkey"];

/// Generates a name of the form `table_column_suffix` that is unused in the table's schema, numbered
/// if necessary.
pub(crate) async fn free_name(
    catalog: &mut Catalog<'_>,
    table: &TableDescriptor,
    columns: &[&str],
    suffix: &str,
    taken: &[String],
) -> SqlResult<String> {
    free_name_in(catalog, (&table.schema, &table.name), columns, suffix, taken).await
}

/// Like [`free_name`], for a part of the table or domain `owner`.
pub(crate) async fn free_name_in(
    catalog: &mut Catalog<'_>,
    (schema, owner): (&str, &str),
    columns: &[&str],
    suffix: &str,
    taken: &[String],
) -> SqlResult<String> {
    let mut parts: Vec<String> = Vec::new();
    for column in columns {
        let mut numbered =
            [column.to_string()].into_iter().chain((1..).map(|n| format!("{column}{n}")));
        let free = numbered.find(|part| !parts.contains(part));
        parts.extend(free);
    }
    let names_constraint = OF_CONSTRAINTS.contains(&suffix);
    for number in 0..1_000 {
        let suffix = match number {
            0 => suffix.to_owned(),
            number => format!("{suffix}{number}"),
        };
        let name = generated_name(owner, &parts.join("_"), &suffix);
        if !taken.contains(&name)
            && !catalog.is_named(schema, &name).await?
            // As in PostgreSQL, concurrent transactions may still choose the same name.
            && !(names_constraint && catalog.store.has_constraint(catalog.txn, schema, &name).await?)
        {
            return Ok(name);
        }
    }
    Err(SqlError::new(
        SqlState::PROGRAM_LIMIT_EXCEEDED,
        format!("no name is left for a part of \"{owner}\""),
    ))
}

/// Returns the schema for a new object.
pub(crate) async fn target_schema(cx: &mut CatalogEditor<'_>, name: &Name) -> SqlResult<String> {
    place_of(cx, name, PersistenceSpec::Permanent).await.map(|(schema, _)| schema)
}

/// Returns the schema and persistence of a new relation.
pub(crate) async fn place_of(
    cx: &mut CatalogEditor<'_>,
    name: &Name,
    requested: PersistenceSpec,
) -> SqlResult<(String, Persistence)> {
    name.within(cx.session.database)?;
    let engine = cx.session.engine;
    if engine.limits.checks_objects() {
        let tenants = [Tenant::Database(engine.database.0), Tenant::Role(cx.current_role.role)];
        engine.limits.check_objects(&tenants, cx.open.catalog.new_objects()).await?;
    }
    let present = cx.session.settings.present();
    let schema = name.schema.as_deref().map(|schema| present.resolve_temporary(schema));
    let is_own = match schema {
        Some(_) => schema == present.temporary.as_deref(),
        None => present.temporary.is_some() && cx.session.settings.creates_temporary(),
    };
    match requested {
        PersistenceSpec::Temporary(_) if schema.is_none() || is_own => {
            return Ok((enter_temporary(cx).await?, persistence_of(requested)));
        }
        _ if !is_own && schema.is_some_and(|it| it.starts_with(system::TEMPORARY_PREFIX)) => {
            let text = "cannot create relations in temporary schemas of other sessions";
            return Err(invalid_table(text));
        }
        PersistenceSpec::Temporary(_) => {
            return Err(invalid_table("cannot create temporary relation in non-temporary schema"));
        }
        _ if is_own => {
            let requested = Persistence::Temporary(OnCommit::PreserveRows);
            return Ok((enter_temporary(cx).await?, requested));
        }
        PersistenceSpec::Permanent | PersistenceSpec::Unlogged => {}
    }
    let schema = match &name.schema {
        Some(schema) => schema.clone(),
        None => {
            let path = cx.session.settings.present().search_path.clone();
            let mut first = None;
            let may_be = |schema: &&String| {
                !system::is_virtual_schema(schema) && !system::is_temporary_schema(schema)
            };
            for schema in path.iter().filter(may_be) {
                if Catalog::of(cx).schema(schema).await?.is_some() {
                    first = Some(schema.clone());
                    break;
                }
            }
            first.ok_or_else(|| {
                let text = "no schema has been selected to create in";
                SqlError::new(SqlState::INVALID_SCHEMA_NAME, text)
            })?
        }
    };
    if system::is_virtual_schema(&schema) {
        let text = format!("permission denied for schema {schema}");
        return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, text));
    }
    if Catalog::of(cx).schema(&schema).await?.is_none() {
        return Err(no_schema(&schema).at_if(name.position));
    }
    cx.check_may_create(&schema).await?;
    Ok((schema, persistence_of(requested)))
}

/// Prepares to create an object in the session's temporary schema, and returns its name.
async fn enter_temporary(cx: &mut CatalogEditor<'_>) -> SqlResult<String> {
    cx.forbid_if_restricted("create temporary table")?;
    if let Some(bound) = cx.current_role.bound.clone()
        && let Some(table) = cx.roles().await?
        && let Some(roles) = table.roles()
        && !bound.privileges(&roles.database, Securable::Database).has(Privileges::TEMPORARY)
    {
        let place = format!("database \"{}\"", cx.session.database);
        return Err(denied(format!("permission denied to create temporary tables in {place}")));
    }
    let schema = cx.session.temporary;
    let schema = schema.ok_or_else(|| SqlError::internal("missing temporary schema"))?;
    cx.open.uses_temporary = true;
    schema.enter(&mut cx.open.txn).await?;
    cx.session.resources.count_temporary(cx.session.engine, schema, &mut cx.open.txn).await?;
    Ok(schema.name().to_string())
}

/// Converts parsed persistence to its descriptor form.
pub(crate) fn persistence_of(requested: PersistenceSpec) -> Persistence {
    match requested {
        PersistenceSpec::Permanent => Persistence::Permanent,
        PersistenceSpec::Unlogged => Persistence::Unlogged,
        PersistenceSpec::Temporary(action) => Persistence::Temporary(match action {
            CommitAction::PreserveRows => OnCommit::PreserveRows,
            CommitAction::DeleteRows => OnCommit::DeleteRows,
            CommitAction::Drop => OnCommit::Drop,
        }),
    }
}
