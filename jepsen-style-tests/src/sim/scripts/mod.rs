//! A user's workload: set-up SQL, pgbench scripts and invariant queries, under the usual faults.
//!
//! The invariants are checked after the set-up, during the load, and on the healed cluster. A seed
//! passes only if a transaction committed, and each invariant was evaluated after that.

mod client;
mod invariant;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use kv::engine::Engine;
use kv::env::Rng;
use kv::keys::{self, Space};
use kv::version::ClusterVersion;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::checker::Verdict;
use crate::level::Level;
use crate::nemesis::{FaultPlan, Limits};
use crate::observer::Observer;
use crate::pgbench::{Script, Value, Variables};
use crate::rng::SeedRng;
use crate::sim::cluster::{Cluster, MAX_OFFSET};
use crate::sim::nemesis;
use crate::sim::reshaping::{merge, split};
use crate::sim::seed::{simulate, then_compare};
use crate::sim::settings::{Distances, NODES};
use crate::sql_client::Servers;
use crate::world::{LinkProfile, TraceSink};
use client::{Client, Interruption, is_refusal};

pub use invariant::Invariant;

/// The longest pause between two scripts of a client. Simulated time passes only in waits.
const THINK: Duration = Duration::from_millis(100);
/// The pause between two checks of the invariants.
const CHECK_PAUSE: Duration = Duration::from_millis(500);
/// The limit for each set-up file, and for an invariant on a healthy cluster.
const MAX_WAIT: Duration = Duration::from_secs(600);
/// The number of keys at which ranges split and merge.
const SPLIT_KEYS: usize = 10;

/// What a user asks the simulator to run.
pub struct ScriptedWorkload {
    /// Run once, in order, before any fault.
    pub setup: Vec<Script>,
    /// The clients' scripts with their weights, of which at least one is positive.
    pub scripts: Vec<(Script, u32)>,
    /// At least one.
    pub invariants: Vec<Invariant>,
    /// Each client's first variables. A later one replaces an earlier one of its name.
    pub variables: Vec<(String, String)>,
    /// The clients' default isolation level.
    pub level: Level,
    /// The number of clients.
    pub clients: u16,
    /// The simulated time of faults and load.
    pub duration: Duration,
}

/// What happened in a seed.
#[derive(Default)]
pub struct ScriptCounts {
    /// The committed transactions of each script, by its index.
    pub commits: BTreeMap<usize, u64>,
    /// The runs of scripts that ended early, by cause.
    pub interruptions: BTreeMap<String, u64>,
    /// The evaluations of each invariant after the first commit, by its index.
    pub checks: BTreeMap<usize, u64>,
    /// The injected faults.
    pub faults: usize,
}

impl ScriptedWorkload {
    /// Runs a seed on this thread. A mistake in a script gives an unknown verdict.
    pub fn run(&self, seed: u64, sink: Option<TraceSink>) -> (Verdict, ScriptCounts) {
        simulate(Box::pin(async {
            let observer = Observer::new(None, MAX_OFFSET);
            let (attached, version) = (Some(observer.clone()), ClusterVersion::NEWEST);
            let cluster = Cluster::start_observed(seed, None, sink, None, attached, version).await;
            cluster.distances.set(Distances::of_seed(seed));
            cluster.shape_links(LinkProfile::default());
            let cluster = Rc::new(cluster);
            let run = Run { workload: self, cluster: cluster.clone(), counts: RefCell::default() };
            let (verdict, broken) = match observer.guard(Box::pin(run.run())).await {
                Ok(Ok(verdict)) => (verdict, None),
                Ok(Err(error)) => (Verdict::Unknown(format!("{error:#}")), None),
                Err(rule) => (Verdict::Valid, Some(rule)),
            };
            cluster.stop().await;
            let bugs = cluster.faults.take().into_iter().chain(broken);
            let bugs = bugs.map(|bug| format!("a bug in Meridian, not in the scripts: {bug}"));
            let faults = cluster.injected.borrow().len();
            (Verdict::of(bugs.collect()).and(verdict), ScriptCounts { faults, ..run.counts.take() })
        }))
    }

