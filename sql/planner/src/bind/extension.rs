//! Resolution of the types, functions and operators of extensions and of text search.
//!
//! An extension's function or operator is a candidate if an argument has one of the extension's
//! types, or if the catalog shows the extension. Statements that use neither read nothing more from
//! the catalog.

use std::sync::Arc;

use sql_catalog::descriptor::Descriptor;
use sql_catalog::descriptor::definition::ObjectRef;
use sql_catalog::descriptor::extension::Provider;
use sql_catalog::function::{Body, Function, FunctionRef, Operator, ParamType, UserFunction};
use sql_catalog::{CatalogView, always_installed};
use sql_parse::types::NamedType;
use sql_values::error::SqlResult;
use sql_values::extension::Extension;
use sql_values::types::{SqlType, TypeId};

use super::udf::Callee;
use super::{Binder, LocatedExpr, Resolver};

/// Resolves a type name that matches no user-defined type. Also returns the descriptor of the
/// extension through which the name is visible.
pub(super) fn find_provided_type(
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
    let mut owners = types.iter().filter_map(|ty| ty.base().extension());
    owners.any(|owner| owner == extension || owner.required() == Some(extension))
}

/// Returns whether a name's schema admits the functions that need no CREATE EXTENSION.
pub(super) fn admits_core(resolver: &Resolver<'_>, callee: &Callee) -> bool {
    match callee.schema.as_deref() {
        None => true,
        Some(schema) if Provider::parse(schema).is_some() => true,
        // Bound SQL names a user's function by its ID.
        Some(schema) if ObjectRef::parse(schema).is_some() => false,
        Some(_) => always_installed::takes_any_schema(resolver.functions, &callee.name),
    }
}

/// Returns the built-in functions, including those of extensions, that compete for a call.
pub(super) fn provided_functions(
    resolver: &mut Resolver<'_>,
    callee: &Callee,
    types: &[SqlType],
) -> SqlResult<Vec<FunctionRef>> {
    let schema = callee.schema.as_deref();
    let name = callee.name.as_str();
    let core = resolver.functions.functions(name);
    let members = resolver.functions.extension_functions(name);
    if let Some(extension) = members.first().and_then(|member| Extension::of_oid(member.oid)) {
        let has_type = has_type_of(extension, types);
        if schema.is_none() && has_type {
            return Ok([core, members].concat());
        }
        if (core.is_empty() || has_type) && is_visible(resolver, callee, extension)? {
            return Ok(members.to_vec());
        }
    }
    Ok(if admits_core(resolver, callee) { core.to_vec() } else { Vec::new() })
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
            // Arithmetic on numbers must not look for the extension.
            (Some(Extension::IntArray), _) => {
                types.iter().any(|ty| ty.base() == TypeId::Int4.array())
            }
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

/// Returns a built-in function that runs queries in the form of a user's function, which plans and
/// statements know to allow for. It has no descriptor.
pub(super) fn as_user_function(function: &Function) -> SqlResult<FunctionRef> {
    let body = UserFunction {
        group: 0,
        names: Vec::new(),
        defaults: Vec::new(),
        columns: Vec::new(),
        outputs: Vec::new(),
        is_set: true,
        is_procedure: false,
        writes: false,
        is_definer: false,
    };
    let made = || Function { body: Body::UserFunction(Arc::new(body)), ..function.clone() };
    FunctionRef::define(format!("built in {}", function.oid), made)
}
