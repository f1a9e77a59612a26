//! Defaults that ALTER ROLE and ALTER DATABASE have stored.

use std::sync::Arc;

use sql_catalog::descriptor::roles::StoredSetting;
use sql_values::error::{SqlError, SqlResult};

use super::{Settings, canonical, check};

impl Settings {
    /// Checks that a value can be a default, and returns the name to store it under.
    pub fn storable(&self, name: &str, value: Option<&str>) -> SqlResult<String> {
        if Self::is_of_transaction(name) {
            let error = SqlError::unsupported(format!("a default for {name}"));
            return Err(error.hint(format!("Set default_{name} instead.")));
        }
        self.checked(name, value)?;
        Ok(Self::name_of(name))
    }

    /// Applies defaults, most specific first, to settings absent from the startup message. Skips
    /// invalid values so that they cannot prevent logins.
    pub fn apply_stored(&mut self, defaults: &[&StoredSetting]) {
        for default in defaults {
            let key = canonical(&default.name);
            if self.start.contains_key(&key) {
                continue;
            }
            match check(&key, &default.value, None) {
                // The default may come from a test cluster's backup, or from a node with the flag.
                Ok(value) if self.check_faults_allowed(&key, &value).is_err() => {}
                Ok(value) => {
                    self.sources.insert(key.clone(), source(default));
                    self.start.insert(key, value);
                }
                Err(error) => tracing::warn!(%error, "skipping an invalid stored setting"),
            }
        }
        self.derive();
    }

    /// The role that the session assumes by default, as long as it is the user that connected.
    pub(super) fn default_role(&self) -> Option<Arc<str>> {
        let applies = self.sources.contains_key("role")
            && self.assigned_shared("session_authorization").is_none();
        self.start.get("role").filter(|_| applies).map(|role| role.as_str().into())
    }
}

/// The source of a default, as `pg_settings` shows it.
fn source(default: &StoredSetting) -> &'static str {
    match (default.database, default.role) {
        (Some(_), Some(_)) => "database user",
        (None, Some(_)) => "user",
        (Some(_), None) => "database",
        (None, None) => "global",
    }
}
