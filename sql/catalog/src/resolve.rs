//! Decides which object a name means, for queries, DDL and the `reg` types.
//!
//! Objects rank by the position of their schema in the search path, and by nothing else. A built-in
//! object has the position of `pg_catalog`, or of its extension's schema, and comes first within that
//! schema. The members of an extension that works without CREATE EXTENSION come last until it is created.

use sql_values::error::SqlResult;
use sql_values::extension::Extension;
use sql_values::types::{CollationDef, SqlType, UserType};

use crate::descriptor::{Descriptor, Header, collation_name, extension};
use crate::function::{Function, FunctionRef, ParamType, Registry};
use crate::{CatalogView, FoundCollation, always_installed, system};

/// The schema of the built-in objects that belong to no extension.
pub const CORE: &str = "pg_catalog";

/// Returns whether an unqualified name is looked up in `schema`. As in PostgreSQL, the temporary
/// schema is searched for relations and types, but never for functions or collations.
pub fn is_searched(schema: &str, descriptor_name: &str) -> bool {
    !descriptor_name.contains('\0')
        || extension::is_descriptor_name(descriptor_name)
        || !(system::is_temporary_schema(schema) || system::is_virtual_schema(schema))
}

/// Returns the schemas in which to look for an unqualified name. The caller skips a relation that
/// [`is_hidden_relation`] rejects.
pub fn search_order<'a>(path: &'a [String], name: &'a str) -> impl Iterator<Item = &'a String> {
    // These views have the position of their extension, so a user's relation anywhere may come first.
    let is_last =
        move |schema: &&String| *schema == CORE && always_installed::VIEWS.contains(&name);
    let first = path.iter().filter(move |schema| !is_last(schema) && is_searched(schema, name));
    first.chain(path.iter().filter(is_last))
}

/// Returns whether a system view comes before a relation that [`search_order`] found first.
pub fn is_hidden_relation(catalog: &dyn CatalogView, relation: &Header) -> bool {
    always_installed::VIEWS.contains(&relation.name.as_str())
        && relation.schema != CORE
        && catalog
            .created_in(Extension::StatStatements)
            .is_some_and(|home| !comes_before(catalog, relation, &home))
}

/// Returns the position of a schema in the path. Any other schema comes last.
fn position(path: &[String], schema: &str) -> usize {
    path.iter().position(|known| known == schema).unwrap_or(path.len())
}

/// Returns whether a user's object comes before the built-in ones of the schema `home`.
fn comes_before(catalog: &(impl CatalogView + ?Sized), object: &Header, home: &str) -> bool {
    let path = catalog.configured_path();
    position(path, &object.schema) < position(path, home)
}

/// Returns the extension that a built-in function belongs to.
pub fn extension_of(function: &Function) -> Option<Extension> {
    Extension::of_oid(function.oid).or_else(|| always_installed::of_function(function))
}

/// Returns the position of the members of an extension, or else of the objects of `pg_catalog`.
fn position_of_members(catalog: &dyn CatalogView, of: Option<Extension>) -> SqlResult<usize> {
    let path = catalog.configured_path();
    let home = match of {
        None => return Ok(position(path, CORE)),
        Some(extension) if extension.is_always_installed() => catalog.created_in(extension),
        Some(extension) => catalog.extension(None, extension)?.map(|it| it.schema.clone()),
    };
    Ok(home.map_or(path.len(), |home| position(path, &home)))
}

