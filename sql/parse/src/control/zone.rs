//! SHOW ZONE CONFIGURATION.

use sql_values::error::SqlResult;

use crate::cursor::Cursor;
use crate::ddl::ZoneTarget;

/// SHOW ZONE CONFIGURATION.
#[derive(Clone, Debug)]
pub struct ShowZone {
    /// The target object. `None` shows all configurations.
    pub of: Option<ZoneTarget>,
}

impl ShowZone {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if cursor.eat("all zone configurations") || cursor.eat("zone configurations") {
            return Ok(Some(ShowZone { of: None }));
        }
        if !cursor.eat("zone configuration") {
            return Ok(None);
        }
        if !cursor.eat("for") {
            cursor.expect("from")?;
        }
        let of = ZoneTarget::parse(cursor)?.ok_or_else(|| cursor.error())?;
        Ok(Some(ShowZone { of: Some(of) }))
    }
}
