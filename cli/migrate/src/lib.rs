//! `meridian migrate`: moves a live PostgreSQL database into Meridian.
//!
//! The command runs attempts. Each connects, claims the [`state`] in the target, and continues with
//! the stored phase. A kill, a lost connection, a conflict and an unknown commit outcome are all
//! handled in that one way.
//!
//! The modules are listed in reading order.

#![expect(clippy::disallowed_methods, reason = "a client: it has a clock of its own")]

// Its `eprint` and `eprintln` replace the standard macros throughout this crate.
#[macro_use]
extern crate cli_client;

mod options;
mod text;

mod connection;
mod findings;

mod locale;
mod roles;
mod scope;
mod search_path;

mod state;
mod tables;

mod as_owner;
mod batch;
mod bodies;
mod definitions;
mod distribution;
mod history;
mod large_objects;
mod progress;
mod read_only;
mod refused;

mod migration;
mod rows;
mod slot;

mod dump;
mod fallback;
mod follow;
mod mismatch;
mod reconcile;
mod recovery;
mod status;

mod copy;
mod load;
mod ready;
mod trial;
mod unlogged;

mod check;
mod cutover;
mod ending;
mod partitions;

use std::cell::{Cell, RefCell};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use cli_client::signals::shutdown_signal;
use tokio::runtime::Runtime;

use self::connection::{Endpoint, Interruption, Rejection, is_transient};
use self::definitions::{Definitions, PartitionChanges, SchemaChange};
use self::findings::Findings;
use self::migration::{Job, Migration};
use self::partitions::InUse;
use self::ready::Request;
use self::scope::Scope;
use self::state::{Phase, State};
use self::text::print;

pub use self::options::Migrate;

/// How many attempts in a row may fail without progress. Their delays add up to about a minute.
const MAX_FAILURES: u32 = 15;
const FIRST_DELAY: Duration = Duration::from_millis(100);
const MAX_DELAY: Duration = Duration::from_secs(6);

/// How long the questions to the source may take when the command ends.
const FAREWELL_TIMEOUT: Duration = Duration::from_secs(10);

/// The time between two looks at the source, beside the work.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

/// How an attempt ended.
enum Outcome {
    Exit(ExitCode),
    /// Another command has had its turn.
    Resume,
}

const SUCCESS: Outcome = Outcome::Exit(ExitCode::SUCCESS);

/// Runs the command: a check, a migration, or a step of one.
pub fn run(runtime: &Runtime, options: &Migrate) -> anyhow::Result<ExitCode> {
    runtime.block_on(async {
        let source = Endpoint::new("source", &options.from, !options.no_password).await?;
        let (target, is_new) = Box::pin(locale::open_target(options, &source)).await?;
        let job = Job {
            options,
            source,
            target,
            name: RefCell::new(None),
            failures: Cell::new(0),
            cutovers: Cell::new(0),
            is_verified: Cell::new(false),
            is_recopy_due: Cell::new(!options.recopy.is_empty()),
            refusal: RefCell::new(None),
            recopies: RefCell::default(),
            pause: RefCell::new(None),
        };
        fallback::address(&job.target.config, options.fallback_connection.as_deref())?;
        let outcome = tokio::select! {
            outcome = Box::pin(repeat_attempts(&job)) => outcome,
            _ = shutdown_signal() => Err(anyhow!("interrupted")),
        };
        end_pause(&job).await;
        let outcome = match outcome {
            Err(error) => Err(explain(&job, error).await),
            outcome => outcome,
        };
        warn_of_leftovers(&job, outcome.is_err()).await;
        if is_new && job.name.take().is_none() {
            Box::pin(locale::drop_if_unused(job.target)).await;
        }
        outcome
    })
}

