//! Parses queries with sqlparser.

use std::ops::ControlFlow;
use std::sync::Arc;

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::stack::{Tree, grow_stack};
use sqlparser::ast;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::cursor::Cursor;
use super::source::Source;
use super::source_map::SourceMap;
use super::statement::{Parsed, Query, QueryKind, SharedTree, Statement};
use super::syntax::{self, Body, Expr, SelectItem, Value};
use super::walk;

/// Parses EXECUTE, after its keyword.
pub(crate) fn execute(cursor: &mut Cursor<'_>) -> SqlResult<Statement> {
    let name = cursor.ident()?;
    let rest = cursor.rest();
    let mut arguments = Vec::new();
    if !rest.is_empty() {
        let source = cursor.source;
        arguments = source
            .parse_into(rest, cursor.end, parenthesized_list, |list| source.expressions(list))?;
        cursor.index = cursor.tokens.len();
    }
    Ok(Statement::Execute { name, arguments })
}

/// Parses a list of expressions in parentheses.
pub(crate) fn parenthesized_list(parser: &mut Parser<'_>) -> Result<Vec<ast::Expr>, ParserError> {
    parser.expect_token(&Token::LParen)?;
    let list = parser.parse_comma_separated(Parser::parse_expr)?;
    parser.expect_token(&Token::RParen)?;
    Ok(list)
}

/// Parses a query.
pub(crate) fn parse(
    source: &Source<'_>,
    tokens: impl Into<Vec<TokenWithSpan>>,
    end: Option<&TokenWithSpan>,
) -> SqlResult<Query> {
    let tokens = tokens.into();
    let first = tokens.first().cloned();
    let convert = |statement| Ok(source.converter().statement(statement)?.map(Tree::new));
    match source.parse_into(tokens, end, |parser| parser.parse_statement(), convert)? {
        Some(tree) => Ok(Query::of(tree, source.source_map.clone())),
        None => Err(match &first {
            Some(token) => source.near(token, end),
            None => SqlError::new(SqlState::SYNTAX_ERROR, "syntax error at end of input"),
        }),
    }
}

/// Parses CALL as a SELECT from the procedure, which yields at most one row.
pub(crate) fn call(cursor: &mut Cursor<'_>) -> SqlResult<Query> {
    let Some(first) = cursor.rest().first() else { return Err(cursor.error()) };
    if cursor.rest().last().is_none_or(|last| last.token != Token::RParen) {
        return Err(cursor.source.near(&TokenWithSpan::new_eof(), cursor.end));
    }
    let words = [Token::make_keyword("SELECT"), Token::Mul, Token::make_keyword("FROM")];
    let mut tokens: Vec<_> =
        words.into_iter().map(|word| TokenWithSpan::new(word, first.span)).collect();
    tokens.extend_from_slice(cursor.rest());
    cursor.index = cursor.tokens.len();
    Ok(Query { kind: QueryKind::Call, ..parse(cursor.source, tokens, cursor.end)? })
}

/// Like [`inner`], where the grammar has no INSERT, UPDATE, DELETE or MERGE.
pub(crate) fn select(cursor: &mut Cursor<'_>) -> SqlResult<Box<Parsed>> {
    let error = cursor.error().at_if(cursor.position());
    let parsed = inner(cursor)?;
    match &parsed.statement {
        Statement::Query(query) if query.kind == QueryKind::Select => Ok(parsed),
        _ => Err(error),
    }
}

/// Parses the remaining tokens as a nested query and keeps its source text.
pub(crate) fn inner(cursor: &mut Cursor<'_>) -> SqlResult<Box<Parsed>> {
    let rest = cursor.rest();
    let (Some(first), Some(last)) = (rest.first(), rest.last()) else { return Err(cursor.error()) };
    let text = cursor.source.slice(first, last);
    // Expand `TABLE t`, so that the saved text has a select list when it is parsed again.
    let text = match text.split_at_checked("table".len()) {
        Some((word, table)) if word.eq_ignore_ascii_case("table") => {
            format!("SELECT * FROM{table}")
        }
        _ => text.to_owned(),
    };
    let query = parse(cursor.source, rest, cursor.end)?;
    cursor.index = cursor.tokens.len();
    let statement = Statement::Query(Box::new(query));
    let as_of = cursor.source.source_map.as_of();
    Ok(Box::new(Parsed { text, statement, as_of, query_id: Default::default(), _held: None }))
}

