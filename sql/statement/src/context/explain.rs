//! Runs EXPLAIN for a planned statement.

use std::time::Duration;

use sql_exec::Execution;
use sql_exec::profile::Profile;
use sql_parse::{ExplainOptions, ExplainSerialize};
use sql_plan::{Node, Plan};
use sql_planner::Estimates;
use sql_rows::Row;
use sql_settings::settings::Settings;
use sql_values::error::SqlResult;
use sql_values::types::{Datum, TextFormat};
use txn::db::WithPolicy;

use super::prepared::CallArguments;
use super::{RunMode, StatementContext};
use crate::explain::{Serialization, Summary};

/// What EXPLAIN has found out about a plan.
pub struct Explained(Estimates, Profile, Summary);

impl Explained {
    /// Returns the value of each result row. ANALYZE shows the cross-region `round_trips`.
    pub fn rows(
        self,
        plan: &Plan,
        options: &ExplainOptions,
        round_trips: Option<u64>,
    ) -> Vec<Datum> {
        let Explained(estimates, profile, mut summary) = self;
        summary.round_trips = round_trips.filter(|_| options.analyze);
        crate::explain::render(plan, &estimates, &profile, &summary, options)
    }
}

/// Examines a plan. With ANALYZE, runs the plan and discards its rows.
/// `arguments` are those of EXPLAIN EXECUTE, whose writes the plan does not see.
#[txn::boxed]
pub async fn explain(
    cx: &mut StatementContext<'_>,
    plan: &Plan,
    params: &[Datum],
    arguments: Option<&CallArguments>,
    options: &ExplainOptions,
    planning_time: Duration,
) -> SqlResult<Explained> {
    let Some(arguments) = arguments else {
        return examine(cx, plan, params, options, planning_time).await;
    };
    let explained =
        examine(&mut arguments.hiding_writes(cx), plan, params, options, planning_time).await;
    arguments.end(cx);
    explained
}

async fn examine(
    cx: &mut StatementContext<'_>,
    plan: &Plan,
    params: &[Datum],
    options: &ExplainOptions,
    planning_time: Duration,
) -> SqlResult<Explained> {
    cx.check_needs(plan).await?;
    let functions = sql_functions::registry();
    let estimates = sql_planner::estimates(plan, params, &cx.view(), functions);
    let env = &cx.session.engine.env;
    let mut profile = Profile::new(options.timing.then(|| env.clone()));
    let mut summary = Summary {
        settings: options.settings.then(|| planner_settings(cx.session.settings)).transpose()?,
        hints: hints(plan),
        plan_bytes: options.memory.then(|| crate::plan_cache::plan_bytes(plan)),
        planning_time: options.summary.then_some(planning_time),
        ..Summary::default()
    };
    if options.analyze {
        let started = env.clock.monotonic();
        summary.serialization = Box::pin(analyze(cx, plan, params, options, &mut profile)).await?;
        let took = env.clock.monotonic().saturating_sub(started);
        summary.execution_time = options.summary.then_some(took);
    }
    Ok(Explained(estimates, profile, summary))
}

/// Runs the plan, and measures the conversion of its rows if SERIALIZE asks for that.
async fn analyze(
    cx: &mut StatementContext<'_>,
    plan: &Plan,
    params: &[Datum],
    options: &ExplainOptions,
    profile: &mut Profile,
) -> SqlResult<Option<Serialization>> {
    let clock = &cx.session.engine.env.clock;
    let present = cx.session.settings.present();
    let text_format =
        TextFormat::new(&present.time_zone, cx.open.started).with_style(present.style);
    let mut measured =
        options.serialize.map(|format| Serialization { format, time: Duration::ZERO, bytes: 0 });
    let mut consume = |rows: &[Row]| {
        let Some(measured) = &mut measured else { return };
        let started = clock.monotonic();
        for row in rows {
            // A DataRow message has a count, and a length before each value.
            measured.bytes += 2 + 4 * plan.columns.len();
            for (value, column) in
                row.iter().zip(&plan.columns).filter(|(value, _)| !value.is_null())
            {
                measured.bytes += match measured.format {
                    ExplainSerialize::Text => value.to_text(column.ty, &text_format).len(),
                    ExplainSerialize::Binary => value.to_binary(column.ty).len(),
                };
            }
        }
        measured.time += clock.monotonic().saturating_sub(started);
    };
    let mut execution = Execution::new(plan, &cx.memory());
    let pin = cx.calls.pin;
    if pin.is_some() {
        execution.expect_hidden_writes(plan, &mut cx.open.txn)?;
    }
    cx.with_policy(pin)
        .execute(params, plan, RunMode::Profile(&mut execution, profile, &mut consume))
        .await?;
    Ok(measured)
}

/// Lists the statement's hints, and the indexes for which the plan does not follow them.
fn hints(plan: &Plan) -> Vec<(&'static str, String)> {
    let is_used = |name: &String| {
        let reads = |node: &Node| matches!(node, Node::Scan(scan) if sql_exec::access::index_used(scan).is_some_and(|it| it.name == *name));
        plan.ctes.iter().chain([&plan.root]).any(|root| root.contains(&reads))
    };
    let unmet =
        plan.options.indexes.iter().filter(|(name, is_preferred)| is_used(name) != *is_preferred);
    let unmet: Vec<_> = unmet
        .map(|(name, is_preferred)| {
            format!("{}index={name}", if *is_preferred { "" } else { "no_" })
        })
        .collect();
    let all = [("Hints", plan.options.hints.join(", ")), ("Hints Not Applied", unmet.join(", "))];
    all.into_iter().filter(|(_, list)| !list.is_empty()).collect()
}

/// Returns the settings that concern plans and differ from their built-in defaults.
fn planner_settings(settings: &Settings) -> SqlResult<Vec<(String, String)>> {
    const PREFIXES: [&str; 5] = ["cpu_", "enable_", "geqo", "jit", "parallel_"];
    const NAMES: [&str; 10] = [
        "debug_plan_without",
        "effective_cache_size",
        "from_collapse_limit",
        "join_collapse_limit",
        "plan_cache_mode",
        "random_page_cost",
        "scan_pushdown",
        "search_path",
        "seq_page_cost",
        "work_mem",
    ];
    let defaults = Settings::new(settings.user(), &[])?;
    let mut all = settings.all();
    all.retain(|(name, value)| {
        (NAMES.contains(&name.as_str()) || PREFIXES.iter().any(|it| name.starts_with(it)))
            && defaults.get(name).as_ref() != Some(value)
    });
    Ok(all)
}
