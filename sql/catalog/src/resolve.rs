//! Decides which object a name means, for queries, DDL and the `reg` types.
//!
//! Objects rank by the position of their schema in the search path. A built-in object has the
//! position of `pg_catalog`, or of its extension's schema, and comes first within that schema.
//!
//! Releases before cluster version 4 let users' objects hide newer built-in ones from anywhere on
//! the path. An *earlier* object keeps that precedence: it is permanent, and got its name before
//! the cluster reached that version. It keeps none for a role that distrusts its owner.
//!
//! The migrations of programs for those releases still create such objects. So a *later* permanent
//! object has that precedence too if it belongs to a superuser, or in some cases to the database's
//! owner. No other role can gain anything by choosing a name.

use sql_values::error::SqlResult;
use sql_values::extension::Extension;
use sql_values::types::{CollationDef, SqlType, UserType};

use crate::descriptor::rights::BOOTSTRAP_ROLE;
use crate::descriptor::roles::Roles;
use crate::descriptor::{Descriptor, Header, collation_name, extension};
use crate::function::{Function, FunctionRef, ParamType, Registry, newer};
use crate::{CatalogView, FoundCollation, system};

/// The schema of the built-in objects that belong to no extension.
pub const CORE: &str = "pg_catalog";

/// The system views that a relation with [precedence](has_precedence) hides.
pub const NEWER_VIEWS: [&str; 2] = crate::always_installed::VIEWS;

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
    // A relation with precedence may be in any schema.
    let is_last = move |schema: &&String| *schema == CORE && NEWER_VIEWS.contains(&name);
    let first = path.iter().filter(move |schema| !is_last(schema) && is_searched(schema, name));
    first.chain(path.iter().filter(is_last))
}

/// Returns whether a system view comes before a relation that [`search_order`] found first.
pub fn is_hidden_relation(catalog: &dyn CatalogView, relation: &Header) -> bool {
    NEWER_VIEWS.contains(&relation.name.as_str())
        && relation.schema != CORE
        && !hides(catalog, relation, relation.id.0, CORE)
}

fn position(path: &[String], schema: &str) -> usize {
    path.iter().position(|known| known == schema).unwrap_or(path.len())
}

/// Whether an object got its name before cluster version 4.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Age {
    /// It did, so its owner could not choose the name for a built-in object of that version.
    Earlier,
    /// It did not.
    Later,
}

impl Age {
    /// Returns the age of the object or overload `oid` of a descriptor.
    pub fn of(object: &Header, oid: u32) -> Age {
        if object.path_ordered.contains(&oid) { Age::Later } else { Age::Earlier }
    }
}

/// Returns whether the object or overload `oid` of a descriptor hides newer built-in ones from
/// anywhere on the path. Ask last, because the answer can keep a plan out of the cache.
pub fn has_precedence(catalog: &(impl CatalogView + ?Sized), object: &Header, oid: u32) -> bool {
    // The name of a group of functions ends with NUL.
    let owner = match object.name.ends_with('\0') {
        true => object.rights.of_routine(oid).owner,
        false => object.rights.own.owner,
    };
    !system::is_temporary_schema(&object.schema)
        && catalog.trusts_owner(owner, &object.name, Age::of(object, oid))
}

/// Like [`has_precedence`], over one built-in function.
pub fn precedes_function(
    catalog: &dyn CatalogView,
    group: &Header,
    oid: u32,
    built_in: &Function,
) -> bool {
    newer::may_yield(built_in)
        && match newer::yields_only_to_earlier(built_in) {
            true => has_earlier_full_precedence(catalog, group, oid),
            false => has_precedence(catalog, group, oid),
        }
}

/// Like [`has_precedence`], over a built-in function that release 0.2.0 already put first. A plain
/// role's function never hid such a one there, and must not take other roles' calls after an upgrade.
pub fn has_earlier_full_precedence(catalog: &dyn CatalogView, group: &Header, oid: u32) -> bool {
    let owner = group.rights.of_routine(oid).owner;
    Age::of(group, oid) == Age::Earlier
        && has_precedence(catalog, group, oid)
        && (owner == BOOTSTRAP_ROLE
            || catalog.roles().is_some_and(|roles| is_trusted_by_all(roles, owner)))
}

