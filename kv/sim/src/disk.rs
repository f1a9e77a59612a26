//! A simulated disk that survives node restarts and can lose unsynced data.
//!
//! Files are append-only, in 4 KiB pages. The power loss model:
//!
//! - DISK-1. Bytes appended before a completed [`SimDisk::sync`] began survive every crash.
//! - DISK-2. Each unsynced page or partial page is independently kept, zeroed or torn (a prefix
//!   kept, the rest zeroed). A later page may survive an earlier one.
//! - DISK-3. The file ends anywhere between its synced and full length.
//! - DISK-4. [`SimDisk::replace`] is atomic, but durable only after the next sync. An earlier crash
//!   may restore the old file, with its own unsynced pages at risk.
//! - DISK-5. The same calls and random numbers produce the same bytes.
//!
//! A cancelled sync has no effect. Only syncs overlap other calls, and each covers the data present
//! when it began.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use kv::clock::TimeSource;
use kv::engine::DiskSpace;
use kv::env::Rng;
use tokio::sync::Notify;

/// The engine's journal: the one file that [`Stall::Engine`] stops.
pub const ENGINE_FILE: &str = "engine";

/// The unit of write-back.
pub const PAGE: usize = 4096;
/// The reported disk capacity.
const SIZE: u64 = 1 << 40;

/// The operation passed to a failure hook.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskOp {
    /// Bytes are about to be appended.
    Append,
    /// A sync is about to begin.
    Sync,
    /// A file is about to be replaced.
    Replace,
    /// A file is about to be read.
    Read,
}

/// The disk refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}disk failed at {op:?} of {file}", if *full { "No space left on device: " } else { "" })]
pub struct DiskError {
    /// The failed operation.
    pub op: DiskOp,
    /// The file name.
    pub file: String,
    /// There is no room left.
    pub full: bool,
}

/// Decides whether an operation on a file fails.
pub type FailureHook = Arc<dyn Fn(DiskOp, &str) -> bool + Send + Sync>;

/// Which operations hang without an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stall {
    /// The engine's writes and syncs: it is behind with its compactions, say. The log's go on.
    Engine,
    /// Every sync, and every write of the engine: the device hangs.
    All,
}

/// How long a sync takes, on whose clock.
#[derive(Clone)]
pub struct SyncLatency {
    /// The clock of the node that owns the disk.
    pub time: Arc<dyn TimeSource>,
    /// The stream from which each latency is drawn.
    pub rng: Arc<dyn Rng>,
    /// Shortest and longest.
    pub range: Range<Duration>,
}

#[derive(Clone, Default)]
struct File {
    bytes: Vec<u8>,
    /// Everything before this length is durable.
    synced: usize,
    /// The last durable version of a replaced file, which a crash may restore (DISK-4).
    before_rename: Option<Box<File>>,
    /// Incremented on replacement, so that an overlapping sync does not apply its old length.
    generation: u64,
}

#[derive(Default)]
struct State {
    files: BTreeMap<String, File>,
    latency: Option<SyncLatency>,
    failing: Option<FailureHook>,
    full: bool,
    /// Reported free space, or `None` for the full capacity.
    free: Option<u64>,
    /// See [`SimDisk::set_write_rate`].
    write_rate: Option<u64>,
    stall: Option<Stall>,
    syncs: u64,
}

/// A point-in-time copy of all files of a disk.
pub struct DiskImage(BTreeMap<String, File>);

impl DiskImage {
    /// True if some file has these bytes.
    pub fn contains(&self, bytes: &[u8]) -> bool {
        self.0.values().any(|file| file.bytes.windows(bytes.len()).any(|it| it == bytes))
    }
}

/// The disk. Held by the simulator; node incarnations open their stores on it.
#[derive(Default)]
pub struct SimDisk {
    state: Mutex<State>,
    rotten: AtomicBool,
    /// The engine spans of damaged blocks.
    bad_blocks: Mutex<Vec<Range<Bytes>>>,
    /// A stall has ended.
    unstalled: Notify,
}

impl SimDisk {
    /// An empty disk whose syncs take no time and which never fails.
    pub fn new() -> Arc<Self> {
        Arc::default()
    }

