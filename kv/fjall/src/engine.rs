//! `FjallEngine`: the production engine, a single keyspace in a fjall database.
//!
//! - FJALL-ENGINE-1. `apply` writes one fjall batch to the journal buffer without fsync. The Raft
//!   log makes commands durable and replays any that the journal loses.
//! - FJALL-ENGINE-2. `sync` is one fsync of the journal. It blocks its caller, but not `apply`
//!   (`journal`).
//! - FJALL-ENGINE-3. A torn journal tail is truncated on open (`repair`). Other damage to a journal
//!   or a manifest (`manifest`) prevents opening. Tables are repaired in place (`table`).
//! - FJALL-ENGINE-4. With one keyspace, batches become durable in order. The journal lock makes
//!   each memtable end at a batch boundary, and flushes run one at a time and take all sealed
//!   memtables. Tables therefore hold a prefix of the batches.
//! - FJALL-ENGINE-5. While a batch is applied, readers get the preceding snapshot. fjall publishes
//!   a batch by advancing a sequence number, but a flush or compaction can also advance it
//!   mid-batch.
//! - FJALL-ENGINE-6. Memtables and journals are bounded (`pressure`).
//! - FJALL-ENGINE-7. A large bulk load bypasses both and is durable at once (`ingest`).
//!
//! Hazards, from the source of fjall 3.1.13:
//!
//! - fjall syncs a journal (`SyncAll`) before sealing it, and the directory after creating the
//!   next. Only the newest journal can have a torn tail, unless the disk was full (`repair`).
//! - A flush first syncs the journal, or seals it above 64 MB. Both block `apply`. Recovery skips
//!   batches at or below the tables' highest sequence number, and new numbers start above both, so
//!   a truncated journal is consistent with newer tables.
//! - The journal is buffered in the process, so even a process kill loses the last few KiB.
//! - Closing syncs. To simulate a crash, copy the directory while the store is open.
//! - `apply` may stall under backpressure. After a failed journal write, flush or compaction, every
//!   call returns `Poisoned` without a cause. `FjallEngine::explain` finds the cause with a probe
//!   write, and the node stops.
//! - fjall opens and deletes files by path for as long as a snapshot lives (PINNED-1).
//! - Blocks are verified when read from a file, but not when read from the cache.

mod check;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use crossbeam_utils::sync::{ShardedLock, ShardedLockWriteGuard};
use fjall::config::{BlockSizePolicy, CompressionPolicy, PartitioningPolicy};
use fjall::{
    AbstractTree, CompressionType, Database, Keyspace, KeyspaceCreateOptions, PersistMode,
};
use futures::future::BoxFuture;
use kv::engine::{
    CacheBudget, DiskSpace, Engine, EngineBatch, EngineError, EngineOp, EngineSnapshot,
    EngineStats, FileCheck, FileChoice, RecordLoss,
};
use kv::pinned::PinnedPath;
use lsm_tree::table::filter::standard_bloom::Builder as Bloom;
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64;

use self::check::Repairs;
use crate::compactor::{self, Compactor};
use crate::error::failure;
use crate::fixed_files::FixedFiles;
use crate::hot::HotKeys;
use crate::journal::JournalSync;
use crate::links::LastBatch;
use crate::load::Load;
use crate::manifest::PARTITIONED;
use crate::meter::Meter;
use crate::pressure::{MEMTABLE_BYTES, Pressure};
use crate::read_pool::ReadPool;
use crate::reclaim;
use crate::repair::{LINK_KEY, repair, repair_tables};
use crate::rows::{RowCache, is_cached};
use crate::snapshot::FjallSnapshot;
use crate::spans::SpanCache;
use crate::suspects::Suspects;
use crate::trim::trim_journals;
use crate::unflushed::UnflushedKeys;
use crate::view::{KnownMemtables, View};
use crate::{checkpoint, ingest};

const KEYSPACE: &str = "meridian";

/// Written and removed again to find out why the database is poisoned.
const PROBE: &str = "probe";
const PROBE_BYTES: usize = 4 << 20;

