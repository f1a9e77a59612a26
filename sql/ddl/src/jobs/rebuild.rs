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
//! Writers never touch the staged indexes, and the job locks no rows. Other nodes share the scan of
//! an index build (`divided_scan`).
//!
//! - REBUILD-1. Between steps, the staged indexes hold exactly the entries of the scanned rows at
//!   one timestamp. A repeated unique key is therefore a true duplicate.
//! - REBUILD-2. The first snapshot follows version n + 1, so every later write is in the log.
//!   TRUNCATE instead deletes the log, including a token that the job checks.
//! - REBUILD-3. The last round reads above a cutoff (SCHEMA-LOCK-7), so no write commits between it
//!   and the publication.
//!
//! The state lives in the runner's memory, and a new runner starts over. Writers also maintain the
//! original indexes, so `backfill` can take over whenever ingestion is impossible or keeps failing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::channel::mpsc::{self, Receiver};
use futures::{SinkExt, StreamExt};
use sql_catalog::descriptor::{ColumnId, IndexDescriptor, IndexId, TableDescriptor};
use sql_catalog_store::level::Level;
use sql_catalog_store::staging::{Staging, change_log_of};
use sql_exec::bulk::{self, BulkWriter, KeyColumns, KeyPage};
use sql_records::jobs::progress::{Counter, Phase};
use sql_records::jobs::{Job, Status, Task};
use sql_rows::large::Loader;
use sql_rows::pages::Pages;
use sql_rows::{OrSql, Row, Spans, pages, row};
use sql_statement::context::editor::{CatalogEditor, DataEditor};
use sql_statement::engine::SqlEngine;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;
use txn::api::MAX_VALUE_BYTES;
use txn::db::{Access, Condition, Flush, TxnHandle, TxnOptions};
use txn::feed::FeedOptions;
use txn::{Mutant, Timestamp};

use super::divided_scan::DividedScan;
use super::{backfill, completion};
use crate::catalog::Catalog;
use crate::change::{self, Table};
use crate::{definition, index_values, ingestion, level, rows};

/// Builds that a runner starts before it falls back to batches.
const MAX_ATTEMPTS: u32 = 3;
/// Failed steps of a divided scan after which the build is abandoned.
const MAX_DIVIDED_FAILURES: u32 = 3;
/// Pages that are scanned between two progress reports, and that may wait in memory.
const STEP_PAGES: usize = 32;
/// A quick step goes on for this long, up to `STEP_PAGES_MAX`. Each report drains the pipeline, and
/// costs the engine a flush before the next ingestion.
const STEP_TIME: Duration = Duration::from_millis(500);
const STEP_PAGES_MAX: usize = 8 * STEP_PAGES;
/// The job takes the schema lock after a round with at most this many rows, or after `MAX_ROUNDS`.
const FEW_CHANGES: usize = 1_000;
const MAX_ROUNDS: u32 = 10;
/// A round with more bytes of keys than this abandons the build.
const MAX_CHANGED_BYTES: usize = 32 << 20;
/// Changed rows per transaction.
const CHUNK_ROWS: usize = 500;
/// How long a round waits for open transactions that have written to the log.
const LOG_TIMEOUT: Duration = Duration::from_secs(10);

/// What a job stages, and how it derives the entries from stored rows.
#[derive(PartialEq)]
struct Recipe {
    replaced: Vec<IndexId>,
    /// The hidden columns to compute.
    computed: Vec<ColumnId>,
    /// The mark of the staged rows (TRANSITION-3), if they become visible before their transition ends.
    mark: Option<i64>,
}