    /// Copies all files, as a volume snapshot does.
    pub fn image(&self) -> DiskImage {
        DiskImage(self.lock().files.clone())
    }

    /// Replaces all files by an image, and returns the previous ones. No store may be open.
    pub fn restore(&self, image: DiskImage) -> DiskImage {
        DiskImage(std::mem::replace(&mut self.lock().files, image.0))
    }

    /// Sets or clears the sync latency.
    pub fn set_latency(&self, latency: Option<SyncLatency>) {
        self.lock().latency = latency;
    }

    /// Sets or clears the failure hook. A real node must abandon its disk after a failed sync, so
    /// keep failing or crash the node.
    pub fn set_failing(&self, hook: Option<FailureHook>) {
        self.lock().failing = hook;
    }

    /// Sets whether writes fail for lack of space.
    pub fn set_full(&self, full: bool) {
        self.lock().full = full;
    }

    /// Overrides the reported free space. Writes still succeed.
    pub fn set_free(&self, bytes: Option<u64>) {
        self.lock().free = bytes;
    }

    /// See [`SimDisk::set_free`].
    pub(crate) fn space(&self) -> DiskSpace {
        DiskSpace { free: self.lock().free.unwrap_or(SIZE), total: SIZE }
    }

    /// Makes the engine report a compaction backlog, with this rate for writers. Writes still succeed.
    pub fn set_write_rate(&self, rate: Option<u64>) {
        self.lock().write_rate = rate;
    }

    /// See [`SimDisk::set_write_rate`].
    pub(crate) fn write_rate(&self) -> Option<u64> {
        self.lock().write_rate
    }

    /// Sets whether engine reads fail their checksums.
    pub fn set_rotten(&self, rotten: bool) {
        self.rotten.store(rotten, Ordering::Relaxed);
    }

    /// Damages a block that holds this engine span. Reads of it fail until the engine discards it.
    pub fn damage(&self, span: Range<Bytes>) {
        self.bad_blocks().push(span);
    }

    /// Returns true while a damaged block awaits its discovery.
    pub fn has_bad_blocks(&self) -> bool {
        !self.bad_blocks().is_empty()
    }

