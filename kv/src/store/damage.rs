//! Confines a damaged block to its span, and refills the replicas in that span.
//!
//! ```text
//!  read, compaction or scrub ─▶ check the file ─▶ record the span ─▶ discard the block
//!                                                     │
//!     reads of the span fail ◀────────────────────────┤
//!     the lease moves away, and the leader's snapshot ◀┘ replaces the data ─▶ erase the record
//! ```
//!
//! - DAMAGE-1. No read returns anything from a lost span ([`super::readable`]), so nothing from it
//!   is served, compared or sent. Everything else here only restores availability.
//! - DAMAGE-2. The record is durable before the block is discarded (KV-ENGINE-4), and is erased
//!   only after a snapshot has replaced the span, or by an operator ([`super::accepted_loss`]). It
//!   names keys, so it outlasts splits and merges.
//! - DAMAGE-3. A damaged replica remains a full member of its Raft group. It votes, acknowledges
//!   and applies entries. If one copies a lost value, the copy is lost too (COPIES-1). One intact
//!   replica therefore suffices.
//! - DAMAGE-4. A refill keeps the log if that has the snapshot's last entry, since later entries
//!   may be acknowledged. The old data stays until the whole snapshot is durable
//!   (STORE-SNAPSHOT-2).
//! - DAMAGE-5. A damaged replica accepts no lease transfer, and gives its lease to any intact
//!   voter. Without one, it serves the keys that it still has.
//! - DAMAGE-6. A damaged leaseholder changes no members, which could remove the last intact
//!   replica.
//!
//! The store's and the ranges' own records are restored from memory instead ([`super::mirror`]).

use std::ops::Range;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use prost::Message;

use crate::engine::{Engine, EngineBatch, EngineError, EngineSnapshot};
use crate::ids::RangeId;
use crate::keys::{self, Space};
use crate::range::bootstrap::{KEYSPACE_END, SYSTEM_PREFIX};
use crate::range::descriptor::RangeDescriptor;
use crate::range::snapshot::keyed_spans;
use crate::rpc::KeySpan;
use crate::store::shared::{Shared, SpanSet};

const KEY: &[u8] = b"lost";
const VERSION: u8 = 1;

/// The stored form of the lost spans.
#[derive(Clone, PartialEq, Message)]
struct Record {
    /// Engine keys.
    #[prost(message, repeated, tag = "1")]
    spans: Vec<KeySpan>,
}

/// Reads the lost spans.
pub(super) fn load(view: &dyn EngineSnapshot) -> Result<SpanSet, EngineError> {
    let Some(value) = view.get(&keys::store_key(KEY))? else { return Ok(SpanSet::default()) };
    let record = value.strip_prefix(&[VERSION]).and_then(|body| Record::decode(body).ok());
    let record = record.ok_or_else(|| EngineError::Corrupt("undecodable lost spans".into()))?;
    let lost: SpanSet = record.spans.iter().map(Range::from).collect();
    // The store stopped before it had restored them.
    match has_metadata(&lost) {
        true => Err(metadata_lost()),
        false => Ok(lost),
    }
}

/// Adds the record of the lost spans to a batch.
pub(super) fn save(lost: &SpanSet, batch: &mut EngineBatch) {
    if lost.is_empty() {
        return batch.delete(keys::store_key(KEY));
    }
    let record = Record { spans: lost.spans().iter().map(KeySpan::from).collect() };
    batch.put(keys::store_key(KEY), [vec![VERSION], record.encode_to_vec()].concat().into());
}

/// The engine keys of the store's and the ranges' own records, without the engine's sentinels.
pub(super) fn metadata() -> [Range<Bytes>; 2] {
    let space = |space: Space| Bytes::from(vec![space as u8]);
    [space(Space::Store)..keys::store_key(b"~"), space(Space::RangeId)..space(Space::RangeLocal)]
}

pub(super) fn has_metadata(lost: &SpanSet) -> bool {
    metadata().iter().any(|span| !lost.overlapping(&span.start, &span.end).is_empty())
}

pub(super) fn metadata_lost() -> EngineError {
    EngineError::Corrupt("the store has lost its own records or those of its ranges".into())
}

