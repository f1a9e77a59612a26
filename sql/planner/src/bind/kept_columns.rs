//! Guards conversions between a table's rows and a type that has kept the table's earlier columns.
//!
//! A domain or composite type stops following a table if a column's type changes while it is in use.
//! Rows convert by position, so a column that has moved since would land in another field.

use std::sync::Arc;

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;

use super::Binder;
use super::udf::refresh_row_type;

fn field_names(ty: SqlType) -> Vec<Arc<str>> {
    let SqlType::Composite(row) = ty else { return Vec::new() };
    row.get().fields.iter().map(|field| Arc::from(&*field.name)).collect()
}

/// Returns a name that the two lists have at different positions.
fn moved<'n>(one: &'n [Arc<str>], other: &[Arc<str>]) -> Option<&'n Arc<str>> {
    let mut names = one.iter().enumerate();
    names.find(|(at, name)| other.get(*at) != Some(name) && other.contains(name)).map(|it| it.1)
}

impl Binder<'_> {
    /// Like [`Self::check_kept_columns`], for a value of the type `other`.
    pub(super) fn check_kept_version(&mut self, kept: SqlType, other: SqlType) -> SqlResult<()> {
        match kept.is_other_version_of(other) {
            true => self.check_kept_columns(kept, &field_names(other)),
            false => Ok(()),
        }
    }

    /// Fails if `kept` is an earlier version of a row type, `names` are its present columns, and one of
    /// them has moved.
    pub(super) fn check_kept_columns(
        &mut self,
        kept: SqlType,
        names: &[Arc<str>],
    ) -> SqlResult<()> {
        let Some(column) = moved(names, &field_names(kept)) else { return Ok(()) };
        if field_names(refresh_row_type(&mut self.resolver, kept)?) != names {
            return Ok(());
        }
        let text =
            format!("cannot convert between the earlier and present columns of {}", kept.name());
        Err(SqlError::new(SqlState::CANNOT_COERCE, text)
            .detail(format!(
                "A type over these rows has column \"{column}\" at its earlier position."
            ))
            .hint("Create the type again, or build the value with ROW."))
    }
}
