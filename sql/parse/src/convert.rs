//! Converts sqlparser's tree into [Meridian's](crate::syntax).
//!
//! The conversion consumes its input and moves the strings. It undoes the token rewrites: markers
//! and the clauses that [`SourceMap`] holds become ordinary fields. Every struct is destructured
//! without `..`, so that a clause that a new version of sqlparser accepts cannot be ignored.
//!
//! Stored text may have clauses of other dialects, which earlier releases accepted and ignored.
//! [`Converter::refuse`] lets only such text keep them.

mod call;
mod expr;
mod from;
mod query;
mod write;

use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::ast;
use sqlparser::tokenizer::{Location, Span};

use crate::name::{self, Name};
use crate::other_dialects;
use crate::source_map::SourceMap;
use crate::syntax::{Ident, TypeName};

/// Converts the trees of one statement.
pub(crate) struct Converter<'a> {
    /// Holds the clauses that the rewrites removed.
    removed: &'a SourceMap,
    /// Gives the positions, if the tree is to have any.
    places: &'a SourceMap,
    is_stored: bool,
    /// The end of the last name or constant so far, after which a cast looks for its `::`.
    end: Location,
}

impl<'a> Converter<'a> {
    pub(crate) fn new(removed: &'a SourceMap, places: &'a SourceMap, is_stored: bool) -> Self {
        Converter { removed, places, is_stored, end: Location::empty() }
    }

    /// Fails with 42601 at the word of the first clause that is present, unless the text is stored.
    fn refuse(&self, clauses: &[(bool, &str)]) -> SqlResult<()> {
        if self.is_stored { Ok(()) } else { other_dialects::refuse(clauses) }
    }

    /// Like [`Self::refuse`], for a clause that prints its own first word.
    fn refuse_any(&self, clause: Option<impl ToString>) -> SqlResult<()> {
        if self.is_stored { Ok(()) } else { other_dialects::refuse_any(clause) }
    }

    /// Converts a list. Collecting in place would keep the capacity of sqlparser's large nodes.
    fn each<T, U>(
        &mut self,
        list: Vec<T>,
        mut convert: impl FnMut(&mut Self, T) -> SqlResult<U>,
    ) -> SqlResult<Vec<U>> {
        let mut converted = Vec::with_capacity(list.len());
        for item in list {
            converted.push(convert(self, item)?);
        }
        Ok(converted)
    }

    /// Returns a token's position, and notes its end.
    fn place(&mut self, span: Span) -> Option<u32> {
        self.end = self.end.max(span.end);
        self.places.of_span(span)
    }

    fn ident(&mut self, ident: ast::Ident) -> Ident {
        let position = self.place(ident.span);
        let end = self.places.end_of(ident.span);
        let is_quoted = ident.quote_style.is_some();
        Ident { name: name::into_folded(ident), is_quoted, position, end }
    }

    /// Converts the alias of a column or a FROM item, where sqlparser also accepts a string.
    fn label(&mut self, ident: ast::Ident) -> SqlResult<Ident> {
        if ident.quote_style == Some('\'') {
            return Err(near(&format!("'{}'", ident.value.replace('\'', "''"))));
        }
        Ok(self.ident(ident))
    }

    fn name(&mut self, name: ast::ObjectName) -> SqlResult<Name> {
        let position = self.place(ast::Spanned::span(&name));
        name::into_object(name, position)
    }

    fn type_name(&self, ty: ast::DataType) -> TypeName {
        TypeName::new(ty, self.places)
    }
}

/// Returns whether a name has neither a schema nor quotes.
fn is_bare(name: &ast::ObjectName) -> bool {
    matches!(name.0.as_slice(), [ast::ObjectNamePart::Identifier(word)] if word.quote_style.is_none())
}

fn syntax_error(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, text)
}

fn near(token: &str) -> SqlError {
    syntax_error(format!("syntax error at or near \"{token}\""))
}

fn other_dialect() -> SqlError {
    syntax_error("clause is not valid PostgreSQL syntax")
}
