//! The responses to reads that a statement has predicted, and has sent together.
//!
//! - READ-AHEAD-1. A response only answers a read without locks that would send the same request
//!   under the same [`ReadView`]. That read records it and adds the buffered writes as usual, so a
//!   wrong prediction leaves no trace in the transaction.
//! - READ-AHEAD-2. A response that may have skipped locked rows answers only one read, of the same
//!   statement, because their locks may end.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use kv::keys::successor;

use super::TxnHandle;
use crate::api::{LockMode, RequestKind, Response};

/// No more responses are kept beyond this size.
const MAX_BYTES: usize = 1 << 20;

/// All that a leaseholder's response depends on, apart from the keys.
#[derive(Default, PartialEq)]
pub(super) struct ReadView {
    pub(super) read_ts: u64,
    pub(super) global_limit: u64,
    pub(super) may_pass: bool,
    /// If the transaction has intents: its last visible write, its last write, and the number of
    /// buffered ones.
    pub(super) writes: Option<(u32, u32, usize)>,
}

/// The complete response to a scan.
struct Kept {
    response: Response,
    rows: usize,
    /// Set if the scan skips locked rows.
    look: Option<LockMode>,
    is_used: AtomicBool,
}

/// The responses, by their spans.
#[derive(Default)]
pub(super) struct ReadsAhead {
    view: ReadView,
    responses: BTreeMap<(Bytes, Bytes), Kept>,
    bytes: usize,
}

impl ReadsAhead {
    /// Prepares for further responses. Earlier ones stay while they are valid and leave room.
    pub(super) fn begin(&mut self, view: ReadView) {
        if self.view != view || self.bytes > MAX_BYTES / 2 {
            *self = ReadsAhead { view, ..ReadsAhead::default() };
        }
    }

    pub(super) fn keep(
        &mut self,
        span: Range<Bytes>,
        look: Option<LockMode>,
        response: Response,
        rows: usize,
    ) {
        let keys = span.start.len() + span.end.len();
        self.bytes += size_of::<Response>() + keys + prost::Message::encoded_len(&response);
        if self.bytes <= MAX_BYTES {
            let kept = Kept { response, rows, look, is_used: AtomicBool::new(false) };
            self.responses.insert((span.start, span.end), kept);
        }
    }

    pub(super) fn has(&self, span: &Range<Bytes>) -> bool {
        self.responses.contains_key(&(span.start.clone(), span.end.clone()))
    }

    /// Returns the responses to a batch, if it has them all (READ-AHEAD-1).
    pub(super) fn answer(
        &self,
        view: &ReadView,
        requests: &[RequestKind],
    ) -> Option<Vec<Response>> {
        let answer = |request: &RequestKind| {
            let (span, limit, look) = match request {
                // Only the response to a get identifies the transaction's own intent.
                RequestKind::Get(get) if view.writes.is_none() => {
                    ((get.key.clone(), successor(&get.key)), 1, get.mode)
                }
                RequestKind::Scan(scan) if !scan.reverse => (
                    (scan.span.start.clone(), scan.span.end.clone()),
                    scan.limit as usize,
                    scan.mode,
                ),
                _ => return None,
            };
            let kept = self.responses.get(&span)?;
            let fits = match kept.look {
                None => look.is_none(),
                // The key has not been skipped.
                Some(_) if kept.rows == 1 && matches!(request, RequestKind::Get(_)) => {
                    look.is_none() || look == kept.look
                }
                Some(_) => look == kept.look && !kept.is_used.swap(true, Ordering::Relaxed),
            };
            (fits && kept.rows <= limit).then(|| kept.response.clone())
        };
        if self.view == *view { requests.iter().map(answer).collect() } else { None }
    }
}

/// Returns whether [`crate::db::Prefetch::Ahead`] probably has a span.
pub fn has_read_ahead(txn: &TxnHandle, span: &Range<Bytes>) -> bool {
    txn.locks.reads_ahead.as_ref().is_some_and(|ahead| ahead.has(span))
}
