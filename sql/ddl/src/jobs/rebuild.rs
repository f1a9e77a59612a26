//! Online index builds and rewrites by ingestion.
//!
//! ```text
//!  statement: version n + 1   writers record the keys of changed rows in a *change log*
//!        job: fill            the rows get the values of index expressions (`index_values`)
//!             scan            one snapshot, sorted and ingested into staged indexes, validated
//!             catch up        rounds that bring the logged rows to a later snapshot
//!             version n + 2   under the schema lock: the last round, then publication
//! ```
//!
//! Writers never touch the staged indexes, and the job locks no rows. Other nodes share a scan that
//! computes no values (`divided_scan`).
//!
//! - REBUILD-1. The staged indexes hold exactly the entries of the rows before the job's
//!   [`Checkpoint`], at its timestamp, and perhaps some of later rows at that timestamp. A repeated
//!   unique key is therefore a true duplicate, and any runner can continue.
//! - REBUILD-2. The first snapshot follows version n + 1, so every later write is in the log.
//!   TRUNCATE instead deletes the log, including a token that the job checks.
//! - REBUILD-3. The last round reads above a cutoff (SCHEMA-LOCK-7), so no write commits between it
//!   and the publication.
//! - REBUILD-4. The work under the schema lock has a bound that does not depend on the table. The job
//!   releases the lock if more is left.
//!
//! Writers also maintain the original indexes, so `backfill` can take over whenever ingestion is
//! impossible, keeps failing, or cannot keep up with the writers.

mod recipe;
mod rounds;
mod scan;
mod space;

use std::sync::Arc;

use bytes::Bytes;
use sql_catalog::descriptor::{IndexId, TableId};
use sql_catalog_store::level::Level;
use sql_catalog_store::staging::{Staging, change_log_of};
use sql_records::jobs::progress::{Counter, Phase};
use sql_records::jobs::{Checkpoint, Job, Status, Task};
use sql_rows::large::Loader;
use sql_rows::pages::Pages;
use sql_rows::{OrSql, Spans, pages};
use sql_statement::context::editor::{CatalogEditor, DataEditor};
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{Condition, TxnOptions};
use txn::{Mutant, Timestamp};

use self::recipe::Recipe;
use self::rounds::{Round, Rounds};
use self::scan::Scan;
use super::divided_scan::DividedScan;
use super::{backfill, completion};
use crate::catalog::Catalog;
use crate::change::{self, Table};
use crate::{definition, index_values, level};

/// Builds that a runner starts before it falls back to batches.
const MAX_ATTEMPTS: u32 = 3;
/// Failures that cost a scan its work since the same checkpoint, after which the build is abandoned.
const MAX_FAILURES: u32 = 5;
/// Pages that get the values of index expressions in one step.
const FILL_PAGES: usize = 32;
/// The job takes the schema lock after a round that reached the present with at most this many rows.
const FEW_CHANGES: usize = 1_000;
/// It also tries after this many rounds that have not gained on the writers.
const MAX_ROUNDS: u32 = 10;
/// The most rows of the rounds under the schema lock (REBUILD-4).
const MAX_LOCKED_CHANGES: usize = 5_000;
/// The job falls back to batches after it has found too many rows left this often.
const MAX_SETBACKS: u32 = 10;

/// A runner's attempts to do its job by ingestion.
#[derive(Default)]
pub struct Rebuild {
    /// The table that the other fields are about.
    table: Option<TableId>,
    build: Option<Box<Build>>,
    attempts: u32,
    failures: u32,
    /// A scan in pieces has met an error that only a scan in one piece can report.
    stays_whole: bool,
    /// A table, its rows that may still lack the values of the index's expressions, and the count of
    /// the others.
    unfilled: Option<(Table, Option<Pages>, Counter)>,
}

/// How a step of a build has ended.
enum Outcome {
    Continues,
    /// The staged indexes are of no further use.
    Spoiled,
    /// The writers are faster than the rounds.
    Outrun,
    Published,
}

