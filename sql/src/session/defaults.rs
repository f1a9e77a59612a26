//! Applying the stored defaults of a session's role, database and cluster.

use std::time::Duration;

use sql_catalog::descriptor::roles::role_of_name;
use sql_catalog_store::store::roles_now;
use sql_exec::sink::ResultSink;
use sql_rows::OrSql;
use sql_statement::context::transaction::State;
use sql_values::error::SqlResult;
use txn::zone_config::load_settings;

use super::Session;
use super::reply::report_parameters;

/// How long a new connection waits for the defaults.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// How far a session has followed its defaults.
#[derive(Default)]
pub(super) struct Defaults {
    /// The stored defaults could not be read yet.
    is_due: bool,
    /// The last revision of the cluster settings that the session has adopted.
    revision: u64,
    /// Changed parameters that have not been reported to the client.
    pub(super) unreported: Vec<(String, String)>,
}

impl Defaults {
    /// True until the session has applied its defaults, and has reported them.
    pub(super) fn is_pending(&self) -> bool {
        self.is_due || !self.unreported.is_empty()
    }
}

impl Session {
    /// Adopts changed cluster defaults, unless a transaction is open.
    pub(super) fn follow_cluster_defaults(&mut self) {
        let settings = self.engine.db.settings();
        let known = &mut self.defaults;
        let revision = settings.revision();
        if revision != known.revision && matches!(self.state, State::Idle) {
            known.revision = revision;
            known.unreported.extend(self.settings.adopt_cluster_defaults(&settings.values()));
        }
    }

    /// Like [`Session::follow_cluster_defaults`], and reports changed parameters to the client.
    pub(super) fn report_cluster_defaults(&mut self, sink: &mut dyn ResultSink) -> SqlResult<()> {
        self.follow_cluster_defaults();
        report_parameters(sink, &std::mem::take(&mut self.defaults.unreported))
    }

    /// Applies the defaults stored by ALTER ROLE and ALTER DATABASE.
    ///
    /// An operator must be able to connect while the catalog is unavailable. The session then
    /// applies the defaults before its first query or transaction block.
    pub async fn with_stored_defaults(mut self) -> Session {
        self.defaults.is_due = true;
        let clock = self.engine.env.clock.clone();
        let _ = clock.timeout(CONNECT_TIMEOUT, Box::pin(self.load_defaults())).await;
        // The connection reports all parameters when it starts.
        self.defaults.unreported.clear();
        self
    }

    /// Applies the defaults if that is still due.
    pub(super) async fn load_defaults(&mut self) -> SqlResult<()> {
        if !self.defaults.is_due {
            return Ok(());
        }
        load_settings(&self.engine.db).await.or_sql()?;
        let roles = roles_now(&self.engine.db).await?.unwrap_or_default();
        let user = self.client.login.role();
        let bootstrap = self.client.login.bootstrap_name();
        let may_become = |name: &str| {
            let role = role_of_name(Some(&roles), bootstrap, name);
            name == "none" || role.is_some_and(|role| roles.authority(user).may_become(role))
        };
        let mut defaults = roles.settings_for(user, self.engine.database);
        defaults.retain(|default| default.name != "role" || may_become(&default.value));
        let role = defaults.iter().find(|default| default.name == "role");
        let role = role.and_then(|role| role_of_name(Some(&roles), bootstrap, &role.value));
        self.settings.apply_stored(&defaults);
        if let Some(role) = role {
            self.settings.keep_default_role_id(role);
        }
        self.follow_cluster_defaults();
        self.settings.fix_cluster_version_default();
        self.defaults.is_due = false;
        Ok(())
    }
}
