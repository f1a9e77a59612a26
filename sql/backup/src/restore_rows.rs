//! Ingests the rows of a restore or a copy, on one node or on several (`sql_records::division`).
//!
//! A repeated part writes equal rows, which the leaseholders accept. A late one is checked for deletions.

use std::ops::Range;

use bytes::Bytes;
use futures::future::BoxFuture;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::system::LARGE_OBJECT_HEADERS;
use sql_catalog_store::codec;
use sql_catalog_store::image::Image;
use sql_catalog_store::store::roles_now;
use sql_exec::large_object;
use sql_records::division::{self, Cut, Helper, Part, Team, Totals, Work, Worker};
use sql_records::jobs;
use sql_records::jobs::Job;
use sql_records::jobs::progress::{Counter, Total};
use sql_rows::{OrSql, Spans, row};
use sql_values::error::SqlResult;
use txn::Timestamp;
use txn::db::{Condition, TxnOptions};
use txn::ingest::{Existing, IngestOptions};
use txn::rows::Rows;

use crate::errors::ingest_error;
use crate::later_rights::{self, Restrictions};
use crate::migration::check_format;
use crate::placement::{Placement, read_image};
use crate::rekey::Rekeyer;
use crate::repository::tuning;
use crate::retries::Retries;
use crate::source::Source;
use crate::spans::{self, Span};
use crate::state::{JobState, RestorePlan, with_total};
use crate::{large_objects, tenant_export};

/// The files of a backup that a round covers. The job saves its progress between rounds.
const FILES_PER_NODE: usize = 128;

pub(crate) async fn source<'e>(
    state: &JobState<'e>,
    plan: &RestorePlan,
    retries: Retries,
) -> SqlResult<Source<'e>> {
    let engine = state.engine;
    let at = Timestamp::from_raw(plan.at);
    let Some(header) = &state.plan.header else { return Ok(Source::cluster(engine, at).await) };
    let repository = state.repository(retries)?;
    Source::backup(engine, repository, state.access.cipher(), &header.id, at).await
}

/// Reads the source's catalog as the restore publishes it.
pub(crate) async fn restricted_image(
    source: &Source<'_>,
    plan: &RestorePlan,
) -> SqlResult<(Image, Restrictions)> {
    let mut image = read_image(source, plan).await?;
    let restrictions = Box::pin(later_rights::apply(source, &mut image, plan)).await?;
    Ok((image, restrictions))
}

struct Loader<'a> {
    source: &'a Source<'a>,
    placement: &'a Placement,
    plan: &'a RestorePlan,
    /// A time at which the job was unpublished.
    source_ts: Timestamp,
    /// The weight from which a part starts a range of its own.
    large_part: u64,
    /// The job as of the current round.
    job: Job,
}

