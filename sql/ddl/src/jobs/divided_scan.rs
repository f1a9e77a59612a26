//! Divides the scan of an online build among nodes (`sql_records::division`).
//!
//! Each part sorts and ingests the entries of its own rows, so the runs of different parts overlap.
//! Further rounds read the index back.
//!
//! - DIVIDED-SCAN-1. A repeated part writes equal entries, which the leaseholders accept. A late
//!   one cannot undo a round of changes, because its writes are checked for deletions at the snapshot.
//! - DIVIDED-SCAN-2. The scan succeeds only if the index has exactly the entries that the parts
//!   produced, by count and checksum. A unique key in two parts therefore fails it.
//! - DIVIDED-SCAN-3. Parts with one load ID have no row in common, so leaseholders need not compare
//!   their entries with each other. A repeated round may be cut differently, and so gets a new ID.
//!
//! Which part meets an error depends on timing. The build therefore reports none that the rows
//! cause, and starts over on one node, which finds the first.
//!
//! A build has few parts, because each of them writes to every range of the index.

use bytes::Bytes;
use futures::future::BoxFuture;
use sql_catalog::descriptor::{Descriptor, IndexId};
use sql_catalog_store::codec;
use sql_catalog_store::staging::Staging;
use sql_exec::bulk::{self, BulkWriter, KeyColumns};
use sql_records::division::{Helper, IndexArguments, Part, Round, Team, Totals, Work, Worker};
use sql_records::jobs::progress::Phase;
use sql_records::jobs::{Checkpoint, Job};
use sql_rows::Spans;
use sql_rows::large::Loader;
use sql_rows::pages::{self, Pages};
use sql_rows::row;
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::Timestamp;
use txn::ingest::{Checksum, IngestOptions, RunSource};

use crate::change::{self, Table};
use crate::{ingestion, rows};

/// The most ranges that a staged index gets in advance. Each takes a split and a scatter.
const MAX_PREPARED_RANGES: usize = 32;
/// A large index gets one for each node, or this many in a smaller cluster.
const MIN_PREPARED_RANGES: usize = 4;
/// The rows from the start of each span whose entries choose the bounds of those ranges.
const SAMPLED_ROWS: usize = 64;
const MAX_SAMPLED_SPANS: usize = 128;

/// Works on the parts of a build, on the coordinator or on a helper.
struct Builder<'a, 'c> {
    cx: &'a mut CatalogEditor<'c>,
    job: &'a Job,
    work: Work,
    at: Timestamp,
    /// See DIVIDED-SCAN-3.
    load: Option<u64>,
    table: Table,
    staged_table: Table,
    staged: Vec<IndexId>,
}

impl<'a, 'c> Builder<'a, 'c> {
    async fn new(cx: &'a mut CatalogEditor<'c>, job: &'a Job, round: &Round) -> SqlResult<Self> {
        let arguments: IndexArguments = codec::decode(&round.arguments)?;
        let table = |bytes: &Bytes| -> SqlResult<Table> {
            change::as_relation(&codec::decode_table(bytes)?).cloned()
        };
        let at = Timestamp::from_raw(arguments.at);
        cx.session.engine.env.clock.reach(at).await;
        Ok(Builder {
            cx,
            job,
            work: round.work(),
            at,
            load: arguments.load,
            table: table(&arguments.table)?,
            staged_table: table(&arguments.staged_table)?,
            staged: arguments.staged.iter().map(|id| IndexId(*id)).collect(),
        })
    }

    async fn scan(&mut self, part: &Part) -> SqlResult<Totals> {
        let engine = self.cx.session.engine;
        let interrupt = self.cx.session.interrupt;
        let table = self.staged_table.clone();
        let mut writer = BulkWriter::new(&engine.db, table.clone(), &self.staged, self.cx.memory());
        let source = self.load.zip(part.spans.first());
        let source = source.map(|(load, first)| RunSource { load, part: first.start.clone() });
        writer.make_repeatable(self.at, source.as_ref());
        let mut txn = pages::snapshot(&engine.db, self.at);
        let mut count = 0;
        let columns = KeyColumns::new(&table, &self.staged, self.table.primary_id());
        let mut counter = engine.monitor.tallies.count(self.job, part.start());
        for span in &part.spans {
            let mut pages = Pages::new(span.range()).loading(columns.loader.clone());
            while let Some(page) = pages.next(&mut txn).await? {
                let rows = page.len() as u64;
                ingestion::add_page(&mut writer, &columns, page.into(), count)?;
                count += rows;
                counter.add(rows, 0);
                writer.make_room(interrupt).await?;
                engine.env.pace().await;
            }
        }
        let written = writer.finish(&mut txn, interrupt).await?;
        let written =
            written.map_err(|first| rows::duplicated(&table, &first.index, &first.row))?;
        let (entries, checksum) = writer.secondary_totals();
        Ok(Totals { rows: count, written: written.raw(), entries, checksum: checksum.0, bytes: 0 })
    }

