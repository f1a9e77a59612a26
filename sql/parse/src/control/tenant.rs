//! The statements about one tenant's rows: DELETE TENANT, RESTORE TENANT, and the option TENANT of
//! CREATE DATABASE.

use std::sync::Arc;

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::secret::Secret;

use super::backup::{BackupAction, BackupCommand, BackupTargets, parse_options};
use crate::clause::AsOf;
use crate::cursor::Cursor;
use crate::ddl::CreateDatabase;

/// Parses `TENANT value`, if that is next. Each table converts the text to the type of its own column.
fn tenant(cursor: &mut Cursor<'_>) -> SqlResult<Option<String>> {
    if !cursor.eat("tenant") {
        return Ok(None);
    }
    cursor.string().or_else(|| cursor.number()).map(Some).ok_or_else(|| cursor.error())
}

/// DELETE TENANT.
#[derive(Clone, Debug)]
pub struct DeleteTenant {
    /// The tenant, as text.
    pub tenant: String,
}

impl DeleteTenant {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        Ok(tenant(cursor)?.map(|tenant| DeleteTenant { tenant }))
    }
}

/// RESTORE TENANT.
#[derive(Clone, Debug)]
pub struct RestoreTenant {
    /// The tenant, as text.
    pub tenant: String,
    /// AS OF SYSTEM TIME. Only a restore from a backup can lack it.
    pub as_of: Option<Arc<AsOf>>,
    /// The location, the backup and the options after FROM. It has no targets.
    pub from: Option<BackupCommand>,
}

impl RestoreTenant {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        let Some(tenant) = tenant(cursor)? else { return Ok(None) };
        let as_of = cursor.source.source_map.as_of();
        if !cursor.eat("from") {
            let text = "RESTORE TENANT needs a location or AS OF SYSTEM TIME";
            return match as_of {
                Some(_) => Ok(Some(RestoreTenant { tenant, as_of, from: None })),
                None => Err(SqlError::new(SqlState::SYNTAX_ERROR, text)),
            };
        }
        let mut backup = None;
        if !cursor.eat("latest in") && cursor.is_at(1, "in") {
            backup = cursor.string();
            cursor.expect("in")?;
        }
        let from = BackupCommand {
            action: BackupAction::Restore,
            targets: BackupTargets::All,
            backup,
            location: Secret(cursor.string().ok_or_else(|| cursor.error())?),
            as_of: as_of.clone(),
            options: Secret(parse_options(cursor, "RESTORE TENANT", &["encryption_passphrase"])?),
        };
        Ok(Some(RestoreTenant { tenant, as_of, from: Some(from) }))
    }
}

impl CreateDatabase {
    /// Returns the only tenant to copy from the template.
    pub fn tenant(&self) -> Option<&str> {
        self.options.iter().find(|option| option.name == "tenant")?.value.as_deref()
    }
}
