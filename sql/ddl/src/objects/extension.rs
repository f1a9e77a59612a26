//! CREATE, ALTER and DROP EXTENSION. An installed extension is a descriptor. For one that is
//! [always installed](always_installed), the descriptor only tells dumps its schema.

use sql_catalog::descriptor::extension::{
    descriptor_name, home_record_name, installed_by, recorded_version, types_of,
};
use sql_catalog::descriptor::rights::BOOTSTRAP_ROLE;
use sql_catalog::descriptor::routine::RoutineDescriptor;
use sql_catalog::descriptor::{Descriptor, ObjectDefinition, TableId};
use sql_catalog::function::Registry;
use sql_catalog::system::{PLPGSQL, is_temporary_schema, is_virtual_schema};
use sql_catalog::{always_installed, resolve};
use sql_parse::{AlterExtension, CreateExtension, DropExtension};
use sql_planner::bind::Environment;
use sql_statement::context::editor::{CatalogEditor, DataEditor, WithRows};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::extension::Extension;

use crate::catalog::Catalog;
use crate::change::{Done, Run};
use crate::errors::{
    duplicate_object, invalid_value, no_schema, not_supported, notice, skipping, type_exists,
    undefined_object,
};
use crate::object_address::ObjectAddress;
use crate::recursion::Cascade;
use crate::{object_locks, relocate, rights};

pub(super) fn is_built_in(name: &str) -> bool {
    name == PLPGSQL || Extension::named(name).is_some_and(Extension::is_always_installed)
}

/// Lists the records of an extension's home, oldest first. The commit does not depend on the answer.
async fn home_records(cx: &mut CatalogEditor<'_>, extension: Extension) -> SqlResult<Vec<TableId>> {
    Catalog::of(cx).browse().await?;
    let records = cx.open.catalog.known().filter(|it| installed_by(it) == Some(extension));
    let mut ids: Vec<TableId> = records.map(|record| record.id).collect();
    ids.sort_unstable();
    Ok(ids)
}

/// Finds an installed extension. The reads conflict with a concurrent installation in any schema.
pub(super) async fn find(cx: &mut CatalogEditor<'_>, name: &str) -> SqlResult<Option<Descriptor>> {
    let Some(extension) = Extension::named(name) else { return Ok(None) };
    if extension.is_always_installed() {
        let Some(id) = home_records(cx, extension).await?.first().copied() else { return Ok(None) };
        return Catalog::of(cx).descriptor_by_id(id).await;
    }
    Catalog::of(cx).browse().await?;
    let schemas = cx.bind_with(&[], |environment| Ok(environment.catalog.schemas())).await?;
    let name = descriptor_name(extension);
    for (schema, _) in schemas {
        if schema != "information_schema" && Catalog::of(cx).is_named(&schema, &name).await? {
            return Catalog::of(cx).descriptor(&schema, &name).await;
        }
    }
    Ok(None)
}

pub(super) fn missing(name: &str) -> SqlError {
    undefined_object(format!("extension \"{name}\" does not exist"))
}

fn numbers(version: &str) -> Vec<u32> {
    version.split('.').map(|number| number.parse().unwrap_or(u32::MAX)).collect()
}

/// Accepts the provided version and earlier ones, whose interfaces it includes.
fn check_version(extension: Extension, wanted: Option<&str>) -> SqlResult<()> {
    let Some(wanted) = wanted else { return Ok(()) };
    let wanted_numbers = numbers(wanted);
    if !wanted_numbers.contains(&u32::MAX) && wanted_numbers <= numbers(extension.version()) {
        return Ok(());
    }
    let text = format!("extension \"{}\" has no version \"{wanted}\"", extension.name());
    Err(invalid_value(text).hint(format!("The available version is {}.", extension.version())))
}

/// Returns the extension with a member of this name and of the same input types as `routine`.
fn with_member_like(
    functions: &Registry,
    name: &str,
    routine: &RoutineDescriptor,
) -> Option<Extension> {
    let mut all = functions.functions(name).iter().chain(functions.extension_functions(name));
    let inputs = || routine.inputs().map(|input| input.ty);
    all.find(|known| inputs().eq(known.args.iter().copied()))
        .and_then(|known| resolve::extension_of(known))
}

fn member_exists(extension: Extension, name: &str) -> SqlError {
    let text = format!("function \"{name}\" already exists with same argument types");
    let detail = format!("Extension \"{}\" has such a function.", extension.name());
    SqlError::new(SqlState::DUPLICATE_FUNCTION, text).detail(detail)
}

