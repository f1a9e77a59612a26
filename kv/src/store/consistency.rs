//! Consistency checks: the leaseholder periodically compares a range's replicas.
//!
//! ```text
//!  propose a check ──▶ each replica keeps an engine snapshot at that entry
//!  compare digests of a span ── equal ── next span
//!       └ different ── bisect to one key ── find the replicas outside the majority
//! ```
//!
//! - CONSISTENCY-1. The check covers all data ([`crate::range::snapshot`]) of a range or segment at
//!   one log index. Any difference means corruption.
//! - CONSISTENCY-2. A replica that differs from an agreeing majority gives up all its data and is
//!   refilled ([`super::damage`]). Without a majority, the difference is only reported.
//! - CONSISTENCY-3. An unresponsive or damaged replica is left out of the comparison.
//! - CONSISTENCY-4. Engine snapshots pin garbage, so they are few and short-lived.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;

use crate::api::ProposeError;
use crate::engine::{EngineError, EngineSnapshot};
use crate::env::Event;
use crate::ids::{NodeId, RangeId};
use crate::keys::{self, Space};
use crate::range::command::{Checksum, CommandKind};
use crate::range::snapshot;
use crate::range::state::RangeState;
use crate::rpc::{
    DigestAnswer, DigestMismatch, DigestRequest, RangeError, RangeErrorReason, RequestBody,
    ResponseBody, RpcRequest,
};
use crate::store::damage;
use crate::store::handle::StoreHandle;

/// Entries whose digest is asked for at once: some milliseconds of computing.
const BATCH_SIZE: usize = 4_096;
/// Byte threshold that ends a digest's span.
const CHUNK_BYTES: usize = 1 << 20;
/// Timeout for a replica, which may first need to apply earlier entries.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(5);
/// Keys that are found and named.
const KEYS_MAX: usize = 8;

/// Some consecutive entries of a view.
#[derive(Debug, PartialEq)]
struct Chunk {
    digest: u32,
    entries: usize,
    first: Option<Bytes>,
    /// Start key of the next span.
    end: Bytes,
}

/// The digest of the first entries of an engine span.
fn digest(
    view: &dyn EngineSnapshot,
    span: Range<Bytes>,
    entries_max: usize,
) -> Result<Chunk, EngineError> {
    let mut hasher = crc32fast::Hasher::new();
    let mut chunk = Chunk { digest: 0, entries: 0, first: None, end: span.end.clone() };
    let mut bytes = 0;
    for entry in view.scan(span) {
        let (key, value) = entry?;
        if chunk.entries == entries_max || bytes >= CHUNK_BYTES {
            chunk.end = key;
            break;
        }
        for part in [&key, &value] {
            hasher.update(&(part.len() as u64).to_be_bytes());
            hasher.update(part);
        }
        bytes += key.len() + value.len();
        chunk.entries += 1;
        chunk.first.get_or_insert(key);
    }
    chunk.digest = hasher.finalize();
    Ok(chunk)
}

/// An inconsistency between replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Difference {
    /// The first differing keys, formatted for display.
    pub keys: Vec<String>,
    /// The nodes that differ from the majority.
    pub wrong: BTreeSet<NodeId>,
    /// Some key has no agreeing majority.
    pub is_open: bool,
}

/// The result of a consistency check.
#[derive(Debug, Default)]
pub struct Comparison {
    /// How the replicas that took part differ, if they do.
    pub difference: Option<Difference>,
    /// The compared keys, if all replicas took part.
    pub(crate) covered: Option<Range<Bytes>>,
    /// The first key of the range's next segment, if only one was compared.
    pub resume: Option<Bytes>,
}

impl Difference {
    /// Records each node's digest for a differing key.
    fn add(&mut self, key: &[u8], digests: &BTreeMap<NodeId, u32>, replicas: usize) {
        if self.keys.len() < KEYS_MAX {
            self.keys.push(shown(key));
        }
        let agreed = |digest: &u32| digests.values().filter(|other| *other == digest).count();
        match digests.values().find(|digest| agreed(digest) * 2 > replicas) {
            Some(right) => {
                let wrong = digests.iter().filter(|(_, digest)| *digest != right);
                self.wrong.extend(wrong.map(|(node, _)| *node));
            }
            None => self.is_open = true,
        }
    }
}

