//! Range merges: the left range takes over its right neighbour's keys.
//!
//! ```text
//!  left    ── prepare ────────────────────────────── commit ──▶ [left, right)
//!  right                all caught up ─ freeze ─ ─ ─ ─ ┘
//!                                        └ can never freeze ─▶ left rolls back
//! ```
//!
//! - MERGE-1. From [`PrepareMerge`](super::command::PrepareMerge) until commit or rollback, the
//!   left range's bounds and members are fixed, and both ranges are on the same stores.
//! - MERGE-2. Before the freeze, every right replica durably holds all data, and only lease
//!   commands may intervene. Every store can therefore apply the commit.
//! - MERGE-3. A frozen range applies no commands, not even leases, and serves nothing. Freezing is
//!   final.
//! - MERGE-4. Rollback requires that the freeze can never apply, as when the right range's lease or
//!   generation has changed. Commit requires a frozen right range. The two are mutually exclusive.
//! - MERGE-5. Reads of the right range stay valid. The merged lease gets a new start, and its end
//!   and closed timestamp are at least the right range's. Earlier reads are covered by the serving
//!   node's record of them or by the old lease's end.
//! - MERGE-6. The keys move in one engine batch with the applied index. The right log is deleted
//!   only when that is durable. An earlier crash restores the right range, and the left log replays
//!   the merge.
//! - MERGE-7. The merged generation exceeds both. A descriptor with another ID and a higher
//!   generation that covers a range's start key proves that the range is gone
//!   ([`RangeDescriptor::supersedes`]).
//! - MERGE-8. A store deletes a replica on that proof, unless its local left neighbour may still
//!   absorb it.
//!
//! See `docs/internals/splits-and-merges.md` for the rationale and failure cases.

use crate::range::descriptor::{RangeDescriptor, Replica};
use crate::range::lease::Lease;
use crate::range::rejection::Rejection;

/// A range's role in a pending merge.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Merging {
    /// The prepared left range.
    #[prost(message, tag = "8")]
    Takes(MergeSource),
    /// The frozen right range.
    #[prost(message, tag = "9")]
    Frozen(Frozen),
}

/// The right range of a prepared merge.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MergeSource {
    /// The descriptor expected at the freeze.
    #[prost(message, required, tag = "1")]
    pub right: RangeDescriptor,
    /// The sequence of the lease under which it is to be frozen.
    #[prost(uint64, tag = "2")]
    pub sequence: u64,
}

/// The state of a range frozen for a merge.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Frozen {
    /// The left range.
    #[prost(uint64, tag = "1")]
    pub into: u64,
    /// Lease index of the last non-lease command. All replicas have applied it.
    #[prost(uint64, tag = "2")]
    pub lease_index: u64,
}

impl MergeSource {
    /// Returns true if the right range's descriptor or lease rules out the freeze (MERGE-4).
    pub fn is_void(&self, now: &RangeDescriptor, lease: Option<&Lease>) -> bool {
        now.generation > self.right.generation
            || lease.is_some_and(|lease| lease.sequence > self.sequence)
    }
}

impl RangeDescriptor {
    /// Checks that the ranges are adjacent and colocated (MERGE-1).
    pub fn may_take(&self, right: &RangeDescriptor) -> Result<(), Rejection> {
        let is_there = |range: &RangeDescriptor, other: &RangeDescriptor| {
            let kind = |member: &Replica| other.replica_on(member.store()).map(Replica::kind);
            range.replicas.iter().all(|member| kind(member) == Some(member.kind()))
        };
        if self.end != right.start || self.range_id == right.range_id || right.start >= right.end {
            return Err(Rejection::Bounds);
        }
        match !self.is_joint() && is_there(self, right) && is_there(right, self) {
            true => Ok(()),
            false => Err(Rejection::Members),
        }
    }

    /// Returns true if this applied descriptor proves that `other` was merged away (MERGE-7).
    pub fn supersedes(&self, other: &RangeDescriptor) -> bool {
        self.range_id != other.range_id
            && self.generation > other.generation
            && self.contains_key(&other.start)
    }

    /// Returns true if a left neighbour older than `now` may still absorb this superseded range
    /// (MERGE-8).
    pub fn is_awaited<'r>(
        &self,
        now: &RangeDescriptor,
        mut others: impl Iterator<Item = &'r RangeDescriptor>,
    ) -> bool {
        others.any(|left| left.end == self.start && left.generation < now.generation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::Rng;
    use crate::sim::rng::Seeded;

    /// After any splits and merges, exactly the merged-away ranges are superseded.
    #[test]
    fn range_is_superseded_only_if_it_no_longer_exists() {
        let rng = Seeded::new(5);
        for _ in 0..200 {
            let whole = RangeDescriptor {
                range_id: 1,
                start: vec![0].into(),
                end: vec![250].into(),
                generation: 1,
                ..RangeDescriptor::default()
            };
            let (mut live, mut next_id) = (vec![whole.clone()], 2);
            let mut ever = vec![whole];
            for _ in 0..60 {
                let at = rng.below(live.len() as u64) as usize;
                match rng.below(3) {
                    0 => live[at].generation += 1 + rng.below(3),
                    1 => {
                        let old = live[at].clone();
                        let middle = old.start[0] + (old.end[0] - old.start[0]) / 2;
                        if middle == old.start[0] {
                            continue;
                        }
                        let generation = old.generation + 1;
                        let (key, range_id) = (vec![middle].into(), next_id);
                        next_id += 1;
                        let right = RangeDescriptor { range_id, start: key, generation, ..old };
                        live[at].end = right.start.clone();
                        live[at].generation = generation;
                        live.insert(at + 1, right);
                    }
                    _ if at + 1 < live.len() => {
                        let right = live.remove(at + 1);
                        live[at].end = right.end;
                        live[at].generation = live[at].generation.max(right.generation) + 1;
                    }
                    _ => {}
                }
                for range in &live {
                    if !ever.contains(range) {
                        ever.push(range.clone());
                    }
                }
                for old in &ever {
                    let is_live = live.iter().any(|range| range.range_id == old.range_id);
                    let by_now = live.iter().any(|range| range.supersedes(old));
                    assert_eq!(by_now, !is_live, "{old:?} {live:?}");
                    assert!(!is_live || !ever.iter().any(|range| range.supersedes(old)));
                }
            }
        }
    }
}
