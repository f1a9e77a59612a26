//! Drills: faults aimed at protocol steps, on a nearly idle cluster of their own.
//!
//! A random fault seldom hits a step that lasts milliseconds, and a loaded range never sleeps. A
//! drill starts one operation and strikes when the observer sees it reach a chosen step. The
//! observer judges safety. After each drill the faults are healed and the cluster must recover.

mod calm;
mod leases;
mod stage;
mod stalled_write;
mod steps;

use std::rc::Rc;

use crate::observer::Observer;
use crate::sim::cluster::Cluster;
use crate::sim::settings::NODES;
use crate::sql_client::Servers;
use stage::Stage;
use stalled_write::Meanwhile;

/// Two clocks this far from the true time are still within the maximum offset of each other.
const CLOCK_ERROR_MS: u64 = 180;

#[derive(Clone, Copy, Debug)]
enum Drill {
    AtStep(steps::Aim),
    LeaseOnOneFollower,
    LateLeaderTransfer,
    LaggingFollower,
    AbsentFollower,
    SlowNewLeader,
    LeaseOnFourthReplica,
    StalledWrite(Meanwhile),
    Calm,
}

/// Runs every drill once, in the seed's order. An error names a drill that failed.
pub(super) async fn run(cluster: Rc<Cluster>, observer: Observer) -> Result<(), String> {
    use Drill::*;
    let stage = Stage::new(cluster, observer);
    let mut drills = vec![
        LeaseOnOneFollower,
        LateLeaderTransfer,
        LaggingFollower,
        AbsentFollower,
        SlowNewLeader,
        LeaseOnFourthReplica,
        StalledWrite(Meanwhile::Surrender),
        StalledWrite(Meanwhile::LeaseReturns),
        StalledWrite(Meanwhile::Merge),
        Calm,
    ];
    drills.extend(steps::aims(&stage.rng).into_iter().map(AtStep));
    stage.rng.shuffle(&mut drills);
    if stage.rng.percent(50) {
        for node in NODES {
            let error_ms = stage.rng.between(0, 2 * CLOCK_ERROR_MS) as i64 - CLOCK_ERROR_MS as i64;
            stage.cluster.set_clock_error(node, error_ms);
        }
    }
    stage.recover().await?;
    for drill in drills {
        stage.cluster.note(&|| format!("drill {drill:?}"));
        let run = async {
            match drill {
                AtStep(aim) => steps::run(&stage, aim).await,
                LeaseOnOneFollower => leases::on_one_follower(&stage).await,
                LateLeaderTransfer => leases::late_leader_transfer(&stage).await,
                LaggingFollower => leases::lagging_follower(&stage).await,
                AbsentFollower => leases::absent_follower(&stage).await,
                SlowNewLeader => leases::slow_new_leader(&stage).await,
                LeaseOnFourthReplica => leases::on_fourth_replica(&stage).await,
                StalledWrite(meanwhile) => stalled_write::run(&stage, meanwhile).await?,
                Calm => calm::run(&stage).await?,
            }
            stage.recover().await
        };
        run.await.map_err(|problem| format!("{problem} (in drill {drill:?})"))?;
    }
    Ok(())
}