async fn repeat_attempts(job: &Job<'_>) -> anyhow::Result<ExitCode> {
    loop {
        let outcome = tokio::select! {
            outcome = Box::pin(attempt(job)) => outcome,
            outcome = Box::pin(watch_source(job)) => outcome,
        };
        let outcome = match outcome {
            Err(error) if !is_transient(&error) => {
                Err(Box::pin(blame_partitions(job, error)).await)
            }
            outcome => outcome,
        };
        match outcome {
            Ok(Outcome::Exit(code)) => return Ok(code),
            Ok(Outcome::Resume) => {}
            Err(error) if is_transient(&error) && job.failures.get() < MAX_FAILURES => {
                eprintln!("Trying again, because {error:#}");
                end_pause(job).await;
                let failures = job.failures.replace(job.failures.get() + 1);
                tokio::time::sleep(MAX_DELAY.min(FIRST_DELAY * (1 << failures))).await;
            }
            Err(error) if recovery::may_overcome(&error) && !job.options.switch_back => {
                end_pause(job).await;
                job.refusal.replace(Some(error));
            }
            Err(error) => return Err(error),
        }
    }
}

/// Protects the source while an attempt is busy, perhaps for hours. It unpublishes a table that loses
/// its key, whose updates the source rejects until then. It ends the attempt when the source shuts
/// down, which would otherwise wait until the stream has been applied.
async fn watch_source(job: &Job<'_>) -> anyhow::Result<Outcome> {
    tokio::time::sleep(WATCH_INTERVAL).await;
    let mut source = job.source.connect().await?;
    loop {
        let name = job.name.borrow().clone().unwrap_or_default();
        match slot::unpublish_unidentified(&mut source, &name).await {
            Err(error) if error.is::<Interruption>() => return Err(error),
            // Any other error comes from a concurrent change. The next round sees its result.
            _ => tokio::time::sleep(WATCH_INTERVAL).await,
        }
    }
}

async fn attempt(job: &Job<'_>) -> anyhow::Result<Outcome> {
    let options = job.options;
    let mut target = job.connect_to_target().await?;
    let (mut source, identity) = job.connect_to_source().await?;
    let only_reads = options.check || options.status;
    if !only_reads {
        job.lock(&mut target).await?;
    }
    let scope = Scope::of(options);
    match State::read(&mut target).await? {
        Some(state) => {
            ensure!(state.source == identity, "the target holds a migration from another database");
            ensure!(!options.check, "the target already holds a migration. See --status");
            ensure!(
                scope == state.scope || scope == Scope::default(),
                "the migration excludes {}. To change that, run the command with --abandon, and \
                 start again",
                state.scope.shown()
            );
            ensure!(
                options.distribute_by.is_none() || options.distribute_by == state.tenant,
                "the migration began with another --distribute-by, or without it. To change that, \
                 run the command with --abandon, and start again"
            );
            if options.status {
                return status::show(&mut source, &mut target, &state).await.map(|()| SUCCESS);
            }
        }
        // The last attempt has removed the state, with an unknown outcome.
        None if job.name.borrow().is_some() && (options.abandon || options.finish) => {
            return Ok(SUCCESS);
        }
        None if job.name.borrow().is_some() => bail!("another command has ended the migration"),
        None if options.status || options.abandon || options.finish || options.switch_back => {
            bail!("the target holds no migration")
        }
        None => {
            eprintln!("Checking the source and its schema.");
            let findings = Box::pin(check::run(&job.source, &mut target, options)).await?;
            print(&findings.report());
            if findings.has_refusals() {
                return Ok(Outcome::Exit(ExitCode::FAILURE));
            } else if options.check {
                return Ok(SUCCESS);
            }
            State::create(&mut target, &identity, scope, options.distribute_by.clone()).await?;
        }
    }
    let state = State::claim(&mut target).await?.context("the migration's state is gone")?;
    job.name.replace(Some(state.name()));
    let definitions = Definitions::default();
    let partitions = PartitionChanges::default();
    let mut migration =
        Migration { job, source, target, state, tables: Vec::new(), definitions, partitions };
    if migration.state.phase == Phase::Cleanup && (options.switch_back || options.finish) {
        cutover::clean_up(&mut migration, None).await?;
    }
    if options.abandon {
        ending::abandon(&mut migration).await?;
    } else if options.switch_back {
        ending::switch_back(&mut migration).await?;
    } else if options.finish {
        ending::finish(&mut migration).await?;
    } else {
        return Box::pin(resume(migration)).await;
    }
    Ok(SUCCESS)
}

