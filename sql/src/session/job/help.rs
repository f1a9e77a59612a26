//! Accepts invitations to the work that other nodes have divided (`sql_records::division`).

use std::sync::Arc;

use bytes::Bytes;
use sql_catalog::descriptor::TableId;
use sql_catalog_store::statistics::help_sample;
use sql_records::division::{Helper, INVITATION, Work};
use sql_records::jobs::{self, Job, JobKey, Status};
use sql_rows::OrSql;
use sql_statement::sinks::Collected;
use sql_values::error::SqlResult;

use super::Runner;
use crate::session::{SqlEngine, payer_of};

/// The most rounds in which a node helps at once. It declines further invitations.
const MAX_ROUNDS: usize = 4;

/// Makes the node accept invitations for the engine's lifetime.
pub(super) fn register(engine: &Arc<SqlEngine>) {
    // One further reference for each round.
    let weak = Arc::downgrade(engine);
    let helping = Arc::new(());
    engine.db.reports().register(INVITATION, move |invitation| {
        if let Some(engine) = weak.upgrade().filter(|_| Arc::strong_count(&helping) <= MAX_ROUNDS) {
            let tasks = engine.env.tasks.clone();
            let counted = helping.clone();
            let task = async move {
                if let Err(error) = help(&engine, &invitation).await {
                    // The message may quote table data.
                    tracing::debug!(state = error.state.as_str(), "stopped helping another node");
                }
                drop(counted);
            };
            tasks.spawn("helper", Box::pin(task));
        }
        Box::pin(std::future::ready(Ok(Bytes::new())))
    });
}

async fn help(engine: &Arc<SqlEngine>, invitation: &[u8]) -> SqlResult<()> {
    let Some(helper) = Helper::join(&engine.db, &engine.env, invitation).await? else {
        return Ok(());
    };
    let round = &helper.round;
    let Ok(work) = Work::try_from(round.work) else { return Ok(()) };
    if work == Work::Sample {
        return help_sample(&engine.db, &engine.env, &helper).await;
    }
    let key = JobKey { table: TableId(round.table), id: round.job };
    let job = jobs::read(&engine.db, key).await.or_sql()?;
    let is_current = |job: &Job| job.runner == round.runner && job.status() == Status::Running;
    let Some(job) = job.filter(is_current) else { return Ok(()) };
    let payer = sql_values::loaded::Holder::default().scope(payer_of(job.role));
    let helping = async {
        match work {
            Work::IndexScan | Work::IndexCheck => Box::pin(build(engine, job, &helper)).await,
            _ => sql_backup::job::help(engine, job, &helper).await,
        }
    };
    payer.charge(std::pin::pin!(helping)).await
}

/// Works on an index in a session like the runner's, because its expressions may call functions.
async fn build(engine: &Arc<SqlEngine>, job: Job, helper: &Helper) -> SqlResult<()> {
    let id = job.runner.unwrap_or_default();
    let Some(Runner { mut session, .. }) = Runner::new(engine, job.clone(), id).await? else {
        return Ok(());
    };
    session.find_schema_of_user().await?;
    session.running.started = engine.now();
    let result =
        sql_ddl::help_build(&mut session.statement_context()?.editor(), &job, helper).await;
    session.roll_back(&mut Collected::default())?;
    result
}
