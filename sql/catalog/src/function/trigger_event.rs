//! The events of event triggers.

/// The point in a DDL statement at which a trigger fires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TriggerEvent {
    /// Before the statement.
    Start,
    /// After the statement, if that has dropped objects.
    Drop,
    /// After the statement and its [`Self::Drop`] triggers.
    End,
}

impl TriggerEvent {
    /// Every event. Descriptors store a position in this list.
    pub const ALL: [Self; 3] = [Self::Start, Self::Drop, Self::End];

    /// Returns the name in SQL.
    pub fn name(self) -> &'static str {
        ["ddl_command_start", "sql_drop", "ddl_command_end"][self as usize]
    }
}
