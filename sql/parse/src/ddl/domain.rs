//! CREATE, ALTER and DROP DOMAIN. A domain definition is parsed as a column definition.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::ast;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::column::{ColumnSpec, ConstraintKind, ConstraintSpec, column_spec};
use super::drop::{Drop, dropped};
use super::identity;
use super::role::RoleSpec;
use crate::Name;
use crate::cursor::Cursor;

/// The name of the checked value in domain constraints.
pub const VALUE: &str = "value";

/// CREATE DOMAIN.
#[derive(Clone, Debug)]
pub struct CreateDomain {
    /// The domain name.
    pub name: Name,
    /// The base type, default and NOT NULL, as a column definition.
    pub value: ColumnSpec,
    /// CHECK constraints: the optional name and the condition text.
    pub checks: Vec<(Option<String>, String)>,
}

/// ALTER DOMAIN.
#[derive(Clone, Debug)]
pub struct AlterDomain {
    /// The domain name.
    pub name: Name,
    /// The change to apply.
    pub action: AlterDomainAction,
}

/// An action of ALTER DOMAIN.
#[derive(Clone, Debug)]
pub enum AlterDomainAction {
    /// SET or DROP DEFAULT.
    Default(Option<String>),
    /// SET (true) or DROP NOT NULL, and the name that ADD CONSTRAINT gives it.
    NotNull(bool, Option<String>),
    /// ADD CHECK: the optional name, the condition text, and whether to validate existing values.
    Add(Option<String>, String, bool),
    /// DROP CONSTRAINT.
    Drop {
        /// The constraint name.
        name: String,
        /// IF EXISTS.
        if_exists: bool,
    },
    /// RENAME CONSTRAINT: from, to.
    RenameConstraint(String, String),
    /// VALIDATE CONSTRAINT.
    Validate(String),
    /// RENAME TO.
    Rename(String),
    /// SET SCHEMA.
    SetSchema(String),
    /// OWNER TO.
    Owner(RoleSpec),
}

/// DROP DOMAIN.
#[derive(Clone, Debug)]
pub struct DropDomain(pub Drop);

/// Parses column definitions by wrapping them in a CREATE TABLE.
pub(super) fn columns(
    cursor: &Cursor<'_>,
    definitions: &[TokenWithSpan],
) -> SqlResult<(Vec<ColumnSpec>, Vec<ConstraintSpec>)> {
    let span =
        definitions.first().map_or_else(|| TokenWithSpan::new_eof().span, |first| first.span);
    let plain = |token| TokenWithSpan::new(token, span);
    let mut tokens = vec![
        plain(Token::make_keyword("CREATE")),
        plain(Token::make_keyword("TABLE")),
        plain(Token::make_word("t", Some('"'))),
        plain(Token::LParen),
    ];
    tokens.extend_from_slice(definitions);
    tokens.push(plain(Token::RParen));
    let (tree, mut identities) = identity::tree(cursor, &tokens)?;
    let ast::Statement::CreateTable(table) = &*tree else { return Err(cursor.error()) };
    if !table.constraints.is_empty() {
        return Err(cursor.error());
    }
    let mut columns = Vec::new();
    let mut constraints = Vec::new();
    for column in &table.columns {
        let source_map = &cursor.source.source_map;
        columns.push(column_spec(column, source_map, &mut identities, &mut constraints)?);
    }
    Ok((columns, constraints))
}

/// Checks, with their names if they have any.
type Checks = Vec<(Option<String>, String)>;

/// Parses a domain definition as a column named [`VALUE`].
fn value(cursor: &mut Cursor<'_>, definition: &[TokenWithSpan]) -> SqlResult<(ColumnSpec, Checks)> {
    let Some(first) = definition.first() else { return Err(cursor.error()) };
    let mut tokens = vec![TokenWithSpan::new(Token::make_word(VALUE, Some('"')), first.span)];
    tokens.extend_from_slice(definition);
    let (mut columns, constraints) = columns(cursor, &tokens)?;
    let (Some(value), true) = (columns.pop(), columns.is_empty()) else {
        return Err(cursor.error());
    };
    let refused = |what: &str| {
        let text = format!("{what} constraints not possible for domains");
        SqlError::new(SqlState::SYNTAX_ERROR, text)
    };
    let mut checks = Vec::new();
    for constraint in constraints {
        match constraint.kind {
            ConstraintKind::Check { expr, .. } => checks.push((constraint.name, expr)),
            ConstraintKind::PrimaryKey(_) => return Err(refused("primary key")),
            ConstraintKind::Unique(_) => return Err(refused("unique")),
            ConstraintKind::Exclusion(_) => return Err(refused("exclusion")),
            ConstraintKind::ForeignKey(_) => return Err(refused("foreign key")),
        }
    }
    if value.not_null && value.null {
        let text = "conflicting NULL/NOT NULL constraints";
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
    }
    if value.computed.is_some() || !value.generated.is_empty() {
        let text = "specifying GENERATED not supported for domains";
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
    }
    Ok((value, checks))
}

