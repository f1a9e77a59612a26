//! `pg_prepared_statements` and `pg_cursors`.

use sql_auth::redact;
use sql_values::types::{Datum, SqlType};

use super::{Builder, text};

/// A session's prepared statements and cursors at statement start.
#[derive(Default)]
pub struct SessionObjects {
    /// The named prepared statements.
    pub statements: Vec<PreparedInfo>,
    /// The open cursors and portals.
    pub cursors: Vec<CursorInfo>,
}

/// A prepared statement.
pub struct PreparedInfo {
    /// The statement's name.
    pub name: String,
    /// Its SQL text.
    pub text: String,
    /// In microseconds since 2000.
    pub since: i64,
    /// Its parameter types.
    pub types: Vec<SqlType>,
    /// Created by SQL PREPARE.
    pub from_sql: bool,
}

/// A cursor, or another portal.
#[derive(Clone)]
pub struct CursorInfo {
    /// The cursor's name.
    pub name: String,
    /// Its SQL text.
    pub text: String,
    /// In microseconds since 2000.
    pub since: i64,
    /// It was declared WITH HOLD.
    pub hold: bool,
    /// It was declared BINARY.
    pub is_binary: bool,
    /// It can move backwards.
    pub scrolls: bool,
}

impl SessionObjects {
    pub(super) fn statements(&self, rows: &mut Builder<'_>) {
        for shown in &self.statements {
            let types: Vec<Datum> = shown.types.iter().map(|ty| Datum::Oid(ty.oid())).collect();
            rows.add(&[
                ("name", text(shown.name.as_str())),
                ("statement", text(redact::statement(&shown.text))),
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
                ("statement", text(redact::statement(&shown.text))),
                ("is_holdable", Datum::Bool(shown.hold)),
                ("is_binary", Datum::Bool(shown.is_binary)),
                ("is_scrollable", Datum::Bool(shown.scrolls)),
                ("creation_time", Datum::TimestampTz(shown.since)),
            ]);
        }
    }
}
