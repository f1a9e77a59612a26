//! CREATE and DROP EXTENSION.

use sql_values::error::SqlResult;

use crate::cursor::Cursor;

/// CREATE EXTENSION.
#[derive(Clone, Debug)]
pub struct CreateExtension {
    /// The extension name.
    pub name: String,
}

/// DROP EXTENSION.
#[derive(Clone, Debug)]
pub struct DropExtension {
    /// The extensions to drop.
    pub names: Vec<String>,
    /// IF EXISTS.
    pub if_exists: bool,
}

impl CreateExtension {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("extension") {
            return Ok(None);
        }
        cursor.eat("if not exists");
        let name = cursor.ident()?;
        cursor.eat("with");
        // SCHEMA and VERSION are ignored.
        while cursor.eat("schema") || cursor.eat("version") {
            if cursor.string().is_none() {
                cursor.ident()?;
            }
        }
        cursor.eat("cascade");
        Ok(Some(CreateExtension { name }))
    }
}

impl DropExtension {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("extension") {
            return Ok(None);
        }
        let if_exists = cursor.eat("if exists");
        let names = cursor.list(Cursor::ident)?;
        if !cursor.eat("cascade") {
            cursor.eat("restrict");
        }
        Ok(Some(DropExtension { names, if_exists }))
    }
}
