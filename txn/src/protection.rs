//! Protections from garbage collection: expiring records in the system range.
//!
//! - PROTECTION-1. A range's GC threshold stays below each protection that overlaps the range.
//! - PROTECTION-2. A merge keeps the higher of two thresholds. Neighbours therefore do not merge
//!   while a protection overlaps only one of them.
//! - PROTECTION-3. A gateway has one record for each [`KeyScope`] with an old transaction, so that
//!   PROTECTION-2 holds for each. It splits the ranges at the scope's bounds, because small
//!   databases share a range and thus a threshold.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kv::clock::Timestamp;
use kv::range::bootstrap::{DATA_PREFIX, SYSTEM_PREFIX};
use kv::range::descriptor::RangeDescriptor;

use crate::db::{Db, KeyScope, TxnError, TxnHandle, TxnOptions};

/// The span of the system range that stores protections.
const PROTECTIONS: [[u8; 2]; 2] = [[SYSTEM_PREFIX, 1], [SYSTEM_PREFIX, 2]];
const VERSION: u8 = 1;
const VERSION_WITH_SPANS: u8 = 2;
/// More gateways than any cluster has.
const PROTECTIONS_MAX: usize = 100_000;
/// The most spans of a record. Every collector reads all records.
const SPANS_MAX: usize = 256;
/// The longest stored bound of a span.
const BOUND_BYTES_MAX: usize = 64;

/// Keeps every range readable at `ts` until `until`, unless it is already too late for that.
/// Replaces the owner's earlier protection.
pub fn protect(
    txn: &mut TxnHandle,
    owner: &[u8],
    ts: Timestamp,
    until: Timestamp,
) -> Result<(), TxnError> {
    txn.put(owner_key(owner), Protection { ts, until, spans: None }.encode())
}

/// Like [`protect`], for the ranges that overlap `spans`, which may be in any order. It protects
/// more if there are very many spans.
pub fn protect_spans(
    txn: &mut TxnHandle,
    owner: &[u8],
    spans: &[Range<Bytes>],
    ts: Timestamp,
    until: Timestamp,
) -> Result<(), TxnError> {
    let spans = Some(covering(spans));
    txn.put(owner_key(owner), Protection { ts, until, spans }.encode())
}

/// Removes what [`protect`] or [`protect_spans`] wrote.
pub fn release(txn: &mut TxnHandle, owner: &[u8]) -> Result<(), TxnError> {
    txn.delete(owner_key(owner))
}

/// No node ID starts with `ff`.
fn owner_key(owner: &[u8]) -> Bytes {
    [&PROTECTIONS[0][..], &[0xff], owner].concat().into()
}

/// Returns the key of a record for a gateway's transactions.
fn gateway_key(db: &Db, suffix: &[u8]) -> Bytes {
    [&PROTECTIONS[0][..], &db.sender().env.node_id.0.to_be_bytes(), suffix].concat().into()
}

/// Returns few and short spans, ascending and disjoint, that include all of `spans`.
fn covering(spans: &[Range<Bytes>]) -> Vec<Range<Bytes>> {
    let widened = |Range { start, end }: &Range<Bytes>| {
        let last = end.iter().take(BOUND_BYTES_MAX).rposition(|byte| *byte != 0xff);
        let end = match last.filter(|_| end.len() > BOUND_BYTES_MAX) {
            Some(last) => [&end[..last], &[end[last] + 1]].concat().into(),
            // No key starts with `ff`, so an end that does can be cut.
            None => end.slice(..end.len().min(BOUND_BYTES_MAX)),
        };
        start.slice(..start.len().min(BOUND_BYTES_MAX))..end
    };
    let mut spans: Vec<_> = spans.iter().filter(|span| !span.is_empty()).map(widened).collect();
    spans.sort_unstable_by(|a, b| a.start.cmp(&b.start));
    spans.dedup_by(|next, kept| {
        let touches = next.start <= kept.end;
        if touches && next.end > kept.end {
            kept.end = next.end.clone();
        }
        touches
    });
    let joined = spans.chunks(spans.len().div_ceil(SPANS_MAX).max(1));
    joined.map(|some| some[0].start.clone()..some[some.len() - 1].end.clone()).collect()
}

/// Protects reads at or above `ts`. Expires at `until`.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Protection {
    pub(crate) ts: Timestamp,
    pub(crate) until: Timestamp,
    /// Ascending and disjoint. `None` stands for all keys.
    pub(crate) spans: Option<Vec<Range<Bytes>>>,
}

