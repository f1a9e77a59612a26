//! The steps of a backup job.
//!
//! A checkpoint lists only files that are durable. After the last checkpoint the list is final, so
//! any runner, even a replaced one, may delete the other files and write the manifest.
//!
//! A job that starts a chain may first close the previous one, with an increment that ends at the
//! same timestamp. It then repeats its steps for the full backup.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use prost::Message;
use sql_catalog::descriptor::database::{COPY_IDS, DatabaseId};
use sql_catalog_store::{codec, databases};
use sql_records::division::{self, Cut, Helper, Part, Team, Work, Worker};
use sql_records::jobs::progress::Counter;
use sql_rows::{OrSql, row};
use sql_statement::engine::SqlEngine;
use sql_values::error::{SqlResult, SqlState};
use txn::db::{TxnHandle, TxnOptions};
use txn::feed::{FeedOptions, History};
use txn::{Mutant, Timestamp, garbage};

use crate::data_file::Writer;
use crate::encryption::Cipher;
use crate::manifest::{File, FileList, Header, Manifest, checksum, manifest_path, pending_path};
use crate::repository::{Repository, tuning};
use crate::retries::Retries;
use crate::source::Source;
use crate::state::{CHECKPOINT_FILES, JobState, chain_key, with_total};
use crate::task::{self, Task};
use crate::{maintenance, secrets, sequences, spans};

/// Files that are compressed and uploaded while the next one is filled.
const UPLOADS: usize = 3;

/// Turns versions into files.
struct Output {
    repository: Repository,
    cipher: Cipher,
    header: Header,
    file_bytes: usize,
    checkpoint_interval: Duration,
    writer: Writer,
    uploads: VecDeque<Task<File>>,
    /// The files that were uploaded since the last checkpoint.
    done: FileList,
    counter: Counter,
    /// The entries and bytes of the current page.
    page: (u64, u64),
}

impl Output {
    fn push(&mut self, key: &[u8], ts: u64, value: Option<&[u8]>) -> SqlResult<()> {
        // The catalog has files of its own, because a restore reads it several times.
        if self.writer.bytes() >= self.file_bytes || self.writer.last_key.first() != key.first() {
            self.end_file();
        }
        let public = match value {
            Some(value) => secrets::removed(&self.header, key, value)?,
            None => None,
        };
        self.page.0 += 1;
        self.page.1 += (key.len() + value.map_or(0, <[u8]>::len)) as u64;
        self.writer.push(key, ts, public.as_deref().or(value));
        Ok(())
    }

    fn end_file(&mut self) {
        let writer = std::mem::take(&mut self.writer);
        if writer.count == 0 {
            return;
        }
        let repository = self.repository.clone();
        let cipher = self.cipher;
        let mut file = File { number: repository.env.rng.next_u64(), ..File::default() };
        let path = file.path(&self.header.id);
        self.uploads.push_back(task::spawn(&self.repository.env, async move {
            // Compressing a file cannot yield.
            repository.env.tasks.hand_over();
            let bytes = writer.encode(&repository.env, &cipher, &path);
            file.bytes = bytes.len() as u64;
            file.checksum = checksum(&bytes).to_vec();
            file.entries = writer.count;
            file.first_key = writer.first_key;
            file.last_key = writer.last_key;
            repository.put(&path, bytes).await.map(|()| file)
        }));
    }

    async fn wait_for_uploads(&mut self, remaining: usize) -> SqlResult<()> {
        while self.uploads.len() > remaining
            && let Some(upload) = self.uploads.pop_front()
        {
            self.done.files.push(upload.await?);
        }
        Ok(())
    }

    /// Saves a checkpoint if one is due and the job can resume at `next`.
    async fn end_page(
        &mut self,
        state: Option<&mut JobState<'_>>,
        next: Option<Bytes>,
    ) -> SqlResult<()> {
        let (entries, bytes) = std::mem::take(&mut self.page);
        self.counter.add(entries, bytes);
        self.done.raw_bytes += bytes;
        self.repository.env.pace().await;
        let Some(state) = state else { return self.wait_for_uploads(UPLOADS).await };
        let is_due = state.since_checkpoint() >= self.checkpoint_interval
            || self.done.files.len() >= CHECKPOINT_FILES;
        match is_due && next.is_some() {
            true => Box::pin(self.checkpoint(state, next)).await,
            false => self.wait_for_uploads(UPLOADS).await,
        }
    }

    async fn checkpoint(&mut self, state: &mut JobState<'_>, next: Option<Bytes>) -> SqlResult<()> {
        self.end_file();
        self.wait_for_uploads(0).await?;
        let done = std::mem::take(&mut self.done);
        let mut txn = state.begin_checkpoint().await?;
        state.put_files(&mut txn, &done)?;
        let entries = done.files.iter().map(|file| file.entries).sum();
        state.job.progress.bytes += done.raw_bytes;
        state.commit_checkpoint(txn, entries, next).await?;
        self.counter = state.count(None);
        Ok(())
    }
}

