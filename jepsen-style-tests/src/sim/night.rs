//! The night of a long seed: hours of light load with production limits and timeouts.
//!
//! Other seeds shorten these. Here GC starts after four hours, ranges and connections idle for
//! minutes, and periodic tasks run thousands of times.
//!
//! ```text
//!  load, faults ─▶ calm ─▶ faults ─▶ calm ─▶ … ─▶ calm ─▶ load, faults ─▶ verdict
//!                 └────── each client pauses for up to two minutes ───────┘
//! ```
//!
//! The histories span the whole seed. In addition, after each calm period:
//!
//! - NIGHT-1. Most of its operations have succeeded.
//! - NIGHT-2. No node has more than [`MAX_TASKS`] tasks, which detects leaks.
//! - NIGHT-3. No GC threshold is above a timestamp that must be readable, and ranges with much
//!   garbage have collected the versions that are due (`txn::garbage`).

use std::rc::Rc;
use std::time::Duration;

use kv::api::{Ranges, Size};
use txn::garbage::GarbageConfig;

use crate::rng::SeedRng;
use crate::sim::cluster::{Cluster, MAX_OFFSET};
use crate::sim::settings::ALL;
use crate::worker::{Loads, drain};

/// Minimum length. GC is first due after 4.5 hours, then every half hour.
const NIGHT: Duration = Duration::from_secs(8 * 3_600);
/// From one round of faults to the next.
const CALM: [Duration; 2] = [Duration::from_secs(10 * 60), Duration::from_secs(80 * 60)];
/// Longest pause of a client.
const THINK: Duration = Duration::from_secs(120);
/// Time limit for clients to finish after the load ends.
const MAX_DRAIN: Duration = Duration::from_secs(120);
/// Several times an idle node's task count with all clients connected.
const MAX_TASKS: usize = 500;
/// Garbage that is due has gone within this: the collector looks once a minute.
const COLLECTED_WITHIN: Duration = Duration::from_secs(5 * 60);

/// Runs the night and returns the violations. `faults` injects and heals faults for `round`.
pub(super) async fn pass(
    cluster: &Rc<Cluster>,
    loads: &Loads,
    round: Duration,
    mut faults: impl AsyncFnMut(),
) -> Vec<String> {
    let rng = SeedRng::stream(cluster.seed, "night", 0);
    let morning = cluster.age() + NIGHT;
    loop {
        let before = loads.counts();
        let calm = rng.duration_between(CALM[0], CALM[1]);
        let tasks = loads.begin_slowly(cluster.age() + calm, THINK);
        let mut found = Vec::from_iter(drain(tasks, calm + MAX_DRAIN).await);
        let (ok, all) = (loads.counts().ok - before.ok, loads.counts().total() - before.total());
        if ok * 2 <= all {
            found.push(format!("{ok} of {all} operations succeeded in a calm of {calm:?}"));
        }
        found.extend(find_violations(cluster));
        if !found.is_empty() || cluster.age() >= morning {
            return found;
        }
        // Often enough that some meet each fault.
        let tasks = loads.begin_slowly(cluster.age() + round, round / 10);
        faults().await;
        if let Some(stuck) = drain(tasks, MAX_DRAIN).await {
            return vec![stuck];
        }
    }
}

/// Checks task counts (NIGHT-2) and GC (NIGHT-3).
fn find_violations(cluster: &Cluster) -> Vec<String> {
    let mut found = Vec::new();
    for id in ALL {
        let Some((node, scope)) = cluster.node(id) else {
            found.push(format!("{id} is down, though all is healed"));
            continue;
        };
        if scope.live() > MAX_TASKS {
            found.push(format!("{id} has {} tasks at rest", scope.live()));
        }
        let (now, rules) =
            (node.env().clock.now(), node.store().zone_configs().unwrap_or_default());
        for range in node.store().held() {
            let (id, size) = (range.descriptor.id(), range.size);
            let promised = rules.of(&range.descriptor.start).garbage_age;
            let promised = promised.unwrap_or(GarbageConfig::default().age);
            let kept =
                Duration::from_millis(now.wall_ms().saturating_sub(range.gc_threshold.wall_ms()));
            if let Some(what) = judge_garbage([kept, promised], size, cluster.age()) {
                found.push(format!("{id} {what}: {size:?}"));
            }
        }
    }
    found
}

/// Checks GC (NIGHT-3) for a range that retains `kept` of history and must retain `promised`.
fn judge_garbage([kept, promised]: [Duration; 2], size: Size, age: Duration) -> Option<String> {
    // Use twice the share that triggers early GC, which may only just have been reached.
    let is_much = size.history > size.data / 4 + 1_000;
    if kept + MAX_OFFSET < promised {
        Some(format!("retains only {kept:?} of history"))
    } else if is_much && kept.min(age) > promised + promised / 8 + COLLECTED_WITHIN {
        Some(format!("still has the old versions of {:?}", kept.min(age)))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn garbage_is_collected_neither_too_soon_nor_too_late() {
        let is_right = |kept: u64, history, age: u64| {
            let [kept, promised, age] =
                [kept, 240, age].map(|minutes| Duration::from_secs(minutes * 60));
            judge_garbage([kept, promised], Size { data: 80_000, history, intents: 0 }, age)
                .is_none()
        };
        assert!(is_right(250, 80_000, 300));
        assert!(!is_right(230, 0, 300), "somebody may read as of four hours ago");
        assert!(!is_right(290, 80_000, 300));
        assert!(is_right(290, 1_000, 300), "too little to be worth it");
        assert!(is_right(1_000_000, 80_000, 200), "nothing is so old");
    }
}
