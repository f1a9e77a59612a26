//! Do the replicas of a range hold the same bytes? Its lease holder finds out, now and then, without being asked.
//!
//! ```text
//!  holder   "compare" ──▶ log ──▶ each replica keeps a view of its engine, as of that entry
//!           what is the digest of these entries, here and there? ── the same ── and of the next ones?
//!                          └ another ── of half of them? … down to a single key ── whose differs from a majority's?
//! ```
//!
//! - V1. What is compared is all that a range holds ([`crate::range::snapshot`]), as of one entry of its log: replicas that have applied
//!   the same log hold the same there, or one of them is damaged.
//! - V2. Whoever differs from a majority of the range's replicas that agree stops, and says what it has wrong: its disk, its memory or our
//!   code has changed what was written, and nobody knows what else. Where no majority agrees nobody stops: the operator is told.
//! - V3. A replica that does not answer proves nothing. The others are compared without it.
//! - V4. Views keep garbage in the engine: there are few, and they are forgotten soon.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;

use crate::engine::{EngineError, EngineSnapshot};
use crate::failure::{Failure, FailureKind};
use crate::ids::{NodeId, RangeId};
use crate::keys::{self, Space};
use crate::range::command::{Checksum, CommandKind};
use crate::range::snapshot;
use crate::range::state::RangeState;
use crate::rpc::{
    Differs, DigestAnswer, DigestRequest, Refusal, RefusalReason, RequestBody, ResponseBody,
    RpcRequest,
};
use crate::seam::ProposeError;
use crate::store::handle::StoreHandle;

/// Entries whose digest is asked for at once: some milliseconds of computing.
const PORTION: usize = 4_096;
/// Their bytes, or one entry.
const PORTION_BYTES: usize = 1 << 20;
/// How long another replica is waited for: it may have to apply what comes before the comparison.
const PATIENCE: Duration = Duration::from_secs(5);
/// Keys that are found and named.
const KEYS_MAX: usize = 8;

/// Some consecutive entries of a view.
#[derive(Debug, PartialEq)]
struct Portion {
    digest: u32,
    entries: usize,
    first: Option<Bytes>,
    /// Where the next one begins.
    end: Bytes,
}

/// The digest of the first entries of an engine span.
fn digest(
    view: &dyn EngineSnapshot,
    span: Range<Bytes>,
    entries_max: usize,
) -> Result<Portion, EngineError> {
    let mut hasher = crc32fast::Hasher::new();
    let mut portion = Portion { digest: 0, entries: 0, first: None, end: span.end.clone() };
    let mut bytes = 0;
    for entry in view.scan(span) {
        let (key, value) = entry?;
        if portion.entries == entries_max || bytes >= PORTION_BYTES {
            portion.end = key;
            break;
        }
        for part in [&key, &value] {
            hasher.update(&(part.len() as u64).to_be_bytes());
            hasher.update(part);
        }
        bytes += key.len() + value.len();
        portion.entries += 1;
        portion.first.get_or_insert(key);
    }
    portion.digest = hasher.finalize();
    Ok(portion)
}

/// What replicas do not agree on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Difference {
    /// The first keys found, for people.
    pub keys: Vec<String>,
    /// The nodes that hold something else than a majority.
    pub wrong: BTreeSet<NodeId>,
    /// For some of it no majority agrees.
    pub is_open: bool,
}

impl Difference {
    /// Takes in what each node has under a key.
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

/// An engine key, for people.
fn shown(key: &[u8]) -> String {
    let keyed = key.first().and_then(|space| Space::keyed_from((*space).into()));
    let parts = keys::decode_engine_key(&Bytes::copy_from_slice(key));
    match (keyed, parts) {
        (Some(space), Some((key, _))) => format!("{space:?} \"{}\"", key.escape_ascii()),
        _ => format!("what belongs to no key (\"{}\")", key.escape_ascii()),
    }
}

impl StoreHandle {
    /// Compares the replicas of a range that this node holds, and stops those that are wrong. `None`: they hold the same, as far as they
    /// answer.
    ///
    /// # Errors
    /// When the comparison could not begin.
    pub(crate) async fn check(&self, range: RangeId) -> Result<Option<Difference>, ProposeError> {
        let index = self.propose_command(range, CommandKind::Checksum(Checksum {})).await?;
        let view = self.shared.views().find(range, index);
        // It was applied here, and may be forgotten by now.
        let Some(view) = view else { return Ok(None) };
        match self.compare(range, index, &*view).await {
            Ok(difference) if difference == Difference::default() => Ok(None),
            Ok(difference) => {
                self.stop_wrong(range, index, &difference).await;
                Ok(Some(difference))
            }
            Err(error) => {
                self.shared.fail((&error).into());
                Ok(None)
            }
        }
    }