impl Loader<'_> {
    /// Returns the spans of the source that hold the rows.
    fn spans(&self) -> Vec<Span> {
        let mut ranges = Vec::new();
        for (table, _) in self.placement.tables() {
            // One scan of a database is faster than a scan of each small table.
            if self.plan.tables.is_empty() {
                let objects = large_object::span(table.database, LARGE_OBJECT_HEADERS, None);
                ranges
                    .push(objects.end..row::prefix_span(&row::database_prefix(table.database)).end);
            } else {
                ranges.extend(Spans::of_table(table));
            }
        }
        for database in self.plan.databases.iter().filter(|it| large_objects::ingests(it)) {
            ranges.push(row::prefix_span(&row::database_prefix(DatabaseId(database.source))));
        }
        spans::merged(ranges)
    }

    /// Returns the spans that no run may leave. In the slots, single tables lie among others that are
    /// in use.
    fn run_limits(&self) -> Vec<Range<Bytes>> {
        let tables = self.placement.tables();
        match (tables.first().zip(tables.last()), &self.plan.databases[..]) {
            (Some(((_, first), (_, last))), [database]) if !self.plan.tables.is_empty() => {
                let span = row::table_span(first.place()).start..row::table_span(last.place()).end;
                Spans::around_slots(span, &database.slots()).to_vec()
            }
            _ => Vec::new(),
        }
    }

    /// Ingests the rows in `spans`, and returns the totals since the last checkpoint. Saves
    /// checkpoints only if it is given the job's state.
    async fn load(
        &self,
        spans: Vec<Span>,
        has_own_range: bool,
        counter: &mut Counter,
        mut state: Option<&mut JobState<'_>>,
    ) -> SqlResult<Totals> {
        let engine = self.source.engine;
        let placement = self.placement;
        let mut ingester = engine.db.ingester(IngestOptions { existing: Existing::AcceptEqual });
        ingester.set_source_ts(self.source_ts);
        ingester.keep_within(&self.run_limits());
        if has_own_range {
            ingester.start_own_range();
        }
        let mut scan = self.source.scan(spans).await?;
        let rekeyer = Rekeyer::new(&engine.env, placement, self.plan);
        let mut totals = Totals::default();
        let mut rest = Rows::default();
        loop {
            if rest.is_empty() {
                let Some(page) = scan.next_page().await? else { break };
                rest = page;
            }
            let page = Box::pin(rekeyer.take_loaded(&mut rest, self.source)).await?;
            let before = totals.rows;
            rekeyer.convert(&page, |key, value| {
                totals.rows += 1;
                ingester.push(key, value).map_err(ingest_error)
            })?;
            totals.bytes += page.bytes() as u64;
            counter.add(totals.rows - before, page.bytes() as u64);
            let next = page.last_key().map(row::after);
            if let Some(state) = state.as_deref_mut()
                && next.is_some()
                && state.since_checkpoint() >= tuning(engine).checkpoint_interval
            {
                totals.written = ingester.flush().await.map_err(ingest_error)?.max_ts.raw();
                Box::pin(checkpoint(state, std::mem::take(&mut totals), next)).await?;
                *counter = state.count(None);
            } else if ingester.is_full() {
                ingester.send().await.map_err(ingest_error)?;
            }
            engine.env.pace().await;
        }
        totals.written = ingester.flush().await.map_err(ingest_error)?.max_ts.raw();
        Ok(totals)
    }

    /// Returns the parts of the next round: ranges of the template, or files of the backup.
    async fn cut(&self, team: &Team, spans: &[Span]) -> SqlResult<Cut> {
        if self.source.is_cluster() {
            let ranges: Vec<_> = spans.iter().map(Span::range).collect();
            return team.cut(&ranges).await;
        }
        let (Some(first), Some(last)) = (spans.first(), spans.last()) else {
            return Ok(Cut { parts: Vec::new(), next: None });
        };
        let files = self.source.largest_layer(spans);
        let count = files.len().min(FILES_PER_NODE * team.size());
        // The versions of one key can fill several files, and a round must make progress.
        let later = files[count..].iter().find(|file| file.first_key[..] > first.start[..]);
        let next = later.map(|file| Bytes::copy_from_slice(&file.first_key));
        let full = team.part_weight(files[..count].iter().map(|file| file.bytes).sum());
        // Each part with its first key.
        let mut starts = vec![(first.start.clone(), 1)];
        for file in &files[..count] {
            match starts.last_mut() {
                Some((start, weight))
                    if *weight + file.bytes / 2 < full || file.first_key[..] <= start[..] =>
                {
                    *weight += file.bytes;
                }
                _ => starts.push((Bytes::copy_from_slice(&file.first_key), file.bytes + 1)),
            }
        }
        let mut parts = Vec::new();
        for (at, (start, weight)) in starts.iter().enumerate() {
            let end = starts.get(at + 1).map(|(end, _)| end).or(next.as_ref()).unwrap_or(&last.end);
            let inside = spans::within(spans, &(start.clone()..end.clone())).into_iter();
            let inside = inside.map(|Span { start, end }| division::Span { start, end });
            parts.push(Part { spans: inside.collect(), node: 0, weight: *weight });
        }
        // The first rows go to the range that already covers the new tables.
        let target = self.placement.tables().first().map(|(_, new)| row::table_span(new.place()));
        if let (Some(target), Some(part)) = (target, parts.first_mut()) {
            let span = target.start.clone()..row::after(&target.start);
            let ranges = self.source.engine.db.ranges(span).await.or_sql()?;
            part.node = ranges.first().map_or(0, |range| range.lease_holder);
        }
        Ok(Cut { parts, next })
    }
}

impl Worker for Loader<'_> {
    fn work<'a>(&'a mut self, part: &'a Part) -> BoxFuture<'a, SqlResult<Bytes>> {
        Box::pin(async move {
            let mut totals = Totals::default();
            // The parts of a template have gaps, which other nodes fill.
            let ranges: Vec<_> = part.spans.iter().map(division::Span::range).collect();
            let together = if self.source.is_cluster() { 1 } else { ranges.len().max(1) };
            let loads = ranges.len().div_ceil(together).max(1) as u64;
            let is_large = part.weight / loads >= self.large_part;
            let mut counter = self.source.engine.monitor.tallies.count(&self.job, part.start());
            for ranges in ranges.chunks(together) {
                let spans = spans::merged(ranges.to_vec());
                totals.add(&Box::pin(self.load(spans, is_large, &mut counter, None)).await?);
            }
            Ok(codec::encode(&totals))
        })
    }
}

