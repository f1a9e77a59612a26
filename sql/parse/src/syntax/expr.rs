//! Expressions.

use std::borrow::Cow;

use sql_values::types::SqlType;

use super::{Call, Name, Query, TypeName, Value};

/// An identifier.
#[derive(Clone, Debug)]
pub struct Ident {
    /// The folded name.
    pub name: String,
    /// True if it has quotes, and so is no keyword.
    pub is_quoted: bool,
    /// Its first character.
    pub position: Option<u32>,
    /// The position after its last character.
    pub end: Option<u32>,
}

impl Ident {
    /// Returns an identifier that the text does not contain.
    pub fn quoted(name: impl Into<String>) -> Ident {
        Ident { name: name.into(), is_quoted: true, position: None, end: None }
    }

    /// Returns whether this is the keyword, which is given in lower case.
    pub fn is_keyword(&self, word: &str) -> bool {
        !self.is_quoted && self.name == word
    }
}

/// A constant or a parameter, with its place in the text.
#[derive(Clone, Debug)]
pub struct Literal {
    /// The value.
    pub value: Value,
    /// Its first character.
    pub position: Option<u32>,
    /// The position after its last character.
    pub end: Option<u32>,
}

/// An operator that is written as a symbol, with `OPERATOR(…)`, or as OVERLAPS.
#[derive(Clone, Debug)]
pub struct Operator {
    /// The symbol, after `schema.` if the text has a schema.
    pub name: Cow<'static, str>,
    /// Its position.
    pub position: Option<u32>,
}

/// An expression.
#[derive(Clone, Debug)]
pub enum Expr {
    /// A column, a whole row, a variable, or DEFAULT.
    Identifier(Ident),
    /// Several identifiers with dots between them, such as `table.column`.
    Qualified(Vec<Ident>),
    /// `table.*` as a value.
    WholeRow(Box<Name>),
    /// A constant or a parameter.
    Literal(Literal),
    /// A constant after the name of its type, such as `date '2020-01-01'`.
    TypedLiteral {
        /// The type.
        ty: Box<TypeName>,
        /// The constant.
        literal: Literal,
    },
    /// `INTERVAL '…'`.
    Interval {
        /// The type, with the written fields and precision.
        ty: SqlType,
        /// The string.
        text: String,
        /// The string's position.
        position: Option<u32>,
    },
    /// An expression in parentheses.
    Nested(Box<Expr>),
    /// AND or OR. A chain is deep on its left side.
    Logic {
        /// The left operand.
        left: Box<Expr>,
        /// The keyword.
        connective: Connective,
        /// The right operand.
        right: Box<Expr>,
    },
    /// NOT.
    Not(Box<Expr>),
    /// An operator between two operands. A chain is deep on its left side.
    Infix {
        /// The left operand.
        left: Box<Expr>,
        /// The operator.
        operator: Operator,
        /// The right operand.
        right: Box<Expr>,
    },
    /// An operator before its operand.
    Prefix {
        /// The operator.
        operator: Operator,
        /// The operand.
        operand: Box<Expr>,
    },
    /// IS, before keywords alone.
    Is {
        /// The operand.
        operand: Box<Expr>,
        /// IS NOT.
        negated: bool,
        /// The keywords.
        test: Test,
    },
    /// IS DISTINCT FROM.
    DistinctFrom {
        /// The left operand.
        left: Box<Expr>,
        /// IS NOT DISTINCT FROM.
        negated: bool,
        /// The right operand.
        right: Box<Expr>,
        /// The keywords' position.
        position: Option<u32>,
    },
    /// IN with a list.
    InList {
        /// The left operand.
        value: Box<Expr>,
        /// NOT IN.
        negated: bool,
        /// The list.
        list: Vec<Expr>,
        /// The keyword's position.
        position: Option<u32>,
    },
    /// IN with a query.
    InQuery {
        /// The left operand.
        value: Box<Expr>,
        /// NOT IN.
        negated: bool,
        /// The query.
        query: Box<Query>,
    },
    /// BETWEEN.
    Between {
        /// The left operand.
        value: Box<Expr>,
        /// NOT BETWEEN.
        negated: bool,
        /// SYMMETRIC: the bounds may be in either order.
        is_symmetric: bool,
        /// The first bound.
        low: Box<Expr>,
        /// The second bound.
        high: Box<Expr>,
        /// The keyword's position.
        position: Option<u32>,
    },
    /// LIKE, ILIKE or SIMILAR TO.
    Pattern(Box<Pattern>),
    /// An operator with ANY or ALL.
    Quantified {
        /// The left operand.
        left: Box<Expr>,
        /// The operator.
        operator: Operator,
        /// True for ALL.
        all: bool,
        /// An array or a subquery.
        right: Box<Expr>,
    },
    /// CAST or `::`.
    Cast {
        /// The operand.
        operand: Box<Expr>,
        /// The type.
        ty: Box<TypeName>,
        /// The position of `::`, or else of the operand.
        position: Option<u32>,
    },
    /// COLLATE.
    Collate {
        /// The operand.
        operand: Box<Expr>,
        /// The collation.
        collation: Box<Name>,
    },
    /// CASE.
    Case(Box<Case>),
    /// EXISTS.
    Exists {
        /// NOT EXISTS.
        negated: bool,
        /// The query.
        query: Box<Query>,
    },
    /// A scalar subquery.
    Subquery(Box<Query>),
    /// `ARRAY(query)`.
    ArrayQuery {
        /// The query.
        query: Box<Query>,
        /// The keyword's position.
        position: Option<u32>,
    },
    /// `ARRAY[…]`, or a list in brackets within it.
    Array(Vec<Expr>),
    /// A row constructor without the word ROW. With that word, it is a [`Call`].
    Row(Vec<Expr>),
    /// A call.
    Call(Box<Call>),
    /// A function without parentheses, such as CURRENT_DATE.
    ValueFunction(Ident),
    /// A built-in function with keywords among its arguments.
    Form(Box<Form>),
    /// Subscripts and fields, such as `value[index].field`.
    Access {
        /// The value. In `table.column[index]`, it has both names.
        root: Box<Expr>,
        /// The steps after it.
        steps: Vec<Step>,
    },
}

