//! Gives restored objects their new IDs.
//!
//! The new IDs are consecutive and keep the order of the old ones, so keys stay sorted. A colocation
//! group moves as a whole, to a block of its own.

use std::ops::Range;

use sql_catalog::descriptor::colocation::{self, BLOCK};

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
    /// Returns the first ID of each colocation group in the source.
    fn old_blocks(self) -> Vec<u32> {
        // New IDs must ascend like the old ones, so groups dissolve if an ID lies above them.
        let are_last = self.old.last().is_some_and(|id| *id < colocation::REGION.end);
        let ids = self.old.iter().filter(|_| are_last);
        let mut starts: Vec<_> =
            ids.filter_map(|id| Some(colocation::block_of(*id)?.start)).collect();
        starts.dedup();
        starts
    }

    /// Returns the new IDs outside groups. The last one only marks the end of the tables' keys.
    fn ordinary(self) -> Range<u32> {
        self.first..self.first + self.old.len() as u32 + 1
    }

    /// Returns the IDs of the restored colocation groups, if there are any and room for them.
    fn new_blocks(self) -> Option<Range<u32>> {
        colocation::blocks_at(self.ordinary().end, self.old_blocks().len() as u32)
            .filter(|ids| !ids.is_empty())
    }

    /// Returns how many IDs to allocate.
    pub(crate) fn count(self) -> u32 {
        self.ordinary().len() as u32 + colocation::reserved_for(self.old_blocks().len() as u32)
    }

    /// Returns the ranges of the IDs that objects get.
    pub(crate) fn ranges(self) -> impl Iterator<Item = Range<u32>> {
        let objects = self.first..self.ordinary().end - 1;
        self.new_blocks().into_iter().chain(Some(objects).filter(|ids| !ids.is_empty()))
    }

    /// Returns each old ID with its new one.
    pub(crate) fn pairs(self) -> Vec<(u32, u32)> {
        let (old, new) = (self.old_blocks(), self.new_blocks());
        let grouped = |id: u32| {
            let at = old.binary_search(&(id - id % BLOCK)).ok()?;
            Some(new.as_ref()?.start + at as u32 * BLOCK + id % BLOCK)
        };
        let ids = self.old.iter().zip(self.first..);
        ids.map(|(id, next)| (*id, grouped(*id).unwrap_or(next))).collect()
    }
}
