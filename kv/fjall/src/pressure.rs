//! Bounds fjall's memtables and journals.
//!
//! In fjall 3.1.13, every batch written to a full memtable queues a rotation request for the
//! worker. During a long compaction these requests fill the queue. The worker then blocks for ever
//! when it adds a flush to its own queue, and the memtable grows without limit. The writer
//! therefore seals a full memtable itself, which leaves at most one request per memtable.
//!
//! fjall halts all writes at four sealed memtables, and at 30 runs in level 0. Writes slow down
//! gradually before either point. A flush takes seconds, so the engine delays the batches itself. A
//! compaction can take minutes, so the engine names a rate, and each proposer pauses for its own bytes.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use fjall::{AbstractTree, Database, Keyspace};
use kv::engine::EngineOp;

/// The memtable size above which fjall requests a rotation. Existing stores have it on disk.
pub(crate) const MEMTABLE_BYTES: u64 = 64 << 20;
/// Sealed memtables at which writes slow down.
const SEALED_THROTTLE: usize = 2;
/// Sealed memtables at which fjall halts writes.
const SEALED_HALT: usize = 4;
/// Runs in level 0, sealed memtables included, at which writers get a rate. Ingestions end there.
const L0_RUNS_PACED: usize = 26;
/// Runs in level 0 at which fjall halts writes.
const L0_RUNS_HALT: usize = 30;
/// Writers at their rate use half of the room between those two in this time.
const L0_HORIZON: Duration = Duration::from_secs(20);
/// Throttled writes run at the rate that would fill the remaining room in this time.
const HORIZON: Duration = Duration::from_secs(4);
/// The longest delay of one batch, well below the disk watch's threshold.
const DELAY_MAX: Duration = Duration::from_secs(1);
/// How often a delayed batch checks whether the flush has finished.
const POLL: Duration = Duration::from_millis(5);
/// What fjall counts for a memtable entry besides its key and value, approximately.
const ENTRY_OVERHEAD: usize = 64;
/// The journals' hard limit, as a multiple of the size that fjall aims for.
const JOURNAL_LIMIT_FACTOR: u64 = 4;

/// The limits of one database.
pub(crate) struct Pressure {
    memtable_bytes: u64,
    journal_limit: u64,
    /// The writers' rate as of the last batch, or zero.
    rate: AtomicU64,
    /// The last batch found flushes or compactions behind.
    is_behind: AtomicBool,
}

impl Pressure {
    pub(crate) fn new(
        db: &Database,
        memtable_bytes: u64,
        journal_bytes: u64,
    ) -> fjall::Result<Self> {
        // A store that opens with oversized journals must be able to flush them.
        let journal_limit = db.journal_disk_space()? + JOURNAL_LIMIT_FACTOR * journal_bytes;
        let rate = AtomicU64::new(0);
        let is_behind = AtomicBool::new(false);
        let memtable_bytes = memtable_bytes.min(MEMTABLE_BYTES);
        Ok(Pressure { memtable_bytes, journal_limit, rate, is_behind })
    }

    /// Implements [`kv::engine::Engine::write_rate`].
    pub(crate) fn rate(&self) -> Option<u64> {
        Some(self.rate.load(Ordering::Relaxed)).filter(|rate| *rate > 0)
    }

    /// Returns true if fjall may be halting the current batch.
    pub(crate) fn is_behind(&self) -> bool {
        self.is_behind.load(Ordering::Relaxed)
    }

    /// Returns the bytes that fit before fjall has sealed so many more memtables.
    fn room(&self, space: &Keyspace, memtables: usize) -> u64 {
        (memtables as u64 * self.memtable_bytes).saturating_sub(space.tree.active_memtable().size())
    }

    /// Sets the writers' rate, and returns the number of sealed memtables.
    pub(crate) fn measure(&self, space: &Keyspace) -> usize {
        let sealed = space.sealed_memtable_count();
        let runs = space.tree.l0_run_count() + sealed;
        let full = (L0_RUNS_HALT - L0_RUNS_PACED) as u64 * self.memtable_bytes;
        let room = || self.room(space, L0_RUNS_HALT.saturating_sub(runs));
        let rate = if runs >= L0_RUNS_PACED { rate(room(), full) } else { 0 };
        self.rate.store(rate, Ordering::Relaxed);
        self.is_behind.store(rate > 0 || sealed >= SEALED_THROTTLE, Ordering::Relaxed);
        sealed
    }

    /// Delays a batch while flushes are behind.
    #[expect(clippy::disallowed_methods, reason = "the real engine waits for a real thread")]
    pub(crate) fn throttle(&self, space: &Keyspace, ops: &[EngineOp]) {
        let sealed = self.measure(space);
        if sealed < SEALED_THROTTLE {
            return;
        }
        let room = self.room(space, SEALED_HALT.saturating_sub(sealed));
        let size = |op: &EngineOp| match op {
            EngineOp::Put(key, value) => ENTRY_OVERHEAD + key.len() + value.len(),
            EngineOp::Delete(key) => ENTRY_OVERHEAD + key.len(),
        };
        let mut left = delay(ops.iter().map(size).sum::<usize>() as u64, room);
        while !left.is_zero() && space.sealed_memtable_count() >= SEALED_THROTTLE {
            std::thread::sleep(left.min(POLL));
            left = left.saturating_sub(POLL);
        }
    }

    /// Seals the active memtable if it is full. Fails if the journals exceed their hard limit.
    pub(crate) fn seal_if_full(&self, db: &Database, space: &Keyspace) -> fjall::Result<()> {
        if space.tree.active_memtable().size() <= self.memtable_bytes {
            return Ok(());
        }
        space.rotate_memtable()?;
        let bytes = db.journal_disk_space()?;
        if bytes > self.journal_limit {
            let mib = bytes >> 20;
            let what = format!("the journals have grown to {mib} MiB without being flushed");
            return Err(io::Error::other(what).into());
        }
        Ok(())
    }
}

/// The writers' rate when `room` of `full` bytes remain. It falls with the square of the room, which
/// therefore lasts through a compaction of any length.
fn rate(room: u64, full: u64) -> u64 {
    let room = room as f64;
    let full = full as f64;
    ((room * room / full / L0_HORIZON.as_secs_f64()) as u64).max(1)
}

/// The delay of a batch of `bytes` when `room` bytes remain before fjall halts writes.
fn delay(bytes: u64, room: u64) -> Duration {
    HORIZON.mul_f64(bytes as f64 / room.max(1) as f64).min(DELAY_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_writer_at_its_rate_leaves_room_for_small_writes_after_five_minutes() {
        let full = 4 * MEMTABLE_BYTES;
        let room = (0..300).fold(full, |room, _| room - rate(room, full));
        assert!(room > 15 << 20 && rate(room, full) > 40 << 10, "{room}");
    }

    #[test]
    fn short_delays_stretch_two_memtables_over_a_long_compaction() {
        let batch = 64 << 10;
        let delays = (1..=2 * MEMTABLE_BYTES / batch).map(|left| delay(batch, left * batch));
        assert_eq!(delays.clone().max(), Some(DELAY_MAX));
        assert!(delays.sum::<Duration>() > Duration::from_secs(25));
    }
}
