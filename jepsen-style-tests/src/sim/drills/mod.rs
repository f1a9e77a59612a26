//! Drills: faults aimed at protocol steps, on a nearly idle cluster of their own.
//!
//! A random fault seldom hits a step that lasts milliseconds, and a loaded range never sleeps. A
//! drill starts one operation and strikes when the observer sees it reach a chosen step. The
//! observer judges safety. After each drill the faults are healed and the cluster must recover.

mod calls;
mod contention;
mod fault_free;
pub mod fixture;
mod hot_rows;
mod late_record;
mod leases;
mod lost_locks;
mod runs;
mod scans;
mod stalled_write;
mod steps;
pub mod upgrade;

use std::rc::Rc;

use crate::observer::Observer;
use crate::sim::cluster::Cluster;
use crate::sim::settings::NODES;
use crate::sql_client::Servers;
use fixture::Fixture;
use stalled_write::ConcurrentEvent;

/// Two clocks this far from the true time are still within the maximum offset of each other.
const CLOCK_ERROR_MS: u64 = 180;

#[derive(Clone, Copy, Debug)]
enum Drill {
    AtStep(steps::TargetedFault),
    LeaseOnOneFollower,
    LateLeaderTransfer,
    LaggingFollower,
    AbsentFollower,
    SlowNewLeader,
    LeaseOnFourthReplica,
    StalledWrite(ConcurrentEvent),
    Calm,
    Upgrade(upgrade::Race),
    Scans,
    Calls,
    Contention,
    HotRows(&'static [hot_rows::Fate]),
    Overwrite,
    LostLocks,
    Runs,
    LateRecord,
}

/// Which drills run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Selection {
    All,
    /// Those for scan pushdown and the column cache.
    Scans,
    /// Those for forwarding, deferred cleanup, lock handoff and sorted runs.
    Commits,
    /// The one for hot rows, with every fate of their commits.
    HotRows,
    /// That for asynchronous locks.
    Locks,
}

/// Runs each selected drill once, in the seed's order. An error names a drill that failed.
pub(super) async fn run(
    cluster: Rc<Cluster>,
    observer: Observer,
    selection: Selection,
) -> Result<(), String> {
    use Drill::*;
    let fixture = Fixture::new(cluster, observer);
    let mut drills = vec![
        LeaseOnOneFollower,
        LateLeaderTransfer,
        LaggingFollower,
        AbsentFollower,
        SlowNewLeader,
        LeaseOnFourthReplica,
        StalledWrite(ConcurrentEvent::Surrender),
        StalledWrite(ConcurrentEvent::LeaseReturns),
        StalledWrite(ConcurrentEvent::Merge),
        Calm,
    ];
    drills.extend(steps::aims(&fixture.rng).into_iter().map(AtStep));
    fixture.rng.shuffle(&mut drills);
    // The upgrade comes late, so that the drills above run with mixed binaries.
    drills.push(Upgrade(upgrade::Race::of_seed(fixture.cluster.seed)));
    // These run at the newest version.
    let fate = &hot_rows::FATES[(fixture.cluster.seed / 2) as usize % hot_rows::FATES.len()];
    drills.extend([Scans, Calls, Contention, LostLocks, HotRows(std::slice::from_ref(fate))]);
    drills.extend([Runs, LateRecord]);
    match selection {
        Selection::All => {}
        Selection::Scans => drills = vec![Scans],
        Selection::Commits => drills = vec![Calls, Contention, Runs, LateRecord],
        Selection::HotRows => drills = vec![HotRows(&hot_rows::FATES), Overwrite],
        Selection::Locks => drills = vec![LostLocks],
    }
    if fixture.rng.percent(50) {
        for node in NODES {
            let error_ms =
                fixture.rng.between(0, 2 * CLOCK_ERROR_MS) as i64 - CLOCK_ERROR_MS as i64;
            fixture.cluster.set_clock_error(node, error_ms);
        }
    }
    fixture.recover().await?;
    for drill in drills {
        fixture.cluster.note(&|| format!("drill {drill:?}"));
        let run = async {
            match drill {
                AtStep(aim) => steps::run(&fixture, aim).await,
                LeaseOnOneFollower => leases::on_one_follower(&fixture).await,
                LateLeaderTransfer => leases::late_leader_transfer(&fixture).await,
                LaggingFollower => leases::lagging_follower(&fixture).await,
                AbsentFollower => leases::absent_follower(&fixture).await,
                SlowNewLeader => leases::slow_new_leader(&fixture).await,
                LeaseOnFourthReplica => leases::on_fourth_replica(&fixture).await,
                StalledWrite(meanwhile) => stalled_write::run(&fixture, meanwhile).await?,
                Calm => fault_free::run(&fixture).await?,
                Upgrade(race) => Box::pin(upgrade::run(&fixture, race)).await?,
                Scans => Box::pin(scans::run(&fixture)).await.map_err(|why| format!("{why:#}"))?,
                Runs => Box::pin(runs::run(&fixture)).await.map_err(|why| format!("{why:#}"))?,
                LateRecord => {
                    Box::pin(late_record::run(&fixture)).await.map_err(|why| format!("{why:#}"))?
                }
                Calls => Box::pin(calls::run(&fixture)).await.map_err(|why| format!("{why:#}"))?,
                HotRows(fates) => {
                    let drill = Box::pin(hot_rows::run(&fixture, fates));
                    drill.await.map_err(|why| format!("{why:#}"))?
                }
                Overwrite => {
                    let drill = Box::pin(hot_rows::overwrite(&fixture));
                    drill.await.map_err(|why| format!("{why:#}"))?
                }
                LostLocks => {
                    Box::pin(lost_locks::run(&fixture)).await.map_err(|why| format!("{why:#}"))?
                }
                Contention => {
                    Box::pin(contention::run(&fixture)).await.map_err(|why| format!("{why:#}"))?
                }
            }
            fixture.recover().await
        };
        run.await.map_err(|problem| format!("{problem} (in drill {drill:?})"))?;
    }
    Ok(())
}
