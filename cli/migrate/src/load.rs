//! Copies tables in chunks, which several sessions of the target write and commit at once.
//!
//! One plain COPY reads each table, because planning a query of a part of it could run its owner's
//! code. A table counts as copied only once all its chunks have committed. Until then the follower
//! ignores it, and a new attempt [reconciles](crate::reconcile) its rows with a new snapshot.

use std::collections::BTreeMap;
use std::time::Instant;

use anyhow::{Context, ensure};
use cli_client::pgoutput::Lsn;
use tokio::task::JoinSet;

use crate::batch::CHUNK_BYTES;
use crate::connection::{Connection, sqlstate};
use crate::migration::{Job, Migration};
use crate::progress::Progress;
use crate::reconcile::Present;
use crate::refused::{Refused, failed_line};
use crate::slot::Snapshot;
use crate::state::{COPIES, State, copies};
use crate::tables::Table;
use crate::{definitions, history, mismatch, search_path};

/// A chunk ends with the row that takes it beyond this size, unless it is the first of an empty table.
const MAX_CHUNK_BYTES: usize = 64 << 20;

/// How often a table's copy starts again because the table was truncated.
const MAX_SNAPSHOTS: usize = 10;

/// How often a chunk is sent if it meets conflicts.
const MAX_TRIES: u32 = 3;

/// Copies each table that has no copy. A snapshot ends with its process, so each copy records its own
/// position, and the follower skips the table's earlier changes.
pub(crate) async fn copy_missing(migration: &mut Migration<'_>) -> anyhow::Result<()> {
    let Migration { job, source, target, state, tables, definitions, .. } = migration;
    let done = copies(target).await?;
    let logged = tables.iter().filter(|table| table.is_logged);
    let missing: Vec<_> = logged.clone().filter(|table| !done.contains_key(&table.oid)).collect();
    if missing.is_empty() {
        return Ok(());
    }
    job.is_verified.set(false);
    eprintln!("Copying tables: {} of {} remain.", missing.len(), logged.count());
    let mut snapshot = marked_snapshot(job, source, state).await?;
    let idle = Vec::new();
    let running = JoinSet::new();
    let copies = BTreeMap::new();
    let mut load = Load { job, state, target, idle, running, copies };
    for table in missing {
        let mut snapshots = 1;
        while !snapshot.open(source, table).await? {
            ensure!(snapshots < MAX_SNAPSHOTS, "{} is truncated too often to copy", table.shown());
            definitions::compare(source, state, definitions).await?.ensure_none_outdated()?;
            load.wait_for_all().await?;
            (snapshot, snapshots) = (marked_snapshot(job, source, state).await?, snapshots + 1);
        }
        Box::pin(load.read(source, table, snapshot.position)).await?;
        source.run("COMMIT").await?;
    }
    load.wait_for_all().await
}

/// Takes a snapshot whose position the target may store.
async fn marked_snapshot(
    job: &Job<'_>,
    source: &mut Connection,
    state: &State,
) -> anyhow::Result<Snapshot> {
    let snapshot = Snapshot::take(&job.source).await?;
    history::mark(source, state).await.map(|_| snapshot)
}

/// Lines of COPY data.
#[derive(Default)]
struct Chunk {
    data: Vec<u8>,
    rows: u64,
}

/// The copy of one table, until it is recorded.
struct TableCopy<'a> {
    table: &'a Table,
    position: Lsn,
    start: Instant,
    /// The rows in the snapshot, and how many of them the target had to get.
    rows: u64,
    sent: u64,
    chunks: u64,
    /// The running chunks, and one more while the table is being read.
    unfinished: usize,
}

struct Load<'a> {
    job: &'a Job<'a>,
    state: &'a State,
    target: &'a mut Connection,
    idle: Vec<Connection>,
    /// Each task returns its table's OID. Dropping the set ends their sessions.
    running: JoinSet<(u32, Chunk, anyhow::Result<Connection>)>,
    copies: BTreeMap<u32, TableCopy<'a>>,
}