impl Rebuild {
    /// Runs the job's next step and updates `job`. Returns false if the job must work in batches.
    #[txn::boxed]
    pub async fn step(&mut self, cx: &mut DataEditor<'_>, job: &mut Job) -> SqlResult<bool> {
        if self.table != Some(job.current_table()) {
            *self = Rebuild { table: Some(job.current_table()), ..Rebuild::default() };
        }
        let table = backfill::table_of_job(&mut Catalog::of(cx), job).await?.filter(|table| {
            table.layout.change_logs.contains(&change_log_of(job.id)) && job.progress.next.is_none()
        });
        let Some(recorded) = job.progress.checkpoint.as_deref().cloned() else {
            self.build = None;
            return self.begin(cx, job, table).await;
        };
        // The record decides if a step has failed, or its commit.
        self.build.take_if(|build| build.checkpoint != recorded);
        let outcome = match table.filter(|_| self.failures < MAX_FAILURES) {
            None => Outcome::Spoiled,
            Some(table) if self.build.is_some() => self.continue_build(cx, job, &table).await?,
            Some(table) => {
                self.build = Build::resume(cx, job, table, &recorded, self.stays_whole).await?;
                if self.build.is_some() { Outcome::Continues } else { Outcome::Spoiled }
            }
        };
        if let (Outcome::Continues, Some(build)) = (&outcome, &self.build) {
            if build.checkpoint != recorded {
                self.failures = 0;
            }
            return build.record(cx, job).map(|()| true);
        }
        completion::release_checkpoint(cx, job)?;
        job.progress.checkpoint = None;
        (self.build, self.failures) = (None, 0);
        match outcome {
            Outcome::Outrun => self.attempts = MAX_ATTEMPTS,
            Outcome::Published => finish(cx, job).await?,
            Outcome::Continues | Outcome::Spoiled => {}
        }
        Ok(true)
    }

    /// Takes a step towards a new build. Returns false if there will be none.
    async fn begin(
        &mut self,
        cx: &mut DataEditor<'_>,
        job: &mut Job,
        table: Option<Table>,
    ) -> SqlResult<bool> {
        if job.progress.next.is_none() {
            job.progress.rows = 0;
        }
        let Some(table) = table.filter(|_| self.attempts < MAX_ATTEMPTS) else { return Ok(false) };
        let Some(recipe) = Recipe::of(job, &table) else { return Ok(false) };
        if self.fill(cx, job, &table).await? {
            if backfill::transition_of(job, &table).is_some() {
                space::check(cx.session.engine, &table).await?;
            }
            self.attempts += 1;
            let build = Build::begin(cx, recipe, self.stays_whole).await?;
            self.build.insert(build).record(cx, job)?;
        }
        Ok(true)
    }

    async fn continue_build(
        &mut self,
        cx: &mut DataEditor<'_>,
        job: &mut Job,
        table: &Table,
    ) -> SqlResult<Outcome> {
        let Some(build) = self.build.as_mut().filter(|build| build.suits(job, table)) else {
            return Ok(Outcome::Spoiled);
        };
        let error = match build.step(cx, job).await {
            Ok(outcome) => {
                build.checkpoint.version = table.version;
                return Ok(outcome);
            }
            Err(error) => error,
        };
        let (is_divided, is_intact) = match &build.stage {
            Stage::Divided(_) => (true, true),
            Stage::Scan(scan) => (false, scan.is_intact),
            Stage::Rounds(_) => return spoiled_by(error),
        };
        // A unique key in two pieces causes an internal error, or wrong totals.
        let is_unclear = !self.stays_whole && error.state.as_str().starts_with("XX");
        if is_unclear || is_divided && definition::is_permanent(&error) {
            tracing::info!(state = error.state.as_str(), "repeating a build in one piece");
            self.stays_whole = true;
            self.attempts = self.attempts.saturating_sub(1);
            return Ok(Outcome::Spoiled);
        }
        self.failures += u32::from(is_divided || !is_intact);
        self.build.take_if(|_| !is_intact);
        if error.state == SqlState::SNAPSHOT_TOO_OLD { Ok(Outcome::Spoiled) } else { Err(error) }
    }

