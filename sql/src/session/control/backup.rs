//! BACKUP, RESTORE, the statements that manage backups, and CREATE DATABASE with a template.

use sql_backup::statement::{Execution, Undo, columns, list_dropped, record_failure, start_copy};
use sql_exec::sink::ResultSink;
use sql_parse::{AsOf, BackupAction, BackupCommand, CreateDatabase};
use sql_plan::OutputColumn;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::Datum;
use txn::Timestamp;

use super::{Run, Tag, output};
use crate::session::{Session, as_of};

impl Run for BackupCommand {
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag> {
        let only_reads = matches!(
            self.action,
            BackupAction::List | BackupAction::Verify | BackupAction::ListDropped
        );
        if !only_reads {
            session.forbid_transaction(self.action.name())?;
        }
        session.find_schema_of_user().await?;
        let as_of = as_of::evaluate(session, self.as_of.as_deref()).await?;
        let rows = match self.action {
            BackupAction::ListDropped => {
                Some(list_dropped(&mut session.statement_context()?).await?)
            }
            BackupAction::Undo => Box::pin(undo(self, session, as_of, sink)).await?,
            _ => Box::pin(run_in_location(self, session, as_of, sink)).await?,
        };
        // A schedule's session does not wait for the job, and discards the result.
        let Some(rows) = rows else { return Ok(self.action.name().into()) };
        sink.columns(&output(columns(self)))?;
        rows.iter().try_for_each(|row| sink.row(row))?;
        Ok(self.action.name().into())
    }

    fn columns(&self) -> Option<Vec<OutputColumn>> {
        Some(output(columns(self)))
    }
}

/// Runs a statement about backups. Returns no rows if a schedule has started a job.
async fn run_in_location(
    command: &BackupCommand,
    session: &mut Session,
    as_of: Option<Timestamp>,
    sink: &mut dyn ResultSink,
) -> SqlResult<Option<Vec<Vec<Datum>>>> {
    let has_succeeded = match session.run_identity {
        Some(run_identity) => Box::pin(run_identity.has_succeeded_before(&session.engine)).await?,
        None => false,
    };
    let is_scheduled = session.run_identity.is_some();
    let mut execution = {
        let mut cx = session.statement_context()?;
        let started = Box::pin(Execution::start(&mut cx, command, as_of, has_succeeded)).await;
        // The run of a schedule is a job already, and fails only after its last attempt.
        if let (Err(error), false) = (&started, is_scheduled) {
            record_failure(&mut cx, command, error).await;
        }
        started?
    };
    if execution.has_job() {
        Box::pin(session.commit(sink)).await?;
        if is_scheduled {
            return Ok(None);
        }
    }
    let rows = Box::pin(execution.finish(&session.engine)).await?;
    execution.notices.into_iter().try_for_each(|notice| session.notify(notice, sink))?;
    Ok(Some(rows))
}

/// Restores tables from the cluster's history. Returns no rows if a schedule has started the job.
async fn undo(
    command: &BackupCommand,
    session: &mut Session,
    as_of: Option<Timestamp>,
    sink: &mut dyn ResultSink,
) -> SqlResult<Option<Vec<Vec<Datum>>>> {
    let is_scheduled = session.run_identity.is_some();
    let mut cx = session.statement_context()?;
    let mut undo = Undo::start(&mut cx, command, as_of).await?;
    if is_scheduled && undo.keys_job.is_some() {
        return Err(SqlError::unsupported("restoring foreign keys to other tables in a schedule")
            .hint("Use skip_missing_foreign_keys."));
    }
    Box::pin(session.commit(sink)).await?;
    if is_scheduled {
        return Ok(None);
    }
    // The tables exist now, so no error below may have the statement retried.
    let row = undo.finish(&session.engine).await?;
    undo.notices.into_iter().try_for_each(|notice| session.notify(notice, sink))?;
    Ok(Some(vec![row]))
}

/// Copies a database, and returns the command tag.
pub(in crate::session) async fn copy_database(
    session: &mut Session,
    create: &CreateDatabase,
    as_of: Option<&AsOf>,
    sink: &mut dyn ResultSink,
) -> SqlResult<String> {
    const NAME: &str = "CREATE DATABASE";
    session.forbid_transaction(NAME)?;
    let as_of = as_of::evaluate(session, as_of).await?;
    let mut cx = session.statement_context()?;
    let (new, template) = sql_ddl::prepare_copy(&mut cx.editor(), create, as_of.is_some()).await?;
    let notices = start_copy(&mut cx, new, (&template, create.tenant()), as_of).await?;
    notices.into_iter().try_for_each(|notice| session.notify(notice, sink))?;
    Box::pin(session.commit(sink)).await?;
    Ok(NAME.to_owned())
}
