//! Tables as a whole: VACUUM, ANALYZE, CHECKPOINT, LOCK TABLE.

use sql_exec::sink::ResultSink;
use sql_parse::{Analyze, Checkpoint, LockTable, Maintained, Vacuum};
use sql_statement::context::{StatementContext, statistics};
use sql_values::error::SqlResult;

use super::{Run, Tag};
use crate::session::Session;

impl Run for Vacuum {
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag> {
        // Garbage collection is continuous, so there is nothing to vacuum.
        session.forbid_transaction("VACUUM")?;
        session.find_schema_of_user().await?;
        let (tables, warnings) =
            statistics::tables_to_vacuum(&mut session.statement_context()?, &self.tables).await?;
        warnings.into_iter().try_for_each(|warning| session.notify(warning, sink))?;
        // An empty list would mean all tables.
        if self.analyze && (self.tables.is_empty() || !tables.is_empty()) {
            analyze(session, &tables, sink).await?;
        }
        Ok("VACUUM".into())
    }
}

impl Run for Analyze {
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag> {
        analyze(session, &self.tables, sink).await?;
        Ok("ANALYZE".into())
    }
}

async fn analyze(
    session: &mut Session,
    tables: &[Maintained],
    sink: &mut dyn ResultSink,
) -> SqlResult<()> {
    session.find_schema_of_user().await?;
    session.begin_statement(None).await?;
    let warnings = Box::pin(statistics::analyze(&mut session.statement_context()?, tables)).await?;
    warnings.into_iter().try_for_each(|warning| session.notify(warning, sink))
}

impl Run for Checkpoint {
    async fn run(&self, session: &mut Session, _: &mut dyn ResultSink) -> SqlResult<Tag> {
        as_current_role(session).await?.current_role.check_superuser("do CHECKPOINT")?;
        // Commits are already durable.
        Ok("CHECKPOINT".into())
    }
}

impl Run for LockTable {
    async fn run(&self, session: &mut Session, _: &mut dyn ResultSink) -> SqlResult<Tag> {
        session.require_transaction("LOCK TABLE")?;
        session.statement_context()?.lock_tables(self).await?;
        Ok("LOCK TABLE".into())
    }
}

async fn as_current_role(session: &mut Session) -> SqlResult<StatementContext<'_>> {
    let mut cx = session.statement_context()?;
    cx.current_role = cx.current_role().await?;
    Ok(cx)
}