/// Tuning options.
#[derive(Clone, Debug)]
pub struct FjallOptions {
    /// The sizes of the caches.
    pub caches: CacheBudget,
    /// Runs the point reads and seeks that the row cache does not answer.
    pub read_pool: Option<Arc<dyn ReadPool>>,
    /// Total journal size at which fjall flushes so that it can delete the oldest journal.
    pub journal_bytes: u64,
    /// Size at which a memtable is sealed; at most 64 MiB.
    pub memtable_bytes: u64,
    /// Table files that fjall keeps open.
    pub open_files: usize,
    /// Compaction threads, besides the one that always runs.
    pub compaction_threads: usize,
    /// How long a compaction pauses for each entry, to test a node whose disk cannot keep up.
    pub compaction_pause: Duration,
    /// The smallest bulk load that bypasses the journal. A quarter suffices for a sorted run whose
    /// compaction would rewrite little.
    pub ingest_bytes_min: usize,
    /// Uncompressed size of a data block. A store keeps the value that it was created with.
    pub block_bytes: u32,
    /// Whether data blocks are compressed with LZ4. Also fixed when a store is created.
    pub is_compressed: bool,
    /// lsm-tree may have been built with debug assertions (`compactor`).
    pub has_assertions: bool,
}

impl Default for FjallOptions {
    fn default() -> Self {
        Self {
            caches: CacheBudget::of_guest(8 << 30),
            read_pool: None,
            journal_bytes: 512 << 20,
            memtable_bytes: MEMTABLE_BYTES,
            open_files: 900,
            compaction_threads: 1,
            compaction_pause: Duration::ZERO,
            ingest_bytes_min: 2 << 20,
            block_bytes: 8 << 10,
            is_compressed: true,
            has_assertions: false,
        }
    }
}

/// An engine on a real disk.
pub struct FjallEngine {
    load: Mutex<Option<Load>>,
    compactor: Compactor,
    ingest_bytes_min: usize,
    db: Database,
    space: Keyspace,
    hot: Arc<HotKeys>,
    pressure: Pressure,
    journal: JournalSync,
    /// Held while applying a batch.
    applying: Mutex<LastBatch>,
    /// See [`Engine::progress`]. Only the holder of `applying` advances it.
    progress: AtomicU64,
    /// The calls of [`Engine::progress`] that found writes behind a running compaction.
    excuses: AtomicU64,
    /// The number of tables at the last sync. Counting them waits for a pause to end.
    tables: AtomicU64,
    suspects: Arc<Suspects>,
    repairs: Repairs,
    fixed_files: FixedFiles,
    unflushed: Arc<UnflushedKeys>,
    rows: Arc<RowCache>,
    spans: Arc<SpanCache>,
    /// Each reader locks only its thread's shard.
    visible: ShardedLock<VisibleState>,
    checkpoints: AtomicBool,
    pool: Option<Arc<dyn ReadPool>>,
    /// Dropped last (PINNED-1).
    path: PinnedPath,
}

/// The state visible to readers.
#[derive(Default)]
struct VisibleState {
    /// Batches that were applied since the engine was opened.
    batches: u64,
    /// Lazily created snapshot after those batches. Readers use it during the next batch
    /// (FJALL-ENGINE-5).
    snapshot: Option<Arc<FjallSnapshot>>,
    memtables: KnownMemtables,
}

