//! ALTER ROLE and ALTER DATABASE with SET or RESET.

use sql_values::error::{SqlError, SqlResult};

use super::role::{RoleSpec, kind};
use super::routine::SettingClause;
use crate::cursor::Cursor;

/// `ALTER ROLE { role | ALL } [IN DATABASE name]` with SET or RESET.
#[derive(Clone, Debug)]
pub struct AlterRoleSettings {
    /// The role, or `None` for ALL.
    pub role: Option<RoleSpec>,
    /// IN DATABASE.
    pub database: Option<String>,
    /// The SET or RESET clause.
    pub clause: SettingClause,
}

impl AlterRoleSettings {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if kind(cursor).is_none() {
            return Ok(None);
        }
        let role = if cursor.eat("all") { None } else { Some(RoleSpec::parse(cursor)?) };
        let database = if cursor.eat("in database") { Some(cursor.ident()?) } else { None };
        match SettingClause::parse(cursor)? {
            Some(clause) => Ok(Some(AlterRoleSettings { role, database, clause })),
            None if role.is_none() || database.is_some() => Err(cursor.error()),
            None => Ok(None),
        }
    }
}

/// `ALTER DATABASE name` with SET or RESET.
#[derive(Clone, Debug)]
pub struct AlterDatabaseSettings {
    /// The database.
    pub name: String,
    /// The SET or RESET clause.
    pub clause: SettingClause,
}

impl AlterDatabaseSettings {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("database") {
            return Ok(None);
        }
        let name = cursor.ident()?;
        if cursor.eat("set tablespace") {
            return Err(SqlError::unsupported("ALTER DATABASE ... SET TABLESPACE"));
        }
        Ok(SettingClause::parse(cursor)?.map(|clause| AlterDatabaseSettings { name, clause }))
    }
}
