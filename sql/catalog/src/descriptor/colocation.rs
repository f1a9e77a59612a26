//! The IDs of the tables that release 0.3.0 has created in colocation groups.
//!
//! They are ordinary tables, and no new object gets such an ID.
//!
//! - COLOCATION-1. Such an ID is a reserved, unused ordinary ID, moved up to [`REGION`].

use std::ops::Range;

/// The IDs of one group.
pub const BLOCK: u32 = 256;
/// The IDs of all groups. Higher IDs have no row type.
pub const REGION: Range<u32> = 7 << 26..1 << 29;

/// Returns the block that holds an ID, if it is a group's.
pub fn block_of(id: u32) -> Option<Range<u32>> {
    let start = id - id % BLOCK;
    REGION.contains(&id).then(|| start..start + BLOCK)
}
