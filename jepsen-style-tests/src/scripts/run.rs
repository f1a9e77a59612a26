//! One seed on any target: the set-up, the clients and the evaluations of the invariants.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures::FutureExt;
use futures::future::{LocalBoxFuture, try_join_all};
use kv::env::Rng;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::client::{Client, Interruption, Site, is_refusal};
use super::invariant::Invariant;
use super::journal::{Journal, ScriptRun};
use super::{Evidence, ScriptCounts, ScriptOutcome, ScriptedWorkload};
use crate::checker::Verdict;
use crate::pgbench::{Value, Variables};
use crate::rng::SeedRng;

/// The longest pause between two scripts of a client. Simulated time passes only in waits.
const THINK: Duration = Duration::from_millis(100);
/// The pause between two checks of the invariants.
const CHECK_PAUSE: Duration = Duration::from_millis(500);
/// The limit for each set-up file, and for an invariant on a healthy cluster.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(600);

/// One seed of a workload.
pub(super) struct Run<'w> {
    workload: &'w ScriptedWorkload,
    site: &'w Site<'w>,
    counts: RefCell<ScriptCounts>,
    journal: RefCell<Journal>,
    /// For each invariant, the start of its last evaluation that found no violation.
    held_ns: Vec<Cell<u64>>,
    /// The first invariant that was violated.
    violated: Cell<Option<usize>>,
}

impl<'w> Run<'w> {
    pub(super) fn new(workload: &'w ScriptedWorkload, site: &'w Site<'w>) -> Self {
        Run {
            workload,
            site,
            counts: RefCell::default(),
            journal: RefCell::default(),
            held_ns: vec![Cell::new(0); workload.invariants.len()],
            violated: Cell::new(None),
        }
    }

    /// Runs the clients and `faults` to their end or to a violation, and checks the final state.
    pub(super) async fn load(&self, faults: LocalBoxFuture<'_, ()>) -> Result<Verdict> {
        let end = Instant::now() + self.workload.duration;
        let clients = try_join_all((0..self.workload.clients).map(|id| self.work(id, end)));
        let load = futures::future::try_join(clients, faults.map(Ok));
        tokio::select! {
            biased;
            violated = Box::pin(self.watch()) => return violated,
            ended = Box::pin(load) => drop(ended?),
        }
        Ok(Verdict::of(Box::pin(self.check_healthy()).await?))
    }

    /// Fails if a valid run has proved nothing.
    pub(super) fn conclude(&self, verdict: Verdict) -> Result<Verdict> {
        if !verdict.is_valid() {
            return Ok(verdict);
        }
        let counts = self.counts.borrow();
        ensure!(!counts.commits.is_empty(), "no transaction that read or wrote a row committed");
        for (index, Invariant { place, .. }) in self.workload.invariants.iter().enumerate() {
            ensure!(counts.checks.contains_key(&index), "{place}: the condition returned no row");
        }
        Ok(Verdict::Valid)
    }

    /// Combines the verdict with the server's own bugs. An error makes it unknown.
    pub(super) fn outcome(&self, verdict: Result<Verdict>, bugs: Vec<String>) -> ScriptOutcome {
        let verdict = verdict.unwrap_or_else(|error| Verdict::Unknown(format!("{error:#}")));
        let violated = self.violated.get().filter(|_| !verdict.violations().is_empty());
        let evidence = violated.map(|invariant| Evidence {
            invariant,
            held_ns: self.held_ns[invariant].get(),
            journal: self.journal.take(),
        });
        ScriptOutcome {
            verdict: Verdict::of(bugs).and(verdict),
            counts: self.counts.take(),
            evidence,
        }
    }

    fn client(&self, name: &str, id: u16, modes: &str) -> Client<'_> {
        let (seed, mut variables) = (self.site.seed, Variables::default());
        let hash_seed = SeedRng::stream(seed, "hash seed", 0).next_u64();
        variables.set("client_id", Value::Int(id.into()));
        variables.set("random_seed", Value::Int(seed as i64));
        variables.set("default_seed", Value::Int(hash_seed as i64));
        self.workload.variables.iter().for_each(|(name, text)| variables.set_text(name, text));
        Client::new(self.site, name, variables, modes)
    }

    /// Returns a client at the workload's isolation level.
    pub(super) fn worker(&self, name: &str, id: u16) -> Client<'_> {
        self.client(name, id, &format!("ISOLATION LEVEL {}", self.workload.level.name()))
    }

    pub(super) fn checker(&self) -> Client<'_> {
        self.client("checker", 0, "ISOLATION LEVEL SERIALIZABLE, READ ONLY")
    }

    pub(super) async fn set_up(&self) -> Result<()> {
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

    /// Runs one client's scripts. At `end` it disconnects, wherever it is.
    async fn work(&self, id: u16, end: Instant) -> Result<()> {
        let mut client = self.worker(&format!("client {id}"), id);
        let mut number = 0;
        while Instant::now() < end {
            sleep(client.rng.duration_between(Duration::from_millis(1), THINK)).await;
            let index = self.workload.choose(&client.rng);
            client.journal = Some((&self.journal, ScriptRun { client: id, script: index, number }));
            number += 1;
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
        let started_ns = self.site.now_ns();
        let verdict = self.workload.invariants[index].check(checker).await?;
        match verdict {
            Verdict::Invalid(_) => self.violated.set(self.violated.get().or(Some(index))),
            Verdict::Valid | Verdict::Unknown(_) => self.held_ns[index].set(started_ns),
        }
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
            let deadline = Instant::now() + self.site.settle;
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