/// Adds a discarded block's span to `lost`, widened to whole user keys.
pub(super) fn add_block(lost: &mut SpanSet, block: &Range<Bytes>) {
    let clip =
        |span: Range<Bytes>| span.start.max(block.start.clone())..span.end.min(block.end.clone());
    metadata().into_iter().for_each(|span| lost.insert(clip(span)));
    for space in Space::KEYED {
        let whole = keys::engine_span(space, &[SYSTEM_PREFIX], KEYSPACE_END);
        let part = clip(whole.clone());
        if part.start < part.end {
            let start = keys::decode_engine_key(&part.start).map(|(key, _)| key);
            let end = keys::decode_engine_key(&part.end)
                .map(|(key, suffix)| if suffix.is_empty() { key } else { keys::successor(&key) });
            let bound = |key: Option<Bytes>| key.map(|key| keys::engine_key(space, &key, &[]));
            lost.insert(bound(start).unwrap_or(whole.start)..bound(end).unwrap_or(whole.end));
        }
    }
}

/// Returns true if a replica that is loaded now may lack range tombstones. They are read only at
/// that point, and can cover any of its keys.
pub(super) fn lacks_tombstones(lost: &SpanSet, range: &RangeDescriptor) -> bool {
    let span = keys::engine_span(Space::Erased, &range.start, &range.end);
    !lost.overlapping(&span.start, &span.end).is_empty()
}

/// Records all data of a replica as lost.
pub(super) fn give_up(
    engine: &dyn Engine,
    shared: &Shared,
    range: &RangeDescriptor,
) -> Result<(), EngineError> {
    record(engine, shared, |lost| {
        keyed_spans(&range.start, &range.end).for_each(|span| lost.insert(span));
    })
}

/// Records the lost spans that `add` adds.
pub(super) fn record(
    engine: &dyn Engine,
    shared: &Shared,
    add: impl FnOnce(&mut SpanSet),
) -> Result<(), EngineError> {
    let _changing = shared.damage.changing();
    let mut lost = shared.damage.lost().entries.clone();
    let mut batch = EngineBatch::default();
    add(&mut lost);
    save(&lost, &mut batch);
    shared.damage.grow_to(lost);
    shared.sync_due.notify_one();
    engine.apply(batch)
}

/// Erases the record for a replica that a snapshot has replaced (DAMAGE-2). `losses` is their count
/// from before the installation, which a later loss may have hit. Returns true if it erased
/// anything.
pub(super) fn replaced(
    engine: &dyn Engine,
    shared: &Shared,
    range: &RangeDescriptor,
    losses: u64,
) -> Result<bool, EngineError> {
    let changing = shared.damage.changing();
    let lost = shared.damage.lost();
    if !lost.affects(range) {
        return Ok(false);
    }
    if shared.damage.losses() != losses {
        drop(changing);
        if lacks_tombstones(&lost.entries, range) {
            give_up(engine, shared, range)?;
        }
        return Ok(false);
    }
    let mut lost = lost.entries.clone();
    let mut batch = EngineBatch::default();
    keyed_spans(&range.start, &range.end).for_each(|span| lost.remove(&span));
    save(&lost, &mut batch);
    engine.apply(batch)?;
    shared.damage.shrink_to(lost);
    shared.damage.repaired.fetch_add(1, Ordering::Relaxed);
    tracing::info!(range = %range.id(), "a damaged replica was refilled");
    Ok(true)
}

/// Erases the record for a span of user keys.
pub(super) fn forget(
    engine: &dyn Engine,
    shared: &Shared,
    span: &Range<Bytes>,
) -> Result<(), EngineError> {
    let _changing = shared.damage.changing();
    let mut lost = shared.damage.lost().entries.clone();
    let mut batch = EngineBatch::default();
    keyed_spans(&span.start, &span.end).for_each(|span| lost.remove(&span));
    save(&lost, &mut batch);
    engine.apply(batch)?;
    shared.damage.shrink_to(lost);
    shared.wake.notify_one();
    Ok(())
}

/// The ranges whose local replicas are damaged.
pub(super) fn damaged_ranges(shared: &Shared) -> Vec<RangeId> {
    let lost = shared.damage.lost();
    let spans = lost.keys.spans().iter();
    let found = spans.flat_map(|span| shared.overlapping(&span.start, &span.end, usize::MAX));
    let mut ranges: Vec<RangeId> = found.map(|range| range.id()).collect();
    ranges.sort_unstable();
    ranges.dedup();
    ranges
}
