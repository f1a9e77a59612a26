//! The period in which a leaseholder may trust what it has cached of a range.

use kv::api::Eval;
use kv::ids::RangeId;
use kv::range::descriptor::RangeDescriptor;

/// A period in which only this node proposes a range's writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeaseEpoch {
    pub(crate) range: RangeId,
    pub(crate) lease_sequence: u64,
    pub(crate) generation: u64,
}

impl LeaseEpoch {
    pub(crate) fn of(eval: &Eval) -> LeaseEpoch {
        let range = eval.descriptor.id();
        let generation = eval.descriptor.generation;
        LeaseEpoch { range, lease_sequence: eval.lease.sequence, generation }
    }

    /// Continues on one side of a split, whose left side is `left`. Returns false if it has ended
    /// before the split.
    pub(crate) fn split(&mut self, left: &RangeDescriptor, side: &RangeDescriptor) -> bool {
        let continues = (self.range, self.generation + 1) == (left.id(), left.generation);
        if continues {
            self.range = side.id();
            self.generation = side.generation;
        }
        continues
    }
}
