//! Range leases: which replica may serve a range, and until when.
//!
//! ```text
//!  time ────────────────────────────────────────────────────────────────────────────────▶
//!  n1  │ start                      stasis │                │ expiration
//!      ├──────────── serves ───────────────┼── not served ──┤
//!  n2                                                       │ start (of the next sequence)
//!                                                           ├──────────── serves ──────
//!                                          ◀─ max. offset ─▶
//! ```
//!
//! - RANGE-LEASE-1. At most one lease serves a timestamp. A new lease starts at or after the
//!   previous expiration (checked when [`crate::range::command::LeaseChange`] applies). The
//!   leaseholder serves only timestamps before *stasis*, the final maximum clock offset of its
//!   lease, so no clock within the offset sees two leaseholders. In a lease transfer, the old
//!   leaseholder stops serving first. The new one receives a [`ReadSummary`] and serves once its
//!   clock reaches the transfer time. Its lease expires no earlier than the old one. The same holds
//!   when a store without peers restarts above its watermark (WATERMARK-2).
//! - RANGE-LEASE-2. Only the process incarnation that acquired a lease serves under it, because a
//!   restart loses the timestamp cache.
//! - RANGE-LEASE-3. A leaseholder does not serve while its clock is suspect, because leases depend
//!   on clocks.
//!
//! # Example
//!
//! A data range has voters on n1, n2 and n3. Times are in seconds. Leases last 2.00 and are renewed
//! with 1.25 left, store liveness support lasts 1.75, and the maximum clock offset is 0.50.
//!
//! 1. **Acquisition.** At 10.00, n1 is the Raft leader, has applied an entry of its own term, and
//!    finds lease 6 expired. It proposes lease 7 for `[10.00, 12.00)`. Once that applies, n1 serves
//!    timestamps below 11.50. At 10.80 it extends the lease to 12.80 through the Raft log.
//! 2. **Store liveness.** n1 fortifies its leadership: n2 and n3 promise not to vote while their
//!    nodes support n1 (`store::store_liveness`). n1 requests support twice a second, for all its
//!    ranges at once. At 20.00, n2 grants support until 21.75. Together they are a quorum, so lease
//!    7 lasts until 21.75 without a log entry, and n1 serves timestamps below 21.25.
//! 3. **Transfer.** At 20.20, n2 agrees to take the lease (`store::lease_transfer`). n1 stops
//!    serving, waits for in-flight requests, and proposes lease 8 for `[20.20, 22.20)` with a read
//!    summary. If n1 served a read of a key at 20.15, the summary keeps n2 from writing that key at
//!    or below 20.15. n2 serves once it has applied the lease and its own clock reaches 20.20. Raft
//!    leadership moves to n2, which fortifies it in turn.
//! 4. **Failover.** At 30.00, n2 obtains support until 31.75, and at 30.10 it crashes. n1 and n3
//!    withdraw support when their clocks pass 31.75, and n3 campaigns. n1's vote reports the
//!    promise of 31.75, so n3 cannot start a lease before then, although the expiration in the log
//!    is long past. At 31.90, n3 acquires lease 9 for `[31.90, 33.90)`. It needs no read summary:
//!    even if n2 was only partitioned, it served no timestamp at or above 31.25.

use std::time::Duration;

use bytes::Bytes;

use crate::clock::Timestamp;
use crate::ids::NodeId;

/// The right to serve a range for an interval of time.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Lease {
    /// Grows by one whenever the holder or its incarnation changes; an extension keeps it.
    #[prost(uint64, tag = "1")]
    pub sequence: u64,
    /// The replica that holds it.
    #[prost(uint64, tag = "2")]
    pub replica_id: u64,
    /// The node of that replica.
    #[prost(uint64, tag = "3")]
    pub node_id: u64,
    /// Random per process start. A restart loses the timestamp cache, and with it the lease.
    #[prost(fixed64, tag = "4")]
    pub incarnation: u64,
    /// Start timestamp. At or after the previous lease's expiration, except in a lease transfer.
    #[prost(fixed64, tag = "5")]
    pub start: u64,
    /// Expiration timestamp, exclusive. Store liveness can extend the lease beyond it.
    #[prost(fixed64, tag = "6")]
    pub expiration: u64,
}

impl Lease {
    /// Returns the start timestamp.
    pub fn start_ts(&self) -> Timestamp {
        Timestamp::from_raw(self.start)
    }

    /// Returns the expiration timestamp, exclusive.
    pub fn expiration_ts(&self) -> Timestamp {
        Timestamp::from_raw(self.expiration)
    }

    /// Returns true if the lease belongs to this node and incarnation, even if it has expired.
    pub fn is_held_by(&self, holder: Holder) -> bool {
        self.node_id == holder.node.0 && self.incarnation == holder.incarnation
    }

    /// Returns true if the lease is valid at `now` and `ts` is before its stasis period
    /// (RANGE-LEASE-1).
    pub fn covers(&self, ts: Timestamp, now: Timestamp, max_offset: Duration) -> bool {
        let is_current = self.start_ts() <= now && now < self.expiration_ts();
        ts < self.expiration_ts().saturating_sub(max_offset) && is_current
    }
}

/// The reads served under a lease, encoded by the transaction layer. In a lease transfer, it
/// protects the reads that a lease acquired after expiration would simply start above.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadSummary(pub Bytes);

/// Identifies a leaseholder: one process incarnation of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Holder {
    /// The node.
    pub node: NodeId,
    /// Random, drawn when the store is opened.
    pub incarnation: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_covers_from_its_start_by_the_clock_to_its_stasis_by_the_timestamp() {
        let ms = Timestamp::from_wall_ms;
        let begin = 1_800_000_000_000;
        let lease = Lease {
            start: ms(begin + 1_000).raw(),
            expiration: ms(begin + 5_000).raw(),
            ..Lease::default()
        };
        let covers = |ts: u64, now: u64| {
            lease.covers(ms(begin + ts), ms(begin + now), Duration::from_millis(500))
        };
        // A transferred lease waits for the local clock. Reads below its start are then allowed.
        assert!(!covers(900, 999) && !covers(1_200, 999));
        assert!(covers(900, 1_000) && covers(4_499, 1_000));
        assert!(!covers(4_500, 1_000));
        assert!(covers(4_499, 4_999) && !covers(4_499, 5_000));
    }
}
