//! Column lookup and limits.

use sql_catalog::descriptor::layout::FIRST_HIDDEN;
use sql_catalog::descriptor::trigger::TriggerDescriptor;
use sql_catalog::descriptor::{ColumnDescriptor, ColumnId, TableDescriptor};
use sql_parse::{ColumnSpec, ConstraintKind, ConstraintSpec};
use sql_plan::Expr;
use sql_planner::bind;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Derivation, SqlType};

use crate::change::Table;

/// Maximum columns per table.
pub(crate) const MAX_COLUMNS: usize = 1_600;

/// Maximum key columns per index.
pub(crate) const MAX_KEY: usize = 32;

/// The names that no column of a table can have.
pub(crate) const SYSTEM_COLUMNS: [&str; 6] = ["cmax", "cmin", "ctid", "tableoid", "xmax", "xmin"];

pub(crate) fn too_many_columns() -> SqlError {
    let text = format!("tables can have at most {MAX_COLUMNS} columns");
    SqlError::new(SqlState::TOO_MANY_COLUMNS, text)
}

/// Keeps the table's further hidden columns from using up numbers that users see.
pub(crate) fn separate_hidden_ids(table: &mut TableDescriptor) {
    table.layout.next_hidden = Some(table.next_hidden().max(FIRST_HIDDEN));
}

/// Returns the definition of a column without constraints or a default.
pub(crate) fn plain_spec(name: &str, ty: SqlType) -> ColumnSpec {
    ColumnSpec {
        name: name.to_owned(),
        position: None,
        ty,
        named: None,
        collation: None,
        not_null: false,
        not_null_name: None,
        null: false,
        default: None,
        generated: Vec::new(),
        computed: None,
        is_virtual: false,
        tuning: Vec::new(),
    }
}

/// The visible column of this name, or 42703.
pub(crate) fn column<'t>(
    table: &'t TableDescriptor,
    name: &str,
) -> SqlResult<&'t ColumnDescriptor> {
    let found = table.columns.iter().find(|column| column.name == name && !column.hidden);
    found.ok_or_else(|| {
        let text = format!("column \"{name}\" of relation \"{}\" does not exist", table.name);
        SqlError::new(SqlState::UNDEFINED_COLUMN, text)
    })
}

/// Returns an existing column's name.
pub(crate) fn column_name(table: &TableDescriptor, id: ColumnId) -> &str {
    table.position(id).map_or("", |at| table.columns[at].name.as_str())
}

/// Returns whether `ty` is a pseudo-type, which columns cannot have.
pub(crate) fn is_pseudo(ty: SqlType) -> bool {
    matches!(
        ty,
        SqlType::Unknown
            | SqlType::Record
            | SqlType::Void
            | SqlType::Trigger
            | SqlType::EventTrigger
    ) || ty.element().unwrap_or(ty) == SqlType::CString
}

/// Returns the column type for an expression. Fails with 42P22 if its collation is indeterminate.
pub(crate) fn of_column(ty: SqlType, what: impl FnOnce() -> String) -> SqlResult<SqlType> {
    if ty.derivation().is_none_or(|known| known.collation().is_some()) {
        return match ty {
            // A domain column may specify the database's collation.
            SqlType::Collated(known)
                if matches!(known.get().derivation, Derivation::Implicit(_)) =>
            {
                Ok(ty)
            }
            _ => ty.of_column(),
        };
    }
    Err(SqlError::new(SqlState::INDETERMINATE_COLLATION, what())
        .hint("Use the COLLATE clause to set the collation explicitly."))
}

/// Returns whether a trigger names a column in UPDATE OF or in its condition.
pub(crate) fn trigger_uses(
    table: &Table,
    trigger: &TriggerDescriptor,
    id: ColumnId,
) -> SqlResult<bool> {
    let read = trigger.condition.as_ref().map(|text| bind::columns_of_condition(table, text));
    Ok(trigger.columns.contains(&id) || read.transpose()?.is_some_and(|read| read.contains(&id)))
}

/// Returns the columns that an expression reads, in order of first use.
pub(crate) fn columns_in(expr: &Expr, table: &TableDescriptor) -> Vec<ColumnId> {
    let mut found = Vec::new();
    expr.any(&mut |part| {
        if let Expr::Slot(at, _) = part
            && let Some(column) = table.columns.get(*at)
            && !found.contains(&column.id)
        {
            found.push(column.id);
        }
        false
    });
    found
}

/// Returns a constraint without options.
pub(crate) fn plain_constraint(name: Option<&str>, kind: ConstraintKind) -> ConstraintSpec {
    ConstraintSpec {
        only: false,
        name: name.map(str::to_owned),
        kind,
        deferrable: None,
        not_valid: false,
        nulls_equal: false,
        buckets: 0,
        include: Vec::new(),
        options: Vec::new(),
        no_inherit: false,
    }
}
