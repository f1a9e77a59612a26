//! Queries.

use sql_values::error::SqlError;

use super::{Delete, Expr, Ident, Insert, JoinTree, Merge, Name, Recursion, Step, Update, Window};

/// A query or a data-changing statement, with the clauses around its body.
#[derive(Clone, Debug)]
pub struct Query {
    /// WITH.
    pub with: Option<With>,
    /// The body.
    pub body: Body,
    /// ORDER BY.
    pub order: Vec<OrderKey>,
    /// The count of LIMIT or FETCH.
    pub limit: Option<Expr>,
    /// WITH TIES.
    pub with_ties: bool,
    /// OFFSET.
    pub offset: Option<Expr>,
    /// The locking clauses, one for each name after OF.
    pub locks: Vec<Lock>,
    /// Where the query begins.
    pub position: Option<u32>,
}

impl Query {
    /// Returns the query that consists of a body.
    pub fn of(body: Body, position: Option<u32>) -> Query {
        Query {
            with: None,
            body,
            order: Vec::new(),
            limit: None,
            with_ties: false,
            offset: None,
            locks: Vec::new(),
            position,
        }
    }

    /// Returns whether the query has LIMIT, FETCH or OFFSET.
    pub fn is_limited(&self) -> bool {
        self.limit.is_some() || self.offset.is_some()
    }

    /// Returns the body, without any parentheses around it.
    pub fn innermost_body(&self) -> &Body {
        let mut body = &self.body;
        while let Body::Nested(query) = body {
            body = &query.body;
        }
        body
    }
}

/// The body of a query.
#[derive(Clone, Debug)]
pub enum Body {
    /// SELECT or TABLE.
    Select(Box<Select>),
    /// The rows of VALUES.
    Values(Vec<Vec<Expr>>),
    /// A query in parentheses.
    Nested(Box<Query>),
    /// UNION, INTERSECT or EXCEPT.
    SetOperation(Box<SetOperation>),
    /// INSERT.
    Insert(Box<Insert>),
    /// UPDATE.
    Update(Box<Update>),
    /// DELETE.
    Delete(Box<Delete>),
    /// MERGE.
    Merge(Box<Merge>),
    /// A WITH query of stored text with syntax that Meridian refuses. The error counts only if the
    /// query is bound, because a definition may contain one that nothing reads.
    Refused(Box<SqlError>),
}

impl Body {
    /// Returns whether this is INSERT, UPDATE, DELETE or MERGE.
    pub fn writes(&self) -> bool {
        matches!(self, Body::Insert(_) | Body::Update(_) | Body::Delete(_) | Body::Merge(_))
    }
}

/// A set operation. A chain is deep on its left side.
#[derive(Clone, Debug)]
pub struct SetOperation {
    /// The left operand.
    pub left: Body,
    /// The keyword.
    pub operator: SetOperator,
    /// ALL.
    pub all: bool,
    /// The right operand.
    pub right: Body,
}

/// The keyword of a set operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetOperator {
    /// UNION.
    Union,
    /// INTERSECT.
    Intersect,
    /// EXCEPT.
    Except,
}

impl SetOperator {
    /// Returns the keyword.
    pub fn keyword(self) -> &'static str {
        match self {
            SetOperator::Union => "UNION",
            SetOperator::Intersect => "INTERSECT",
            SetOperator::Except => "EXCEPT",
        }
    }
}

/// A WITH clause.
#[derive(Clone, Debug)]
pub struct With {
    /// RECURSIVE.
    pub recursive: bool,
    /// Its queries.
    pub ctes: Vec<Cte>,
}

/// A query of a WITH clause.
#[derive(Clone, Debug)]
pub struct Cte {
    /// Its name.
    pub name: Ident,
    /// The names of its first columns.
    pub columns: Vec<String>,
    /// MATERIALIZED or NOT MATERIALIZED.
    pub materialized: Option<bool>,
    /// The query.
    pub query: Query,
    /// SEARCH and CYCLE.
    pub recursion: Recursion,
}

/// A SELECT, up to its WINDOW clause.
#[derive(Clone, Debug)]
pub struct Select {
    /// DISTINCT.
    pub distinct: Option<Distinct>,
    /// The select list.
    pub items: Vec<SelectItem>,
    /// FROM.
    pub from: Vec<JoinTree>,
    /// WHERE.
    pub filter: Option<Expr>,
    /// GROUP BY.
    pub group_by: GroupBy,
    /// HAVING.
    pub having: Option<Expr>,
    /// WINDOW.
    pub windows: Vec<(Ident, Window)>,
}

