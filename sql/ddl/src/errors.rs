//! Errors and notices that several statements report.

use sql_catalog::descriptor::{ColumnId, TableDescriptor};
use sql_exec::sink::Notice;
use sql_parse::Name;
use sql_values::error::{ErrorObject, SqlError, SqlState};
use sql_values::types::{Datum, TextFormat};

use crate::change::Table;

pub(crate) fn taken(name: &str) -> SqlError {
    let text = format!("relation \"{name}\" already exists");
    SqlError::new(SqlState::DUPLICATE_TABLE, text)
}

pub(crate) fn notice(text: String) -> Notice {
    SqlError::new(SqlState::SUCCESSFUL_COMPLETION, text)
}

/// Returns the notice that IF EXISTS gives in place of an error.
pub(crate) fn skipping(error: &SqlError) -> Notice {
    notice(format!("{}, skipping", error.message))
}

pub(crate) fn about(
    table: &TableDescriptor,
    column: Option<&str>,
    constraint: Option<&str>,
) -> ErrorObject {
    ErrorObject {
        schema: Some(table.schema.clone()),
        table: Some(table.name.clone()),
        column: column.map(str::to_owned),
        constraint: constraint.map(str::to_owned),
        ..ErrorObject::default()
    }
}

/// `Key (a, b)=(1, 2)`, with the values of these columns.
pub(crate) fn shown_key(
    table: &TableDescriptor,
    columns: impl Iterator<Item = ColumnId>,
    values: &[Datum],
) -> String {
    let mut names = Vec::new();
    let mut shown = Vec::new();
    for (at, value) in columns.filter_map(|id| table.position(id)).zip(values) {
        names.push(table.display_name(&table.columns[at]));
        shown.push(value.to_text(table.columns[at].ty, &TextFormat::UTC));
    }
    format!("Key ({})=({})", names.join(", "), shown.join(", "))
}

/// Returns error 42809 for an operation that only tables support.
pub(crate) fn not_supported_for(relation: &TableDescriptor, text: String) -> SqlError {
    let kind = relation.object_kind().keyword().to_lowercase();
    let detail = format!("This operation is not supported for {kind}s.");
    SqlError::new(SqlState::WRONG_OBJECT_TYPE, text).detail(detail)
}

/// The error for a new check that cannot be merged with an existing one of the given kind.
pub(crate) fn check_conflict(table: &Table, name: &str, kind: &str) -> SqlError {
    let text = format!(
        "constraint \"{name}\" conflicts with {kind} constraint on relation \"{}\"",
        table.name
    );
    SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, text)
}

/// Returns the duplicate constraint error (42710).
pub(crate) fn duplicate_constraint(table: &TableDescriptor, name: &str) -> SqlError {
    let text = format!("constraint \"{name}\" for relation \"{}\" already exists", table.name);
    SqlError::new(SqlState::DUPLICATE_OBJECT, text)
}

/// Returns the undefined constraint error (42704).
pub(crate) fn no_constraint(table: &TableDescriptor, name: &str) -> SqlError {
    let name_of_table = &table.name;
    undefined_object(format!(
        "constraint \"{name}\" of relation \"{name_of_table}\" does not exist"
    ))
}

pub(crate) fn undefined_object(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::UNDEFINED_OBJECT, text)
}

pub(crate) fn invalid_object(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, text)
}

pub(crate) fn invalid_value(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text)
}

pub(crate) fn invalid_table(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_TABLE_DEFINITION, text)
}

pub(crate) fn wrong_type(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::WRONG_OBJECT_TYPE, text)
}

pub(crate) fn not_supported(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text)
}

pub(crate) fn duplicate_object(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::DUPLICATE_OBJECT, text)
}

pub(crate) fn syntax_error(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, text)
}

pub(crate) fn type_mismatch(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::DATATYPE_MISMATCH, text)
}

/// Returns the unknown schema error (3F000).
pub(crate) fn no_schema(name: &str) -> SqlError {
    SqlError::new(SqlState::INVALID_SCHEMA_NAME, format!("schema \"{name}\" does not exist"))
}

pub(crate) fn undefined_type(name: &Name) -> SqlError {
    let qualified = match &name.schema {
        Some(schema) => format!("{schema}.{}", name.name),
        None => name.name.clone(),
    };
    undefined_object(format!("type \"{qualified}\" does not exist"))
}

/// Returns the duplicate type error (42710).
pub(crate) fn type_exists(name: &str) -> SqlError {
    SqlError::new(SqlState::DUPLICATE_OBJECT, format!("type \"{name}\" already exists"))
}
