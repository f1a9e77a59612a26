//! Colocation groups: tables that stay in one range, such as a tenant's partitions.
//!
//! Keys sort by table ID, so a group is an aligned block of IDs. The blocks lie in a region of their
//! own, so that a node recognizes a group from a key alone.
//!
//! - COLOCATION-1. A block is a run of reserved, unused ordinary IDs, moved up to [`REGION`]. No ID is
//!   thus given out twice.

use std::ops::Range;

/// The storage parameter that names a table's group.
pub const PARAMETER: &str = "colocate";
/// The IDs of one group.
pub const BLOCK: u32 = 256;
/// The IDs of all groups. Higher IDs have no row type.
pub const REGION: Range<u32> = 7 << 26..1 << 29;

/// Returns the block that holds an ID, if it is a group's.
pub fn block_of(id: u32) -> Option<Range<u32>> {
    let start = id - id % BLOCK;
    REGION.contains(&id).then(|| start..start + BLOCK)
}

/// Returns how many ordinary IDs to reserve for consecutive blocks.
pub fn reserved_for(blocks: u32) -> u32 {
    if blocks == 0 { 0 } else { (blocks + 1) * BLOCK }
}

/// Returns the IDs of the blocks whose reservation begins at `first`, unless the region is used up.
pub fn blocks_at(first: u32, blocks: u32) -> Option<Range<u32>> {
    let start = first.checked_next_multiple_of(BLOCK)?.checked_add(REGION.start)?;
    let end = start.checked_add(blocks * BLOCK)?;
    (end <= REGION.end).then_some(start..end)
}
