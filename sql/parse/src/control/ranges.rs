//! SHOW RANGES.

use sql_values::error::SqlResult;

use crate::cursor::Cursor;
use crate::ddl::ZoneTarget;

/// SHOW RANGES.
#[derive(Clone, Debug)]
pub struct ShowRanges {
    /// The target object. `None` means the current database.
    pub of: Option<ZoneTarget>,
}

impl ShowRanges {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("ranges") {
            return Ok(None);
        }
        if cursor.at_end() {
            return Ok(Some(ShowRanges { of: None }));
        }
        cursor.expect("from")?;
        let of = ZoneTarget::parse(cursor)?.ok_or_else(|| cursor.error())?;
        Ok(Some(ShowRanges { of: Some(of) }))
    }
}