impl FjallEngine {
    /// Opens or makes the store in the directory, with default options.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, EngineError> {
        Self::open_with(path, &FjallOptions::default())
    }

    /// Opens or makes the store in the directory. Cuts a torn journal tail.
    pub fn open_with(path: impl AsRef<Path>, options: &FjallOptions) -> Result<Self, EngineError> {
        Self::open_pinned(path.as_ref().to_owned().into(), options)
    }

    /// Like [`FjallEngine::open_with`], for a directory that may be moved while it is open.
    pub fn open_pinned(path: PinnedPath, options: &FjallOptions) -> Result<Self, EngineError> {
        let meter = Meter::new(options.compaction_pause);
        let (sequence, db) = match open_database(&path, options, &meter) {
            Err(EngineError::Corrupt(what)) => {
                tracing::warn!(what, "the store does not open: verifying its table files");
                repair_tables(&path)?;
                open_database(&path, options, &meter)?
            }
            opened => opened?,
        };
        let space = db.keyspace(KEYSPACE, || keyspace_options(options)).map_err(failure)?;
        let hot = Arc::default();
        let suspects = Arc::new(Suspects::new(&space));
        let threads = options.compaction_threads;
        let compactor =
            Compactor::start(&db, &space, &suspects, meter, threads, options.has_assertions)?;
        let applying = Mutex::new(LastBatch::recovered(sequence));
        let visible = ShardedLock::default();
        let rows = Arc::new(RowCache::new(options.caches.rows / 4 * 3));
        let unflushed = UnflushedKeys::new(options.caches.rows / 64, &space.tree.active_memtable());
        let pressure =
            Pressure::new(&db, options.memtable_bytes, options.journal_bytes).map_err(failure)?;
        let journal = JournalSync::default();
        let engine = Self {
            fixed_files: FixedFiles::read(&path)?,
            path,
            load: Mutex::default(),
            compactor,
            ingest_bytes_min: options.ingest_bytes_min,
            db,
            space,
            hot,
            pressure,
            journal,
            applying,
            progress: AtomicU64::new(0),
            excuses: AtomicU64::new(0),
            tables: AtomicU64::new(0),
            suspects,
            repairs: Repairs::default(),
            unflushed: Arc::new(unflushed),
            rows,
            spans: Arc::new(SpanCache::new(options.caches.rows / 4)),
            visible,
            checkpoints: AtomicBool::new(false),
            pool: options.read_pool.clone(),
        };
        if engine.space.approximate_len() == 0 {
            let last = EngineOp::Put(Bytes::from_static(reclaim::LAST_KEY), Bytes::new());
            engine.commit(engine.journal_batch(&[last]), &mut engine.applying())?;
        }
        engine.correct_metadata()?;
        Ok(engine)
    }

    /// Makes the engine empty a large journal when it is dropped (`checkpoint`).
    pub fn checkpoint_on_close(&self) {
        self.checkpoints.store(true, Ordering::Relaxed);
    }

    fn applying(&self) -> MutexGuard<'_, LastBatch> {
        self.applying.lock().expect("lock poisoned")
    }

    fn journal_batch<'o>(&self, ops: &'o [EngineOp]) -> (fjall::OwnedWriteBatch, &'o [EngineOp]) {
        let mut writes = fjall::OwnedWriteBatch::with_capacity(self.db.clone(), ops.len() + 1);
        for op in ops {
            match op {
                EngineOp::Put(key, value) => writes.insert(&self.space, &key[..], &value[..]),
                EngineOp::Delete(key) => writes.remove(&self.space, &key[..]),
            }
        }
        (writes, ops)
    }

    /// Appends a batch to the journal, with the link to its predecessor if that needs one.
    fn commit(
        &self,
        (mut writes, ops): (fjall::OwnedWriteBatch, &[EngineOp]),
        last: &mut LastBatch,
    ) -> Result<(), EngineError> {
        let next = self.db.seqno();
        let has_link = writes.is_empty() || last.needs_link(next);
        if has_link {
            let link = last.sequence.map(u64::to_le_bytes);
            writes.insert(&self.space, LINK_KEY, link.as_ref().map_or(&[][..], |link| &link[..]));
        }
        writes.commit().map_err(|error| self.explain(error))?;
        // FJALL-UNFLUSHED-1.
        let keys = ops.iter().map(|op| &op.key()[..]).chain(has_link.then_some(LINK_KEY));
        self.unflushed.note(self.space.tree.active_memtable().id(), keys.map(Bloom::get_hash));
        // fjall does not return the number. If a flush or a compaction has taken one too, the
        // batch's is the highest in the tree, since there is no other writer.
        let tree = &self.space.tree;
        let sequence = match self.db.seqno() == next + 1 {
            true => Some(next),
            false => tree.get_highest_memtable_seqno().or_else(|| tree.get_highest_seqno()),
        };
        // A compaction may already have dropped a batch of deletions. Its number is then unknown.
        let sequence = sequence.filter(|sequence| *sequence >= next);
        last.advance(sequence, self.db.journal_count());
        Ok(())
    }

    /// Appends a batch that has only the link, and returns its sequence number.
    fn commit_empty(&self, last: &mut LastBatch) -> Result<Option<u64>, EngineError> {
        self.commit(self.journal_batch(&[]), last)?;
        last.is_empty = true;
        Ok(last.sequence)
    }

    fn visible(&self) -> ShardedLockWriteGuard<'_, VisibleState> {
        self.visible.write().expect("lock poisoned")
    }

    /// Returns the snapshot shared by all readers between two batches.
    fn present(&self) -> Arc<FjallSnapshot> {
        if let Some(snapshot) = &self.visible.read().expect("lock poisoned").snapshot {
            return snapshot.clone();
        }
        let VisibleState { batches, snapshot, memtables } = &mut *self.visible();
        let take = || {
            Arc::new(FjallSnapshot {
                view: View::capture(
                    &self.space,
                    self.db.visible_seqno(),
                    memtables,
                    self.compactor.state(),
                ),
                batches: *batches,
                hot: self.hot.clone(),
                unflushed: self.unflushed.clone(),
                rows: self.rows.clone(),
                spans: self.spans.clone(),
                pool: self.pool.clone(),
                suspects: self.suspects.clone(),
                _path: self.path.clone(),
            })
        };
        snapshot.get_or_insert_with(take).clone()
    }

    /// Lets readers see the batches up to this one.
    fn publish(&self, batches: u64) {
        let mut visible = self.visible();
        visible.batches = batches;
        let replaced = visible.snapshot.take();
        // It may be the last owner of a memtable, which takes long to free.
        drop((visible, replaced));
    }

    fn note_progress(&self) {
        // There is one writer, and an atomic addition for each key would be slow.
        self.progress.store(self.progress.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
    }

    /// Applies a batch by ingestion if that is possible and worthwhile (FJALL-ENGINE-7).
    fn try_ingest(&self, batch: &EngineBatch) -> Result<bool, EngineError> {
        if !ingest::is_worthwhile(&self.space, batch, self.ingest_bytes_min) {
            return Ok(false);
        }
        let Some(bulk) = batch.sorted_bulk() else { return Ok(false) };
        ingest::await_room(&self.space, batch);
        let mut last = self.applying();
        if !self.prepare_ingestion(&mut last)? {
            return Ok(false);
        }
        let before = self.present();
        let batches = before.batches + 1;
        self.rows.invalidate(batches, |invalidate| {
            ingest::write(&self.space, (&*before, self.db.seqno()), batch, &bulk, |key| {
                self.note_progress();
                if is_cached(key) {
                    invalidate(xxh3_64(key));
                }
            })
        })?;
        self.note_progress();
        self.publish(batches);
        self.compactor.note_ingestion(batch.has_run());
        Ok(true)
    }

    /// Returns true if an ingestion would be quick.
    fn prepare_ingestion(&self, last: &mut LastBatch) -> Result<bool, EngineError> {
        self.pressure.measure(&self.space);
        if !last.is_empty {
            // An ingestion is not in the journal, so no link would cover the batch before it.
            self.commit_empty(last)?;
        }
        // Unlike an ingestion, this call fails if the database is poisoned.
        let ready = self.db.persist(PersistMode::Buffer);
        let ready = ready.and_then(|()| ingest::prepare(&self.db, &self.space));
        ready.map_err(|error| self.explain(error))
    }

    /// Starts a reclamation. Fills a journal that is large beside the tables, since fjall deletes
    /// only full journals.
    fn begin_reclaim(&self) -> Result<(), EngineError> {
        self.fill_journal(reclaim::notable_journal_bytes(&self.space))?;
        self.space.rotate_memtable().map(drop).map_err(|error| self.explain(error))
    }

    /// Makes the next flush seal the journal, if it has more than `used_min` bytes.
    fn fill_journal(&self, used_min: u64) -> Result<(), EngineError> {
        let free = self.space().map_or(0, |space| space.free);
        let mut padding = reclaim::journal_padding(&self.path, used_min, free)?;
        padding.try_for_each(|batch| self.apply(batch))
    }

    /// Drops the cached snapshot, which would pin obsolete tables indefinitely on an idle store.
    fn release_snapshot(&self) {
        if let Ok(_applying) = self.applying.try_lock() {
            let released = self.visible().snapshot.take();
            drop(released);
        }
    }

    /// Makes all applied batches durable. `fsync` runs without any of fjall's locks.
    fn sync_with(&self, fsync: impl FnOnce(&File) -> io::Result<()>) -> Result<(), EngineError> {
        self.release_snapshot();
        self.tables.store(self.space.table_count() as u64, Ordering::Relaxed);
        let write_out =
            || self.db.persist(PersistMode::Buffer).map_err(|error| self.explain(error));
        write_out()?;
        self.journal.sync(&self.path, fsync)?;
        // Fails if fjall has meanwhile seen an I/O error on its own descriptor.
        write_out()
    }

    /// Converts a write error, probing the disk for the cause if the database is poisoned.
    fn explain(&self, error: fjall::Error) -> EngineError {
        if !matches!(error, fjall::Error::Poisoned) {
            return failure(error);
        }
        match self.probe() {
            Err(error) => error.into(),
            Ok(()) => EngineError::Io(
                "flush or compaction failed; see the preceding log line for the cause".into(),
            ),
        }
    }

    /// Writes a file beside the tables, as a flush does, and removes it.
    #[expect(
        clippy::disallowed_methods,
        reason = "the real engine's directory is this module's subject"
    )]
    fn probe(&self) -> io::Result<()> {
        let path = self.path.join(PROBE);
        let written = File::create(&path).and_then(|mut file| {
            file.write_all(&vec![1; PROBE_BYTES])?;
            file.sync_all()
        });
        // The store stops anyway; a file that stays is overwritten the next time.
        let _ = std::fs::remove_file(&path);
        written
    }
}

