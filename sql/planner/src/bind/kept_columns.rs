//! Guards the conversion of a table's whole rows to a type that has kept the table's earlier columns.
//!
//! A domain or composite type stops following a table if a column's type changes while it is in use.
//! Rows convert by position, so a column that has moved since would land in another field.

use std::sync::Arc;

use sql_values::error::SqlResult;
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
    /// Fails if anonymous records, which may be a table's present rows, would become elements with
    /// its columns at earlier positions.
    pub(super) fn check_kept_elements(&mut self, from: SqlType, to: SqlType) -> SqlResult<()> {
        let (Some(SqlType::Record), Some(element)) = (from.element(), to.element()) else {
            return Ok(());
        };
        refresh_row_type(&mut self.resolver, element.underlying())?.check_field_positions(element)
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
        Err(kept.misplaces(column))
    }
}