    /// Draws the index of a script by the weights.
    fn choose(&self, rng: &SeedRng) -> usize {
        let weights = || self.scripts.iter().map(|(_, weight)| u64::from(*weight));
        let (point, mut sum) = (rng.below(weights().sum()), 0);
        let is_passed = |weight: &u64| {
            sum += weight;
            sum <= point
        };
        weights().take_while(is_passed).count()
    }
}

/// One seed of a workload.
struct Run<'w> {
    workload: &'w ScriptedWorkload,
    cluster: Rc<Cluster>,
    counts: RefCell<ScriptCounts>,
}

impl Run<'_> {
    async fn run(&self) -> Result<Verdict> {
        Box::pin(self.set_up()).await?;
        tokio::select! {
            biased;
            violated = Box::pin(self.watch()) => return violated,
            ended = Box::pin(self.load()) => ended?,
        }
        let violations = Box::pin(self.check_healthy()).await?;
        if !violations.is_empty() {
            return Ok(Verdict::Invalid(violations));
        }
        if let Err(violation) = then_compare(&self.cluster, Box::pin(async { Ok(()) })).await {
            self.cluster.report_violation(violation);
        }
        let counts = self.counts.borrow();
        ensure!(!counts.commits.is_empty(), "no transaction that read or wrote a row committed");
        for (index, Invariant { place, .. }) in self.workload.invariants.iter().enumerate() {
            ensure!(counts.checks.contains_key(&index), "{place}: the condition returned no row");
        }
        Ok(Verdict::Valid)
    }

    fn client(&self, name: &str, id: u16, modes: &str) -> Client<'_> {
        let (seed, mut variables) = (self.cluster.seed, Variables::default());
        let hash_seed = SeedRng::stream(seed, "hash seed", 0).next_u64();
        variables.set("client_id", Value::Int(id.into()));
        variables.set("random_seed", Value::Int(seed as i64));
        variables.set("default_seed", Value::Int(hash_seed as i64));
        self.workload.variables.iter().for_each(|(name, text)| variables.set_text(name, text));
        Client::new(&self.cluster, name, variables, modes)
    }

    fn checker(&self) -> Client<'_> {
        self.client("checker", 0, "ISOLATION LEVEL SERIALIZABLE, READ ONLY")
    }

    async fn set_up(&self) -> Result<()> {
        for (index, script) in self.workload.setup.iter().enumerate() {
            let mut client = self.client(&format!("setup {index}"), 0, "READ WRITE");
            client.patience = MAX_WAIT;
            let ended = timeout(MAX_WAIT, client.run(script)).await.ok();
            ended.with_context(|| format!("{}: not done after {MAX_WAIT:?}", script.name))??;
        }
        match self.check_healthy().await?.first() {
            Some(violation) => bail!("before any script has run: {violation}"),
            None => Ok(()),
        }
    }

    /// Runs the clients and the faults to their end.
    async fn load(&self) -> Result<()> {
        let (cluster, duration) = (&self.cluster, self.workload.duration);
        let (seed, start, keys) = (cluster.seed, Instant::now(), self.split_keys());
        let limits = Limits { max_offset: MAX_OFFSET, ..Limits::new(duration) };
        let plan = FaultPlan::generate(&SeedRng::stream(seed, "nemesis", 0), &NODES, &limits);
        let faults = Box::pin(async {
            let reshape = futures::future::join(
                split(cluster.clone(), seed, keys.clone()),
                merge(cluster.clone(), seed, keys, cluster.age() + duration),
            );
            let inflict = nemesis::run(cluster.clone(), plan, start, |_, action| {
                cluster.note(&|| format!("{action:?}"));
            });
            // Splits that are still due at the end do not matter.
            let _ = futures::join!(timeout_at(start + duration, reshape), inflict);
            Ok(())
        });
        let clients = (0..self.workload.clients).map(|id| self.work(id, start + duration));
        futures::try_join!(try_join_all(clients), faults).map(drop)
    }

    /// Returns some keys of the set-up's rows and index entries, from as many tables as possible.
    fn split_keys(&self) -> Vec<Bytes> {
        let mut stored = BTreeSet::new();
        for engine in NODES.into_iter().filter_map(|node| self.cluster.engine(node)) {
            let snapshot = engine.snapshot();
            let entries = snapshot.scan(keys::engine_span(Space::Data, &[], &[0xff])).flatten();
            stored.extend(entries.filter_map(|(key, _)| Some(keys::decode_engine_key(&key)?.0)));
        }
        let table_of = |key: &Bytes| sql::row::table_of_key(key);
        let stored: Vec<Bytes> = stored.into_iter().filter(|key| table_of(key).is_some()).collect();
        let mut tables: Vec<_> = stored.chunk_by(|a, b| table_of(a) == table_of(b)).collect();
        let rng = SeedRng::stream(self.cluster.seed, "split keys", 0);
        rng.shuffle(&mut tables);
        tables.into_iter().cycle().take(SPLIT_KEYS).map(|keys| rng.pick(keys).clone()).collect()
    }

    /// Runs one client's scripts. At `end` it disconnects, wherever it is.
    async fn work(&self, id: u16, end: Instant) -> Result<()> {
        let modes = format!("ISOLATION LEVEL {}", self.workload.level.name());
        let mut client = self.client(&format!("client {id}"), id, &modes);
        while Instant::now() < end {
            sleep(client.rng.duration_between(Duration::from_millis(1), THINK)).await;
            let index = self.workload.choose(&client.rng);
            let ended = timeout_at(end, client.run(&self.workload.scripts[index].0)).await;
            let mut counts = self.counts.borrow_mut();
            if client.commits > 0 {
                *counts.commits.entry(index).or_default() += std::mem::take(&mut client.commits);
            }
            if let Ok(Err(error)) = ended {
                let cause = error.downcast::<Interruption>()?.cause;
                *counts.interruptions.entry(cause).or_default() += 1;
            }
        }
        Ok(())
    }

    async fn check(&self, index: usize, checker: &mut Client<'_>) -> Result<Verdict> {
        let follows_commit = !self.counts.borrow().commits.is_empty();
        let verdict = self.workload.invariants[index].check(checker).await?;
        if follows_commit && !matches!(verdict, Verdict::Unknown(_)) {
            *self.counts.borrow_mut().checks.entry(index).or_default() += 1;
        }
        Ok(verdict)
    }

    /// Checks the invariants until one is violated.
    async fn watch(&self) -> Result<Verdict> {
        let mut checker = self.checker();
        loop {
            sleep(CHECK_PAUSE).await;
            for index in 0..self.workload.invariants.len() {
                match self.check(index, &mut checker).await {
                    Ok(violated @ Verdict::Invalid(_)) => return Ok(violated),
                    Err(error) if !is_transient(&error) => return Err(error),
                    _ => {}
                }
            }
        }
    }

    /// Evaluates each invariant on a cluster without faults, and returns the violations.
    async fn check_healthy(&self) -> Result<Vec<String>> {
        let (mut checker, mut violations) = (self.checker(), Vec::new());
        checker.patience = MAX_WAIT;
        for index in 0..self.workload.invariants.len() {
            let deadline = Instant::now() + MAX_WAIT;
            let verdict = loop {
                match self.check(index, &mut checker).await {
                    Err(error) if is_transient(&error) && Instant::now() < deadline => {}
                    result => break result?,
                }
                sleep(CHECK_PAUSE).await;
            };
            violations.extend_from_slice(verdict.violations());
        }
        Ok(violations)
    }
}

/// True if an invariant's error says nothing about the data.
fn is_transient(error: &anyhow::Error) -> bool {
    error.downcast_ref::<Interruption>().is_some_and(|it| !is_refusal(&it.cause))
}
