//! Sorts the changes of an interval by timestamp, in bounded memory.
//!
//! Ranges return changes by key. What exceeds one batch is written to a temporary file in sorted
//! runs, which are then merged, so a backlog is read once. Without room for that, the interval ends
//! earlier, and the feed reads the rest later.
//!
//! - BACKLOG-1. It has every change up to [`Sorter::to`] that it was given. That timestamp only
//!   falls.
//! - BACKLOG-2. Its memory is about one batch, and one block for each of at most [`MAX_RUNS`] runs.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use kv::clock::Timestamp;
use prost::Message;

use crate::api::Change;
use crate::coordinator::TxnError;
use crate::coordinator::sender::Sender;
use crate::coordinator::spill::{SpillFile, SpillStorage};

const MAX_RUNS: usize = 256;
/// A run is read in blocks of about this size.
const BLOCK_BYTES: usize = 32 << 10;

fn size(change: &Change) -> usize {
    let [value, old] = [&change.value, &change.old].map(|it| it.as_ref().map_or(0, Bytes::len));
    size_of::<Change>() + change.key.len() + value + old
}

/// A part of the file.
#[derive(Clone, Copy, PartialEq, Message)]
struct Extent {
    #[prost(uint64, tag = "1")]
    offset: u64,
    #[prost(uint64, tag = "2")]
    len: u64,
}

#[derive(Clone, PartialEq, Message)]
struct Entry {
    #[prost(message, required, tag = "1")]
    change: Change,
    /// The place of a value that is larger than a block (BACKLOG-2).
    #[prost(message, optional, tag = "2")]
    value: Option<Extent>,
    /// The same for the old value.
    #[prost(message, optional, tag = "3")]
    old: Option<Extent>,
}

impl Entry {
    fn whole(change: Change) -> Self {
        Entry { change, value: None, old: None }
    }
}

#[derive(Clone, PartialEq, Message)]
struct Block {
    #[prost(message, repeated, tag = "1")]
    entries: Vec<Entry>,
}

/// Changes in the order of timestamp and key.
#[derive(Default)]
struct Run {
    loaded: VecDeque<Entry>,
    blocks: VecDeque<Extent>,
}

/// Collects changes in any order.
pub(super) struct Sorter {
    /// The end of the interval (BACKLOG-1).
    pub(super) to: Timestamp,
    /// The commit just after `to` is too large to sort in memory.
    pub(super) precedes_large_commit: bool,
    sender: Sender,
    changes: Vec<Change>,
    bytes: usize,
    /// `None` once it has failed.
    storage: Option<Arc<dyn SpillStorage>>,
    file: Option<Box<dyn SpillFile>>,
    runs: Vec<Run>,
}

impl Sorter {
    pub(super) fn new(sender: &Sender, to: Timestamp) -> Self {
        Sorter {
            to,
            precedes_large_commit: false,
            sender: sender.clone(),
            changes: Vec::new(),
            bytes: 0,
            storage: sender.spill.get().cloned(),
            file: None,
            runs: Vec::new(),
        }
    }

    pub(super) fn extend(&mut self, changes: Vec<Change>) {
        for change in changes {
            if change.ts > self.to.raw() {
                continue;
            }
            self.bytes += size(&change);
            self.changes.push(change);
            if self.bytes > self.sender.config.feed_bytes {
                // Sorting and writing cannot yield.
                self.sender.env.tasks.hand_over();
                self.sort();
                if self.spill().is_none() {
                    self.storage = None;
                    self.shorten();
                }
            }
        }
    }

    fn sort(&mut self) {
        self.changes.sort_by(|a, b| (a.ts, &a.key).cmp(&(b.ts, &b.key)));
    }

