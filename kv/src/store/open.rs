//! Opens a store, checking its on-disk consistency before serving.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::sync::mpsc;

use crate::api::RangeObserver;
use crate::engine::{Engine, EngineError};
use crate::env::Env;
use crate::ids::RangeId;
use crate::lineage::Lineage;
use crate::log::{LogError, RaftLog};
use crate::mutant::Mutant;
use crate::range::bootstrap::{self, IdentError, StoreIdent};
use crate::range::lease::Holder;
use crate::range::state::RangeState;
use crate::store::apply::Applier;
use crate::store::apply::dispatch::Dispatcher;
use crate::store::clock_bound::{ClockBehind, ClockBound, has_had_peer};
use crate::store::closed_ts::closed_ts_loop;
use crate::store::core::{Core, Input};
use crate::store::disk_reserve::disk_reserve_loop;
use crate::store::driver::DriverLock;
use crate::store::fail_stop::{FailStopEngine, FailStopLog};
use crate::store::follow_workload::follow_loop;
use crate::store::handle::StoreHandle;
use crate::store::install_note::InstallNote;
use crate::store::purge::purge_loop;
use crate::store::reclaim::reclaim_loop;
use crate::store::removal::{PendingRemovals, is_removed};
use crate::store::repair::repair_loop;
use crate::store::scrub::Scrubber;
use crate::store::shared::{Installed, Shared};
use crate::store::shedding::shed_loop;
use crate::store::slowness::slowness_loop;
use crate::store::snapshot::install::{self, Install};
use crate::store::snapshot::{Stage, WINDOW, send_loop};
use crate::store::stall::watch_loop;
use crate::store::store_liveness::support_loop;
use crate::store::sync::sync_loop;
use crate::store::{StoreConfig, damage, merge_tombstone};
use crate::version::ClusterVersion;

/// Inputs waiting for the consensus loop; more proposals are refused and more messages dropped.
const INPUTS_MAX: usize = 16_384;

/// Parts of snapshots waiting for the apply loop. Their senders wait for each.
const STAGES_MAX: usize = 3 * WINDOW;

