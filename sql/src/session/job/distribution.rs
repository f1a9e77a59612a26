//! Converts a database's tables, one at a time, until each lies as its distribution says.

use std::sync::Arc;
use std::time::Duration;

use sql_catalog::descriptor::database::DatabaseId;
use sql_records::jobs::{Job, Status};
use sql_settings::settings::MAINTENANCE_PATH;
use sql_statement::context::quoted;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::TxnOptions;

use super::distribution_placement::{await_zones, finish_conversion};
use super::statements::execute;
use super::{record_alone, scheduled};
use crate::session::SqlEngine;
use crate::session::retry::is_transient;

/// A request for a table's lock makes its other users queue, so it gives up after this long.
const LOCK_TIMEOUT: &str = "1s";
/// The time that those users then have.
const PAUSE: Duration = Duration::from_secs(1);

/// Converts the next table, or ends the job. A canceled job leaves the tables as they are.
pub(super) async fn step(engine: &Arc<SqlEngine>, mut job: Job) -> SqlResult<()> {
    if job.status() == Status::Reverting {
        job.reverted();
        return record_alone(engine, &job).await;
    }
    let misplaced = async || {
        let mut txn = Box::new(engine.db.begin(TxnOptions::default()));
        sql_ddl::misplaced_tables(&mut txn, DatabaseId(job.database)).await
    };
    let threshold = ingest_threshold(engine, &job).await;
    let settings = [("lock_timeout", LOCK_TIMEOUT), ("search_path", MAINTENANCE_PATH)];
    let settings =
        settings.into_iter().chain(threshold.as_deref().map(|it| ("ingest_threshold", it)));
    let settings: Vec<_> =
        settings.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let Some(table) = misplaced().await?.into_iter().next() else {
        // The statements about one tenant or table leave the other tables alone.
        let chosen = match job.description.starts_with("ALTER DATABASE") {
            true => finish_conversion(engine, &job, &settings).await,
            false => Ok(()),
        };
        match chosen {
            Err(error) if may_pass(&error) || is_about_definition(&error) => {
                engine.env.clock.sleep(PAUSE).await;
                return Err(error);
            }
            Err(error) => job.fail(&error),
            Ok(()) => job.set_status(Status::Succeeded),
        }
        return record_alone(engine, &job).await;
    };
    if job.progress.rows == 0 {
        await_zones(engine, DatabaseId(job.database)).await?;
    }
    let text = format!("ALTER TABLE ONLY {} REDISTRIBUTE", quoted(&table));
    let outcome = execute(engine, &job, &settings, &text).await;
    // Another statement may have renamed or dropped the table, or changed the distribution.
    let is_unchanged =
        misplaced().await?.iter().any(|it| (it.id, it.version) == (table.id, table.version));
    match outcome {
        Err(error) if may_pass(&error) => {
            engine.env.clock.sleep(PAUSE).await;
            return Err(error);
        }
        Err(error) if !is_unchanged && is_about_definition(&error) => return Err(error),
        Err(error) => job.fail(&error),
        Ok(()) if is_unchanged => job.fail(&SqlError::internal("a conversion has had no effect")),
        Ok(()) => job.progress.rows += 1,
    }
    record_alone(engine, &job).await
}

/// Returns the one default of the job's role and database that applies to it. Others, such as a timeout,
/// would only make it fail. The statement reports why no session opens.
async fn ingest_threshold(engine: &Arc<SqlEngine>, job: &Job) -> Option<String> {
    let session = Box::pin(scheduled::connect(engine, job, &[])).await.ok()?;
    let mut session = Box::pin(session.with_stored_defaults()).await;
    let threshold = session.settings.present().ingest_threshold;
    session.close();
    Some(threshold.to_string())
}

/// Returns whether the job must try again after an error.
fn may_pass(error: &SqlError) -> bool {
    // The table is in use while another job changes it, such as the one that a dead runner has begun.
    is_transient(error)
        || [SqlState::OBJECT_IN_USE, SqlState::ADMIN_SHUTDOWN].contains(&error.state)
}

fn is_about_definition(error: &SqlError) -> bool {
    let states = [
        SqlState::UNDEFINED_TABLE,
        SqlState::INVALID_SCHEMA_NAME,
        SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
    ];
    states.contains(&error.state)
}