impl Protection {
    /// Returns the protections that have not expired by `now`.
    pub(crate) async fn load(db: &Db, now: Timestamp) -> Result<Vec<Protection>, TxnError> {
        let [start, end] = PROTECTIONS.map(|bound| Bytes::copy_from_slice(&bound));
        let rows = db
            .run(TxnOptions::default(), |txn| {
                let start = start.clone();
                let end = end.clone();
                Box::pin(async move { txn.scan(start, end, PROTECTIONS_MAX).await })
            })
            .await?;
        let valid = rows.into_iter().filter_map(|row| {
            match Protection::decode(row.value) {
                Some(protection) => (now < protection.until).then_some(protection),
                // Unknown format from a newer build: protect everything.
                None => Some(Protection::default()),
            }
        });
        Ok(valid.collect())
    }

    /// Returns the protections that the gateway's transactions need, even if they are not stored.
    pub(crate) fn of_running(db: &Db) -> Vec<Protection> {
        let running = db.sender().running.oldest(Timestamp::MAX).into_iter();
        running.map(|(scope, ts)| Protection::of_scope(scope, ts, Timestamp::MAX)).collect()
    }

    fn of_scope(scope: Option<KeyScope>, ts: Timestamp, until: Timestamp) -> Protection {
        Protection { ts, until, spans: scope.map(|scope| covering(&(scope.spans)(scope.id))) }
    }

    /// Returns whether it holds back a range's GC threshold (PROTECTION-1).
    pub(crate) fn overlaps(&self, range: &RangeDescriptor) -> bool {
        self.spans.as_ref().is_none_or(|spans| {
            let next = spans.get(spans.partition_point(|span| span.end <= range.start));
            next.is_some_and(|span| span.start < range.end)
        })
    }

    /// Encodes a version byte and both timestamps. The number of spans and their bounds may follow.
    pub(crate) fn encode(&self) -> Bytes {
        let mut value = BytesMut::with_capacity(17);
        value.put_u8(if self.spans.is_some() { VERSION_WITH_SPANS } else { VERSION });
        value.put_u64(self.ts.raw());
        value.put_u64(self.until.raw());
        if let Some(spans) = &self.spans {
            value.put_u16(spans.len() as u16);
            for bound in spans.iter().flat_map(|span| [&span.start, &span.end]) {
                value.put_u8(bound.len() as u8);
                value.put_slice(bound);
            }
        }
        value.freeze()
    }

    fn decode(mut value: Bytes) -> Option<Protection> {
        let version = value.try_get_u8().ok()?;
        let mut read = || value.try_get_u64().map(Timestamp::from_raw).ok();
        let ts = read()?;
        let until = read()?;
        let spans = match version {
            VERSION => None,
            VERSION_WITH_SPANS => {
                let count = value.try_get_u16().ok()?;
                let mut bound = || {
                    let len = usize::from(value.try_get_u8().ok()?);
                    (len <= value.len()).then(|| value.split_to(len))
                };
                Some((0..count).map(|_| Some(bound()?..bound()?)).collect::<Option<_>>()?)
            }
            _ => return None,
        };
        Some(Protection { ts, until, spans })
    }
}

/// The records that a gateway has stored for its old transactions (PROTECTION-3).
#[derive(Default)]
pub(crate) struct GatewayProtections {
    stored: Vec<(Bytes, Protection)>,
    /// The last write has failed, so `stored` may be wrong.
    is_in_doubt: bool,
}

impl GatewayProtections {
    /// Creates, renews or removes records, so that the transactions which began before `before` are
    /// protected for at least half of `lasts`. Only those before `system_before` split the system's range.
    pub(crate) async fn update(
        &mut self,
        db: &Db,
        (before, system_before): (Timestamp, Timestamp),
        lasts: Duration,
    ) {
        let running = db.sender().running.oldest(before);
        let now = db.sender().env.clock.now();
        let record = |(scope, ts): (Option<KeyScope>, Timestamp)| {
            let suffix = Vec::from_iter(scope.into_iter().flat_map(|scope| scope.id.to_be_bytes()));
            (gateway_key(db, &suffix), Protection::of_scope(scope, ts, now.saturating_add(lasts)))
        };
        let wanted: Vec<_> = running.into_iter().map(record).collect();
        let is_current = self.stored.len() == wanted.len()
            && self.stored.iter().zip(&wanted).all(|((old_key, old), (key, new))| {
                old_key == key && old.ts == new.ts && now.saturating_add(lasts / 2) < old.until
            });
        if is_current && !self.is_in_doubt {
            return;
        }
        self.is_in_doubt = replace_gateway_records(db, &wanted).await.is_err();
        if !self.is_in_doubt {
            split_at_bounds(db, &wanted, system_before);
            self.stored = wanted;
        }
    }
}