    async fn check(&mut self, part: &Part) -> SqlResult<Totals> {
        let engine = self.cx.session.engine;
        let mut txn = pages::snapshot(&engine.db, self.at);
        let mut entries = 0;
        let mut checksum = Checksum::default();
        for span in &part.spans {
            let mut pages = Pages::new(span.range());
            while let Some(page) = pages.next(&mut txn).await? {
                entries += page.len() as u64;
                page.iter().for_each(|(key, value)| checksum.add(key, value));
                engine.env.pace().await;
            }
        }
        Ok(Totals { entries, checksum: checksum.0, ..Totals::default() })
    }

    /// Splits the staged indexes at the quantiles of a sample. One leaseholder would otherwise
    /// receive the runs of all parts.
    async fn prepare_ranges(&mut self, team: &Team, parts: &[Part]) -> SqlResult<()> {
        let bytes: u64 = parts.iter().map(|part| part.weight).sum();
        // The indexes of a table that is already spread are spread too.
        let is_spread = parts.iter().any(|part| part.node != parts[0].node);
        let span = row::table_span(self.table.place());
        let total = if is_spread { u64::MAX } else { bytes };
        let count = (bytes / team.bytes_worth_a_range(&span.start, total)) as usize;
        // Each part sends a run to each range, and small runs cost more for each entry.
        let count = count.min(team.size().max(MIN_PREPARED_RANGES)).min(MAX_PREPARED_RANGES);
        // The ranges of a distributed table part between shards.
        if count < 2 || self.table.shards().is_some() {
            return Ok(());
        }
        let engine = self.cx.session.engine;
        let table = self.staged_table.clone();
        let mut txn = pages::snapshot(&engine.db, self.at);
        let indexes = table.maintained().filter(|index| self.staged.contains(&index.id));
        let mut samples: Vec<_> = indexes.map(|index| (index, Vec::new())).collect();
        // A part's spans lie far apart. If the index follows the primary key, one sample for each
        // part would give ranges of very different sizes.
        let mut spans: Vec<_> = parts.iter().flat_map(|part| &part.spans).collect();
        spans.sort_unstable_by_key(|span| &span.start);
        for span in spans.iter().step_by(spans.len().div_ceil(MAX_SAMPLED_SPANS).max(1)) {
            let mut pages = Pages::with_first(span.range(), SAMPLED_ROWS)
                .loading(Loader::new(&self.table, None));
            let Some(page) = pages.next(&mut txn).await? else { continue };
            for (_, value) in page.iter() {
                let row = row::decode_row(&self.table, value)?;
                for (index, keys) in &mut samples {
                    let entries = bulk::entries(&table, index, &row)?.take(SAMPLED_ROWS);
                    keys.extend(entries.map(|entry| entry.key));
                }
            }
        }
        let ingester = engine.db.ingester(IngestOptions::default());
        for (index, mut keys) in samples {
            keys.sort_unstable();
            let mut starts = vec![row::index_span(table.place(), index.id).start];
            let quantile = |at: usize| keys[at * keys.len() / count].clone();
            starts.extend((1..count.min(keys.len())).map(quantile));
            ingester.prepare_ranges(starts).await;
        }
        Ok(())
    }
}

impl Worker for Builder<'_, '_> {
    fn work<'a>(&'a mut self, part: &'a Part) -> BoxFuture<'a, SqlResult<Bytes>> {
        Box::pin(async move {
            let totals = match self.work {
                Work::IndexCheck => self.check(part).await?,
                _ => self.scan(part).await?,
            };
            Ok(codec::encode(&totals))
        })
    }
}

/// Works on the parts of another node's index build. The context has the job's role and settings.
#[txn::boxed]
pub async fn help_build(cx: &mut CatalogEditor<'_>, job: &Job, helper: &Helper) -> SqlResult<()> {
    helper.run(&mut Builder::new(cx, job, &helper.round).await?).await
}

