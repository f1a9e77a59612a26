//! Where tokens stand in the text.
//!
//! What a statement says beyond sqlparser's tree is found by the place of a name or of one token. Never by where an expression begins
//! or ends: some, such as `ARRAY[]`, have no place, which may cost an error its position and must not cost more.

use std::collections::BTreeMap;
use std::sync::Arc;

use sql_values::stack::Tree;
use sqlparser::ast::{self, Spanned};
use sqlparser::tokenizer::{Location, Span, Token, TokenWithSpan};

use super::clause::{AsOf, ConflictKey, Excluded, Positioned, Recursion};

/// Characters between two whose bytes are known.
const STRIDE: usize = 256;

/// Turns sqlparser's lines and columns into PostgreSQL's characters from 1.
#[derive(Clone, Debug, Default)]
pub struct Places {
    /// Those of the text, which its statements share.
    marks: Arc<Marks>,
    /// Operators in order: sqlparser's tree does not hold where they are.
    operators: Vec<Location>,
    /// What an INSERT overrides.
    overriding: Option<Overriding>,
    /// Which time the statement reads.
    as_of: Option<Arc<AsOf>>,
    /// Names after OF of row locks of the weaker kind, and whether the name stands for all tables.
    weaker_locks: Vec<(Location, bool)>,
    /// Names that windows' definitions begin with, what their frames exclude, and whether the name is none.
    excluded: BTreeMap<Location, (Excluded, bool)>,
    /// Targets of ON CONFLICT that are more than columns.
    conflict_keys: Vec<ConflictKey>,
    /// A condition that stands for the row of a cursor.
    positioned: Option<(Location, Positioned)>,
    /// Parentheses that close recursive queries, with what is said behind them.
    recursions: BTreeMap<Location, Recursion>,
    /// Names behind ONLY.
    only: Vec<Location>,
    /// First columns of USING, with the name that all of them have together.
    join_names: BTreeMap<Location, ast::Ident>,
    /// What is said of the columns of a function's rows in ROWS FROM, by where its call begins.
    row_columns: BTreeMap<Location, Vec<ast::TableAliasColumnDef>>,
    /// Names of tables that are referred to, with the columns that ON DELETE SET is about.
    set_columns: BTreeMap<Location, Vec<ast::Ident>>,
    /// Names of columns of which a part is assigned to, with the part: `a[1]`.
    parts: BTreeMap<Location, Tree<ast::Expr>>,
}

/// What OVERRIDING says of the values of identity columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overriding {
    /// SYSTEM VALUE: those that are given count.
    System,
    /// USER VALUE: those of the sequence count.
    User,
}

/// What is known of a text.
#[derive(Debug, Default)]
struct Marks {
    /// Characters before the text, in what the client wrote.
    before: u32,
    /// Characters of the text before each line. Empty for text that no client wrote: then nothing has a place.
    lines: Vec<u32>,
    /// The byte at which every so many characters begin ([`STRIDE`]).
    bytes: Vec<usize>,
}

impl Places {
    /// The places of a text, before whose first character so many others stand in what the client wrote.
    pub(crate) fn of(text: &str, before: u32) -> Self {
        let (mut lines, mut bytes) = (vec![0], Vec::new());
        let mut count = 0;
        for (byte, c) in text.char_indices() {
            if (count as usize).is_multiple_of(STRIDE) {
                bytes.push(byte);
            }
            count += 1;
            if c == '\n' {
                lines.push(count);
            }
        }
        Places { marks: Arc::new(Marks { before, lines, bytes }), ..Places::default() }
    }

    /// Nothing has a place.
    pub fn none() -> Self {
        Places::default()
    }

    /// The place of the text's first character.
    pub(crate) fn first(&self) -> u32 {
        self.marks.before + 1
    }

    /// Remembers where operators are.
    pub(crate) fn note_operators(&mut self, tokens: &[TokenWithSpan]) {
        for token in tokens {
            let operator = match &token.token {
                Token::Word(word) => {
                    word.quote_style.is_none()
                        && matches!(
                            word.value.to_ascii_uppercase().as_str(),
                            "LIKE"
                                | "ILIKE"
                                | "IN"
                                | "BETWEEN"
                                | "IS"
                                | "AND"
                                | "OR"
                                | "NOT"
                                | "SIMILAR"
                                | "OPERATOR"
                        )
                }
                Token::Number(..)
                | Token::SingleQuotedString(_)
                | Token::EscapedStringLiteral(_)
                | Token::DollarQuotedString(_)
                | Token::Placeholder(_)
                | Token::Period
                | Token::Comma
                | Token::LParen
                | Token::RParen
                | Token::LBracket
                | Token::RBracket => false,
                _ => true,
            };
            if operator {
                self.operators.push(token.span.start);
            }
        }
    }

