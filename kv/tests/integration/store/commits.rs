//! Tests of where a commit's turn runs, and of what its proposer may rely on.

#![allow(clippy::disallowed_methods, reason = "these tests supply a store with its time")]

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use kv::api::{Access, ProposalCallbacks, ProposalOutcome, Ranges};
use kv::clock::{Clock, TimeSource};
use kv::engine::Engine;
use kv::env::{Env, TaskScope};
use kv::ids::NodeId;
use kv::keys::Space;
use kv::range::bootstrap::{FIRST_DATA_RANGE, StoreIdent, bootstrap};
use kv::store::{OpenError, Store, StoreConfig, StoreHandle};
use kv_sim::disk::{SimDisk, Stall};
use kv_sim::engine::SimEngine;
use kv_sim::log::SimLog;
use kv_sim::rng::Seeded;
use kv_sim::store::{batch, frozen_env};
use kv_sim::watermark::SimWatermark;
use tokio::time::{Instant, sleep};

use super::copies::Unobserved;

const LOG: &str = "raft-log";
const MS: Duration = Duration::from_millis(1);

/// Tokio's paused time, a store's tasks by name, and whether its cores are busy.
struct World(Instant, Mutex<BTreeMap<&'static str, BoxFuture<'static, ()>>>, bool);

impl TimeSource for World {
    fn wall_ms(&self) -> u64 {
        1_800_000_000_000 + self.monotonic().as_millis() as u64
    }
    fn monotonic(&self) -> Duration {
        self.0.elapsed()
    }
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        Box::pin(sleep(duration))
    }
}

impl TaskScope for World {
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        self.1.lock().unwrap().insert(name, task);
    }
    fn is_saturated(&self) -> bool {
        self.2
    }
}

/// Runs `test` beside the loops of a store that has its leases.
async fn with_store(is_saturated: bool, test: impl AsyncFnOnce(&StoreHandle, &SimDisk)) {
    let world = Arc::new(World(Instant::now(), Mutex::default(), is_saturated));
    let disk = bootstrapped().await;
    let store = open(&world, &disk, false).unwrap();
    run(&world, store, async |store| test(store, &disk).await).await;
}

async fn bootstrapped() -> Arc<SimDisk> {
    let disk = SimDisk::new();
    let engine = SimEngine::open(disk.clone()).unwrap();
    bootstrap(&engine, &StoreIdent::first(1, NodeId(1)), &[NodeId(1)]).await.unwrap();
    disk
}

/// Opens a store just after its machine has started. If it `is_alone`, it has never had a peer.
fn open(world: &Arc<World>, disk: &Arc<SimDisk>, is_alone: bool) -> Result<Store, OpenError> {
    let clock = Clock::new(world.clone(), 500 * MS);
    if is_alone {
        clock.keep_watermark_in(Arc::new(SimWatermark::default()));
    }
    let rng = Arc::new(Seeded::new(world.wall_ms()));
    let env = Env { clock, rng, tasks: world.clone(), ..frozen_env() };
    let config = StoreConfig { commit_window: 20 * MS, ..StoreConfig::recommended() };
    let log = Arc::new(SimLog::open(disk.clone(), false).unwrap());
    Store::open(env, config, Arc::new(SimEngine::open(disk.clone()).unwrap()), log)
}

async fn run(world: &World, store: Store, test: impl AsyncFnOnce(&StoreHandle)) {
    let handle = store.handle();
    store.start(Arc::new(Unobserved));
    let task = |name| world.1.lock().unwrap().remove(name).unwrap();
    let loops = join_all(["consensus", "log", "apply", "support"].map(task));
    let test = async {
        sleep(5_000 * MS).await;
        commit(&handle, 1, false).await;
        test(&handle).await;
    };
    futures::future::select(Box::pin(test), loops).await;
    assert!(handle.failure().is_none());
}

