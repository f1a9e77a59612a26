//! CREATE TABLE.

use sql_values::error::{SqlError, SqlResult};
use sqlparser::ast;

use super::column::{ColumnSpec, ConstraintSpec, column_spec, constraint_spec};
use super::identity::{self, ExtractedClauses};
use super::like::{self, Like};
use super::partition::{self, PartitionBy, PartitionOf};
use super::persistence::{CommitAction, PersistenceSpec};
use crate::Name;
use crate::cursor::Cursor;
use crate::name::{fold, object};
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
    /// Storage parameters.
    pub options: Vec<(String, String)>,
}

impl CreateTable {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        let persistence = PersistenceSpec::parse(cursor);
        if !cursor.is("table") {
            return Ok(None);
        }
        let (tokens, taken) = partition::taken(cursor)?;
        let (tokens, likes) = like::taken(cursor, &tokens)?;
        let (tree, mut said) = identity::tree(cursor, &tokens)?;
        cursor.index = cursor.tokens.len();
        match &*tree {
            ast::Statement::CreateTable(create) => {
                let mut create = of(create, &cursor.source.source_map, &mut said, persistence)?;
                create.likes = likes;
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
    said: &mut ExtractedClauses,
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
        columns.push(column_spec(column, source_map, said, &mut constraints)?);
    }
    for constraint in &create.constraints {
        constraints.push(constraint_spec(constraint, source_map, said, false)?);
    }
    let (name, likes) = (object(&create.name, source_map)?, Vec::new());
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
        options: options(&create.table_options),
    })
}

fn options(options: &ast::CreateTableOptions) -> Vec<(String, String)> {
    let ast::CreateTableOptions::With(options) = options else { return Vec::new() };
    let pair = |option: &ast::SqlOption| match option {
        ast::SqlOption::KeyValue { key, value } => {
            let value = match value {
                ast::Expr::Value(value) if let Some(text) = value.value.clone().into_string() => {
                    text
                }
                other => other.to_string().to_lowercase(),
            };
            Some((fold(key), value))
        }
        _ => None,
    };
    options.iter().filter_map(pair).collect()
}
