//! The roles that `role` and `session_authorization` stand for.
//!
//! Each value is assigned as a name, and keeps the OID to which that name first resolves. A later
//! role of the same name is therefore another role.

use super::Settings;
use super::values::Value;

/// The entry of the initial values that has the OID of a stored default of `role`. No setting's name
/// has a space.
const DEFAULT_ROLE_ID: &str = "default role id";

/// The search path of code that runs as a role which has not chosen the session's path.
pub const MAINTENANCE_PATH: &str = "pg_catalog, pg_temp";

/// The OIDs of `role` and `session_authorization`.
#[derive(Clone, Debug, Default)]
pub struct RoleIds {
    role: Option<Value>,
    session: Option<Value>,
    default: Option<u32>,
}

impl RoleIds {
    fn value(&self, key: &str) -> Option<&Value> {
        if key == "role" { self.role.as_ref() } else { self.session.as_ref() }
    }

    /// Returns the OID that a setting keeps, if its name has been resolved.
    pub fn get(&self, key: &str) -> Option<u32> {
        self.value(key).map_or(self.default.filter(|_| key == "role"), Value::role)
    }

    /// Records the OID of an assigned role, in all copies of the settings. Only the first call counts.
    pub fn keep(&self, key: &str, role: u32) {
        if let Some(value) = self.value(key) {
            value.keep_role(role);
        }
    }
}

impl Settings {
    pub(super) fn role_ids(&self) -> RoleIds {
        let value = |key: &str| self.local.get(key).or_else(|| self.session.get(key)).cloned();
        let default = self.default_role().and(self.start.get(DEFAULT_ROLE_ID));
        RoleIds {
            role: value("role"),
            session: value("session_authorization"),
            default: default.and_then(|id| id.parse().ok()),
        }
    }

    /// Records the OID of the role that the session assumes by default.
    pub fn keep_default_role_id(&mut self, role: u32) {
        self.start.insert(DEFAULT_ROLE_ID.to_owned(), role.to_string());
        self.derive();
    }

    /// Gives a role its new name. `is_login` is true for the role that has connected.
    pub fn rename_role(&mut self, role: u32, name: &str, is_login: bool) {
        if is_login {
            self.user = name.to_owned();
            self.start.insert("session_authorization".to_owned(), name.to_owned());
        }
        if self.sources.contains_key("role")
            && self.start.get(DEFAULT_ROLE_ID) == Some(&role.to_string())
        {
            self.start.insert("role".to_owned(), name.to_owned());
        }
        let all = [&mut self.session, &mut self.local].into_iter().chain(&mut self.before);
        for value in all.flat_map(|it| it.values_mut()).filter(|it| it.role() == Some(role)) {
            *value = Value::short(name);
            value.keep_role(role);
        }
        self.has_schema = None;
        self.derive();
    }

    /// Returns a copy whose search path is [`MAINTENANCE_PATH`].
    pub fn for_maintenance(&self) -> Settings {
        let mut settings = self.clone();
        settings.local.insert("search_path".to_owned(), Value::short(MAINTENANCE_PATH));
        settings.derive();
        settings
    }
}
