//! Runs scripts on external servers, in real time and without injected faults.
//!
//! Each seed has a schema of its own at the start of the search path, so that the set-up can run
//! again. It is dropped afterwards.

use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, bail};
use tokio::time::{Instant, timeout};

use super::client::Site;
use super::run::Run;
use super::{ScriptOutcome, ScriptedWorkload};
use crate::live::Url;
use crate::report::printable;
use crate::sim::wire_client::WireClient;
use crate::sql_client::Servers;
use crate::world::TraceSink;

/// The limit for a login, and for creating or dropping the schema.
const MAX_STATEMENT: Duration = Duration::from_secs(30);
/// How long the last evaluation of an invariant is retried.
const MAX_SETTLE: Duration = Duration::from_secs(30);
/// The limit for one repetition of the journal.
const MAX_REPETITION: Duration = Duration::from_secs(120);

/// Runs a seed.
pub(super) fn run(
    workload: &ScriptedWorkload,
    url: &str,
    seed: u64,
    sink: Option<TraceSink>,
) -> Result<ScriptOutcome> {
    let url = Url::parse(url)?;
    in_schema(&url, seed, sink, async |site| {
        let run = Run::new(workload, site);
        let phases = Box::pin(async {
            run.set_up().await?;
            let verdict = run.load(Box::pin(async {})).await?;
            run.conclude(verdict)
        });
        let verdict = phases.await;
        let bugs = url.violations().into_iter();
        let bugs = bugs.map(|bug| format!("a bug in the server, not in the scripts: {bug}"));
        Ok(run.outcome(verdict, bugs.collect()))
    })
}

/// Runs `work` in a new schema.
pub(super) fn afresh<T>(
    url: &str,
    seed: u64,
    work: impl AsyncFnOnce(&Site<'_>) -> Result<T>,
) -> Result<T> {
    in_schema(&Url::parse(url)?, seed, None, async |site| {
        let ended = timeout(MAX_REPETITION, work(site)).await.ok();
        ended.with_context(|| format!("not done after {MAX_REPETITION:?}"))?
    })
}

fn in_schema<T>(
    url: &Url,
    seed: u64,
    sink: Option<TraceSink>,
    work: impl AsyncFnOnce(&Site<'_>) -> Result<T>,
) -> Result<T> {
    let micros = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_micros();
    let schema = format!("scripts_{}_{micros}", std::process::id());
    let prelude = format!(
        "SELECT set_config('search_path', \
         concat_ws(', ', '{schema}', nullif(current_setting('search_path'), '')), false);"
    );
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(Box::pin(async {
        let create = format!("CREATE SCHEMA {schema}");
        execute(url, &create).await.context("cannot create a schema for the run")?;
        let site =
            Site { servers: url, seed, start: Instant::now(), sink, prelude, settle: MAX_SETTLE };
        let result = work(&site).await;
        if let Err(error) = execute(url, &format!("DROP SCHEMA {schema} CASCADE")).await {
            eprintln!("warning: cannot drop the schema {schema}: {error:#}");
        }
        result
    }))
}

/// Runs a statement on the first server that accepts a session.
async fn execute(url: &Url, statement: &str) -> Result<()> {
    let mut refusal = String::new();
    for node in url.nodes() {
        match timeout(MAX_STATEMENT, WireClient::log_in(url, node)).await {
            Ok(Ok(mut session)) => {
                let answer = timeout(MAX_STATEMENT, session.query(statement)).await;
                let answer = answer.ok().context("the server does not answer")??;
                let Some((state, message)) = answer.error else { return Ok(()) };
                bail!("{state} {}", printable(&message));
            }
            Ok(Err(why)) => refusal = why,
            Err(_) => refusal = "the server does not answer".to_owned(),
        }
    }
    bail!("{}", printable(&refusal))
}
