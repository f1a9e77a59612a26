//! SHOW REGIONS and SHOW SURVIVAL GOAL.

use sql_values::error::SqlResult;

use crate::cursor::Cursor;

/// Parses `FROM DATABASE [name]`.
fn database(cursor: &mut Cursor<'_>) -> SqlResult<Option<String>> {
    cursor.expect("from database")?;
    if cursor.at_end() { Ok(None) } else { cursor.ident().map(Some) }
}

/// SHOW REGIONS.
#[derive(Clone, Debug)]
pub enum ShowRegions {
    /// The regions that have nodes.
    Cluster,
    /// The regions of a database, by default the current one.
    Database(Option<String>),
}

impl ShowRegions {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        // A custom setting may have a name such as `regions.default`.
        if !cursor.eat("regions") || !(cursor.at_end() || cursor.is("from")) {
            return Ok(None);
        }
        if cursor.at_end() || cursor.eat("from cluster") {
            return Ok(Some(ShowRegions::Cluster));
        }
        Ok(Some(ShowRegions::Database(database(cursor)?)))
    }
}

/// SHOW SURVIVAL GOAL.
#[derive(Clone, Debug)]
pub struct ShowSurvivalGoal {
    /// The database, unless it is the current one.
    pub database: Option<String>,
}

impl ShowSurvivalGoal {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("survival goal") {
            return Ok(None);
        }
        let database = if cursor.at_end() { None } else { database(cursor)? };
        Ok(Some(ShowSurvivalGoal { database }))
    }
}
