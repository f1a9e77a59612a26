//! What a statement borrows from its session.

/// Makes a session's `SessionContext`. Unlike a method, it leaves the other fields free to change.
macro_rules! session_context {
    ($session:ident) => {
        sql_statement::context::SessionContext {
            engine: &$session.engine,
            settings: &$session.settings,
            system_rows: sql_system_tables::rows,
            identity: $session.client.identity(),
            database: &$session.client.database,
            connection_id: $session.client.connection_id,
            statement_time: $session.running.started,
            interrupt: &$session.interrupt,
            resources: &$session.resources,
            temporary: $session.temporary.as_ref(),
            ddl: &$session.nested_ddl,
            statements: &$session.statements,
            slots: &$session.slots,
        }
    };
}

pub(super) use session_context;
