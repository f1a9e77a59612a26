//! Lets a scan avoid waiting for writers beyond the page that it returns.
//!
//! A scan requests its whole remaining span but usually stops after one page. Latching all of it
//! would make a queue's head wait for writes at its tail, or a count wait for intent resolution far
//! ahead. If the span has writers, the scan is therefore first tried up to the nearest one.
//!
//! - BOUNDED-SCAN-1. The shortened scan is an ordinary request that latches all it reads. The
//!   writers' positions are only a hint and may be stale.
//! - BOUNDED-SCAN-2. Its result is used only if the page fills before the shortened span ends, in
//!   which case it equals the full scan's (MVCC-READ-5). Otherwise the full scan waits as usual,
//!   and one page read is wasted.
//!
//! CockroachDB's optimistic evaluation has the same aim, but evaluates without latches and checks
//! afterwards. Here evaluation records state (dead spans, discovered intents) that is valid only
//! under latches.
//!
//! Locking scans are excluded, because they would keep the locks of a discarded result.

use super::evaluation::Stop;
use super::plan::Plan;
use super::{ServerState, command};
use crate::api::{BatchRequest, Request, RequestKind, Response, Scan};

impl ServerState {
    /// If the batch is one non-locking scan that would wait for a writer, returns the part before
    /// that writer.
    pub(super) fn near_part(&self, request: &BatchRequest) -> Option<Box<(BatchRequest, Plan)>> {
        let [Request { kind: Some(RequestKind::Scan(scan)) }] = &request.requests[..] else {
            return None;
        };
        if scan.lock {
            return None;
        }
        let requests = vec![Request { kind: Some(RequestKind::Scan(self.before_writers(scan)?)) }];
        let near = BatchRequest { requests, ..request.clone() };
        let plan = command::plan(&near).ok()?;
        Some(Box::new((near, plan)))
    }

    /// Returns the part of a scan before the nearest writer, if it has both.
    pub(super) fn before_writers(&self, scan: &Scan) -> Option<Scan> {
        let (start, end) = self.latches.written_within(&scan.span.start, &scan.span.end)?;
        let mut near = scan.clone();
        match scan.reverse {
            false => near.span.end = start,
            true => near.span.start = end,
        }
        (near.span.start < near.span.end).then_some(near)
    }
}

/// Returns whether the shortened scan's result is valid for the full scan (BOUNDED-SCAN-2).
pub(super) fn suffices(evaluated: &Result<Vec<Response>, Stop>) -> bool {
    match evaluated {
        Ok(responses) => responses.iter().all(|response| !response.resume.is_empty()),
        // The full scan may need a later timestamp, and a gateway's refreshes are limited.
        Err(Stop::Error(_)) => false,
        Err(_) => true,
    }
}
