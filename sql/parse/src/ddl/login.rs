//! The login options of roles, and `ALTER SYSTEM` for the access rules.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::secret::Secret;
use sqlparser::tokenizer::Token;

use crate::cursor::Cursor;

/// The login options of CREATE ROLE and ALTER ROLE. `None` means not specified.
#[derive(Clone, Debug, Default)]
pub struct LoginSpec {
    /// A password or verifier; `Some(None)` for PASSWORD NULL.
    pub password: Option<Option<Secret<String>>>,
    /// The text of VALID UNTIL.
    pub valid_until: Option<String>,
    /// The number of CONNECTION LIMIT.
    pub connection_limit: Option<String>,
}

impl LoginSpec {
    /// Returns whether VALID UNTIL or CONNECTION LIMIT is specified.
    pub fn has_limits(&self) -> bool {
        self.valid_until.is_some() || self.connection_limit.is_some()
    }

    /// Parses one option. Returns false if none is next.
    pub(super) fn parse_option(&mut self, cursor: &mut Cursor<'_>) -> SqlResult<bool> {
        let position = cursor.position();
        let is_repeated = if cursor.eat("password") || cursor.eat("encrypted password") {
            let password = if cursor.eat("null") { None } else { Some(Secret(string(cursor)?)) };
            self.password.replace(password).is_some()
        } else if cursor.eat("unencrypted password") {
            return Err(SqlError::unsupported("UNENCRYPTED PASSWORD").at_if(position));
        } else if cursor.eat("valid until") {
            self.valid_until.replace(string(cursor)?).is_some()
        } else if cursor.eat("connection limit") {
            let limit = cursor.number().ok_or_else(|| cursor.error())?;
            self.connection_limit.replace(limit).is_some()
        } else {
            return Ok(false);
        };
        if is_repeated {
            let text = "conflicting or redundant options";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, text).at_if(position));
        }
        Ok(true)
    }
}

/// `ALTER SYSTEM SET hba_rules` with the new text, or `None` for RESET and DEFAULT.
#[derive(Clone, Debug)]
pub struct SetHbaRules(pub Option<String>);

impl SetHbaRules {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("system set hba_rules") {
            return Ok(cursor.eat("system reset hba_rules").then_some(SetHbaRules(None)));
        }
        if !cursor.eat("to") {
            cursor.expect_token(&Token::Eq)?;
        }
        Ok(Some(SetHbaRules(if cursor.eat("default") { None } else { Some(string(cursor)?) })))
    }
}

fn string(cursor: &mut Cursor<'_>) -> SqlResult<String> {
    cursor.string().ok_or_else(|| cursor.error().hint("Expected a string in single quotes."))
}
