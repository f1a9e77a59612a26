//! References to user-defined text search configurations and dictionaries.
//!
//! A constant is resolved now, and the plan depends on its object. Any other reference makes the
//! statement load the catalog, but only in a database that has such objects.

use sql_catalog::CatalogPreload;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog::descriptor::unscoped::FeatureFlag;
use sql_catalog::function::Function;
use sql_plan::Expr;
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType, TextFormat};

use super::{Resolver, fold};

/// Notes that the statement may name or show any configuration or dictionary when it runs.
fn may_use_any(resolver: &mut Resolver<'_>) {
    if resolver.catalog.unscoped(FeatureFlag::TextSearch.name()).is_some() {
        resolver.look_up(CatalogPreload::Objects);
    }
}

/// Notes that the statement reads or prints values of a type.
pub(super) fn note_type(resolver: &mut Resolver<'_>, ty: SqlType) {
    if ty.element().unwrap_or(ty).is_search_object() {
        may_use_any(resolver);
    }
}

/// Notes the configuration or dictionary of a call to a built-in function.
pub(super) fn note_call(
    resolver: &mut Resolver<'_>,
    function: &Function,
    args: &[Expr],
) -> SqlResult<()> {
    match args.first().filter(|first| first.ty().is_search_object()) {
        Some(Expr::Const(value, _)) => return depend(resolver, value),
        None if !function.uses_default_configuration() => {}
        _ => may_use_any(resolver),
    }
    Ok(())
}

fn depend(resolver: &mut Resolver<'_>, reference: &Datum) -> SqlResult<()> {
    let Datum::Oid(oid @ FIRST_USER_OID..) = *reference else { return Ok(()) };
    let Some(found) = resolver.catalog.descriptor_by_id(TableId(oid))? else { return Ok(()) };
    let Some((_, object)) = found.search_object() else { return Ok(()) };
    resolver.depend(&found);
    for part in object.parts().into_iter().filter(|part| *part >= FIRST_USER_OID) {
        if let Some(dictionary) = resolver.catalog.descriptor_by_id(TableId(part))? {
            resolver.depend(&dictionary);
        }
    }
    Ok(())
}

/// Resolves a `regconfig` or `regdictionary` literal. Unless a user's object `may_hide` a built-in one,
/// the search path does not apply to the names of those.
pub(super) fn constant(
    resolver: &mut Resolver<'_>,
    text: &str,
    ty: SqlType,
    may_hide: bool,
) -> SqlResult<Datum> {
    if !may_hide && let Ok(value) = Datum::parse_text(ty.base(), text, &TextFormat::UTC) {
        return depend(resolver, &value).map(|()| value);
    }
    let value =
        fold::constant_cast(Datum::text(text), ty.base(), resolver.functions, resolver.catalog)?;
    depend(resolver, &value).map(|()| value)
}
