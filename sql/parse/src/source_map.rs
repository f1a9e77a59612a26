//! Source positions, and the clauses that the token rewrites remove because sqlparser lacks them.
//!
//! A removed clause is keyed by the location of a name or a single token, never by an expression's
//! span, since some expressions have none. `convert` puts the clauses into the syntax tree.

use std::collections::BTreeMap;
use std::sync::Arc;

use sql_values::stack::Tree;
use sql_values::types::TextStyle;
use sqlparser::ast::{self, Spanned};
use sqlparser::tokenizer::{Location, Span, Token, TokenWithSpan};

use super::clause::{AsOf, ConflictKey, CurrentOf, FrameExclude, Overriding, Recursion};

/// The number of characters between cached byte offsets.
const STRIDE: usize = 256;

/// A source map from sqlparser's lines and columns to PostgreSQL's one-based character positions.
#[derive(Clone, Debug, Default)]
pub struct SourceMap {
    /// Line and byte offsets, shared by all statements of the text.
    marks: Arc<LineIndex>,
    /// Sorted operator locations, which sqlparser's tree does not record.
    operators: Vec<Location>,
    /// OVERRIDING clauses, by the word INSERT.
    overriding: BTreeMap<Location, Overriding>,
    /// The AS OF SYSTEM TIME clause.
    as_of: Option<Arc<AsOf>>,
    /// FOR NO KEY UPDATE and FOR KEY SHARE: the name after OF, and whether it is a placeholder for
    /// all tables.
    weaker_locks: Vec<(Location, bool)>,
    /// Frame exclusions by base window name, and whether that name is a placeholder.
    excluded: BTreeMap<Location, (FrameExclude, bool)>,
    /// ON CONFLICT targets with expressions or a predicate.
    conflict_keys: Vec<ConflictKey>,
    /// WHERE CURRENT OF, with the location of its placeholder condition.
    current_of: Option<(Location, CurrentOf)>,
    /// SEARCH and CYCLE clauses, by the WITH query's closing parenthesis.
    recursions: BTreeMap<Location, Recursion>,
    /// Table names marked ONLY.
    only: Vec<Location>,
    /// Column definition lists in ROWS FROM, by the start of the call.
    row_columns: BTreeMap<Location, Vec<ast::TableAliasColumnDef>>,
    /// Column lists of ON DELETE SET, by the referenced table's name.
    set_columns: BTreeMap<Location, Vec<ast::Ident>>,
    /// Assignment targets such as `a[1]`, by the column name.
    parts: BTreeMap<Location, Tree<ast::Expr>>,
    /// A user wrote the text, so its function names resolve by the search path. In bound SQL and in
    /// internal queries, a bare name means the built-in function.
    pub is_written: bool,
    /// The time zone and styles when the statement was prepared. They decide its literals' values.
    pub literal_format: Option<(Arc<str>, TextStyle)>,
    /// The time that literals such as `'now'` stand for, if the statement outlives its transaction.
    pub literal_time: Option<i64>,
}

/// An index of a text's line and byte offsets.
#[derive(Debug, Default)]
struct LineIndex {
    /// The number of characters before this text in the client's query string.
    before: u32,
    /// The character offset of each line. Empty for generated text, which has no positions.
    lines: Vec<u32>,
    /// The byte offset of one character in every [`STRIDE`].
    bytes: Vec<usize>,
}

impl SourceMap {
    /// Indexes a text that starts `before` characters into the client's query string.
    pub(crate) fn of(text: &str, before: u32) -> Self {
        let mut lines = vec![0];
        let mut bytes = Vec::new();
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
        let marks = Arc::new(LineIndex { before, lines, bytes });
        SourceMap { marks, is_written: true, ..SourceMap::default() }
    }

    /// Returns [`SourceMap::literal_format`] if a session with these settings reads literals
    /// differently.
    pub fn earlier_format(&self, zone: &str, style: TextStyle) -> Option<&(Arc<str>, TextStyle)> {
        self.literal_format.as_ref().filter(|(own_zone, own)| {
            (&**own_zone, own.order, own.intervals) != (zone, style.order, style.intervals)
                || own.xml_documents != style.xml_documents
        })
    }

