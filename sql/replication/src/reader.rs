//! Follows the catalog and the published tables in one feed, and assembles its transactions.
//!
//! A feed returns a commit's changes in key order: descriptors first, then the tables' marks
//! (`sql_schema::store::commit_mark`), then rows. The reader therefore knows how to treat a row when it
//! arrives, even if the commit comes in many batches.
//!
//! - READER-1. The feed covers the tables that were followed just before a commit. If the commit
//!   makes a table followed, marks it or replaces its primary index, the reader ignores the feed's
//!   rows of that table and reads the table's part of the commit separately.
//! - READER-2. A feed is planned up to the present, with every span that is followed at some time
//!   until then. The reader ignores a span's rows at other times. After a later commit that changes
//!   the followed spans, it plans again from that commit's timestamp.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sql_catalog::descriptor::{TableDescriptor, TableId};
use sql_rows::large::{self, Chunks, Loader};
use sql_rows::pages::{Pages, snapshot};
use sql_rows::{OrSql, row};
use sql_schema::image;
use sql_schema::store::commit_mark::{self, Reading};
use sql_statement::engine::SqlEngine;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::Pool;
use sql_values::types::TextFormat;
use txn::feed::{Change, Feed, FeedBatch, FeedOptions, History};
use txn::{Mutant, Timestamp};

use crate::catalog::{Catalog, Earlier};
use crate::options::Format;
use crate::output::Output;
use crate::position::Lsn;
use crate::source::{Context, Source};
use crate::transaction::Transaction;

/// The changes that are decoded without yielding.
const SLICE: usize = 512;
/// A stream that is current reads its changes at most this often. Each read has a fixed cost in every
/// range, and wakes the sender and the consumer, which would take a large share from busy writers.
const READ_INTERVAL: Duration = Duration::from_millis(10);
/// A plan ends before the present once it has about this many spans that are followed only later.
const MAX_LATER_SPANS: usize = 4_096;

/// A commit whose changes are arriving.
struct Commit {
    ts: Timestamp,
    /// The changes of the catalog that have not been applied.
    descriptors: Vec<Change>,
    /// The tables that the applied ones may affect.
    earlier: BTreeMap<TableId, Earlier>,
    marks: BTreeMap<TableId, Bytes>,
    /// The key prefix of the last table, and its part unless its rows are ignored.
    table: Option<(Vec<u8>, Option<u32>)>,
    transaction: Transaction,
}

/// What follows a commit.
#[derive(PartialEq, Eq)]
enum Next {
    Continue,
    /// The followed spans have changed (READER-2).
    Restart,
    /// The commit is beyond the requested end.
    Stop,
}

/// The state of a stream.
pub(crate) struct Reader {
    pub(crate) engine: Arc<SqlEngine>,
    pub(crate) format: Format,
    pub(crate) text: TextFormat,
    pub(crate) pool: Pool,
    pub(crate) catalog: Catalog,
    pub(crate) output: Output,
    /// A missing publication is an error.
    pub(crate) needs_publications: bool,
}

impl Reader {
    /// Sends the commits after `from`, at which the catalog was read, up to `to` or the output's
    /// limit. Returns the timestamp that it has reached.
    pub(crate) async fn run(
        &mut self,
        from: Timestamp,
        to: Option<Timestamp>,
    ) -> SqlResult<Timestamp> {
        self.check_publications().await?;
        let (spans, mut planned) = self.plan(from, to).await?;
        let (mut feed, mut open) = (self.feed(spans, from).with_old_values(), None);
        let (clock, mut read_at) = (self.engine.env.clock.clone(), Duration::ZERO);
        let end = loop {
            if let Some(to) = to.filter(|to| *to <= feed.resolved()) {
                break to;
            }
            let batch = match planned.or(to) {
                Some(stop) => feed.catch_up(stop).await.or_sql()?,
                None => {
                    let pause = read_at.saturating_sub(clock.monotonic());
                    if !pause.is_zero() {
                        clock.sleep(pause).await;
                    }
                    let batch = feed.next().await.or_sql()?;
                    if (1..SLICE).contains(&batch.changes.len()) {
                        read_at = clock.monotonic() + READ_INTERVAL;
                    }
                    batch
                }
            };
            // Tables are scanned at timestamps of the batch, which another node may have chosen.
            let last = batch.changes.last().map(|change| Timestamp::from_raw(change.ts));
            clock.reach(last.unwrap_or_default()).await;
            let (next, ts) = self.consume(&batch, &mut open, planned.is_some()).await?;
            if next == Next::Stop {
                break ts.prev().unwrap_or_default();
            }
            if next == Next::Restart || planned.is_some_and(|until| until <= ts) {
                self.output.flush().await?;
                let (spans, until) = self.plan(ts, to).await?;
                feed.restart(spans, ts);
                planned = until;
            }
            self.output.report(feed.resolved()).await?;
        };
        self.output.end(end).await.map(|()| end)
    }

