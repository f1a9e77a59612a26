//! `SimEngine`: an in-memory ordered map with a journal on a [`SimDisk`].
//!
//! It gives only the guarantees of [`kv::engine`]: a crash loses an unsynced batch if any page
//! of it or an earlier batch is lost.
//!
//! - SIM-ENGINE-1. A key's versions are in sequence order. Invisible versions are dropped on the
//!   next write or through the garbage queue.
//! - SIM-ENGINE-2. A scan reads in chunks and holds no lock between entries. The snapshot's
//!   sequence keeps the chunks consistent.
//! - SIM-ENGINE-3. The journal is rewritten to the live entries at three times its last rewritten
//!   size, so the contents bound its length.
//! - SIM-ENGINE-4. Discarding a damaged block ([`SimDisk::damage`]) deletes its entries, and leaves
//!   one that stands for a deleted key that reappears.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, RwLock};

use bytes::{Buf, BufMut, Bytes};
use futures::future::BoxFuture;
use kv::engine::{
    DiskSpace, Engine, EngineBatch, EngineError, EngineIter, EngineOp, EngineSnapshot, FileCheck,
    FileChoice, RecordLoss,
};
use kv::keys::{self, Space};

use super::disk::{DiskError, ENGINE_FILE, SimDisk};
use super::journal::Journal;

/// Below this a journal is never rewritten.
const CHECKPOINT_FLOOR: usize = 256 << 10;
/// Records of a checkpoint are about this long.
const CHECKPOINT_RECORD: usize = 64 << 10;
/// A scan's first chunk is small, since most scans want one entry; later ones grow to this.
const LONGEST_CHUNK: usize = 128;

/// Maximum journal overhead per operation.
const OP_BYTES: usize = 9;

const PUT: u8 = 1;
const DELETE: u8 = 2;

/// An engine in memory, as durable as its simulated disk.
pub struct SimEngine {
    shared: Arc<RwLock<State>>,
    journal: Journal,
    checkpoint_floor: usize,
}

#[derive(Default)]
struct State {
    entries: BTreeMap<Key, Vec<Version>>,
    /// Number of the last batch.
    seq: u64,
    /// How many snapshots live at each sequence.
    snapshots: BTreeMap<u64, usize>,
    /// Keys that held more than one live version when the batch of that number was applied.
    garbage: VecDeque<(u64, Bytes)>,
    /// Length of the journal after its last rewrite.
    checkpoint_len: usize,
    /// A read has met a damaged block.
    is_suspected: AtomicBool,
}

/// A key with its first bytes cached as an integer, which decides most comparisons.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Key(u128, Bytes);

impl Key {
    fn new(key: Bytes) -> Key {
        let mut head = [0; 16];
        let len = key.len().min(head.len());
        head[..len].copy_from_slice(&key[..len]);
        Key(u128::from_be_bytes(head), key)
    }
}

struct Version {
    seq: u64,
    /// `None`: deleted.
    value: Option<Bytes>,
}

impl SimEngine {
    /// Opens the engine and replays its journal.
    pub fn open(disk: Arc<SimDisk>) -> Result<Self, EngineError> {
        Self::open_with(disk, CHECKPOINT_FLOOR)
    }

    /// Opens with a chosen length below which the journal is not rewritten.
    pub fn open_with(disk: Arc<SimDisk>, checkpoint_floor: usize) -> Result<Self, EngineError> {
        let (journal, records) = Journal::open(disk, ENGINE_FILE)?;
        let mut state = State::default();
        for record in records {
            state.apply(decode(record)?);
        }
        Ok(Self { shared: Arc::new(RwLock::new(state)), journal, checkpoint_floor })
    }

    fn checkpoint(&self, state: &mut State) -> Result<(), EngineError> {
        let mut bodies = vec![Vec::new()];
        for (Key(_, key), versions) in &state.entries {
            let newest = versions.last().expect("a key without versions is removed");
            let Some(value) = &newest.value else { continue };
            if bodies.last().is_some_and(|body| body.len() >= CHECKPOINT_RECORD) {
                bodies.push(Vec::new());
            }
            let body = bodies.last_mut().expect("begun with one");
            encode_put(body, key, value);
        }
        self.journal.rewrite(bodies)?;
        state.checkpoint_len = self.journal.len();
        Ok(())
    }
}

