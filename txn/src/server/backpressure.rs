//! Delays bulk writes to a range whose split is overdue, so that a load cannot outrun the splits.
//!
//! The delay is bounded, because a split may be impossible for a while (the meta range allocates
//! its id). Small writes, intent resolution and heartbeats are never delayed.

use std::time::Duration;

use kv::api::Ranges;
use kv::clock::Clock;
use kv::ids::RangeId;

use crate::api::{BatchRequest, RequestKind};

/// A batch that writes this many bytes is a bulk write.
const BULK_BYTES: usize = 64 << 10;
/// The longest delay of one batch. It must stay well below a request's timeout.
const DELAY_MAX: Duration = Duration::from_millis(500);
const POLL: Duration = Duration::from_millis(20);

/// Waits for the split if the batch is a bulk write. The caller must hold no latches.
pub(super) async fn admit(
    ranges: &dyn Ranges,
    clock: &Clock,
    range: RangeId,
    batch: &BatchRequest,
) {
    let written = batch.requests.iter().filter_map(|request| match &request.kind {
        Some(RequestKind::Put(put)) => Some(put.key.len() + put.value.as_ref()?.len()),
        _ => None,
    });
    if written.sum::<usize>() < BULK_BYTES {
        return;
    }
    let deadline = clock.monotonic() + DELAY_MAX;
    while ranges.is_split_overdue(range) && clock.monotonic() < deadline {
        clock.sleep(POLL).await;
    }
}