/// Returns the user's type, or the relation whose row type a name means. Returns `None` if a
/// built-in type comes first.
pub fn type_owner(
    catalog: &(impl CatalogView + ?Sized),
    schema: Option<&str>,
    name: &str,
) -> SqlResult<Option<Descriptor>> {
    let has_type = |it: &Descriptor| it.is_type() || it.is_relation() && it.sequence().is_none();
    if schema.is_none() && SqlType::from_typname(name).is_some_and(|ty| !ty.yields_to_users()) {
        return before_core(catalog, |schema| catalog.search(Some(schema), name, &has_type));
    }
    let Some(first) = catalog.search(schema, name, &has_type)? else { return Ok(None) };
    let built_in = SqlType::from_any_name(name).filter(|ty| ty.yields_to_users());
    let home = match built_in.map(SqlType::extension) {
        Some(Some(extension)) => catalog.extension(schema, extension)?.map(|it| it.schema.clone()),
        Some(None) => Some(CORE.to_owned()),
        None => None,
    };
    match home.filter(|home| schema.is_none_or(|schema| schema == home)) {
        Some(home) => {
            catalog.search(schema, name, &|it| has_type(it) && comes_before(catalog, it, &home))
        }
        None => Ok(Some(first)),
    }
}

/// Returns the first object that `find` has in a schema before `pg_catalog`. The temporary schema does
/// not count, so that a caller cannot capture the casts of a SECURITY DEFINER function.
pub fn before_core(
    catalog: &(impl CatalogView + ?Sized),
    find: impl Fn(&str) -> SqlResult<Option<Descriptor>>,
) -> SqlResult<Option<Descriptor>> {
    let path = catalog.configured_path();
    for schema in path[..position(path, CORE)].iter().filter(|schema| is_searched(schema, "\0")) {
        if let Some(found) = find(schema)?.filter(|_| catalog.may_use_schema(schema)) {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

/// Returns whether the printed name of a basic type would mean a user's type.
pub fn is_hidden_type(catalog: &(impl CatalogView + ?Sized), ty: SqlType) -> SqlResult<bool> {
    match ty.plain_name().filter(|_| has_schema_before_core(catalog.configured_path())) {
        Some(name) => Ok(type_owner(catalog, None, name)?.is_some()),
        None => Ok(false),
    }
}

/// Returns the relation or composite type that a name means in `pg_class`.
pub fn class_owner(
    catalog: &dyn CatalogView,
    schema: Option<&str>,
    name: &str,
) -> SqlResult<Option<Descriptor>> {
    catalog.search(schema, name, &|it| {
        it.is_relation() || matches!(it.user_type(), Some(UserType::Composite(_)))
    })
}

/// Returns the OID of the relation, composite type or index that a name means in `pg_class`.
pub fn class_oid(
    catalog: &dyn CatalogView,
    schema: Option<&str>,
    name: &str,
) -> SqlResult<Option<u32>> {
    let found = class_owner(catalog, schema, name)?;
    let schemas = schema.map_or_else(|| catalog.search_path(), |schema| vec![schema.to_owned()]);
    let is_before = |schema: &&String| found.as_ref().is_none_or(|it| it.schema != **schema);
    for schema in schemas.iter().take_while(is_before) {
        if let Some(table) = catalog.owner_of_name(schema, name)?
            && let Some(index) = table.indexes().iter().find(|index| index.name == name)
        {
            return Ok(Some(index.oid));
        }
    }
    Ok(found.map(|found| found.id.0))
}

pub(crate) fn collation(
    catalog: &(impl CatalogView + ?Sized),
    schema: Option<&str>,
    name: &str,
) -> SqlResult<Option<FoundCollation>> {
    let built_in =
        CollationDef::named(name).filter(|def| schema.is_none_or(|schema| schema == def.schema));
    let is_first = |it: &Descriptor| {
        it.collation().is_some() && (built_in.is_none() || comes_before(catalog, it, CORE))
    };
    // The catalog need not be read if no user's collation can come first.
    if (built_in.is_none() || schema.is_none() && has_schema_before_core(catalog.configured_path()))
        && let Some(found) = catalog.search(schema, &collation_name(name), &is_first)?
    {
        return Ok(found.collation().cloned().map(|own| (own, Some(found))));
    }
    built_in.map(|def| Ok((def.kept()?, None))).transpose()
}

/// One of the functions that share a name.
#[derive(Clone, Debug)]
pub struct Overload {
    /// Its OID.
    pub oid: u32,
    /// The type OIDs of its input parameters.
    pub inputs: Vec<u32>,
    /// Its descriptor, unless it is built in.
    pub group: Option<Descriptor>,
}

/// Merges built-in functions and the users' `groups` of the same name in search path order.
pub fn rank_functions(
    catalog: &dyn CatalogView,
    built_in: &[FunctionRef],
    groups: &[Descriptor],
) -> SqlResult<Vec<Overload>> {
    let path = catalog.configured_path();
    let mut all = Vec::new();
    for function in built_in {
        // Without a rival, the order does not depend on where the extension is.
        let extension = extension_of(function).filter(|_| !groups.is_empty());
        let inputs = function.args.iter().copied().map(ParamType::oid).collect();
        let overload = Overload { oid: function.oid, inputs, group: None };
        all.push((position_of_members(catalog, extension)?, overload));
    }
    for group in groups {
        for routine in group.routines() {
            let inputs = routine.inputs().map(|input| input.ty.oid()).collect();
            let overload = Overload { oid: routine.oid, inputs, group: Some(group.clone()) };
            all.push((position(path, &group.schema), overload));
        }
    }
    all.sort_by_key(|(at, _)| *at);
    Ok(all.into_iter().map(|(_, overload)| overload).collect())
}

/// Returns whether a built-in function is in `schema`, or else on the search path. One that is not
/// serves only the names and calls that no user's function takes.
pub fn is_in_reach(catalog: &dyn CatalogView, function: &Function, schema: Option<&str>) -> bool {
    let Some(extension) = always_installed::of_function(function) else {
        // Other extensions offer their members only where they are installed.
        return Extension::of_oid(function.oid).is_some() || schema.is_none_or(|it| it == CORE);
    };
    catalog.created_in(extension).is_some_and(|home| match schema {
        Some(schema) => schema == home,
        None => catalog.configured_path().contains(&home),
    })
}

/// Returns the functions that a name can mean: for each list of input types, the first.
pub fn functions(
    catalog: &dyn CatalogView,
    registry: &Registry,
    schema: Option<&str>,
    name: &str,
) -> SqlResult<Vec<Overload>> {
    let mut built_in = Vec::new();
    if schema.is_none_or(|schema| schema == CORE)
        || always_installed::takes_any_schema(registry, name)
    {
        built_in.extend_from_slice(registry.functions(name));
    }
    let members = registry.extension_functions(name);
    if let Some(extension) = members.first().and_then(|member| Extension::of_oid(member.oid))
        && catalog.extension(schema, extension)?.is_some()
    {
        built_in.extend_from_slice(members);
    }
    let groups = catalog.routines(schema, name)?;
    if !groups.is_empty() {
        built_in.retain(|function| is_in_reach(catalog, function, schema));
    }
    let mut all = rank_functions(catalog, &built_in, &groups)?;
    let mut seen = std::collections::BTreeSet::new();
    all.retain(|overload| seen.insert(overload.inputs.clone()));
    Ok(all)
}

/// Returns whether a user's function comes before a built-in meaning of its name that is no function
/// in the registry, such as SQL/JSON syntax.
pub fn function_comes_first(catalog: &dyn CatalogView, schema: Option<&str>, name: &str) -> bool {
    let is_first = || {
        let extension =
            always_installed::VIEWS.contains(&name).then_some(Extension::StatStatements);
        let first = catalog.routines(None, name).ok()?.into_iter().next()?;
        let built_in = position_of_members(catalog, extension).ok()?;
        Some(position(catalog.configured_path(), &first.schema) < built_in)
    };
    catalog.has_routines(schema, name) && (schema.is_some() || is_first() == Some(true))
}

/// Returns whether a schema that can hold users' functions comes before `pg_catalog`.
pub fn has_schema_before_core(path: &[String]) -> bool {
    path[..position(path, CORE)].iter().any(|schema| is_searched(schema, "\0"))
}