    /// Gives further rows the values of a new index's expressions. Returns true if none was left,
    /// so that any snapshot from now on has them all.
    async fn fill(&mut self, cx: &mut DataEditor<'_>, job: &Job, table: &Table) -> SqlResult<bool> {
        let index = backfill::building_of(job, table).map(|at| &table.building[at]);
        let columns = index.map(|it| index_values::left_to_job(table, it)).unwrap_or_default();
        if columns.is_empty() {
            return Ok(true);
        }
        // Another schema change may have copied the rows.
        self.unfilled.take_if(|(known, ..)| known.version != table.version);
        let engine = cx.session.engine;
        let tallies = &engine.monitor.tallies;
        let rows = Pages::new(Spans::of_rows(table));
        let start = || (table.clone(), Some(rows), tallies.count(job, None));
        let (_, unfilled, counter) = self.unfilled.get_or_insert_with(start);
        tallies.set_phase(job, Phase::Computing);
        // Rows that are written after this timestamp have their values (BACKFILL-6).
        engine.env.clock.reach(cx.open.txn.read_ts()).await;
        for _ in 0..FILL_PAGES {
            let Some(mut rest) = unfilled.clone() else {
                // The scan counts the same rows from zero.
                *counter = tallies.count(job, None);
                tallies.set_phase(job, Phase::Recorded);
                return Ok(true);
            };
            let mut source = pages::snapshot(&engine.db, engine.env.clock.now());
            let Some(page) = rest.next_group(&mut source, &Loader::new(table, None)).await? else {
                *unfilled = None;
                break;
            };
            let rows = page.to_vec().into_iter().map(|row| (row.key, row.value)).collect();
            index_values::fill(cx, (table, &columns), source, rows).await?;
            *unfilled = Some(rest);
            counter.add(page.len() as u64, 0);
            engine.env.pace().await;
            cx.session.interrupt.give_way().await?;
        }
        Ok(false)
    }
}

/// Abandons the build after an error that each repetition of its round would meet too.
fn spoiled_by(error: SqlError) -> SqlResult<Outcome> {
    let lasting =
        [SqlState::SNAPSHOT_TOO_OLD, SqlState::PROGRAM_LIMIT_EXCEEDED, SqlState::OUT_OF_MEMORY];
    if lasting.contains(&error.state) { Ok(Outcome::Spoiled) } else { Err(error) }
}

/// Ends the job in the transaction that has published its indexes, or else its current part.
async fn finish(cx: &mut DataEditor<'_>, job: &mut Job) -> SqlResult<()> {
    job.progress.is_through = true;
    if job.parts.is_empty() {
        completion::complete_job(cx, job).await?;
        job.set_status(Status::Succeeded);
    } else {
        // Writers maintain the published indexes until the job ends (JOB-PARTS-2).
        completion::drop_change_log(&mut Catalog::of(cx), job)?;
        job.advance(job.progress.clone());
    }
    Ok(())
}

enum Stage {
    Scan(Box<Scan>),
    Divided(Box<DividedScan>),
    Rounds(Box<Rounds>),
}

/// What a runner keeps in memory beside the job's checkpoint.
struct Build {
    recipe: Recipe,
    staging: Arc<Staging>,
    checkpoint: Checkpoint,
    stage: Stage,
    rounds_left: u32,
    setbacks: u32,
}

impl Build {
    async fn begin(
        cx: &mut CatalogEditor<'_>,
        recipe: Recipe,
        is_whole: bool,
    ) -> SqlResult<Box<Build>> {
        let engine = cx.session.engine;
        let replaced = recipe.replaced.clone();
        let staging = Staging::begin_for_job(&engine.leases, &recipe.table, replaced).await?;
        let mut checkpoint = Checkpoint {
            staging: staging.owner(),
            staged: staging.staged.iter().map(|id| id.0).collect(),
            version: recipe.table.version,
            unread: Some(Bytes::new()),
            ..Checkpoint::default()
        };
        engine.env.clock.reach(cx.open.txn.read_ts()).await;
        let mut txn = engine.db.begin(TxnOptions::default());
        txn.put(recipe.log.clone(), checkpoint.token()).or_sql()?;
        checkpoint.as_of = txn.commit().await.or_sql()?.raw();
        checkpoint.totals.written = checkpoint.as_of;
        let mut build = Build::at(cx, (recipe, staging), checkpoint, is_whole).await?;
        if let Stage::Scan(scan) = &mut build.stage {
            scan.is_only_writer = true;
        }
        Ok(build)
    }

