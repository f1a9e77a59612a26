//! ALTER LARGE OBJECT.

use sql_values::error::{SqlError, SqlResult, SqlState};

use super::role::RoleSpec;
use crate::cursor::Cursor;

/// ALTER LARGE OBJECT … OWNER TO.
#[derive(Clone, Debug)]
pub struct AlterLargeObject {
    /// The object.
    pub oid: u32,
    /// The new owner.
    pub owner: RoleSpec,
}

/// Parses a large object's OID.
pub(super) fn oid(cursor: &mut Cursor<'_>) -> SqlResult<u32> {
    let number = cursor.number().ok_or_else(|| cursor.error())?;
    number.parse().map_err(|_| {
        let text = format!("invalid input syntax for type oid: \"{number}\"");
        SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, text)
    })
}

impl AlterLargeObject {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("large object") {
            return Ok(None);
        }
        let oid = oid(cursor)?;
        cursor.expect("owner to")?;
        Ok(Some(AlterLargeObject { oid, owner: RoleSpec::parse(cursor)? }))
    }
}
