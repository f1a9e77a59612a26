//! Builds `pg_prepared_statements` and `pg_cursors` on demand.

use std::sync::Arc;

use sql_catalog::system::{CURSORS, PREPARED};
use sql_plan::Plan;
use sql_settings::session_objects::{CursorInfo, SessionObjects};
use sql_statement::context::prepared::SessionStatements;
use sql_statement::context::transaction::State;

use crate::session::Session;
use crate::session::row_buffer::Scroll;

/// Snapshots the session's statements and cursors if `plan` reads them.
pub(crate) fn capture(session: &mut Session, plan: &Plan) {
    let State::Open(open) = &mut session.state else { return };
    let reads = plan.tables.iter().any(|(id, _)| [PREPARED, CURSORS].contains(id));
    if !reads {
        return;
    }
    let cursors = session.portals.iter().map(|(name, portal)| CursorInfo {
        name: name.clone(),
        text: portal.prepared.written.as_deref().unwrap_or(portal.prepared.text()).to_owned(),
        since: portal.prepared.since,
        hold: portal.hold,
        is_binary: portal.is_binary,
        scrolls: portal.scroll != Scroll::Never,
    });
    open.shown = Some(Arc::new(SessionObjects {
        statements: session.statements.list(),
        cursors: cursors.collect(),
    }));
}
