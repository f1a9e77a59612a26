//! Finds the generated columns and index expressions that a user's code computes from OIDs.
//!
//! That code can run only in the published database. The publication therefore marks those columns as
//! stale, which keeps statements from the table, and creates a job that computes them. The RESTORE
//! awaits it. `rekey` itself computes built-in expressions.

use std::time::Duration;

use sql_catalog::descriptor::definition::{FIRST_USER_OID, map_oid_constants};
use sql_catalog::descriptor::{ColumnDescriptor, TableDescriptor, TableId};
use sql_parse::mentions_column;
use sql_records::jobs::{self, Job, JobKey, Progress, Recomputation, Task};
use sql_rows::OrSql;
use sql_statement::context::StatementContext;
use sql_statement::engine::SqlEngine;
use sql_statement::generation::Generation;
use sql_values::error::SqlResult;
use sql_values::types::SqlType;

use crate::errors::{listed, refused};
use crate::rewrite::{Rewriter, holds};
use crate::selection::{self, Descriptors};
use crate::state::RestorePlan;

/// The polling interval for a job.
const POLL: Duration = Duration::from_millis(20);

/// Returns the columns that may keep values from the source until a job computes them.
pub(crate) fn stale_columns(table: &TableDescriptor) -> Vec<&ColumnDescriptor> {
    let mut stale = Vec::new();
    if table.is_partitioned() {
        return stale;
    }
    let mut changed =
        Vec::from_iter(table.columns.iter().filter(|it| holds(it.ty, &SqlType::is_named)));
    for (at, column) in table.columns.iter().enumerate() {
        let Some(text) = table.generation(column) else { continue };
        let mut has_constant = false;
        map_oid_constants(&text, |ty, oid| {
            has_constant |= ty.is_named() && oid >= FIRST_USER_OID;
            None
        });
        if has_constant || changed.iter().any(|it| mentions_column(&text, &it.name)) {
            changed.push(column);
            stale.extend(Generation::of(table, at).is_none().then_some(column));
        }
    }
    stale
}

/// Creates the jobs in the publishing transaction. Each has the ID of its table.
pub(crate) fn create_jobs(
    cx: &mut StatementContext<'_>,
    restore: &Job,
    plan: &RestorePlan,
    tables: &[(&TableDescriptor, &TableDescriptor)],
) -> SqlResult<()> {
    for (_, table) in tables.iter().filter(|_| !plan.skips_recomputation) {
        let columns = Vec::from_iter(table.layout.stale.iter().map(|id| u32::from(id.0)));
        if columns.is_empty() {
            continue;
        }
        let now = cx.session.engine.now();
        let job = Job {
            id: table.id.0,
            database: table.database.0,
            table: table.id.0,
            task: Some(Task::Recompute(Recomputation { columns })),
            description: format!("recompute {}.{} for its new OIDs", table.schema, table.name),
            role: restore.role,
            user: restore.user.clone(),
            // The last step does all the work.
            progress: Progress { is_through: true, ..Progress::default() },
            created: now,
            modified: now,
            ..Job::default()
        };
        jobs::put(&mut cx.open.txn, &job).or_sql()?;
        cx.open.jobs.push((job.key(), false));
    }
    Ok(())
}

/// Waits until a job has ended, and returns its record unless that is gone.
pub(crate) async fn wait_for(engine: &SqlEngine, key: JobKey) -> Option<Job> {
    loop {
        match jobs::read(&engine.db, key).await {
            Ok(job) if job.as_ref().is_none_or(Job::has_ended) => return job,
            Ok(_) | Err(_) => engine.env.clock.sleep(POLL).await,
        }
    }
}

/// The jobs that follow a restore.
#[derive(Default)]
pub(crate) struct Recomputations(Vec<u32>);

impl Recomputations {
    /// Predicts the jobs for some of the restored objects, whose new IDs `rewriter` has.
    pub(crate) fn add(&mut self, restored: &Descriptors, rewriter: &Rewriter) {
        let stale = selection::relations(restored).filter(|old| !stale_columns(old).is_empty());
        self.0.extend(stale.map(|old| rewriter.mapped(old.id.0)));
    }

    /// Waits for the jobs, and fails if one has failed. The objects exist by now, so cancelling the
    /// statement leaves the jobs running.
    pub(crate) async fn wait(&self, engine: &SqlEngine) -> SqlResult<()> {
        let mut failures = Vec::new();
        for id in self.0.iter().copied() {
            if let Some(job) = wait_for(engine, JobKey { table: TableId(id), id }).await
                && let Some(error) = job.error()
            {
                failures.push(format!("could not {}: {}", job.description, error.message));
            }
        }
        if failures.is_empty() {
            return Ok(());
        }
        Err(refused(listed(&failures))
            .detail("The objects are restored, but these tables cannot be used yet.")
            .hint("A query of each names the index or column to create again."))
    }
}
