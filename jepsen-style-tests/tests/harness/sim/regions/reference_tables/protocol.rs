//! Exact schedules for the rules of `txn::server::read_lease`, on three nodes with a region each.
//! A schedule returns whether its client saw a correct result.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use jepsen_style_tests::observer::Observer;
use jepsen_style_tests::rng::SeedRng;
use jepsen_style_tests::sim::cluster::{Cluster, MAX_OFFSET};
use jepsen_style_tests::sim::regions::setup::leases;
use jepsen_style_tests::sim::settings::NODES;
use jepsen_style_tests::world::LinkProfile;
use kv::clock::Timestamp;
use kv::ids::NodeId;
use kv::mutant::Mutant;
use kv::version::ClusterVersion;
use kv_sim::disk::SyncLatency;
use node::node::Node;
use tokio::time::{Instant, sleep};
use txn::db::{Expect, Flush, Txn, TxnOptions};
use txn::feed::FeedOptions;

use crate::sim::costs::plain_seed;
use crate::sim::in_the_world;

const START: Bytes = Bytes::from_static(b"k");
const KEY: Bytes = Bytes::from_static(b"k5");
const END: Bytes = Bytes::from_static(b"l");

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

fn link(delay_ms: u64) -> LinkProfile {
    LinkProfile { base: ms(delay_ms), ..LinkProfile::LAN }
}

struct World {
    cluster: Cluster,
    grantor: NodeId,
    holder: NodeId,
    third: NodeId,
}

impl World {
    async fn start(mutant: Option<Mutant>, observer: Option<Observer>) -> World {
        let (seed, version) = (plain_seed(), ClusterVersion::NEWEST);
        let cluster = Cluster::start_observed(seed, mutant, None, None, observer, version).await;
        cluster.network.set_profile_all(link(5));
        for id in NODES {
            cluster.set_clock_error(id, 0);
            cluster.disk(id).set_latency(None);
        }
        sleep(ms(5_000)).await;
        let grantor = leases(&cluster).iter().find(|it| it.1.contains_key(&KEY)).unwrap().0;
        let others: Vec<_> = NODES.into_iter().filter(|id| *id != grantor).collect();
        let world = World { cluster, grantor, holder: others[0], third: others[1] };
        for own in NODES {
            let regions = NODES.map(|id| (id, id.to_string().into()));
            world.node(own).env().regions.set(own, regions.into());
        }
        world.write(grantor, "old").await;
        world
    }

    fn node(&self, id: NodeId) -> Node {
        self.cluster.node(id).unwrap().0
    }

    fn begin(&self, gateway: NodeId) -> Txn {
        let mut txn = self.node(gateway).db().begin(TxnOptions::default());
        txn.expect(Expect::RareWrites(START..END));
        txn
    }

    async fn write(&self, gateway: NodeId, value: &'static str) {
        commit(self.begin(gateway), value).await;
    }

    async fn read(&self) -> Option<Bytes> {
        self.begin(self.holder).get(KEY).await.unwrap()
    }

    async fn reads(&self, value: &str) -> bool {
        self.read().await.is_some_and(|found| found == value)
    }

    /// Reads without any message, and returns the timestamp.
    async fn read_locally(&self) -> Timestamp {
        let (mut txn, start) = (self.begin(self.holder), Instant::now());
        txn.get(KEY).await.unwrap();
        assert_eq!(start.elapsed(), Duration::ZERO, "the holder has no lease");
        txn.read_ts()
    }

    async fn acquire(&self) {
        self.read().await;
        sleep(ms(1_500)).await;
        self.read_locally().await;
    }

    /// Checks that a writer commits above a read that the holder served before `event`.
    async fn remembers_read(&self, event: impl Future<Output = ()>) -> bool {
        self.acquire().await;
        let writer = self.begin(self.third);
        sleep(ms(50)).await;
        let read_ts = self.read_locally().await;
        event.await;
        commit(writer, "new").await > read_ts
    }

