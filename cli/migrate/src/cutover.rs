//! Verifies the copy, and moves the writes from the source to Meridian.
//!
//! All rows are compared while applications still write. The pause then compares only what has
//! changed since, so its length does not grow with the database. One commit in the target decides
//! the cutover. Before it, any failure lets the source write again.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

use crate::connection::Connection;
use crate::follow::{Follower, Touched};
use crate::migration::Migration;
use crate::slot::{self, Snapshot};
use crate::state::{FINAL, IDENTITIES, Phase, SET_ASIDE, State};
use crate::tables::Table;
use crate::text::print;
use crate::{
    copy, distribution, fallback, history, large_objects, mismatch, read_only, recovery, unlogged,
};

/// Writes stop once catching up takes no longer than this.
const CAUGHT_UP: Duration = Duration::from_millis(500);
/// After this many rounds that were no shorter than the one before, catching up gains no more.
const SETTLED: u32 = 3;
/// After this many, the target is falling behind.
const MAX_SETBACKS: u32 = 5;

/// How long a script waits for the work that follows the cutover.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(2);

/// How often one command tries to cut over.
const MAX_CUTOVERS: u32 = 5;

/// Applies all that the source has committed so far.
async fn drain(migration: &mut Migration<'_>, follower: &mut Follower) -> anyhow::Result<()> {
    let end = history::mark(&mut migration.source, &migration.state).await?;
    follower.reach(migration, end).await
}

/// Drains repeatedly, until the pause would have as little to apply as it can.
async fn catch_up(migration: &mut Migration<'_>, follower: &mut Follower) -> anyhow::Result<()> {
    let mut setbacks = 0;
    let mut last = Duration::MAX;
    loop {
        let start = Instant::now();
        drain(migration, follower).await?;
        let time = start.elapsed();
        (setbacks, last) = (setbacks + u32::from(time >= last), time);
        if time <= CAUGHT_UP || setbacks >= SETTLED && time <= migration.job.options.max_pause / 4 {
            return Ok(());
        }
        ensure!(
            setbacks < MAX_SETBACKS,
            "Meridian stays {time:.1?} behind the source. Resume at a quieter time, or raise \
             --max-pause to more than four times that"
        );
    }
}

/// Copies what the stream does not carry.
async fn copy_unlogged(migration: &mut Migration<'_>) -> anyhow::Result<()> {
    let Migration { source, target, state, tables, .. } = migration;
    unlogged::copy_tables(source, target, tables, Some(state)).await?;
    large_objects::copy(source, target, Some(state)).await?;
    let excluded = state.scope.resolve(source).await?;
    unlogged::copy_sequences(source, target, &excluded).await
}

fn advice(table: &Table) -> String {
    format!(". Correct the cause, and run the command with --recopy {}", table.shown())
}

/// Compares all tables at one position, and brings everything else up to date. Returns the tables
/// that were truncated before they could be compared.
pub(crate) async fn verify(migration: &mut Migration<'_>) -> anyhow::Result<Touched> {
    eprintln!("Catching up with the source.");
    let mut follower = Follower::start(migration).await?;
    drain(migration, &mut follower).await?;
    let snapshot = Snapshot::take(&migration.job.source).await?;
    follower.reach(migration, snapshot.position).await?;
    // The target stays at this position. An unread stream would keep the source from shutting down.
    drop(follower);
    migration.ensure_same_schema().await?;
    eprintln!("Verifying the tables at position {}.", snapshot.position);
    let Migration { source, target, tables, .. } = migration;
    let mut skipped = Touched::new();
    for (at, table) in tables.iter().enumerate().filter(|(_, table)| table.is_logged) {
        if snapshot.open(source, table).await? {
            let checksum = mismatch::verify(source, target, table, None, &advice(table)).await?;
            source.run("COMMIT").await?;
            eprintln!("Verified {}: {checksum}", table.shown());
        } else {
            eprintln!("{} has just been truncated. The cutover verifies it.", table.shown());
            skipped.insert(at, None);
        }
    }
    drop(snapshot);
    copy::carry_roles(migration).await?;
    copy_unlogged(migration).await?;
    let Migration { job, source, state, .. } = migration;
    let excluded = state.scope.resolve(source).await?;
    let views = unlogged::materialized_views(source, &excluded).await?;
    // Only a new session has the settings that were just carried over as its defaults.
    unlogged::refresh(&mut job.connect_to_target().await?, &views).await?;
    Ok(skipped)
}

/// Cuts over, and returns when the writes stopped.
pub(crate) async fn run(migration: &mut Migration<'_>) -> anyhow::Result<Instant> {
    let job = migration.job;
    job.cutovers.set(job.cutovers.get() + 1);
    ensure!(job.cutovers.get() <= MAX_CUTOVERS, "the cutover was interrupted {MAX_CUTOVERS} times");
    let touched = verify(migration).await?;
    prepare_target(migration).await?;
    let mut follower = Follower::start(migration).await?;
    follower.touched = Some(touched);
    catch_up(migration, &mut follower).await?;
    migration.state.enter(&mut migration.target, Phase::Pause).await?;
    eprintln!("Stopping the source's writes.");
    let start = Instant::now();
    job.pause.replace(Some(migration.state.attempt()));
    let work = Box::pin(while_paused(migration, &mut follower));
    tokio::time::timeout(job.options.max_pause, work)
        .await
        .ok()
        .context("--max-pause has expired")??;
    // From here on, only the stored state can tell whether Meridian has taken over.
    job.pause.replace(None);
    migration.state.phase = Phase::Cleanup;
    migration.state.commit(&mut migration.target).await?;
    Ok(start)
}