/// The coordinator's state.
pub(super) struct DividedScan {
    team: Team,
    arguments: IndexArguments,
    /// The rows that no round has covered yet.
    unread: Spans,
    /// The spans of the staged indexes, apart from a primary one.
    secondary: Vec<Spans>,
    /// The load ID of the last round of the scan, if that round has finished.
    load: Option<u64>,
    is_prepared: bool,
}

impl DividedScan {
    /// Plans the rest of the scan of a table. Returns `None` if no other node can help.
    pub(super) async fn plan(
        cx: &mut CatalogEditor<'_>,
        table: &Table,
        staging: &Staging,
        checkpoint: &Checkpoint,
    ) -> SqlResult<Option<DividedScan>> {
        let engine = cx.session.engine;
        let Some(team) = Team::new(&engine.db, &engine.env) else { return Ok(None) };
        let unread = Spans::of_rows(table).starting_at(checkpoint.unread.as_ref());
        if unread.is_empty() || !team.can_share(&team.cut_coarsely(&unread).await?.parts) {
            return Ok(None);
        }
        let staged = staging.table.maintained().filter(|it| staging.staged.contains(&it.id));
        let secondary = staged.filter(|index| !staging.table.holds_rows(index));
        let secondary = secondary.map(|index| Spans::of_index(&staging.table, index.id)).collect();
        let arguments = IndexArguments {
            at: checkpoint.as_of,
            table: codec::encode_table(&Descriptor::from(table)),
            staged_table: codec::encode_table(&Descriptor::from(&staging.table)),
            staged: staging.staged.iter().map(|id| id.0).collect(),
            load: None,
        };
        let load = None;
        let is_prepared = checkpoint.totals.rows > 0;
        Ok(Some(DividedScan { team, arguments, unread, secondary, load, is_prepared }))
    }

    /// Scans the next rows, or else checks the index. Advances the checkpoint. A failed
    /// step can be repeated (DIVIDED-SCAN-1).
    pub(super) async fn step(
        &mut self,
        cx: &mut CatalogEditor<'_>,
        job: &Job,
        checkpoint: &mut Checkpoint,
    ) -> SqlResult<()> {
        if !self.unread.is_empty() {
            let at = self.arguments.at;
            let unread = self.unread.clone();
            let env = &cx.session.engine.env;
            // The parts of an unfinished round may have written entries that others repeat
            // (DIVIDED-SCAN-3).
            let load = self.load.take().unwrap_or_else(|| env.rng.next_u64());
            self.arguments.load = Some(load);
            let (totals, unread) = self.round(cx, job, (Work::IndexScan, at), unread).await?;
            self.load = Some(load);
            checkpoint.totals.add(&totals);
            let next = unread.first().map_or(self.unread.cover().end, |span| span.start.clone());
            checkpoint.unread = Some(next);
            self.unread = unread;
            return Ok(());
        }
        cx.session.engine.monitor.tallies.set_phase(job, Phase::Verifying);
        let Totals { written, entries, checksum, .. } = checkpoint.totals;
        let mut found = Totals::default();
        for mut unread in self.secondary.clone() {
            while !unread.is_empty() {
                let (totals, rest) =
                    self.round(cx, job, (Work::IndexCheck, written), unread).await?;
                found.add(&totals);
                unread = rest;
            }
        }
        if (found.entries, found.checksum) != (entries, checksum) {
            let text = "the ingested entries of an index do not match its rows";
            return Err(SqlError::new(SqlState::DATA_CORRUPTED, text));
        }
        cx.session.engine.env.clock.reach(Timestamp::from_raw(written)).await;
        checkpoint.unread = None;
        Ok(())
    }

    /// Runs a round at the start of `spans`. Returns its totals and the rest of them.
    async fn round(
        &mut self,
        cx: &mut CatalogEditor<'_>,
        job: &Job,
        (work, at): (Work, u64),
        spans: Spans,
    ) -> SqlResult<(Totals, Spans)> {
        let cut = self.team.cut_coarsely(&spans).await?;
        let arguments = codec::encode(&IndexArguments { at, ..self.arguments.clone() });
        let round =
            Round::new(work, arguments, cut.parts).of_job(job.place().id, job.id, job.runner);
        let mut builder = Builder::new(cx, job, &round).await?;
        if !std::mem::replace(&mut self.is_prepared, true) {
            builder.prepare_ranges(&self.team, &round.parts).await?;
        }
        let mut totals = Totals::default();
        for result in self.team.run(&round, &mut builder).await? {
            totals.add(&codec::decode(&result)?);
        }
        Ok((totals, cut.next.map(|next| spans.starting_at(Some(&next))).unwrap_or_default()))
    }
}
