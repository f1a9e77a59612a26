//! Per-node execution counters, for EXPLAIN ANALYZE. Other executions have no profile.

use std::collections::BTreeMap;
use std::time::Duration;

use sql_plan::Node;
use sql_values::memory::Pool;
use sql_values::stack::grow_stack;
use txn::Env;
use txn::db::{ReadLog, TxnHandle};

/// The work of one plan node, summed over its executions.
#[derive(Clone, Debug, Default)]
pub struct NodeProfile {
    /// The number of executions.
    pub loops: u64,
    /// The rows returned.
    pub rows: u64,
    /// The time until the first batch, including that of the inputs.
    pub startup_time: Duration,
    /// The whole time, including that of the inputs.
    pub total_time: Duration,
    /// The node's own reads, including those of the functions that it calls.
    pub reads: ReadLog,
    /// The bytes that the node itself wrote to temporary files.
    pub spilled_bytes: u64,
}

/// The counters of a plan's nodes, by address.
#[derive(Default)]
pub struct Profile {
    /// `None` disables timing.
    env: Option<Env>,
    nodes: BTreeMap<usize, NodeProfile>,
    /// Maps the nodes of a copied subtree to their originals.
    originals: BTreeMap<usize, usize>,
    /// The spilled bytes that some node has been charged with.
    charged_spills: u64,
}

/// A call of a node that is being measured. Measurements end in the reverse order of their start.
pub(crate) struct Measurement {
    started: Duration,
    outer_reads: Option<Box<ReadLog>>,
    /// Bytes that the enclosing calls have spilled so far.
    outer_spills: u64,
}

fn address(node: &Node) -> usize {
    std::ptr::from_ref(node).addr()
}

impl Profile {
    /// Creates an empty profile, which measures time if it is given the node's environment.
    pub fn new(env: Option<Env>) -> Self {
        Profile { env, ..Profile::default() }
    }

    /// Returns a node's counters, or `None` if it never ran.
    pub fn of(&self, node: &Node) -> Option<&NodeProfile> {
        self.nodes.get(&address(node))
    }

    /// Credits the work of `copy` and its descendants to the nodes of `original`.
    pub(crate) fn note_copy(&mut self, copy: &Node, original: &Node) {
        fn children(node: &Node) -> Vec<&Node> {
            let mut children = node.subplans();
            node.inputs(&mut |input, _| children.push(input));
            children
        }
        let first = self.originals.get(&address(original)).copied().unwrap_or(address(original));
        self.originals.insert(address(copy), first);
        for (copy, original) in children(copy).into_iter().zip(children(original)) {
            grow_stack(|| self.note_copy(copy, original));
        }
    }

    /// Counts one execution of a node by a program, which measures nothing else.
    pub(crate) fn count(&mut self, node: usize, rows: usize) {
        let counters = self.nodes.entry(*self.originals.get(&node).unwrap_or(&node)).or_default();
        counters.loops += 1;
        counters.rows += rows as u64;
    }

    fn now(&self) -> Duration {
        self.env.as_ref().map_or(Duration::ZERO, |env| env.clock.monotonic())
    }

    pub(crate) fn begin(&self, txn: &mut TxnHandle, pool: &Pool) -> Box<Measurement> {
        Box::new(Measurement {
            started: self.now(),
            outer_reads: ReadLog::exchange(txn, Some(Box::default())),
            outer_spills: pool.spilled_bytes() - self.charged_spills,
        })
    }

    /// Ends a call that started `loops` executions of `node` and returned `rows` rows.
    pub(crate) fn end(
        &mut self,
        measurement: Measurement,
        node: &Node,
        (loops, rows): (usize, usize),
        txn: &mut TxnHandle,
        pool: &Pool,
    ) {
        let time = self.now().saturating_sub(measurement.started);
        let spilled = pool.spilled_bytes() - self.charged_spills - measurement.outer_spills;
        self.charged_spills += spilled;
        let address = self.originals.get(&address(node)).copied().unwrap_or(address(node));
        let counters = self.nodes.entry(address).or_default();
        counters.loops += loops as u64;
        counters.rows += rows as u64;
        counters.total_time += time;
        if loops > 0 {
            counters.startup_time += time;
        }
        counters.spilled_bytes += spilled;
        if let Some(reads) = ReadLog::exchange(txn, measurement.outer_reads) {
            counters.reads.add(&reads);
        }
    }
}
