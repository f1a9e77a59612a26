//! How two neighbours become one range: the left one takes the right one's keys.
//!
//! ```text
//!  left    ── prepare ────────────────────────────── commit ──▶ [left, right)
//!  right                 all have all ─ freeze ─ ─ ─ ─ ┘
//!                                        └ not frozen, and never will be ─▶ left: rolled back
//! ```
//!
//! - M1. From [`PrepareMerge`](super::command::PrepareMerge) until the merge is committed or rolled back the left side changes neither bounds
//!   nor members, and both sides have their replicas on the same stores.
//! - M2. Before the right side freezes each of its replicas has all of its keys, durably: nothing but leases may come in between. So
//!   whoever applies the commit has what it takes.
//! - M3. A range that is frozen applies nothing any more, and no lease: nobody serves it. There is no way back.
//! - M4. The left side is rolled back only when it is a fact that the right side will never be frozen for it: its lease or its generation is
//!   another than the freeze names. It is committed only when the right side is frozen. So of the two one alone can ever be.
//! - M5. What has been served of the right side stays true: the lease of the whole begins anew, ends no earlier than the right side's, and closes no
//!   less; what was read is remembered, by the node that has served it or by the time when its lease ended.
//! - M6. The keys change hands in one batch of the engine, with the applied index. The right side's log goes once that is durable, and not
//!   before: until then a crash brings the right side back, and the left side's log says again what becomes of it.
//! - M7. The generation of the whole is above both. Whoever has a range's first key under another id, at a higher generation, proves that the
//!   range is no more ([`RangeDescriptor::supersedes`]).
//! - M8. What a store has of a range that is no more goes by that proof, unless its left neighbour there may yet take it.
//!
//! Why so, and what happens when somebody dies in between: `docs/design/0015-merges.md`.

use crate::range::descriptor::{RangeDescriptor, Replica};
use crate::range::lease::Lease;
use crate::range::rejection::Rejection;

/// What a range has to do with a merge that is under way.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Merging {
    /// It is to take its right neighbour.
    #[prost(message, tag = "8")]
    Takes(Takes),
    /// Its left neighbour takes it.
    #[prost(message, tag = "9")]
    Frozen(Frozen),
}

/// The neighbour that is to be taken.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Takes {
    /// As it is to be when it is frozen.
    #[prost(message, required, tag = "1")]
    pub right: RangeDescriptor,
    /// The sequence of the lease under which it is to be frozen.
    #[prost(uint64, tag = "2")]
    pub sequence: u64,
}

/// Nothing is applied any more.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Frozen {
    /// The range that takes this one.
    #[prost(uint64, tag = "1")]
    pub into: u64,
    /// The lease index of the last command that has changed anything but the lease. All replicas have applied it.
    #[prost(uint64, tag = "2")]
    pub lease_index: u64,
}

impl Takes {
    /// True iff it is a fact that the right side will never be frozen for this merge, as it is now and has this lease. By M4.
    pub fn is_void(&self, now: &RangeDescriptor, lease: Option<&Lease>) -> bool {
        now.generation > self.right.generation
            || lease.is_some_and(|lease| lease.sequence > self.sequence)
    }
}

impl RangeDescriptor {
    /// May this range take the other one, as both are? By M1.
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

    /// True iff this descriptor, which was once applied, proves that the other range is no more. By M7.
    pub fn supersedes(&self, other: &RangeDescriptor) -> bool {
        self.range_id != other.range_id
            && self.generation > other.generation
            && self.contains_key(&other.start)
    }

    /// True iff one of the other ranges of a store may yet take this one, which `now` supersedes: it ends where this one begins, and is of
    /// before that. By M8.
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
    use crate::sim::testing::Seeded;

    /// However ranges split, merge and change: what is superseded is gone, and what is gone is superseded by whoever has its first key.
    #[test]
    fn a_range_is_superseded_iff_it_is_no_more() {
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
                ever.extend(live.iter().cloned());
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
