//! The responses to reads that a statement has predicted, and has sent together.
//!
//! - READ-AHEAD-1. A response only answers a read without locks that would send the same request
//!   under the same [`ReadView`]. That read records it and adds the buffered writes as usual, so a
//!   wrong prediction leaves no trace in the transaction.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use kv::keys::successor;

use crate::api::{RequestKind, Response};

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

/// Complete responses to scans, with their numbers of rows.
#[derive(Default)]
pub(super) struct ReadsAhead {
    view: ReadView,
    responses: BTreeMap<(Bytes, Bytes), (Response, usize)>,
    bytes: usize,
}

impl ReadsAhead {
    /// Prepares for further responses. Earlier ones stay while they are valid and leave room.
    pub(super) fn begin(&mut self, view: ReadView) {
        if self.view != view || self.bytes > MAX_BYTES / 2 {
            *self = ReadsAhead { view, ..ReadsAhead::default() };
        }
    }

    pub(super) fn keep(&mut self, span: Range<Bytes>, response: Response, rows: usize) {
        let keys = span.start.len() + span.end.len();
        self.bytes += size_of::<Response>() + keys + prost::Message::encoded_len(&response);
        if self.bytes <= MAX_BYTES {
            self.responses.insert((span.start, span.end), (response, rows));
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
            let (span, limit) = match request {
                // Only the response to a get identifies the transaction's own intent.
                RequestKind::Get(get) if get.mode.is_none() && view.writes.is_none() => {
                    ((get.key.clone(), successor(&get.key)), 1)
                }
                RequestKind::Scan(scan) if scan.mode.is_none() && !scan.reverse => {
                    ((scan.span.start.clone(), scan.span.end.clone()), scan.limit as usize)
                }
                _ => return None,
            };
            let (response, rows) = self.responses.get(&span)?;
            (*rows <= limit).then(|| response.clone())
        };
        if self.view == *view { requests.iter().map(answer).collect() } else { None }
    }
}
