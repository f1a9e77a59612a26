//! Applies a run's isolation level and settings to connections to real servers.

use std::rc::Rc;

use futures::future::LocalBoxFuture;
use kv::ids::NodeId;
use tokio_postgres::Config;

use crate::sql_client::{Pipe, Servers};

/// A pseudo level: SERIALIZABLE, with occasional weaker levels where they suffice.
pub const MIXED: &str = "mixed";

/// Servers with session settings.
pub(super) struct ConfiguredServers {
    pub(super) servers: Rc<dyn Servers>,
    /// As SQL names it, or [`MIXED`].
    pub(super) isolation: String,
    pub(super) commit_wait: bool,
}

impl Servers for ConfiguredServers {
    fn nodes(&self) -> Vec<NodeId> {
        self.servers.nodes()
    }

    fn dial(&self, at: NodeId) -> LocalBoxFuture<'_, Option<Box<dyn Pipe>>> {
        self.servers.dial(at)
    }

    fn config(&self) -> Config {
        let mut config = self.servers.config();
        if self.commit_wait {
            let others = config.get_options().unwrap_or_default();
            config.options(format!("{others} -c commit_wait=on"));
        }
        config
    }

    fn isolation(&self) -> Option<&str> {
        Some(if self.mixes_levels() { "serializable" } else { &self.isolation })
    }

    fn mixes_levels(&self) -> bool {
        self.isolation == MIXED
    }

    fn tolerates(&self, code: &str) -> bool {
        self.servers.tolerates(code)
    }

    fn report_violation(&self, what: String) {
        // The clients' own checks assume SERIALIZABLE. Process failures are reported at any level.
        if self.isolation() == Some("serializable") {
            self.servers.report_violation(what);
        }
    }

    fn note(&self, line: &dyn Fn() -> String) {
        self.servers.note(line);
    }
}
