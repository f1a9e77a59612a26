//! Views: a query with a name. A materialized view keeps its rows as a table does.

use super::{ColumnId, TableId};

/// What a view is made of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ViewDescriptor {
    /// The query, as bound SQL.
    pub query: String,
    /// What the names of its tables mean, whatever they are called by now.
    pub names: Vec<ViewName>,
    /// Of a materialized view: its rows have been made.
    pub populated: bool,
    /// WITH CHECK OPTION.
    pub check: Option<CheckOption>,
    /// `security_barrier` and `security_invoker`, if they were said.
    pub options: Vec<(String, bool)>,
    /// The columns that can be written through it.
    pub written: Vec<ColumnId>,
    /// Rows can be deleted through it, and written if columns can.
    pub updatable: bool,
}

/// Which conditions rows must satisfy that are written through a view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckOption {
    /// Its own, and those of views behind it that demand it themselves.
    Local,
    /// Those of all views behind it too.
    Cascaded,
}

/// A name of a table in a view's query, as it was understood when the view was made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ViewName {
    /// The schema, if one was written.
    pub schema: Option<String>,
    /// The name.
    pub name: String,
    /// The table.
    pub table: TableId,
    /// The columns that there were, by their names of then: those that were added since are none of the view's.
    pub columns: Vec<(ColumnId, String)>,
    /// The columns that the view reads.
    pub used: Vec<ColumnId>,
    /// True if a GROUP BY of the view relies on the table's primary key.
    pub needs_primary_key: bool,
}

impl ViewDescriptor {
    /// Whoever reads it needs the rights for what is behind it, and not its owner.
    pub fn is_invokers(&self) -> bool {
        self.options.iter().any(|(name, is)| name == "security_invoker" && *is)
    }

    /// True for a view WITH (security_barrier).
    pub fn is_barrier(&self) -> bool {
        self.options.iter().any(|(name, is)| name == "security_barrier" && *is)
    }

    /// What a name of its query means.
    pub fn named(&self, schema: Option<&str>, name: &str) -> Option<&ViewName> {
        self.names.iter().find(|known| known.schema.as_deref() == schema && known.name == name)
    }
}