/// A DISTINCT clause.
#[derive(Clone, Debug)]
pub enum Distinct {
    /// DISTINCT alone, which compares whole rows.
    Rows,
    /// DISTINCT ON.
    On(Vec<Expr>),
}

/// An item of a select or RETURNING list.
#[derive(Clone, Debug)]
pub enum SelectItem {
    /// An expression.
    Expr {
        /// The expression.
        expr: Expr,
        /// The column's name.
        alias: Option<String>,
    },
    /// `*` or `table.*`.
    Star(Box<Star>),
    /// `(row).*` or `rows[index].*`.
    Fields(Box<Fields>),
}

/// `*` or `table.*` in a list.
#[derive(Clone, Debug)]
pub struct Star {
    /// The name before the star.
    pub table: Option<Name>,
    /// True for the star that `TABLE t` implies, whose text is the word TABLE.
    pub is_implied: bool,
    /// The number of parentheses around the item.
    pub parentheses: usize,
    /// The item's first character, inside those parentheses.
    pub position: Option<u32>,
    /// The position after the star.
    pub end: Option<u32>,
}

/// The fields of a row in a list.
#[derive(Clone, Debug)]
pub struct Fields {
    /// The row, or the value that contains it.
    pub root: Expr,
    /// The steps from `root` to the row.
    pub steps: Vec<Step>,
    /// True if the whole item is in parentheses.
    pub is_enclosed: bool,
    /// The star's position.
    pub position: Option<u32>,
}

/// A GROUP BY clause, which has no items if it is absent.
#[derive(Clone, Debug)]
pub struct GroupBy {
    /// DISTINCT: duplicate grouping sets are removed.
    pub is_distinct: bool,
    /// The items.
    pub items: Vec<Grouping>,
}

impl GroupBy {
    /// Returns whether the clause has ROLLUP, CUBE or GROUPING SETS.
    pub fn has_sets(&self) -> bool {
        self.items.iter().any(|item| !matches!(item, Grouping::Key(_)))
    }
}

/// An item of GROUP BY or of GROUPING SETS.
#[derive(Clone, Debug)]
pub enum Grouping {
    /// A key, or a row of any number of keys.
    Key(Expr),
    /// ROLLUP, with the keys of each element.
    Rollup(Vec<Vec<Expr>>),
    /// CUBE, with the keys of each element.
    Cube(Vec<Vec<Expr>>),
    /// GROUPING SETS.
    Sets(Vec<Grouping>),
}

/// A key of ORDER BY.
#[derive(Clone, Debug)]
pub struct OrderKey {
    /// The expression.
    pub expr: Expr,
    /// The words after it.
    pub options: OrderOptions,
}

/// The words after a key of ORDER BY.
#[derive(Clone, Debug, Default)]
pub struct OrderOptions {
    /// The direction.
    pub direction: Direction,
    /// NULLS FIRST or NULLS LAST.
    pub nulls_first: Option<bool>,
}

/// The direction of a key of ORDER BY.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Direction {
    /// ASC.
    #[default]
    Ascending,
    /// DESC.
    Descending,
    /// USING, with the operator's symbol.
    Using(String),
}

/// A locking clause, such as FOR UPDATE.
#[derive(Clone, Debug)]
pub struct Lock {
    /// The mode.
    pub mode: LockMode,
    /// The FROM item after OF, or `None` for all items.
    pub of: Option<Name>,
    /// The reaction to a locked row.
    pub wait: LockWait,
}

/// The mode of a locking clause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockMode {
    /// FOR UPDATE.
    Update,
    /// FOR NO KEY UPDATE.
    NoKeyUpdate,
    /// FOR SHARE.
    Share,
    /// FOR KEY SHARE.
    KeyShare,
}

impl LockMode {
    /// Returns the clause's keywords.
    pub fn keywords(self) -> &'static str {
        match self {
            LockMode::Update => "FOR UPDATE",
            LockMode::NoKeyUpdate => "FOR NO KEY UPDATE",
            LockMode::Share => "FOR SHARE",
            LockMode::KeyShare => "FOR KEY SHARE",
        }
    }
}

/// The reaction of a locking clause to a locked row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockWait {
    /// The default.
    Wait,
    /// NOWAIT.
    NoWait,
    /// SKIP LOCKED.
    SkipLocked,
}
