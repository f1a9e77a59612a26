//! ALTER TABLE.

use sql_values::error::SqlResult;
use sqlparser::ast::{self, AlterColumnOperation, AlterTableOperation};
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::action::{self, AlterAction};
use super::column::{column_spec, constraint_spec};
use super::identity::{self, ExtractedClauses};
use crate::cursor::Cursor;
use crate::name::{fold, object};
use crate::source_map::SourceMap;
use crate::{Name, types};

/// ALTER TABLE.
#[derive(Clone, Debug)]
pub struct AlterTable {
    /// The keyword in place of TABLE, in lower case, if the statement has another.
    pub kind: Option<&'static str>,
    /// The table.
    pub name: Name,
    /// IF EXISTS.
    pub if_exists: bool,
    /// ONLY: excludes descendant tables.
    pub only: bool,
    /// The actions, in order.
    pub actions: Vec<AlterAction>,
}

impl AlterTable {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        let kind = ["materialized view", "view", "index"].into_iter().find(|it| cursor.eat(it));
        if kind.is_some() {
            return Ok(AlterTable::renamed(cursor)?.map(|alter| AlterTable { kind, ..alter }));
        }
        if !cursor.is("table") {
            return Ok(None);
        }
        let tokens = cursor.tokens;
        let Some((head, actions)) = actions_of(cursor) else { return whole(cursor, tokens) };
        let mut altered: Option<AlterTable> = None;
        for action in actions {
            let mut part = Cursor { tokens: action, index: 0, ..*cursor };
            let more = match action::own(&mut part)? {
                Some(action) => vec![action],
                None => {
                    let statement = [head, action].concat();
                    match whole(cursor, &statement)? {
                        Some(alter) => alter.actions,
                        None => return Ok(None),
                    }
                }
            };
            match &mut altered {
                Some(alter) => alter.actions.extend(more),
                None => {
                    let mut head = Cursor { tokens: head, index: 2, ..*cursor };
                    let if_exists = head.eat("if exists");
                    let only = head.eat("only");
                    let name = head.name()?;
                    altered = Some(AlterTable { kind: None, name, if_exists, only, actions: more });
                }
            }
        }
        cursor.index = cursor.tokens.len();
        Ok(altered)
    }
}

impl AlterTable {
    /// Parses the actions that views, materialized views and indexes share with tables.
    fn renamed(cursor: &mut Cursor<'_>) -> SqlResult<Option<Self>> {
        let if_exists = cursor.eat("if exists");
        let name = cursor.name()?;
        let action = if cursor.eat("rename to") {
            AlterAction::Rename(cursor.ident()?)
        } else if cursor.eat("rename") {
            cursor.eat("column");
            let from = cursor.ident()?;
            cursor.expect("to")?;
            AlterAction::RenameColumn { from, to: cursor.ident()? }
        } else {
            let rest = cursor.rest();
            let mut part = Cursor { tokens: rest, index: 0, ..*cursor };
            let action = match action::own(&mut part)? {
                Some(action) => action,
                None if cursor.is("alter") => {
                    // Parse a view column's default as if it were in ALTER TABLE.
                    let word = |word| TokenWithSpan::new(Token::make_keyword(word), rest[0].span);
                    let statement = [&["ALTER", "TABLE", "t"].map(word), rest].concat();
                    let found = whole(cursor, &statement)?.ok_or_else(|| cursor.error())?;
                    return Ok(Some(AlterTable { name, if_exists, ..found }));
                }
                None => return Err(cursor.error()),
            };
            cursor.index = cursor.tokens.len();
            action
        };
        Ok(Some(AlterTable { kind: None, name, if_exists, only: false, actions: vec![action] }))
    }
}

/// Splits a statement into its head and its actions. Returns `None` if sqlparser handles them all.
fn actions_of<'a>(cursor: &Cursor<'a>) -> Option<(&'a [TokenWithSpan], Vec<&'a [TokenWithSpan]>)> {
    let mut head = Cursor { index: 2, ..*cursor };
    head.eat("if exists");
    head.eat("only");
    head.name().ok()?;
    head.eat_token(&Token::Mul);
    let (before, rest) = cursor.tokens.split_at(head.index);
    let mut depth = 0;
    let actions: Vec<_> = rest
        .split(|token| {
            match token.token {
                Token::LParen => depth += 1,
                Token::RParen => depth -= 1,
                _ => {}
            }
            depth == 0 && token.token == Token::Comma
        })
        .collect();
    let is_own = |action: &&[TokenWithSpan]| {
        let mut part = Cursor { tokens: action, index: 0, ..*cursor };
        !matches!(action::own(&mut part), Ok(None))
    };
    actions.iter().any(is_own).then_some((before, actions))
}

