//! Transfers the leases of damaged replicas (DAMAGE-5) and of a sick node (SICKNESS-1).

use std::pin::pin;
use std::time::Duration;

use futures::future::{join_all, select};

use crate::store::damage::damaged_ranges;
use crate::store::handle::StoreHandle;
use crate::store::shared::Shared;

/// Pause between attempts.
const PAUSE: Duration = Duration::from_millis(200);
/// Maximum concurrent transfers. On a slow node, each batch can take a second.
const AT_ONCE: usize = 64;

/// Runs until the store stops.
pub(super) async fn shed_loop(store: StoreHandle) {
    let shared = store.shared();
    while shared.failure.get().is_none() {
        if shared.damage.lost().keys.is_empty() && !shared.is_sick() {
            news(&shared).await;
        }
        let mut held = damaged_ranges(&shared);
        held.retain(|range| store.held_range(*range).is_some());
        if shared.is_sick() {
            let all = store.all_held();
            let ranges = all.iter().map(|published| &published.descriptor);
            held.extend(ranges.filter(|range| shared.yields_lease(range)).map(|range| range.id()));
            held.sort_unstable();
            held.dedup();
        }
        for some in held.chunks(AT_ONCE) {
            join_all(some.iter().map(|range| store.transfer_lease(*range))).await;
        }
        store.clock().timeout(PAUSE, news(&shared)).await;
    }
}

/// Completes after new damage, or when the node falls sick.
async fn news(shared: &Shared) {
    select(pin!(shared.damage.grown.notified()), pin!(shared.health.fell_sick.notified())).await;
}
