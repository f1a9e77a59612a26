//! Tables as a whole: VACUUM, ANALYZE, REINDEX, CLUSTER, CHECKPOINT, LOCK TABLE.

use sql_ddl::SchemaChanger;
use sql_exec::sink::ResultSink;
use sql_parse::{Analyze, Checkpoint, Cluster, LockTable, Name, Reindex, Vacuum};
use sql_statement::context::{StatementContext, statistics, undefined};
use sql_values::error::{SqlError, SqlResult, SqlState};

use super::{Run, Tag};
use crate::session::Session;

impl Run for Vacuum {
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag> {
        // Garbage collection is continuous, so there is nothing to vacuum.
        session.forbid_transaction("VACUUM")?;
        match self.analyze {
            true => analyze(session, &self.tables, sink).await?,
            false => check_tables(&mut session.statement_context()?, &self.tables).await?,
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
    tables: &[Name],
    sink: &mut dyn ResultSink,
) -> SqlResult<()> {
    session.find_schema_of_user().await?;
    session.begin_statement(None).await?;
    let warnings = Box::pin(statistics::analyze(&mut session.statement_context()?, tables)).await?;
    warnings.into_iter().try_for_each(|warning| session.notify(warning, sink))
}

impl Run for Reindex {
    async fn run(&self, session: &mut Session, _: &mut dyn ResultSink) -> SqlResult<Tag> {
        // Indexes always match their table, so nothing is rebuilt.
        match &self.name {
            Some(name) => {
                check_reindex(&mut session.statement_context()?, name, self.index).await?
            }
            None => session.forbid_transaction("REINDEX")?,
        }
        Ok("REINDEX".into())
    }
}

impl Run for Cluster {
    async fn run(&self, session: &mut Session, _: &mut dyn ResultSink) -> SqlResult<Tag> {
        // Rows are in the order of their primary key, always.
        check_tables(&mut session.statement_context()?, &self.tables).await?;
        Ok("CLUSTER".into())
    }
}

impl Run for Checkpoint {
    async fn run(&self, session: &mut Session, _: &mut dyn ResultSink) -> SqlResult<Tag> {
        as_current_role(session).await?.check_superuser("do CHECKPOINT")?;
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

/// Checks that the target of REINDEX exists and belongs to the current role.
pub(in crate::session) async fn check_reindex(
    cx: &mut StatementContext<'_>,
    name: &Name,
    is_index: bool,
) -> SqlResult<()> {
    let table = match is_index {
        true => match SchemaChanger::new(cx).index_or_primary(name, true).await {
            Err(error) if error.state == SqlState::UNDEFINED_OBJECT => return Err(undefined(name)),
            found => found?.0,
        },
        false => cx.find_table(name).await?.ok_or_else(|| undefined(name))?,
    };
    cx.current_role = cx.current_role().await?;
    cx.check_owns(&table)?;
    if table.is_view() {
        let text = format!("\"{}\" is not a table or materialized view", table.name);
        return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text));
    }
    Ok(())
}

pub(in crate::session) async fn check_tables(
    cx: &mut StatementContext<'_>,
    tables: &[Name],
) -> SqlResult<()> {
    for name in tables {
        cx.find_table(name).await?.ok_or_else(|| undefined(name))?;
    }
    Ok(())
}
