//! Charges a session's use of the node's pools to its login role.

use sql_statement::context::SessionResources;

use super::Session;
use super::portal::statements::Statements;

/// Call before the session's first statement, because it replaces the state that holds memory.
pub(super) fn charge_login_role(session: &mut Session) {
    session.engine = session.engine.of_role(session.client.login.role());
    session.scheduler.limit_by(&session.engine.limits);
    session.memory = session.engine.memory.session();
    session.settings = std::mem::take(&mut session.settings).charged_to(&session.memory);
    session.resources = SessionResources::new(session.engine.database, &session.memory);
    session.statements = Statements::new(&session.memory);
}
