//! Names the table and the key of a serialization failure.

use std::collections::BTreeSet;

use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::descriptor::rights::{BOOTSTRAP_ROLE, Privileges};
use sql_catalog::descriptor::roles::{Authority, ROLES, Roles, role_of_name};
use sql_catalog_store::store::TxnCatalog;
use sql_rows::row;
use sql_settings::settings::ParsedSettings;
use sql_values::error::SqlError;
use sql_values::types::TextFormat;

use super::row_security::hides_rows;
use crate::context::roles::authority::{LoginIdentity, SessionIdentity};

/// Bytes that are shown of each value.
const MAX_VALUE_BYTES: usize = 128;

/// Adds the conflict's table and key to the error's detail, as far as the session's role may read
/// them. The transaction has failed, so this uses only descriptors that it has already loaded.
pub fn describe(
    mut error: SqlError,
    catalog: &TxnCatalog,
    connected: &LoginIdentity,
    settings: &ParsedSettings,
) -> SqlError {
    if let Some(object) = &mut error.object
        && let Some(key) = object.conflict_key.take()
        && let Some(table) =
            row::table_of_key(&key).and_then(|of| catalog.known_by_id(of.id)?.relation())
        && let Some(authority) = authority(catalog, connected, settings)
        && authority.may_with_columns(table, Privileges::SELECT, &BTreeSet::new())
    {
        object.schema = Some(table.schema.clone());
        object.table = Some(table.name.clone());
        let is_visible = !hides_rows(catalog, table.id, &authority);
        let key = key_text(table, &key, &authority).filter(|_| is_visible).unwrap_or_default();
        let reason = error.detail.unwrap_or_default();
        error.detail = Some(format!("{reason}: table \"{}\"{key}", table.name));
    }
    error
}

/// Returns the session's own privileges, even if a SECURITY DEFINER function met the conflict.
fn authority(
    catalog: &TxnCatalog,
    connected: &LoginIdentity,
    settings: &ParsedSettings,
) -> Option<Authority> {
    let identity = SessionIdentity { connected, definer: None };
    if identity.is_first(settings) {
        return Some(Roles::default().authority(BOOTSTRAP_ROLE));
    }
    let roles = catalog.known_by_id(ROLES)?.roles()?;
    let login = roles.authority(connected.role());
    let role = role_of_name(Some(roles), connected.bootstrap_name(), identity.name(settings))?;
    login.may_become(role).then(|| roles.authority(role))
}

fn key_text(table: &TableDescriptor, key: &[u8], authority: &Authority) -> Option<String> {
    let mut indexes = table.maintained().filter(|index| index.is_ordered());
    let index = indexes.find(|index| row::index_of_key(key) == Some(index.id))?;
    let shown = table.shown_index(index);
    let ids = shown.key.iter().map(|(id, _)| *id).collect();
    if !authority.may_with_columns(table, Privileges::SELECT, &ids) {
        return None;
    }
    let mut names = Vec::new();
    let mut values = Vec::new();
    for ((id, _), value) in shown.declared().iter().zip(row::decode_key(table, index, key).ok()?) {
        let column = &table.columns[table.position(*id)?];
        let mut text = match value.is_null() {
            true => "null".to_owned(),
            false => value.to_text(column.ty, &TextFormat::UTC),
        };
        if text.len() > MAX_VALUE_BYTES {
            text.replace_range(text.floor_char_boundary(MAX_VALUE_BYTES).., "...");
        }
        names.push(table.display_name(column));
        values.push(text);
    }
    Some(format!(", key ({})=({})", names.join(", "), values.join(", ")))
}
