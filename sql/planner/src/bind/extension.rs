//! Resolution of the types, functions and operators of extensions and of text search.
//!
//! An extension's function or operator is a candidate if an argument has one of the extension's
//! types, or if the catalog shows the extension. Statements that use neither read nothing more from
//! the catalog. A user's object hides a member of the same name and signature, because such objects
//! can be older than the member.

use sql_catalog::CatalogView;
use sql_catalog::descriptor::Descriptor;
use sql_catalog::descriptor::extension::{Provider, is_recent};
use sql_catalog::function::{Body, Function, FunctionRef, LargeObjectRequest, Operator, ParamType};
use sql_parse::types::NamedType;
use sql_values::error::SqlResult;
use sql_values::extension::Extension;
use sql_values::types::{SqlType, geometry};

use super::udf::{Callee, user_functions};
use super::{Binder, LocatedExpr, Resolver};

const RESET_STATEMENTS: &str = "pg_stat_statements_reset";
/// The administration functions that an earlier release did not have.
const ADMINISTRATION: [&str; 9] = [
    "pg_current_wal_lsn",
    "pg_export_snapshot",
    "pg_get_wal_replay_pause_state",
    "pg_is_wal_replay_paused",
    "pg_reload_conf",
    "pg_stat_clear_snapshot",
    "pg_stat_force_next_flush",
    "pg_stat_reset",
    RESET_STATEMENTS,
];

/// Those of [`ADMINISTRATION`] that worked in the last release.
const ESTABLISHED: [&str; 5] = [
    "pg_export_snapshot",
    "pg_reload_conf",
    "pg_stat_clear_snapshot",
    "pg_stat_force_next_flush",
    "pg_stat_reset",
];

/// Resolves a type name that matches no user-defined type. Also returns the descriptor of the
/// extension through which the name is visible.
pub fn find_provided_type(
    catalog: &dyn CatalogView,
    named: &NamedType,
) -> SqlResult<(SqlType, Option<Descriptor>)> {
    let ty = SqlType::from_any_name(&named.name.name).ok_or_else(|| named.undefined())?;
    let schema = named.name.schema.as_deref();
    let installation = match ty.extension() {
        _ if schema.and_then(Provider::parse) == Some(Provider::of_oid(ty.oid())) => None,
        None if schema.is_none_or(|schema| schema == "pg_catalog") => None,
        None => return Err(named.undefined()),
        Some(own) => Some(catalog.extension(schema, own)?.ok_or_else(|| named.undefined())?),
    };
    Ok((named.applied_to(ty)?, installation))
}

impl Binder<'_> {
    /// Like [`find_provided_type`], and records the plan's dependency.
    pub(super) fn provided_type(&mut self, named: &NamedType) -> SqlResult<SqlType> {
        let (ty, installation) = find_provided_type(self.resolver.catalog, named)?;
        if let Some(installation) = installation {
            self.resolver.depend(&installation);
        }
        self.origin.record_provider(named.name.position, Provider::of_oid(ty.oid()));
        Ok(ty)
    }
}

fn is_visible(
    resolver: &mut Resolver<'_>,
    callee: &Callee,
    extension: Extension,
) -> SqlResult<bool> {
    let schema = callee.schema.as_deref();
    if let Some(provider) = schema.and_then(Provider::parse) {
        return Ok(provider == Provider::Extension(extension));
    }
    let found = resolver.catalog.extension(schema, extension)?;
    Ok(found.inspect(|found| resolver.depend(found)).is_some())
}

/// Returns the extension type that a function-style cast such as `citext(name)` names.
pub(super) fn type_called(
    resolver: &mut Resolver<'_>,
    callee: &Callee,
) -> SqlResult<Option<SqlType>> {
    let ty = SqlType::from_any_name(&callee.name);
    let Some(extension) = ty.and_then(SqlType::extension) else { return Ok(None) };
    Ok(if is_visible(resolver, callee, extension)? { ty } else { None })
}

fn has_type_of(extension: Extension, types: &[SqlType]) -> bool {
    types.iter().any(|ty| ty.base().extension() == Some(extension))
}

/// Returns whether all built-in functions of a name belong to text search.
pub(super) fn are_text_search(functions: &[FunctionRef]) -> bool {
    let is_search_type = |param: &ParamType| {
        matches!(param, ParamType::Exact(SqlType::TsVector | SqlType::TsQuery | SqlType::RegConfig))
    };
    !functions.is_empty()
        && functions.iter().all(|function| {
            function.name.starts_with("ts_")
                || function.args.iter().chain([&function.result]).any(is_search_type)
        })
}

