//! The session state that `pg_prepared_statements` and `pg_cursors` list.

use sql_values::types::SqlType;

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
