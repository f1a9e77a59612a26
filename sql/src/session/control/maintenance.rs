//! Tables as a whole: VACUUM, ANALYZE, REINDEX, CLUSTER, CHECKPOINT, LOCK TABLE.

use sql_exec::sink::ResultSink;
use sql_parse::{Analyze, Checkpoint, Cluster, LockTable, Name, Reindex, Vacuum};
use sql_values::error::{SqlResult, SqlState};

use super::{Run, Tag};
use crate::session::Session;

impl Run for Vacuum {
    async fn run(&self, session: &mut Session, _: &mut dyn ResultSink) -> SqlResult<Tag> {
        // Nothing is ever written over: there is nothing to clean, and no statistics yet.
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
        // An index has what its table has.
        match &self.name {
            Some(name) if self.index => {
                let found = session.work()?.index_or_primary(name, true).await;
                found.map_err(|error| match error.state {
                    SqlState::UNDEFINED_OBJECT => crate::work::undefined(name),
                    _ => error,
                })?;
            }
            Some(name) => session.check_tables(std::slice::from_ref(name)).await?,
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
    async fn run(&self, _: &mut Session, _: &mut dyn ResultSink) -> SqlResult<Tag> {
        // What was committed is durable already.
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

impl Session {
    async fn check_tables(&mut self, tables: &[Name]) -> SqlResult<()> {
        let mut work = self.work()?;
        for name in tables {
            work.find_table(name).await?.ok_or_else(|| crate::work::undefined(name))?;
        }
        Ok(())
    }
}