impl<'a> Load<'a> {
    /// Sends the rows that the target lacks, from the source's open transaction.
    async fn read(
        &mut self,
        source: &mut Connection,
        table: &'a Table,
        position: Lsn,
    ) -> anyhow::Result<()> {
        let start = Instant::now();
        let context = || format!("cannot copy {}", table.shown());
        let copy = TableCopy { table, position, start, rows: 0, sent: 0, chunks: 0, unfinished: 1 };
        self.copies.insert(table.oid, copy);
        let present = Present::count(self.target, table).await?;
        let removal = present.remove_surplus(source, self.target, self.job, self.state);
        Box::pin(removal).await.with_context(context)?;
        let mut chunk = Chunk::default();
        let mut rows = 0;
        for part in 0..present.parts() {
            let mut kept = present.tally(self.target, part).await?;
            let mut progress = Progress::new("Copying", table);
            rows = 0;
            source.open_stream(&table.copy_to_client()).await.with_context(context)?;
            while let Some(line) = source.read_stream().await.with_context(context)? {
                rows += 1;
                progress.update(rows);
                if !present.lacks(&line, part, &mut kept) {
                    continue;
                }
                if chunk.rows >= self.job.options.chunk_rows || chunk.data.len() >= MAX_CHUNK_BYTES
                {
                    self.send(table, std::mem::take(&mut chunk)).await?;
                }
                chunk.data.extend_from_slice(&line);
                chunk.rows += 1;
                if present.is_empty() && chunk.rows == rows && chunk.data.len() >= MAX_CHUNK_BYTES {
                    let first = std::mem::take(&mut chunk);
                    let progress = &mut progress;
                    let outcome = Box::pin(self.stream_first(source, table, first, progress)).await;
                    let (sent, has_ended) = outcome.with_context(|| Refused::in_copy(table))?;
                    rows = sent;
                    if has_ended {
                        break;
                    }
                }
            }
        }
        if chunk.rows > 0 {
            self.send(table, chunk).await?;
        }
        self.copy_of(table.oid).rows = rows;
        self.finish_one(table.oid).await
    }

    /// Writes the first chunk of an empty table while it reads the rest of that chunk. Only this one is
    /// ingested, which costs much less. Returns its rows, and whether they were all.
    async fn stream_first(
        &mut self,
        source: &mut Connection,
        table: &Table,
        mut chunk: Chunk,
        progress: &mut Progress,
    ) -> anyhow::Result<(u64, bool)> {
        let path = table.path.as_deref();
        let mut has_ended = false;
        open(self.target, self.state, &table.copy_from_client(), path).await?;
        while chunk.rows < self.job.options.chunk_rows {
            if chunk.data.len() >= CHUNK_BYTES {
                write(self.target, &chunk).await?;
                chunk.data.clear();
            }
            let Some(line) = source.read_stream().await? else {
                has_ended = true;
                break;
            };
            chunk.data.extend_from_slice(&line);
            chunk.rows += 1;
            progress.update(chunk.rows);
        }
        commit(self.target, path, &chunk).await?;
        self.job.failures.set(0);
        let copy = self.copy_of(table.oid);
        copy.sent = chunk.rows;
        copy.chunks = 1;
        Ok((chunk.rows, has_ended))
    }

