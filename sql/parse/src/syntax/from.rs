//! The FROM clause.

use super::{Call, Expr, Ident, Literal, Name, Query, TypeName};

/// A FROM item and the joins after it.
#[derive(Clone, Debug)]
pub struct JoinTree {
    /// The first item.
    pub first: FromItem,
    /// The joins, from left to right.
    pub joins: Vec<Join>,
}

impl JoinTree {
    /// Returns the first item and each joined one.
    pub fn items(&self) -> impl Iterator<Item = &FromItem> {
        std::iter::once(&self.first).chain(self.joins.iter().map(|join| &join.item))
    }
}

/// A join with the items before it.
#[derive(Clone, Debug)]
pub struct Join {
    /// The kind.
    pub kind: JoinKind,
    /// The right side.
    pub item: FromItem,
    /// The condition.
    pub condition: JoinCondition,
}

/// The kind of a join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinKind {
    /// INNER or CROSS.
    Inner,
    /// LEFT.
    Left,
    /// RIGHT.
    Right,
    /// FULL.
    Full,
}

/// The condition of a join.
#[derive(Clone, Debug)]
pub enum JoinCondition {
    /// CROSS JOIN has none.
    Cross,
    /// ON.
    On(Expr),
    /// USING.
    Using {
        /// The columns.
        columns: Vec<String>,
        /// The name that qualifies the merged columns.
        alias: Option<String>,
    },
    /// NATURAL.
    Natural,
}

/// An item of FROM.
#[derive(Clone, Debug)]
pub enum FromItem {
    /// A name.
    Table(Table),
    /// A subquery.
    Subquery {
        /// LATERAL.
        is_lateral: bool,
        /// The query.
        query: Box<Query>,
        /// The alias.
        alias: Option<Alias>,
    },
    /// One or more functions.
    Function(Box<FunctionItem>),
    /// Joins in parentheses.
    Joined {
        /// The joins.
        tree: Box<JoinTree>,
        /// The alias.
        alias: Option<Alias>,
    },
}

/// A name in FROM: a relation, a WITH query, or a function without parentheses.
#[derive(Clone, Debug)]
pub struct Table {
    /// The name.
    pub name: Name,
    /// True if the name has neither a schema nor quotes, so that it can be a keyword.
    pub is_bare: bool,
    /// ONLY.
    pub is_only: bool,
    /// The alias.
    pub alias: Option<Alias>,
    /// TABLESAMPLE.
    pub sample: Option<Box<Sample>>,
}

impl Table {
    /// Returns the name by which the query refers to the item.
    pub fn visible_name(&self) -> &str {
        self.alias.as_ref().map_or(&self.name.name, |alias| &alias.name.name)
    }
}

/// A TABLESAMPLE clause.
#[derive(Clone, Debug)]
pub struct Sample {
    /// The method, in lower case.
    pub method: String,
    /// The percentage.
    pub percent: Expr,
    /// REPEATABLE.
    pub seed: Option<Literal>,
}

/// Functions in FROM.
#[derive(Clone, Debug)]
pub struct FunctionItem {
    /// True if the text has the word LATERAL, which changes nothing for a function.
    pub is_lateral: bool,
    /// The functions.
    pub source: FunctionSource,
    /// WITH ORDINALITY.
    pub ordinality: bool,
    /// The alias.
    pub alias: Option<Alias>,
}

/// The functions of a FROM item.
#[derive(Clone, Debug)]
pub enum FunctionSource {
    /// One call, which has only a name and arguments.
    Call(Box<Call>),
    /// ROWS FROM.
    RowsFrom {
        /// Each function, with its column definition list. It may be a form such as CAST.
        functions: Vec<(Expr, Vec<AliasColumn>)>,
        /// The position of the word ROWS.
        position: Option<u32>,
    },
}

/// The alias of a FROM item.
#[derive(Clone, Debug)]
pub struct Alias {
    /// The item's name.
    pub name: Ident,
    /// Its first columns.
    pub columns: Vec<AliasColumn>,
}

/// A column of an alias or of a column definition list.
#[derive(Clone, Debug)]
pub struct AliasColumn {
    /// The name.
    pub name: String,
    /// The type, which counts only for a function.
    pub ty: Option<TypeName>,
}