/// Parses an ALTER TABLE with sqlparser.
fn whole(cursor: &mut Cursor<'_>, tokens: &[TokenWithSpan]) -> SqlResult<Option<AlterTable>> {
    let (tokens, collations) = super::collation::of_new_types(cursor, tokens)?;
    let (tree, mut clauses) = identity::tree(cursor, &tokens)?;
    cursor.index = cursor.tokens.len();
    let ast::Statement::AlterTable(alter) = &*tree else { return Ok(None) };
    let mut alter = of(alter, &cursor.source.source_map, &mut clauses)?;
    let mut collations = collations.into_iter();
    for action in &mut alter.actions {
        if let AlterAction::SetType { collation, .. } = action {
            *collation = collations.next().flatten();
        }
    }
    Ok(Some(alter))
}

fn of(
    alter: &ast::AlterTable,
    source_map: &SourceMap,
    clauses: &mut ExtractedClauses,
) -> SqlResult<AlterTable> {
    let mut actions = Vec::new();
    for operation in &alter.operations {
        alter_action(operation, source_map, clauses, &mut actions)?;
    }
    for action in &mut actions {
        if let AlterAction::AddConstraint(added) = action {
            added.only = alter.only;
        }
    }
    let name = object(&alter.name, source_map)?;
    Ok(AlterTable { kind: None, name, if_exists: alter.if_exists, only: alter.only, actions })
}

fn cascades(behaviour: &Option<ast::DropBehavior>) -> bool {
    matches!(behaviour, Some(ast::DropBehavior::Cascade))
}

fn alter_action(
    operation: &AlterTableOperation,
    source_map: &SourceMap,
    clauses: &mut ExtractedClauses,
    actions: &mut Vec<AlterAction>,
) -> SqlResult<()> {
    actions.push(match operation {
        AlterTableOperation::AddConstraint { constraint, not_valid } => AlterAction::AddConstraint(
            constraint_spec(constraint, source_map, clauses, *not_valid)?,
        ),
        AlterTableOperation::ValidateConstraint { name } => {
            AlterAction::ValidateConstraint(fold(name))
        }
        AlterTableOperation::RenameConstraint { old_name, new_name } => {
            AlterAction::RenameConstraint { from: fold(old_name), to: fold(new_name) }
        }
        AlterTableOperation::AddColumn { if_not_exists, column_def, .. } => {
            let mut constraints = Vec::new();
            let column = column_spec(column_def, source_map, clauses, &mut constraints)?;
            AlterAction::AddColumn { column, constraints, if_not_exists: *if_not_exists }
        }
        AlterTableOperation::DropColumn { column_names, if_exists, drop_behavior, .. } => {
            for name in column_names {
                actions.push(AlterAction::DropColumn {
                    name: fold(name),
                    if_exists: *if_exists,
                    cascade: cascades(drop_behavior),
                });
            }
            return Ok(());
        }
        AlterTableOperation::DropConstraint { if_exists, name, drop_behavior } => {
            AlterAction::DropConstraint {
                name: fold(name),
                if_exists: *if_exists,
                cascade: cascades(drop_behavior),
            }
        }
        AlterTableOperation::RenameTable {
            table_name: ast::RenameTableNameKind::To(name) | ast::RenameTableNameKind::As(name),
        } => AlterAction::Rename(object(name, source_map)?.name),
        AlterTableOperation::RenameColumn { old_column_name, new_column_name } => {
            AlterAction::RenameColumn { from: fold(old_column_name), to: fold(new_column_name) }
        }
        AlterTableOperation::AlterColumn { column_name, op } => {
            let column = fold(column_name);
            match op {
                AlterColumnOperation::SetDefault { value } => {
                    AlterAction::SetDefault { column, default: Some(value.to_string()) }
                }
                AlterColumnOperation::DropDefault => {
                    AlterAction::SetDefault { column, default: None }
                }
                AlterColumnOperation::SetNotNull => {
                    AlterAction::SetNotNull { column, not_null: true, name: None }
                }
                AlterColumnOperation::DropNotNull => {
                    AlterAction::SetNotNull { column, not_null: false, name: None }
                }
                AlterColumnOperation::SetDataType { data_type, using, .. } => {
                    let (ty, named) = types::resolve_or_name(data_type, source_map)?;
                    let using = using.as_ref().map(ToString::to_string);
                    AlterAction::SetType { column, ty, named, collation: None, using }
                }
                other => return Err(action::unsupported(&format!("ALTER COLUMN {other}"))),
            }
        }
        other => return Err(action::unsupported(&other.to_string())),
    });
    Ok(())
}
