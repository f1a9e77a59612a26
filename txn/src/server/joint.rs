//! Joint commits: one-phase commits over several ranges whose only replicas are on this node.
//!
//! The batch is latched as a whole and evaluated range by range. The anchor's range comes last, so
//! its `EndTxn` sees the final timestamp.
//!
//! - SERVER-JOINT-1. All ranges write at the one commit timestamp, and only if `EndTxn` committed.
//! - SERVER-JOINT-2. The latches are held until every range has applied its part.
//! - SERVER-JOINT-3. A commit that the store refuses is declined without effect, and the gateway
//!   writes intents instead. A retry here could starve, since any of the ranges may be changing its
//!   lease or log.

use std::borrow::Cow;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::ids::RangeId;
use kv::keys::successor;

use super::ServerState;
use super::evaluation::{Stop, error};
use super::plan::Plan;
use crate::api::{BatchRequest, CheckVersion, EndTxn, ErrorKind, Put, Request, RequestKind};

/// Maximum ranges in a joint commit. Each is a chance that the store must refuse it for now.
const MAX_RANGES: usize = 64;

/// One range's share of a batch.
pub(super) struct Part<'r> {
    pub(super) range: RangeId,
    pub(super) start: Bytes,
    pub(super) end: Bytes,
    pub(super) request: Cow<'r, BatchRequest>,
    /// See [`Plan::puts`].
    pub(super) puts: bool,
    /// Keys that are locked and not written.
    pub(super) locked: Vec<Bytes>,
}

/// Tells the gateway to commit with intents.
pub(super) fn declined() -> Stop {
    error(ErrorKind::TooLarge, Timestamp::ZERO, "the ranges cannot commit in one log write")
}

impl ServerState {
    /// Returns the part that holds `key`, adding it if needed.
    fn part_of<'p, 'r>(
        &self,
        parts: &'p mut Vec<Part<'r>>,
        whole: &BatchRequest,
        key: &Bytes,
    ) -> Result<&'p mut Part<'r>, Stop> {
        let range = self.ranges.local_range(key).filter(|range| range.replicas.len() == 1);
        let range = range.ok_or_else(declined)?.id();
        let at = parts.iter().position(|part| part.range == range).unwrap_or(parts.len());
        if at == MAX_RANGES {
            return Err(declined());
        }
        if at == parts.len() {
            let (txn, can_forward) = (whole.txn.clone(), whole.can_forward);
            let request = Cow::Owned(BatchRequest { txn, can_forward, ..Default::default() });
            let (start, end) = (key.clone(), successor(key));
            parts.push(Part { range, start, end, request, puts: false, locked: Vec::new() });
        }
        let part = &mut parts[at];
        if *key < part.start {
            part.start = key.clone();
        } else if *key >= part.end {
            part.end = successor(key);
        }
        Ok(part)
    }

    /// Divides a batch by range. Only a joint commit has several parts, with the anchor's last.
    pub(super) fn divide<'r>(
        &self,
        range: RangeId,
        whole: &'r BatchRequest,
        plan: &Plan,
    ) -> Result<Vec<Part<'r>>, Stop> {
        let Some(txn) = whole.txn.as_ref().filter(|_| whole.is_joint) else {
            let (start, end, puts) = (plan.start.clone(), plan.end.clone(), plan.puts);
            let request = Cow::Borrowed(whole);
            return Ok(vec![Part { range, start, end, request, puts, locked: Vec::new() }]);
        };
        let mut parts = Vec::new();
        self.part_of(&mut parts, whole, &txn.anchor)?;
        for one in &whole.requests {
            match &one.kind {
                Some(
                    RequestKind::Put(Put { key, .. })
                    | RequestKind::CheckVersion(CheckVersion { key, .. }),
                ) => {
                    let part = self.part_of(&mut parts, whole, key)?;
                    part.puts |= matches!(one.kind, Some(RequestKind::Put(_)));
                    part.request.to_mut().requests.push(one.clone());
                }
                Some(RequestKind::EndTxn(end)) if end.one_phase && end.commit => {
                    for key in &end.keys {
                        self.part_of(&mut parts, whole, key)?.locked.push(key.clone());
                    }
                    let end = EndTxn { keys: std::mem::take(&mut parts[0].locked), ..end.clone() };
                    let end = Request { kind: Some(RequestKind::EndTxn(end)) };
                    parts[0].request.to_mut().requests.push(end);
                    parts.rotate_left(1);
                    return Ok(parts);
                }
                _ => break,
            }
        }
        Err(error(ErrorKind::Invalid, Timestamp::ZERO, "a joint batch must be a one-phase commit"))
    }
}
