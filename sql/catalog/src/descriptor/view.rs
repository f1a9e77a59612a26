//! Views: a query with a name. A materialized view keeps its rows as a table does.

use super::{ColumnId, TableId};

/// A view definition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ViewDescriptor {
    /// The query, as bound SQL.
    pub query: String,
    /// Maps the query's table names to IDs, so the view survives renames.
    pub names: Vec<ViewName>,
    /// True if a materialized view has been populated.
    pub populated: bool,
    /// WITH CHECK OPTION.
    pub check: Option<CheckOption>,
    /// `security_barrier` and `security_invoker`, if specified.
    pub options: Vec<(String, bool)>,
    /// The columns that can be written through it.
    pub written: Vec<ColumnId>,
    /// True if the view supports DELETE, and also INSERT and UPDATE if it has writable columns.
    pub updatable: bool,
}

/// The conditions checked on rows written through a view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckOption {
    /// The view's own, and those of underlying views with a check option.
    Local,
    /// The view's own, and those of all underlying views.
    Cascaded,
}

/// A table name in a view's query, as resolved at creation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ViewName {
    /// The schema, if one was written.
    pub schema: Option<String>,
    /// The name.
    pub name: String,
    /// The table.
    pub table: TableId,
    /// The columns and their names at creation. The view does not see columns added later.
    pub columns: Vec<(ColumnId, String)>,
    /// The columns that the view reads.
    pub used: Vec<ColumnId>,
    /// True if a GROUP BY of the view relies on the table's primary key.
    pub needs_primary_key: bool,
}

impl ViewDescriptor {
    /// Returns whether underlying objects are accessed with the invoker's privileges rather than
    /// the owner's.
    pub fn is_invokers(&self) -> bool {
        self.options.iter().any(|(name, is)| name == "security_invoker" && *is)
    }

    /// True for a view WITH (security_barrier).
    pub fn is_barrier(&self) -> bool {
        self.options.iter().any(|(name, is)| name == "security_barrier" && *is)
    }

    /// Resolves a table name in the view's query.
    pub fn named(&self, schema: Option<&str>, name: &str) -> Option<&ViewName> {
        self.names.iter().find(|known| known.schema.as_deref() == schema && known.name == name)
    }
}
