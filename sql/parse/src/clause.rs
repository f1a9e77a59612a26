//! Clauses that sqlparser lacks, and that the token rewrites parse.

use super::literal::Value;

/// The OVERRIDING clause, for identity columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overriding {
    /// SYSTEM VALUE: use the supplied values.
    System,
    /// USER VALUE: use the sequence's values.
    User,
}

/// A window frame's EXCLUDE option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameExclude {
    /// NO OTHERS.
    Nothing,
    /// CURRENT ROW.
    CurrentRow,
    /// GROUP.
    Group,
    /// TIES.
    Ties,
}

/// An ON CONFLICT target with expressions or a predicate, used to infer a unique index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConflictKey {
    /// Columns and expressions, as SQL text.
    pub parts: Vec<String>,
    /// The WHERE condition. A partial index qualifies if this implies its predicate.
    pub condition: Option<String>,
}

/// WHERE CURRENT OF.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CurrentOf {
    /// The cursor.
    pub cursor: String,
    /// The number of client parameters. The key of the cursor's row is passed after them.
    pub parameters: usize,
}

/// The SEARCH and CYCLE clauses of a recursive query.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recursion {
    /// SEARCH.
    pub search: Option<Search>,
    /// CYCLE.
    pub cycle: Option<Cycle>,
}

/// SEARCH { DEPTH | BREADTH } FIRST BY … SET …
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Search {
    /// Where the clause begins.
    pub position: Option<u32>,
    /// DEPTH.
    pub depth_first: bool,
    /// The BY columns.
    pub columns: Vec<String>,
    /// The column that rows can be sorted by.
    pub sequence: String,
}

/// CYCLE … SET … TO … DEFAULT … USING …
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cycle {
    /// Where the clause begins.
    pub position: Option<u32>,
    /// The columns used to detect cycles.
    pub columns: Vec<String>,
    /// The column that says whether a row closes a cycle.
    pub mark: String,
    /// The mark's TO and DEFAULT values. `None` means true and false.
    pub values: Option<(Value, Value)>,
    /// The column that records the path.
    pub path: String,
}

/// An AS OF SYSTEM TIME clause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AsOf {
    /// The expression, which names no column.
    pub text: String,
    /// The clause's one-based character position.
    pub position: Option<u32>,
}