    async fn compare(
        &self,
        range: RangeId,
        index: u64,
        view: &dyn EngineSnapshot,
    ) -> Result<Difference, EngineError> {
        let mut difference = Difference::default();
        let Some(state) = RangeState::load(view, range)? else { return Ok(difference) };
        let own = self.env.node_id;
        let replicas = state.descriptor.replicas.len();
        let mut others: BTreeSet<NodeId> =
            state.descriptor.replicas.iter().map(|replica| replica.node()).collect();
        others.remove(&own);
        for span in snapshot::spans(&state.descriptor) {
            let (mut from, mut entries_max) = (span.start, PORTION);
            while from < span.end && !others.is_empty() && difference.keys.len() < KEYS_MAX {
                let here = digest(view, from.clone()..span.end.clone(), entries_max)?;
                let asked = DigestRequest {
                    range_id: range.0,
                    index,
                    from: from.clone(),
                    to: here.end.clone(),
                };
                let answers = others.iter().map(|node| self.ask_digest(*node, asked.clone()));
                let answers = join_all(answers).await;
                // By V3.
                let there: BTreeMap<NodeId, DigestAnswer> = answers.into_iter().flatten().collect();
                others.retain(|node| there.contains_key(node));
                if there.values().all(|answer| answer.digest == here.digest) {
                    from = here.end;
                    entries_max = PORTION;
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
                    entries_max = PORTION;
                }
                self.env.tasks.give_way().await;
            }
        }
        Ok(difference)
    }

    async fn ask_digest(
        &self,
        node: NodeId,
        request: DigestRequest,
    ) -> Option<(NodeId, DigestAnswer)> {
        let body = Some(RequestBody::Digest(request));
        let call = self.env.transport.call(node, RpcRequest { body });
        match self.env.clock.timeout(PATIENCE, call).await?.ok()?.body {
            Some(ResponseBody::Digest(answer)) => Some((node, answer)),
            _ => None,
        }
    }

    /// By V2.
    async fn stop_wrong(&self, range: RangeId, index: u64, difference: &Difference) {
        let Difference { keys, wrong, is_open } = difference;
        let nodes: Vec<String> = wrong.iter().map(NodeId::to_string).collect();
        let what =
            format!("{range} differs between its replicas at index {index}: {}", keys.join(", "));
        tracing::error!(%range, wrong = nodes.join(" "), is_open, "{what}");
        let tell = |node: &NodeId| {
            let body = Differs { range_id: range.0, index, what: what.clone() };
            let body = Some(RequestBody::Differs(body));
            let call = self.env.transport.call(*node, RpcRequest { body });
            self.env.clock.timeout(PATIENCE, call)
        };
        join_all(wrong.iter().filter(|node| **node != self.env.node_id).map(tell)).await;
        if wrong.contains(&self.env.node_id) {
            self.shared.fail(Failure::new(FailureKind::Damaged, what));
        }
    }

    /// What this replica holds of a span of the engine, as of an entry of the range's log. Waits for that to be applied.
    pub(crate) async fn digest(&self, request: DigestRequest) -> Result<DigestAnswer, Refusal> {
        let DigestRequest { range_id, index, from, to } = request;
        let range = RangeId(range_id);
        let refuse = || self.refuse(range, None, RefusalReason::Unavailable);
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
        let view = self.env.clock.timeout(PATIENCE, kept).await.flatten().ok_or_else(refuse)?;
        let found = digest(&*view, from..to, usize::MAX).map_err(|error| {
            self.shared.fail((&error).into());
            refuse()
        })?;
        Ok(DigestAnswer { digest: found.digest, first: found.first.unwrap_or_default() })
    }

    /// The lease holder of a range has found that this replica is wrong. Only somebody who has compared it can say so.
    pub(crate) fn differs(&self, told: &Differs) {
        if self.shared.views().find(RangeId(told.range_id), told.index).is_some() {
            self.shared.fail(Failure::new(FailureKind::Damaged, told.what.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_is_wrong_is_said_by_a_majority_of_all_replicas() {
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
