//! CREATE TABLE.

use sql_values::error::{SqlError, SqlResult};
use sqlparser::ast;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::column::{ColumnSpec, ConstraintSpec, column_spec, constraint_spec};
use super::identity::{self, ExtractedClauses};
use super::like::{self, Like};
use super::partition::{self, PartitionBy, PartitionOf};
use super::persistence::{CommitAction, PersistenceSpec};
use super::regions;
use crate::Name;
use crate::cursor::Cursor;
use crate::name::object;
use crate::source_map::SourceMap;

/// CREATE TABLE.
#[derive(Clone, Debug)]
pub struct CreateTable {
    /// The table name.
    pub name: Name,
    /// The table's persistence.
    pub persistence: PersistenceSpec,
    /// IF NOT EXISTS.
    pub if_not_exists: bool,
    /// The column definitions.
    pub columns: Vec<ColumnSpec>,
    /// The LIKE clauses.
    pub likes: Vec<Like>,
    /// Column and table constraints, in order.
    pub constraints: Vec<ConstraintSpec>,
    /// PARTITION BY.
    pub partition_by: Option<PartitionBy>,
    /// PARTITION OF. If set, the types in `columns` are placeholders.
    pub partition_of: Option<PartitionOf>,
    /// INHERITS.
    pub inherits: Vec<Name>,
    /// The NOT NULL table constraints. Their columns may be inherited.
    pub not_null: Vec<NotNull>,
    /// Storage parameters.
    pub options: Vec<(String, String)>,
}

impl CreateTable {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        let persistence = PersistenceSpec::parse(cursor);
        if !cursor.is("table") {
            return Ok(None);
        }
        let mut locality = None;
        let mut head = Cursor { ..*cursor };
        if let Some(at) = regions::find_locality(cursor) {
            let mut clause = Cursor { index: at + 1, ..*cursor };
            locality = Some(regions::locality(&mut clause)?);
            clause.finish()?;
            head.tokens = &cursor.tokens[..at];
        }
        let (tokens, taken) = partition::taken(&head)?;
        if taken.of.is_none() && tokens.iter().all(|token| token.token != Token::LParen) {
            let mut rest = Cursor { index: cursor.index + 1, ..*cursor };
            rest.eat("if not exists");
            rest.name()?;
            return Err(rest.error());
        }
        let (tokens, not_null) =
            without_not_null(&Cursor { tokens: &tokens, index: 0, ..*cursor })?;
        let (tokens, options) =
            without_own_clauses(&Cursor { tokens: &tokens, index: 0, ..*cursor })?;
        let (tokens, likes) = like::taken(cursor, &tokens)?;
        let (tree, mut clauses) = identity::tree(cursor, &tokens)?;
        cursor.index = cursor.tokens.len();
        match &*tree {
            ast::Statement::CreateTable(create) => {
                let mut create = of(create, &cursor.source.source_map, &mut clauses, persistence)?;
                create.not_null = not_null;
                create.likes = likes;
                create.options = options;
                create.options.extend(locality);
                create.partition_by = taken.by;
                create.partition_of = taken.of;
                create.inherits = taken.inherits;
                Ok(Some(create))
            }
            _ => Ok(None),
        }
    }
}

fn of(
    create: &ast::CreateTable,
    source_map: &SourceMap,
    clauses: &mut ExtractedClauses,
    mut persistence: PersistenceSpec,
) -> SqlResult<CreateTable> {
    if create.query.is_some() {
        return Err(SqlError::unsupported("CREATE TABLE AS"));
    }
    if let Some(action) = &create.on_commit {
        persistence = persistence.with(match action {
            ast::OnCommit::DeleteRows => CommitAction::DeleteRows,
            ast::OnCommit::PreserveRows => CommitAction::PreserveRows,
            ast::OnCommit::Drop => CommitAction::Drop,
        })?;
    }
    let mut columns = Vec::new();
    let mut constraints = Vec::new();
    for column in &create.columns {
        columns.push(column_spec(column, source_map, clauses, &mut constraints)?);
    }
    for constraint in &create.constraints {
        constraints.push(constraint_spec(constraint, source_map, clauses, false)?);
    }
    let name = object(&create.name, source_map)?;
    let likes = Vec::new();
    let if_not_exists = create.if_not_exists;
    Ok(CreateTable {
        name,
        persistence,
        if_not_exists,
        columns,
        likes,
        constraints,
        partition_by: None,
        partition_of: None,
        inherits: Vec::new(),
        not_null: Vec::new(),
        options: Vec::new(),
    })
}

/// Removes the NOT NULL table constraints, and returns them.
fn without_not_null(cursor: &Cursor<'_>) -> SqlResult<(Vec<TokenWithSpan>, Vec<NotNull>)> {
    let mut rest = Cursor { ..*cursor };
    let (mut kept, mut columns): (Vec<TokenWithSpan>, _) = (Vec::new(), Vec::new());
    let mut depth = 0usize;
    while let Some(token) = rest.tokens.get(rest.index) {
        let is_first =
            matches!(kept.last().map(|last| &last.token), Some(Token::LParen | Token::Comma));
        if depth == 1
            && is_first
            && let Some(column) = super::table_element::not_null(&mut rest)?
        {
            columns.push(column);
            if rest.peek() == Some(&Token::RParen) {
                kept.pop_if(|last| last.token == Token::Comma);
            } else {
                rest.expect_token(&Token::Comma)?;
            }
            continue;
        }
        rest.keep(token, &mut kept, &mut depth);
    }
    Ok((kept, columns))
}

/// Storage parameters, by name.
type Parameters = Vec<(String, String)>;

/// Removes the table's storage parameters, and NOT VALID after a check or foreign key, which means
/// nothing for a table without rows.
fn without_own_clauses(cursor: &Cursor<'_>) -> SqlResult<(Vec<TokenWithSpan>, Parameters)> {
    let mut rest = Cursor { ..*cursor };
    let mut kept = Vec::new();
    let mut parameters = Vec::new();
    let mut depth = 0usize;
    let mut may_be_invalid = false;
    while let Some(token) = rest.tokens.get(rest.index) {
        let is_list = rest.rest().get(1).is_some_and(|next| next.token == Token::LParen);
        if depth == 0 && is_list && parameters.is_empty() && rest.eat("with") {
            parameters = super::view::option_list(&mut rest)?;
            continue;
        }
        if depth == 1 && may_be_invalid && rest.eat("not valid") {
            continue;
        }
        rest.keep(token, &mut kept, &mut depth);
        if depth == 1 && matches!(token.token, Token::LParen | Token::Comma) {
            let kind = if rest.is("constraint") { 2 } else { 0 };
            may_be_invalid = rest.is_at(kind, "check") || rest.is_at(kind, "foreign");
        }
    }
    Ok((kept, parameters))
}

/// The column of a NOT NULL table constraint, and the constraint's name if given.
type NotNull = (String, Option<String>);
