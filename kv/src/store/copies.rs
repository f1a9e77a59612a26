//! Reads the values that applied commands copy (`kv::range::batch`).
//!
//! - COPIES-1. A copy that fails marks its destination as lost, before its batch is applied. The
//!   replica goes on applying, and is refilled like any damaged one (DAMAGE-3).
//! - COPIES-2. On an intact replica, no copy fails.

use std::ops::Range;

use bytes::Bytes;

use crate::engine::{Engine, EngineBatch, EngineError, FailedCopy};
use crate::env::{Env, Event};
use crate::keys;
use crate::mutant::Mutant;
use crate::store::damage;
use crate::store::shared::{Shared, SpanSet};

/// The copied bytes at which a batch is written. A short entry can copy a large value, so the size
/// of the entries does not bound that of their batch.
pub(super) const COPIED_BYTES_MAX: usize = 1 << 20;
/// Repairs after which an unreadable source counts as missing. One more would stop the store.
const REPAIRS_MAX: usize = 2;
/// The number of lost spans from which a failed copy extends one, which bounds their record.
const SPANS_MAX: usize = 1_024;

/// Completes the copies of a batch that the apply loop is about to write.
pub(super) fn fill(
    env: &Env,
    engine: &dyn Engine,
    shared: &Shared,
    batch: &mut EngineBatch,
) -> Result<(), EngineError> {
    if batch.copied_bytes() == 0 {
        return Ok(());
    }
    let view = engine.snapshot();
    let read = |key: &[u8]| match view.get(key) {
        Err(error) if error.is_confined() => read_damaged(engine, key),
        found => found,
    };
    let mut failed = batch.fill_copies(read, &|bug| env.mutation(bug))?;
    if failed.is_empty() || env.mutation(Mutant::FailedCopyIgnored) {
        return Ok(());
    }
    // Recording even a known loss would void a snapshot that is being installed.
    let lost = shared.damage.lost();
    failed.retain(|copy| lost.entries.overlapping(&copy.to, &keys::successor(&copy.to)).is_empty());
    if failed.is_empty() {
        return Ok(());
    }
    damage::record(engine, shared, |lost| {
        for copy in &failed {
            if !add_failed(lost, copy) {
                env.observe(|| Event::CopyDiffered(&copy.from));
                let key = copy.from.escape_ascii();
                shared.damage.note(format!("the entry at \"{key}\" differs from the log's"));
            }
        }
    })
}

/// Reads a source in a damaged or lost block. The checksum decides whether the result is usable
/// (COPY-2).
fn read_damaged(engine: &dyn Engine, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
    let mut value = None;
    let mut repairs = 0;
    engine.read_through(&mut |view| {
        value = match view.get(key) {
            Err(error) if error.is_confined() && repairs == REPAIRS_MAX => None,
            found => found.inspect_err(|_| repairs += 1)?,
        };
        Ok(())
    })?;
    Ok(value)
}

/// Adds the destination of a failed copy to `lost` (COPIES-1). Returns true if its source was lost.
pub(super) fn add_failed(lost: &mut SpanSet, FailedCopy { from, to }: &FailedCopy) -> bool {
    let in_destination_space = |key: &[u8]| Bytes::from([&to[..1], &key[1..]].concat());
    let source = lost.overlapping(from, &keys::successor(from)).first().cloned();
    let mut span = to.clone()..keys::successor(to);
    if let Some(Range { start, end }) = &source {
        // The copies from the rest of the span would fail too, and each would change the record.
        span = in_destination_space(start)..in_destination_space(end);
    } else if lost.spans().len() >= SPANS_MAX {
        let space = (&to[..1], &[to[0] + 1][..]);
        match (lost.overlapping(space.0, to).last(), lost.overlapping(to, space.1).first()) {
            (Some(before), _) => span.start = before.start.clone(),
            (None, Some(after)) => span.end = after.end.clone(),
            (None, None) => {}
        }
    }
    damage::add_block(lost, &span);
    source.is_some()
}