    pub(crate) fn note_overriding(&mut self, overriding: Overriding) {
        self.overriding = Some(overriding);
    }

    pub(crate) fn note_as_of(&mut self, as_of: Arc<AsOf>) {
        self.as_of = Some(as_of);
    }

    /// What the statement says with AS OF SYSTEM TIME.
    pub(crate) fn as_of(&self) -> Option<Arc<AsOf>> {
        self.as_of.clone()
    }

    /// What the statement says with OVERRIDING, which sqlparser does not know.
    pub fn overriding(&self) -> Option<Overriding> {
        self.overriding
    }

    /// Remembers the target of an ON CONFLICT. Returns its number.
    pub(crate) fn note_conflict_key(&mut self, key: ConflictKey) -> usize {
        self.conflict_keys.push(key);
        self.conflict_keys.len() - 1
    }

    pub(crate) fn conflict_keys(&self) -> &[ConflictKey] {
        &self.conflict_keys
    }

    pub(crate) fn note_positioned(&mut self, location: Location, positioned: Positioned) {
        self.positioned = Some((location, positioned));
    }

    /// What WHERE CURRENT OF says, if the statement has it.
    pub fn positioned(&self) -> Option<&Positioned> {
        self.positioned.as_ref().map(|(_, positioned)| positioned)
    }

    /// The same if this is the condition.
    pub fn positioned_at(&self, condition: &ast::Expr) -> Option<&Positioned> {
        let (location, positioned) = self.positioned.as_ref()?;
        (start(condition) == *location).then_some(positioned)
    }

    /// Remembers that FOR NO KEY UPDATE or FOR KEY SHARE was written, by the name after its OF.
    pub(crate) fn note_weaker_lock(&mut self, name: Location, all: bool) {
        self.weaker_locks.push((name, all));
    }

    /// If a row lock with this name after OF is of the weaker kind: whether the name stands for all tables.
    pub fn weaker_lock(&self, name: &ast::ObjectName) -> Option<bool> {
        let start = name.span().start;
        let found = self.weaker_locks.iter().find(|(location, _)| *location == start);
        found.map(|(_, all)| *all)
    }

    /// Remembers SEARCH and CYCLE, by the parenthesis that closes the query.
    pub(crate) fn note_recursion(&mut self, closing: Location, recursion: Recursion) {
        self.recursions.insert(closing, recursion);
    }

    /// What SEARCH and CYCLE say of a WITH query.
    pub fn recursion(&self, cte: &ast::Cte) -> Recursion {
        let closing = cte.closing_paren_token.0.span.start;
        self.recursions.get(&closing).cloned().unwrap_or_default()
    }

    /// Remembers which part of a column is assigned to, by the column's name.
    pub(crate) fn note_part(&mut self, column: Location, part: Tree<ast::Expr>) {
        self.parts.insert(column, part);
    }

    /// What lies between a column that is assigned to and the part that is meant: places, and names of fields.
    pub fn part(&self, column: &ast::ObjectName) -> Vec<ast::AccessExpr> {
        match self.parts.get(&column.span().start).map(|part| &**part) {
            Some(ast::Expr::CompoundFieldAccess { access_chain, .. }) => access_chain.clone(),
            _ => Vec::new(),
        }
    }

    /// Remembers ONLY, by the name behind it.
    pub(crate) fn note_only(&mut self, name: Location) {
        self.only.push(name);
    }

    /// ONLY stands before the name of a table.
    pub fn is_only(&self, name: &ast::ObjectName) -> bool {
        !self.only.is_empty() && self.only.contains(&name.span().start)
    }

    /// Remembers the name behind a join's USING, by its first column.
    pub(crate) fn note_join_name(&mut self, column: Location, name: ast::Ident) {
        self.join_names.insert(column, name);
    }

    /// Remembers what is said of the columns of a call's rows in ROWS FROM.
    pub(crate) fn note_row_columns(
        &mut self,
        call: Location,
        columns: Vec<ast::TableAliasColumnDef>,
    ) {
        self.row_columns.insert(call, columns);
    }

