//! SHOW SCHEDULES.

use sql_values::error::SqlResult;

use crate::cursor::Cursor;

/// SHOW SCHEDULES, SHOW SCHEDULE.
#[derive(Clone, Debug)]
pub struct ShowSchedules {
    /// The name given to SHOW SCHEDULE.
    pub only: Option<String>,
}

impl ShowSchedules {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        // A name such as `schedule.mode` belongs to a custom setting.
        let only = match cursor.rest().len() {
            1 if cursor.eat("schedules") => None,
            2 if cursor.eat("schedule") => Some(cursor.ident()?),
            _ => return Ok(None),
        };
        Ok(Some(ShowSchedules { only }))
    }
}