/// Returns whether all roles accept the earlier objects of `owner`. The database's owner could
/// change their search path anyway.
pub fn is_trusted_by_all(roles: &Roles, owner: u32) -> bool {
    roles.authority(owner).may_become(roles.database.owner)
}

/// Returns whether a later object of `owner` can have precedence, subject to [`is_trusted_by`].
/// Code guards itself against the database's owner by naming `pg_catalog` in its search path.
pub fn may_add_precedence(roles: &Roles, owner: u32, path_names_core: bool) -> bool {
    roles.authority(owner).is_superuser || !path_names_core && is_trusted_by_all(roles, owner)
}

/// Returns whether `caller` accepts an object of any other `owner`. An application often uses the
/// objects of a separate role, but none of those needs an administrator's name or rights.
pub fn is_trusted_by(roles: &Roles, caller: u32, owner: u32, name: &str) -> bool {
    let attributes = |role: u32| {
        roles.role(role).map_or([false; 3], |it| {
            [it.options.create_role, it.options.replication, it.options.bypass_rls]
        })
    };
    let has_more = roles.authority(caller).is_superuser
        || attributes(caller).into_iter().zip(attributes(owner)).any(|(own, other)| own && !other);
    roles.authority(owner).may_become(caller) || !(has_more || name.starts_with("pg_"))
}

/// Returns whether a user's object comes before a newer built-in one of the schema `home`.
fn hides(catalog: &(impl CatalogView + ?Sized), object: &Header, oid: u32, home: &str) -> bool {
    let path = catalog.configured_path();
    position(path, &object.schema) < position(path, home) || has_precedence(catalog, object, oid)
}

/// Returns [`Header::path_ordered`] for the descriptor that replaces `old`. A renamed object counts
/// as new, or its owner could give it the name of any built-in one.
pub fn path_ordered(old: Option<&Descriptor>, new: &Descriptor, is_finalized: bool) -> Vec<u32> {
    let mut oids: Vec<u32> = new.routines().iter().map(|routine| routine.oid).collect();
    if SqlType::from_any_name(&new.name).is_some_and(SqlType::yields_to_users)
        || NEWER_VIEWS.contains(&new.name.as_str())
        || new.collation().is_some()
    {
        oids.push(new.id.0);
    }
    oids.retain(|oid| match old.filter(|old| old.name == new.name) {
        Some(old) if !old.is_routine_group() || old.routine(*oid).is_some() => {
            old.path_ordered.contains(oid)
        }
        _ => is_finalized,
    });
    oids
}

