//! Writes a large batch directly to table files, bypassing the journal and the memtable.
//!
//! - FJALL-INGEST-1. The whole batch, applied index included, is one ingestion. It is therefore
//!   atomic, and Raft never replays a part of it.
//! - FJALL-INGEST-2. An ingestion first flushes the memtables, so batches still become durable in
//!   order.
//! - FJALL-INGEST-3. Each ingestion writes [`SENTINEL`], which is never deleted. Recovery replays the
//!   journal above the tables' highest sequence number. If compaction removed all that an ingestion
//!   wrote, that number would fall, and the replay would restore deleted keys.

use std::collections::BTreeMap;
use std::time::Duration;

use fjall::{AbstractTree, Database, Keyspace, SeqNo};
use kv::engine::{EngineBatch, EngineError, EngineOp, EngineSnapshot, Group, check_key};
use kv::keys::Space;

use crate::error::failure;
use crate::tiers::Shape;

/// See FJALL-INGEST-3. Its value is empty, or a sequence number (8 bytes, little endian) between
/// those of the batches before and after the ingestion (FJALL-REBUILD-2).
pub(crate) const SENTINEL: &[u8] = &[Space::Store as u8, b'~'];
/// The largest memtable that the writer flushes itself. Other batches wait meanwhile.
const FLUSH_BYTES_MAX: u64 = 32 << 20;
/// An ingestion adds up to two runs to level 0, and fjall halts writes at 30.
const L0_RUNS_MAX: usize = 26;
/// The length at which fjall creates a journal. A longer one is due to be sealed.
const JOURNAL_BYTES: u64 = 64 << 20;
/// A run may be this many times smaller than other ingested batches, if its compaction is cheap.
const SMALL_RUN_FACTOR: usize = 4;
/// The older bytes that this compaction may rewrite, for each byte of the run's weight.
const REWRITTEN_FACTOR: u64 = 4;
/// A run waits one [`ROOM_POLL`] for this much of its weight, which the journal and the memtable
/// would take about as long to write.
const WEIGHT_PER_POLL: usize = 128 << 10;
const ROOM_POLL: Duration = Duration::from_millis(5);
/// Keeps that wait well below the disk watch's threshold.
const ROOM_POLLS_MAX: usize = 64;

/// Returns true if ingesting the batch costs less than the journal and the memtable would.
pub(crate) fn is_worthwhile(space: &Keyspace, batch: &EngineBatch, bytes_min: usize) -> bool {
    let Some(weight) = batch.bulk_weight() else { return false };
    // Every few ingestions cause a compaction of level 0, however small they are.
    weight >= bytes_min
        || batch.has_run()
            && weight >= bytes_min / SMALL_RUN_FACTOR
            && Shape::of(space, SeqNo::MAX).rewritten_bytes() <= REWRITTEN_FACTOR * weight as u64
}

fn has_room(space: &Keyspace) -> bool {
    space.sealed_memtable_count() == 0 && space.tree.l0_run_count() < L0_RUNS_MAX
}

/// Waits briefly for the flush or compaction that keeps a run from being ingested. Only leaseholders
/// delay runs, and the journal would cost a follower that is behind several times as much.
#[expect(clippy::disallowed_methods, reason = "the real engine waits for a real thread")]
pub(crate) fn await_room(space: &Keyspace, batch: &EngineBatch) {
    let weight = batch.bulk_weight().filter(|_| batch.has_run()).unwrap_or(0);
    for _ in 0..ROOM_POLLS_MAX.min(weight / WEIGHT_PER_POLL) {
        if has_room(space) {
            return;
        }
        std::thread::sleep(ROOM_POLL);
    }
}

/// Returns true if an ingestion would be quick. Otherwise the batch must use the journal.
pub(crate) fn prepare(db: &Database, space: &Keyspace) -> fjall::Result<bool> {
    if !has_room(space) {
        return Ok(false);
    }
    let is_large = space.tree.active_memtable().size() > FLUSH_BYTES_MAX;
    // Only a flush by fjall's worker seals a journal.
    if is_large || db.journal_disk_space()? > JOURNAL_BYTES {
        space.rotate_memtable()?;
    }
    Ok(!is_large)
}

/// Ingests a batch with its [`EngineBatch::sorted_bulk`], and passes each key to `on_write`. The
/// caller excludes other writers, `view` shows the current state, and `sequence` is the next number.
pub(crate) fn write(
    space: &Keyspace,
    (view, sequence): (&dyn EngineSnapshot, SeqNo),
    batch: &EngineBatch,
    bulk: &[Group<'_>],
    mut on_write: impl FnMut(&[u8]),
) -> Result<(), EngineError> {
    // The ingestion would flush at its end (FJALL-INGEST-2), in one long step with the syncs of its
    // own files. It would also keep the memtable until a compaction thread is free.
    space.tree.flush_active_memtable(SeqNo::MAX).map_err(failure)?;
    // `Keyspace::start_ingestion` would request a compaction each time (`compactor`).
    let mut tables = space.tree.ingestion().map_err(failure)?;
    let mut write = |key: &[u8], value: Option<&[u8]>| -> Result<(), EngineError> {
        check_key(key)?;
        on_write(key);
        let written = match value {
            Some(value) => tables.write(key, value),
            None => tables.write_tombstone(key),
        };
        written.map_err(failure)
    };
    let points = batch.ops().iter().map(|op| match op {
        EngineOp::Put(key, value) => (&key[..], Some(&value[..])),
        EngineOp::Delete(key) => (&key[..], None),
    });
    let sequence = sequence.to_le_bytes();
    let mut sorted = BTreeMap::from([(SENTINEL, Some(&sequence[..]))]);
    sorted.extend(points);
    let mut points = sorted.into_iter().peekable();
    for group in bulk {
        while let Some((key, value)) = points.next_if(|(key, _)| *key < &group.span.start[..]) {
            write(key, value)?;
        }
        group.expand(view, &mut write)?;
    }
    points.try_for_each(|(key, value)| write(key, value))?;
    tables.finish().map_err(failure)
}
