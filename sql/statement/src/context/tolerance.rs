//! Warnings for statements that PostgreSQL refuses, and that run because an earlier release ran them.

use std::cell::Cell;

use sql_plan::{Node, Plan};
use sql_planner::bind;
use sql_system::settings::Settings;
use sql_values::error::{SqlError, SqlState};

use super::exemption::Exemption;
use super::{SessionResources, StatementContext};

const HINT: &str = "PostgreSQL refuses this statement. Meridian accepts it for compatibility.";

/// Queues PostgreSQL's error as a warning.
pub fn tolerate(settings: &Settings, resources: &SessionResources, refusal: SqlError) {
    let warning = SqlError { state: SqlState::WARNING, ..refusal }.hint(HINT);
    if settings.wants(&warning) {
        resources.advisory.warn(warning);
    }
}

impl StatementContext<'_> {
    /// Queues PostgreSQL's error as a warning.
    pub fn tolerate(&self, refusal: SqlError) {
        tolerate(self.session.settings, self.session.resources, refusal);
    }

    /// Warns if a plan of a READ ONLY transaction locks rows of a permanent table. A transaction
    /// gets one warning, because those of a function's loop would fill the session's memory.
    pub(super) fn tolerate_row_locks(&mut self, plan: &Plan) {
        // A historical read fails at its first lock, and a constraint check is not the client's.
        if self.open.has_lock_warning
            || self.open.past().is_some()
            || self.exemption == Exemption::NamedTables
        {
            return;
        }
        let found = Cell::new(None);
        let locks = |node: &Node| match node {
            Node::Scan(scan) if scan.is_locking() && !scan.table.is_temporary() => {
                found.set(scan.lock.or(scan.looks));
                true
            }
            _ => false,
        };
        if plan.ctes.iter().chain([&plan.root]).any(|root| root.contains(&locks))
            && let Some(clause) = found.get().map(bind::lock_clause)
            && let Err(refusal) = self.check_not_read_only(&format!("SELECT {clause}"))
        {
            self.open.has_lock_warning = true;
            self.tolerate(refusal);
        }
    }
}