impl Drop for FjallEngine {
    fn drop(&mut self) {
        if !*self.checkpoints.get_mut() || !checkpoint::is_due(&self.path) {
            return;
        }
        let Ok(mut last) = self.applying.lock() else { return };
        // fjall would not flush an empty memtable, and so would keep its sealed journals.
        let written = self.commit_empty(&mut last);
        if let Err(error) =
            written.and_then(|_| checkpoint::write(&self.path, &self.db, &self.space))
        {
            tracing::warn!(%error, "cannot empty the journal: the next start replays it");
        }
    }
}

impl Engine for FjallEngine {
    fn backlog(&self) -> Option<BoxFuture<'_, ()>> {
        (self.pressure.is_behind() || self.may_pause()).then(|| Box::pin(async {}) as _)
    }

    fn apply(&self, batch: EngineBatch) -> Result<(), EngineError> {
        batch.check()?;
        self.compactor.check()?;
        if self.try_ingest(&batch)? {
            return Ok(());
        }
        let has_run = batch.has_run();
        let ops = last_of_each_key(batch.into_ops(self)?);
        if ops.is_empty() {
            return Ok(());
        }
        self.hot.note(&ops);
        let writes = self.journal_batch(&ops);
        self.pressure.throttle(&self.space, &ops);
        let mut last = self.applying();
        let before = self.present();
        let batches = before.batches + 1;
        self.rows.write(batches, &ops);
        self.spans.write(batches, &ops);
        if has_run {
            self.note_progress();
        }
        self.commit(writes, &mut last)?;
        self.publish(batches);
        self.pressure.seal_if_full(&self.db, &self.space).map_err(|error| self.explain(error))
    }

    fn load(&self, batch: EngineBatch, is_last: bool) -> Result<(), EngineError> {
        batch.check()?;
        self.compactor.check()?;
        let mut open = self.load.lock().expect("lock poisoned");
        let mut load = open.take().map_or_else(|| Load::begin(&self.space), Ok)?;
        load.push(batch)?;
        let mut last = self.applying();
        self.note_progress();
        let is_due = is_last || load.is_full() && !self.is_congested();
        let ends = is_due && (self.prepare_ingestion(&mut last)? || is_last);
        if !ends {
            *open = Some(load);
            return Ok(());
        }
        let batches = self.present().batches + 1;
        self.rows.invalidate(batches, |invalidate| load.hashes.drain(..).for_each(invalidate));
        load.finish()?;
        self.publish(batches);
        self.compactor.note_ingestion(false);
        Ok(())
    }

    fn is_congested(&self) -> bool {
        self.compactor.is_congested()
    }

    fn write_rate(&self) -> Option<u64> {
        self.pressure.rate()
    }

    fn progress(&self) -> u64 {
        if self.pressure.is_behind() && self.compactor.is_advancing() {
            self.excuses.fetch_add(1, Ordering::Relaxed);
        }
        self.progress.load(Ordering::Relaxed) + self.excuses.load(Ordering::Relaxed)
    }

    fn may_pause(&self) -> bool {
        // A compaction's last step locks the tree for a time that is quadratic in the tables (`levels`).
        const PAUSING_TABLES: u64 = 8_192;
        self.tables.load(Ordering::Relaxed) > PAUSING_TABLES && self.compactor.is_advancing()
    }

    fn snapshot(&self) -> Arc<dyn EngineSnapshot> {
        self.present()
    }

    fn sync(&self) -> BoxFuture<'_, Result<(), EngineError>> {
        Box::pin(async { self.sync_with(File::sync_data) })
    }

    fn stats(&self) -> EngineStats {
        EngineStats {
            tables: self.space.table_count() as u64,
            table_bytes: self.space.disk_space(),
            level0_runs: self.compactor.level0_runs() as u64,
            sealed_memtables: self.space.sealed_memtable_count() as u64,
            cache_bytes: self.db.cache_size(),
        }
    }

    fn space(&self) -> Option<DiskSpace> {
        let disk = fs2::statvfs(&self.path).ok()?;
        let space = DiskSpace { free: disk.available_space(), total: disk.total_space() };
        // Some file systems have no size.
        (space.total > 0).then_some(space)
    }

    fn reclaim(&self, begins: bool) -> Result<bool, EngineError> {
        self.release_snapshot();
        if begins {
            return self.begin_reclaim().map(|()| true);
        }
        let free = self.space().map_or(u64::MAX, |space| space.free);
        let is_busy = || self.compactor.is_busy();
        let _turn = self.compactor.share_turn();
        let step = || reclaim::step(&self.db, &self.space, &self.compactor.levels(), free, is_busy);
        let done = self.compactor.leveled(step);
        let done = self.compactor.state().release(&self.db, &self.space).and(done);
        let explain = |error| match error {
            fjall::Error::Poisoned => self.explain(error),
            error => self.suspects.compaction_failed(error),
        };
        match done.map_err(explain) {
            // A compaction needs space before it frees any. The failure changed nothing.
            Err(EngineError::Full(why)) => {
                tracing::warn!(why, "not enough disk space to compact deleted data");
                Ok(false)
            }
            done => done,
        }
    }

    fn check_file(
        &self,
        choice: FileChoice,
        record: &mut RecordLoss<'_>,
    ) -> Result<Option<FileCheck>, EngineError> {
        self.check(choice, record)
    }
}