/// AND or OR.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Connective {
    /// AND.
    And,
    /// OR.
    Or,
}

impl Connective {
    /// Returns the keyword.
    pub fn keyword(self) -> &'static str {
        match self {
            Connective::And => "AND",
            Connective::Or => "OR",
        }
    }
}

/// The keywords after IS or IS NOT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Test {
    /// NULL.
    Null,
    /// TRUE or FALSE.
    Truth(bool),
    /// UNKNOWN.
    Unknown,
    /// NORMALIZED, with the name of a normal form if one is written.
    Normalized(Option<&'static str>),
    /// JSON.
    Json {
        /// The kind of value.
        kind: Option<JsonKind>,
        /// WITH UNIQUE KEYS or WITHOUT UNIQUE KEYS.
        unique_keys: Option<bool>,
    },
}

/// The word after IS JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JsonKind {
    /// VALUE.
    Value,
    /// OBJECT.
    Object,
    /// ARRAY.
    Array,
    /// SCALAR.
    Scalar,
}

/// A pattern match.
#[derive(Clone, Debug)]
pub struct Pattern {
    /// The left operand.
    pub value: Expr,
    /// NOT.
    pub negated: bool,
    /// The keyword.
    pub kind: PatternKind,
    /// The pattern.
    pub pattern: Expr,
    /// ESCAPE.
    pub escape: Option<Expr>,
    /// The keyword's position.
    pub position: Option<u32>,
}

/// The keyword of a pattern match.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatternKind {
    /// LIKE.
    Like,
    /// ILIKE.
    ILike,
    /// SIMILAR TO.
    Similar,
}

impl Pattern {
    /// Returns the operator that implements the match.
    pub fn operator(&self) -> &'static str {
        match (self.kind, self.negated) {
            (PatternKind::Like, false) => "~~",
            (PatternKind::Like, true) => "!~~",
            (PatternKind::ILike, false) => "~~*",
            (PatternKind::ILike, true) => "!~~*",
            (PatternKind::Similar, false) => "~",
            (PatternKind::Similar, true) => "!~",
        }
    }

    /// Returns the function that turns the pattern and its escape into the operator's right
    /// operand, if one is needed.
    pub fn translation(&self) -> Option<&'static str> {
        match self.kind {
            PatternKind::Similar => Some("similar_to_escape"),
            PatternKind::Like | PatternKind::ILike => self.escape.as_ref().map(|_| "like_escape"),
        }
    }
}

/// A CASE expression.
#[derive(Clone, Debug)]
pub struct Case {
    /// The value that each WHEN is compared with.
    pub operand: Option<Expr>,
    /// Each WHEN with its THEN.
    pub branches: Vec<(Expr, Expr)>,
    /// ELSE.
    pub otherwise: Option<Expr>,
    /// The position of the word CASE.
    pub position: Option<u32>,
}

/// A built-in function with keywords among its arguments.
#[derive(Clone, Debug)]
pub struct Form {
    /// The syntax.
    pub kind: FormKind,
    /// The arguments, in the order of the function's parameters.
    pub args: Vec<Expr>,
    /// The index of the argument that comes first in the text.
    pub first: usize,
}

