//! Views of the engine that are kept while replicas are compared: `store::consistency`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;

use crate::engine::EngineSnapshot;
use crate::ids::RangeId;

/// Views that a store keeps, and for how long after their last use.
const VIEWS_MAX: usize = 8;
const VIEW_LASTS: Duration = Duration::from_secs(60);

/// A view of the engine as of an entry of a range's log.
#[derive(Clone)]
struct RetainedView {
    index: u64,
    view: Arc<dyn EngineSnapshot>,
    since: Duration,
}

/// The views that are kept for comparisons, one a range.
#[derive(Default)]
pub(crate) struct Views {
    ranges: BTreeMap<RangeId, RetainedView>,
    /// Notified when a view is added.
    pub(crate) added: Arc<Notify>,
}

impl Views {
    /// Stores a view and evicts old ones, which pin garbage (CONSISTENCY-4).
    pub(crate) fn keep(
        &mut self,
        range: RangeId,
        index: u64,
        view: Arc<dyn EngineSnapshot>,
        now: Duration,
    ) {
        self.forget_old(now);
        if self.ranges.len() >= VIEWS_MAX
            && let Some(oldest) = self.ranges.iter().min_by_key(|(_, kept)| kept.since)
        {
            let oldest = *oldest.0;
            self.ranges.remove(&oldest);
        }
        self.ranges.insert(range, RetainedView { index, view, since: now });
        self.added.notify_waiters();
    }

    /// Notes that a comparison is still using a range's view. That of a large range takes minutes.
    pub(crate) fn renew(&mut self, range: RangeId, now: Duration) {
        self.ranges.entry(range).and_modify(|kept| kept.since = now);
    }

    /// Evicts expired views.
    pub(crate) fn forget_old(&mut self, now: Duration) {
        self.ranges.retain(|_, kept| now < kept.since + VIEW_LASTS);
    }

    pub(crate) fn find(&self, range: RangeId, index: u64) -> Option<Arc<dyn EngineSnapshot>> {
        self.ranges.get(&range).filter(|kept| kept.index == index).map(|kept| kept.view.clone())
    }
}