/// Formats an engine key for display.
fn shown(key: &[u8]) -> String {
    let keyed = key.first().and_then(|space| Space::keyed_from((*space).into()));
    let parts = keys::decode_engine_key(&Bytes::copy_from_slice(key));
    match (keyed, parts) {
        (Some(space), Some((key, _))) => format!("{space:?} \"{}\"", key.escape_ascii()),
        _ => format!("range metadata (\"{}\")", key.escape_ascii()),
    }
}

impl StoreHandle {
    /// Compares the replicas of a locally leased range, and has divergent ones replaced.
    ///
    /// # Errors
    /// If the check could not start.
    pub async fn check(&self, range: RangeId) -> Result<Comparison, ProposeError> {
        self.check_part(range, None).await
    }

    /// Like [`StoreHandle::check`]. With `from`, it compares only up to the end of that key's segment.
    pub async fn check_part(
        &self,
        range: RangeId,
        from: Option<Bytes>,
    ) -> Result<Comparison, ProposeError> {
        let index = self.propose_command(range, CommandKind::Checksum(Checksum {})).await?;
        let view = self.shared.views().find(range, index);
        // The local engine snapshot may already have been evicted.
        let Some(view) = view else { return Ok(Comparison::default()) };
        let comparison = self.compare(range, index, &*view, from).await;
        let comparison = comparison.inspect_err(|error| self.shared.read_failed(error));
        let comparison = comparison.unwrap_or_default();
        if let Some(difference) = &comparison.difference {
            self.report_divergence(range, index, difference).await;
        }
        Ok(comparison)
    }

    async fn compare(
        &self,
        range: RangeId,
        index: u64,
        view: &dyn EngineSnapshot,
        from: Option<Bytes>,
    ) -> Result<Comparison, EngineError> {
        let mut difference = Difference::default();
        let Some(state) = RangeState::load(view, range)? else { return Ok(Comparison::default()) };
        let own = self.env.node_id;
        let replicas = state.descriptor.replicas.len();
        let mut others: BTreeSet<NodeId> =
            state.descriptor.replicas.iter().map(|replica| replica.node()).collect();
        others.remove(&own);
        let mut part = state.descriptor.clone();
        if let Some(from) = from {
            let mut segments = state.segments.within(&part, 0).into_iter();
            // The range may have split since the previous part.
            let Some((span, _)) = segments.find(|(span, _)| from < span.end) else {
                return Ok(Comparison::default());
            };
            part.start = span.start.max(from);
            part.end = span.end;
        }
        for span in snapshot::spans(&part) {
            let mut from = span.start;
            let mut entries_max = BATCH_SIZE;
            while from < span.end && !others.is_empty() && difference.keys.len() < KEYS_MAX {
                self.shared.views().renew(range, self.env.clock.monotonic());
                let here = digest(view, from.clone()..span.end.clone(), entries_max)?;
                let asked = DigestRequest {
                    range_id: range.0,
                    index,
                    from: from.clone(),
                    to: here.end.clone(),
                };
                let answers = others.iter().map(|node| self.ask_digest(*node, asked.clone()));
                let answers = join_all(answers).await;
                // Skip unresponsive replicas (CONSISTENCY-3).
                let there: BTreeMap<NodeId, DigestAnswer> = answers.into_iter().flatten().collect();
                others.retain(|node| there.contains_key(node));
                if there.values().all(|answer| answer.digest == here.digest) {
                    from = here.end;
                    entries_max = BATCH_SIZE;
                } else if here.entries > 1 {
                    entries_max = here.entries / 2;
                } else {
                    let firsts = there.values().map(|answer| &answer.first);
                    let first = firsts.filter(|key| !key.is_empty()).chain(&here.first).min();
                    let first = first.unwrap_or(&from).clone();
                    let digests = there.iter().map(|(node, answer)| (*node, answer.digest));
                    let digests = digests.chain([(own, here.digest)]).collect();
                    difference.add(&first, &digests, replicas);
                    from = here.end;
                    entries_max = BATCH_SIZE;
                }
                self.env.tasks.give_way().await;
            }
        }
        let keys = part.start..part.end;
        Ok(Comparison {
            resume: (keys.end < state.descriptor.end).then(|| keys.end.clone()),
            difference: Some(difference).filter(|found| *found != Difference::default()),
            covered: (others.len() + 1 == replicas).then_some(keys),
        })
    }