    /// Moves the sorted changes to a run of the file, if there is room.
    fn spill(&mut self) -> Option<()> {
        let storage = self.storage.as_ref().filter(|_| self.runs.len() < MAX_RUNS)?;
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(storage.create()?),
        };
        let mut append =
            |bytes: &[u8]| Some(Extent { offset: file.append(bytes)?, len: bytes.len() as u64 });
        let mut run = Run::default();
        let mut block = Block::default();
        let mut bytes = 0;
        for (number, change) in (1..).zip(&self.changes) {
            let mut entry = Entry::whole(change.clone());
            for (value, place) in [
                (&mut entry.change.value, &mut entry.value),
                (&mut entry.change.old, &mut entry.old),
            ] {
                if let Some(large) = value.take_if(|value| value.len() > BLOCK_BYTES) {
                    *place = Some(append(&large)?);
                }
            }
            bytes += size(&entry.change);
            block.entries.push(entry);
            if bytes >= BLOCK_BYTES || number == self.changes.len() {
                run.blocks.push_back(append(&block.encode_to_vec())?);
                block = Block::default();
                bytes = 0;
            }
        }
        self.runs.push(run);
        self.changes = Vec::new();
        self.bytes = 0;
        Some(())
    }

    /// Ends the interval before the later half of the sorted changes.
    fn shorten(&mut self) {
        let half = self.sender.config.feed_bytes / 2;
        let mut bytes = 0;
        let middle = self.changes.iter().find(|change| {
            bytes += size(change);
            bytes > half
        });
        let ts = middle.expect("the changes exceed a batch").ts;
        let dropped = self.changes.split_off(self.changes.partition_point(|it| it.ts < ts));
        let commit = dropped.iter().take_while(|change| change.ts == ts);
        self.precedes_large_commit = commit.map(size).sum::<usize>() > half;
        self.bytes = self.changes.iter().map(size).sum();
        self.to = Timestamp::from_raw(ts - 1);
    }

    /// Ends the input.
    pub(super) fn finish(mut self) -> Result<Backlog, TxnError> {
        self.sort();
        let mut backlog = Backlog {
            to: self.to,
            limit: self.sender.config.feed_bytes,
            file: self.file,
            runs: self.runs,
            heads: BinaryHeap::new(),
            ready: Vec::new(),
        };
        if backlog.runs.is_empty() {
            backlog.ready = self.changes;
            return Ok(backlog);
        }
        let loaded = self.changes.into_iter().map(Entry::whole);
        backlog.runs.push(Run { loaded: loaded.collect(), blocks: VecDeque::new() });
        (0..backlog.runs.len()).try_for_each(|run| backlog.enter(run))?;
        Ok(backlog)
    }
}

/// Gives out sorted changes in batches. It cannot continue after an error.
pub(super) struct Backlog {
    /// The end of the interval.
    pub(super) to: Timestamp,
    limit: usize,
    file: Option<Box<dyn SpillFile>>,
    runs: Vec<Run>,
    /// The timestamp and key of each run's first change, and the run's number.
    heads: BinaryHeap<Reverse<(u64, Bytes, usize)>>,
    /// The merged changes that precede all heads.
    ready: Vec<Change>,
}

impl Backlog {
    fn read(&self, Extent { offset, len }: Extent) -> Result<Bytes, TxnError> {
        let bytes = self.file.as_ref().and_then(|file| file.read(offset, len as usize));
        bytes.map(Bytes::from).ok_or(TxnError::Unavailable)
    }

    /// Adds a run's next change to the heads.
    fn enter(&mut self, run: usize) -> Result<(), TxnError> {
        if self.runs[run].loaded.is_empty()
            && let Some(extent) = self.runs[run].blocks.pop_front()
        {
            let block = Block::decode(self.read(extent)?).map_err(|_| TxnError::Unavailable)?;
            self.runs[run].loaded = block.entries.into();
        }
        if let Some(Entry { change, .. }) = self.runs[run].loaded.front() {
            self.heads.push(Reverse((change.ts, change.key.clone(), run)));
        }
        Ok(())
    }

    /// Returns the next changes up to `to`, and the timestamp that they complete. Returns none with
    /// a part of a commit that exceeds a batch.
    pub(super) fn next(
        &mut self,
        to: Timestamp,
    ) -> Result<(Vec<Change>, Option<Timestamp>), TxnError> {
        let to = to.min(self.to).raw();
        let mut bytes: usize = self.ready.iter().map(size).sum();
        while let Some(&Reverse((ts, _, run))) = self.heads.peek()
            && ts <= to
            && bytes <= self.limit
        {
            self.heads.pop();
            let mut entry = self.runs[run].loaded.pop_front().expect("a head is loaded");
            if let Some(extent) = entry.value {
                entry.change.value = Some(self.read(extent)?);
            }
            if let Some(extent) = entry.old {
                entry.change.old = Some(self.read(extent)?);
            }
            bytes += size(&entry.change);
            self.ready.push(entry.change);
            self.enter(run)?;
        }
        let complete = self.heads.peek().map_or(to, |Reverse((ts, ..))| to.min(ts - 1));
        let whole = self.ready.partition_point(|change| change.ts <= complete);
        if whole == 0 && complete < to {
            return Ok((std::mem::take(&mut self.ready), None));
        }
        let later = self.ready.split_off(whole);
        Ok((std::mem::replace(&mut self.ready, later), Some(Timestamp::from_raw(complete))))
    }
}