/// Fails with 42601 if an action of ALTER DOMAIN has further clauses.
fn check_single_clause(value: &ColumnSpec, checks: &Checks) -> SqlResult<()> {
    let flags = [value.not_null, value.null, value.default.is_some(), value.collation.is_some()];
    if checks.len() + flags.into_iter().filter(|is_set| *is_set).count() > 1 {
        let text = "ALTER DOMAIN takes only one default or constraint";
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
    }
    Ok(())
}

impl CreateDomain {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("domain") {
            return Ok(None);
        }
        let name = cursor.name()?;
        cursor.eat("as");
        let definition = cursor.rest();
        let (value, checks) = value(cursor, definition)?;
        cursor.index = cursor.tokens.len();
        Ok(Some(CreateDomain { name, value, checks }))
    }
}

impl AlterDomain {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("domain") {
            return Ok(None);
        }
        let name = cursor.name()?;
        // A column definition needs a type, so supply a placeholder.
        let with_type = |rest: &[TokenWithSpan]| {
            let span =
                rest.first().map_or_else(|| TokenWithSpan::new_eof().span, |first| first.span);
            let mut tokens = vec![TokenWithSpan::new(Token::make_keyword("TEXT"), span)];
            tokens.extend_from_slice(rest);
            tokens
        };
        let action = if cursor.eat("set default") {
            let rest = with_type(&cursor.tokens[cursor.index - 1..]);
            let (value, checks) = value(cursor, &rest)?;
            check_single_clause(&value, &checks)?;
            cursor.index = cursor.tokens.len();
            AlterDomainAction::Default(value.default)
        } else if cursor.eat("drop default") {
            AlterDomainAction::Default(None)
        } else if cursor.eat("set not null") {
            AlterDomainAction::NotNull(true, None)
        } else if cursor.eat("drop not null") {
            AlterDomainAction::NotNull(false, None)
        } else if cursor.eat("add") {
            let rest = cursor.rest();
            let is = |at: usize, word: &str| {
                rest.len() > 2
                    && matches!(&rest[rest.len() - at].token,
                        Token::Word(found) if found.value.eq_ignore_ascii_case(word))
            };
            let not_valid = is(2, "not") && is(1, "valid");
            let rest = &rest[..rest.len() - 2 * usize::from(not_valid)];
            let (value, mut checks) = value(cursor, &with_type(rest))?;
            check_single_clause(&value, &checks)?;
            cursor.index = cursor.tokens.len();
            match checks.pop() {
                Some((name, text)) => AlterDomainAction::Add(name, text, !not_valid),
                None if value.not_null => AlterDomainAction::NotNull(true, value.not_null_name),
                None => return Err(cursor.error()),
            }
        } else if cursor.eat("drop constraint") {
            let if_exists = cursor.eat("if exists");
            let name = cursor.ident()?;
            let _ = cursor.eat("cascade") || cursor.eat("restrict");
            AlterDomainAction::Drop { name, if_exists }
        } else if cursor.eat("rename constraint") {
            let from = cursor.ident()?;
            cursor.expect("to")?;
            AlterDomainAction::RenameConstraint(from, cursor.ident()?)
        } else if cursor.eat("validate constraint") {
            AlterDomainAction::Validate(cursor.ident()?)
        } else if cursor.eat("rename to") {
            AlterDomainAction::Rename(cursor.ident()?)
        } else if cursor.eat("set schema") {
            AlterDomainAction::SetSchema(cursor.ident()?)
        } else if cursor.eat("owner to") {
            AlterDomainAction::Owner(RoleSpec::parse(cursor)?)
        } else {
            return Err(cursor.error());
        };
        Ok(Some(AlterDomain { name, action }))
    }
}

impl DropDomain {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("domain") {
            return Ok(None);
        }
        Ok(Some(DropDomain(dropped(cursor, false)?)))
    }
}
