//! Joint commits: one-phase commits over several ranges whose only replicas are on this node.
//!
//! The commit is latched as a whole and evaluated range by range. The anchor's range comes last, so
//! it decides at the final timestamp.
//!
//! - SERVER-JOINT-1. All ranges write at the one commit timestamp, and only if the anchor commits.
//! - SERVER-JOINT-2. The latches are held until every range has applied its part.
//! - SERVER-JOINT-3. A commit that the store refuses is declined without effect, and the gateway
//!   writes intents instead. A retry here could starve, since any of the ranges may be changing its
//!   lease or log.

use std::sync::Arc;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::ids::RangeId;
use kv::range::descriptor::RangeDescriptor;
use smallvec::{SmallVec, smallvec};

use super::ServerState;
use super::evaluation::{Stop, error};
use super::plan::{Plan, ShortKey, after};
use crate::api::{Commit, ErrorKind, Put};

/// Maximum ranges in a joint commit. Each is a chance that the store must refuse it for now.
const MAX_RANGES: usize = 64;

/// One range's part of a commit.
pub(super) struct Part<'c> {
    pub(super) range: RangeId,
    /// The range's bounds, if the commit is joint. Otherwise the part has all keys.
    bounds: Option<Arc<RangeDescriptor>>,
    start: &'c [u8],
    end: ShortKey,
    /// Ascending.
    pub(super) writes: &'c [Put],
}

impl Part<'_> {
    /// Returns the span that covers its keys.
    pub(super) fn span(&self) -> (&[u8], &[u8]) {
        (self.start, &self.end)
    }

    /// Returns its range and the end of its span, where a wait resolves intents.
    pub(super) fn place(&self) -> (RangeId, Bytes) {
        (self.range, Bytes::copy_from_slice(&self.end))
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.bounds.as_ref().is_none_or(|range| range.contains_key(key))
    }

    /// Returns the position of a key among its writes.
    pub(super) fn position_of(&self, key: &[u8]) -> Option<usize> {
        self.writes.binary_search_by(|put| put.key[..].cmp(key)).ok()
    }
}

/// Tells the gateway to commit with intents.
pub(super) fn declined() -> Stop {
    error(ErrorKind::TooLarge, Timestamp::ZERO, "the ranges cannot commit in one log write")
}

impl ServerState {
    /// Divides a commit by range. Only a joint one has several parts, with the anchor's last.
    pub(super) fn divide<'c>(
        &self,
        range: RangeId,
        commit: &'c Commit,
        plan: &'c Plan,
    ) -> Result<SmallVec<[Part<'c>; 1]>, Stop> {
        let Commit { txn, writes, versions, locked, .. } = commit;
        if !commit.is_joint {
            let start = &plan.start[..];
            let end = ShortKey::from_slice(&plan.end);
            return Ok(smallvec![Part { range, bounds: None, start, end, writes }]);
        }
        let keys = writes.iter().map(|put| &put.key).chain(versions.iter().map(|it| &it.key));
        let mut parts = SmallVec::<[Part<'c>; 1]>::new();
        for key in std::iter::once(&txn.anchor).chain(keys).chain(locked).map(|key| &key[..]) {
            if let Some(part) = parts.iter_mut().rev().find(|part| part.contains(key)) {
                part.start = part.start.min(key);
                if *key >= *part.end {
                    part.end = after(key);
                }
                continue;
            }
            let range = self.ranges.local_range(key).filter(|range| range.replicas.len() == 1);
            let range = range.ok_or_else(declined)?;
            // After a merge during this loop, two parts could share keys.
            let overlaps = |it: &Arc<RangeDescriptor>| it.start < range.end && range.start < it.end;
            if parts.len() == MAX_RANGES || parts.iter().flat_map(|it| &it.bounds).any(overlaps) {
                return Err(declined());
            }
            let writes = &writes[writes.partition_point(|put| put.key < range.start)..];
            let writes = &writes[..writes.partition_point(|put| put.key < range.end)];
            let start = key;
            let end = after(key);
            parts.push(Part { range: range.id(), bounds: Some(range), start, end, writes });
        }
        parts.rotate_left(1);
        Ok(parts)
    }
}