    /// What is said of the columns of a call's rows in ROWS FROM.
    pub fn row_columns(&self, call: &ast::ObjectName) -> &[ast::TableAliasColumnDef] {
        self.row_columns.get(&call.span().start).map_or(&[], Vec::as_slice)
    }

    /// Remembers the columns behind ON DELETE SET NULL, by the name of the table that is referred to.
    pub(crate) fn note_set_columns(&mut self, target: Location, columns: Vec<ast::Ident>) {
        self.set_columns.insert(target, columns);
    }

    /// The columns that ON DELETE SET is about; none if it is all of them.
    pub(crate) fn set_columns(&self, target: &ast::ObjectName) -> &[ast::Ident] {
        self.set_columns.get(&target.span().start).map_or(&[], Vec::as_slice)
    }

    /// The name of the columns that a join merges, by which only they are known.
    pub fn join_name(&self, columns: &[ast::ObjectName]) -> Option<&ast::Ident> {
        self.join_names.get(&columns.first()?.span().start)
    }

    /// Remembers EXCLUDE, by the name that the window's definition begins with.
    pub(crate) fn note_excluded(&mut self, name: Location, excluded: Excluded, is_none: bool) {
        self.excluded.insert(name, (excluded, is_none));
    }

    /// What the frame of a definition that begins with this name leaves out, and whether the name is none.
    pub fn excluded(&self, name: &ast::Ident) -> Option<(Excluded, bool)> {
        self.excluded.get(&name.span.start).copied()
    }

    /// The byte of the places' text at which a character (from 1, of what the client wrote) begins.
    pub(crate) fn byte_of(&self, text: &str, position: u32) -> usize {
        let index = position.saturating_sub(self.marks.before + 1) as usize;
        let Some(before) = self.marks.bytes.get(index / STRIDE) else { return text.len() };
        let rest = text.get(*before..).unwrap_or_default();
        rest.char_indices().nth(index % STRIDE).map_or(text.len(), |(byte, _)| before + byte)
    }

    /// The byte of the places' text at a location.
    pub(crate) fn byte_at(&self, text: &str, location: Location) -> usize {
        self.at(location).map_or(text.len(), |position| self.byte_of(text, position))
    }

    /// The operator after an expression.
    pub fn operator_after(&self, left: &ast::Expr) -> Option<u32> {
        let from = end(left);
        let index = self.operators.partition_point(|location| *location < from);
        self.operators.get(index).and_then(|location| self.at(*location))
    }

    /// The operator before an expression.
    pub fn operator_before(&self, right: &ast::Expr) -> Option<u32> {
        let to = start(right);
        let index = self.operators.partition_point(|location| *location < to);
        self.operators.get(index.checked_sub(1)?).and_then(|location| self.at(*location))
    }

    /// The character at a location.
    pub fn at(&self, location: Location) -> Option<u32> {
        let line = usize::try_from(location.line).ok()?.checked_sub(1)?;
        let before = self.marks.before + *self.marks.lines.get(line)?;
        Some(before + u32::try_from(location.column).ok()?)
    }

    /// Where a query begins.
    pub fn of_query(&self, query: &ast::Query) -> Option<u32> {
        self.at(query_start(query))
    }

    /// Where a span begins.
    pub fn of_span(&self, span: Span) -> Option<u32> {
        self.at(span.start)
    }

    /// The character behind a span.
    pub fn end_of(&self, span: Span) -> Option<u32> {
        self.at(span.end)
    }

    /// Where an expression begins.
    pub fn of_expr(&self, expr: &ast::Expr) -> Option<u32> {
        self.at(start(expr))
    }

    /// Where an identifier begins.
    pub fn of_ident(&self, ident: &ast::Ident) -> Option<u32> {
        self.of_span(ident.span)
    }

    /// Where a name begins.
    pub fn of_name(&self, name: &ast::ObjectName) -> Option<u32> {
        self.of_span(name.span())
    }
}

