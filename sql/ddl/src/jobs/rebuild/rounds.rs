//! Brings a build's staged indexes to later snapshots, from its change log.
//!
//! A round takes one batch of the log's feed, or else all parts of one large commit. It is one
//! transaction, which also advances the job's checkpoint (JOBS-3). Memory thus holds one batch,
//! however far the build lags, and a failed round leaves nothing behind.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use sql_catalog_store::level::Level;
use sql_catalog_store::staging::Staging;
use sql_exec::bulk;
use sql_records::jobs::{self, Checkpoint, Job};
use sql_rows::large::Loader;
use sql_rows::{OrSql, Row, pages, row};
use sql_statement::context::editor::{CatalogEditor, DataEditor};
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::Timestamp;
use txn::db::{Access, Db, Flush, LockTimeout, TxnHandle, TxnOptions, WaitLink};
use txn::feed::{Feed, FeedOptions};

use super::recipe::Recipe;
use crate::rows;

/// Changed rows that are read together.
const CHUNK_ROWS: usize = 500;
/// How long a round waits for open transactions that have written to the log.
const LOG_TIMEOUT: Duration = Duration::from_secs(10);
/// The same under the schema lock (REBUILD-4). It also limits each wait of a round's transaction,
/// because deadlock detection does not know that the holder of the schema lock waits for that.
const BRIEF_TIMEOUT: Duration = Duration::from_secs(1);

/// The result of a round.
pub(super) enum Round {
    /// It has brought this many rows up to date.
    Applied(usize),
    /// It would exceed its limit, and has done nothing.
    TooLarge,
    /// The build cannot continue.
    Impossible,
}

#[derive(Default)]
pub(super) struct Rounds {
    /// The feed after the last round. It may have read further changes already.
    feed: Option<Feed>,
}

fn subscribe(db: &Db, recipe: &Recipe, from: Timestamp) -> Feed {
    let span = row::prefix_span(&recipe.log);
    db.subscribe(row::after(&span.start)..span.end, from, FeedOptions::default())
}

/// Returns the keys of the rows in the feed's next batch, and whether it ends with a whole commit.
async fn changed_keys(
    cx: &mut CatalogEditor<'_>,
    (recipe, feed): (&Recipe, &mut Feed),
    to: Timestamp,
    timeout: Duration,
) -> SqlResult<(Vec<Bytes>, bool)> {
    let _listed = cx.open.catalog.list_wait(recipe.table.id, Level::Writes);
    let waits = cx.open.catalog.session_waits();
    let next = Box::pin(cx.session.engine.env.clock.timeout(timeout, feed.catch_up(to)));
    let next = waits.behind_writers(cx.open.txn.meta().clone(), recipe.table.id, next);
    let Some(batch) = next.await.or_sql()? else {
        let text = "an open transaction has written to the table";
        return Err(SqlError::new(SqlState::LOCK_NOT_AVAILABLE, text));
    };
    let batch = batch.or_sql()?;
    let is_whole = batch.changes.last().is_none_or(|last| last.ts <= batch.resolved.raw());
    let keys = batch.changes.iter().map(|change| change.key.slice(recipe.log.len()..));
    Ok((keys.collect::<BTreeSet<_>>().into_iter().collect(), is_whole))
}

