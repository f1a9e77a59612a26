//! Object names in the text of internal queries and errors.

use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::descriptor::definition::{FIRST_USER_OID, ObjectRef};
use sql_parse::Name;
use sql_values::error::{SqlError, SqlState};
use sql_values::types::SqlType;

/// Returns a table's quoted, qualified name.
pub fn quoted(table: &TableDescriptor) -> String {
    format!("{}.{}", quote(&table.schema), quote(&table.name))
}

/// Like [`quoted`], for a statement whose plan is cached. Its schema may be renamed while the table
/// is in use, and the cached plan of that name may then belong to another table.
pub fn by_id(table: &TableDescriptor) -> String {
    match table.id.0 >= FIRST_USER_OID {
        true => ObjectRef::to(table.id).labelled(&table.name),
        false => quoted(table),
    }
}

/// Quotes an identifier.
pub fn quote(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Returns the undefined table error (42P01).
pub fn undefined(name: &Name) -> SqlError {
    let qualified = match &name.schema {
        Some(schema) => format!("{schema}.{}", name.name),
        None => name.name.clone(),
    };
    let text = format!("relation \"{qualified}\" does not exist");
    let error = SqlError::new(SqlState::UNDEFINED_TABLE, text);
    match name.position {
        Some(position) => error.at(position),
        None => error,
    }
}

/// Returns whether `text` mentions an OID alias type, whose values may be displayed as names.
pub(super) fn has_names(text: &str) -> bool {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    let mut words =
        words.filter(|word| word.get(..3).is_some_and(|three| three.eq_ignore_ascii_case("reg")));
    words.any(|word| SqlType::from_name(&word.to_ascii_lowercase()).is_some_and(SqlType::is_named))
}
