//! Redacts row values from errors.

use std::collections::BTreeSet;

use sql_catalog::descriptor::rights::Privileges;
use sql_catalog::descriptor::{ColumnId, Descriptor, TableDescriptor};
use sql_values::error::{ErrorObject, SqlError, SqlState};

use super::row_security::hides_rows;
use crate::context::StatementContext;

impl StatementContext<'_> {
    /// Removes row or key values from an error unless the current role may read them.
    pub(crate) async fn redact(&mut self, error: SqlError) -> SqlError {
        let mut error = self.without_hidden_values(error).await;
        if error.state == SqlState::WITH_CHECK_OPTION_VIOLATION
            && let Some(object) = &mut error.object
        {
            // The table behind the view was named only for the privilege check.
            object.schema = None;
            object.table = None;
        }
        error
    }

    async fn without_hidden_values(&mut self, error: SqlError) -> SqlError {
        let is_about_rows = matches!(
            error.state,
            SqlState::UNIQUE_VIOLATION
                | sql_exec::exclusion::EXCLUSION_VIOLATION
                | SqlState::FOREIGN_KEY_VIOLATION
                | SqlState::CHECK_VIOLATION
                | SqlState::WITH_CHECK_OPTION_VIOLATION
                | SqlState::NOT_NULL_VIOLATION
                | SqlState::PROGRAM_LIMIT_EXCEEDED
        );
        let (Some(detail), true) = (&error.detail, is_about_rows) else { return error };
        let Some(about) = error.object.as_deref() else { return error };
        let (Some(schema), Some(name)) = (&about.schema, &about.table) else { return error };
        let Ok(current_role) = self.current_role().await else { return error };
        let Some(bound) = current_role.bound else { return error };
        let mut known = self.open.catalog.known().filter_map(Descriptor::relation);
        let table = known.find(|table| table.schema == *schema && table.name == *name);
        let may_read = table.is_some_and(|table| {
            // A key that is still referenced comes from a row of the referenced table.
            let keys = table.foreign_keys.iter().filter(|key| {
                about.constraint.as_ref() == Some(&key.name) && detail.contains(") is still ")
            });
            let mut sources = keys.map(|key| key.target).chain([table.id]);
            !sources.any(|id| hides_rows(&self.open.catalog, id, &bound))
                && bound.may_with_columns(table, Privileges::SELECT, &shown(table, about))
        });
        if may_read {
            return error;
        }
        // `Key (a)=(1) is not present in table "b".`
        let rest = detail.rfind(") is ").filter(|_| error.state == SqlState::FOREIGN_KEY_VIOLATION);
        let detail = rest.map(|at| format!("Key{}", &detail[at + 1..]));
        SqlError { detail, ..error }
    }
}

/// The columns whose values an error shows: those of the key that it is about, or all.
fn shown(table: &TableDescriptor, about: &ErrorObject) -> BTreeSet<ColumnId> {
    let is_it = |name: &String| about.constraint.as_ref() == Some(name);
    if let Some(key) = table.foreign_keys.iter().find(|key| is_it(&key.name)) {
        return key.columns.iter().copied().collect();
    }
    if let Some(index) = table.indexes.iter().find(|index| is_it(&index.name)) {
        return index.key.iter().map(|(column, _)| *column).collect();
    }
    table.columns.iter().filter(|column| !column.hidden).map(|column| column.id).collect()
}
