//! `pg_prepared_statements` and `pg_cursors`.

use sql_values::types::{Datum, SqlType};

use super::{Builder, text};

/// A session's prepared statements and cursors at statement start.
#[derive(Default)]
pub(crate) struct SessionShown {
    pub(crate) statements: Vec<ShownStatement>,
    pub(crate) cursors: Vec<ShownCursor>,
}

/// A prepared statement.
pub(crate) struct ShownStatement {
    pub(crate) name: String,
    pub(crate) text: String,
    /// In microseconds since 2000.
    pub(crate) since: i64,
    pub(crate) types: Vec<SqlType>,
    /// Created by SQL PREPARE.
    pub(crate) from_sql: bool,
}

/// A cursor, or another portal.
pub(crate) struct ShownCursor {
    pub(crate) name: String,
    pub(crate) text: String,
    /// In microseconds since 2000.
    pub(crate) since: i64,
    pub(crate) hold: bool,
    pub(crate) is_binary: bool,
    pub(crate) scrolls: bool,
}

impl SessionShown {
    pub(super) fn statements(&self, rows: &mut Builder<'_>) {
        for shown in &self.statements {
            let types: Vec<Datum> = shown.types.iter().map(|ty| Datum::Oid(ty.oid())).collect();
            rows.add(&[
                ("name", text(shown.name.as_str())),
                ("statement", text(shown.text.as_str())),
                ("prepare_time", Datum::TimestampTz(shown.since)),
                ("parameter_types", Datum::Array(types.into())),
                ("from_sql", Datum::Bool(shown.from_sql)),
            ]);
        }
    }

    pub(super) fn cursors(&self, rows: &mut Builder<'_>) {
        for shown in &self.cursors {
            rows.add(&[
                ("name", text(shown.name.as_str())),
                ("statement", text(shown.text.as_str())),
                ("is_holdable", Datum::Bool(shown.hold)),
                ("is_binary", Datum::Bool(shown.is_binary)),
                ("is_scrollable", Datum::Bool(shown.scrolls)),
                ("creation_time", Datum::TimestampTz(shown.since)),
            ]);
        }
    }
}
