//! Charges scans to their range's load, which request counts alone would understate.

use kv::api::Ranges;
use kv::ids::RangeId;

use crate::api::BatchResponse;

/// Smaller responses are covered by the cost of a request.
const BYTES_MIN: u64 = 1 << 10;
/// A processed scan returns little. Each row counts as this many bytes, or as the second figure if
/// it came from the column cache.
const ROW_BYTES: u64 = 128;
const CACHED_ROW_BYTES: u64 = 8;

/// Reports the bytes that were read for a response.
pub(super) fn note(ranges: &dyn Ranges, range: RangeId, batch: &BatchResponse) {
    let mut bytes = 0;
    for response in &batch.responses {
        bytes += response.rows.len() as u64;
        for piece in response.processed.iter().flat_map(|processed| &processed.pieces) {
            bytes += u64::from(piece.rows.saturating_sub(piece.cached_rows)) * ROW_BYTES
                + u64::from(piece.cached_rows) * CACHED_ROW_BYTES;
        }
    }
    note_bytes(ranges, range, bytes);
}

/// Reports the bytes that one request has read.
pub(super) fn note_bytes(ranges: &dyn Ranges, range: RangeId, bytes: u64) {
    if bytes >= BYTES_MIN {
        ranges.note_read(range, bytes);
    }
}
