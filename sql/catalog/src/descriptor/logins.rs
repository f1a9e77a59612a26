//! Passwords, connection limits and access rules. They are part of the roles descriptor.

use std::collections::BTreeMap;

use sql_values::secret::Secret;

use super::database::DatabaseId;

/// The cluster's login settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Logins {
    /// By role OID, including the bootstrap role. An entry stays until its role is dropped.
    pub roles: BTreeMap<u32, RoleLogin>,
    /// Each database's CONNECTION LIMIT.
    pub database_limits: BTreeMap<DatabaseId, u32>,
    /// The text of the access rules, or `None` for the default.
    pub rules: Option<String>,
    /// Derives the salts that all nodes show for roles without a password. Empty until the first
    /// password is set.
    pub mock_key: Secret<Vec<u8>>,
}

/// A role's login settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoleLogin {
    /// The password's SCRAM verifier, as in `pg_authid.rolpassword`.
    pub verifier: Option<Secret<String>>,
    /// When the password expires, as a `timestamptz` value.
    pub valid_until: Option<i64>,
    /// CONNECTION LIMIT.
    pub connection_limit: Option<u32>,
}

impl Logins {
    /// Returns a role's settings.
    pub fn of_role(&self, role: u32) -> RoleLogin {
        self.roles.get(&role).cloned().unwrap_or_default()
    }
}