impl Rounds {
    /// Advances the staged indexes and the checkpoint towards `to`. Under the schema lock, a round
    /// has a limit of rows.
    pub(super) async fn run(
        &mut self,
        cx: &mut DataEditor<'_>,
        job: &Job,
        (recipe, staging): (&Recipe, &Staging),
        checkpoint: &mut Checkpoint,
        (to, limit): (Timestamp, Option<usize>),
    ) -> SqlResult<Round> {
        let engine = cx.session.engine;
        let from = Timestamp::from_raw(checkpoint.as_of);
        let timeout = if limit.is_some() { BRIEF_TIMEOUT } else { LOG_TIMEOUT };
        let mut feed = self.feed.take().unwrap_or_else(|| subscribe(&engine.db, recipe, from));
        let (keys, is_whole) = changed_keys(cx, (recipe, &mut feed), to, timeout).await?;
        if limit.is_some_and(|limit| keys.len() > limit || !is_whole) {
            return Ok(Round::TooLarge);
        }
        if !keys.is_empty() && !recipe.has_stable_keys(cx).await? {
            return Ok(Round::Impossible);
        }
        let lock_timeout = Some(LockTimeout(Some(BRIEF_TIMEOUT)));
        let options = TxnOptions { lock_timeout, ..TxnOptions::default() };
        let mut txn = engine.db.begin(options);
        let mut entries = Entries { recipe, staging, txn: &mut txn };
        if job.awaited_by.is_some() {
            entries.txn.link_waits(WaitLink::Session(job.awaited_by.clone()));
        }
        // All old entries go first, because a unique key may have moved to another row.
        let mut count = keys.len();
        entries.write(cx, &keys, from, false).await?;
        let mut has_ended = is_whole;
        while !has_ended {
            let (keys, is_last) = changed_keys(cx, (recipe, &mut feed), to, timeout).await?;
            entries.write(cx, &keys, from, false).await?;
            (count, has_ended) = (count + keys.len(), is_last);
        }
        let reached = feed.resolved();
        let token = pages::snapshot(&engine.db, reached).get(recipe.log.clone()).await.or_sql()?;
        if token != Some(checkpoint.token()) || !staging.is_claimed(entries.txn).await? {
            return Ok(Round::Impossible);
        }
        if is_whole {
            entries.write(cx, &keys, reached, true).await?;
        } else {
            let mut again = subscribe(&engine.db, recipe, from);
            while again.resolved() < reached {
                let (keys, _) = changed_keys(cx, (recipe, &mut again), reached, timeout).await?;
                entries.write(cx, &keys, reached, true).await?;
            }
        }
        jobs::advance_checkpoint(entries.txn, job, checkpoint, reached.raw()).await?;
        let committed = engine.env.clock.reach(txn.commit().await.or_sql()?).await;
        checkpoint.as_of = reached.raw();
        checkpoint.totals.written = committed.raw();
        self.feed = Some(feed);
        Ok(Round::Applied(count))
    }
}

/// The transaction of a round.
struct Entries<'b> {
    recipe: &'b Recipe,
    staging: &'b Staging,
    txn: &'b mut TxnHandle,
}

impl Entries<'_> {
    /// Adds or removes the entries that the rows with these keys had at a timestamp.
    async fn write(
        &mut self,
        cx: &mut DataEditor<'_>,
        keys: &[Bytes],
        at: Timestamp,
        adds: bool,
    ) -> SqlResult<()> {
        let mut source = pages::snapshot(&cx.session.engine.db, at);
        let loader = Loader::new(&self.recipe.table, None);
        let Staging { table, staged, .. } = self.staging;
        for keys in keys.chunks(CHUNK_ROWS) {
            let found = source.read_many(keys, Access::Plain).await.or_sql()?;
            let mut found: Vec<Bytes> = found.into_iter().flatten().collect();
            while !found.is_empty() {
                let count = loader.group(found.iter().map(|stored| &stored[..]))?;
                let mut group: Vec<Bytes> = found.drain(..count).collect();
                loader.load(&mut source, &mut group).await?;
                let stored: Vec<&[u8]> = group.iter().map(|stored| &stored[..]).collect();
                let rows = self.recipe.convert(cx, &stored).await?;
                for index in table.maintained().filter(|index| staged.contains(&index.id)) {
                    write_entries(self.txn, table, index, &rows, adds).await?;
                }
            }
            cx.session.interrupt.give_way().await?;
        }
        Ok(())
    }
}

/// Adds or removes the entries of rows in a staged index. Adding them again changes nothing.
async fn write_entries(
    txn: &mut TxnHandle,
    table: &TableDescriptor,
    index: &IndexDescriptor,
    rows: &[Row],
    adds: bool,
) -> SqlResult<()> {
    // The present primary key is unique already.
    let is_checked = adds && index.id != table.primary_id();
    let mut entries = Vec::new();
    let mut exclusive = BTreeMap::new();
    for row in rows {
        for entry in bulk::all_entries(table, index, row)? {
            if is_checked
                && entry.exclusive
                && exclusive.insert(entry.key.clone(), (entry.value.clone(), row)).is_some()
            {
                return Err(rows::duplicated(table, index, row));
            }
            entries.push(entry);
        }
    }
    let keys: Vec<Bytes> = exclusive.keys().cloned().collect();
    let found = txn.read_many(&keys, Access::Plain).await.or_sql()?;
    for (found, (value, row)) in found.into_iter().zip(exclusive.values()) {
        if found.is_some_and(|found| found != *value) {
            return Err(rows::duplicated(table, index, row));
        }
    }
    for entry in entries {
        if adds { txn.put(entry.key, entry.value) } else { txn.delete(entry.key) }.or_sql()?;
        txn.flush(Flush::IfFull).await.or_sql()?;
    }
    Ok(())
}
