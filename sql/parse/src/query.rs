//! Parses queries with sqlparser.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::stack::Tree;
use sqlparser::ast::{self, SetExpr};
use sqlparser::parser::Parser;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::cursor::Cursor;
use super::source::Source;
use super::statement::{Expression, Parsed, Query, QueryKind, SharedTree, Statement};

/// Parses EXECUTE, after its keyword.
pub(crate) fn execute(cursor: &mut Cursor<'_>) -> SqlResult<Statement> {
    let name = cursor.ident()?;
    let rest = cursor.rest();
    let mut arguments = Vec::new();
    if !rest.is_empty() {
        let list = cursor.source.parse(rest, cursor.end, |parser| {
            parser.expect_token(&Token::LParen)?;
            let item = |parser: &mut Parser<'_>| parser.parse_expr().map(Tree::new);
            let list = parser.parse_comma_separated(item)?;
            parser.expect_token(&Token::RParen)?;
            Ok(list)
        })?;
        let source_map = &cursor.source.source_map;
        arguments = list
            .iter()
            .map(|ast| Expression { ast: ast.clone(), source_map: source_map.clone() })
            .collect();
        cursor.index = cursor.tokens.len();
    }
    Ok(Statement::Execute { name, arguments })
}

/// Parses a query.
pub(crate) fn parse(
    source: &Source<'_>,
    tokens: impl Into<Vec<TokenWithSpan>>,
    end: Option<&TokenWithSpan>,
) -> SqlResult<Query> {
    let tokens = tokens.into();
    let first = tokens.first().cloned();
    let ast = source.statement(tokens, end)?;
    let kind = match &*ast {
        ast::Statement::Query(query) => kind_of(&query.body),
        ast::Statement::Insert(_) => QueryKind::Insert,
        ast::Statement::Update(_) => QueryKind::Update,
        ast::Statement::Delete(_) => QueryKind::Delete,
        ast::Statement::Merge(_) => QueryKind::Merge,
        _ => {
            return Err(match &first {
                Some(token) => source.near(token, end),
                None => SqlError::new(SqlState::SYNTAX_ERROR, "syntax error at end of input"),
            });
        }
    };
    let ast = SharedTree(ast.into());
    Ok(Query { kind, ast, source_map: source.source_map.clone(), literals: None })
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

fn kind_of(body: &SetExpr) -> QueryKind {
    match body {
        SetExpr::Insert(_) => QueryKind::Insert,
        SetExpr::Update(_) => QueryKind::Update,
        SetExpr::Delete(_) => QueryKind::Delete,
        SetExpr::Merge(_) => QueryKind::Merge,
        SetExpr::Query(query) => kind_of(&query.body),
        _ => QueryKind::Select,
    }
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
    let (statement, as_of) = (Statement::Query(Box::new(query)), cursor.source.source_map.as_of());
    Ok(Box::new(Parsed {
        text,
        statement,
        as_of,
        query_id: Default::default(),
        tolerated: None,
        _held: None,
    }))
}