/// True for built-in functions that a user's function hides, because users of earlier releases
/// could define it: those for large objects and geometry, and [`ADMINISTRATION`].
pub(super) fn yields_to_users(name: &str) -> bool {
    if sql_values::types::xml::is_member(name) {
        return true;
    }
    let readers = "lo_close lo_get lo_lseek lo_lseek64 lo_open lo_tell lo_tell64 loread";
    ADMINISTRATION.contains(&name)
        || geometry::has_name(name)
        || name.starts_with("lo")
            && (LargeObjectRequest::is_written_by(name) || readers.split(' ').any(|it| it == name))
}

/// True if a call that a user wrote resolves by the search path, although the function has special
/// rules in bound SQL. Those keep the meaning of definitions that are older than the function.
pub(super) fn follows_search_path(resolver: &Resolver<'_>, callee: &Callee) -> bool {
    let name = callee.name.as_str();
    let is_established = match ADMINISTRATION.contains(&name) {
        true => ESTABLISHED.contains(&name),
        false => {
            name.starts_with("lo") && yields_to_users(name)
                || are_text_search(resolver.functions.functions(name))
        }
    };
    is_established && callee.schema.is_none()
}

/// Returns the qualifier that selects such a built-in function over a user's.
pub(super) fn built_in_qualifier(name: &str) -> Option<String> {
    yields_to_users(name).then(|| Provider::Core.qualifier())
}

/// Returns whether a call takes the argument names and defaults of the built-in function.
pub(super) fn has_built_in_arguments(resolver: &Resolver<'_>, callee: &Callee) -> bool {
    let schema = callee.schema.as_deref();
    let is_newer = sql_catalog::function::newer::overloads(&callee.name).is_some()
        && resolver.functions.argument_names(&callee.name).is_some();
    match is_newer || callee.name == RESET_STATEMENTS {
        true if schema.and_then(Provider::parse).is_some() || callee.is_built_in => true,
        true if resolver.catalog.has_routines(schema, &callee.name) => false,
        _ => !callee.is_elsewhere(),
    }
}

fn yielding_overloads(resolver: &mut Resolver<'_>, callee: &Callee) -> SqlResult<Vec<FunctionRef>> {
    let mut all = resolver.functions.functions(&callee.name).to_vec();
    if geometry::has_name(&callee.name) {
        if callee.is_built_in {
            return Ok(all);
        }
        if super::geometry::user_type(resolver, callee)?.is_some_and(|ty| ty.as_range().is_some()) {
            return user_functions(resolver, callee);
        }
    }
    match callee.schema.as_deref() {
        Some(schema) if Provider::parse(schema).is_some() => {}
        // PostgreSQL installs the extension in `public`.
        Some(_) if callee.name == RESET_STATEMENTS && has_built_in_arguments(resolver, callee) => {}
        None if !resolver.catalog.has_routines(None, &callee.name) => {}
        schema => {
            let own = user_functions(resolver, callee)?;
            all.retain(|it| schema.is_none() && own.iter().all(|own| own.args != it.args));
            all.extend(own);
        }
    }
    Ok(all)
}

/// Returns the user's overloads that may be older than the text search or large object functions of
/// the same name. A call that fits one of them keeps its meaning, even if a built-in fits better.
pub(super) fn older_overloads(
    callee: &Callee,
    all: &[FunctionRef],
    types: &[SqlType],
) -> Vec<FunctionRef> {
    let (mut own, core): (Vec<FunctionRef>, Vec<FunctionRef>) =
        all.iter().cloned().partition(|function| matches!(function.body, Body::UserFunction(_)));
    let applies = (yields_to_users(&callee.name) || are_text_search(&core))
        && !types.iter().any(|ty| is_recent(*ty));
    let is_new = |param: &ParamType| matches!(param, ParamType::Exact(ty) if is_recent(*ty));
    own.retain(|function| applies && !function.args.iter().chain([&function.result]).any(is_new));
    own
}

/// Returns whether a function belongs to `pgcrypto` or `uuid-ossp`.
fn is_always_installed(function: &Function) -> bool {
    (15_500..15_600).contains(&function.oid) || function.name == "gen_random_uuid"
}