    fn copy_of(&mut self, oid: u32) -> &mut TableCopy<'a> {
        self.copies.get_mut(&oid).expect("a copy stays until its work has finished")
    }

    async fn send(&mut self, table: &Table, chunk: Chunk) -> anyhow::Result<()> {
        // Loads that all find the table empty would each ingest, and then wait for one another.
        while self.running.len() >= usize::from(self.job.options.jobs)
            || matches!(self.copy_of(table.oid), TableCopy { chunks: 1, unfinished: 2, .. })
        {
            self.wait_for_one().await?;
        }
        let mut target = match self.idle.pop() {
            Some(target) => target,
            None => self.job.connect_to_target().await?,
        };
        let copy = self.copy_of(table.oid);
        copy.sent += chunk.rows;
        (copy.chunks, copy.unfinished) = (copy.chunks + 1, copy.unfinished + 1);
        let state = self.state.clone();
        let oid = table.oid;
        let sql = table.copy_from_client();
        let path = table.path.clone();
        self.running.spawn(Box::pin(async move {
            let mut tries = 1;
            loop {
                let outcome = match open(&mut target, &state, &sql, path.as_deref()).await {
                    Ok(()) => commit(&mut target, path.as_deref(), &chunk).await,
                    error => error,
                };
                let error = match outcome {
                    Ok(()) => return (oid, chunk, Ok(target)),
                    Err(error) => error,
                };
                // After any other error, the chunk may have committed or would fail again.
                let is_conflict = matches!(sqlstate(&error), Some("40001" | "40P01"));
                if !is_conflict || tries == MAX_TRIES || target.undo("ROLLBACK").await.is_err() {
                    return (oid, chunk, Err(error));
                }
                tries += 1;
            }
        }));
        Ok(())
    }

    async fn wait_for_all(&mut self) -> anyhow::Result<()> {
        while !self.running.is_empty() {
            self.wait_for_one().await?;
        }
        Ok(())
    }

    async fn wait_for_one(&mut self) -> anyhow::Result<()> {
        let Some(ended) = self.running.join_next().await else { return Ok(()) };
        let (oid, chunk, outcome) = ended?;
        match outcome {
            Ok(target) => self.idle.push(target),
            Err(error) => {
                let table = self.copy_of(oid).table;
                let mut lines = chunk.data.split(|byte| *byte == b'\n');
                let line = failed_line(&error).and_then(|at| lines.nth(at));
                let mut refused = Refused::in_copy(table);
                refused.row = line.map(|line| mismatch::row_name(table, line));
                return Err(error.context(refused));
            }
        }
        self.job.failures.set(0);
        self.finish_one(oid).await
    }

    /// Records the copy if this was the last of its work.
    async fn finish_one(&mut self, oid: u32) -> anyhow::Result<()> {
        let copy = self.copy_of(oid);
        copy.unfinished -= 1;
        let TableCopy { table, position, start, rows, sent, unfinished: 0, .. } = *copy else {
            return Ok(());
        };
        self.copies.remove(&oid);
        self.state.begin_beside_others(self.target).await?;
        COPIES.write(self.target, [(oid.to_string(), format!("{position} {rows}"))]).await?;
        self.target.run("COMMIT").await?;
        self.job.failures.set(0);
        eprintln!("Copied {}: {rows} rows in {:.1?}", table.shown(), start.elapsed());
        if sent < rows {
            eprintln!("The target already had {} of them.", rows - sent);
        }
        Ok(())
    }
}

async fn open(
    target: &mut Connection,
    state: &State,
    sql: &str,
    path: Option<&str>,
) -> anyhow::Result<()> {
    state.begin_beside_others(target).await?;
    search_path::enter(target, path).await?;
    target.open_stream(sql).await
}

async fn write(target: &mut Connection, chunk: &Chunk) -> anyhow::Result<()> {
    for piece in chunk.data.chunks(CHUNK_BYTES) {
        target.write_rows(piece).await?;
    }
    Ok(())
}

/// Sends the chunk's remaining data, and ends what [`open`] has begun.
async fn commit(target: &mut Connection, path: Option<&str>, chunk: &Chunk) -> anyhow::Result<()> {
    write(target, chunk).await?;
    let stored = target.close_stream().await?;
    ensure!(stored == chunk.rows, "the target stored {stored} of {} rows", chunk.rows);
    search_path::leave(target, path).await?;
    target.run("COMMIT").await
}
