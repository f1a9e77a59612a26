//! The input of an aggregation: its child's rows, or partial aggregates of a long scan.

use std::collections::VecDeque;
use std::sync::Arc;

use sql_plan::{Node, node};
use sql_values::error::{SqlResult, SqlState};

use crate::batch::Batch;
use crate::context::Run;
use crate::eval::Evaluator;
use crate::op::Op;
use crate::op::pushed_joins::probed_scan;
use crate::pushdown::SplitAggregate;

pub(super) struct Source<'n> {
    node: &'n Node,
    /// `None` after the child's last batch.
    input: Option<Op>,
    /// If set, the source yields partial rows.
    pub(super) split: Option<Arc<SplitAggregate>>,
    /// Rows that were read from the child, as a stack.
    rows: Vec<Batch>,
    partials: VecDeque<Batch>,
}

impl<'n> Source<'n> {
    /// Reads the first batch of a scan and its joins, and pushes the aggregation down if more may
    /// follow.
    pub(super) async fn open(
        mut input: Op,
        node: &'n node::Aggregate,
        run: &mut Run<'_>,
    ) -> SqlResult<Self> {
        // The calls that can be split give the same result for rows in any order.
        let is_sharded = |scan: &node::Scan| {
            scan.table.shards().is_some()
                || scan.table.index(scan.index).is_some_and(|index| index.buckets > 0)
        };
        if probed_scan(&node.input).is_some_and(is_sharded)
            && !run.shared.pace.has_effects()
            && SplitAggregate::of(node, &Evaluator::new(run.ctx, &run.outer)).is_some()
            && let Some(scan) = input.probed_scan()
        {
            scan.is_unordered = true;
        }
        let rows = Vec::new();
        let partials = VecDeque::new();
        let mut source =
            Source { node: &node.input, input: Some(input), split: None, rows, partials };
        if let Some(scan) = probed_scan(source.node) {
            source.read(run).await?;
            source.split = source.push_down(scan, node, run).map(Arc::new);
        }
        Ok(source)
    }

    fn push_down(
        &mut self,
        scan: &node::Scan,
        node: &node::Aggregate,
        run: &Run<'_>,
    ) -> Option<SplitAggregate> {
        let input = self.input.as_mut()?;
        input.probed_scan().filter(|scan| scan.has_span_left())?.pushed()?;
        let stages = input.stages(self.node, &Evaluator::new(run.ctx, &run.outer))?;
        input.probed_scan()?.pushed()?.aggregate(scan, stages, node, run)
    }

    async fn read(&mut self, run: &mut Run<'_>) -> SqlResult<()> {
        let Some(input) = &mut self.input else { return Ok(()) };
        let batch = input.next(self.node, run).await?;
        if let Some(pushed) = input.probed_scan().and_then(|scan| scan.pushed()) {
            self.partials.extend(pushed.take_partials());
        }
        match batch {
            Some(rows) if self.partials.is_empty() => self.rows.push(rows),
            Some(_) => {}
            None => self.input = None,
        }
        Ok(())
    }

    pub(super) async fn next(&mut self, run: &mut Run<'_>) -> SqlResult<Option<Batch>> {
        while self.partials.is_empty() {
            let Some(rows) = self.rows.pop() else {
                if self.input.is_none() {
                    break;
                }
                self.read(run).await?;
                continue;
            };
            let Some(split) = &self.split else { return Ok(Some(rows)) };
            run.step().await?;
            let scratch = run.shared.pool.scratch();
            match split.partial_rows(&rows, &Evaluator::new(run.ctx, &[])) {
                // Long computed values may fit if there are fewer of them.
                Err(error) if error.state == SqlState::OUT_OF_MEMORY && rows.len() > 1 => {
                    let half = rows.len() / 2;
                    self.rows.extend(rows.slice(half, rows.len()));
                    self.rows.extend(rows.slice(0, half));
                }
                partials => self.partials.extend(partials?),
            }
            run.shared.pool.set_scratch(scratch);
        }
        Ok(self.partials.pop_front())
    }
}