impl Recipe {
    /// Returns `None` if the job must work in batches.
    fn of(job: &Job, table: &TableDescriptor) -> Option<Recipe> {
        if let Some(transition) = backfill::transition_of(job, table) {
            // A transition that continues after the build needs the marks in the present rows.
            let continues = !job.parts.is_empty();
            let rewrites = continues || !transition.moves_rows;
            let mut replaced = Vec::from_iter(rewrites.then(|| table.primary_id()));
            replaced.extend(table.building.iter().map(|index| index.id));
            let computed = backfill::shadow_columns(transition).collect();
            return Some(Recipe {
                replaced,
                computed,
                mark: transition.mark.filter(|_| continues),
            });
        }
        let index = &table.building[backfill::building_of(job, table)?];
        // Another build may be reading the rows, or may overwrite their amendments.
        if table.building.len() > 1 && !index_values::left_to_job(table, index).is_empty() {
            return None;
        }
        Some(Recipe { replaced: vec![index.id], computed: Vec::new(), mark: None })
    }
}

/// A runner's attempts to do its job by ingestion.
#[derive(Default)]
pub struct Rebuild {
    build: Option<Box<Build>>,
    attempts: u32,
    /// A divided scan has met an error that only a scan on one node can report.
    stays_undivided: bool,
    /// A table, its rows that may still lack the values of the index's expressions, and the count of
    /// the others.
    unfilled: Option<(Table, Option<Pages>, Counter)>,
}