impl Query {
    fn of(tree: Tree<syntax::Query>, source_map: Arc<SourceMap>) -> Query {
        let kind = match tree.innermost_body() {
            Body::Insert(_) => QueryKind::Insert,
            Body::Update(_) => QueryKind::Update,
            Body::Delete(_) => QueryKind::Delete,
            Body::Merge(_) => QueryKind::Merge,
            Body::Select(_)
            | Body::Values(_)
            | Body::Nested(_)
            | Body::SetOperation(_)
            | Body::Refused(_) => QueryKind::Select,
        };
        Query { kind, ast: SharedTree(Arc::new(tree)), source_map, literals: None }
    }
}

/// The parts of an INSERT whose query runs separately, because it reads the past.
impl Query {
    /// Returns whether this is an INSERT of a query's rows, without a WITH clause before it.
    pub fn inserts_query(&self) -> bool {
        self.inserted().is_some()
    }

    fn inserted(&self) -> Option<&syntax::Query> {
        let (None, Body::Insert(insert)) = (&self.ast.with, &self.ast.body) else { return None };
        insert.source.as_ref().filter(|source| !matches!(source.body, Body::Values(_)))
    }

    /// Returns the query of such an INSERT.
    pub fn inserted_query(&self) -> SqlResult<Query> {
        let source = self.inserted().ok_or_else(|| SqlError::internal("expected an INSERT"))?;
        Ok(Query::of(Tree::new(grow_stack(|| source.clone())), self.source_map.clone()))
    }

    /// Returns this INSERT with the list `VALUES (...)` in place of its source, or else with
    /// DEFAULT VALUES. The list must hold the statement's only parameters.
    pub fn with_source(&self, values: Option<&Query>) -> SqlResult<Query> {
        let Body::Insert(insert) = &self.ast.body else {
            return Err(SqlError::internal("expected an INSERT"));
        };
        if insert.returning.is_some() {
            return Err(SqlError::unsupported("RETURNING with AS OF SYSTEM TIME"));
        }
        grow_stack(|| {
            let with =
                |source| Body::Insert(Box::new(syntax::Insert { source, ..*insert.clone() }));
            let parameter = walk::expressions(&with(None), |expr| match expr {
                Expr::Literal(it) if matches!(it.value, Value::Parameter(_)) => {
                    ControlFlow::Break(())
                }
                _ => ControlFlow::Continue(()),
            });
            if parameter.is_break() {
                return Err(SqlError::unsupported(
                    "a parameter in ON CONFLICT with AS OF SYSTEM TIME",
                ));
            }
            let body = with(values.map(|values| (*values.ast).clone()));
            let tree = Tree::new(syntax::Query::of(body, self.ast.position));
            Ok(Query::of(tree, self.source_map.clone()))
        })
    }

    /// Returns the positions of the untyped literals among the `width` columns of a SELECT. They
    /// would take the types of an INSERT's columns.
    pub fn untyped_columns(&self, width: usize) -> Vec<usize> {
        let Body::Select(select) = &self.ast.body else { return Vec::new() };
        let is_untyped = |item: &SelectItem| match item {
            SelectItem::Expr { expr, .. } => Some(matches!(expr, Expr::Literal(_))),
            SelectItem::Star(_) | SelectItem::Fields(_) => None,
        };
        // The width of `*` is unknown here, so the positions count from both ends of the list.
        let items = &select.items;
        let first = items.iter().map_while(is_untyped).zip(0..width);
        let last = items.iter().rev().map_while(is_untyped).zip((0..width).rev());
        first.chain(last).filter_map(|(is_untyped, at)| is_untyped.then_some(at)).collect()
    }
}