/// Ingests the remaining rows or, for a helper, some parts of them.
pub(crate) async fn transfer(
    state: &mut JobState<'_>,
    plan: &RestorePlan,
    helper: Option<&Helper>,
) -> SqlResult<()> {
    // The runner must not wait long for a node that has lost access to the store.
    let retries = if helper.is_some() { Retries::Short } else { Retries::Long };
    let engine = state.engine;
    let source = source(state, plan, retries).await?;
    let (image, _) = restricted_image(&source, plan).await?;
    let roles = roles_now(&engine.db).await?.unwrap_or_default();
    // Late writes of a helper or a replaced runner must not undo changes made after the publication.
    // The job is unpublished at this transaction's timestamp, which it protects until the function
    // returns.
    let mut txn = engine.db.begin(TxnOptions::default());
    state.check_runner(jobs::read_in(&mut txn, state.job.key()).await.or_sql()?.as_ref())?;
    let source_ts = txn.read_ts();
    let placement = Box::pin(Placement::new(&mut txn, roles, &image, plan)).await?;
    check_format(plan, &placement)?;
    if let Some(tenant) = plan.tenant() {
        return Box::pin(tenant_export::load(state, (&source, source_ts), &placement, tenant))
            .await;
    }
    let team = Team::new(&engine.db, &engine.env);
    let large_part = u64::MAX;
    let job = state.job.clone();
    let mut loader =
        Loader { source: &source, placement: &placement, plan, source_ts, large_part, job };
    if let Some((team, (_, first))) = team.as_ref().zip(placement.tables().first()) {
        // Files are compressed to about half. A template's size is unknown.
        let files: u64 = source.largest_layer(&loader.spans()).iter().map(|file| file.bytes).sum();
        let total = if source.is_cluster() { u64::MAX } else { files.saturating_mul(2) };
        loader.large_part = team.bytes_worth_a_range(&row::table_span(first.place()).start, total);
    }
    if let Some(helper) = helper {
        return helper.run(&mut loader).await;
    }
    Box::pin(large_objects::write(state, plan, &source, &placement.rewriter)).await?;
    let all = loader.spans();
    let job = (engine, state.job.clone());
    let work = Box::pin(load_rounds(state, loader, team, &all));
    if source.is_cluster() {
        return with_total(job, all.clone(), work).await;
    }
    let entries = source.largest_layer(&all).iter().map(|file| file.entries).sum();
    engine.monitor.tallies.set_total(&job.1, Total::Rows(entries));
    work.await
}

/// Ingests the rows in `all` that follow the job's checkpoint.
async fn load_rounds(
    state: &mut JobState<'_>,
    mut loader: Loader<'_>,
    team: Option<Team>,
    all: &[Span],
) -> SqlResult<()> {
    while !state.job.progress.is_through {
        loader.job = state.job.clone();
        let remaining = spans::resumed(all, state.job.progress.next.as_ref());
        let cut = match &team {
            Some(team) => Some(Box::pin(loader.cut(team, &remaining)).await?),
            None => None,
        };
        let (totals, next) = match team.as_ref().zip(cut) {
            Some((team, Cut { parts, next })) if team.can_share(&parts) => {
                let round = state.round(Work::Restore, Bytes::new(), parts);
                let mut totals = Totals::default();
                for result in team.run(&round, &mut loader).await? {
                    totals.add(&codec::decode(&result)?);
                }
                (totals, next)
            }
            _ => {
                let mut counter = state.count(None);
                let load = loader.load(remaining, false, &mut counter, Some(&mut *state));
                (Box::pin(load).await?, None)
            }
        };
        Box::pin(checkpoint(state, totals, next)).await?;
    }
    Ok(())
}

async fn checkpoint(
    state: &mut JobState<'_>,
    totals: Totals,
    next: Option<Bytes>,
) -> SqlResult<()> {
    let mut txn = state.begin_checkpoint().await?;
    // The publication overwrites the job's record, so it commits above every ingested row.
    txn.require(Condition::After(Timestamp::from_raw(totals.written)));
    state.job.progress.bytes += totals.bytes;
    state.commit_checkpoint(txn, totals.rows, next).await
}