impl Rebuild {
    /// Runs the job's next step and updates `job`. Returns false if the job must work in batches.
    #[txn::boxed]
    pub async fn step(&mut self, cx: &mut DataEditor<'_>, job: &mut Job) -> SqlResult<bool> {
        let table = backfill::table_of_job(&mut Catalog::of(cx), job).await?.filter(|table| {
            table.layout.change_logs.contains(&change_log_of(job.id)) && job.progress.next.is_none()
        });
        self.build.take_if(|build| table.as_ref().is_none_or(|it| !build.is_valid(job, it)));
        if let Some(build) = &mut self.build {
            let is_divided = build.divided.is_some();
            match build.step(cx, job).await {
                // A unique key in two parts causes an internal error, or wrong totals.
                Err(error)
                    if is_divided
                        && (definition::is_permanent(&error)
                            || error.state.as_str().starts_with("XX")) =>
                {
                    tracing::info!(state = error.state.as_str(), "repeating a build on one node");
                    self.build = None;
                    self.stays_undivided = true;
                    self.attempts -= 1;
                }
                done => done?,
            }
            if job.progress.is_through {
                *self = Rebuild::default();
                job.advance(job.progress.clone());
            }
            return Ok(true);
        }
        if job.progress.next.is_none() {
            job.progress.rows = 0;
        }
        let Some(table) = table.filter(|_| self.attempts < MAX_ATTEMPTS) else { return Ok(false) };
        let Some(recipe) = Recipe::of(job, &table) else { return Ok(false) };
        if !self.fill(cx, job, &table).await? {
            return Ok(true);
        }
        self.attempts += 1;
        let mut build = Box::new(Build::begin(cx, job, table, recipe).await?);
        // A rewrite's values may differ if a part is repeated.
        let only_indexes = matches!(job.task, Some(Task::Index(_)));
        if only_indexes && !self.stays_undivided {
            build.divided =
                DividedScan::plan(cx, &build.table, &build.staging, build.written).await?;
        }
        self.build = Some(build);
        Ok(true)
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
        let start =
            || (table.clone(), Some(Pages::new(Spans::of_rows(table))), tallies.count(job, None));
        let (_, unfilled, counter) = self.unfilled.get_or_insert_with(start);
        tallies.set_phase(job, Phase::Computing);
        // Rows that are written after this timestamp have their values (BACKFILL-6).
        engine.env.clock.reach(cx.open.txn.read_ts()).await;
        for _ in 0..STEP_PAGES {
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

struct Build {
    /// The descriptor at the start.
    table: Table,
    recipe: Recipe,
    staging: Arc<Staging>,
    /// The prefix of the change log, and the token that is stored under this key (REBUILD-2).
    log: Bytes,
    token: Bytes,
    /// The snapshot that the staged indexes reflect. It also holds back garbage collection.
    snapshot: TxnHandle,
    /// The timestamp of the last write to the staged indexes.
    written: Timestamp,
    /// `None` once the scan is complete.
    scan: Option<(Pages, BulkWriter)>,
    /// Takes the place of `scan` until that is complete.
    divided: Option<DividedScan>,
    /// Its consecutive failed steps.
    failures: u32,
    rows: u64,
    rounds_left: u32,
    /// REBUILD-1 holds. False after a step has failed halfway.
    is_intact: bool,
}

impl Build {
    async fn begin(
        cx: &mut CatalogEditor<'_>,
        job: &Job,
        table: Table,
        recipe: Recipe,
    ) -> SqlResult<Build> {
        let engine = cx.session.engine;
        let log = Bytes::from(row::index_prefix(table.place(), change_log_of(job.id)));
        let (staging, writer) = ingestion::stage(cx, &table, recipe.replaced.clone()).await?;
        engine.env.clock.reach(cx.open.txn.read_ts()).await;
        let mut txn = engine.db.begin(TxnOptions::default());
        let token = txn.meta().id.clone();
        txn.put(log.clone(), token.clone()).or_sql()?;
        let ts = engine.env.clock.reach(txn.commit().await.or_sql()?).await;
        let pages = Pages::new(Spans::of_rows(&table));
        Ok(Build {
            table,
            recipe,
            staging,
            log,
            token,
            snapshot: pages::snapshot(&engine.db, ts),
            written: ts,
            scan: Some((pages, writer)),
            divided: None,
            failures: 0,
            rows: 0,
            rounds_left: MAX_ROUNDS,
            is_intact: true,
        })
    }

    /// Returns whether the staged entries still suit the table's current descriptor.
    fn is_valid(&self, job: &Job, table: &TableDescriptor) -> bool {
        self.is_intact
            && (table.used_column_ids(), table.primary_id())
                == (self.table.used_column_ids(), self.table.primary_id())
            && table.columns == self.table.columns
            && Recipe::of(job, table).as_ref() == Some(&self.recipe)
    }

    async fn step(&mut self, cx: &mut DataEditor<'_>, job: &mut Job) -> SqlResult<()> {
        let tallies = &cx.session.engine.monitor.tallies;
        let done = if self.divided.is_some() {
            Box::pin(self.scan_divided(cx, job)).await
        } else if self.scan.is_some() {
            self.scan(cx, job).await
        } else if self.rounds_left > 0 {
            tallies.set_phase(job, Phase::CatchingUp);
            let now = cx.session.engine.env.clock.now();
            self.catch_up(cx, now).await
        } else {
            tallies.set_phase(job, Phase::Locking);
            self.publish(cx, job).await
        };
        self.is_intact &= !done.as_ref().is_err_and(|why| why.state == SqlState::SNAPSHOT_TOO_OLD);
        job.progress.rows = self.rows;
        done
    }

    async fn scan_divided(&mut self, cx: &mut DataEditor<'_>, job: &Job) -> SqlResult<()> {
        let Some(divided) = &mut self.divided else { return Ok(()) };
        let done = divided.step(cx, job).await;
        self.rows = divided.totals.rows;
        self.failures = if done.is_ok() { 0 } else { self.failures + 1 };
        self.is_intact = self.failures < MAX_DIVIDED_FAILURES;
        if let Some(written) = done? {
            self.scan = None;
            self.divided = None;
            self.written = written;
        }
        Ok(())
    }

    async fn scan(&mut self, cx: &mut DataEditor<'_>, job: &Job) -> SqlResult<()> {
        let Some((pages, writer)) = &mut self.scan else { return Ok(()) };
        let table = &self.table;
        let interrupt = cx.session.interrupt;
        let is_plain = self.recipe.computed.is_empty()
            && self.recipe.mark.is_none()
            && table.layout.transition.as_ref().is_none_or(|next| next.checks.is_empty());
        let mut txn = pages::snapshot(&cx.session.engine.db, self.snapshot.read_ts());
        let columns = Arc::new(KeyColumns::new(
            &self.staging.table,
            &self.staging.staged,
            table.primary_id(),
        ));
        let loader = if is_plain { columns.loader.clone() } else { Loader::new(table, None) };
        let early = (is_plain && columns.are_compact()).then(|| columns.clone());
        let mut ahead =
            read_ahead(cx.session.engine, pages.clone().loading(loader), txn.read_ts(), early);
        let tallies = &cx.session.engine.monitor.tallies;
        let mut counter = tallies.count(job, None);
        while let Some((page, position)) = ahead.next().await {
            let page = page?;
            *pages = position;
            self.is_intact = false;
            let Some(page) = page else {
                tallies.set_phase(job, Phase::Ingesting);
                let written = writer.finish(&mut txn, interrupt).await?;
                self.written =
                    written.map_err(|first| rows::duplicated(table, &first.index, &first.row))?;
                tallies.set_phase(job, Phase::Verifying);
                writer.verify(&cx.session.engine.env, self.written, interrupt).await?;
                self.scan = None;
                self.is_intact = true;
                return Ok(());
            };
            let count = page.rows as u64;
            if is_plain {
                ingestion::add_page(writer, &columns, page, self.rows)?;
            } else {
                let rows: SqlResult<_> = page
                    .stored()
                    .iter()
                    .map(|(_, value)| crate::xmin::decode_row(table, value))
                    .collect();
                let rows = convert(cx, table, &self.recipe, rows?).await?;
                (self.rows..).zip(&rows).try_for_each(|(number, row)| writer.add(row, number))?;
            }
            self.rows += count;
            counter.add(count, 0);
            writer.make_room(interrupt).await?;
            self.is_intact = true;
            interrupt.give_way().await?;
        }
        Ok(())
    }

    /// Returns the keys of the rows that have changed up to `to`, unless there are too many.
    async fn changed_keys(
        &mut self,
        cx: &mut DataEditor<'_>,
        to: Timestamp,
    ) -> SqlResult<Option<Vec<Bytes>>> {
        let engine = cx.session.engine;
        let span = row::prefix_span(&self.log);
        let span = row::after(&span.start)..span.end;
        let mut feed = engine.db.subscribe(span, self.snapshot.read_ts(), FeedOptions::default());
        let mut keys = BTreeSet::new();
        let mut bytes = 0;
        while feed.resolved() < to {
            let _listed = cx.open.catalog.list_wait(self.table.id, Level::Writes);
            let waits = cx.open.catalog.session_waits();
            let txn = cx.open.txn.meta();
            let next = Box::pin(engine.env.clock.timeout(LOG_TIMEOUT, feed.catch_up(to)));
            let next = waits.behind_writers(txn.clone(), self.table.id, next);
            let Some(batch) = next.await.or_sql()? else {
                let text = "an open transaction has written to the table";
                return Err(SqlError::new(SqlState::LOCK_NOT_AVAILABLE, text));
            };
            for change in batch.or_sql()?.changes {
                if keys.insert(Bytes::copy_from_slice(&change.key[self.log.len()..])) {
                    bytes += change.key.len();
                }
            }
            if bytes > MAX_CHANGED_BYTES {
                return Ok(None);
            }
        }
        Ok(Some(keys.into_iter().collect()))
    }

    /// Runs a round that advances the staged indexes to `to`, or abandons the build.
    async fn catch_up(&mut self, cx: &mut DataEditor<'_>, to: Timestamp) -> SqlResult<()> {
        let db = &cx.session.engine.db;
        let mut before = pages::snapshot(db, self.snapshot.read_ts());
        let mut after = pages::snapshot(db, to);
        let keys = self.changed_keys(cx, to).await?;
        let has_token = after.get(self.log.clone()).await.or_sql()?.as_ref() == Some(&self.token);
        self.is_intact = false;
        self.staging.check_claimed(&mut after).await?;
        let Some(keys) = keys.filter(|_| has_token) else { return Ok(()) };
        if !keys.is_empty() && !has_stable_keys(cx, &self.table, &self.recipe).await? {
            return Ok(());
        }
        // Remove all old entries first, because a unique key may have moved to another row.
        for (source, adds) in [(&mut before, false), (&mut after, true)] {
            let mut unread = keys.chunks(CHUNK_ROWS);
            let mut found = Vec::<Bytes>::new();
            while unread.len() + found.len() > 0 {
                if found.is_empty()
                    && let Some(keys) = unread.next()
                {
                    found.extend(
                        source.read_many(keys, Access::Plain).await.or_sql()?.into_iter().flatten(),
                    );
                }
                let loader = Loader::new(&self.table, None);
                let count = loader.group(found.iter().map(|stored| &stored[..]))?;
                let mut group: Vec<Bytes> = found.drain(..count).collect();
                loader.load(source, &mut group).await?;
                let rows: SqlResult<_> =
                    group.iter().map(|value| crate::xmin::decode_row(&self.table, value)).collect();
                let rows = convert(cx, &self.table, &self.recipe, rows?).await?;
                let mut txn = db.begin(TxnOptions::default());
                for index in self.staging.table.maintained() {
                    if self.staging.staged.contains(&index.id) {
                        write_entries(&mut txn, &self.staging.table, index, &rows, adds).await?;
                    }
                }
                let committed = txn.commit().await.or_sql()?;
                self.written = cx.session.engine.env.clock.reach(committed).await;
            }
        }
        self.snapshot = after;
        self.is_intact = true;
        self.rounds_left =
            if keys.len() <= FEW_CHANGES { 0 } else { self.rounds_left.saturating_sub(1) };
        Ok(())
    }

    /// Runs the last round (REBUILD-3) and completes the job, unless the build must be abandoned.
    async fn publish(&mut self, cx: &mut DataEditor<'_>, job: &mut Job) -> SqlResult<()> {
        let adds_an_index = matches!(job.task, Some(Task::Index(_)));
        let level = if adds_an_index { Level::Writes } else { Level::Structure };
        if adds_an_index {
            Box::pin(level::lock_when_unused(cx, &[self.table.id], level)).await?;
        }
        let open = &mut *cx.open;
        let locks = &mut *cx.schema_locks;
        let old = open.catalog.keep_others_from(&mut open.txn, locks, self.table.id, level).await?;
        let old = change::as_relation(&old)?.clone();
        let token = open.txn.get(self.log.clone()).await.or_sql()?;
        open.txn.require(Condition::Unchanged(&self.log));
        self.is_intact = self.is_valid(job, &old) && token.as_ref() == Some(&self.token);
        let now = cx.session.engine.env.clock.reach(open.txn.read_ts()).await;
        if self.is_intact && !open.txn.gateway().mutation(Mutant::RebuildSkipsChanges) {
            self.catch_up(cx, now).await?;
        }
        if !self.is_intact {
            return Ok(());
        }
        let open = &mut *cx.open;
        let mut table = (*old).clone();
        open.txn.require(Condition::After(self.written));
        open.catalog.publish(&mut open.txn, &mut table, &self.staging).await?;
        open.catalog.update(&mut open.txn, &old, table)?;
        if let (Some(Task::Index(id)), Some(staged)) = (&mut job.task, self.staging.staged.last()) {
            *id = staged.0;
        }
        job.progress.is_through = true;
        if !job.parts.is_empty() {
            // Writers maintain the published indexes until the job ends (JOB-PARTS-2).
            return completion::drop_change_log(&mut Catalog::of(cx), job);
        }
        completion::complete_job(cx, job).await?;
        job.set_status(Status::Succeeded);
        Ok(())
    }
}

/// A result of [`Pages::next`], and the position after it.
type Page = (SqlResult<Option<KeyPage>>, Pages);

/// Reads the pages of one step and decodes their `columns` in a task of its own, while the caller
/// encodes earlier ones.
fn read_ahead(
    engine: &SqlEngine,
    mut pages: Pages,
    ts: Timestamp,
    columns: Option<Arc<KeyColumns>>,
) -> Receiver<Page> {
    let (mut sender, receiver) = mpsc::channel(STEP_PAGES);
    let mut txn = pages::snapshot(&engine.db, ts);
    let env = engine.env.clone();
    let read = async move {
        let deadline = env.clock.monotonic() + STEP_TIME;
        for number in 0..STEP_PAGES_MAX {
            if number >= STEP_PAGES && env.clock.monotonic() >= deadline {
                return;
            }
            let page = pages.next(&mut txn).await;
            // A page with a huge value ends the step, because the pages wait in memory.
            let is_last = !matches!(&page, Ok(Some(page)) if page.bytes() <= MAX_VALUE_BYTES);
            let decode = |page| match &columns {
                Some(columns) => columns.decode(page),
                None => KeyPage::from(page),
            };
            let page = page.map(|page| page.map(decode));
            if sender.send((page, pages.clone())).await.is_err() || is_last {
                return;
            }
            // A yield would let the caller take turns with this task on one thread.
            env.tasks.hand_over();
            env.throttle().await;
        }
    };
    engine.env.tasks.spawn("index scan", Box::pin(read));
    receiver
}

/// Gives stored rows their hidden values, and checks them against the new schema.
async fn convert(
    cx: &mut DataEditor<'_>,
    table: &Table,
    recipe: &Recipe,
    rows: Vec<Row>,
) -> SqlResult<Vec<Row>> {
    let mut rows =
        crate::computed::computed(cx, table, &recipe.computed, &rows).await?.unwrap_or(rows);
    if let Some(transition) = &table.layout.transition {
        let mark = recipe.mark.map_or(Datum::Null, Datum::Int8);
        rows.iter_mut().filter_map(|row| row.last_mut()).for_each(|last| *last = mark.clone());
        backfill::check_next_form(cx, table, transition, &rows).await?;
    }
    Ok(rows)
}

/// Returns whether converting a row again yields the same keys, which a round relies on.
async fn has_stable_keys(
    cx: &mut CatalogEditor<'_>,
    table: &Table,
    recipe: &Recipe,
) -> SqlResult<bool> {
    if table.building.is_empty() {
        return Ok(true);
    }
    for column in &table.columns {
        if recipe.computed.contains(&column.id)
            && let Some(text) = table.generation(column)
        {
            let value = rows::generated_value(cx, table, &text, &column.name, column.ty);
            if !value.await?.is_immutable() {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// Adds or removes the entries of rows in a staged index.
async fn write_entries(
    txn: &mut TxnHandle,
    table: &TableDescriptor,
    index: &IndexDescriptor,
    rows: &[Row],
    adds: bool,
) -> SqlResult<()> {
    let mut entries = Vec::new();
    let mut exclusive = BTreeMap::new();
    for row in rows {
        for entry in bulk::all_entries(table, index, row)? {
            if adds && entry.exclusive && exclusive.insert(entry.key.clone(), row).is_some() {
                return Err(rows::duplicated(table, index, row));
            }
            entries.push(entry);
        }
    }
    let keys: Vec<Bytes> = exclusive.keys().cloned().collect();
    if let Some(at) =
        txn.read_many(&keys, Access::Plain).await.or_sql()?.iter().position(Option::is_some)
    {
        return Err(rows::duplicated(table, index, exclusive[&keys[at]]));
    }
    for entry in entries {
        if adds { txn.put(entry.key, entry.value) } else { txn.delete(entry.key) }.or_sql()?;
        txn.flush(Flush::IfFull).await.or_sql()?;
    }
    Ok(())
}
