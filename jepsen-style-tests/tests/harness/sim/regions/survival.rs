//! A database that survives a region keeps its writes, and soon accepts new ones.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures::future::{join_all, join3};
use jepsen_style_tests::nemesis::{Action, Fault, FaultPlan, Step};
use jepsen_style_tests::sim::nemesis;
use jepsen_style_tests::sim::wan::{REGIONS, nodes_in, region_of};
use jepsen_style_tests::sim::wire_client::WireClient;
use kv::ids::NodeId;
use tokio::time::{Instant, sleep, timeout_at};

use super::{DATABASE, Wan};
use crate::sim::in_the_world;

const MAX_STALL: Duration = Duration::from_secs(5);
/// A node's first session also takes about 20 round trips for its login and its schema leases.
const MAX_FIRST_WRITE: Duration = Duration::from_secs(9);
const WARM_UP: Duration = Duration::from_secs(3);
/// Longer than the schema leases that the nodes hold when it begins.
const OUTAGE: Duration = Duration::from_secs(12);

struct Writers {
    wan: Wan,
    last_key: Cell<u64>,
    acknowledged: RefCell<Vec<u64>>,
}

impl Writers {
    /// Inserts rows into the table of `home` until `end`. Returns the longest time without a commit.
    async fn write(&self, node: NodeId, home: &str, reconnects: bool, end: Instant) -> Duration {
        let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
        let work = async {
            let mut kept = None;
            loop {
                if reconnects || kept.is_none() {
                    kept = WireClient::open_in(&self.wan.cluster, node, DATABASE).await;
                }
                let key = self.last_key.get() + 1;
                self.last_key.set(key);
                if let Some(client) = &mut kept
                    && let Ok(answer) =
                        client.query(&format!("INSERT INTO {home} VALUES ({key})")).await
                    && answer.error.is_none()
                {
                    self.acknowledged.borrow_mut().push(key);
                    (longest, last) = (longest.max(last.elapsed()), Instant::now());
                }
                sleep(Duration::from_millis(200)).await;
            }
        };
        let _: Result<(), _> = timeout_at(end, work).await;
        longest.max(last.elapsed())
    }

    /// Writes from all regions to all regions during a fault. Returns the survivors' stalls.
    async fn stalls_during(&self, fault: Fault) -> Vec<(Duration, String)> {
        let (start, lost) = (Instant::now(), region_of(fault.struck()[0]));
        let mut writers = Vec::new();
        for (region, home) in REGIONS.into_iter().flat_map(|at| REGIONS.map(|home| (at, home))) {
            writers.push((nodes_in(region)[0], home, false));
            writers.extend((home == lost).then_some((nodes_in(region)[2], home, true)));
        }
        let end = start + WARM_UP + OUTAGE;
        let write = |(node, home, reconnects)| async move {
            let stall = self.write(node, home, reconnects, end).await;
            let writer = format!("{node} to {home} without {lost}, reconnecting: {reconnects}");
            (region_of(node) != lost).then_some((stall, writer))
        };
        let inflict = Step { at: WARM_UP, action: Action::Inflict(fault.clone()) };
        // These nodes have not used the table, and before the first fault have had no client.
        let newcomers = async {
            sleep(WARM_UP + Duration::from_millis(1)).await;
            join_all(REGIONS.map(|region| write((nodes_in(region)[1], lost, false)))).await
        };
        let (stalls, first_writes, ()) =
            join3(join_all(writers.into_iter().map(write)), newcomers, self.step(inflict, start))
                .await;
        let survivor = REGIONS.into_iter().find(|region| *region != lost).unwrap();
        let all = "TABLE us UNION ALL TABLE eu UNION ALL TABLE ap";
        let rows = self.wan.connect(survivor).await.run(all).await;
        for key in self.acknowledged.borrow().iter() {
            assert!(rows.contains(&key.to_string()), "{fault:?} has lost row {key}");
        }
        self.step(Step { at: Duration::ZERO, action: Action::Heal(fault) }, start).await;
        for (time, writer) in first_writes.into_iter().flatten() {
            assert!(time <= MAX_FIRST_WRITE, "{time:?} for the first write of {writer}");
        }
        stalls.into_iter().flatten().collect()
    }

    async fn step(&self, step: Step, start: Instant) {
        let plan = FaultPlan { steps: vec![step] };
        Box::pin(nemesis::run(self.wan.cluster.clone(), plan, start, |_, _| {})).await;
    }
}

async fn assert_survives(fault: fn(Vec<NodeId>) -> Fault) {
    let tables = REGIONS
        .map(|home| format!("CREATE TABLE {home} (k INT PRIMARY KEY) LOCALITY REGIONAL IN {home}"));
    let wan = Wan::with_database("REGION", &tables.each_ref().map(String::as_str)).await;
    let writers = Writers { wan, last_key: Cell::default(), acknowledged: RefCell::default() };
    let mut stalls = Vec::new();
    for region in REGIONS {
        if !stalls.is_empty() {
            writers.wan.settle().await;
        }
        stalls.extend(writers.stalls_during(fault(nodes_in(region).to_vec())).await);
    }
    stalls.iter().for_each(|(stall, writer)| eprintln!("{stall:?}: {writer}"));
    stalls.retain(|(stall, _)| *stall > MAX_STALL);
    assert_eq!(stalls, []);
    writers.wan.stop().await;
}

#[tokio::test(start_paused = true)]
async fn writes_resume_after_the_loss_of_any_region() {
    in_the_world(assert_survives(Fault::LoseRegion)).await;
}

#[tokio::test(start_paused = true)]
async fn writes_resume_after_the_isolation_of_any_region() {
    in_the_world(assert_survives(Fault::IsolateRegion)).await;
}

/// Half of the round trip between eu and ap hides 110 ms of an offset.
#[tokio::test(start_paused = true)]
async fn a_wrong_clock_stops_within_the_maximum_offset_although_its_peers_are_distant() {
    in_the_world(async {
        let wan = Wan::with_database("REGION", &[]).await;
        let cluster = &wan.cluster;
        for node in nodes_in("us") {
            cluster.crash(node).await;
        }
        let has_replicas =
            |id: &NodeId| !cluster.node(*id).unwrap().0.store().descriptors().is_empty();
        let wrong = nodes_in("eu").into_iter().find(has_replicas).unwrap();
        cluster.set_failing(wrong, true);
        for (error_ms, seconds, runs) in [(-390, 10, true), (-480, 2, false)] {
            cluster.set_clock_error(wrong, error_ms);
            sleep(Duration::from_secs(seconds)).await;
            assert_eq!(cluster.is_running(wrong), runs, "{error_ms} ms");
        }
        wan.stop().await;
    })
    .await;
}
