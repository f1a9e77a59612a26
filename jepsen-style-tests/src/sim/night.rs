//! The night of a long seed: hours between two minutes of load, with every bound and time as it is in production.
//!
//! Other seeds shorten what would take longer than they last. Here nothing is: old versions go after four hours, ranges and connections
//! lie idle for minutes, and what is done once in a while is done thousands of times.
//!
//! ```text
//!  load, faults ─▶ calm ─▶ faults ─▶ calm ─▶ … ─▶ calm ─▶ load, faults ─▶ verdict
//!                 └────── each client does something in two minutes ──────┘
//! ```
//!
//! The histories go on through it, and are judged as one. Beside that, at the end of each calm:
//!
//! - N1. Most of what the clients tried in it has succeeded.
//! - N2. No node has more tasks than [`TASKS_MAX`]: what leaves one behind now and then would.
//! - N3. No range has given up a time at which anybody may still read, and one that is much of old versions has given up those that are
//!   due (`txn::garbage`).

use std::rc::Rc;
use std::time::Duration;

use kv::seam::{Ranges, Size};
use txn::garbage::GarbageConfig;

use crate::rng::SeedRng;
use crate::sim::cluster::{Cluster, MAX_OFFSET};
use crate::sim::settings::ALL;
use crate::worker::{Loads, drain};

/// At least so long: old versions are due after four hours and a half, and then every half hour.
const NIGHT: Duration = Duration::from_secs(8 * 3_600);
/// From one round of faults to the next.
const CALM: [Duration; 2] = [Duration::from_secs(10 * 60), Duration::from_secs(80 * 60)];
/// Longest pause of a client.
const THINK: Duration = Duration::from_secs(120);
/// Clients are done so long after they were to end.
const DRAIN_MAX: Duration = Duration::from_secs(120);
/// Several times what a node has at rest, with a connection of every client.
const TASKS_MAX: usize = 500;
/// Garbage that is due has gone within this: the collector looks once a minute.
const COLLECTED_WITHIN: Duration = Duration::from_secs(5 * 60);

/// Lets the night pass. `faults` inflicts a round of them, which takes `round`, and heals them. Says what was wrong.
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
        let mut found = Vec::from_iter(drain(tasks, calm + DRAIN_MAX).await);
        let (ok, all) = (loads.counts().ok - before.ok, loads.counts().total() - before.total());
        if ok * 2 <= all {
            found.push(format!("{ok} of {all} operations succeeded in a calm of {calm:?}"));
        }
        found.extend(look(cluster));
        if !found.is_empty() || cluster.age() >= morning {
            return found;
        }
        // Often enough that some meet each fault.
        let tasks = loads.begin_slowly(cluster.age() + round, round / 10);
        faults().await;
        if let Some(stuck) = drain(tasks, DRAIN_MAX).await {
            return vec![stuck];
        }
    }
}

/// N2 and N3.
fn look(cluster: &Cluster) -> Vec<String> {
    let mut found = Vec::new();
    for id in ALL {
        let Some((node, scope)) = cluster.node(id) else {
            found.push(format!("{id} is down, though all is healed"));
            continue;
        };
        if scope.live() > TASKS_MAX {
            found.push(format!("{id} has {} tasks at rest", scope.live()));
        }
        let (now, rules) = (node.env().clock.now(), node.store().rules().unwrap_or_default());
        for range in node.store().held() {
            let (id, size) = (range.descriptor.id(), range.size);
            let promised = rules.of(&range.descriptor.start).garbage_age;
            let promised = promised.unwrap_or(GarbageConfig::default().age);
            let kept = Duration::from_millis(now.wall_ms().saturating_sub(range.floor.wall_ms()));
            if let Some(what) = judge_garbage([kept, promised], size, cluster.age()) {
                found.push(format!("{id} {what}: {size:?}"));
            }
        }
    }
    found
}

/// N3, of a range that keeps the versions of the last `kept` and is to keep those of `promised`, in a world that is `age` old.
fn judge_garbage([kept, promised]: [Duration; 2], size: Size, age: Duration) -> Option<String> {
    // Twice the share from which the collector hurries: it may have come to that a moment ago.
    let is_much = size.history > size.data / 4 + 1_000;
    if kept + MAX_OFFSET < promised {
        Some(format!("keeps only what was there {kept:?} ago"))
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
    fn old_versions_go_neither_too_soon_nor_too_late() {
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
