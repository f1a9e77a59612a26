//! Tables as a whole: VACUUM, ANALYZE, REINDEX, CLUSTER, CHECKPOINT, LOCK TABLE.

use sql_exec::sink::ResultSink;
use sql_parse::{Analyze, Checkpoint, Cluster, LockTable, Name, Reindex, Vacuum};
use sql_values::error::{SqlResult, SqlState};

use super::{Run, Tag};
use crate::session::Session;

impl Run for Vacuum {
    async fn run(&self, session: &mut Session, _: &mut dyn ResultSink) -> SqlResult<Tag> {
        // There is nothing to vacuum, and there are no statistics yet.
        session.forbid_transaction("VACUUM")?;
        session.check_tables(&self.tables).await?;
        Ok("VACUUM".into())
    }
}

impl Run for Analyze {
    async fn run(&self, session: &mut Session, _: &mut dyn ResultSink) -> SqlResult<Tag> {
        session.check_tables(&self.tables).await?;
        Ok("ANALYZE".into())
    }
}

impl Run for Reindex {
    async fn run(&self, session: &mut Session, _: &mut dyn ResultSink) -> SqlResult<Tag> {
        // Indexes always match their table, so nothing is rebuilt.
        match &self.name {
            Some(name) if self.index => {
                let found = session.work()?.index_or_primary(name, true).await;
                let (table, _) = found.map_err(|error| match error.state {
                    SqlState::UNDEFINED_OBJECT => crate::work::undefined(name),
                    _ => error,
                })?;
                as_current_role(session).await?.check_owns(&table)?;
            }
            Some(name) => {
                let mut work = as_current_role(session).await?;
                let table =
                    work.find_table(name).await?.ok_or_else(|| crate::work::undefined(name))?;
                work.check_owns(&table)?;
                if table.kind == sql_catalog::descriptor::TableKind::View {
                    let text = format!("\"{}\" is not a table or materialized view", table.name);
                    return Err(sql_values::error::SqlError::new(
                        SqlState::WRONG_OBJECT_TYPE,
                        text,
                    ));
                }
            }
            None => session.forbid_transaction("REINDEX")?,
        }
        Ok("REINDEX".into())
    }
}

impl Run for Cluster {
    async fn run(&self, session: &mut Session, _: &mut dyn ResultSink) -> SqlResult<Tag> {
        // Rows are in the order of their primary key, always.
        session.check_tables(&self.tables).await?;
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
        session.work()?.lock_tables(self).await?;
        Ok("LOCK TABLE".into())
    }
}

async fn as_current_role(session: &mut Session) -> SqlResult<crate::work::Work<'_>> {
    let mut work = session.work()?;
    work.acting = work.acting().await?;
    Ok(work)
}

impl Session {
    async fn check_tables(&mut self, tables: &[Name]) -> SqlResult<()> {
        let mut work = self.work()?;
        for name in tables {
            work.find_table(name).await?.ok_or_else(|| crate::work::undefined(name))?;
        }
        Ok(())
    }
}