/// Writes the remaining data files. An incremental backup whose history is gone becomes a full one.
pub(crate) async fn transfer(state: &mut JobState<'_>) -> SqlResult<()> {
    let job = (state.engine, state.job.clone());
    let header = state.header()?.clone();
    let work = Box::pin(export(state));
    // The changes that an increment holds are unknown until it has read them.
    let result = match header.ancestors.is_empty() {
        true => with_total(job, header.spans, work).await,
        false => work.await,
    };
    let is_too_old = result.as_ref().is_err_and(|error| error.state == SqlState::SNAPSHOT_TOO_OLD);
    if !is_too_old || state.header()?.ancestors.is_empty() {
        return result;
    }
    let mut txn = state.begin_checkpoint().await?;
    state.take_files(&mut txn).await?;
    state.start_full(&mut txn)?;
    state.commit_checkpoint(txn, 0, Some(Bytes::new())).await
}

/// Identifies the backup that a job writes, which can change while one runner has the job.
fn fingerprint(state: &JobState<'_>) -> Bytes {
    Bytes::copy_from_slice(&checksum(&state.plan.encode_to_vec()))
}

async fn export(state: &mut JobState<'_>) -> SqlResult<()> {
    let engine = state.engine;
    let mut output = new_output(state, None, Retries::Long)?;
    let team = Team::new(&engine.db, &engine.env);
    loop {
        let spans = spans::resumed(&output.header.spans, state.job.progress.next.as_ref());
        let ranges: Vec<_> = spans.iter().map(spans::Span::range).collect();
        let cut = match &team {
            Some(team) => Some(team.cut(&ranges).await?).filter(|cut| team.can_share(&cut.parts)),
            None => None,
        };
        let Some((team, Cut { parts, next })) = team.as_ref().zip(cut) else {
            Box::pin(copy(engine, &mut output, spans, Some(&mut *state))).await?;
            return Box::pin(output.checkpoint(state, None)).await;
        };
        let round = state.round(Work::Backup, fingerprint(state), parts);
        for result in team.run(&round, &mut Exporter { state, retries: Retries::Long }).await? {
            let FileList { files, raw_bytes, .. } = codec::decode(&result)?;
            output.done.files.extend(files);
            output.done.raw_bytes += raw_bytes;
        }
        output.done.files.sort_by(|a, b| a.first_key.cmp(&b.first_key));
        Box::pin(output.checkpoint(state, next)).await?;
        if state.job.progress.is_through {
            return Ok(());
        }
    }
}

/// Writes the files of parts. Those of a repeated or late part are in no list, and so unused.
struct Exporter<'a> {
    state: &'a JobState<'a>,
    retries: Retries,
}

impl Worker for Exporter<'_> {
    fn work<'a>(&'a mut self, part: &'a Part) -> BoxFuture<'a, SqlResult<Bytes>> {
        Box::pin(async move {
            let mut output = new_output(self.state, Some(part), self.retries)?;
            let all = &self.state.header()?.spans;
            // Files must not overlap, so one ends where the keys of another part follow.
            let adjoin = |left: &division::Span, right: &division::Span| {
                let next = all.get(all.partition_point(|span| span.end <= left.end));
                next.is_none_or(|next| next.start >= right.start)
            };
            for adjoining in part.spans.chunk_by(adjoin).collect::<Vec<_>>() {
                let spans = spans::merged(adjoining.iter().map(division::Span::range).collect());
                Box::pin(copy(self.state.engine, &mut output, spans, None)).await?;
                output.end_file();
            }
            output.wait_for_uploads(0).await?;
            Ok(codec::encode(&output.done))
        })
    }
}

/// Writes parts for another node's runner, if this node sees the backup's pending file.
pub(crate) async fn help(state: &JobState<'_>, helper: &Helper) -> SqlResult<()> {
    let pending_file = pending_path(&state.header()?.id);
    if helper.round.arguments != fingerprint(state)
        || !state.repository(Retries::Short)?.exists(&pending_file).await?
    {
        return Ok(());
    }
    // The runner must not wait long for a node that has lost access to the store.
    helper.run(&mut Exporter { state, retries: Retries::Short }).await
}

fn new_output(state: &JobState<'_>, part: Option<&Part>, retries: Retries) -> SqlResult<Output> {
    let header = state.header()?.clone();
    let tuning = tuning(state.engine);
    let is_full = header.ancestors.is_empty();
    Ok(Output {
        repository: state.repository(retries)?,
        cipher: state.access.cipher(),
        header,
        // A restore holds one file of every increment in memory.
        file_bytes: if is_full { tuning.file_bytes } else { tuning.file_bytes / 8 },
        checkpoint_interval: tuning.checkpoint_interval,
        writer: Writer::default(),
        uploads: VecDeque::new(),
        done: FileList::default(),
        counter: state.count(part),
        page: (0, 0),
    })
}