/// Verifies and opens the files. Also returns the sequence number of the journal's last batch.
fn open_database(
    path: &Path,
    options: &FjallOptions,
    meter: &Arc<Meter>,
) -> Result<(Option<u64>, Database), EngineError> {
    let sequence = repair(path)?;
    trim_journals(path)?;
    let meter = meter.clone();
    let builder = Database::builder(path)
        .with_compaction_filter_factories(Arc::new(move |_| Some(meter.factory())))
        .cache_size(options.caches.blocks)
        .max_journaling_size(options.journal_bytes)
        .max_cached_files(Some(options.open_files))
        // With more, the first worker spins on a core while the others compact.
        .worker_threads(1);
    Ok((sequence, builder.open().map_err(failure)?))
}

fn keyspace_options(options: &FjallOptions) -> KeyspaceCreateOptions {
    let codec = if options.is_compressed { CompressionType::Lz4 } else { CompressionType::None };
    KeyspaceCreateOptions::default()
        .data_block_size_policy(BlockSizePolicy::all(options.block_bytes))
        .data_block_compression_policy(CompressionPolicy::all(codec))
        .filter_block_partitioning_policy(PartitioningPolicy::new(PARTITIONED))
        .index_block_partitioning_policy(PartitioningPolicy::new(PARTITIONED))
        .compaction_strategy(compactor::idle_strategy())
}

/// Keeps only the last operation per key. Operations in a fjall batch share a sequence number and
/// so have no order.
fn last_of_each_key(ops: Vec<EngineOp>) -> Vec<EngineOp> {
    // Duplicates are rare, and sorting hashes is cheaper than sorting keys.
    let mut hashes: SmallVec<[u64; 32]> = ops.iter().map(|op| xxh3_64(op.key())).collect();
    hashes.sort_unstable();
    if hashes.windows(2).all(|pair| pair[0] != pair[1]) {
        return ops;
    }
    let mut seen = BTreeSet::new();
    let mut kept: Vec<EngineOp> =
        ops.into_iter().rev().filter(|op| seen.insert(op.key().clone())).collect();
    kept.reverse();
    kept
}

#[cfg(test)]
mod large_tests;
#[cfg(test)]
mod tests;
