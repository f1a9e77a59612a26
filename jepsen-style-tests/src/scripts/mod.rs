//! A user's workload: set-up SQL, pgbench scripts and invariant queries. It runs in the simulator
//! under the usual faults, or on external servers.
//!
//! The invariants are checked after the set-up, during the load, and on the healed cluster. A seed
//! passes only if a transaction committed, and each invariant was evaluated after that.
//!
//! ```text
//!  simulated, external ─▶ run ─▶ client ─▶ journal ─▶ replay ─▶ explanation
//! ```

#![expect(
    clippy::disallowed_methods,
    reason = "the world outside the nodes has no clock but tokio's"
)]

mod client;
mod explanation;
mod external;
mod invariant;
mod journal;
mod replay;
mod run;
mod simulated;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use kv::env::Rng;

use crate::checker::Verdict;
use crate::level::Level;
use crate::pgbench::Script;
use crate::rng::SeedRng;
use crate::world::TraceSink;
use client::Site;
use journal::Journal;

pub use invariant::Invariant;

/// Where the scripts run.
pub enum Target {
    /// A simulated cluster, with faults.
    Simulator,
    /// External servers: a PostgreSQL URL with one or more hosts.
    Url(String),
}

impl Target {
    /// Runs `work` on a new cluster or in a new schema, without faults.
    fn afresh<T>(&self, seed: u64, work: impl AsyncFnOnce(&Site<'_>) -> Result<T>) -> Result<T> {
        match self {
            Target::Simulator => simulated::afresh(seed, work),
            Target::Url(url) => external::afresh(url, seed, work),
        }
    }
}

/// What a user asks the harness to run.
pub struct ScriptedWorkload {
    /// Where it runs.
    pub target: Target,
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
    /// The time of faults and load.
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

/// The result of a seed.
pub struct ScriptOutcome {
    /// A mistake in a script gives an unknown verdict.
    pub verdict: Verdict,
    /// What happened.
    pub counts: ScriptCounts,
    /// Present if an invariant was violated.
    pub evidence: Option<Evidence>,
}

/// What is known about the first violation of an invariant.
pub struct Evidence {
    /// The invariant's index.
    invariant: usize,
    /// The start of its last evaluation that found no violation.
    held_ns: u64,
    journal: Journal,
}

impl ScriptedWorkload {
    /// Runs a seed on this thread. Fails if external servers refuse a session or a new schema.
    pub fn run(&self, seed: u64, sink: Option<TraceSink>) -> Result<ScriptOutcome> {
        match &self.target {
            Target::Simulator => Ok(simulated::run(self, seed, sink)),
            Target::Url(url) => external::run(self, url, seed, sink),
        }
    }

    /// Finds the transactions behind a violation, and describes them. This repeats the set-up and
    /// the committed transactions up to four times.
    pub fn explain(&self, seed: u64, evidence: &Evidence) -> String {
        explanation::text(self, evidence, replay::diagnose(self, seed, evidence))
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