/// Writes the versions in `spans`. Saves checkpoints only if it is given the job's state.
async fn copy(
    engine: &SqlEngine,
    output: &mut Output,
    spans: Vec<spans::Span>,
    mut state: Option<&mut JobState<'_>>,
) -> SqlResult<()> {
    let start = Timestamp::from_raw(output.header.start);
    let source = Source::cluster(engine, output.header.end()).await;
    if output.header.ancestors.is_empty() {
        let mut scan = source.scan(spans).await?;
        while let Some(rows) = scan.next_page().await? {
            rows.iter().try_for_each(|(key, value)| output.push(key, 0, Some(value)))?;
            output.end_page(state.as_deref_mut(), rows.last_key().map(row::after)).await?;
        }
    } else {
        for span in spans {
            let feed = engine.db.subscribe(span.start..span.end, start, FeedOptions::default());
            let mut history = History::new(feed, source.at);
            while let Some(changes) = Box::pin(history.next_page()).await.or_sql()? {
                for change in changes {
                    if change.value.is_some() || !engine.env.mutation(Mutant::BackupSkipsDeletions)
                    {
                        output.push(&change.key, change.ts, change.value.as_deref())?;
                    }
                }
                output.end_page(state.as_deref_mut(), history.resume_key().cloned()).await?;
            }
        }
    }
    Ok(())
}

/// Writes the manifest of the backup whose data files are complete.
pub(crate) async fn write_manifest(state: &JobState<'_>, txn: &mut TxnHandle) -> SqlResult<()> {
    let header = state.header()?;
    let repository = state.repository(Retries::Long)?;
    let env = &state.engine.env;
    let mut list = state.take_files(txn).await?;
    // Another runner that has ended the job has also deleted the list.
    state.check_current(txn).await?;
    let source = Source::cluster(state.engine, header.end()).await;
    list.sequences = Box::pin(sequences::for_manifest(&source, &header.spans)).await?;
    repository.check_sizes(&header.id, &list.files).await?;
    if let Some(parent) = header.ancestors.last() {
        repository.manifest(parent).await?;
    }
    let manifest = Manifest::encode(env, &state.access.cipher(), header, list.clone())?;
    repository.put(&manifest_path(&header.id), manifest).await?;
    // The backup is complete, and readers ignore what a bucket refuses to delete.
    let strays = repository.delete_data(&header.id, &list.files).await;
    if let Err(error) = strays.and(repository.delete(&pending_path(&header.id)).await) {
        if env.mutation(Mutant::BackupNeedsDeletion) {
            return Err(error);
        }
        tracing::warn!(%error, "cannot clean up after a complete backup");
    }
    Ok(())
}

/// Returns the spans that the next backup may read from the end of this one. A new partition, or a
/// recreated table or database, has a new ID and so lies outside of this backup's spans.
async fn spans_of_next(engine: &SqlEngine, header: &Header) -> SqlResult<Vec<Range<Bytes>>> {
    let mut txn = engine.db.begin(TxnOptions::default());
    txn.look_back(header.end()).or_sql()?;
    let newest = databases::all(&mut txn).await?.iter().map(|it| it.id.allocated()).max();
    let next = DatabaseId(newest.unwrap_or(DatabaseId::FIRST.0) + 1);
    let prefix = |id: DatabaseId| Bytes::from(row::database_prefix(id));
    // Later databases have higher IDs (IDS-4). The next one may be a copy, and those have
    // IDs of their own.
    let later = [
        prefix(next)..prefix(DatabaseId(COPY_IDS.start)),
        prefix(next.for_copy().unwrap_or(next))..row::prefix_span(&[row::DATABASES_PREFIX]).end,
    ];
    let own = header.spans.iter().map(spans::Span::range);
    let tables = header.spans.iter().filter_map(|span| row::table_of_key(&span.start));
    let around = tables.map(|table| row::prefix_span(&row::database_prefix(table.database)));
    Ok(own.chain(around).chain(later).collect())
}

/// Expires old backups, and makes the finished one the base of the next incremental one.
pub(crate) async fn complete(state: &JobState<'_>, txn: &mut TxnHandle) -> SqlResult<()> {
    let header = state.header()?;
    let repository = state.repository(Retries::Long)?;
    if let Some(keep) = state.plan.keep {
        let rule = (keep, None);
        let mut problems = Vec::new();
        let scope = Some(&header.scope);
        let expired =
            maintenance::expire(state.engine, &repository, scope, rule, &mut problems).await;
        for error in problems.into_iter().chain(expired.err()) {
            tracing::warn!(%error, "cannot expire old backups");
        }
    }
    let key = chain_key(&repository, &header.scope);
    match state.plan.protect_ms.map(Duration::from_millis) {
        Some(time) => {
            let spans = spans_of_next(state.engine, header).await?;
            let end = header.end();
            garbage::protect_spans(txn, &key, &spans, end, end.saturating_add(time))
        }
        None => garbage::release(txn, &key),
    }
    .or_sql()?;
    txn.put(key, header.id.clone().into()).or_sql()
}

/// Deletes a failed backup's data if it can. The pending file stays, so expiry removes what is left.
pub(crate) async fn revert(state: &JobState<'_>, txn: &mut TxnHandle) -> SqlResult<()> {
    if !state.job.progress.is_through
        && let Ok(repository) = state.repository(Retries::Short)
        && let Err(error) = repository.delete_data(&state.header()?.id, &[]).await
    {
        tracing::warn!(%error, "cannot delete the files of a failed backup");
    }
    state.take_files(txn).await.map(drop)
}
