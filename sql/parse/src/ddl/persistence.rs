//! Relation persistence: TEMPORARY, UNLOGGED and ON COMMIT.

use sql_values::error::{SqlError, SqlResult, SqlState};

use crate::cursor::Cursor;

/// The alias for the session's temporary schema.
pub const TEMPORARY_SCHEMA: &str = "pg_temp";

/// A relation's persistence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PersistenceSpec {
    /// Exists until it is dropped.
    #[default]
    Permanent,
    /// UNLOGGED.
    Unlogged,
    /// TEMPORARY, with its ON COMMIT action.
    Temporary(CommitAction),
}

/// An ON COMMIT action.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CommitAction {
    /// PRESERVE ROWS, the default.
    #[default]
    PreserveRows,
    /// DELETE ROWS.
    DeleteRows,
    /// DROP.
    Drop,
}

impl PersistenceSpec {
    /// Parses an optional TEMPORARY or UNLOGGED.
    pub(super) fn parse(cursor: &mut Cursor<'_>) -> PersistenceSpec {
        let start = cursor.index;
        // GLOBAL and LOCAL have no effect.
        let has_scope = cursor.eat("global") || cursor.eat("local");
        if cursor.eat("temporary") || cursor.eat("temp") {
            return PersistenceSpec::Temporary(CommitAction::PreserveRows);
        }
        if has_scope {
            cursor.index = start;
        }
        if cursor.eat("unlogged") { PersistenceSpec::Unlogged } else { PersistenceSpec::Permanent }
    }

    /// Parses and applies an optional ON COMMIT clause.
    pub(super) fn on_commit(self, cursor: &mut Cursor<'_>) -> SqlResult<PersistenceSpec> {
        if !cursor.eat("on commit") {
            return Ok(self);
        }
        let action = if cursor.eat("preserve rows") {
            CommitAction::PreserveRows
        } else if cursor.eat("delete rows") {
            CommitAction::DeleteRows
        } else {
            cursor.expect("drop")?;
            CommitAction::Drop
        };
        self.with(action)
    }

    /// Sets the ON COMMIT action. Fails with 42P16 unless the relation is temporary.
    pub(super) fn with(self, action: CommitAction) -> SqlResult<PersistenceSpec> {
        match self {
            PersistenceSpec::Temporary(_) => Ok(PersistenceSpec::Temporary(action)),
            PersistenceSpec::Permanent | PersistenceSpec::Unlogged => {
                let text = "ON COMMIT can only be used on temporary tables";
                Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, text))
            }
        }
    }

    /// True if the relation is dropped when the session ends.
    pub fn is_temporary(self) -> bool {
        matches!(self, PersistenceSpec::Temporary(_))
    }
}
