//! BACKUP, RESTORE, the statements that manage backups, and CREATE DATABASE with a template.

use sql_backup::statement::{Execution, columns, start_copy};
use sql_exec::sink::ResultSink;
use sql_parse::{AsOf, BackupAction, BackupCommand, CreateDatabase};
use sql_plan::OutputColumn;
use sql_values::error::SqlResult;

use super::{Run, Tag, output};
use crate::session::{Session, as_of};

/// RESTORE returned this many columns in release 0.1.0.
const FIRST_RESTORE_COLUMNS: usize = 2;

impl Run for BackupCommand {
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag> {
        let only_reads = matches!(self.action, BackupAction::List | BackupAction::Verify);
        if !only_reads {
            session.forbid_transaction(self.action.name())?;
        }
        session.find_schema_of_user().await?;
        let as_of = as_of::evaluate(session, self.as_of.as_deref()).await?;
        let has_succeeded = match session.fence {
            Some(fence) => Box::pin(fence.has_succeeded_before(&session.engine)).await?,
            None => false,
        };
        let mut execution = Box::pin(Execution::start(
            &mut session.statement_context()?,
            self,
            as_of,
            has_succeeded,
        ))
        .await?;
        if execution.has_job() {
            // A schedule's session does not wait for the job, and discards the result.
            let is_scheduled = session.fence.is_some();
            Box::pin(session.commit(sink)).await?;
            if is_scheduled {
                return Ok(self.action.name().into());
            }
        }
        let rows = Box::pin(execution.finish(&session.engine)).await?;
        execution.notices.into_iter().try_for_each(|notice| session.notify(notice, sink))?;
        let columns = columns_in(session, self);
        sink.columns(&columns)?;
        for mut row in rows {
            row.truncate(columns.len());
            sink.row(&row)?;
        }
        Ok(self.action.name().into())
    }
}

/// Returns a statement's result columns, which depend on the session's `compatible_release`.
pub(in crate::session) fn columns_in(
    session: &Session,
    command: &BackupCommand,
) -> Vec<OutputColumn> {
    let mut all = output(columns(command));
    if session.settings.present().acts_as_first_release
        && matches!(command.action, BackupAction::Restore)
    {
        all.truncate(FIRST_RESTORE_COLUMNS);
    }
    all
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
    let (new, template, mut notices) =
        sql_ddl::prepare_copy(&mut cx.editor(), create, as_of.is_some()).await?;
    let (more, later) = start_copy(&mut cx, new, &template, as_of).await?;
    notices.extend(more);
    notices.into_iter().try_for_each(|notice| session.notify(notice, sink))?;
    Box::pin(session.commit(sink)).await?;
    let warnings = later.wait(&session.engine).await;
    warnings.into_iter().try_for_each(|warning| session.notify(warning, sink))?;
    Ok(NAME.to_owned())
}
