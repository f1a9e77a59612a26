//! Passwords, connection limits and access rules. They are part of the roles descriptor.

use std::collections::BTreeMap;

use sql_values::secret::Secret;

use super::database::DatabaseId;
use super::list::List;

/// The cluster's login settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Logins {
    /// By role OID, including the bootstrap role. An entry stays until its role is dropped.
    pub roles: RoleLogins,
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

/// The login settings of roles, in the order of their OIDs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoleLogins(pub List<(u32, RoleLogin)>);

impl RoleLogins {
    /// Returns the position of a role's entry, or else the position for a new one.
    fn search(&self, role: u32) -> Result<usize, usize> {
        let at = self.0.partition_point(|(known, _)| *known < role);
        if self.0.get(at).is_some_and(|(known, _)| *known == role) { Ok(at) } else { Err(at) }
    }

    /// Returns a role's entry.
    pub fn get(&self, role: u32) -> Option<&RoleLogin> {
        self.search(role).ok().map(|at| &self.0[at].1)
    }

    /// Replaces a role's entry. `None` removes it.
    pub fn set(&mut self, role: u32, login: Option<RoleLogin>) {
        match (self.search(role), login) {
            (Ok(at), Some(login)) => self.0[at].1 = login,
            (Ok(at), None) => drop(self.0.remove(at)),
            (Err(at), Some(login)) => self.0.insert(at, (role, login)),
            (Err(_), None) => {}
        }
    }
}

impl Logins {
    /// Returns a role's settings.
    pub fn of_role(&self, role: u32) -> RoleLogin {
        self.roles.get(role).cloned().unwrap_or_default()
    }
}
