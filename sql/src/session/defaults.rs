//! Applying the stored defaults of a session's role and database.

use std::time::Duration;

use sql_catalog::descriptor::roles::role_of_name;
use sql_schema::store::roles_now;
use sql_values::error::SqlResult;

use super::Session;

/// How long a new connection waits for the defaults.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

impl Session {
    /// Applies the defaults stored by ALTER ROLE and ALTER DATABASE.
    ///
    /// An operator must be able to connect while the catalog is unavailable. The session then
    /// applies the defaults before its first query or transaction block.
    pub async fn with_stored_defaults(mut self) -> Session {
        self.lacks_defaults = true;
        let clock = self.engine.env.clock.clone();
        let _ = clock.timeout(CONNECT_TIMEOUT, Box::pin(self.load_defaults())).await;
        self
    }

    /// Applies the defaults if that is still due.
    pub(super) async fn load_defaults(&mut self) -> SqlResult<()> {
        if !self.lacks_defaults {
            return Ok(());
        }
        let roles = Box::pin(roles_now(&self.engine.db)).await?.unwrap_or_default();
        let (user, bootstrap) = (self.connected.role(), self.connected.bootstrap_name());
        let may_become = |name: &str| {
            let role = role_of_name(Some(&roles), bootstrap, name);
            name == "none" || role.is_some_and(|role| roles.authority(user).may_become(role))
        };
        let mut defaults = roles.settings_for(user, self.engine.database);
        defaults.retain(|default| default.name != "role" || may_become(&default.value));
        self.settings.apply_stored(&defaults);
        self.lacks_defaults = false;
        Ok(())
    }
}
