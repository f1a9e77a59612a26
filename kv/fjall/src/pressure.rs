//! Bounds fjall's memtables and journals.
//!
//! In fjall 3.1.13, every batch written to a full memtable queues a rotation request for the
//! worker. During a long compaction these requests fill the queue. The worker then blocks for ever
//! when it adds a flush to its own queue, and the memtable grows without limit. The writer
//! therefore seals a full memtable itself, which leaves at most one request per memtable.
//!
//! fjall halts writes at four sealed memtables, until its worker has finished a compaction and a
//! flush. The disk watch would take a long halt for a failed disk, so writes slow down gradually
//! before that point.

use std::io;
use std::time::Duration;

use fjall::{AbstractTree, Database, Keyspace};
use kv::engine::EngineOp;

/// The memtable size above which fjall requests a rotation. Existing stores have it on disk.
pub(crate) const MEMTABLE_BYTES: u64 = 64 << 20;
/// Sealed memtables at which writes slow down.
const SEALED_THROTTLE: usize = 2;
/// Sealed memtables at which fjall halts writes.
const SEALED_HALT: usize = 4;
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
}

impl Pressure {
    pub(crate) fn new(
        db: &Database,
        memtable_bytes: u64,
        journal_bytes: u64,
    ) -> fjall::Result<Self> {
        // A store that opens with oversized journals must be able to flush them.
        let journal_limit = db.journal_disk_space()? + JOURNAL_LIMIT_FACTOR * journal_bytes;
        Ok(Pressure { memtable_bytes: memtable_bytes.min(MEMTABLE_BYTES), journal_limit })
    }

    /// Delays a batch while flushes are behind.
    #[expect(clippy::disallowed_methods, reason = "the real engine waits for a real thread")]
    pub(crate) fn throttle(&self, space: &Keyspace, ops: &[EngineOp]) {
        let sealed = space.sealed_memtable_count();
        if sealed < SEALED_THROTTLE {
            return;
        }
        let room = SEALED_HALT.saturating_sub(sealed) as u64 * self.memtable_bytes;
        let room = room.saturating_sub(space.tree.active_memtable().size());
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

/// The delay of a batch of `bytes` when `room` bytes remain before fjall halts writes.
fn delay(bytes: u64, room: u64) -> Duration {
    HORIZON.mul_f64(bytes as f64 / room.max(1) as f64).min(DELAY_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_delays_stretch_two_memtables_over_a_long_compaction() {
        let batch = 64 << 10;
        let delays = (1..=2 * MEMTABLE_BYTES / batch).map(|left| delay(batch, left * batch));
        assert_eq!(delays.clone().max(), Some(DELAY_MAX));
        assert!(delays.sum::<Duration>() > Duration::from_secs(25));
    }
}