    /// Returns a map without positions.
    pub fn none() -> Self {
        SourceMap::default()
    }

    /// Returns a map without positions for text that a user wrote, or else for bound SQL.
    pub(crate) fn unplaced(is_written: bool) -> Self {
        SourceMap { is_written, ..SourceMap::default() }
    }

    /// Returns the position of the text's first character.
    pub(crate) fn first(&self) -> u32 {
        self.marks.before + 1
    }

    /// Remembers where operators are.
    pub(crate) fn record_operators(&mut self, tokens: &[TokenWithSpan]) {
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

    pub(crate) fn record_overriding(&mut self, insert: Location, overriding: Overriding) {
        self.overriding.insert(insert, overriding);
    }

    pub(crate) fn record_as_of(&mut self, as_of: Arc<AsOf>) {
        self.as_of = Some(as_of);
    }

    /// Returns the AS OF SYSTEM TIME clause.
    pub(crate) fn as_of(&self) -> Option<Arc<AsOf>> {
        self.as_of.clone()
    }

    /// Returns the OVERRIDING clause that follows the word INSERT.
    pub(crate) fn overriding(&self, insert: Span) -> Option<Overriding> {
        self.overriding.get(&insert.start).copied()
    }

    /// Remembers the target of an ON CONFLICT. Returns its number.
    pub(crate) fn record_conflict_key(&mut self, key: ConflictKey) -> usize {
        self.conflict_keys.push(key);
        self.conflict_keys.len() - 1
    }

    pub(crate) fn conflict_keys(&self) -> &[ConflictKey] {
        &self.conflict_keys
    }

    pub(crate) fn record_current_of(&mut self, location: Location, current_of: CurrentOf) {
        self.current_of = Some((location, current_of));
    }

    /// Returns the WHERE CURRENT OF clause.
    pub fn current_of(&self) -> Option<&CurrentOf> {
        self.current_of.as_ref().map(|(_, current_of)| current_of)
    }

    /// Returns the CURRENT OF clause, if this token is its placeholder.
    pub(crate) fn current_of_at(&self, token: Span) -> Option<&CurrentOf> {
        let (location, current_of) = self.current_of.as_ref()?;
        (token.start == *location).then_some(current_of)
    }

    /// Remembers that FOR NO KEY UPDATE or FOR KEY SHARE was written, by the name after its OF.
    pub(crate) fn record_weaker_lock(&mut self, name: Location, all: bool) {
        self.weaker_locks.push((name, all));
    }

    /// Returns `Some` if the lock on `name` is FOR NO KEY UPDATE or FOR KEY SHARE. The value is
    /// true if `name` is a placeholder for all tables.
    pub(crate) fn weaker_lock(&self, name: &ast::ObjectName) -> Option<bool> {
        let start = name.span().start;
        let found = self.weaker_locks.iter().find(|(location, _)| *location == start);
        found.map(|(_, all)| *all)
    }

    /// Remembers SEARCH and CYCLE, by the parenthesis that closes the query.
    pub(crate) fn record_recursion(&mut self, closing: Location, recursion: Recursion) {
        self.recursions.insert(closing, recursion);
    }

    /// Returns the SEARCH and CYCLE clauses after the parenthesis that closes a WITH query.
    pub(crate) fn recursion(&self, closing: Span) -> Recursion {
        self.recursions.get(&closing.start).cloned().unwrap_or_default()
    }

    /// Remembers which part of a column is assigned to, by the column's name.
    pub(crate) fn record_part(&mut self, column: Location, part: Tree<ast::Expr>) {
        self.parts.insert(column, part);
    }

    /// Returns the subscripts and field names of an assignment target.
    pub(crate) fn part(&self, column: &ast::ObjectName) -> Vec<ast::AccessExpr> {
        match self.parts.get(&column.span().start).map(|part| &**part) {
            Some(ast::Expr::CompoundFieldAccess { access_chain, .. }) => access_chain.clone(),
            _ => Vec::new(),
        }
    }

    /// Records that a table name is marked ONLY.
    pub(crate) fn record_only(&mut self, name: Location) {
        self.only.push(name);
    }

    /// True if the table name is marked ONLY.
    pub(crate) fn is_only(&self, name: &ast::ObjectName) -> bool {
        !self.only.is_empty() && self.only.contains(&name.span().start)
    }

    /// Records a call's column definition list in ROWS FROM.
    pub(crate) fn record_row_columns(
        &mut self,
        call: Location,
        columns: Vec<ast::TableAliasColumnDef>,
    ) {
        self.row_columns.insert(call, columns);
    }

    /// Returns a call's column definition list in ROWS FROM.
    pub(crate) fn row_columns(&self, call: &ast::ObjectName) -> &[ast::TableAliasColumnDef] {
        self.row_columns.get(&call.span().start).map_or(&[], Vec::as_slice)
    }

    /// Records the columns of ON DELETE SET, keyed by the referenced table's name.
    pub(crate) fn record_set_columns(&mut self, target: Location, columns: Vec<ast::Ident>) {
        self.set_columns.insert(target, columns);
    }

    /// Returns the columns of ON DELETE SET. Empty means all.
    pub(crate) fn set_columns(&self, target: &ast::ObjectName) -> &[ast::Ident] {
        self.set_columns.get(&target.span().start).map_or(&[], Vec::as_slice)
    }

    /// Remembers EXCLUDE, by the name that the window's definition begins with.
    pub(crate) fn record_excluded(
        &mut self,
        name: Location,
        excluded: FrameExclude,
        is_none: bool,
    ) {
        self.excluded.insert(name, (excluded, is_none));
    }

    /// Returns the frame exclusion recorded for a base window name, and whether the name is a
    /// placeholder.
    pub(crate) fn excluded(&self, name: &ast::Ident) -> Option<(FrameExclude, bool)> {
        self.excluded.get(&name.span.start).copied()
    }

    /// Converts a one-based position in the client's query string to a byte offset in `text`.
    pub(crate) fn byte_of(&self, text: &str, position: u32) -> usize {
        let index = position.saturating_sub(self.marks.before + 1) as usize;
        let Some(before) = self.marks.bytes.get(index / STRIDE) else { return text.len() };
        let rest = text.get(*before..).unwrap_or_default();
        rest.char_indices().nth(index % STRIDE).map_or(text.len(), |(byte, _)| before + byte)
    }

    /// Converts a location to a byte offset in `text`.
    pub(crate) fn byte_at(&self, text: &str, location: Location) -> usize {
        self.at(location).map_or(text.len(), |position| self.byte_of(text, position))
    }

    /// Returns the position of the first operator after an operand that ends here.
    pub(crate) fn operator_after(&self, end: Location) -> Option<u32> {
        // An operand without names or constants has no location.
        self.at(end)?;
        let index = self.operators.partition_point(|location| *location < end);
        self.at(*self.operators.get(index)?)
    }

    /// Returns the position of the last operator before an operand that begins here.
    pub(crate) fn operator_before(&self, start: u32) -> Option<u32> {
        let index = self.operators.partition_point(|location| self.at(*location) < Some(start));
        self.at(*self.operators.get(index.checked_sub(1)?)?)
    }

    /// Converts a location to a character position.
    pub(crate) fn at(&self, location: Location) -> Option<u32> {
        let line = usize::try_from(location.line).ok()?.checked_sub(1)?;
        let before = self.marks.before + *self.marks.lines.get(line)?;
        Some(before + u32::try_from(location.column).ok()?)
    }

    /// Where a span begins.
    pub(crate) fn of_span(&self, span: Span) -> Option<u32> {
        self.at(span.start)
    }

    /// Returns the position just after a span.
    pub(crate) fn end_of(&self, span: Span) -> Option<u32> {
        self.at(span.end)
    }

    /// Where an identifier begins.
    pub(crate) fn of_ident(&self, ident: &ast::Ident) -> Option<u32> {
        self.of_span(ident.span)
    }

    /// Where a name begins.
    pub(crate) fn of_name(&self, name: &ast::ObjectName) -> Option<u32> {
        self.of_span(name.span())
    }
}