/// Also removes the records that the node has left before a restart.
async fn replace_gateway_records(db: &Db, new: &[(Bytes, Protection)]) -> Result<(), TxnError> {
    let start = gateway_key(db, &[]);
    let end = gateway_key(db, &[0xff; 5]);
    db.run(TxnOptions::default(), |txn| {
        let start = start.clone();
        let end = end.clone();
        let new = new.to_vec();
        Box::pin(async move {
            for row in txn.scan(start, end, PROTECTIONS_MAX).await? {
                txn.delete(row.key)?;
            }
            new.into_iter().try_for_each(|(key, protection)| txn.put(key, protection.encode()))
        })
    })
    .await
}

/// Runs in the background, so that an unavailable range delays no renewal. Each renewal tries again.
fn split_at_bounds(db: &Db, records: &[(Bytes, Protection)], system_before: Timestamp) {
    let mut bounds = BTreeSet::new();
    for (_, Protection { ts, spans, .. }) in records {
        // Splits of the system's range slow schema changes, so they wait until they can free something.
        let first = if *ts < system_before { SYSTEM_PREFIX } else { DATA_PREFIX };
        // The bounds of the key space are no keys.
        let is_inner = |key: &&Bytes| key.first().is_some_and(|it| (first..0xff).contains(it));
        let all = spans.iter().flatten().flat_map(|span| [&span.start, &span.end]);
        bounds.extend(all.filter(is_inner).cloned());
    }
    let Some((_, Protection { until, .. })) = records.first().filter(|_| !bounds.is_empty()) else {
        return;
    };
    let sender = db.sender().clone();
    let until_ms = until.wall_ms();
    let split = async move {
        for key in bounds {
            if let Err(error) = sender.routing().split_for_a_while(key, until_ms).await {
                return tracing::debug!(%error, "a protected span keeps sharing a range");
            }
        }
    };
    db.sender().env.tasks.spawn("protection-splits", Box::pin(split));
}

/// Returns whether no protection overlaps only one of two neighbours (PROTECTION-2).
pub(crate) async fn allow_merge(
    db: Db,
    now: Timestamp,
    [left, right]: [RangeDescriptor; 2],
) -> bool {
    let is_even =
        |protection: &Protection| protection.overlaps(&left) == protection.overlaps(&right);
    Protection::load(&db, now).await.is_ok_and(|all| all.iter().all(is_even))
}

#[cfg(test)]
mod tests {
    use kv_sim::damage::damaged;

    use super::*;

    #[test]
    fn truncated_or_unknown_version_protection_is_rejected() {
        let whole = Protection::default().encode();
        for bytes in damaged(&whole) {
            let is_whole = bytes.len() >= whole.len() && bytes[0] == VERSION;
            assert_eq!(Protection::decode(bytes).is_some(), is_whole);
        }
        let spans = Some(vec!["a".into().."b".into(), "c".into().."dd".into()]);
        let protection = Protection { spans, ..Protection::default() };
        let whole = protection.encode();
        assert!((0..whole.len()).all(|len| Protection::decode(whole.slice(..len)).is_none()));
        assert_eq!(Protection::decode(whole), Some(protection));
    }

    #[test]
    fn many_long_spans_are_covered_by_a_small_record() {
        let key = |n: u16, fill: u8| Bytes::from([&n.to_be_bytes()[..], &[fill; 500]].concat());
        let spans: Vec<_> = (0..3_000).rev().map(|n| key(2 * n, 7)..key(2 * n, 0xff)).collect();
        let few = covering(&spans);
        assert!(few.windows(2).all(|pair| pair[0].end < pair[1].start));
        let is_covered =
            |span: &Range<Bytes>| few.iter().any(|it| it.start <= span.start && span.end <= it.end);
        assert!(spans.iter().all(is_covered));
        assert!(Protection { spans: Some(few), ..Protection::default() }.encode().len() < 34_000);
    }
}