/// Does what it can of the cutover before the pause.
async fn prepare_target(migration: &mut Migration<'_>) -> anyhow::Result<()> {
    let Migration { job, source, target, state, tables, .. } = migration;
    // The dump had the identities that the migration gave. A fallback still needs them.
    let identities = IDENTITIES.read(target).await?;
    for table in tables.iter() {
        if let Some(original) = identities.get(&table.oid.to_string()) {
            let identity = if state.has_fallback { "FULL" } else { original };
            target
                .run(&format!("ALTER TABLE ONLY {} REPLICA IDENTITY {identity}", table.name))
                .await?;
        }
    }
    if state.has_fallback {
        let address =
            fallback::address(&job.target.config, job.options.fallback_connection.as_deref())?;
        fallback::prepare(source, target, &state.name(), tables, &address).await?;
    }
    Ok(())
}

/// Stops the writes, drains and verifies. Leaves open the transaction that decides the cutover.
async fn while_paused(
    migration: &mut Migration<'_>,
    follower: &mut Follower,
) -> anyhow::Result<()> {
    let Migration { source, state, .. } = migration;
    let freezes =
        state.has_fallback && fallback::writes_as_superuser(source, &state.name()).await?;
    let excluded = state.scope.resolve(source).await?;
    read_only::impose(source, &state.attempt(), freezes, &excluded).await?;
    if freezes {
        fallback::check_frozen(source, &state.scope).await?;
    }
    drain(migration, follower).await?;
    copy_unlogged(migration).await?;
    let Migration { source, target, tables, .. } = migration;
    let touched = follower.touched.replace(Touched::new()).unwrap_or_default();
    for (at, keys) in &touched {
        let table = &tables[*at];
        mismatch::verify(source, target, table, keys.as_ref(), &advice(table)).await?;
    }
    eprintln!("Verified the last changes. Tables that had any: {}.", touched.len());
    migration.ensure_same_schema().await?;
    drain(migration, follower).await?;
    ensure!(
        follower.touched.as_ref().is_some_and(Touched::is_empty),
        "a session still writes to the source, as a replica or with disabled triggers"
    );
    let Migration { target, state, .. } = migration;
    if state.has_fallback {
        fallback::create_slot(target, &state.name()).await?;
    }
    state.begin(target).await?;
    for statement in [FINAL.read_list(target).await?, SET_ASIDE.read_list(target).await?].concat() {
        target.run(&statement).await?;
    }
    Ok(())
}

/// Reverts a cutover that was interrupted before it was decided.
pub(crate) async fn revert(migration: &mut Migration<'_>) -> anyhow::Result<()> {
    let Migration { source, target, state, .. } = migration;
    if read_only::lift(source, &state.name()).await? {
        eprintln!("The last cutover did not finish. The source accepts writes again.");
    }
    if state.has_fallback {
        fallback::remove(source, target, &state.name()).await?;
    }
    state.enter(target, Phase::Follow).await
}

/// Fails if the source has been able to accept writes since the cutover, which must then not be
/// announced again.
pub(crate) async fn ensure_source_is_stopped(
    source: &mut Connection,
    state: &State,
) -> anyhow::Result<()> {
    ensure!(
        read_only::marker(source).await?.is_some_and(|marker| marker.starts_with(&state.name())),
        "Meridian has taken over, but the source has since been restored or reopened, and accepts \
         writes that Meridian does not get. Stop its applications, and move those writes yourself. \
         --finish then keeps Meridian"
    );
    Ok(())
}

/// Announces the cutover, and removes the slot. `paused` is when this attempt stopped the writes.
pub(crate) async fn clean_up(
    migration: &mut Migration<'_>,
    paused: Option<Instant>,
) -> anyhow::Result<()> {
    let Migration { job, source, state, .. } = migration;
    // A restored source may lack the subscription, which `--finish` would only drop.
    if state.has_fallback && !job.options.finish {
        fallback::enable(source, &state.name()).await?;
    }
    if let Some(paused) = paused {
        print(&format!("Writes were paused for {:.2} s.", paused.elapsed().as_secs_f64()));
    }
    if !(job.options.switch_back || job.options.finish) {
        announce(state.has_fallback);
    }
    if !job.options.cutover {
        return release_source(migration).await;
    }
    // A script waits for the exit status to move its applications, so nothing may delay or spoil it.
    let outcome = tokio::time::timeout(CLEANUP_TIMEOUT, release_source(migration)).await;
    if let Err(error) = outcome.context("it takes too long").flatten() {
        eprintln!("Run the command without --cutover to finish cleaning up the source: {error:#}");
    }
    Ok(())
}

async fn release_source(migration: &mut Migration<'_>) -> anyhow::Result<()> {
    let Migration { source, target, state, .. } = migration;
    slot::remove(source, &state.name()).await?;
    history::remove(source, &state.name()).await?;
    slot::restore_identities(source, IDENTITIES.read(target).await?).await?;
    recovery::validate_checks(target).await?;
    // The changes were applied without their foreign keys, which makes scans by those read all shards.
    distribution::apply(target, state).await?;
    state.enter(target, Phase::Done).await
}

pub(crate) fn announce(has_fallback: bool) {
    print("Cut over. Point applications at Meridian. The source is read-only.");
    if has_fallback {
        print("The source follows Meridian. --switch-back returns to it, and --finish ends that.");
    }
}