impl Engine for SimEngine {
    fn backlog(&self) -> Option<BoxFuture<'_, ()>> {
        self.journal.disk().stall(ENGINE_FILE)
    }

    fn write_rate(&self) -> Option<u64> {
        self.journal.disk().write_rate()
    }

    fn space(&self) -> Option<DiskSpace> {
        Some(self.journal.disk().space())
    }

    fn apply(&self, batch: EngineBatch) -> Result<(), EngineError> {
        batch.check()?;
        if batch.is_empty() {
            return Ok(());
        }
        let ops = batch.into_ops(self)?;
        let bytes = ops.iter().map(|op| match op {
            EngineOp::Put(key, value) => OP_BYTES + key.len() + value.len(),
            EngineOp::Delete(key) => OP_BYTES + key.len(),
        });
        let mut body = Vec::with_capacity(bytes.sum());
        for op in &ops {
            match op {
                EngineOp::Put(key, value) => encode_put(&mut body, key, value),
                EngineOp::Delete(key) => {
                    body.put_u8(DELETE);
                    encode_bytes(&mut body, key);
                }
            }
        }
        let mut state = self.shared.write().expect("lock poisoned");
        self.journal.append(&body)?;
        state.apply(ops);
        if self.journal.len() > self.checkpoint_floor + 3 * state.checkpoint_len {
            self.checkpoint(&mut state)?;
        }
        Ok(())
    }

    fn snapshot(&self) -> Arc<dyn EngineSnapshot> {
        let mut state = self.shared.write().expect("lock poisoned");
        let seq = state.seq;
        *state.snapshots.entry(seq).or_default() += 1;
        let disk = self.journal.disk().clone();
        Arc::new(SimSnapshot { shared: self.shared.clone(), disk, seq })
    }

    fn sync(&self) -> BoxFuture<'_, Result<(), EngineError>> {
        Box::pin(async { Ok(self.journal.sync().await?) })
    }

    /// The whole engine is file 0. The journal keeps the record ahead of the loss.
    fn check_file(
        &self,
        choice: FileChoice,
        record: &mut RecordLoss<'_>,
    ) -> Result<Option<FileCheck>, EngineError> {
        let state = || self.shared.read().expect("lock poisoned");
        let is_chosen = match choice {
            FileChoice::Suspect => state().is_suspected.swap(false, Ordering::Relaxed),
            FileChoice::Below(number) => number > 0,
        };
        let blocks = self.journal.disk().bad_blocks().clone();
        if !is_chosen || blocks.is_empty() {
            return Ok(is_chosen.then(FileCheck::default));
        }
        self.apply(record(&blocks)?)?;
        self.journal.disk().bad_blocks().clear();
        let mut batch = EngineBatch::default();
        for block in &blocks {
            let entries: Vec<_> = self.snapshot().scan(block.clone()).collect::<Result<_, _>>()?;
            entries.iter().for_each(|(key, _)| batch.delete(key.clone()));
            if let Some((key, value)) = entries.first()
                && let Some(key) = neighbour(key).filter(|key| block.contains(key))
            {
                batch.put(key, value.clone());
            }
        }
        self.apply(batch)?;
        let damage = Some(format!("{} simulated blocks discarded", blocks.len()));
        Ok(Some(FileCheck { damage, ..FileCheck::default() }))
    }
}

/// Returns a well-formed engine key shortly after `key` (SIM-ENGINE-4).
fn neighbour(key: &Bytes) -> Option<Bytes> {
    let Some(space) = Space::keyed_from((*key.first()?).into()) else {
        return Some(keys::successor(key));
    };
    let (key, suffix) = keys::decode_engine_key(key)?;
    Some(keys::engine_key(space, &keys::successor(&key), &suffix))
}

