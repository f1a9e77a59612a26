//! Room on the disk: writes of rows end before it is full, so that there is room left to make room with.
//!
//! ```text
//!  free ─────────────── the reserve ─────────────── a quarter of it ─────────────── nothing
//!         all goes on       │  rows are only deleted      │  no row is written        │ the store stops
//! ```
//!
//! Each store looks at its own disk and says what it finds in its node's report; the meta range has it written down for all
//! ([`crate::range::nodes`]). Whoever evaluates a write asks [`crate::seam::Ranges::shortage`]. (etcd's alarm NOSPACE and Elasticsearch's flood stage do
//! likewise.)
//!
//! - O1. A range takes no more while one of its replicas is on a node that is short of room. A node that is silent does not count: nothing is
//!   written there.
//! - O2. Leases, logs' truncations, the catalog, and the resolution and collection of what was written are never refused. So reads go on,
//!   and tables can be dropped.
//! - O3. A node that is short of room is given no replica, and one that is out of it takes no snapshot.
//! - O4. A store has more room than before once it is an eighth of the reserve beyond the bound: a disk that is just at one does not change its
//!   node's entry with every look.
//!
//! HAZARD: other nodes hear of it within two seconds. What they write until then, and what other programs write, comes out of the reserve; and
//! when that is gone the store stops, as for any write that fails.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::engine::{DiskSpace, Engine};
use crate::env::Env;
use crate::ids::NodeId;
use crate::range::descriptor::{RangeDescriptor, Replica};
use crate::range::nodes::Room;
use crate::seam::Shortage;
use crate::store::handle::StoreHandle;
use crate::store::shared::{Shared, SharedRef};

/// Pause between two looks at the disk.
const LOOK: Duration = Duration::from_millis(250);
/// The reserve is so small a part of the disk,
const RESERVE_PART: u64 = 10;
/// but enough for a new file of the log, a flush and a compaction,
const RESERVE_MIN: u64 = 256 << 20;
/// and no more than some seconds of writes take.
const RESERVE_MAX: u64 = 1 << 30;

/// How much room there is on a disk of which `before` was said last.
fn room_on(space: DiskSpace, before: Room) -> Room {
    let reserve = (space.total / RESERVE_PART).clamp(RESERVE_MIN, RESERVE_MAX);
    let by = |free| match free {
        _ if free < reserve / 4 => Room::Out,
        _ if free < reserve => Room::Short,
        _ => Room::Enough,
    };
    // By O4.
    by(space.free).max(before.min(by(space.free.saturating_sub(reserve / 8))))
}

/// Looks at the disk, for as long as the store runs.
pub(crate) async fn room_loop(env: Env, engine: Arc<dyn Engine>, shared: SharedRef) {
    while shared.failure.get().is_none() {
        let before = shared.room();
        if let Some(space) = engine.space()
            && let room = room_on(space, before)
            && room != before
        {
            let free_mib = space.free >> 20;
            match room {
                Room::Enough => tracing::info!(free_mib, "the disk has room again"),
                Room::Short => {
                    tracing::warn!(free_mib, "the disk is nearly full: rows are only deleted")
                }
                Room::Out => tracing::warn!(free_mib, "the disk is full: no row is written"),
            }
            shared.room.store(room as i32, Ordering::Relaxed);
        }
        env.clock.pace(LOOK).await;
    }
}

impl Shared {
    /// What the last look at the own disk has found.
    pub(crate) fn room(&self) -> Room {
        Room::try_from(self.room.load(Ordering::Relaxed)).unwrap_or_default()
    }
}

impl StoreHandle {
    /// The node that has the least room of those with a replica of a range, unless all have enough. By O1.
    pub(super) fn least_room(&self, range: &RangeDescriptor) -> Option<Shortage> {
        let nodes = self.shared.nodes();
        let room_of = |node: NodeId| match nodes.get(node) {
            _ if node == self.env.node_id => self.shared.room(),
            Some(other) if other.silent_since_ms == 0 => other.room(),
            Some(_) | None => Room::Enough,
        };
        let all = range.replicas.iter().map(Replica::node);
        let all = all.map(|node| Shortage { node, room: room_of(node) });
        all.filter(|one| one.room != Room::Enough).max_by_key(|one| one.room)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn room_is_lost_at_the_bound_and_comes_back_beyond_it() {
        let mut room = Room::Enough;
        let steps = [
            (1_024, Room::Enough),
            (1_023, Room::Short),
            (1_100, Room::Short),
            (255, Room::Out),
            (300, Room::Out),
            (400, Room::Short),
            (1_152, Room::Enough),
            (0, Room::Out),
            (5_000, Room::Enough),
        ];
        for (free_mib, expected) in steps {
            room = room_on(DiskSpace { free: free_mib << 20, total: 1 << 40 }, room);
            assert_eq!(room, expected, "with {free_mib} MiB");
        }
    }

    #[test]
    fn a_small_disk_has_a_smaller_reserve() {
        let on = |free, total| room_on(DiskSpace { free, total }, Room::Enough);
        assert_eq!(on(256 << 20, 1 << 30), Room::Enough);
        assert_eq!(on(255 << 20, 1 << 30), Room::Short);
        assert_eq!(on(500 << 20, 5 << 30), Room::Short);
    }
}
