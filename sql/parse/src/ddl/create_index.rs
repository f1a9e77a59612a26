//! CREATE INDEX, and the index of an exclusion constraint.

use sql_values::error::SqlResult;
use sqlparser::ast;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::buckets::Storage;
use super::tree;
use crate::Name;
use crate::cursor::Cursor;
use crate::name::{self, fold, object};
use crate::relation::plainly;
use crate::source_map::SourceMap;

/// CREATE INDEX.
#[derive(Clone, Debug)]
pub struct CreateIndex {
    /// The index name. `None` lets the catalog choose.
    pub name: Option<String>,
    /// The table.
    pub table: Name,
    /// UNIQUE.
    pub unique: bool,
    /// NULLS NOT DISTINCT.
    pub nulls_equal: bool,
    /// The bucket count of a hash-sharded index, or zero.
    pub buckets: u8,
    /// The access method, if one is named.
    pub method: Option<String>,
    /// Storage parameters.
    pub options: Vec<(String, String)>,
    /// ON ONLY: partitions are not indexed.
    pub only: bool,
    /// IF NOT EXISTS.
    pub if_not_exists: bool,
    /// CONCURRENTLY.
    pub concurrently: bool,
    /// The key columns and expressions.
    pub parts: Vec<IndexPart>,
    /// INCLUDE: non-key columns.
    pub include: Vec<String>,
    /// The WHERE condition as SQL text.
    pub predicate: Option<String>,
}

/// Parameter names and values.
type ClassOptions = Vec<(String, String)>;

/// A part of an index's key.
#[derive(Clone, Debug)]
pub struct IndexPart {
    /// A column, or none for an expression.
    pub column: Option<String>,
    /// The expression as SQL text.
    pub expr: String,
    /// The label that PostgreSQL would use: a column name, a function name or `expr`.
    pub name: String,
    /// DESC.
    pub descending: bool,
    /// Non-default NULL order: ASC NULLS FIRST or DESC NULLS LAST.
    pub other_nulls: bool,
    /// The operator class, if one is named.
    pub class: Option<String>,
    /// The parameters of the operator class.
    pub class_options: ClassOptions,
}

/// The index and operators of an EXCLUDE constraint.
#[derive(Clone, Debug)]
pub struct ExclusionSpec {
    /// The access method, if one is named.
    pub method: Option<String>,
    /// The columns and expressions.
    pub parts: Vec<IndexPart>,
    /// The operator of each part.
    pub operators: Vec<String>,
    /// The WHERE condition as SQL text.
    pub predicate: Option<String>,
}

impl ExclusionSpec {
    pub(super) fn of(constraint: &ast::ExcludeConstraint) -> SqlResult<Self> {
        let elements = constraint.elements.iter();
        let operators = elements.clone().map(|element| match &element.operator {
            ast::ExcludeConstraintOperator::Token(name) => name.clone(),
            ast::ExcludeConstraintOperator::PGOperator(path) => {
                path.last().cloned().unwrap_or_default()
            }
        });
        Ok(ExclusionSpec {
            method: constraint.index_method.as_ref().map(fold),
            parts: elements.map(|element| part(&element.column)).collect::<SqlResult<_>>()?,
            operators: operators.collect(),
            predicate: constraint.where_clause.as_deref().map(plainly),
        })
    }
}

/// True if a part of an index's key descends.
pub(super) fn descends(column: &ast::IndexColumn) -> bool {
    matches!(column.column.options.sort, Some(ast::OrderBySort::Desc))
}

fn part(column: &ast::IndexColumn) -> SqlResult<IndexPart> {
    let descending = descends(column);
    let other_nulls = column.column.options.nulls_first.is_some_and(|first| first != descending);
    let class = column
        .operator_class
        .as_ref()
        .map(name::parts)
        .transpose()?
        .and_then(|mut parts| parts.pop());
    let expr = &column.column.expr;
    let mut bare = expr;
    while let ast::Expr::Nested(inner) = bare {
        bare = inner;
    }
    let column = match bare {
        ast::Expr::Identifier(ident) => Some(fold(ident)),
        _ => None,
    };
    let name = label(bare).unwrap_or_else(|| "expr".into());
    Ok(IndexPart {
        column,
        expr: plainly(bare),
        name,
        descending,
        other_nulls,
        class,
        class_options: Vec::new(),
    })
}

/// Returns the name that an index's column gets from its stored expression.
pub fn index_column_name(expression: &str) -> String {
    let tree =
        crate::source::Source::parse_all(expression, "an expression", |parser| parser.parse_expr());
    tree.ok().and_then(|tree| label(&tree)).unwrap_or_else(|| "expr".into())
}

