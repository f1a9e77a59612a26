//! Runs the migration of the catalog ([`sql_catalog_store::migration`]): for all databases when the node
//! starts and when the cluster version rises, and for one when the node has restored objects in it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use sql_catalog::descriptor::Descriptor;
use sql_catalog::descriptor::database::{Database, DatabaseId};
use sql_catalog_store::databases;
use sql_catalog_store::migration::{self, Plan, Step};
use sql_ddl::definition::is_permanent;
use sql_ddl::migration::report;
use sql_statement::sinks::Collected;
use sql_values::error::{SqlResult, SqlState};
use txn::db::TxnOptions;

use crate::session::{Session, SqlEngine};

/// The first and the longest pause between attempts.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
/// How often a node without work looks at its cluster version, which costs no request.
const IDLE_PAUSE: Duration = Duration::from_secs(5);

/// Runs the migration in the background until the engine is dropped.
pub(super) fn spawn(engine: &Arc<SqlEngine>) {
    let weak = Arc::downgrade(engine);
    let env = engine.env.clone();
    let requests = engine.leases.migration.clone();
    requests.set_binding(true);
    let task = async move {
        // The version at which all databases were last examined, and those that still have work.
        let mut examined = None;
        let mut due = BTreeSet::new();
        let mut pause = FIRST_PAUSE;
        while let Some(engine) = weak.upgrade() {
            let version = Some(engine.db.version().active());
            due.append(&mut requests.take());
            let takes_all = examined != version;
            if takes_all || !due.is_empty() {
                match Box::pin(migrate(&engine, takes_all, &due)).await {
                    Ok(unfinished) => (examined, due) = (version, unfinished),
                    Err(error) => tracing::debug!(%error, "retrying the migration"),
                }
            }
            drop(engine);
            let is_done = examined == version && due.is_empty();
            env.clock.timeout(if is_done { IDLE_PAUSE } else { pause }, requests.wait()).await;
            pause = if is_done { FIRST_PAUSE } else { LONGEST_PAUSE.min(2 * pause) };
        }
    };
    engine.env.tasks.spawn("migration", Box::pin(task));
}

/// Migrates all databases or the `due` ones. Returns those that need another attempt.
async fn migrate(
    engine: &Arc<SqlEngine>,
    takes_all: bool,
    due: &BTreeSet<DatabaseId>,
) -> SqlResult<BTreeSet<DatabaseId>> {
    if engine.leases.migration.is_binding() {
        migration::cancel_builds(&engine.leases, engine.now()).await?;
    }
    let mut all = databases::all(&mut engine.db.begin(TxnOptions::default())).await?;
    all.retain(|database| takes_all || due.contains(&database.id));
    let mut planned = Vec::new();
    let mut unfinished = BTreeSet::new();
    let mut is_bound = true;
    // Binding comes first in every database, because schema changes pay for it until it ends.
    for database in all {
        match Box::pin(prepare(engine, &database)).await {
            Ok(has_plans) => planned.extend(has_plans.then_some(database)),
            Err(error) => {
                tracing::debug!(%error, database = database.name, "retrying the migration");
                // A damaged catalog must not keep the statements that repair it from running.
                is_bound &= error.state == SqlState::DATA_CORRUPTED;
                unfinished.insert(database.id);
            }
        }
    }
    if is_bound {
        engine.leases.migration.set_binding(false);
    }
    for database in planned {
        // The plans of all databases might not fit in memory.
        let all = read(engine, &database).await?;
        let plans = migration::plan(&all, sql_functions::registry(), engine.db.version());
        if let Err(error) = Box::pin(carry_out(engine, &database, &plans)).await {
            tracing::debug!(%error, database = database.name, "retrying the migration");
            unfinished.insert(database.id);
        }
    }
    Ok(unfinished)
}

async fn read(engine: &SqlEngine, database: &Database) -> SqlResult<Vec<Descriptor>> {
    migration::read(&mut engine.db.begin(TxnOptions::default()), database.id).await
}

/// Binds a database's definitions and moves its comments. Returns whether further steps remain.
async fn prepare(engine: &Arc<SqlEngine>, database: &Database) -> SqlResult<bool> {
    let mut all = read(engine, database).await?;
    let built_ins = sql_functions::registry();
    let plans = migration::plan_binding(&all, built_ins);
    if !plans.is_empty() {
        Box::pin(carry_out(engine, database, &plans)).await?;
        all = read(engine, database).await?;
    }
    migration::move_comments(&engine.db, database.id, &all).await?;
    Ok(!migration::plan(&all, built_ins, engine.db.version()).is_empty())
}

/// Carries out as many plans as possible. Fails if one needs another attempt.
async fn carry_out(engine: &Arc<SqlEngine>, database: &Database, plans: &[Plan]) -> SqlResult<()> {
    let within = engine.within(database.clone()).await?;
    let mut session = Session::new(within, "root", &database.name, &[])?;
    session.running.changes_schema = true;
    let mut outcome = Ok(());
    for plan in plans {
        for step in plan.steps.iter().map(Some).chain([None]) {
            engine.env.throttle().await;
            let result = Box::pin(take_step(&mut session, plan, step)).await;
            let Err(error) = result.map_err(|error| session.failed(error)) else { continue };
            let is_final = is_permanent(&error) || error.state == SqlState::OUT_OF_MEMORY;
            let Some(step) = step.filter(|_| is_final) else {
                outcome = Err(error);
                break;
            };
            // MIGRATION-1. The error's message may quote rows, which the log must not show.
            let text = format!("not migrated (error {}): {}", error.state.as_str(), step.remedy());
            report(engine, &database.name, &plan.descriptor, &text);
        }
    }
    outcome
}

async fn take_step(session: &mut Session, plan: &Plan, step: Option<&Step>) -> SqlResult<()> {
    session.running.started = session.engine.now();
    sql_ddl::migration::run(&mut session.statement_context()?.editor_with(), plan, step).await?;
    session.commit(&mut Collected::default()).await
}
