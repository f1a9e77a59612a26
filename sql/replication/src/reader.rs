//! Follows the catalog and the published tables in one feed, and sends its commits.
//!
//! - READER-1. A feed is planned up to the present, with every span that is followed at some time
//!   until then. The reader ignores a span's rows at other times. After a later commit that changes
//!   the followed spans, it plans again from that commit's timestamp.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use sql_catalog::descriptor::TableId;
use sql_catalog_store::image;
use sql_rows::OrSql;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::feed::{Feed, FeedBatch, FeedOptions};
use txn::{Mutant, Timestamp};

use crate::catalog::{Catalog, Earlier};
use crate::commit::{Commit, Decoding, SLICE};
use crate::options::Format;
use crate::output::Output;
use crate::position::Lsn;

/// A stream that is current reads its changes at most this often. Each read has a fixed cost in every
/// range, and wakes the sender and the consumer, which would take a large share from busy writers.
const READ_INTERVAL: Duration = Duration::from_millis(10);
/// A plan ends before the present once it has about this many spans that are followed only later.
const MAX_LATER_SPANS: usize = 4_096;

/// What follows a commit.
#[derive(PartialEq, Eq)]
enum Next {
    Continue,
    /// The followed spans have changed (READER-1).
    Restart,
    /// The commit is beyond the requested end.
    Stop,
}

/// The state of a stream.
pub(crate) struct Reader {
    pub(crate) decoding: Decoding,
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
        let mut feed = self.feed(spans, from).with_old_values();
        let mut open = None;
        let clock = self.decoding.engine.env.clock.clone();
        let mut read_at = Duration::ZERO;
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

    /// Returns the spans of a feed from `from` on (READER-1). If the followed spans change before
    /// `to` or the present, also returns the timestamp up to which the result suffices.
    async fn plan(
        &self,
        from: Timestamp,
        to: Option<Timestamp>,
    ) -> SqlResult<(Vec<Range<Bytes>>, Option<Timestamp>)> {
        let to = to.unwrap_or_else(|| self.decoding.engine.env.clock.now());
        let mut feed = self.feed(vec![image::descriptor_span(self.decoding.engine.database)], from);
        let mut catalog = None;
        let mut changes = Vec::new();
        let mut have_changed = false;
        let mut spans = self.decoding.catalog.spans();
        let most = spans.len() + MAX_LATER_SPANS;
        while feed.resolved() < to && spans.len() < most {
            let batch = feed.catch_up(to).await.or_sql()?;
            changes.extend(batch.changes);
            let whole = changes.partition_point(|change| change.ts <= batch.resolved.raw());
            for commit in changes[..whole].chunk_by(|a, b| a.ts == b.ts) {
                let catalog = catalog.get_or_insert_with(|| self.decoding.catalog.clone());
                let earlier = catalog.apply(&self.decoding.engine, commit)?;
                if self.changes_spans(catalog, &earlier) {
                    have_changed = true;
                    let new = earlier.keys().filter(|id| catalog.has_new_rows(&earlier, **id));
                    spans.extend(new.flat_map(|id| catalog.spans_of(*id)));
                }
            }
            changes.drain(..whole);
        }
        spans.sort_by(|a, b| a.start.cmp(&b.start));
        spans.dedup();
        Ok((spans, have_changed.then(|| feed.resolved())))
    }

    fn changes_spans(&self, catalog: &Catalog, earlier: &BTreeMap<TableId, Earlier>) -> bool {
        catalog.has_new_spans(earlier)
            && !self.decoding.engine.env.mutation(Mutant::FeedNotRestarted)
    }

    fn feed(&self, spans: Vec<Range<Bytes>>, from: Timestamp) -> Feed {
        self.decoding.engine.db.subscribe_spans(spans, from, FeedOptions::default())
    }

    /// Fails if a requested publication exists neither at the stream's position nor now. Streaming
    /// nothing instead would let a client confirm the changes that it wanted.
    async fn check_publications(&self) -> SqlResult<()> {
        let missing = self.decoding.catalog.missing_publications();
        if missing.is_empty() || !self.needs_publications {
            return Ok(());
        }
        let now = Lsn::current(&self.decoding.engine).await?.snapshot();
        let still = Catalog::load(&self.decoding.engine, &self.decoding.format, now)
            .await?
            .missing_publications();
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
            let ts = Timestamp::from_raw(change.ts);
            let commit = open.get_or_insert_with(|| Commit::new(ts, &self.decoding));
            commit.add(&mut self.decoding, change)?;
            if at % SLICE == SLICE - 1 {
                self.decoding.engine.env.tasks.give_way().await;
            }
        }
        Ok((Next::Continue, batch.resolved))
    }

    /// Completes a commit and sends it.
    async fn finish(&mut self, mut commit: Commit) -> SqlResult<Next> {
        commit.complete(&mut self.decoding).await?;
        let ts = commit.ts;
        let earlier = std::mem::take(&mut commit.earlier);
        let cx = &self.decoding;
        let transaction = &mut commit.transaction;
        let context = cx.context(&cx.catalog);
        let messages = transaction.finish(&cx.engine.env, &cx.format, &context).await?;
        for data in &transaction.standalone {
            if !self.output.send_standalone(ts, data, &cx.format).await? {
                return Ok(Next::Stop);
            }
        }
        // `test_decoding` shows a schema change as an empty transaction.
        if matches!(cx.format, Format::TestDecoding(_)) && !earlier.is_empty() {
            transaction.members().include_schema_changes();
        }
        let members = transaction.members().list(ts);
        if !self.output.send(ts, transaction, (members, messages), (&cx.format, &cx.text)).await? {
            return Ok(Next::Stop);
        }
        for (id, _) in earlier.iter().filter(|(_, earlier)| earlier.dropped.is_some()) {
            self.output.forget(id.0);
        }
        if earlier.keys().any(|id| self.decoding.catalog.has_publications_in(*id)) {
            self.check_publications().await?;
        }
        let restarts = self.changes_spans(&self.decoding.catalog, &earlier);
        Ok(if restarts { Next::Restart } else { Next::Continue })
    }
}
