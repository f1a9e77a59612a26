//! Runs EXPLAIN for a planned statement.

use std::collections::BTreeSet;
use std::time::Duration;

use sql_exec::profile::Profile;
use sql_parse::{ExplainFormat, ExplainOptions};
use sql_plan::Plan;
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::{RunMode, StatementContext};

/// Returns the value of each result row. With ANALYZE, runs the plan and discards its rows.
#[txn::boxed]
pub async fn explain(
    cx: &mut StatementContext<'_>,
    plan: &Plan,
    params: &[Datum],
    options: &ExplainOptions,
    planning_time: Duration,
) -> SqlResult<Vec<Datum>> {
    cx.check_needs(plan).await?;
    let functions = sql_functions::registry();
    let prefers_legacy = cx.session.settings.get("explain_format").as_deref() == Some("legacy");
    if options.format == ExplainFormat::Legacy
        || options.format == ExplainFormat::Text && prefers_legacy && !options.analyze
    {
        return Ok(sql_plan::explain::explain(plan, functions)
            .into_iter()
            .map(Datum::text)
            .collect());
    }
    let estimates = sql_planner::estimates(plan, &cx.view(&BTreeSet::new()), functions);
    let env = &cx.session.engine.env;
    let mut profile = Profile::new(options.timing.then(|| env.clone()));
    let mut summary = vec![("Planning Time", planning_time)];
    if options.analyze {
        let started = env.clock.monotonic();
        Box::pin(cx.execute(params, plan, RunMode::Profile(&mut profile))).await?;
        summary.push(("Execution Time", env.clock.monotonic().saturating_sub(started)));
    }
    if !options.summary {
        summary.clear();
    }
    Ok(crate::explain::render(plan, &estimates, &profile, &summary, options))
}
