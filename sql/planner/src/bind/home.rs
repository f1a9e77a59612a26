//! Finds the schema with which to print a member of an [`always_installed`] extension, so that the
//! name also resolves in PostgreSQL.

use sql_catalog::always_installed;
use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::function::{Function, ParamType};
use sql_catalog::resolve::CORE;
use sql_catalog::system::PUBLIC;
use sql_values::error::SqlResult;
use sql_values::types::SqlType;

use super::Resolver;
use super::candidates::origin;
use super::overloads::{Signature, best};
use super::udf::{Callee, user_functions};

/// Returns the home of the member `name`, unless the search path has it.
fn home_off_path(resolver: &Resolver<'_>, name: &str) -> Option<String> {
    let extension = always_installed::provider(resolver.functions, name)?;
    let catalog = resolver.catalog;
    let path = resolver.catalog.configured_path();
    // An implied home takes a search of all definitions, which ordinary sessions are spared.
    if path.iter().any(|schema| schema == PUBLIC) && catalog.home_record(extension).is_none() {
        return None;
    }
    catalog.home(extension).filter(|home| !path.contains(home))
}

/// Returns the schema for a call, unless a user's function in that schema would take the call.
pub(super) fn home_of_function(
    resolver: &mut Resolver<'_>,
    function: &Function,
) -> SqlResult<Option<String>> {
    if origin(function).is_some() {
        return Ok(None);
    }
    let Some(home) = home_off_path(resolver, &function.name) else { return Ok(None) };
    let callee = Callee { schema: Some(home), ..Callee::bare(&function.name) };
    let rivals = user_functions(resolver, &callee)?;
    let exact = |param: &ParamType| match param {
        ParamType::Exact(ty) => *ty,
        _ => SqlType::Unknown,
    };
    let types: Vec<SqlType> = function.args.iter().map(exact).collect();
    let is_taken = best(resolver, &rivals, Signature::positional(&types)).is_some();
    Ok(callee.schema.filter(|_| !is_taken))
}

/// The name of a view, and of the function that has its rows.
pub(super) const STATEMENTS: &str = always_installed::VIEWS[0];

/// Returns the schema for a call of [`STATEMENTS`], unless a user's function there has that name.
pub(super) fn home_of_statements(resolver: &Resolver<'_>) -> Option<String> {
    let home = home_off_path(resolver, STATEMENTS)?;
    (!resolver.catalog.has_routines(Some(&home), STATEMENTS)).then_some(home)
}

/// Returns the schema for a system view, unless a user's relation has its name there.
pub(super) fn home_of_view(
    resolver: &Resolver<'_>,
    view: &TableDescriptor,
) -> SqlResult<Option<String>> {
    if view.schema != CORE {
        return Ok(None);
    }
    let Some(home) = home_off_path(resolver, &view.name) else { return Ok(None) };
    let found = resolver.catalog.table(Some(&home), &view.name)?;
    Ok(found.is_some_and(|found| found.id == view.id).then_some(home))
}
