//! Gives restored objects their new IDs.
//!
//! The new IDs are consecutive and keep the order of the old ones, so keys stay sorted.

use std::ops::Range;

/// The objects that share one allocation of IDs.
#[derive(Clone, Copy)]
pub(crate) struct Numbering<'p> {
    /// The source's IDs in ascending order.
    pub(crate) old: &'p [u32],
    /// The first allocated ID, or zero before the allocation.
    pub(crate) first: u32,
    /// The old IDs of the tables whose partitions are restored detached (`stored_oids`).
    pub(crate) detached: &'p [u32],
}

impl Numbering<'_> {
    /// Returns how many IDs to allocate. The last one only marks the end of the tables' keys.
    pub(crate) fn count(self) -> u32 {
        self.old.len() as u32 + 1
    }

    /// Returns the IDs that objects get.
    pub(crate) fn new_ids(self) -> Range<u32> {
        self.first..self.first + self.old.len() as u32
    }

    /// Returns each old ID with its new one.
    pub(crate) fn pairs(self) -> Vec<(u32, u32)> {
        self.old.iter().copied().zip(self.new_ids()).collect()
    }
}
