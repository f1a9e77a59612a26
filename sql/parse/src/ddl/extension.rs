//! CREATE, ALTER and DROP EXTENSION.

use sql_values::error::{SqlError, SqlResult};

use crate::cursor::Cursor;

/// CREATE EXTENSION.
#[derive(Clone, Debug)]
pub struct CreateExtension {
    /// The extension name.
    pub name: String,
    /// IF NOT EXISTS.
    pub if_not_exists: bool,
    /// The schema for its members.
    pub schema: Option<String>,
    /// The requested version.
    pub version: Option<String>,
    /// CASCADE.
    pub cascade: bool,
}

/// ALTER EXTENSION with UPDATE or SET SCHEMA.
#[derive(Clone, Debug)]
pub struct AlterExtension {
    /// The extension name.
    pub name: String,
    /// The new schema, or `None` for UPDATE.
    pub schema: Option<String>,
    /// The version of UPDATE TO.
    pub version: Option<String>,
}

/// DROP EXTENSION.
#[derive(Clone, Debug)]
pub struct DropExtension {
    /// The extensions to drop.
    pub names: Vec<String>,
    /// IF EXISTS.
    pub if_exists: bool,
    /// CASCADE.
    pub cascade: bool,
}

fn name_or_string(cursor: &mut Cursor<'_>) -> SqlResult<String> {
    cursor.string().map_or_else(|| cursor.ident(), Ok)
}

impl CreateExtension {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("extension") {
            return Ok(None);
        }
        let if_not_exists = cursor.eat("if not exists");
        let name = cursor.ident()?;
        cursor.eat("with");
        let mut schema = None;
        let mut version = None;
        let mut cascade = false;
        loop {
            if cursor.eat("schema") {
                schema = Some(name_or_string(cursor)?);
            } else if cursor.eat("version") {
                version = Some(name_or_string(cursor)?);
            } else if cursor.eat("cascade") {
                cascade = true;
            } else {
                return Ok(Some(CreateExtension { name, if_not_exists, schema, version, cascade }));
            }
        }
    }
}

impl AlterExtension {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("extension") {
            return Ok(None);
        }
        let name = cursor.ident()?;
        if cursor.eat("add") || cursor.eat("drop") {
            return Err(SqlError::unsupported("changing the members of an extension"));
        }
        if cursor.eat("set schema") {
            return Ok(Some(AlterExtension { name, schema: Some(cursor.ident()?), version: None }));
        }
        cursor.expect("update")?;
        let version = cursor.eat("to").then(|| name_or_string(cursor)).transpose()?;
        Ok(Some(AlterExtension { name, schema: None, version }))
    }
}

impl DropExtension {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("extension") {
            return Ok(None);
        }
        let if_exists = cursor.eat("if exists");
        let names = cursor.list(Cursor::ident)?;
        let cascade = cursor.eat("cascade");
        if !cascade {
            cursor.eat("restrict");
        }
        Ok(Some(DropExtension { names, if_exists, cascade }))
    }
}
