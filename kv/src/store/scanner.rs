//! Incremental range scans for maintenance: a store may have 100,000 ranges, of which few change.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::ids::RangeId;
use crate::store::shared::{Published, Shared};

/// Scans between full scans, which are needed because lease validity changes with time alone.
const LOOKS_BETWEEN_ALL: u32 = 60;

/// A maintenance loop's cursor over range changes.
#[derive(Default)]
pub(crate) struct RangeScanner {
    /// The table's change number at the last scan.
    seen: u64,
    /// Scans since the last full scan.
    count: u32,
    again: BTreeSet<RangeId>,
}

impl RangeScanner {
    /// Returns the ranges that changed or were requeued since the last call.
    pub(crate) fn take(&mut self, shared: &Shared) -> Vec<Arc<Published>> {
        self.count = (self.count + 1) % LOOKS_BETWEEN_ALL;
        let since = if self.count == 0 { 0 } else { self.seen };
        let table = shared.table();
        self.seen = table.last_change();
        let mut ranges = std::mem::take(&mut self.again);
        ranges.extend(table.changed_since(since));
        ranges.into_iter().filter_map(|range| table.get(range).cloned()).collect()
    }

    /// Requeues ranges for the next scan.
    pub(crate) fn requeue(&mut self, ranges: impl IntoIterator<Item = RangeId>) {
        self.again.extend(ranges);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::range::descriptor::RangeDescriptor;
    use crate::range::state::RangeState;

    #[test]
    fn scan_returns_changed_and_deferred_ranges_and_periodically_all() {
        let (shared, mut looks) = (Shared::default(), RangeScanner::default());
        let publish = |range_id| {
            let descriptor = RangeDescriptor { range_id, ..RangeDescriptor::default() };
            shared.publish(&RangeState::initial(descriptor, None, Default::default()), |_, _| {});
        };
        let take = |looks: &mut RangeScanner| -> Vec<u64> {
            looks.take(&shared).iter().map(|shown| shown.descriptor.range_id).collect()
        };
        (5..=8).for_each(publish);
        assert_eq!(take(&mut looks), [5, 6, 7, 8]);
        assert_eq!(take(&mut looks), []);
        [7, 6, 7].into_iter().for_each(publish);
        shared.hide(RangeId(6));
        looks.requeue([RangeId(5)]);
        assert_eq!(take(&mut looks), [5, 7]);
        shared.reload_zone_configs(Vec::new());
        assert_eq!(take(&mut looks), [5, 7, 8], "other rules may make any of them too large");
        let whole = (0..LOOKS_BETWEEN_ALL).filter(|_| !take(&mut looks).is_empty());
        assert_eq!(whole.count(), 1);
    }
}