    /// Returns the spans of a feed from `from` on (READER-2). If the followed spans change before
    /// `to` or the present, also returns the timestamp up to which the result suffices.
    async fn plan(
        &self,
        from: Timestamp,
        to: Option<Timestamp>,
    ) -> SqlResult<(Vec<Range<Bytes>>, Option<Timestamp>)> {
        let to = to.unwrap_or_else(|| self.engine.env.clock.now());
        let mut feed = self.feed(vec![image::descriptor_span(self.engine.database)], from);
        let (mut catalog, mut changes, mut have_changed) = (None, Vec::new(), false);
        let mut spans = self.catalog.spans();
        let most = spans.len() + MAX_LATER_SPANS;
        while feed.resolved() < to && spans.len() < most {
            let batch = feed.catch_up(to).await.or_sql()?;
            changes.extend(batch.changes);
            let whole = changes.partition_point(|change| change.ts <= batch.resolved.raw());
            for commit in changes[..whole].chunk_by(|a, b| a.ts == b.ts) {
                let catalog = catalog.get_or_insert_with(|| self.catalog.clone());
                let earlier = catalog.apply(&self.engine, commit)?;
                if self.changes_spans(catalog, &earlier) {
                    have_changed = true;
                    let new = earlier.keys().filter(|id| catalog.has_new_rows(&earlier, **id));
                    spans.extend(new.filter_map(|id| catalog.span_of(*id)));
                }
            }
            changes.drain(..whole);
        }
        spans.sort_by(|a, b| a.start.cmp(&b.start));
        spans.dedup();
        Ok((spans, have_changed.then(|| feed.resolved())))
    }

    fn changes_spans(&self, catalog: &Catalog, earlier: &BTreeMap<TableId, Earlier>) -> bool {
        catalog.has_new_spans(earlier) && !self.engine.env.mutation(Mutant::FeedNotRestarted)
    }

    fn feed(&self, spans: Vec<Range<Bytes>>, from: Timestamp) -> Feed {
        self.engine.db.subscribe_spans(spans, from, FeedOptions::default())
    }

