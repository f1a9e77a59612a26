//! How passwords, connection limits and access rules are stored.

use std::collections::BTreeMap;

use prost::Message;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::logins::{Logins, RoleLogin, RoleLogins};
use sql_values::secret::Secret;

use super::pages::last_page;

/// The stored form of [`Logins`].
#[derive(Clone, PartialEq, Message)]
pub(super) struct StoredLogins {
    #[prost(btree_map = "uint32, message", tag = "1")]
    roles: BTreeMap<u32, StoredRoleLogin>,
    #[prost(btree_map = "uint32, uint32", tag = "2")]
    database_limits: BTreeMap<u32, u32>,
    #[prost(string, optional, tag = "3")]
    rules: Option<String>,
    #[prost(bytes = "vec", tag = "4")]
    mock_key: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct StoredRoleLogin {
    #[prost(string, optional, tag = "1")]
    verifier: Option<String>,
    #[prost(sint64, optional, tag = "2")]
    valid_until: Option<i64>,
    #[prost(uint32, optional, tag = "3")]
    connection_limit: Option<u32>,
}

impl StoredLogins {
    /// Returns the message that has only these roles' settings.
    pub(super) fn of_roles(roles: &[(u32, RoleLogin)]) -> StoredLogins {
        let role = |RoleLogin { verifier, valid_until, connection_limit }| StoredRoleLogin {
            verifier: verifier.map(|text| text.0),
            valid_until,
            connection_limit,
        };
        let roles = roles.iter().map(|(oid, login)| (*oid, role(login.clone()))).collect();
        StoredLogins { roles, ..StoredLogins::default() }
    }
}

/// Returns `None` if nothing is set. The result has only the last page of the roles' settings.
pub(super) fn encode_logins(logins: &Logins) -> Option<StoredLogins> {
    (*logins != Logins::default()).then(|| StoredLogins {
        database_limits: logins.database_limits.iter().map(|(id, limit)| (id.0, *limit)).collect(),
        rules: logins.rules.clone(),
        mock_key: logins.mock_key.0.clone(),
        ..StoredLogins::of_roles(last_page(&logins.roles.0))
    })
}

pub(super) fn decode_logins(stored: StoredLogins) -> Logins {
    let role = |(oid, StoredRoleLogin { verifier, valid_until, connection_limit })| {
        (oid, RoleLogin { verifier: verifier.map(Secret), valid_until, connection_limit })
    };
    let limits = stored.database_limits.into_iter();
    Logins {
        roles: RoleLogins(stored.roles.into_iter().map(role).collect()),
        database_limits: limits.map(|(id, limit)| (DatabaseId(id), limit)).collect(),
        rules: stored.rules,
        mock_key: Secret(stored.mock_key),
    }
}
