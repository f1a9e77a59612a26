//! The names of text search configurations and dictionaries.

use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog::descriptor::text_search::TEMPLATES;
use sql_catalog::descriptor::{Descriptor, TableId};
use sql_catalog::{CatalogView, resolve};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::extension::Extension;
use sql_values::identifier::quoted_identifier;
use sql_values::types::regconfig::{self, DEFAULT_PARSER, UNACCENT_DICTIONARY};
use sql_values::types::{Datum, SqlType, TextFormat};

use super::naming::split_name_in;

/// Returns the user's object that comes before the built-in one of this name.
fn hiding(catalog: &dyn CatalogView, ty: SqlType, name: &str) -> SqlResult<Option<Descriptor>> {
    resolve::before_core(catalog, |schema| Ok(catalog.search_object(ty, Some(schema), name)))
}

/// Returns the name of a built-in object, if a user's object hides it.
fn hidden_name(catalog: &dyn CatalogView, oid: u32) -> SqlResult<Option<&'static str>> {
    let configurations = regconfig::configurations().map(|it| (SqlType::RegConfig, it));
    let dictionaries = regconfig::dictionaries().map(|it| (SqlType::RegDictionary, it));
    match configurations.chain(dictionaries).find(|(_, (known, _))| *known == oid) {
        Some((ty, (_, name))) => Ok(hiding(catalog, ty, name)?.map(|_| name)),
        None => Ok(None),
    }
}

/// Reads a `regconfig` or `regdictionary`.
pub fn resolve(catalog: &dyn CatalogView, ty: SqlType, text: &str) -> SqlResult<Datum> {
    let built_in = Datum::parse_text(ty, text, &TextFormat::UTC);
    if !built_in.as_ref().is_err_and(|error| error.state == SqlState::UNDEFINED_OBJECT) {
        if resolve::has_schema_before_core(catalog.configured_path())
            && let Ok((None, name)) = split_name_in(catalog.database(), text)
            && regconfig::built_in(ty, &name).is_some()
            && let Some(found) = hiding(catalog, ty, &name)?
        {
            return Ok(Datum::Oid(found.id.0));
        }
        return built_in;
    }
    let Ok((schema, name)) = split_name_in(catalog.database(), text) else { return built_in };
    let Some(found) = catalog.search_object(ty, schema.as_deref(), &name) else { return built_in };
    if !catalog.may_use_schema(&found.schema) {
        let text = format!("permission denied for schema {}", found.schema);
        return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, text));
    }
    Ok(Datum::Oid(found.id.0))
}

/// Returns a user's object's schema and name, and whether the bare name finds it.
fn user_object(catalog: &dyn CatalogView, oid: u32) -> SqlResult<Option<(String, String, bool)>> {
    let found = if oid < FIRST_USER_OID { None } else { catalog.descriptor_by_id(TableId(oid))? };
    let Some((found, (name, object))) =
        found.as_ref().and_then(|it| Some((it, it.search_object()?)))
    else {
        return Ok(None);
    };
    let ty = object.reference_type();
    let first = match regconfig::built_in(ty, name) {
        Some(_) => hiding(catalog, ty, name)?,
        None => catalog.search_object(ty, None, name),
    };
    let is_visible = first.is_some_and(|first| first.id == found.id);
    Ok(Some((found.schema.clone(), name.to_owned(), is_visible)))
}

/// Returns the name of an object that is hidden, or a user's or an extension's, with its schema if necessary.
pub(super) fn name_of(catalog: &dyn CatalogView, oid: u32) -> SqlResult<Option<String>> {
    if oid == UNACCENT_DICTIONARY {
        return catalog.member_called(Some(Extension::Unaccent), "unaccent").map(Some);
    }
    if let Some(name) = hidden_name(catalog, oid)? {
        return Ok(Some(format!("{}.{name}", resolve::CORE)));
    }
    Ok(user_object(catalog, oid)?.map(|(schema, name, is_visible)| match is_visible {
        true => quoted_identifier(&name),
        false => format!("{}.{}", quoted_identifier(&schema), quoted_identifier(&name)),
    }))
}

/// Returns whether the search path finds a configuration, dictionary, parser or template.
pub(super) fn is_visible(catalog: &dyn CatalogView, oid: u32) -> SqlResult<Option<bool>> {
    let mut built_in =
        regconfig::configurations().chain(regconfig::dictionaries()).chain(TEMPLATES);
    if oid == DEFAULT_PARSER || built_in.any(|(known, _)| known == oid) {
        return Ok(Some(hidden_name(catalog, oid)?.is_none()));
    }
    Ok(user_object(catalog, oid)?.map(|(_, _, is_visible)| is_visible))
}
