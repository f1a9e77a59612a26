//! The read leases that this node has granted. They are kept by span, so a split changes nothing.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kv::clock::{Clock, Timestamp};
use kv::ids::{NodeId, RangeId};

use crate::api::Span;
use crate::concurrency::{LatchSpan, TimestampCache};
use crate::sync::{Mutex, MutexGuard};

/// A span gets no grant for this long after a write. A writer can then refresh and retry, or run
/// its next statement, without another revocation.
const WRITE_PAUSE: Duration = Duration::from_secs(1);
/// How often expired grants are removed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// The most spans with grants. Every write on this node compares its bounds with them.
const MAX_SPANS: usize = 1_024;

/// A node and its process.
pub(super) type HolderId = (NodeId, u64);

/// The grants that a writer waits for.
pub(in crate::server) type Revocations = BTreeMap<HolderId, Vec<Revoked>>;

/// A grant whose revocation has begun, and whose expiry is therefore final.
pub(in crate::server) struct Revoked {
    pub(super) span: Span,
    pub(super) expiry: Timestamp,
    id: u64,
}

/// What the grantor can offer now.
#[derive(Clone, Copy)]
pub(super) struct Terms {
    /// The range, and the sequence of its lease.
    pub(super) range_lease: (RangeId, u64),
    /// The applied index, if the grantor holds a read latch on the span.
    pub(super) index: Option<u64>,
    pub(super) expiry: Timestamp,
}

#[derive(Default)]
pub(in crate::server) struct Grants {
    /// Spares writers the lock on a node without grants.
    has_spans: AtomicBool,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    spans: BTreeMap<Span, SpanGrants>,
    last_id: u64,
    next_sweep: Duration,
}

#[derive(Default)]
struct SpanGrants {
    holders: BTreeMap<HolderId, Grant>,
    paused_until: Duration,
}

struct Grant {
    id: u64,
    range_lease: (RangeId, u64),
    index: u64,
    expiry: Timestamp,
    is_revoked: bool,
}

impl Grants {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().expect("lock poisoned")
    }

    /// Locks the table, and now and then moves expired grants to the timestamp cache.
    fn swept(&self, (clock, reads): (&Clock, &TimestampCache)) -> MutexGuard<'_, Table> {
        let mut table = self.table();
        let at = clock.monotonic();
        if at < table.next_sweep {
            return table;
        }
        table.next_sweep = at + SWEEP_INTERVAL;
        let now = clock.now();
        table.spans.retain(|span, SpanGrants { holders, paused_until }| {
            for grant in holders.values().filter(|grant| grant.expiry < now) {
                reads.add(&span.start, &span.end, grant.expiry, None);
                if grant.is_revoked {
                    *paused_until = at + WRITE_PAUSE;
                }
            }
            holders.retain(|_, grant| grant.expiry >= now);
            !holders.is_empty() || at < *paused_until
        });
        self.has_spans.store(!table.spans.is_empty(), Ordering::SeqCst);
        table
    }

    /// Grants or renews a lease, and returns the index that its holder must have applied.
    pub(super) fn grant(
        &self,
        (clock, reads): (&Clock, &TimestampCache),
        span: &Span,
        holder: HolderId,
        Terms { range_lease, index, expiry }: Terms,
    ) -> Option<u64> {
        let mut table = self.swept((clock, reads));
        let Table { spans, last_id, .. } = &mut *table;
        if !spans.contains_key(span) && spans.len() < MAX_SPANS {
            spans.insert(span.detached(), SpanGrants::default());
            self.has_spans.store(true, Ordering::SeqCst);
        }
        let SpanGrants { holders, paused_until } = spans.get_mut(span)?;
        if clock.monotonic() < *paused_until || holders.values().any(|grant| grant.is_revoked) {
            return None;
        }
        let earlier = holders.get(&holder);
        // After the expiry, another node may have written the span between a split and a merge.
        let is_in_force = |it: &&Grant| it.range_lease == range_lease && clock.now() < it.expiry;
        let index = match earlier.filter(is_in_force) {
            // Nothing was written since, so a renewal needs no latch. It keeps the index, or the
            // holder would always lag behind the writes to the range's other keys.
            Some(earlier) => earlier.index,
            None => index?,
        };
        let expiry = earlier.map_or(expiry, |earlier| earlier.expiry.max(expiry));
        *last_id += 1;
        holders
            .insert(holder, Grant { id: *last_id, range_lease, index, expiry, is_revoked: false });
        Some(index)
    }

    /// Stops granting the spans that the write latches overlap, and returns their grants, if any.
    /// `start` and `end` enclose the latches.
    pub(super) fn begin_revocation(
        &self,
        (clock, reads): (&Clock, &TimestampCache),
        (start, end): (&Bytes, &Bytes),
        latched: &[LatchSpan],
    ) -> Option<Revocations> {
        if !self.has_spans.load(Ordering::SeqCst) {
            return None;
        }
        let mut table = self.swept((clock, reads));
        let mut found = Revocations::new();
        for (span, grants) in table.spans.iter_mut().take_while(|(span, _)| span.start < *end) {
            let writes =
                |it: &LatchSpan| it.write && it.start < span.end && !it.is_before(&span.start);
            if span.end <= *start || !latched.iter().any(writes) {
                continue;
            }
            grants.paused_until = clock.monotonic() + WRITE_PAUSE;
            for (holder, grant) in &mut grants.holders {
                grant.is_revoked = true;
                let revoked = Revoked { span: span.clone(), expiry: grant.expiry, id: grant.id };
                found.entry(*holder).or_default().push(revoked);
            }
        }
        (!found.is_empty()).then_some(found)
    }

    /// Removes a grant whose reads are in the timestamp cache.
    pub(super) fn end(&self, clock: &Clock, holder: HolderId, revoked: &Revoked) {
        // Another writer may have ended it first, and the holder may have a new one.
        if let Some(grants) = self.table().spans.get_mut(&revoked.span)
            && grants.holders.get(&holder).is_some_and(|grant| grant.id == revoked.id)
        {
            grants.holders.remove(&holder);
            grants.paused_until = clock.monotonic() + WRITE_PAUSE;
        }
    }

    /// Returns a bound for the reads of a key that are not in the timestamp cache yet.
    pub(in crate::server) fn read_bound(&self, key: &Bytes) -> Timestamp {
        let table = self.table();
        let around = table.spans.iter().filter(|(span, _)| span.start <= *key && *key < span.end);
        let grants = around.flat_map(|(_, grants)| grants.holders.values());
        grants.map(|grant| grant.expiry).max().unwrap_or_default()
    }
}