    pub(crate) fn bad_blocks(&self) -> MutexGuard<'_, Vec<Range<Bytes>>> {
        self.bad_blocks.lock().expect("lock poisoned")
    }

    /// Starts or ends a stall.
    pub fn set_stalled(&self, stall: Option<Stall>) {
        self.lock().stall = stall;
        self.unstalled.notify_waiters();
    }

    /// Returns a future that waits out the stall, if the file is stalled.
    pub(crate) fn stall(&self, name: &'static str) -> Option<BoxFuture<'_, ()>> {
        self.lock().stalls(name).then(|| {
            let wait = async move {
                loop {
                    let news = self.unstalled.notified();
                    if !self.lock().stalls(name) {
                        return;
                    }
                    news.await;
                }
            };
            wait.boxed()
        })
    }

    /// Tells in-memory readers to simulate corruption: see [`SimDisk::set_rotten`].
    pub(crate) fn is_rotten(&self) -> bool {
        self.rotten.load(Ordering::Relaxed)
    }

    /// How many syncs completed since the disk was made.
    pub fn syncs(&self) -> u64 {
        self.lock().syncs
    }

    /// Present and durable length of a file.
    pub fn lengths(&self, name: &str) -> (usize, usize) {
        self.lock().files.get(name).map_or((0, 0), |file| (file.bytes.len(), file.synced))
    }

    /// The whole file; empty when there is none.
    pub fn read_all(&self, name: &str) -> Result<Bytes, DiskError> {
        let state = self.lock();
        state.check(DiskOp::Read, name)?;
        Ok(state.files.get(name).map_or_else(Bytes::new, |f| Bytes::copy_from_slice(&f.bytes)))
    }

    /// Appends to the file, which is made if need be. Readable at once, durable after a sync.
    pub fn append(&self, name: &str, bytes: &[u8]) -> Result<(), DiskError> {
        self.append_parts(name, &[bytes])
    }

    /// Appends several slices in order.
    pub(crate) fn append_parts(&self, name: &str, parts: &[&[u8]]) -> Result<(), DiskError> {
        let mut state = self.lock();
        state.check(DiskOp::Append, name)?;
        if !state.files.contains_key(name) {
            state.files.insert(name.to_owned(), File::default());
        }
        let file = state.files.get_mut(name).expect("there is one now");
        parts.iter().for_each(|part| file.bytes.extend_from_slice(part));
        Ok(())
    }

    /// Puts new content in the place of the file, atomically. See DISK-4.
    pub fn replace(&self, name: &str, bytes: Vec<u8>) -> Result<(), DiskError> {
        let mut state = self.lock();
        state.check(DiskOp::Replace, name)?;
        let file = state.files.entry(name.to_owned()).or_default();
        let mut old = std::mem::take(file);
        let generation = old.generation + 1;
        let before_rename = old.before_rename.take().unwrap_or_else(|| Box::new(old));
        *file = File { synced: bytes.len(), bytes, before_rename: Some(before_rename), generation };
        Ok(())
    }

    /// Cuts the file to `len` bytes. A replacement, so DISK-4 holds for it.
    pub fn truncate(&self, name: &str, len: usize) -> Result<(), DiskError> {
        let kept = self
            .lock()
            .files
            .get(name)
            .map(|file| file.bytes[..len.min(file.bytes.len())].to_vec());
        match kept {
            Some(kept) => self.replace(name, kept),
            None => Ok(()),
        }
    }

    /// Makes all earlier appends durable.
    pub async fn sync(&self, name: &'static str) -> Result<(), DiskError> {
        if let Some(stall) = self.stall(name) {
            stall.await;
        }
        let (target, delay) = {
            let state = self.lock();
            state.check(DiskOp::Sync, name)?;
            let target = state.files.get(name).map(|file| (file.generation, file.bytes.len()));
            (target, state.latency.as_ref().map(SyncLatency::draw))
        };
        if let Some(delay) = delay {
            delay.await;
        }
        let mut state = self.lock();
        state.syncs += 1;
        if let (Some((generation, len)), Some(file)) = (target, state.files.get_mut(name)) {
            // A concurrent replacement includes the old contents and is durable once renamed.
            file.before_rename = None;
            if file.generation == generation {
                file.synced = file.synced.max(len);
            }
        }
        Ok(())
    }

    /// Simulates a power loss. Surviving data counts as synced.
    pub fn crash(&self, rng: &dyn Rng) {
        for file in self.lock().files.values_mut() {
            if let Some(old) = file.before_rename.take()
                && rng.below(2) == 0
            {
                *file = *old;
            }
            file.crash(rng);
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("lock poisoned")
    }
}

impl State {
    fn stalls(&self, name: &str) -> bool {
        match self.stall {
            None => false,
            Some(Stall::Engine) => name == ENGINE_FILE,
            Some(Stall::All) => true,
        }
    }

    fn check(&self, op: DiskOp, name: &str) -> Result<(), DiskError> {
        let full = self.full && matches!(op, DiskOp::Append | DiskOp::Replace);
        match &self.failing {
            Some(fails) if fails(op, name) => {}
            _ if full => {}
            _ => return Ok(()),
        }
        Err(DiskError { op, file: name.to_owned(), full })
    }
}

impl SyncLatency {
    fn draw(&self) -> BoxFuture<'static, ()> {
        let spread = self.range.end.saturating_sub(self.range.start).as_micros() as u64;
        let extra = Duration::from_micros(self.rng.below(spread + 1));
        self.time.sleep(self.range.start + extra)
    }
}

impl File {
    fn crash(&mut self, rng: &dyn Rng) {
        let unsynced = (self.bytes.len() - self.synced) as u64;
        self.bytes.truncate(self.synced + rng.below(unsynced + 1) as usize);
        let mut start = self.synced;
        while start < self.bytes.len() {
            let end = ((start / PAGE + 1) * PAGE).min(self.bytes.len());
            let kept = match rng.below(3) {
                0 => end - start,
                1 => 0,
                _ => rng.below((end - start) as u64 + 1) as usize,
            };
            self.bytes[start + kept..end].fill(0);
            start = end;
        }
        self.synced = self.bytes.len();
        self.before_rename = None;
        self.generation += 1;
    }
}