    /// Continues from a checkpoint. Returns `None` if that is impossible.
    async fn resume(
        cx: &mut CatalogEditor<'_>,
        job: &Job,
        table: Table,
        checkpoint: &Checkpoint,
        is_whole: bool,
    ) -> SqlResult<Option<Box<Build>>> {
        let recipe = Recipe::of(job, &table).filter(|_| table.version == checkpoint.version);
        let Some(recipe) = recipe else { return Ok(None) };
        // The entries of rows after the checkpoint would differ from those that are stored.
        if checkpoint.unread.is_some() && !recipe.is_repeatable(cx).await? {
            return Ok(None);
        }
        let staged = checkpoint.staged.iter().map(|id| IndexId(*id)).collect();
        let ids = (recipe.replaced.clone(), staged);
        let staging = Staging::of_job(&cx.session.engine.leases, &table, ids, checkpoint.staging);
        if !staging.is_claimed(&mut cx.open.txn).await? {
            return Ok(None);
        }
        Build::at(cx, (recipe, staging), checkpoint.clone(), is_whole).await.map(Some)
    }

    async fn at(
        cx: &mut CatalogEditor<'_>,
        (recipe, staging): (Recipe, Arc<Staging>),
        checkpoint: Checkpoint,
        is_whole: bool,
    ) -> SqlResult<Box<Build>> {
        let latest = checkpoint.totals.written.max(checkpoint.as_of);
        cx.session.engine.env.clock.reach(Timestamp::from_raw(latest)).await;
        let mut divided = None;
        if checkpoint.unread.is_some() && recipe.is_plain() && !is_whole {
            divided = DividedScan::plan(cx, &recipe.table, &staging, &checkpoint).await?;
        }
        let stage = match divided {
            Some(divided) => Stage::Divided(Box::new(divided)),
            None if checkpoint.unread.is_none() => Stage::Rounds(Box::default()),
            None => {
                let has_pieces = !is_whole && recipe.is_repeatable(cx).await?;
                Stage::Scan(Box::new(Scan::new(cx, &recipe, &staging, &checkpoint, has_pieces)))
            }
        };
        let rounds_left = MAX_ROUNDS;
        Ok(Box::new(Build { recipe, staging, checkpoint, stage, rounds_left, setbacks: 0 }))
    }

    /// Puts the checkpoint into the job, and keeps what it depends on.
    fn record(&self, cx: &mut CatalogEditor<'_>, job: &mut Job) -> SqlResult<()> {
        let unrecorded = if let Stage::Scan(scan) = &self.stage { scan.rows } else { 0 };
        job.progress.rows = self.checkpoint.totals.rows + unrecorded;
        job.progress.checkpoint = Some(Box::new(self.checkpoint.clone()));
        self.staging.keep(&mut cx.open.txn, Timestamp::from_raw(self.checkpoint.as_of))
    }

    /// Returns whether the staged entries still suit the table's current descriptor.
    fn suits(&self, job: &Job, table: &Table) -> bool {
        Recipe::of(job, table).is_some_and(|recipe| recipe.is_like(&self.recipe))
    }

    async fn step(&mut self, cx: &mut DataEditor<'_>, job: &mut Job) -> SqlResult<Outcome> {
        let tallies = &cx.session.engine.monitor.tallies;
        match &mut self.stage {
            Stage::Scan(scan) => scan.step(cx, job, &self.recipe, &mut self.checkpoint).await?,
            Stage::Divided(divided) => {
                Box::pin(divided.step(cx, job, &mut self.checkpoint)).await?
            }
            Stage::Rounds(_) if self.rounds_left > 0 => {
                tallies.set_phase(job, Phase::CatchingUp);
                return self.catch_up(cx, job).await;
            }
            Stage::Rounds(_) => {
                tallies.set_phase(job, Phase::Locking);
                // More changes will have arrived if this fails.
                self.rounds_left = MAX_ROUNDS;
                return self.publish(cx, job).await;
            }
        }
        if self.checkpoint.unread.is_none() {
            self.stage = Stage::Rounds(Box::default());
        }
        Ok(Outcome::Continues)
    }