    fn context(&self) -> Context<'_> {
        Context { catalog: &self.catalog, format: &self.text, pool: &self.pool }
    }

    /// Fails if a requested publication exists neither at the stream's position nor now. Streaming
    /// nothing instead would let a client confirm the changes that it wanted.
    async fn check_publications(&self) -> SqlResult<()> {
        let missing = self.catalog.missing_publications();
        if missing.is_empty() || !self.needs_publications {
            return Ok(());
        }
        let now = Lsn::current(&self.engine).await?.snapshot();
        let still = Catalog::load(&self.engine, &self.format, now).await?.missing_publications();
        let Some(name) = missing.iter().find(|name| still.contains(name)) else { return Ok(()) };
        let text = format!("publication \"{name}\" does not exist");
        Err(SqlError::new(SqlState::UNDEFINED_OBJECT, text))
    }

    /// Sends the commits that a batch completes. Unless the result is [`Next::Continue`], ignores the
    /// batch's changes after the returned timestamp. A batch that `is_planned` needs no restart.
    async fn consume(
        &mut self,
        batch: &FeedBatch,
        open: &mut Option<Commit>,
        is_planned: bool,
    ) -> SqlResult<(Next, Timestamp)> {
        for at in 0..=batch.changes.len() {
            let change = batch.changes.get(at);
            let is_complete = |commit: &mut Commit| match change {
                Some(change) => change.ts != commit.ts.raw(),
                None => commit.ts <= batch.resolved,
            };
            if let Some(commit) = open.take_if(is_complete) {
                let ts = commit.ts;
                match self.finish(commit).await? {
                    Next::Continue => {}
                    Next::Restart if is_planned => {}
                    next => return Ok((next, ts)),
                }
            }
            let Some(change) = change else { break };
            let commit = open.get_or_insert_with(|| Commit {
                ts: Timestamp::from_raw(change.ts),
                descriptors: Vec::new(),
                earlier: BTreeMap::new(),
                marks: BTreeMap::new(),
                table: None,
                transaction: Transaction::new(&self.pool),
            });
            if self.catalog.has_key(&change.key) {
                commit.descriptors.push(change.clone());
                continue;
            }
            if let Some(id) = self.catalog.marked_by(&change.key) {
                // Only dropping the table deletes its mark.
                commit.marks.extend(change.value.clone().map(|mark| (id, mark)));
                continue;
            }
            if let Some(part) = self.part_of(commit, change)? {
                let change =
                    self.loaded(&commit.transaction.source(part.into()).table, change).await?;
                let stored = (change.old.as_deref(), change.value.as_deref());
                commit.transaction.add(part, stored, &self.format, &self.context())?;
            }
            if at % SLICE == SLICE - 1 {
                self.engine.env.tasks.give_way().await;
            }
        }
        Ok((Next::Continue, batch.resolved))
    }

    fn apply_descriptors(&mut self, commit: &mut Commit) -> SqlResult<()> {
        if !commit.descriptors.is_empty() {
            commit.earlier = self.catalog.apply(&self.engine, &commit.descriptors)?;
            commit.descriptors = Vec::new();
        }
        Ok(())
    }

    /// Returns the part that a change of a table belongs to, or `None` to ignore it.
    fn part_of(&mut self, commit: &mut Commit, change: &Change) -> SqlResult<Option<u32>> {
        if let Some((prefix, part)) = &commit.table
            && change.key.starts_with(prefix)
        {
            return Ok(*part);
        }
        let place = row::table_of_key(&change.key);
        let place = place.ok_or_else(|| SqlError::internal("a feed returned a key of no table"))?;
        self.apply_descriptors(commit)?;
        // The feed may also cover the table's earlier and later primary indexes (READER-2).
        let table = self.catalog.table_before(&commit.earlier, place.id);
        let prefix = table.map(|table| row::index_prefix(place, table.primary_id()));
        let Some(prefix) = prefix.filter(|it| change.key.starts_with(it)) else { return Ok(None) };
        let is_ignored = commit.marks.contains_key(&place.id)
            || self.catalog.has_new_rows(&commit.earlier, place.id);
        let source = if is_ignored { None } else { self.source(commit, place.id)? };
        let part = source.map(|source| commit.transaction.begin_part(source, 0));
        commit.table = Some((prefix, part));
        Ok(part)
    }

    fn source(&mut self, commit: &Commit, id: TableId) -> SqlResult<Option<Arc<Source>>> {
        let dropped = commit.earlier.get(&id).and_then(|earlier| earlier.dropped.clone());
        dropped.unwrap_or_else(|| self.catalog.source(id))
    }

    /// Completes a commit and sends it.
    async fn finish(&mut self, mut commit: Commit) -> SqlResult<Next> {
        self.apply_descriptors(&mut commit)?;
        let unread =
            commit.earlier.keys().filter(|id| self.catalog.has_new_rows(&commit.earlier, **id));
        let mut unread: BTreeSet<TableId> = unread.copied().collect();
        unread.extend(commit.marks.keys());
        for id in unread {
            self.read_table(&mut commit, id).await?;
        }

        let Commit { ts, earlier, mut transaction, .. } = commit;
        let messages = transaction.finish(&self.engine.env, &self.format, &self.context()).await?;
        // `test_decoding` shows a schema change as an empty transaction.
        let is_shown = matches!(self.format, Format::TestDecoding(_)) && !earlier.is_empty();
        if (messages.0 > 0 || is_shown)
            && !self.output.send(ts, &transaction, messages, (&self.format, &self.text)).await?
        {
            return Ok(Next::Stop);
        }
        for (id, _) in earlier.iter().filter(|(_, earlier)| earlier.dropped.is_some()) {
            self.output.forget(id.0);
        }
        if earlier.keys().any(|id| self.catalog.has_publications_in(*id)) {
            self.check_publications().await?;
        }
        let restarts = self.changes_spans(&self.catalog, &earlier);
        Ok(if restarts { Next::Restart } else { Next::Continue })
    }

    /// Reads a table's part of a commit without the feed (READER-1).
    async fn read_table(&mut self, commit: &mut Commit, id: TableId) -> SqlResult<()> {
        let (ts, mark) = (commit.ts, commit.marks.remove(&id));
        // Writes from before the table left a publication are sent by the catalog of their time.
        let unpublished = mark.as_deref().map(commit_mark::before_unpublishing).transpose()?;
        let mut then = unpublished.and_then(|earlier| self.catalog.with_earlier(id, earlier));
        let catalog = then.as_ref().unwrap_or(&self.catalog);
        let before = self.catalog.table_before(&commit.earlier, id);
        let done = commit_mark::interpret(before, catalog.stored_table(id), mark.as_deref())?;
        let is_dropped = commit.earlier.get(&id).is_some_and(|it| it.dropped.is_some());
        let is_sent = catalog.follows(id) || is_dropped;
        if !done.truncations.is_empty()
            && let Some(source) = match &mut then {
                Some(then) => then.source(id)?,
                None => self.source(commit, id)?,
            }
        {
            done.truncations.into_iter().for_each(|it| commit.transaction.truncate(it, &source));
        }
        let catalog = then.as_ref().unwrap_or(&self.catalog);
        for (stage, part) in (0..).zip(done.parts).filter(|_| is_sent) {
            let span = row::index_span(part.table.place(), part.table.primary_id());
            // The source is built only for a row, because building it may fail.
            let mut number = None;
            let mut add = |stored: (Option<&[u8]>, Option<&[u8]>)| {
                if number.is_none() {
                    let source = catalog.source_of(&part.table)?;
                    number = Some(source.map(|it| commit.transaction.begin_part(it, stage)));
                }
                let Some(Some(number)) = number else { return Ok(()) };
                commit.transaction.add(number, stored, &self.format, &self.context())
            };
            match part.reading {
                Reading::Nothing => {}
                Reading::AllRows if self.engine.env.mutation(Mutant::LoadNotDecoded) => {}
                Reading::AllRows => {
                    let (mut txn, mut pages) = (
                        snapshot(&self.engine.db, ts),
                        Pages::new(span).loading(Loader::new(&part.table, None)),
                    );
                    while let Some(page) = pages.next(&mut txn).await? {
                        page.iter().try_for_each(|(_, row)| add((None, Some(row))))?;
                        self.engine.env.tasks.give_way().await;
                    }
                }
                Reading::Changes => {
                    let mut history = self.history(span, ts);
                    while let Some(page) = history.next_page().await.or_sql()? {
                        for changes in page.chunks(SLICE) {
                            for change in changes {
                                let change = self.loaded(&part.table, change).await?;
                                add((change.old.as_deref(), change.value.as_deref()))?;
                            }
                            self.engine.env.tasks.give_way().await;
                        }
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns a change of a table's row with the large values of both versions.
    async fn loaded<'c>(
        &self,
        table: &TableDescriptor,
        change: &'c Change,
    ) -> SqlResult<Cow<'c, Change>> {
        if !change.old.iter().chain(&change.value).any(|stored| row::is_partial(stored)) {
            return Ok(Cow::Borrowed(change));
        }
        let (mut change, ts) = (change.clone(), Timestamp::from_raw(change.ts));
        let (loader, mut chunks) = (Loader::new(table, None), Chunks::new());
        for (stored, ts) in
            [(&mut change.value, ts), (&mut change.old, ts.prev().unwrap_or_default())]
        {
            let Some(stored) = stored else { continue };
            let mut keys = loader.keys(stored)?;
            keys.retain(|key| !chunks.contains_key(key));
            large::fetch(&mut snapshot(&self.engine.db, ts), keys, &mut chunks).await?;
            *stored = loader.assemble(stored, &chunks)?;
        }
        Ok(Cow::Owned(change))
    }

    /// Returns a span's changes at one timestamp.
    fn history(&self, span: Range<Bytes>, ts: Timestamp) -> History {
        History::new(self.feed(vec![span], ts.prev().unwrap_or_default()).with_old_values(), ts)
    }
}
