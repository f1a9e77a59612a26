//! The scan of a build on one node, in *pieces* that each end with a checkpoint.
//!
//! A piece is sorted and ingested by itself, like a part of a divided scan (DIVIDED-SCAN-1). Each
//! passes over the whole index, so the pieces grow with the work that is done.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::channel::mpsc::{self, Receiver};
use futures::{SinkExt, StreamExt};
use sql_catalog_store::staging::Staging;
use sql_exec::bulk::{BulkWriter, KeyColumns, KeyPage};
use sql_records::division::Totals;
use sql_records::jobs::progress::Phase;
use sql_records::jobs::{Checkpoint, Job};
use sql_rows::large::Loader;
use sql_rows::pages::Pages;
use sql_rows::{Spans, pages};
use sql_statement::context::editor::{CatalogEditor, DataEditor};
use sql_statement::engine::SqlEngine;
use sql_values::error::SqlResult;
use txn::Timestamp;
use txn::api::MAX_VALUE_BYTES;
use txn::db::TxnHandle;
use txn::ingest::Checksum;

use super::recipe::Recipe;
use crate::{ingestion, rows};

/// Pages that are scanned between two progress reports.
const STEP_PAGES: usize = 32;
/// Pages that may wait to be encoded. With more, they would leave the processor's cache.
const WAITING_PAGES: usize = 3;
/// A quick step goes on for this long, up to `STEP_PAGES_MAX`. Each report drains the pipeline, and
/// costs the engine a flush before the next ingestion.
const STEP_TIME: Duration = Duration::from_millis(500);
const STEP_PAGES_MAX: usize = 8 * STEP_PAGES;
/// A piece lasts at least this long, and has at least the rows before it divided by `PIECE_SHARE`.
const PIECE_TIME: Duration = Duration::from_secs(10);
const PIECE_SHARE: u64 = 4;

pub(super) struct Scan {
    staging: Arc<Staging>,
    /// It also holds back garbage collection.
    snapshot: TxnHandle,
    pages: Pages,
    /// The writer of the current piece.
    writer: BulkWriter,
    /// The rows of that piece so far.
    pub(super) rows: u64,
    /// When it began, unless the scan is to have only one.
    began: Option<Duration>,
    /// False after a step has failed halfway.
    pub(super) is_intact: bool,
    /// No earlier piece or runner has written to the staged indexes.
    pub(super) is_only_writer: bool,
}

fn new_writer(cx: &mut CatalogEditor<'_>, staging: &Staging, at: Timestamp) -> BulkWriter {
    let db = &cx.session.engine.db;
    let mut writer = BulkWriter::new(db, staging.table.clone(), &staging.staged, cx.memory());
    writer.make_repeatable(at, None);
    writer
}

impl Scan {
    pub(super) fn new(
        cx: &mut CatalogEditor<'_>,
        recipe: &Recipe,
        staging: &Arc<Staging>,
        checkpoint: &Checkpoint,
        has_pieces: bool,
    ) -> Scan {
        let engine = cx.session.engine;
        let at = Timestamp::from_raw(checkpoint.as_of);
        Scan {
            staging: staging.clone(),
            snapshot: pages::snapshot(&engine.db, at),
            pages: Pages::new(
                Spans::of_rows(&recipe.table).starting_at(checkpoint.unread.as_ref()),
            ),
            writer: new_writer(cx, staging, at),
            rows: 0,
            began: has_pieces.then(|| engine.env.clock.monotonic()),
            is_intact: true,
            is_only_writer: false,
        }
    }

    /// Scans further rows. Advances the checkpoint at the end of a piece.
    pub(super) async fn step(
        &mut self,
        cx: &mut DataEditor<'_>,
        job: &Job,
        recipe: &Recipe,
        checkpoint: &mut Checkpoint,
    ) -> SqlResult<()> {
        let engine = cx.session.engine;
        let interrupt = cx.session.interrupt;
        let Staging { table, staged, .. } = &*self.staging;
        let columns = Arc::new(KeyColumns::new(table, staged, recipe.table.primary_id()));
        let is_plain = recipe.is_plain();
        let loader =
            if is_plain { columns.loader.clone() } else { Loader::new(&recipe.table, None) };
        let early = (is_plain && columns.are_compact()).then(|| columns.clone());
        let pages = self.pages.clone().loading(loader);
        let mut ahead = read_ahead(engine, pages, self.snapshot.read_ts(), early);
        let mut counter = engine.monitor.tallies.count(job, None);
        while let Some((page, position)) = ahead.next().await {
            let page = page?;
            self.pages = position;
            self.is_intact = false;
            let Some(page) = page else { return self.end_piece(cx, job, None, checkpoint).await };
            let count = page.rows as u64;
            if is_plain {
                ingestion::add_page(&mut self.writer, &columns, page, self.rows)?;
            } else {
                let stored: Vec<&[u8]> = page.stored().iter().map(|(_, value)| value).collect();
                let rows = recipe.convert(cx, &stored).await?;
                (self.rows..).zip(&rows).try_for_each(|(at, row)| self.writer.add(row, at))?;
            }
            self.rows += count;
            counter.add(count, 0);
            self.writer.make_room(interrupt).await?;
            if let Some(unread) = self.pages.position().cloned()
                && self.began.is_some_and(|at| engine.env.clock.monotonic() >= at + PIECE_TIME)
                && self.rows >= checkpoint.totals.rows / PIECE_SHARE
            {
                return self.end_piece(cx, job, Some(unread), checkpoint).await;
            }
            self.is_intact = true;
            interrupt.give_way().await?;
        }
        Ok(())
    }

    /// Stores the entries of the rows before `unread`. After the last of several writers, verifies all
    /// entries, because each has checked only its own (BULK-2).
    async fn end_piece(
        &mut self,
        cx: &mut CatalogEditor<'_>,
        job: &Job,
        unread: Option<Bytes>,
        checkpoint: &mut Checkpoint,
    ) -> SqlResult<()> {
        let engine = cx.session.engine;
        let interrupt = cx.session.interrupt;
        engine.monitor.tallies.set_phase(job, Phase::Ingesting);
        let written = self.writer.finish(&mut self.snapshot, interrupt).await?;
        let table = &self.staging.table;
        let written = written.map_err(|it| rows::duplicated(table, &it.index, &it.row))?.raw();
        let (entries, checksum) = self.writer.secondary_totals();
        let mut totals = checkpoint.totals.clone();
        totals.add(&Totals { rows: self.rows, written, entries, checksum: checksum.0, bytes: 0 });
        if unread.is_some() {
            engine.monitor.tallies.set_phase(job, Phase::Recorded);
            self.writer = new_writer(cx, &self.staging, self.snapshot.read_ts());
            self.began = Some(engine.env.clock.monotonic());
            self.is_only_writer = false;
        } else if !self.is_only_writer {
            engine.monitor.tallies.set_phase(job, Phase::Verifying);
            let all = (totals.entries, Checksum(totals.checksum));
            let at = Timestamp::from_raw(totals.written);
            self.writer.verify(&engine.env, (at, all), interrupt).await?;
        }
        (checkpoint.unread, checkpoint.totals) = (unread, totals);
        self.rows = 0;
        self.is_intact = true;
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
    let (mut sender, receiver) = mpsc::channel(WAITING_PAGES);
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