/// Fails with 42723 if a member of an extension in `schema` would hide a user's function there.
pub(super) async fn check_no_member(
    cx: &mut CatalogEditor<'_>,
    (schema, name): (&str, &str),
    routine: &RoutineDescriptor,
) -> SqlResult<()> {
    let check = |it: &Environment<'_>| {
        let Some(extension) = with_member_like(it.functions, name, routine) else { return Ok(()) };
        let is_there = match extension.is_always_installed() {
            true => it.catalog.created_in(extension).is_some_and(|home| home == schema),
            false => it.catalog.extension(Some(schema), extension)?.is_some(),
        };
        if is_there { Err(member_exists(extension, name)) } else { Ok(()) }
    };
    Box::pin(cx.bind_with(&[], check)).await
}

/// Fails if an extension's types or functions would have the names of a user's objects in `schema`.
async fn check_member_names(
    cx: &mut CatalogEditor<'_>,
    extension: Extension,
    schema: &str,
) -> SqlResult<()> {
    Catalog::of(cx).browse().await?;
    let groups = cx.open.catalog.known().filter(|it| it.schema == schema && it.is_routine_group());
    let groups: Vec<Descriptor> = groups.cloned().collect();
    let check = |it: &Environment<'_>| {
        let is_hidden = |group: &&Descriptor| {
            let mut all = group.routines().iter();
            all.any(|own| {
                with_member_like(it.functions, group.routine_name(), own) == Some(extension)
            })
        };
        groups
            .iter()
            .find(is_hidden)
            .map_or(Ok(()), |group| Err(member_exists(extension, group.routine_name())))
    };
    Box::pin(cx.bind_with(&[], check)).await?;
    let names: Vec<String> = types_of(extension).map(|ty| ty.typname()).collect();
    for name in names {
        if Catalog::of(cx).is_named(schema, &name).await? {
            return Err(type_exists(&name));
        }
    }
    Ok(())
}

/// Returns the named schema, or the first on the search path. The members are trusted, so the role
/// needs no privilege on it.
async fn target_schema(cx: &mut CatalogEditor<'_>, named: Option<String>) -> SqlResult<String> {
    let path = cx.session.settings.present().search_path.to_vec();
    for schema in named.clone().map_or(path, |named| vec![named]) {
        if is_virtual_schema(&schema) || is_temporary_schema(&schema) {
            if named.is_some() {
                return Err(SqlError::unsupported(format!("an extension in schema {schema}")));
            }
        } else if Catalog::of(cx).schema(&schema).await?.is_some() {
            return Ok(schema);
        }
    }
    Err(match named {
        Some(schema) => no_schema(&schema),
        None => {
            SqlError::new(SqlState::INVALID_SCHEMA_NAME, "no schema has been selected to create in")
        }
    })
}

/// Records the schema of an extension that is always installed.
async fn record_home(
    cx: &mut CatalogEditor<'_>,
    extension: Extension,
    named: Option<&str>,
) -> SqlResult<()> {
    let schema = match named {
        // A dump names this schema if the extension has no other. Its objects imply that again.
        Some(always_installed::REFUGE) => return Ok(()),
        // PostgreSQL cannot install the others there.
        Some(core @ "pg_catalog") if extension == Extension::UuidOssp => core.to_owned(),
        _ => target_schema(cx, named.map(str::to_owned)).await?,
    };
    check_member_names(cx, extension, &schema).await?;
    let id = TableId(Catalog::of(cx).allocate(1).await?);
    let kind = ObjectDefinition::Extension(extension, None);
    let name = home_record_name(extension, id);
    Catalog::of(cx).create(Descriptor::object(id, &schema, &name, kind))?;
    // The record must not keep its creator from being dropped.
    let old = cx.begin_object_change(id).await?;
    let mut new = old.clone();
    new.rights.own.owner = BOOTSTRAP_ROLE;
    Catalog::of(cx).update(&old, new)
}

impl Run for CreateExtension {
    const NAME: &str = "CREATE EXTENSION";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let name = &self.name;
        if name == PLPGSQL || find(cx, name).await?.is_some() {
            let suffix = if self.if_not_exists { ", skipping" } else { "" };
            let text = format!("extension \"{name}\" already exists{suffix}");
            let error = duplicate_object(text);
            return if self.if_not_exists {
                Ok((Self::NAME.into(), vec![error]))
            } else {
                Err(error)
            };
        }
        let Some(extension) = Extension::named(name) else {
            return Err(not_supported(format!("extension \"{name}\" is not available")));
        };
        check_version(extension, self.version.as_deref())?;
        rights::check_may_create_schemas(cx).await.map_err(|error| {
            if error.state != SqlState::INSUFFICIENT_PRIVILEGE {
                return error;
            }
            SqlError::new(error.state, format!("permission denied to create extension \"{name}\""))
                .hint("The role needs the CREATE privilege on the database.")
        })?;
        if extension.is_always_installed() {
            record_home(cx, extension, self.schema.as_deref()).await?;
            return Ok((Self::NAME.into(), Vec::new()));
        }
        let mut notices = Vec::new();
        if let Some(first) = extension.required()
            && let required = first.name()
            && find(cx, required).await?.is_none()
        {
            if !self.cascade {
                let text = format!("required extension \"{required}\" is not installed");
                let hint = "Use CREATE EXTENSION ... CASCADE to install required extensions too.";
                return Err(undefined_object(text).hint(hint));
            }
            notices.push(notice(format!("installing required extension \"{required}\"")));
            let create = CreateExtension { version: None, ..self.clone() };
            install(cx, &create, first).await?;
        }
        install(cx, self, extension).await?;
        Ok((Self::NAME.into(), notices))
    }
}