/// The syntax of a [`Form`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FormKind {
    /// `value AT TIME ZONE zone`. The zone is the first argument.
    AtTimeZone,
    /// `value AT LOCAL`.
    AtLocal,
    /// EXTRACT, with its field in lower case. The function takes that before the one argument.
    Extract(String),
    /// `POSITION(needle IN text)`. The text is the first argument.
    Position,
    /// SUBSTRING with FROM and FOR.
    Substring,
    /// SUBSTRING with SIMILAR and ESCAPE.
    SubstringSimilar,
    /// TRIM(BOTH …). The text is the first argument of each TRIM.
    TrimBoth,
    /// TRIM(LEADING …).
    TrimLeading,
    /// TRIM(TRAILING …).
    TrimTrailing,
    /// OVERLAY.
    Overlay,
}

impl FormKind {
    /// Returns the function's name.
    pub fn function(&self) -> &'static str {
        match self {
            FormKind::AtTimeZone | FormKind::AtLocal => "timezone",
            FormKind::Extract(_) => "extract",
            FormKind::Position => "position",
            FormKind::Substring | FormKind::SubstringSimilar => "substring",
            FormKind::TrimBoth => "btrim",
            FormKind::TrimLeading => "ltrim",
            FormKind::TrimTrailing => "rtrim",
            FormKind::Overlay => "overlay",
        }
    }
}

/// A step from a value to one of its parts.
#[derive(Clone, Debug)]
pub enum Step {
    /// `.field`.
    Field(Ident),
    /// Brackets.
    Subscript(Subscript),
}

/// The contents of one pair of brackets.
#[derive(Clone, Debug)]
pub enum Subscript {
    /// An index or a key.
    Index(Expr),
    /// A slice.
    Slice {
        /// The bound before the colon.
        lower: Option<Expr>,
        /// The bound after the colon.
        upper: Option<Expr>,
    },
}

impl From<Value> for Expr {
    /// Returns a literal that the text does not contain.
    fn from(value: Value) -> Expr {
        Expr::Literal(Literal { value, position: None, end: None })
    }
}

impl Expr {
    /// Strips enclosing parentheses.
    pub fn bare(&self) -> &Expr {
        let mut expr = self;
        while let Expr::Nested(inner) = expr {
            expr = inner;
        }
        expr
    }

    /// Returns the position of the first name, constant or query in the expression.
    pub fn position(&self) -> Option<u32> {
        let mut expr = self;
        while let Some(first) = expr.first_operand() {
            expr = first;
        }
        match expr {
            Expr::Identifier(ident) | Expr::ValueFunction(ident) => ident.position,
            Expr::Qualified(idents) => idents.first()?.position,
            Expr::WholeRow(table) => table.position,
            Expr::Literal(literal) | Expr::TypedLiteral { literal, .. } => literal.position,
            Expr::Interval { position, .. } | Expr::ArrayQuery { position, .. } => *position,
            Expr::Case(case) => case.position,
            Expr::Call(call) => call.name.position,
            Expr::Exists { query, .. } | Expr::Subquery(query) => query.position,
            // An empty row or array.
            _ => None,
        }
    }

    /// Counts the prefix operators with this symbol that precede [`Expr::position`].
    pub fn leading_operators(&self, symbol: &str) -> usize {
        let is_it = |expr: &&Expr| match expr {
            Expr::Prefix { operator, .. } => operator.name.rsplit('.').next() == Some(symbol),
            _ => false,
        };
        std::iter::successors(Some(self), |expr| expr.first_operand()).filter(is_it).count()
    }

    /// Returns the operand that gives the expression its position, unless it has its own.
    fn first_operand(&self) -> Option<&Expr> {
        match self {
            Expr::Nested(first)
            | Expr::Not(first)
            | Expr::Logic { left: first, .. }
            | Expr::Infix { left: first, .. }
            | Expr::Prefix { operand: first, .. }
            | Expr::Is { operand: first, .. }
            | Expr::DistinctFrom { left: first, .. }
            | Expr::InList { value: first, .. }
            | Expr::InQuery { value: first, .. }
            | Expr::Between { value: first, .. }
            | Expr::Quantified { left: first, .. }
            | Expr::Cast { operand: first, .. }
            | Expr::Collate { operand: first, .. }
            | Expr::Access { root: first, .. } => Some(first),
            Expr::Pattern(pattern) => Some(&pattern.value),
            Expr::Array(parts) | Expr::Row(parts) => parts.first(),
            Expr::Form(form) => form.args.get(form.first),
            Expr::Identifier(_)
            | Expr::Qualified(_)
            | Expr::WholeRow(_)
            | Expr::Literal(_)
            | Expr::TypedLiteral { .. }
            | Expr::Interval { .. }
            | Expr::Case(_)
            | Expr::Exists { .. }
            | Expr::Subquery(_)
            | Expr::ArrayQuery { .. }
            | Expr::Call(_)
            | Expr::ValueFunction(_) => None,
        }
    }
}