/// Where an expression begins. Its span says the same, but looks at all of the expression for it: asked for every part,
/// that would be quadratic. Here only the way down its left side is walked.
fn start(expr: &ast::Expr) -> Location {
    use ast::Expr as E;
    let mut expr = expr;
    loop {
        expr = match expr {
            E::BinaryOp { left, .. } | E::AnyOp { left, .. } | E::AllOp { left, .. } => left,
            E::IsDistinctFrom(left, _) | E::IsNotDistinctFrom(left, _) => left,
            E::CompoundFieldAccess { root, .. } => root,
            E::AtTimeZone { timestamp, .. } => timestamp,
            E::InList { expr, .. }
            | E::InSubquery { expr, .. }
            | E::Between { expr, .. }
            | E::Like { expr, .. }
            | E::ILike { expr, .. }
            | E::SimilarTo { expr, .. }
            | E::Collate { expr, .. } => expr,
            E::Substring { expr, .. } | E::Overlay { expr, .. } | E::Position { expr, .. } => expr,
            E::Trim { expr, trim_what, .. } => trim_what.as_deref().unwrap_or(expr),
            E::Tuple(parts) | E::Array(ast::Array { elem: parts, .. }) => match parts.first() {
                Some(first) => first,
                None => return expr.span().start,
            },
            E::Function(function) => return function.name.span().start,
            E::Case { case_token, .. } => return case_token.0.span.start,
            E::Subquery(query) | E::Exists { subquery: query, .. } => return query_start(query),
            other => match only_part(other) {
                Some(part) => part,
                None => return other.span().start,
            },
        };
    }
}

/// Where an expression ends, as its span says.
fn end(expr: &ast::Expr) -> Location {
    use ast::Expr as E;
    let mut expr = expr;
    loop {
        expr = match expr {
            E::BinaryOp { right, .. } | E::AnyOp { right, .. } | E::AllOp { right, .. } => right,
            E::IsDistinctFrom(_, right) | E::IsNotDistinctFrom(_, right) => right,
            E::AtTimeZone { time_zone, .. } => time_zone,
            E::Between { high, .. } => high,
            E::Like { pattern, .. } | E::ILike { pattern, .. } | E::SimilarTo { pattern, .. } => {
                pattern
            }
            E::InList { expr, list, .. } => list.last().unwrap_or(expr),
            E::Position { r#in, .. } => r#in,
            E::Substring { expr, substring_from, substring_for, .. } => {
                substring_for.as_deref().or(substring_from.as_deref()).unwrap_or(expr)
            }
            E::Overlay { overlay_from, overlay_for, .. } => {
                overlay_for.as_deref().unwrap_or(overlay_from)
            }
            E::Tuple(parts) | E::Array(ast::Array { elem: parts, .. }) => match parts.last() {
                Some(last) => last,
                None => return expr.span().end,
            },
            E::Function(function) => match last_argument(function) {
                Some(last) => last,
                None => return function.span().end,
            },
            E::Case { end_token, .. } => return end_token.0.span.end,
            other => match only_part(other) {
                Some(part) => part,
                None => return other.span().end,
            },
        };
    }
}

/// The last argument of a call of arguments alone.
fn last_argument(function: &ast::Function) -> Option<&ast::Expr> {
    if function.filter.is_some() || !function.within_group.is_empty() {
        return None;
    }
    let ast::FunctionArguments::List(list) = &function.args else { return None };
    match list.args.last() {
        Some(ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(last)))
            if list.clauses.is_empty() =>
        {
            Some(last)
        }
        _ => None,
    }
}

/// The part whose span is the expression's.
fn only_part(expr: &ast::Expr) -> Option<&ast::Expr> {
    use ast::Expr as E;
    match expr {
        E::Nested(part)
        | E::IsNull(part)
        | E::IsNotNull(part)
        | E::IsTrue(part)
        | E::IsNotTrue(part)
        | E::IsFalse(part)
        | E::IsNotFalse(part)
        | E::IsUnknown(part)
        | E::IsNotUnknown(part) => Some(part),
        E::UnaryOp { expr, .. }
        | E::Cast { expr, .. }
        | E::Extract { expr, .. }
        | E::Ceil { expr, .. }
        | E::Floor { expr, .. } => Some(expr),
        E::Interval(interval) => Some(&interval.value),
        E::Prefixed { value, .. } => Some(value),
        _ => None,
    }
}

/// Where a query begins.
fn query_start(query: &ast::Query) -> Location {
    let mut query = query;
    loop {
        if let Some(with) = &query.with {
            return with.with_token.0.span.start;
        }
        let mut body = &*query.body;
        while let ast::SetExpr::SetOperation { left, .. } = body {
            body = left;
        }
        match body {
            ast::SetExpr::Query(inner) => query = inner,
            ast::SetExpr::Select(select) => return select.select_token.0.span.start,
            other => return other.span().start,
        }
    }
}