/// Returns the word that an expression contributes to a generated index name.
fn label(mut expr: &ast::Expr) -> Option<String> {
    let mut cast = None;
    loop {
        expr = match expr {
            ast::Expr::Nested(inner) | ast::Expr::Collate { expr: inner, .. } => inner,
            ast::Expr::Cast { expr: inner, data_type, .. } => {
                let built_in = crate::types::resolve(data_type).ok().map(|ty| ty.typname());
                cast = cast.or(built_in).or_else(|| crate::types::last_name(data_type));
                inner
            }
            ast::Expr::CompoundFieldAccess { root, access_chain } => match access_chain.last() {
                Some(ast::AccessExpr::Dot(field)) => field,
                _ => &**root,
            },
            ast::Expr::Trim { trim_where, .. } => {
                return Some(match trim_where {
                    Some(ast::TrimWhereField::Leading) => "ltrim".into(),
                    Some(ast::TrimWhereField::Trailing) => "rtrim".into(),
                    _ => "btrim".into(),
                });
            }
            ast::Expr::Identifier(ident) => return Some(fold(ident)),
            ast::Expr::CompoundIdentifier(idents) => return idents.last().map(fold),
            ast::Expr::Function(call) => return name::parts(&call.name).ok()?.pop(),
            ast::Expr::Substring { shorthand: true, .. } => return Some("substr".into()),
            ast::Expr::Substring { .. } => return Some("substring".into()),
            ast::Expr::BinaryOp { op: ast::BinaryOperator::Overlaps, .. } => {
                return Some("overlaps".into());
            }
            ast::Expr::Extract { .. } => return Some("extract".into()),
            ast::Expr::AtTimeZone { .. } => return Some("timezone".into()),
            ast::Expr::Case { .. } => return cast.or_else(|| Some("case".into())),
            _ => return cast,
        };
    }
}

/// Parses the operator class parameters of each key part, and returns the remaining tokens.
fn split_class_options(
    cursor: &Cursor<'_>,
    tokens: &[TokenWithSpan],
) -> SqlResult<(Vec<TokenWithSpan>, Vec<ClassOptions>)> {
    let open = tokens.iter().position(|token| token.token == Token::LParen);
    let index = open.map_or(tokens.len(), |open| open + 1);
    let mut rest = Cursor { source: cursor.source, tokens, end: cursor.end, index };
    let mut kept = tokens[..index].to_vec();
    let mut all = Vec::new();
    let mut options = Vec::new();
    // A class follows the part's first name or parenthesis, whereas a function begins the part.
    let mut is_past_value = false;
    let mut follows_item = false;
    while rest.peek().is_some_and(|token| *token != Token::RParen) {
        let item = super::buckets::group(&mut rest);
        kept.extend_from_slice(item);
        let token = &item[0].token;
        if *token == Token::Comma {
            all.push(std::mem::take(&mut options));
            is_past_value = false;
        } else if let Token::Word(word) = token {
            is_past_value |= follows_item;
            let is_class = is_past_value && word.value.to_ascii_lowercase().ends_with("_ops");
            if is_class && rest.peek() == Some(&Token::LParen) {
                options = super::view::option_list(&mut rest)?;
            }
        }
        follows_item = matches!(token, Token::Word(_) | Token::LParen);
    }
    all.push(options);
    kept.extend_from_slice(&tokens[rest.index..]);
    Ok((kept, all))
}

impl CreateIndex {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !(cursor.is("index") || cursor.is("unique") && cursor.is_at(1, "index")) {
            return Ok(None);
        }
        let (mut tokens, Storage { buckets, options }) = super::buckets::of_index(cursor)?;
        let at = |index| Cursor { index, ..*cursor };
        let only = (1..tokens.len()).find(|only| at(only - 1).is("on") && at(*only).is("only"));
        if let Some(only) = only {
            tokens.remove(only);
        }
        let (tokens, class_options) = split_class_options(cursor, &tokens)?;
        match &*tree(cursor, tokens)? {
            ast::Statement::CreateIndex(create) => {
                let mut create = of(create, &cursor.source.source_map)?;
                for (part, options) in create.parts.iter_mut().zip(class_options) {
                    part.class_options = options;
                }
                Ok(Some(CreateIndex { only: only.is_some(), buckets, options, ..create }))
            }
            _ => Ok(None),
        }
    }
}

fn of(create: &ast::CreateIndex, source_map: &SourceMap) -> SqlResult<CreateIndex> {
    let method = create.using.as_ref().map(|method| match method {
        ast::IndexType::Custom(name) => fold(name),
        known => known.to_string().to_lowercase(),
    });
    let name = match &create.name {
        Some(name) => Some(object(name, source_map)?.name),
        None => None,
    };
    Ok(CreateIndex {
        name,
        table: object(&create.table_name, source_map)?,
        unique: create.unique,
        nulls_equal: create.nulls_distinct == Some(false),
        buckets: 0,
        method,
        options: Vec::new(),
        only: false,
        if_not_exists: create.if_not_exists,
        concurrently: create.concurrently,
        parts: create.columns.iter().map(part).collect::<SqlResult<_>>()?,
        include: create.include.iter().map(fold).collect(),
        predicate: create.predicate.as_ref().map(plainly),
    })
}