    /// Delays the log on its way to the holder.
    fn slow_down(&self) {
        self.cluster.network.set_profile(self.grantor, self.holder, link(100));
    }

    /// The holder's gateway still reaches the grantor through the third node.
    fn separate(&self) {
        self.cluster.network.cut(self.grantor, self.holder);
        self.cluster.network.cut(self.holder, self.grantor);
    }
}

async fn commit(mut txn: Txn, value: &'static str) -> Timestamp {
    txn.put(KEY, value.into()).unwrap();
    txn.commit().await.unwrap()
}

/// The schedule must pass under the observer, and fail with the mutant.
async fn check(mutant: Option<Mutant>, schedule: impl AsyncFn(&World) -> bool) {
    in_the_world(async {
        let observer = Observer::new(None, MAX_OFFSET);
        let world = World::start(None, Some(observer.clone())).await;
        assert_eq!(observer.guard(schedule(&world)).await, Ok(true));
        world.cluster.stop().await;
        assert_eq!(world.cluster.faults.take(), Vec::<String>::new());
        if mutant.is_some() {
            let world = World::start(mutant, None).await;
            assert!(!schedule(&world).await, "{mutant:?} has no effect");
            world.cluster.stop().await;
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_write_revokes_the_lease() {
    check(Some(Mutant::WriteSkipsRevocation), async |world| {
        world.slow_down();
        world.acquire().await;
        world.write(world.grantor, "new").await;
        world.reads("new").await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_holder_lists_changes_and_reports_later_ones() {
    check(None, async |world| {
        // Returns the number of changes, whether the holder has answered, and whether there are later ones.
        let changes = async |from, to| {
            let feed =
                world.node(world.holder).db().subscribe(START..END, from, FeedOptions::default());
            let (mut feed, start) = (feed.through_read_leases(vec![START..END]), Instant::now());
            let count = feed.catch_up(to).await.unwrap().changes.len();
            (count, start.elapsed().is_zero(), feed.later() > to)
        };
        let now = || world.node(world.holder).env().clock.now();
        world.slow_down();
        world.acquire().await;
        let from = now();
        // Within one millisecond, the write could commit below `from`.
        sleep(ms(10)).await;
        world.write(world.grantor, "new").await;
        sleep(ms(10)).await;
        let between = now();
        assert_eq!(changes(from, between).await, (1, false, false));
        world.write(world.grantor, "newer").await;
        sleep(ms(1_500)).await;
        world.acquire().await;
        assert_eq!(changes(from, now()).await, (2, true, false));
        assert_eq!(changes(now(), now()).await, (0, true, false));
        changes(from, between).await == (1, true, true)
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_span_deletion_revokes_the_lease() {
    check(Some(Mutant::WriteSkipsRevocation), async |world| {
        world.slow_down();
        world.acquire().await;
        world.node(world.grantor).db().clear_span(START..END).await.unwrap();
        world.read().await.is_none()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_write_goes_above_the_holders_reads() {
    let schedule = async |world: &World| world.remembers_read(async {}).await;
    check(Some(Mutant::RevocationForgetsReads), schedule).await;
}

#[tokio::test(start_paused = true)]
async fn a_write_waits_out_an_unreachable_holder() {
    check(Some(Mutant::ReadLeaseOutlivesExpiry), async |world| {
        // The holder's clock is still below the expiry after the write.
        world.cluster.set_clock_error(world.holder, -300);
        world.acquire().await;
        world.separate();
        let start = Instant::now();
        world.write(world.grantor, "new").await;
        assert!(start.elapsed() < ms(1_600), "{:?}", start.elapsed());
        world.reads("new").await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_transaction_reads_its_intent_although_the_holder_missed_it() {
    check(Some(Mutant::ReadLeaseOutlivesExpiry), async |world| {
        world.acquire().await;
        let mut txn = world.begin(world.holder);
        world.separate();
        txn.put(KEY, "own".into()).unwrap();
        txn.flush(Flush::Begin).await.unwrap();
        txn.get(KEY).await.unwrap().unwrap() == "own"
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_holder_leaves_intents_to_the_grantor() {
    check(Some(Mutant::PastOverIntents), async |world| {
        world.slow_down();
        let mut txn = world.begin(world.grantor);
        txn.put(KEY, "new".into()).unwrap();
        txn.flush(Flush::Begin).await.unwrap();
        sleep(ms(100)).await;
        assert!(world.reads("old").await);
        sleep(ms(1_000)).await;
        // The lease is younger than the intent, and the commit does not revoke it.
        txn.commit().await.unwrap();
        world.reads("new").await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_holder_first_applies_the_granted_index() {
    check(Some(Mutant::ReadLeaseBeforeApplied), async |world| {
        sleep(ms(200)).await;
        world.cluster.disk(world.holder).set_latency(Some(SyncLatency {
            time: Arc::new(world.cluster.time(world.holder)),
            rng: Arc::new(SeedRng::stream(1, "disk", 0)),
            range: ms(400)..ms(401),
        }));
        world.write(world.grantor, "new").await;
        world.read().await;
        sleep(ms(50)).await;
        world.reads("new").await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_restarted_holder_is_waited_out() {
    check(Some(Mutant::RestartedHolderConfirms), async |world| {
        let restart = async {
            world.cluster.crash(world.holder).await;
            world.cluster.restart(world.holder);
        };
        world.remembers_read(restart).await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_grant_that_arrives_after_its_revocation_is_void() {
    check(Some(Mutant::LateGrantAccepted), async |world| {
        world.acquire().await;
        let late = LinkProfile { reorder: 1_000, reorder_delay: ms(1), ..link(300) };
        world.cluster.network.set_profile(world.grantor, world.holder, late);
        sleep(ms(220)).await;
        world.cluster.network.set_profile(world.grantor, world.holder, link(5));
        world.write(world.grantor, "first").await;
        sleep(ms(300)).await;
        world.slow_down();
        world.write(world.grantor, "second").await;
        world.reads("second").await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_transfer_ends_the_grants() {
    check(Some(Mutant::TransferKeepsReadLeases), async |world| {
        let transfer = async {
            let node = world.node(world.grantor);
            let range = node.router().covering(KEY).await.unwrap().id();
            node.store().transfer_lease_to(range, Some(world.third)).await.unwrap();
        };
        world.remembers_read(transfer).await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn reads_survive_a_split_a_merge_and_a_failover() {
    check(None, async |world| {
        let router = world.node(world.grantor).router().clone();
        let failover = async {
            world.cluster.crash(world.grantor).await;
            // A commit that is sent to the dead node would have an unknown outcome.
            sleep(ms(3_000)).await;
        };
        world.remembers_read(async { drop(router.split(KEY).await.unwrap()) }).await
            && world.remembers_read(async { drop(router.merge(START).await.unwrap()) }).await
            && world.remembers_read(failover).await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_lease_lasts_at_a_distance_on_an_idle_and_on_a_busy_range() {
    check(None, async |world| {
        for other in [world.grantor, world.third] {
            world.cluster.network.set_profile(other, world.holder, link(110));
            world.cluster.network.set_profile(world.holder, other, link(110));
        }
        world.cluster.network.set_profile(world.grantor, world.third, link(145));
        world.cluster.set_clock_error(world.holder, 200);
        world.acquire().await;
        for _ in 0..200 {
            sleep(ms(23)).await;
            world.read_locally().await;
        }
        for _ in 0..50 {
            let mut txn = world.begin(world.grantor);
            txn.put(END, "beside".into()).unwrap();
            txn.commit().await.unwrap();
            world.read_locally().await;
        }
        world.reads("old").await
    })
    .await;
}
