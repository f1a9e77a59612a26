//! Finds the scan that feeds an aggregation through hash joins and projections, so that the
//! leaseholders can run all of them ([`crate::pushdown`]).
//!
//! The operators stay in place for the scan's ordinary pages. A batch that stands for partial
//! aggregates has no columns, and they pass it on unchanged.

use sql_plan::node::JoinMethod;
use sql_plan::{Node, node};

use super::join_method::Join;
use super::scan::Scan;
use super::{Op, Operator};
use crate::batch::Batch;
use crate::eval::Evaluator;
use crate::pushdown::WireStage;

/// The most joins and projections in one program.
const MAX_STAGES: usize = 8;

/// Returns `node` if it is a scan, or the scan that supplies the probe rows of its joins.
pub(super) fn probed_scan(mut node: &Node) -> Option<&node::Scan> {
    let mut has_join = false;
    for depth in 0..=MAX_STAGES {
        node = match node {
            Node::Scan(scan) => return (depth == 0 || has_join).then_some(scan),
            Node::Project(project) => &*project.input,
            Node::Join(join) if join.method == JoinMethod::BuildRight => {
                has_join = true;
                &*join.left
            }
            _ => return None,
        };
    }
    None
}

impl Op {
    /// Returns the operator of the [`probed_scan`].
    pub(super) fn probed_scan(&mut self) -> Option<&mut Scan> {
        let mut op = self;
        loop {
            op = match &mut op.operator {
                Operator::Scan(scan) => return Some(&mut **scan),
                Operator::Project(project) => &mut project.input,
                Operator::Join(join) => match &mut **join {
                    Join::Hash(join) => &mut join.input.op,
                    Join::Merge(_) => return None,
                },
                _ => return None,
            };
        }
    }

    /// True if `batch`, which this operator has just returned, stands for partial aggregates.
    pub(super) fn is_placeholder(&mut self, batch: &Batch) -> bool {
        batch.types().is_empty()
            && self.probed_scan().and_then(Scan::pushed).is_some_and(|scan| scan.has_partials())
    }

    /// Returns the steps from the [`probed_scan`] up to this operator, whose joins must be built.
    /// Returns `None` if one of them must run at the gateway.
    pub(super) fn stages(&self, node: &Node, evaluator: &Evaluator<'_>) -> Option<Vec<WireStage>> {
        let (stage, input, below) = match (&self.operator, node) {
            (Operator::Scan(_), _) => return Some(Vec::new()),
            (Operator::Project(op), Node::Project(node)) => {
                (WireStage::project(&node.exprs, evaluator)?, &op.input, &*node.input)
            }
            (Operator::Join(op), Node::Join(node)) => {
                let Join::Hash(op) = &**op else { return None };
                (WireStage::join(node, op.build_rows()?, evaluator)?, &op.input.op, &*node.left)
            }
            _ => return None,
        };
        let mut stages = input.stages(below, evaluator)?;
        stages.push(stage);
        Some(stages)
    }
}
