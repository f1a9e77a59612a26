//! Finds the generated columns and index expressions that a user's code computes from OIDs.
//!
//! That code can run only in the published database. The publication therefore creates a job for
//! each such table, which the statement awaits. `rekey` itself computes built-in expressions.

use std::time::Duration;

use sql_catalog::descriptor::definition::{FIRST_USER_OID, map_oid_constants};
use sql_catalog::descriptor::family::KeySource;
use sql_catalog::descriptor::{TableDescriptor, TableId};
use sql_parse::mentions_column;
use sql_rows::OrSql;
use sql_schema::jobs::{self, Job, JobKey, Progress, Recomputation, Task};
use sql_statement::context::StatementContext;
use sql_statement::engine::SqlEngine;
use sql_statement::generation::Generation;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::SqlType;

use crate::errors::warning;
use crate::rewrite::holds;
use crate::state::RestorePlan;

/// The polling interval for a job.
const POLL: Duration = Duration::from_millis(20);

/// Returns the IDs of the columns that keep values from the source until a job computes them.
fn stale_columns(plan: &RestorePlan, table: &TableDescriptor) -> Vec<u32> {
    let mut stale = Vec::new();
    if !plan.has_version_4 || table.is_partitioned() {
        return stale;
    }
    let follows = |ty: SqlType| ty.is_named() || ty == SqlType::Oid && plan.maps_plain_oids;
    let mut changed = Vec::from_iter(table.columns.iter().filter(|it| holds(it.ty, &follows)));
    for (at, column) in table.columns.iter().enumerate() {
        let Some(text) = table.generation(column) else { continue };
        let mut has_constant = false;
        map_oid_constants(&text, |ty, oid| {
            has_constant |= ty.is_named() && oid >= FIRST_USER_OID;
            None
        });
        if has_constant || changed.iter().any(|it| mentions_column(&text, &it.name)) {
            changed.push(column);
            stale.extend(Generation::of(table, at).is_none().then_some(u32::from(column.id.0)));
        }
    }
    stale
}

/// Warns of each table whose rows would have to move to other partitions.
pub(crate) fn partition_warnings(tables: &[(&TableDescriptor, &TableDescriptor)]) -> Vec<SqlError> {
    let mut warnings = Vec::new();
    for (table, _) in tables {
        let named = table.columns.iter().filter(|it| holds(it.ty, &SqlType::is_named));
        let mut key = table.family.partitioning.iter().flat_map(|by| &by.key);
        if key.any(|part| match &part.of {
            KeySource::Expression(text) => named.clone().any(|it| mentions_column(text, &it.name)),
            KeySource::Column(_) => false,
        }) {
            let text = format!("rows of table \"{}\" may lie in the wrong partitions", table.name);
            let detail = "Its partition key is an expression over OIDs, which have changed.";
            warnings.push(warning(text).detail(detail).hint("Insert the rows again."));
        }
    }
    warnings
}

/// Creates the jobs in the publishing transaction. Each has the ID of its table.
pub(crate) fn create_jobs(
    cx: &mut StatementContext<'_>,
    restore: &Job,
    plan: &RestorePlan,
    tables: &[(&TableDescriptor, &TableDescriptor)],
) -> SqlResult<()> {
    for (_, table) in tables {
        let columns = stale_columns(plan, table);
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

/// The jobs that follow a restore or a copy.
#[derive(Default)]
pub struct Recomputations(Vec<u32>);

impl Recomputations {
    /// Predicts the jobs of a plan that has its IDs.
    pub(crate) fn of(plan: &RestorePlan, tables: &[(&TableDescriptor, &TableDescriptor)]) -> Self {
        let new_ids = plan.new_ids();
        let stale = tables.iter().filter(|(old, _)| !stale_columns(plan, old).is_empty());
        let positions = stale.filter_map(|(old, _)| plan.old_ids.binary_search(&old.id.0).ok());
        Recomputations(positions.map(|at| new_ids[at]).collect())
    }

    /// Waits for the jobs, and returns a warning for each that has failed. The objects exist by now,
    /// so cancelling the statement leaves the jobs running.
    #[txn::boxed]
    pub async fn wait(&self, engine: &SqlEngine) -> Vec<SqlError> {
        let mut warnings = Vec::new();
        for id in self.0.iter().copied() {
            if let Some(job) = wait_for(engine, JobKey { table: TableId(id), id }).await
                && let Some(error) = job.error()
            {
                let text = format!("could not {}: {}", job.description, error.message);
                let hint = "Correct that, and run REINDEX or ALTER COLUMN ... SET EXPRESSION.";
                warnings.push(warning(text).hint(hint));
            }
        }
        warnings
    }
}
