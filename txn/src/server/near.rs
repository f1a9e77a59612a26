//! A scan does not wait for writers that it never gets to.
//!
//! A scan asks for all that is left of its span, and mostly stops after a page of rows. With a latch on all of it each page would wait for
//! whoever writes anywhere ahead: the head of a queue for its tail, a count for the resolution of what it counts. So where somebody does,
//! the scan is first tried as far as the nearest of them.
//!
//! - I1. The shorter scan is a request like any other, under latches on all that it looks at. Who writes where is a hint, and may be stale.
//! - I2. Its answer counts only if it is full before its span ends: then it is what the whole scan would have answered (I5 of
//!   `mvcc::read`). Otherwise the whole scan waits its turn, and a page was read in vain, once.
//!
//! CockroachDB's optimistic evaluation has the same aim, but evaluates without latches and checks afterwards. Here an evaluation leaves
//! things behind (dead spans, intents that it has met) which are true only under latches.
//!
//! Not for locking scans: they would keep the locks of an answer that does not count.

use super::evaluation::Stop;
use super::plan::Plan;
use super::{Inner, command};
use crate::api::{BatchRequest, Request, RequestKind, Response};

impl Inner {
    /// Of a batch that is one plain scan, and would wait for a writer: the part of it before that one, if there is any.
    pub(super) fn near_part(&self, request: &BatchRequest) -> Option<Box<(BatchRequest, Plan)>> {
        let [Request { kind: Some(RequestKind::Scan(scan)) }] = &request.requests[..] else {
            return None;
        };
        if scan.lock {
            return None;
        }
        let (start, end) = self.latches.written_within(&scan.span.start, &scan.span.end)?;
        let mut near = scan.clone();
        match scan.reverse {
            false => near.span.end = start,
            true => near.span.start = end,
        }
        let requests = vec![Request { kind: Some(RequestKind::Scan(near)) }];
        let near = BatchRequest { requests, ..request.clone() };
        // An empty span has no plan.
        let plan = command::plan(&near).ok()?;
        Some(Box::new((near, plan)))
    }
}

/// True iff what has come of a near part holds for its whole: I2.
pub(super) fn suffices<P>(evaluated: &Result<(Vec<Response>, P), Stop>) -> bool {
    match evaluated {
        Ok((responses, _)) => responses.iter().all(|response| !response.resume.is_empty()),
        // The whole may have to move further in time, and a gateway moves only so often.
        Err(Stop::Error(_)) => false,
        Err(_) => true,
    }
}
