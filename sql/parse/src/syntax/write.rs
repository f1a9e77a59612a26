//! INSERT, UPDATE, DELETE and MERGE.

use super::{
    ConflictKey, CurrentOf, Expr, FromItem, Ident, JoinTree, Name, Overriding, Query, SelectItem,
    Step,
};

/// The relation that a statement writes.
#[derive(Clone, Debug)]
pub struct Target {
    /// Its name.
    pub name: Name,
    /// ONLY.
    pub is_only: bool,
    /// The alias.
    pub alias: Option<String>,
}

/// A column, or a part of one, that receives a value.
#[derive(Clone, Debug)]
pub struct AssignedColumn {
    /// The first identifier.
    pub column: Ident,
    /// The fields and subscripts after it.
    pub steps: Vec<Step>,
}

impl AssignedColumn {
    /// Returns the last identifier if the text is a dotted name, without subscripts.
    pub fn last_of_dotted(&self) -> Option<&Ident> {
        let Some(Step::Field(last)) = self.steps.last() else { return None };
        self.steps.iter().all(|step| matches!(step, Step::Field(_))).then_some(last)
    }
}

/// An item of SET.
#[derive(Clone, Debug)]
pub enum Assignment {
    /// `column = value`.
    Column(AssignedColumn, Expr),
    /// `(columns) = row`.
    Columns(Vec<AssignedColumn>, Expr),
}

/// The WHERE clause of UPDATE or DELETE.
#[derive(Clone, Debug)]
pub enum Where {
    /// A condition.
    Condition(Expr),
    /// CURRENT OF.
    CurrentOf(CurrentOf),
}

/// A RETURNING clause.
#[derive(Clone, Debug)]
pub struct Returning {
    /// The names that WITH gives to OLD and to NEW.
    pub aliases: [Option<String>; 2],
    /// The list.
    pub items: Vec<SelectItem>,
}

/// An INSERT.
#[derive(Clone, Debug)]
pub struct Insert {
    /// The relation.
    pub target: Target,
    /// The column list, which may be empty.
    pub columns: Vec<AssignedColumn>,
    /// OVERRIDING.
    pub overriding: Option<Overriding>,
    /// The rows, or `None` for DEFAULT VALUES.
    pub source: Option<Query>,
    /// ON CONFLICT.
    pub on_conflict: Option<OnConflict>,
    /// RETURNING.
    pub returning: Option<Returning>,
}

/// An ON CONFLICT clause.
#[derive(Clone, Debug)]
pub struct OnConflict {
    /// The target.
    pub target: Option<ConflictTarget>,
    /// DO UPDATE, or `None` for DO NOTHING.
    pub update: Option<ConflictUpdate>,
}

/// The target of ON CONFLICT.
#[derive(Clone, Debug)]
pub enum ConflictTarget {
    /// A list of plain columns.
    Columns(Vec<Ident>),
    /// A list with expressions or a predicate.
    Key(ConflictKey),
    /// ON CONSTRAINT.
    Constraint(String),
}

/// DO UPDATE.
#[derive(Clone, Debug)]
pub struct ConflictUpdate {
    /// SET.
    pub assignments: Vec<Assignment>,
    /// WHERE.
    pub filter: Option<Expr>,
}

/// An UPDATE.
#[derive(Clone, Debug)]
pub struct Update {
    /// The relation.
    pub target: Target,
    /// SET.
    pub assignments: Vec<Assignment>,
    /// FROM.
    pub from: Vec<JoinTree>,
    /// WHERE.
    pub filter: Option<Where>,
    /// RETURNING.
    pub returning: Option<Returning>,
}

/// A DELETE.
#[derive(Clone, Debug)]
pub struct Delete {
    /// The relation.
    pub target: Target,
    /// USING.
    pub using: Vec<JoinTree>,
    /// WHERE.
    pub filter: Option<Where>,
    /// RETURNING.
    pub returning: Option<Returning>,
}

/// A MERGE.
#[derive(Clone, Debug)]
pub struct Merge {
    /// The relation.
    pub target: Target,
    /// USING.
    pub source: FromItem,
    /// ON.
    pub on: Expr,
    /// The WHEN clauses.
    pub clauses: Vec<MergeClause>,
    /// RETURNING.
    pub returning: Option<Returning>,
}

/// A WHEN clause of MERGE.
#[derive(Clone, Debug)]
pub struct MergeClause {
    /// The joined rows that it applies to.
    pub case: MergeCase,
    /// The condition after AND.
    pub condition: Option<Expr>,
    /// The action after THEN.
    pub action: MergeAction,
}

/// The joined rows that a WHEN clause applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MergeCase {
    /// MATCHED.
    Matched,
    /// NOT MATCHED BY SOURCE.
    NoSource,
    /// NOT MATCHED, with or without BY TARGET.
    NoTarget,
}

/// The action of a WHEN clause.
#[derive(Clone, Debug)]
pub enum MergeAction {
    /// DO NOTHING.
    Nothing,
    /// DELETE.
    Delete,
    /// UPDATE.
    Update(Vec<Assignment>),
    /// INSERT.
    Insert {
        /// The column list, which may be empty.
        columns: Vec<AssignedColumn>,
        /// OVERRIDING.
        overriding: Option<Overriding>,
        /// The row.
        values: Vec<Expr>,
    },
}