/// Why a store cannot be opened. All of these need a person, or a rebuild from the store's peers.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The engine failed.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The log failed.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The store format or cluster version is unsupported, or the engine failed.
    #[error(transparent)]
    Ident(#[from] IdentError),
    /// The clock went far back while the node was down.
    #[error(transparent)]
    Clock(#[from] ClockBehind),
    /// The store was never bootstrapped.
    #[error("the store is empty")]
    Empty,
    /// The store belongs to another node.
    #[error("the store belongs to n{found}")]
    WrongNode {
        /// The node that it belongs to.
        found: u64,
    },
    /// The engine lost synced data.
    #[error("the store is damaged: {0}")]
    Damaged(String),
}

/// An opened store that does not run yet.
pub struct Store {
    env: Env,
    config: StoreConfig,
    engine: Arc<FailStopEngine>,
    log: Arc<dyn RaftLog>,
    states: BTreeMap<RangeId, RangeState>,
    remains: PendingRemovals,
    /// The consensus state, which [`Store::start`] moves into its loop.
    pub core: Core,
    /// The core's input queue.
    pub inputs: mpsc::Receiver<Input>,
    handle: StoreHandle,
    holder: Holder,
    ident: StoreIdent,
    pub(super) stages: mpsc::Receiver<Stage>,
    clock_bound: ClockBound,
    scrubber: Scrubber,
}

impl Store {
    /// Reads a bootstrapped store and checks that engine and log fit together.
    pub fn open(
        env: Env,
        config: StoreConfig,
        engine: Arc<dyn Engine>,
        log: Arc<dyn RaftLog>,
    ) -> Result<Store, OpenError> {
        let ident = bootstrap::read_ident(&*engine)?.ok_or(OpenError::Empty)?;
        if ident.node_id != env.node_id.0 {
            return Err(OpenError::WrongNode { found: ident.node_id });
        }
        if !env.mutation(Mutant::OldBinaryOpensStore) {
            ident.check_binary(env.version.supported())?;
        }
        env.version.activate(ClusterVersion::from_field(ident.active_version));
        if env.mutation(Mutant::ClockFollowsAnybody) {
            env.clock.disable_offset_check();
        }
        let holder = Holder { node: env.node_id, incarnation: env.rng.next_u64() };
        let shared = Arc::new(Shared::default());
        *shared.ident() = ident.clone();
        shared.topology().fan_out = config.fan_out;
        let lineage = Lineage::load(&*engine.snapshot())?;
        *shared.lineage() = lineage.start(holder.incarnation, env.clock.now_us() / 1_000);
        // From here on, any I/O error stops the store.
        let engine = FailStopEngine::open(engine, shared.clone(), env.mutant)?;
        let engine = Arc::new(engine);
        let mut states = BTreeMap::new();
        let mut stored = Vec::new();
        // First finish interrupted snapshot installations (STORE-SNAPSHOT-3).
        let mut installed = Vec::new();
        for note in InstallNote::load_all(&*engine.snapshot())? {
            let mut install = Install::resume(note);
            install.finish(&*engine)?;
            installed.push(install.note);
        }
        install::forget_staged(&*engine)?;
        // Resume cleanup of subsumed ranges (MERGE-6).
        let gone = merge_tombstone::load_all(&*engine.snapshot())?;
        let mut remains = PendingRemovals::default();
        for note in InstallNote::load_arriving(&*engine.snapshot())? {
            remains.add_arrived(note.descriptor);
        }
        engine.read_through(&mut |view| RangeState::load_all(view).map(|all| stored = all))?;
        for state in stored {
            let range = state.descriptor.id();
            let known = log.state(range)?.unwrap_or_default();
            if is_removed(&state.descriptor, ident.store(), known.replica_floor) {
                remains.add(state);
                continue;
            }
            let durable = known.durable_applied;
            if state.applied.index < durable {
                return Err(OpenError::Damaged(format!(
                    "{range} was durable through {durable} but holds only {}",
                    state.applied.index
                )));
            }
            if damage::lacks_tombstones(&shared.damage.lost().entries, &state.descriptor) {
                damage::give_up(&*engine, &shared, &state.descriptor)?;
            }
            shared.publish(&state, |_, _| {});
            states.insert(range, state);
        }
        // A log without engine state is normally an unsynced split, which the left range replays.
        // If the range was ever durable, data has been lost.
        for range in log.groups() {
            let durable = log.state(range)?.map_or(0, |state| state.durable_applied);
            let is_gone = gone.iter().any(|(gone, _)| *gone == range);
            if durable > 0 && !states.contains_key(&range) && !is_gone {
                return Err(OpenError::Damaged(format!(
                    "{range} was durable through {durable} but is gone"
                )));
            }
        }
        bootstrap::renew_ident(&*engine, &ident)?;
        let log: Arc<dyn RaftLog> = Arc::new(FailStopLog { log, shared: shared.clone() });
        let own = ident.store();
        let shared_ref = shared.clone();
        let mut core = Core::new(env.clone(), config.clone(), log.clone(), shared_ref, holder, own);
        let mut resets = BTreeSet::new();
        for InstallNote { descriptor, index, .. } in installed {
            // A log that starts after the snapshot was already reset and may have grown
            // (STORE-SNAPSHOT-4).
            let begins = log.state(descriptor.id())?.map_or(0, |state| state.truncated.0);
            match begins < index {
                true => drop(resets.insert(descriptor.id())),
                false => install::forget(&*engine, descriptor.id())?,
            }
        }
        for (range, stored) in &states {
            let state = shared.published(*range).expect("published above");
            // UNSYNCED-4.
            let lags =
                log.state(*range)?.is_some_and(|it| stored.applied.explains_gap(it.last_index))
                    && !env.mutation(Mutant::UnsyncedGapRefused);
            match lags || resets.contains(range) {
                true => core.installed(*range, Some(Installed { state, answer: None })),
                false => core.open_group(*range, state)?,
            }
        }
        core.end_logs(gone);
        core.count_peers();
        let clock_bound = ClockBound::load(&*engine, &env.clock, &config)?;
        if has_had_peer(&shared) {
            env.clock.retire_watermark().map_err(EngineError::from)?;
        }
        if !env.mutation(Mutant::ClockBoundIgnored) {
            clock_bound.restore(&env, &shared)?;
        }
        env.clock.note_start();
        core.campaign_if_alone();
        let (sender, inputs) = mpsc::channel(INPUTS_MAX);
        let durations = (config.lease_duration, config.support_duration);
        let (parts, stages) = mpsc::channel(STAGES_MAX);
        let senders = (sender, parts);
        let handle =
            StoreHandle::new(env.clone(), engine.clone(), shared, senders, holder, durations);
        let scrubber =
            Scrubber::open(handle.clone(), engine.clone(), log.clone(), config.check_interval)?;
        Ok(Store {
            env,
            config,
            engine,
            log,
            states,
            remains,
            core,
            inputs,
            handle,
            holder,
            ident,
            stages,
            clock_bound,
            scrubber,
        })
    }

    /// Returns a handle to the store.
    pub fn handle(&self) -> StoreHandle {
        self.handle.clone()
    }

    /// Returns the engine, whose files no loop repairs yet.
    pub fn engine(&self) -> Arc<FailStopEngine> {
        self.engine.clone()
    }

    /// Moves the applied state into an applier, which reports to `observer`. Call this once.
    pub fn take_applier(&mut self, observer: Arc<dyn RangeObserver>) -> Applier {
        let shared = self.handle.shared();
        let is_first = shared.observed_by.set(Arc::downgrade(&observer)).is_ok();
        debug_assert!(is_first, "a store has one applier");
        Applier {
            env: self.env.clone(),
            store: self.ident.store(),
            holder: self.holder,
            engine: self.engine.clone(),
            states: std::mem::take(&mut self.states),
            shared,
            observer,
            staging: BTreeMap::new(),
            installing: Vec::new(),
            remains: std::mem::take(&mut self.remains),
            gone: BTreeSet::new(),
        }
    }

    /// Starts the loops. `observer` receives lease and split events from here on.
    pub fn start(mut self, observer: Arc<dyn RangeObserver>) {
        let shared = self.handle.shared();
        let applier = self.take_applier(observer);
        let (apply, apply_loop) = Dispatcher::new(applier, self.stages, &self.config);
        let purge = purge_loop(self.env.clone(), self.log.clone(), shared.clone());
        let env = self.env.clone();
        let engine = self.engine.clone();
        let send = send_loop(env, engine, shared.clone(), self.config.clone());
        self.env.tasks.spawn("snapshots", Box::pin(send));
        self.env.tasks.spawn("shed", Box::pin(shed_loop(self.handle.clone())));
        let repair = repair_loop(self.env.clone(), self.engine.clone(), shared.clone());
        let follow = follow_loop(self.env.clone(), self.handle.clone(), self.config.clone());
        self.env.tasks.spawn("follow", Box::pin(follow));
        let close = closed_ts_loop(self.env.clone(), shared.clone(), self.holder.incarnation);
        self.env.tasks.spawn_urgent("closed", Box::pin(close));
        let duration = self.config.support_duration;
        let incarnation = self.holder.incarnation;
        let support = support_loop(self.env.clone(), shared.clone(), incarnation, duration);
        self.env.tasks.spawn_urgent("support", Box::pin(support));
        let slowness = slowness_loop(self.env.clone(), self.engine.clone(), shared.clone());
        self.env.tasks.spawn_urgent("slowness", Box::pin(slowness));
        let watch = watch_loop(self.env.clone(), self.engine.clone(), shared.clone());
        let reclaim = reclaim_loop(self.env.clone(), self.engine.clone(), shared.clone());
        let room = disk_reserve_loop(self.env.clone(), self.engine.clone(), shared.clone());
        self.clock_bound.limit_support(&shared);
        let parts = (self.env.clone(), self.log, shared.clone());
        let core = (self.core, self.inputs);
        let _ =
            self.handle.driver_lock.set(DriverLock::start(parts, core, apply, self.config.clone()));
        let sync = sync_loop(
            self.env.clone(),
            self.engine,
            shared,
            self.config.sync_interval,
            self.clock_bound,
        );
        self.env.tasks.spawn_blocking_loop("apply", Box::pin(apply_loop));
        self.env.tasks.spawn_blocking_loop("sync", Box::pin(sync));
        self.env.tasks.spawn_blocking_loop("reclaim", Box::pin(reclaim));
        self.env.tasks.spawn_blocking_loop("purge", Box::pin(purge));
        self.env.tasks.spawn_blocking_loop("room", Box::pin(room));
        self.env.tasks.spawn_blocking_loop("repair", Box::pin(repair));
        self.env.tasks.spawn_blocking_loop("scrub", Box::pin(self.scrubber.run()));
        // The watchdog needs its own thread, because stalled reads can block all others.
        self.env.tasks.spawn_blocking_loop("disk-watch", Box::pin(watch));
    }
}
