//! Chooses what a bounded history forgets, so that one role cannot displace the others' entries.

use std::collections::BTreeMap;

/// An owner's share is this fraction of the capacity.
const SHARES: usize = 10;

/// Returns, for each entry, whether it is among the `capacity` that stay. `owners` lists the
/// entries' owners, the most valuable entry first. Entries beyond their owner's share go first.
pub fn kept<O: Ord>(owners: impl Iterator<Item = O>, capacity: usize) -> Vec<bool> {
    let mut counts = BTreeMap::<O, usize>::new();
    let within_share = |owner| {
        let count = counts.entry(owner).or_default();
        *count += 1;
        *count <= capacity / SHARES
    };
    let within: Vec<bool> = owners.map(within_share).collect();
    let guaranteed = within.iter().filter(|is_within| **is_within).count().min(capacity);
    let mut room = [capacity - guaranteed, guaranteed];
    let takes_room = |is_within: bool| {
        let room = &mut room[usize::from(is_within)];
        std::mem::replace(room, room.saturating_sub(1)) > 0
    };
    within.into_iter().map(takes_room).collect()
}