    async fn ask_digest(
        &self,
        node: NodeId,
        request: DigestRequest,
    ) -> Option<(NodeId, DigestAnswer)> {
        let body = Some(RequestBody::Digest(request));
        let call = self.env.transport.call(node, RpcRequest { body });
        match self.env.clock.timeout(REPLICA_TIMEOUT, call).await?.ok()?.body {
            Some(ResponseBody::Digest(answer)) => Some((node, answer)),
            _ => None,
        }
    }

    /// Reports the difference, and tells the replicas outside the majority (CONSISTENCY-2).
    async fn report_divergence(&self, range: RangeId, index: u64, difference: &Difference) {
        let Difference { keys, wrong, .. } = difference;
        let nodes: Vec<String> = wrong.iter().map(NodeId::to_string).collect();
        let what =
            format!("{range} differs between its replicas at index {index}: {}", keys.join(", "));
        self.shared.damage.note(match nodes.is_empty() {
            true => format!("{what}; no majority agrees"),
            false => format!("{what}; outvoted: {}", nodes.join(", ")),
        });
        self.env.observe(|| Event::Differed(&what));
        let send_mismatch = |node: &NodeId| {
            let body = DigestMismatch { range_id: range.0, index, what: what.clone() };
            let body = Some(RequestBody::Differs(body));
            let call = self.env.transport.call(*node, RpcRequest { body });
            self.env.clock.timeout(REPLICA_TIMEOUT, call)
        };
        join_all(wrong.iter().filter(|node| **node != self.env.node_id).map(send_mismatch)).await;
        if wrong.contains(&self.env.node_id) {
            self.differs(&DigestMismatch { range_id: range.0, index, what });
        }
    }

    /// Returns a span's digest at a log index, waiting for that index to apply.
    pub async fn digest(&self, request: DigestRequest) -> Result<DigestAnswer, RangeError> {
        let DigestRequest { range_id, index, from, to } = request;
        let range = RangeId(range_id);
        let refuse = || self.refuse(range, None, RangeErrorReason::Unavailable);
        let kept = async {
            loop {
                let added = self.shared.views().added.clone();
                let next = added.notified();
                if let Some(view) = self.shared.views().find(range, index) {
                    return Some(view);
                }
                let published = self.shared.published(range)?;
                if published.applied_index >= index {
                    return None;
                }
                next.await;
            }
        };
        let view =
            self.env.clock.timeout(REPLICA_TIMEOUT, kept).await.flatten().ok_or_else(refuse)?;
        self.shared.views().renew(range, self.env.clock.monotonic());
        let found = digest(&*view, from..to, usize::MAX).map_err(|error| {
            self.shared.read_failed(&error);
            refuse()
        })?;
        Ok(DigestAnswer { digest: found.digest, first: found.first.unwrap_or_default() })
    }

    /// Acts on a divergence report, if it refers to a check that ran here (CONSISTENCY-2).
    pub fn differs(&self, mismatch: &DigestMismatch) {
        let range = RangeId(mismatch.range_id);
        let Some(view) = self.shared.views().find(range, mismatch.index) else { return };
        // The bounds at the check, since the range may have split. An error is already reported.
        if let Ok(Some(state)) = RangeState::load(&*view, range) {
            tracing::error!(
                what = mismatch.what,
                "giving up a replica that differs from the others"
            );
            let _ = damage::give_up(&*self.engine, &self.shared, &state.descriptor);
            self.shared.wake.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn majority_identifies_the_divergent_replica() {
        let judge = |digests: &[u32], replicas| {
            let digests = (1..).map(NodeId).zip(digests.iter().copied()).collect();
            let mut difference = Difference::default();
            difference.add(&keys::engine_key(Space::Data, b"a\0", b""), &digests, replicas);
            assert_eq!(difference.keys, ["Data \"a\\x00\""]);
            let wrong: Vec<u64> = difference.wrong.iter().map(|node| node.0).collect();
            (wrong, difference.is_open)
        };
        assert_eq!(judge(&[7, 8, 7], 3), (vec![2], false));
        assert_eq!(judge(&[8, 7, 7, 9, 7], 5), (vec![1, 4], false));
        assert_eq!(judge(&[7, 8], 3), (vec![], true), "one gives no answer");
        assert_eq!(judge(&[7, 8], 2), (vec![], true));
        assert_eq!(judge(&[7, 8, 9], 3), (vec![], true));
    }
}