impl State {
    fn apply(&mut self, ops: Vec<EngineOp>) {
        self.seq += 1;
        let (seq, oldest) = (self.seq, self.oldest());
        for op in ops {
            let (key, value) = match op {
                EngineOp::Put(key, value) => (key, Some(value)),
                EngineOp::Delete(key) => (key, None),
            };
            let garbage = match self.entries.entry(Key::new(key)) {
                Entry::Vacant(_) if value.is_none() => None,
                Entry::Vacant(place) => {
                    place.insert(vec![Version { seq, value }]);
                    None
                }
                Entry::Occupied(mut place) => {
                    let versions = place.get_mut();
                    if versions.last().is_some_and(|last| last.seq == seq) {
                        versions.pop();
                    }
                    versions.push(Version { seq, value });
                    match prune(versions, oldest) {
                        Left::Nothing => {
                            place.remove();
                            None
                        }
                        Left::Newest => None,
                        Left::More => Some(place.key().1.clone()),
                    }
                }
            };
            if let Some(key) = garbage {
                self.queue(seq, key);
            }
        }
        // Prune versions that were pinned by snapshots that have since closed.
        while let Some((at, _)) = self.garbage.front()
            && self.snapshots.keys().next().is_none_or(|oldest| oldest >= at)
        {
            let (_, key) = self.garbage.pop_front().expect("looked at");
            let (key, oldest) = (Key::new(key), self.oldest());
            let Some(versions) = self.entries.get_mut(&key) else { continue };
            match prune(versions, oldest) {
                Left::Nothing => drop(self.entries.remove(&key)),
                Left::Newest => {}
                Left::More => self.queue(self.seq, key.1),
            }
        }
    }

    /// Returns the oldest sequence number still visible.
    fn oldest(&self) -> u64 {
        self.snapshots.keys().next().copied().unwrap_or(self.seq)
    }

    /// Queues a key for pruning once the current snapshots close.
    fn queue(&mut self, seq: u64, key: Bytes) {
        if self.garbage.back().is_none_or(|(_, queued)| *queued != key) {
            self.garbage.push_back((seq, key));
        }
    }
}

/// The versions that remain after pruning.
enum Left {
    Nothing,
    Newest,
    /// A snapshot still needs an older version or the tombstone.
    More,
}

/// Drops the versions that no snapshot can see (SIM-ENGINE-1).
fn prune(versions: &mut Vec<Version>, oldest: u64) -> Left {
    let seen = versions.iter().rposition(|version| version.seq <= oldest).unwrap_or(0);
    versions.drain(..seen);
    match &versions[..] {
        [Version { seq, value: None }] if *seq <= oldest => Left::Nothing,
        [Version { value: Some(_), .. }] => Left::Newest,
        _ => Left::More,
    }
}

struct SimSnapshot {
    shared: Arc<RwLock<State>>,
    disk: Arc<SimDisk>,
    seq: u64,
}

impl Drop for SimSnapshot {
    fn drop(&mut self) {
        let mut state = self.shared.write().expect("lock poisoned");
        if let Some(count) = state.snapshots.get_mut(&self.seq) {
            *count -= 1;
            if *count == 0 {
                state.snapshots.remove(&self.seq);
            }
        }
    }
}

impl SimSnapshot {
    /// Simulates a checksum failure if the disk is marked corrupt.
    fn check(&self) -> Result<(), EngineError> {
        match self.disk.is_rotten() {
            true => Err(EngineError::Corrupt("checksum mismatch".into())),
            false => Ok(()),
        }
    }

    /// Fails if a damaged block has keys from `first` through `last`.
    fn check_blocks(&self, first: &[u8], last: &[u8]) -> Result<(), EngineError> {
        if !self.disk.bad_blocks().iter().any(|block| block.start <= last && first < block.end) {
            return Ok(());
        }
        let state = self.shared.read().expect("lock poisoned");
        state.is_suspected.store(true, Ordering::Relaxed);
        Err(EngineError::Unreadable("checksum mismatch".into()))
    }

