//! What a statement may know about its transaction. Each value describes the moment of its call.

use kv::clock::Timestamp;

use super::policy::OwnWrites;
use super::{Isolation, TxnHandle};

/// The state of a transaction's reads.
#[derive(Clone, Copy, Debug)]
pub struct ReadStatus {
    /// The read set is not empty, which ties the transaction to its read timestamp.
    pub has_read: bool,
    /// The highest timestamp at which the transaction or one of its statements has read.
    pub newest_ts: Timestamp,
    /// The timestamp of the entered statement snapshot, even while reads do not use it.
    pub snapshot_ts: Option<Timestamp>,
    /// The next plain read uses that snapshot.
    pub has_snapshot: bool,
    /// A locking read may have returned a version that plain reads do not see (TXN-SNAPSHOT-3).
    pub is_snapshot_behind: bool,
    /// The transaction has only read, and can still meet uncertain versions.
    pub is_uncertain_reader: bool,
    /// It has polled the gateway's region (CERTAINTY-3).
    pub has_polled_region: bool,
    /// The next plain read may pass intents.
    pub may_pass: bool,
}

/// The state of a transaction's locks and writes.
#[derive(Clone, Copy, Debug)]
pub struct WriteStatus {
    /// The transaction has neither locked nor written anything.
    pub has_only_read: bool,
    /// The commit has something to write.
    pub has_writes: bool,
    /// Some visible writes have left the buffer, so that reading them may need a request.
    pub has_sent_writes: bool,
    /// True after [`Event::Writer`], or after a rollback of writes to a savepoint.
    pub is_marked_as_writer: bool,
    /// The writes that plain reads see now, without any that follow. The caller must keep a savepoint
    /// for as long as it uses this.
    pub visible: OwnWrites,
    /// The sequence number of the last buffered write, which no rollback lowers.
    pub last_write: u32,
    /// The last result of [`super::written::next_change`], or zero.
    pub last_change: u64,
    /// Counts the effective [`Event::Generation`]s.
    pub generation: u32,
    /// Rises whenever the transaction locks an existing row, and so follows that row's earlier holders.
    pub turns: u64,
}

/// The running attempt of a statement.
#[derive(Clone, Copy, Debug)]
pub struct Attempt {
    /// The failed attempts of the transaction and of this statement.
    pub failures: u32,
    /// The statement can restart in this transaction after a retryable error.
    pub can_repeat: bool,
    /// See [`super::StatementOptions::is_optimistic`]. The caller then sends no result before the commit.
    pub is_optimistic: bool,
}

/// An event of a higher layer that a [`WriteStatus`] counts. No rollback undoes it.
#[derive(Clone, Copy, Debug)]
pub enum Event {
    /// The caller counts the transaction as a writer.
    Writer,
    /// The row versions that follow must differ from those that the transaction has written.
    Generation,
    /// The transaction has asked for a lock of another kind than a row's.
    Turn,
}

impl TxnHandle {
    /// Returns the state of the reads.
    #[inline]
    pub fn reads(&self) -> ReadStatus {
        let snapshot_ts = self.snapshot_ts();
        let has_snapshot = self.has_snapshot();
        ReadStatus {
            has_read: self.has_read(),
            newest_ts: self.newest_read_ts(),
            snapshot_ts,
            has_snapshot,
            is_snapshot_behind: has_snapshot && snapshot_ts.is_some_and(|ts| ts < self.read_ts()),
            is_uncertain_reader: self.is_uncertain_reader(),
            has_polled_region: self.state.has_observed_region(),
            may_pass: self.may_pass(),
        }
    }

    /// Returns the state of the locks and writes.
    #[inline]
    pub fn writes(&self) -> WriteStatus {
        let last_write = self.buffer.sequence();
        WriteStatus {
            has_only_read: self.has_only_read(),
            has_writes: self.has_writes(),
            has_sent_writes: self.has_sent_writes(),
            is_marked_as_writer: self.is_marked_as_writer,
            visible: OwnWrites { until: self.policy.own_writes.until.or(Some(last_write)) },
            last_write,
            last_change: self.buffer.last_change,
            generation: self.generation,
            turns: self.locks.turns,
        }
    }

    /// Returns the running attempt.
    #[inline]
    pub fn attempt(&self) -> Attempt {
        Attempt {
            failures: self.failed_attempts(),
            can_repeat: self.isolation == Isolation::ReadCommitted
                && self.phase.is_open()
                && !self.waits.is_victim,
            is_optimistic: self.locks.are_optional,
        }
    }

    /// Counts an event.
    pub fn note(&mut self, event: Event) {
        match event {
            Event::Writer => self.is_marked_as_writer = true,
            Event::Generation if !self.has_writes() => {}
            Event::Generation => self.generation = self.generation.wrapping_add(1),
            Event::Turn => self.locks.turns += 1,
        }
    }
}
