//! DO.

use sql_values::error::{SqlError, SqlResult, SqlState};

use crate::cursor::Cursor;

/// DO: a block in PL/pgSQL that is run once.
#[derive(Clone, Debug)]
pub struct DoBlock(pub String);

impl DoBlock {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        let mut text = None;
        let mut language = None;
        while !cursor.at_end() {
            let is_again = match cursor.eat("language") {
                true => {
                    let name = match cursor.string() {
                        Some(name) => name.to_lowercase(),
                        None => cursor.ident()?,
                    };
                    language.replace(name).is_some()
                }
                false => text.replace(cursor.string().ok_or_else(|| cursor.error())?).is_some(),
            };
            if is_again {
                let text = "conflicting or redundant options";
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
            }
        }
        match language.as_deref() {
            None | Some("plpgsql") => {}
            Some("sql") => {
                let text = "language \"sql\" does not support inline code execution";
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
            }
            Some(other) => {
                let text = format!("language \"{other}\" does not exist");
                return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, text));
            }
        }
        let text =
            text.ok_or_else(|| SqlError::new(SqlState::SYNTAX_ERROR, "no inline code specified"))?;
        Ok(Some(DoBlock(text)))
    }
}