    fn visible<'v>(&self, versions: &'v [Version]) -> Option<&'v Bytes> {
        versions.iter().rev().find(|version| version.seq <= self.seq)?.value.as_ref()
    }

    fn walk(&self, range: Range<Bytes>, reverse: bool) -> EngineIter<'_> {
        if let Err(error) = self.check_blocks(&range.start, &range.end) {
            return Box::new(std::iter::once(Err(error)));
        }
        Box::new(Walk { snapshot: self, left: range, reverse, chunk: VecDeque::new(), size: 4 })
    }
}

impl EngineSnapshot for SimSnapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.check()?;
        self.check_blocks(key, key)?;
        let state = self.shared.read().expect("lock poisoned");
        let key = Key::new(Bytes::copy_from_slice(key));
        Ok(state.entries.get(&key).and_then(|versions| self.visible(versions)).cloned())
    }

    fn scan(&self, range: Range<Bytes>) -> EngineIter<'_> {
        self.walk(range, false)
    }

    fn scan_reverse(&self, range: Range<Bytes>) -> EngineIter<'_> {
        self.walk(range, true)
    }
}

/// A scan in progress. `left` is the unread span.
struct Walk<'a> {
    snapshot: &'a SimSnapshot,
    left: Range<Bytes>,
    reverse: bool,
    chunk: VecDeque<(Bytes, Bytes)>,
    size: usize,
}

impl Walk<'_> {
    /// Reads the next chunk. Invisible keys count too, which bounds the time under the lock.
    fn fill(&mut self) {
        let state = self.snapshot.shared.read().expect("lock poisoned");
        let Range { start, end } = self.left.clone();
        let mut entries = state.entries.range(Key::new(start)..Key::new(end));
        let mut last = None;
        for _ in 0..self.size {
            let entry = if self.reverse { entries.next_back() } else { entries.next() };
            let Some((Key(_, key), versions)) = entry else {
                self.left.end = self.left.start.clone();
                return;
            };
            last = Some(key);
            if let Some(value) = self.snapshot.visible(versions) {
                self.chunk.push_back((key.clone(), value.clone()));
            }
        }
        if let Some(last) = last {
            if self.reverse {
                self.left.end = last.clone();
            } else {
                self.left.start = keys::successor(last);
            }
        }
        self.size = (self.size * 2).min(LONGEST_CHUNK);
    }
}

impl Iterator for Walk<'_> {
    type Item = Result<(Bytes, Bytes), EngineError>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.chunk.is_empty() && self.left.start < self.left.end {
            self.fill();
        }
        let entry = self.chunk.pop_front()?;
        Some(self.snapshot.check().map(|()| entry))
    }
}

fn encode_put(body: &mut Vec<u8>, key: &Bytes, value: &Bytes) {
    body.put_u8(PUT);
    encode_bytes(body, key);
    encode_bytes(body, value);
}

fn encode_bytes(body: &mut Vec<u8>, bytes: &Bytes) {
    body.put_u32_le(u32::try_from(bytes.len()).expect("keys and values are far below 4 GiB"));
    body.extend_from_slice(bytes);
}

fn decode(mut body: Bytes) -> Result<Vec<EngineOp>, EngineError> {
    let mut ops = Vec::new();
    while body.has_remaining() {
        let tag = body.get_u8();
        let key = decode_bytes(&mut body)?;
        ops.push(match tag {
            PUT => EngineOp::Put(key, decode_bytes(&mut body)?),
            DELETE => EngineOp::Delete(key),
            _ => {
                return Err(EngineError::Corrupt(format!(
                    "unknown operation {tag} in a journal record"
                )));
            }
        });
    }
    Ok(ops)
}

fn decode_bytes(body: &mut Bytes) -> Result<Bytes, EngineError> {
    let short = || EngineError::Corrupt("a journal record with a good checksum ends early".into());
    let len = body.try_get_u32_le().map_err(|_| short())? as usize;
    if body.len() < len {
        return Err(short());
    }
    Ok(body.split_to(len))
}

impl From<DiskError> for EngineError {
    fn from(error: DiskError) -> Self {
        match error.full {
            true => EngineError::Full(error.to_string()),
            false => EngineError::Io(error.to_string()),
        }
    }
}