/// Records its calls, and says whether its commit has successors.
struct Calls(Arc<Mutex<Vec<&'static str>>>, bool);

impl ProposalCallbacks for Calls {
    fn has_successors(&self) -> bool {
        self.1
    }
    fn certain(&mut self) {
        self.0.lock().unwrap().push("certain");
    }
    fn settled(self: Box<Self>, outcome: ProposalOutcome) {
        assert_eq!(outcome, ProposalOutcome::Applied);
        self.0.lock().unwrap().push("applied");
    }
}

/// Commits a value. Returns the first callback, and whether the proposer's own poll sufficed.
async fn commit(store: &StoreHandle, bytes: usize, has_successors: bool) -> (&'static str, bool) {
    let (ts, calls) = (store.env.clock.now(), Arc::<Mutex<Vec<_>>>::default());
    let access = Access { min_write_ts: Some(ts), ..Access::read((b"k", b"l"), ts) };
    let eval = store.begin(FIRST_DATA_RANGE, &access).unwrap();
    let callbacks = Box::new(Calls(calls.clone(), has_successors));
    let mut proposal = store.propose(eval, batch(bytes), ts, callbacks);
    let first = futures::poll!(&mut proposal).map(Result::unwrap);
    if first.is_pending() {
        proposal.await.unwrap();
    }
    (calls.lock().unwrap()[0], first.is_ready())
}

#[tokio::test(start_paused = true)]
async fn a_commit_is_applied_before_its_acknowledgement_unless_that_would_wait() {
    with_store(true, async |store, disk| {
        assert_eq!(commit(store, 100, false).await, ("applied", true));
        assert_eq!(commit(store, 100, true).await, ("applied", false), "STORE-WRITER-3");
        assert_eq!(commit(store, 10_000, false).await, ("certain", true));
        assert_eq!(commit(store, 100, false).await, ("certain", true), "DISPATCH-1");
        sleep(MS).await;
        assert_eq!(commit(store, 100, false).await, ("applied", true));
        disk.set_stalled(Some(Stall::Engine));
        assert_eq!(commit(store, 100, false).await, ("certain", true), "DISPATCH-2");
        disk.set_stalled(Some(Stall::All));
        let resume = async {
            sleep(MS).await;
            disk.set_stalled(None);
        };
        assert!(!futures::join!(commit(store, 100, false), resume).0.1, "STORE-DRIVER-2");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_crowd_shares_its_syncs_and_a_lone_client_never_waits() {
    with_store(true, async |store, disk| {
        // Each client is elsewhere for 9 ms. The store learns their number from a short stall.
        let client = async |number: u32| {
            for round in 0..60 {
                sleep(MS * if round == 0 { number } else { 9 }).await;
                let begun = Instant::now();
                commit(store, 100, false).await;
                assert!(begun.elapsed() <= 21 * MS, "GATHERING-1");
            }
        };
        let syncs = async {
            disk.set_stalled(Some(Stall::All));
            sleep(10 * MS).await;
            disk.set_stalled(None);
            sleep(200 * MS).await;
            let (before, entries) = (disk.syncs(), || store.applied_indexes().pop().unwrap().1);
            let first = entries();
            sleep(300 * MS).await;
            (disk.syncs() - before, entries() - first)
        };
        let (_, (syncs, commits)) = futures::join!(join_all((0..9).map(client)), syncs);
        assert!(commits > 200 && 3 * syncs < commits, "{syncs} syncs for {commits} commits");
        sleep(200 * MS).await;
        for _ in 0..500 {
            sleep(MS).await;
            assert_eq!(commit(store, 100, false).await, ("applied", true));
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_crowd_waits_only_on_busy_cores_and_while_no_request_is_blocked() {
    for (is_saturated, blocks, waits) in
        [(true, false, true), (false, false, false), (true, true, false)]
    {
        with_store(is_saturated, async |store, disk| {
            // Returns the time that its commits have taken after the stall.
            let client = async |number: u32| {
                let mut waited = Duration::ZERO;
                for round in 0..40 {
                    let begun = Instant::now();
                    futures::join!(commit(store, 100, false), async {
                        if blocks {
                            store.note_blocked();
                        }
                    });
                    waited += begun.elapsed() * u32::from(round > 0);
                    sleep(MS * (5 + number)).await;
                }
                waited
            };
            // The store learns the number of clients from a stall in the middle of a tick.
            sleep(20 * MS).await;
            disk.set_stalled(Some(Stall::All));
            let resume = async {
                sleep(10 * MS).await;
                disk.set_stalled(None);
            };
            let (waited, ()) = futures::join!(join_all((0..9).map(client)), resume);
            assert_eq!(waited.iter().any(|time| !time.is_zero()), waits, "{waited:?}");
        })
        .await;
    }
}

/// Returns the length of the value that the last commit has written.
fn stored_bytes(store: &StoreHandle) -> usize {
    let access = Access::read((b"k", b"l"), store.env.clock.now());
    let eval = store.begin(FIRST_DATA_RANGE, &access).unwrap();
    eval.snapshot.get(Space::Data, b"k", &[]).unwrap().unwrap().len()
}

async fn commit_expendable(store: &StoreHandle, bytes: usize) {
    let ts = store.env.clock.now();
    let access = Access { min_write_ts: Some(ts), ..Access::read((b"k", b"l"), ts) };
    let eval = store.begin(FIRST_DATA_RANGE, &access).unwrap();
    let mut batch = batch(bytes);
    batch.is_expendable = true;
    store.propose(eval, batch, ts, Box::new(Calls(Arc::default(), false))).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn only_expendable_commits_of_a_store_without_peers_skip_the_sync() {
    for is_alone in [true, false] {
        let world = Arc::new(World(Instant::now(), Mutex::default(), false));
        let disk = bootstrapped().await;
        let is_durable = || disk.lengths(LOG).0 == disk.lengths(LOG).1;
        run(&world, open(&world, &disk, is_alone).unwrap(), async |store| {
            commit_expendable(store, 7).await;
            assert_eq!((stored_bytes(store), is_durable()), (7, !is_alone), "UNSYNCED-1");
            // The stall makes the last two commits share a turn.
            disk.set_stalled(Some(Stall::All));
            let resume = async {
                sleep(MS).await;
                disk.set_stalled(None);
            };
            let durable = async || commit(store, 8, false).await;
            futures::join!(durable(), durable(), commit_expendable(store, 9), resume);
            assert!(is_durable(), "UNSYNCED-3");
        })
        .await;
    }
}

/// UNSYNCED-5.
#[test]
fn a_batch_that_carries_a_durable_one_is_durable() {
    for (first, second) in [(true, true), (true, false), (false, true)] {
        let (mut carrier, mut carried) = (batch(1), batch(2));
        (carrier.is_expendable, carried.is_expendable) = (first, second);
        carrier.append(carried);
        assert_eq!(carrier.is_expendable, first && second);
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_opens_if_its_log_has_lost_only_unsynced_entries() {
    let world = Arc::new(World(Instant::now(), Mutex::default(), false));
    let (disk, mut ends) = (bootstrapped().await, Vec::new());
    run(&world, open(&world, &disk, true).unwrap(), async |store| {
        ends.push(disk.lengths(LOG).0);
        commit(store, 2, false).await;
        for bytes in [3, 4] {
            ends.push(disk.lengths(LOG).0);
            commit_expendable(store, bytes).await;
        }
    })
    .await;
    world.1.lock().unwrap().clear();
    // The engine keeps all commits. The log loses the last three, two or one.
    for (kept, end) in ends.into_iter().enumerate() {
        let copy = SimDisk::new();
        copy.restore(disk.image());
        copy.truncate(LOG, end).unwrap();
        sleep(5_000 * MS).await;
        let opened = open(&world, &copy, true);
        if kept == 0 {
            let error = opened.err().expect("a synced entry is missing").to_string();
            assert!(error.contains("but its log covers"), "{error}");
            continue;
        }
        let store = opened.unwrap();
        let key = kv::keys::engine_key(Space::Data, b"k", &[]);
        assert_eq!(store.engine().snapshot().get(&key).unwrap().unwrap().len(), 4);
        run(&world, store, async |store| assert_eq!(stored_bytes(store), 1)).await;
        world.1.lock().unwrap().clear();
        assert!(open(&world, &copy, true).is_ok());
    }
}