/// Runs the phases that remain.
async fn resume(mut migration: Migration<'_>) -> anyhow::Result<Outcome> {
    let job = migration.job;
    let mut paused = None;
    if migration.state.phase == Phase::Pause {
        cutover::revert(&mut migration).await?;
    }
    let Migration { source, target, state, .. } = &mut migration;
    if (Phase::Schema..=Phase::Follow).contains(&state.phase) {
        history::ensure_unbroken(source, target, state).await?;
    } else if matches!(state.phase, Phase::Cleanup | Phase::Done) {
        cutover::ensure_source_is_stopped(source, state).await?;
    }
    if job.options.fallback && !migration.state.has_fallback {
        add_fallback(&mut migration).await?;
    }
    if job.is_recopy_due.get() {
        recovery::recopy(&mut migration).await?;
        job.is_recopy_due.set(false);
    }
    // Another command may have cut over meanwhile.
    if let Some(error) = job.refusal.take().filter(|_| migration.state.phase <= Phase::Follow) {
        recovery::overcome(&mut migration, error).await?;
    }
    loop {
        if (Phase::Schema..=Phase::Follow).contains(&migration.state.phase) {
            migration.read_tables().await?;
        }
        if (Phase::Copy..=Phase::Follow).contains(&migration.state.phase) {
            if !migration.partitions.outdated.is_empty() {
                Box::pin(partitions::drop_outdated(&mut migration)).await?;
                continue;
            }
            Box::pin(load::copy_missing(&mut migration)).await?;
        }
        match migration.state.phase {
            Phase::Prepare => copy::prepare(&mut migration).await?,
            Phase::Schema => copy::create_schema(&mut migration).await?,
            Phase::Copy => migration.state.enter(&mut migration.target, Phase::Constraints).await?,
            Phase::Constraints | Phase::Follow if !migration.partitions.new.is_empty() => {
                Box::pin(partitions::adopt(&mut migration)).await?;
            }
            Phase::Constraints => copy::add_constraints(&mut migration).await?,
            Phase::Follow if job.options.cutover || ready::is_confirmed() => {
                paused = Some(Box::pin(cutover::run(&mut migration)).await?);
            }
            Phase::Follow if !job.is_verified.get() => {
                Box::pin(cutover::verify(&mut migration)).await?;
                job.is_verified.set(true);
            }
            Phase::Follow if job.options.exit_when_ready => {
                print("Ready. The same command with --cutover cuts over.");
                return Ok(SUCCESS);
            }
            Phase::Follow => {
                if let Request::OtherCommand = ready::follow(&mut migration).await? {
                    eprintln!("Another command is cutting over. Waiting for it.");
                    return migration.give_turn().await.map(|()| Outcome::Resume);
                }
            }
            Phase::Pause => cutover::revert(&mut migration).await?,
            Phase::Cleanup => {
                return cutover::clean_up(&mut migration, paused).await.map(|()| SUCCESS);
            }
            Phase::Done => {
                let is_stopped = read_only::marker(&mut migration.target).await?.is_some();
                ensure!(!is_stopped, "switching back was interrupted. Repeat --switch-back");
                cutover::announce(migration.state.has_fallback);
                return Ok(SUCCESS);
            }
            Phase::Reopen => bail!("switching back was interrupted. Repeat --switch-back"),
            Phase::SwitchedBack => {
                bail!("the source has taken over again. --abandon drops the copy")
            }
            Phase::Abandon => bail!("abandoning was interrupted. Repeat --abandon"),
        }
    }
}

/// Records that the cutover must set up a fallback. Later commands need not repeat the flag.
async fn add_fallback(migration: &mut Migration<'_>) -> anyhow::Result<()> {
    let Migration { source, target, state, .. } = migration;
    ensure!(state.phase <= Phase::Follow, "it is too late for --fallback");
    let mut findings = Findings::default();
    let tables = tables::read(source, &state.scope).await?;
    fallback::check(source, target, &tables, &state.scope, &mut findings).await?;
    ensure!(!findings.has_refusals(), "--fallback is not possible:\n{}", findings.report());
    state.begin(target).await?;
    state.has_fallback = true;
    state.commit(target).await
}