/// Returns the user's type, or the relation whose row type a name means. Returns `None` if a
/// built-in type that [`SqlType::yields_to_users`] comes first.
pub fn type_owner(
    catalog: &(impl CatalogView + ?Sized),
    schema: Option<&str>,
    name: &str,
) -> SqlResult<Option<Descriptor>> {
    let has_type = |it: &Descriptor| it.is_type() || it.is_relation() && it.sequence().is_none();
    let Some(first) = catalog.search(schema, name, &has_type)? else { return Ok(None) };
    let built_in = SqlType::from_any_name(name).filter(|ty| ty.yields_to_users());
    let home = match built_in.map(SqlType::extension) {
        Some(Some(extension)) => catalog.extension(schema, extension)?.map(|it| it.schema.clone()),
        Some(None) => Some(CORE.to_owned()),
        None => None,
    };
    match home.filter(|home| schema.is_none_or(|schema| schema == home)) {
        Some(home) => {
            catalog.search(schema, name, &|it| has_type(it) && hides(catalog, it, it.id.0, &home))
        }
        None => Ok(Some(first)),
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
    let is_in_schema = |def: &CollationDef| schema.is_none_or(|schema| schema == def.schema);
    // Stored definitions name these without a schema, so nothing may hide them.
    if let Some(def) = CollationDef::named(name).filter(|def| is_in_schema(def)) {
        return Ok(Some((def.kept()?, None)));
    }
    let newer = CollationDef::newer(name).filter(is_in_schema);
    let is_first = |it: &Descriptor| {
        it.collation().is_some() && (newer.is_none() || hides(catalog, it, it.id.0, CORE))
    };
    match catalog.search(schema, &collation_name(name), &is_first)? {
        Some(found) => Ok(found.collation().cloned().map(|own| (own, Some(found)))),
        None => newer.map(|def| Ok((def.kept()?, None))).transpose(),
    }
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

/// Merges built-in functions and the users' `groups` of the same name in order of precedence.
pub fn rank_functions(
    catalog: &dyn CatalogView,
    built_in: &[FunctionRef],
    groups: &[Descriptor],
) -> SqlResult<Vec<Overload>> {
    let path = catalog.configured_path();
    let own = || groups.iter().flat_map(|group| group.routines().iter().map(move |it| (group, it)));
    let mut all = Vec::new();
    for function in built_in {
        let is_replaced = own().any(|(group, routine)| {
            routine.inputs().map(|input| input.ty).eq(function.args.iter().copied())
                && newer::is_replaceable(function, routine.result)
                && precedes_function(catalog, group, routine.oid, function)
        });
        if is_replaced {
            continue;
        }
        let at = match Extension::of_oid(function.oid) {
            Some(extension) => catalog
                .extension(None, extension)?
                .map_or(path.len(), |it| position(path, &it.schema)),
            None => position(path, CORE),
        };
        let inputs = function.args.iter().copied().map(ParamType::oid).collect();
        all.push((at, Overload { oid: function.oid, inputs, group: None }));
    }
    for (group, routine) in own() {
        let inputs = routine.inputs().map(|input| input.ty.oid()).collect();
        let overload = Overload { oid: routine.oid, inputs, group: Some(group.clone()) };
        all.push((position(path, &group.schema), overload));
    }
    all.sort_by_key(|(at, _)| *at);
    Ok(all.into_iter().map(|(_, overload)| overload).collect())
}

/// Returns the functions that a name can mean: for each list of input types, the first.
pub fn functions(
    catalog: &dyn CatalogView,
    registry: &Registry,
    schema: Option<&str>,
    name: &str,
) -> SqlResult<Vec<Overload>> {
    let mut built_in = Vec::new();
    if schema.is_none_or(|schema| schema == CORE) {
        built_in.extend_from_slice(registry.functions(name));
    }
    let members = registry.extension_functions(name);
    if let Some(extension) = members.first().and_then(|member| Extension::of_oid(member.oid))
        && catalog.extension(schema, extension)?.is_some()
    {
        built_in.extend_from_slice(members);
    }
    let mut all = rank_functions(catalog, &built_in, &catalog.routines(schema, name)?)?;
    let mut seen = std::collections::BTreeSet::new();
    all.retain(|overload| seen.insert(overload.inputs.clone()));
    Ok(all)
}

/// Returns whether a user's function comes before a newer meaning that its name has in
/// `pg_catalog`, such as SQL/JSON syntax or a cast.
pub fn function_hides_core(
    catalog: &dyn CatalogView,
    schema: Option<&str>,
    name: &str,
    only_earlier: bool,
) -> bool {
    let is_first = |group: &Descriptor| {
        group.routines().iter().any(|it| {
            (!only_earlier || Age::of(group, it.oid) == Age::Earlier)
                && hides(catalog, group, it.oid, CORE)
        })
    };
    catalog.has_routines(schema, name)
        && (schema.is_some()
            || catalog.routines(None, name).is_ok_and(|it| it.iter().any(is_first)))
}

/// Returns whether a schema that can hold users' functions comes before `pg_catalog`.
pub fn has_schema_before_core(path: &[String]) -> bool {
    path[..position(path, CORE)].iter().any(|schema| is_searched(schema, "\0"))
}
