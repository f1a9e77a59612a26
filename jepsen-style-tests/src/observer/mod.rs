//! The observer: checks the rules of `docs/internals/invariants.md` across all simulated nodes, at
//! the step where each rule applies.
//!
//! ```text
//!  log, engine, transport (taps) ─┐
//!  kv::env::Event ────────────────┼─▶ model of the cluster ─▶ first violation, path counters
//!  txn::observer::TxnEvent ───────┘
//! ```
//!
//! The first replica to apply a log entry extends the model. The checks use the product's data
//! types and decoders but none of its predicates, so that a bug cannot approve itself. Timestamps
//! in the model are raw `u64` values.
#![expect(clippy::disallowed_methods, reason = "the observer reads the true simulated time")]

/// Returns a violation of `rule` unless `holds`.
macro_rules! require {
    ($holds:expr, $rule:expr, $($message:tt)+) => {{
        let holds: bool = $holds;
        if !holds {
            return Err(format!("{}: {}", $rule, format_args!($($message)+)));
        }
    }};
}

mod application;
mod closed;
mod durability;
mod elections;
mod evaluations;
mod fault_free;
mod guards;
mod leases;
mod locks;
mod model;
mod paths;
mod proposals;
mod runs;
mod span_map;
mod store_liveness;
mod taps;
mod transitions;
mod upgrades;
mod versions;

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use kv::ids::{NodeId, RangeId};
use kv::mutant::Mutant;
use kv::range::descriptor::RangeDescriptor;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

pub(crate) use fault_free::SETTLE;
use model::{Model, Trap};
pub use paths::{Path, PathCounts};
pub(crate) use taps::Tap;

/// The result of a check: an error names the broken rule and the facts.
type Check = Result<(), String>;

/// The observer of one cluster. Clones share its state.
#[derive(Clone)]
pub struct Observer {
    model: Arc<Mutex<Model>>,
    violated: Arc<Notify>,
    start: Instant,
}

impl Observer {
    /// Creates the observer of a cluster that runs with `mutant` and this maximum clock offset.
    pub fn new(mutant: Option<Mutant>, max_offset: Duration) -> Self {
        let model = Arc::new(Mutex::new(Model { mutant, max_offset, ..Model::default() }));
        Observer { model, violated: Arc::default(), start: Instant::now() }
    }

    fn model(&self) -> MutexGuard<'_, Model> {
        self.model.lock().expect("checks do not panic")
    }

    /// Runs a check. After the first violation the model is unreliable, and nothing more runs.
    fn check(&self, node: NodeId, check: impl FnOnce(&mut Model) -> Check) {
        let mut model = self.model();
        if model.violation.is_some() {
            return;
        }
        model.step += 1;
        model.now = self.start.elapsed();
        if let Err(violation) = check(&mut model) {
            model.violation = Some(format!("{violation} (on {node} at {:?})", model.now));
            self.violated.notify_one();
        }
    }

    /// Ends the guarded work with a violation that a client or the nemesis has found.
    pub(crate) fn report_violation(&self, what: String) {
        self.model().violation.get_or_insert(what);
        self.violated.notify_one();
    }

    /// Runs `work` until it ends or a rule is broken.
    pub async fn guard<T>(&self, work: impl Future<Output = T>) -> Result<T, String> {
        let result = tokio::select! {
            biased;
            () = self.violated.notified() => None,
            result = work => Some(result),
        };
        match self.model().violation.clone() {
            Some(violation) => Err(violation),
            None => Ok(result.expect("only a violation interrupts the work")),
        }
    }

    /// How often each path has run.
    pub(crate) fn paths(&self) -> PathCounts {
        self.model().paths.clone()
    }

    /// Counts a path that only a client can see.
    pub(crate) fn reach(&self, node: NodeId, path: Path) {
        self.model().reach(node, path);
    }

    /// Counts the committed forwarded statements on keys with this prefix as `path`.
    pub(crate) fn count_calls(&self, prefix: Vec<u8>, path: Path) {
        self.model().counted_prefixes.push((prefix, path));
    }

    /// Says whether the cluster is free of faults. Splits, merges and moves are not faults.
    pub(crate) fn set_calm(&self, is_calm: bool) {
        let mut model = self.model();
        model.calm_since = is_calm.then(|| model.calm_since.unwrap_or(self.start.elapsed()));
    }

    /// Resolves to the first of `nodes` that reaches one of `paths`, at that simulated instant.
    /// Replaces the previous trap.
    pub(crate) fn trap(&self, paths: &[Path], nodes: &[NodeId]) -> oneshot::Receiver<NodeId> {
        let (sender, receiver) = oneshot::channel();
        self.model().trap = Some(Trap { paths: paths.to_vec(), nodes: nodes.to_vec(), sender });
        receiver
    }

    /// Adds `delay` to every engine sync that starts from now on.
    pub(crate) fn delay_engine_syncs(&self, delay: Duration) {
        self.model().sync_delay = delay;
    }

    /// The range that holds `key`, and the node of its latest lease.
    pub(crate) fn locate(&self, key: &[u8]) -> Option<(RangeDescriptor, NodeId)> {
        let model = self.model();
        let live = model.ranges.values().filter(|range| !range.is_merged_away);
        let mut shapes = live.map(|range| &range.last().shape);
        let shape = shapes.find(|shape| shape.descriptor.contains_key(key))?;
        Some((shape.descriptor.clone(), NodeId(shape.lease.as_ref()?.node_id)))
    }

    /// The Raft term of a range's last applied entry.
    pub(crate) fn term(&self, range: RangeId) -> u64 {
        self.model().ranges.get(&range).map_or(0, |range| range.last().term)
    }

    /// Describes a merge, a membership change or a catch-up that is unfinished, if there is one.
    pub(crate) fn unfinished(&self) -> Option<String> {
        fault_free::unfinished(&self.model())
    }
}