async fn install(
    cx: &mut CatalogEditor<'_>,
    create: &CreateExtension,
    extension: Extension,
) -> SqlResult<()> {
    let schema = match create.schema.as_deref() {
        Some(core @ "pg_catalog") => core.to_owned(),
        _ => target_schema(cx, create.schema.clone()).await?,
    };
    check_member_names(cx, extension, &schema).await?;
    let version = create.version.as_deref().unwrap_or(extension.version()).to_owned();
    let kind = ObjectDefinition::Extension(extension, Some(version));
    let id = TableId(Catalog::of(cx).allocate(1).await?);
    let descriptor = Descriptor::object(id, &schema, &descriptor_name(extension), kind);
    Catalog::of(cx).create(descriptor)
}

/// Records another version of an installed extension. Returns false if it has that version.
async fn update(
    cx: &mut CatalogEditor<'_>,
    extension: Extension,
    found: &Descriptor,
    wanted: Option<&str>,
) -> SqlResult<bool> {
    let wanted = wanted.unwrap_or(extension.version());
    if recorded_version(found).unwrap_or(extension.version()) == wanted {
        return Ok(false);
    }
    // Without a record, the extension may have been created with any earlier version.
    if let Some(has) = recorded_version(found).filter(|has| numbers(has) > numbers(wanted)) {
        return Err(invalid_value(format!(
            "extension \"{}\" has no update path from version \"{has}\" to version \"{wanted}\"",
            extension.name()
        )));
    }
    let old = cx.begin_object_change(found.id).await?;
    let new = old.with_definition(ObjectDefinition::Extension(extension, Some(wanted.to_owned())));
    Catalog::of(cx).update(&old, new).map(|()| true)
}

impl Run for AlterExtension {
    const NAME: &str = "ALTER EXTENSION";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let name = &self.name;
        object_locks::admit_queries(cx);
        match (Extension::named(name).zip(find(cx, name).await?), &self.schema) {
            (Some((extension, found)), Some(schema)) => {
                check_member_names(cx, extension, schema).await?;
                if schema == "pg_catalog" {
                    cx.begin_object_change(found.id).await?;
                    relocate::move_object(cx, &found, schema).await?;
                } else {
                    relocate::set_schema(cx, &found, schema).await?;
                }
                return Ok((Self::NAME.into(), Vec::new()));
            }
            (Some(_), None) if is_built_in(name) => {}
            (Some((extension, found)), None) => {
                cx.current_role.check_owns(&found)?;
                check_version(extension, self.version.as_deref())?;
                if update(cx, extension, &found, self.version.as_deref()).await? {
                    return Ok((Self::NAME.into(), Vec::new()));
                }
            }
            (None, _) if !is_built_in(name) => return Err(missing(name)),
            (None, Some(_)) => {
                return Err(SqlError::unsupported(format!("moving \"{name}\", which is built in")));
            }
            (None, None) => {}
        }
        Ok((Self::NAME.into(), vec![notice(format!("extension \"{name}\" is up to date"))]))
    }
}

impl Run<WithRows> for DropExtension {
    const NAME: &str = "DROP EXTENSION";

    async fn run(&self, cx: &mut DataEditor<'_>) -> SqlResult<Done> {
        let mut dropped = Vec::new();
        let mut notices = Vec::new();
        for (at, name) in self.names.iter().enumerate() {
            if is_built_in(name) {
                notices
                    .push(notice(format!("extension \"{name}\" is built in and stays available")));
                let extension = Extension::named(name).filter(|_| !self.names[..at].contains(name));
                let Some(extension) = extension else { continue };
                for id in home_records(cx, extension).await? {
                    let found = Catalog::of(cx).descriptor_by_id(id).await?;
                    let owned = found.filter(|found| cx.current_role.check_owns(found).is_ok());
                    dropped.extend(owned.map(ObjectAddress::Object));
                }
                continue;
            }
            match find(cx, name).await? {
                Some(_) if self.names[..at].contains(name) => {}
                Some(found) => {
                    cx.current_role.check_owns(&found)?;
                    dropped.push(ObjectAddress::Object(found));
                }
                None if self.if_exists => {
                    notices.push(skipping(&missing(name)));
                }
                None => return Err(missing(name)),
            }
        }
        notices.extend(cx.drop_all(dropped, self.cascade).await?);
        Ok((Self::NAME.into(), notices))
    }
}
