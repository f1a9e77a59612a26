//! CREATE TYPE … AS RANGE.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::CollationDef;
use sqlparser::tokenizer::Token;

use super::routine::{TypeSpec, item, type_of};
use crate::Name;
use crate::cursor::Cursor;

/// A range type definition.
#[derive(Clone, Debug)]
pub struct NewRange {
    /// The element type.
    pub subtype: TypeSpec,
    /// The name of the multirange type, if given.
    pub multirange: Option<Name>,
    /// The SUBTYPE_DIFF function.
    pub difference: Option<Name>,
    /// The COLLATION, which is a built-in one other than ICU's.
    pub collation: Option<Name>,
}

impl NewRange {
    /// Parses the parenthesized options.
    pub(super) fn parse(cursor: &mut Cursor<'_>) -> SqlResult<Self> {
        cursor.expect_token(&Token::LParen)?;
        let mut subtype = None;
        let mut multirange = None;
        let mut difference = None;
        let mut collation = None;
        loop {
            let position = cursor.position();
            let option = cursor.ident()?;
            cursor.expect_token(&Token::Eq)?;
            let value = item(cursor);
            let name = || Cursor { tokens: value, index: 0, ..*cursor }.name();
            let is_again = match option.as_str() {
                "subtype" => subtype.replace(type_of(cursor, value)?).is_some(),
                "multirange_type_name" => multirange.replace(name()?).is_some(),
                "subtype_diff" => difference.replace(name()?).is_some(),
                "collation" if CollationDef::named(&name()?.name).is_none_or(|def| def.is_icu) => {
                    return Err(SqlError::unsupported(
                        "a range type with a non-bytewise collation",
                    ));
                }
                "collation" => {
                    collation = Some(name()?);
                    false
                }
                // Ignored, because each type has only one ordering.
                "subtype_opclass" => false,
                "canonical" => {
                    return Err(SqlError::unsupported("the canonical form of a range type"));
                }
                other => {
                    let text = format!("type attribute \"{other}\" not recognized");
                    return Err(SqlError::new(SqlState::SYNTAX_ERROR, text).at_if(position));
                }
            };
            if is_again {
                let text = "conflicting or redundant options";
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, text).at_if(position));
            }
            if !cursor.eat_token(&Token::Comma) {
                break;
            }
        }
        cursor.expect_token(&Token::RParen)?;
        let subtype = subtype.ok_or_else(|| {
            let text = "type attribute \"subtype\" is required";
            SqlError::new(SqlState::SYNTAX_ERROR, text)
        })?;
        Ok(NewRange { subtype, multirange, difference, collation })
    }
}
