//! CREATE, ALTER and DROP OPERATOR.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::tokenizer::Token;

use super::aggregate::options;
use super::role::RoleSpec;
use super::routine::{TypeSpec, item, type_of};
use crate::Name;
use crate::cursor::Cursor;

/// An operator with its operand types.
#[derive(Clone, Debug)]
pub struct OperatorName {
    /// The schema and the symbol.
    pub name: Name,
    /// The left and right operand types. `None` stands for NONE.
    pub sides: Box<[Option<TypeSpec>; 2]>,
}

/// CREATE OPERATOR.
#[derive(Clone, Debug)]
pub struct CreateOperator {
    /// The new operator.
    pub operator: OperatorName,
    /// FUNCTION or PROCEDURE.
    pub function: Name,
    /// The symbol of the COMMUTATOR.
    pub commutator: Option<String>,
    /// The symbol of the NEGATOR.
    pub negator: Option<String>,
    /// HASHES.
    pub hashes: bool,
    /// MERGES.
    pub merges: bool,
    /// Unrecognized options.
    pub unknown: Vec<String>,
}

/// ALTER OPERATOR … OWNER TO.
#[derive(Clone, Debug)]
pub struct AlterOperator {
    /// The operator.
    pub operator: OperatorName,
    /// The new owner.
    pub owner: RoleSpec,
}

/// DROP OPERATOR.
#[derive(Clone, Debug)]
pub struct DropOperator {
    /// The operators.
    pub operators: Vec<OperatorName>,
    /// IF EXISTS.
    pub if_exists: bool,
    /// CASCADE.
    pub cascade: bool,
}

/// Consumes OPERATOR, unless it begins OPERATOR CLASS or OPERATOR FAMILY.
pub(super) fn eat_keyword(cursor: &mut Cursor<'_>) -> bool {
    !(cursor.is_at(1, "class") || cursor.is_at(1, "family")) && cursor.eat("operator")
}

/// Parses `[schema.]symbol`.
fn symbol(cursor: &mut Cursor<'_>) -> SqlResult<Name> {
    let position = cursor.position();
    let mut schema = None;
    if matches!(cursor.peek(), Some(Token::Word(_))) {
        schema = Some(cursor.ident()?);
        cursor.expect_token(&Token::Period)?;
    }
    let token = cursor.peek().filter(|token| crate::dialect::operators::is_operator(token));
    let name = token.ok_or_else(|| cursor.error())?.to_string();
    cursor.index += 1;
    Ok(Name { database: None, schema, name, position })
}

/// Parses the value of COMMUTATOR or NEGATOR.
fn related(cursor: &mut Cursor<'_>) -> SqlResult<Option<String>> {
    if cursor.eat("operator") {
        cursor.expect_token(&Token::LParen)?;
    }
    Ok(Some(match cursor.string() {
        Some(text) => text,
        None => symbol(cursor)?.name,
    }))
}

fn side(cursor: &mut Cursor<'_>) -> SqlResult<Option<TypeSpec>> {
    if cursor.eat("none") {
        return Ok(None);
    }
    let tokens = item(cursor);
    if tokens.is_empty() {
        return Err(cursor.error());
    }
    type_of(cursor, tokens).map(Some)
}

impl OperatorName {
    pub(super) fn parse(cursor: &mut Cursor<'_>) -> SqlResult<Self> {
        let name = symbol(cursor)?;
        cursor.expect_token(&Token::LParen)?;
        let left = side(cursor)?;
        if cursor.peek() == Some(&Token::RParen) {
            let error = SqlError::new(SqlState::SYNTAX_ERROR, "missing argument");
            let hint = "Use NONE to denote the missing argument of a unary operator.";
            return Err(error.hint(hint).at_if(cursor.position()));
        }
        cursor.expect_token(&Token::Comma)?;
        let right = side(cursor)?;
        cursor.expect_token(&Token::RParen)?;
        Ok(OperatorName { name, sides: Box::new([left, right]) })
    }
}

impl CreateOperator {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !eat_keyword(cursor) {
            return Ok(None);
        }
        let mut operator = OperatorName { name: symbol(cursor)?, sides: Box::default() };
        let mut function = None;
        let mut commutator = None;
        let mut negator = None;
        let mut hashes = false;
        let mut merges = false;
        let mut unknown = Vec::new();
        for (option, value) in options(cursor)? {
            let own = &mut Cursor { tokens: value, index: 0, ..*cursor };
            match option.as_str() {
                "function" | "procedure" => function = Some(own.name()?),
                "leftarg" => operator.sides[0] = side(own)?,
                "rightarg" => operator.sides[1] = side(own)?,
                "commutator" => commutator = related(own)?,
                "negator" => negator = related(own)?,
                "hashes" => hashes = !own.is("false"),
                "merges" => merges = !own.is("false"),
                // These name the estimators of PostgreSQL's planner.
                "restrict" | "join" => {}
                _ => unknown.push(option),
            }
        }
        let text = "operator function must be specified";
        let function =
            function.ok_or_else(|| SqlError::new(SqlState::INVALID_FUNCTION_DEFINITION, text))?;
        Ok(Some(CreateOperator {
            operator,
            function,
            commutator,
            negator,
            hashes,
            merges,
            unknown,
        }))
    }
}

impl AlterOperator {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !eat_keyword(cursor) {
            return Ok(None);
        }
        let operator = OperatorName::parse(cursor)?;
        if cursor.is("set") {
            return Err(SqlError::unsupported("ALTER OPERATOR ... SET"));
        }
        cursor.expect("owner to")?;
        Ok(Some(AlterOperator { operator, owner: RoleSpec::parse(cursor)? }))
    }
}

impl DropOperator {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !eat_keyword(cursor) {
            return Ok(None);
        }
        let if_exists = cursor.eat("if exists");
        let operators = cursor.list(OperatorName::parse)?;
        let cascade = !cursor.eat("restrict") && cursor.eat("cascade");
        Ok(Some(DropOperator { operators, if_exists, cascade }))
    }
}