/// Returns all overloads for a call, or `None` if neither an extension nor text search has any.
pub(super) fn overloads(
    resolver: &mut Resolver<'_>,
    callee: &Callee,
    types: &[SqlType],
) -> SqlResult<Option<Vec<FunctionRef>>> {
    if yields_to_users(&callee.name) {
        return yielding_overloads(resolver, callee).map(Some);
    }
    let schema = callee.schema.as_deref();
    let provider = schema.and_then(Provider::parse);
    let core = resolver.functions.functions(&callee.name);
    let members = resolver.functions.extension_functions(&callee.name);
    let mut all = match members.first().and_then(|member| Extension::of_oid(member.oid)) {
        Some(extension) if schema.is_none() && has_type_of(extension, types) => {
            [core, members].concat()
        }
        Some(extension)
            if (core.is_empty() || has_type_of(extension, types))
                && is_visible(resolver, callee, extension)? =>
        {
            members.to_vec()
        }
        // Applications qualify these with the schema in which they created the extension.
        None if callee.is_elsewhere()
            && core.first().is_some_and(|function| is_always_installed(function))
            && !resolver.catalog.has_routines(schema, &callee.name) =>
        {
            return Ok(Some(core.to_vec()));
        }
        None if are_text_search(core) && (provider.is_some() || schema.is_none()) => core.to_vec(),
        None if are_text_search(core) => return user_functions(resolver, callee).map(Some),
        _ => return Ok(None),
    };
    // An exact match on a recent type competes with no older function of a user.
    let is_exact = |function: &FunctionRef| {
        function.args.iter().copied().eq(types.iter().map(|ty| ParamType::Exact(ty.base())))
    };
    let is_decided = types.iter().any(|ty| is_recent(*ty)) && all.iter().any(is_exact);
    if provider.is_none()
        && !is_decided
        && !callee.is_built_in
        && resolver.catalog.has_routines(schema, &callee.name)
    {
        let mut own = user_functions(resolver, callee)?;
        // A wrapper around the function in `pg_catalog` must not call itself.
        own.retain(|own| {
            core.iter().all(|core| (&core.args, core.result) != (&own.args, own.result))
        });
        all.retain(|function| own.iter().all(|own| own.args != function.args));
        all.extend(own);
    }
    Ok(Some(all))
}

/// Returns the extension whose presence an operator depends on, if its operand types do not imply
/// that.
pub(super) fn required_by(operator: &Operator) -> Option<Extension> {
    let mut sides = operator.left.into_iter().chain([operator.right]);
    Extension::of_oid(operator.oid)
        .filter(|_| sides.all(|side| Extension::of_oid(side.oid()).is_none()))
}

/// Drops the schema that dumps write before an operator of `citext`. The comparison then uses sort
/// keys, and matches the same condition in a query.
pub(super) fn plain_operator<'n>(name: &'n str, operands: &[LocatedExpr]) -> &'n str {
    match name.rsplit_once('.') {
        Some((_, bare)) if operands.iter().all(|(expr, _)| expr.ty().ignores_case()) => bare,
        _ => name,
    }
}

/// Returns the candidates for an operator. Bound SQL does not qualify operators, so an extension
/// provides them whichever schema it is in.
pub(super) fn operators(
    resolver: &Resolver<'_>,
    name: &str,
    types: &[SqlType],
) -> SqlResult<Vec<Operator>> {
    let bare = name.rsplit('.').next().unwrap_or(name);
    let mut candidates = resolver.functions.operators(bare);
    // They must not make the operators of untyped operands ambiguous.
    if !types.iter().any(|ty| ty.is_geometric()) {
        candidates.retain(|operator| !operator.is_geometric());
    }
    let is_untyped = types.iter().all(|ty| *ty == SqlType::Unknown);
    let has_core = candidates.iter().any(|operator| Extension::of_oid(operator.oid).is_none());
    let mut failure = None;
    candidates.retain(|operator| {
        let Some(extension) = Extension::of_oid(operator.oid) else { return bare == name };
        let may_apply = match (required_by(operator), operator.right) {
            (Some(_), ParamType::Exact(side)) => {
                types.iter().all(|ty| *ty == SqlType::Unknown || ty.category() == side.category())
            }
            _ if has_type_of(extension, types) => return true,
            _ => is_untyped && !has_core || operator.left == Some(ParamType::AnyElement),
        };
        let mut is_installed = || {
            let found = resolver.catalog.installed(extension);
            found.map_err(|error| failure = Some(error)).is_ok_and(|found| found.is_some())
        };
        may_apply && is_installed()
    });
    failure.map_or(Ok(candidates), Err)
}
