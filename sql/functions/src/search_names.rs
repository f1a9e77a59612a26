//! The names of text search configurations and dictionaries. Built-in ones hide those of users.

use sql_catalog::CatalogView;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog::descriptor::text_search::TEMPLATES;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::extension::Extension;
use sql_values::identifier::quoted_identifier;
use sql_values::types::regconfig::{self, DEFAULT_PARSER, UNACCENT_DICTIONARY};
use sql_values::types::{Datum, SqlType, TextFormat};

use super::naming::split_name_in;

/// Reads a `regconfig` or `regdictionary`.
pub fn resolve(catalog: &dyn CatalogView, ty: SqlType, text: &str) -> SqlResult<Datum> {
    let built_in = Datum::parse_text(ty, text, &TextFormat::UTC);
    if !built_in.as_ref().is_err_and(|error| error.state == SqlState::UNDEFINED_OBJECT) {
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
    Ok(found.as_ref().and_then(|found| {
        let (name, object) = found.search_object()?;
        let ty = object.reference_type();
        let is_visible = regconfig::built_in(ty, name).is_none()
            && catalog.search_object(ty, None, name).is_some_and(|first| first.id == found.id);
        Some((found.schema.clone(), name.to_owned(), is_visible))
    }))
}

/// Returns the name of a user's or an extension's object, with its schema if necessary.
pub(super) fn name_of(catalog: &dyn CatalogView, oid: u32) -> SqlResult<Option<String>> {
    if oid == UNACCENT_DICTIONARY {
        return catalog.member_called(Some(Extension::Unaccent), "unaccent").map(Some);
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
        return Ok(Some(true));
    }
    Ok(user_object(catalog, oid)?.map(|(_, _, is_visible)| is_visible))
}