/// Lets applications write again after a failed attempt to move them.
async fn end_pause(job: &Job<'_>) {
    let Some(owner) = job.pause.take() else { return };
    let server = if job.options.switch_back { &job.target } else { &job.source };
    let lift = async {
        let mut connection = server.connect().await?;
        anyhow::Ok(read_only::lift(&mut connection, &owner).await?.then_some(connection.name))
    };
    match lift.await {
        Ok(None) => {}
        Ok(Some(name)) => eprintln!("Nothing was switched. The {name} accepts writes again."),
        Err(error) => {
            eprintln!("Writes may still be stopped. Repeat the command. Cause: {error:#}")
        }
    }
}

/// Compares the source's schema with the stored one, unless the phase makes that irrelevant.
async fn compare_schema(job: &Job<'_>) -> anyhow::Result<PartitionChanges> {
    let mut target = job.target.connect().await?;
    match State::read(&mut target).await? {
        Some(state) if (Phase::Schema..=Phase::Pause).contains(&state.phase) => {
            let expected = Definitions::stored(&mut target).await?;
            definitions::compare(&mut job.source.connect().await?, &state, &expected).await
        }
        _ => Ok(PartitionChanges::default()),
    }
}

/// Makes an error transient if a partition is outdated. Reading a dropped one fails, and so does
/// writing its later rows to the default partition.
async fn blame_partitions(job: &Job<'_>, error: anyhow::Error) -> anyhow::Error {
    let Migrate { abandon, switch_back, finish, .. } = job.options;
    if job.name.borrow().is_none() || *abandon || *switch_back || *finish || error.is::<InUse>() {
        return error;
    }
    // The comparison may be slow, so applications must not wait for it.
    end_pause(job).await;
    match tokio::time::timeout(FAREWELL_TIMEOUT, compare_schema(job)).await {
        Ok(Ok(changes)) => changes.ensure_none_outdated().err().unwrap_or(error),
        _ => error,
    }
}

/// Replaces an error by the schema change that caused it, if there was one.
async fn explain(job: &Job<'_>, error: anyhow::Error) -> anyhow::Error {
    let Some(name) = job.name.borrow().clone() else { return error };
    let look = async {
        slot::unpublish_unidentified(&mut job.source.connect().await?, &name).await?;
        if error.is::<Rejection>() {
            compare_schema(job).await?;
        }
        anyhow::Ok(())
    };
    match tokio::time::timeout(FAREWELL_TIMEOUT, look).await {
        Ok(Err(cause)) if cause.is::<SchemaChange>() => cause,
        _ => error,
    }
}

/// Says what the command leaves in the source.
async fn warn_of_leftovers(job: &Job<'_>, has_failed: bool) {
    let Some(name) = job.name.borrow().clone() else { return };
    let look = async {
        let mut source = job.source.connect().await?;
        let size = slot::retained(&mut source, &name).await?;
        anyhow::Ok((size, read_only::marker(&mut source).await?.is_some()))
    };
    let (size, is_read_only) = match tokio::time::timeout(FAREWELL_TIMEOUT, look).await {
        Ok(Ok(found)) => found,
        _ => (Some("an unknown amount".to_owned()), false),
    };
    let Some(size) = size else { return };
    if is_read_only && has_failed {
        eprintln!("The source is read-only. Repeat the command to finish or revert the cutover.");
    }
    eprintln!(
        "The source's slot {name} retains {size} of WAL, and more until the migration resumes. This \
         can fill the source's disk. Repeat the command to resume, or add --abandon. Without the \
         target, run this in the source:\n  \
         SELECT pg_drop_replication_slot('{name}'); DROP PUBLICATION {name}; \
         DROP SCHEMA IF EXISTS {name} CASCADE;"
    );
}
