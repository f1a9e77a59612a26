//! ALTER TENANT, which places one tenant of a distributed database.

use sql_values::error::SqlResult;

use super::zone::{ConfigureZone, ZoneTarget};
use crate::cursor::Cursor;

/// What ALTER TENANT does.
#[derive(Clone, Debug)]
pub enum AlterTenantAction {
    /// ISOLATE: moves the tenant's rows to a slot of their own.
    Isolate,
    /// REJOIN: moves them back.
    Rejoin,
    /// CONFIGURE ZONE. The statement's target has no meaning.
    ConfigureZone(ConfigureZone),
}

/// ALTER TENANT.
#[derive(Clone, Debug)]
pub struct AlterTenant {
    /// The text of the tenant's number or string literal.
    pub tenant: String,
    /// The action.
    pub action: AlterTenantAction,
}

impl AlterTenant {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("tenant") {
            return Ok(None);
        }
        let tenant = cursor.number().or_else(|| cursor.string()).ok_or_else(|| cursor.error())?;
        let action = if cursor.eat("isolate") {
            AlterTenantAction::Isolate
        } else if cursor.eat("rejoin") {
            AlterTenantAction::Rejoin
        } else {
            cursor.expect("configure zone")?;
            AlterTenantAction::ConfigureZone(ConfigureZone::parse_rest(cursor, ZoneTarget::All)?)
        };
        Ok(Some(AlterTenant { tenant, action }))
    }
}
