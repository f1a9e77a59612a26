//! Records a BACKUP that has failed before it could create its job, so that monitoring sees it.

use std::time::Duration;

use sql_parse::{BackupAction, BackupCommand, BackupTargets, Name};
use sql_records::jobs::{self, Job};
use sql_statement::context::StatementContext;
use sql_values::error::{SqlError, SqlResult};
use sql_values::identifier::quoted_identifier;
use txn::db::TxnOptions;

use super::new_job;
use crate::location;

/// The cause may be an outage, which must not delay the statement's error for long.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Adds a failed job to the history, if the statement is a backup that its role may take.
#[txn::boxed]
pub async fn record_failure(
    cx: &mut StatementContext<'_>,
    command: &BackupCommand,
    error: &SqlError,
) {
    let is_backup = matches!(command.action, BackupAction::Full | BackupAction::Incremental);
    // The session repeats the statement after a conflict.
    if !is_backup || error.is_retryable() {
        return;
    }
    let engine = cx.session.engine;
    let recorded = engine.env.clock.timeout(TIMEOUT, Box::pin(record(cx, command, error))).await;
    if !matches!(recorded, Some(Ok(()))) {
        tracing::warn!(sqlstate = error.state.as_str(), "cannot record a failed backup as a job");
    }
}

async fn record(
    cx: &mut StatementContext<'_>,
    command: &BackupCommand,
    error: &SqlError,
) -> SqlResult<()> {
    cx.current_role = cx.current_role().await?;
    // Other roles must not be able to raise the operator's alert.
    if cx.current_role.bound.is_some() {
        return Ok(());
    }
    let place = location::parse(&command.location.0);
    let place = place.map_or_else(|_| "an invalid location".into(), |it| location::display(&it));
    let subject = format!("{} INTO {place}", describe(&command.targets));
    let engine = cx.session.engine;
    let mut job = Job { modified: engine.now(), ..new_job(cx, "BACKUP", &subject).await? };
    job.fail(error);
    job.reverted();
    let mut txn = engine.db.begin(TxnOptions::default());
    jobs::put(&mut txn, &job).map_err(sql_rows::from_txn)?;
    Box::pin(txn.commit()).await.map_err(sql_rows::from_txn)?;
    engine.events.record("job", &job.user, &job.event());
    // Failure is harmless: the next finished job prunes again.
    let _ = jobs::forget_oldest(&engine.db).await;
    Ok(())
}

/// Describes the targets as they were written, because they may not exist.
fn describe(targets: &BackupTargets) -> String {
    let qualified = |name: &Name| {
        let parts = name.database.iter().chain(&name.schema).chain([&name.name]);
        Vec::from_iter(parts.map(|part| quoted_identifier(part))).join(".")
    };
    match targets {
        BackupTargets::All => "CLUSTER".to_owned(),
        BackupTargets::Databases(names) => {
            let names = Vec::from_iter(names.iter().map(|name| quoted_identifier(name)));
            format!("DATABASE {}", names.join(", "))
        }
        BackupTargets::Tables(names) => {
            format!("TABLE {}", Vec::from_iter(names.iter().map(qualified)).join(", "))
        }
    }
}