    /// See [`Rounds::run`].
    async fn round(
        &mut self,
        cx: &mut DataEditor<'_>,
        job: &Job,
        to: Timestamp,
        limit: Option<usize>,
    ) -> SqlResult<Round> {
        let Stage::Rounds(rounds) = &mut self.stage else {
            return Err(SqlError::internal("a round during the scan"));
        };
        let work = (&self.recipe, &*self.staging);
        Box::pin(rounds.run(cx, job, work, &mut self.checkpoint, (to, limit))).await
    }

    /// Runs a round beside the writers, and decides whether another should follow.
    async fn catch_up(&mut self, cx: &mut DataEditor<'_>, job: &Job) -> SqlResult<Outcome> {
        let clock = &cx.session.engine.env.clock;
        let lag = |checkpoint: &Checkpoint| {
            clock.now().wall_ms().saturating_sub(Timestamp::from_raw(checkpoint.as_of).wall_ms())
        };
        let before = lag(&self.checkpoint);
        let now = clock.now();
        let Round::Applied(rows) = self.round(cx, job, now, None).await? else {
            return Ok(Outcome::Spoiled);
        };
        let is_current = self.checkpoint.as_of >= now.raw();
        self.rounds_left = match is_current {
            true if rows <= FEW_CHANGES => 0,
            false if lag(&self.checkpoint) < before => MAX_ROUNDS.min(self.rounds_left + 1),
            _ => self.rounds_left - 1,
        };
        Ok(if self.rounds_left == 0 && !is_current { self.set_back() } else { Outcome::Continues })
    }

    fn set_back(&mut self) -> Outcome {
        self.setbacks += 1;
        self.rounds_left = MAX_ROUNDS;
        if self.setbacks < MAX_SETBACKS { Outcome::Continues } else { Outcome::Outrun }
    }

    /// Runs the last rounds (REBUILD-3, REBUILD-4), and puts the staged indexes into the descriptor.
    async fn publish(&mut self, cx: &mut DataEditor<'_>, job: &mut Job) -> SqlResult<Outcome> {
        let id = self.recipe.table.id;
        let adds_an_index = matches!(job.task, Some(Task::Index(_)));
        let level = if adds_an_index { Level::Writes } else { Level::Structure };
        Box::pin(level::lock_when_unused(cx, &[id], level)).await?;
        let open = &mut *cx.open;
        let old = open.catalog.keep_others_from(&mut open.txn, cx.schema_locks, id, level).await?;
        let old = change::as_relation(&old)?.clone();
        let token = open.txn.get(self.recipe.log.clone()).await.or_sql()?;
        open.txn.require(Condition::Unchanged(&self.recipe.log));
        if !self.suits(job, &old) || token != Some(self.checkpoint.token()) {
            return Ok(Outcome::Spoiled);
        }
        let now = cx.session.engine.env.clock.reach(open.txn.read_ts()).await;
        let skips = open.txn.gateway().mutation(Mutant::RebuildSkipsChanges);
        let mut left = MAX_LOCKED_CHANGES;
        while self.checkpoint.as_of < now.raw() && !skips {
            match self.round(cx, job, now, Some(left)).await? {
                Round::Applied(rows) => left -= rows,
                Round::TooLarge => return Ok(self.set_back()),
                Round::Impossible => return Ok(Outcome::Spoiled),
            }
        }
        let open = &mut *cx.open;
        let mut table = (*old).clone();
        open.txn.require(Condition::After(Timestamp::from_raw(self.checkpoint.totals.written)));
        open.catalog.publish(&mut open.txn, &mut table, &self.staging).await?;
        open.catalog.update(&mut open.txn, &old, table)?;
        if let (Some(Task::Index(id)), Some(staged)) = (&mut job.task, self.staging.staged.last()) {
            *id = staged.0;
        }
        Ok(Outcome::Published)
    }
}
