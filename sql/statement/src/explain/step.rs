//! A plan as EXPLAIN shows it, independent of the layout.

use std::time::Duration;

use sql_exec::profile::NodeProfile;
use sql_planner::Estimate;

/// Indentation stops here, so that the output of a deep plan does not grow quadratically.
pub(super) const MAX_INDENT: usize = 400;

/// The value of a property.
pub(super) enum Value {
    Text(String),
    List(Vec<String>),
    Count(u64),
}

/// One plan node, together with the filter and projections above it.
#[derive(Default)]
pub(super) struct Step {
    pub(super) node_type: &'static str,
    /// The heading in the text layout.
    pub(super) title: String,
    /// The parts of the title, for the JSON layout.
    pub(super) attributes: Vec<(&'static str, String)>,
    /// The role in the parent: `Outer`, `Inner`, `Member`, `InitPlan` or `SubPlan`.
    pub(super) relationship: Option<&'static str>,
    pub(super) subplan_name: Option<String>,
    pub(super) estimate: Option<Estimate>,
    /// Without ANALYZE, or if the node never ran, `loops` is zero.
    pub(super) actual: NodeProfile,
    /// The output expressions, with VERBOSE.
    pub(super) output: Vec<String>,
    pub(super) properties: Vec<(&'static str, Value)>,
    pub(super) children: Vec<Step>,
}

impl Step {
    pub(super) fn new(node_type: &'static str) -> Step {
        Step::titled(node_type, node_type)
    }

    pub(super) fn titled(node_type: &'static str, title: impl Into<String>) -> Step {
        Step { node_type, title: title.into(), ..Step::default() }
    }

    pub(super) fn attribute(mut self, name: &'static str, value: impl Into<String>) -> Step {
        self.attributes.push((name, value.into()));
        self
    }

    /// Adds a property if it has a value.
    pub(super) fn text(mut self, name: &'static str, value: Option<String>) -> Step {
        self.properties.extend(value.map(|value| (name, Value::Text(value))));
        self
    }

    /// Adds a list unless it is empty.
    pub(super) fn list(mut self, name: &'static str, values: Vec<String>) -> Step {
        if !values.is_empty() {
            self.properties.push((name, Value::List(values)));
        }
        self
    }

    /// Averages a count over the loops.
    pub(super) fn per_loop(&self, count: u64) -> u64 {
        (count + self.actual.loops / 2) / self.actual.loops.max(1)
    }

    /// Returns the startup and total milliseconds of an average loop.
    pub(super) fn times(&self) -> [f64; 2] {
        let loops = self.actual.loops.max(1) as f64;
        [self.actual.startup_time, self.actual.total_time].map(|time| milliseconds(time) / loops)
    }

    /// Returns the totals of ranges, requests, keys and bytes, if the step has read anything.
    pub(super) fn reads(&self) -> Option<[u64; 4]> {
        let reads = &self.actual.reads;
        let ranges = reads.ranges.len().max(1) as u64;
        (reads.requests > 0).then_some([ranges, reads.requests, reads.keys, reads.bytes])
    }
}

pub(super) fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1_000.0
}
