//! The windows of a program. They share frames and calls with the operator.

use arrow_buffer::BooleanBufferBuilder;
use sql_plan::{Expr, node};
use sql_values::memory::heap_bytes;
use sql_values::types::Datum;

use super::frame::{Demand, Frame, Sink, Step, Stop};
use super::reduce::Keys;
use super::rows::RowList;
use super::window_calls::ListedWindow;
use crate::window::frame::{Offsets, offset_exprs};

/// The rows of frames that count as one work unit. An aggregate may visit each for every result.
const FRAME_ROWS_PER_WORK: usize = 16;

/// The input that has been read, and what the calls need of it.
struct Input<'n> {
    node: &'n node::Window,
    rows: RowList,
    /// The partition keys and then the sort keys of each row.
    keys: RowList,
    operands: RowList,
    starts_group: BooleanBufferBuilder,
    /// The first row of the partition that has not ended.
    open: usize,
}

impl Input<'_> {
    /// Adds a page. Returns the sizes of the partitions that it ends.
    fn add(&mut self, page: RowList, frame: &mut Frame<'_>) -> Step<Vec<usize>> {
        let node::Window { partition, order, calls, .. } = self.node;
        let exprs = || partition.iter().chain(order.iter().map(|key| &key.expr));
        let first = self.rows.len();
        let width = partition.len() + order.len();
        let per_row = calls.iter().map(|it| it.args.len() + usize::from(it.filter.is_some()));
        let operand_width = order.len().min(1) + per_row.sum::<usize>();
        frame.charge_rows(page.len(), width + operand_width)?;
        let mut keys = RowList::with_capacity(width, page.len());
        let mut operands = RowList::with_capacity(operand_width, page.len());
        frame.each(page.len(), |at, frame| {
            let row = page.row(at);
            frame.push(exprs(), row, &mut keys)?;
            let out = operands.begin_row();
            out.extend(keys.row(keys.len() - 1).get(partition.len()).cloned());
            for call in calls {
                let passes = call.filter.as_ref().map(|it| frame.holds(it, row)).transpose()?;
                for arg in &call.args {
                    out.push(if passes == Some(false) {
                        Datum::Null
                    } else {
                        frame.value(arg, row)?
                    });
                }
                out.extend(passes.map(Datum::Bool));
            }
            Ok(())
        })?;
        self.rows.append(page);
        self.keys.append(keys);
        self.operands.append(operands);
        let by_partition = Keys::grouping(partition.iter().map(Expr::ty));
        let by_peers = Keys::grouping(exprs().map(Expr::ty));
        let mut ended = Vec::new();
        for at in first..self.rows.len() {
            let before = self.keys.row(at.saturating_sub(1));
            let row = self.keys.row(at);
            self.starts_group.append(by_peers.compare(before, row).is_ne());
            if by_partition.compare(before, row).is_ne() {
                ended.push(at - std::mem::replace(&mut self.open, at));
            }
        }
        Ok(ended)
    }

    /// Returns the rows of the partitions with these `sizes`, which end at `end`, with their results.
    fn results(
        &self,
        (sizes, end): (&[usize], usize),
        window: &mut ListedWindow<'_>,
        frame: &mut Frame<'_>,
    ) -> Step<RowList> {
        let count = sizes.iter().sum();
        let width = self.rows.width();
        frame.charge_rows(count, width + self.node.calls.len())?;
        let mut out = RowList::with_capacity(width + self.node.calls.len(), count);
        let eval = &frame.context()?.eval;
        let mut rows = end - count..end;
        for size in sizes {
            window.begin(*size).map_err(Stop::of_call)?;
            for at in rows.by_ref().take(*size) {
                let values = out.begin_row();
                values.extend_from_slice(self.rows.row(at));
                let first = values.len();
                let framed = window.next(&self.operands, &self.starts_group, values, eval);
                frame.spend(1 + framed.map_err(Stop::of_call)? / FRAME_ROWS_PER_WORK)?;
                frame.charge(values[first..].iter().map(heap_bytes).sum())?;
            }
        }
        Ok(out)
    }
}

impl Frame<'_> {
    /// Passes on each partition when it has ended, so a consumer can stop the input early.
    pub(super) fn window(
        &mut self,
        node: &node::Window,
        demand: Demand,
        sink: Sink<'_>,
    ) -> Step<bool> {
        let mut offsets = Offsets::default();
        for (offset, expr) in offsets.iter_mut().zip(offset_exprs(&node.frame)) {
            *offset = expr.map(|expr| self.value(expr, &[])).transpose()?;
        }
        let window = ListedWindow::new(node, offsets, &self.context()?.eval);
        let window = &mut window.map_err(Stop::of_call)?;
        let mut input = Input {
            node,
            rows: RowList::default(),
            keys: RowList::default(),
            operands: RowList::default(),
            starts_group: BooleanBufferBuilder::new(0),
            open: 0,
        };
        // Under a demand for all rows, the input goes on after a blocked page (DIRECT-5). The
        // results are then wrong, but the pass ends as blocked and discards them.
        let demand = if node.partition.is_empty() { Demand::All } else { demand.before_filter() };
        let more = self.rows(&node.input, demand, &mut |page, frame| {
            let ended = input.add(page, frame)?;
            sink(input.results((&ended, input.open), window, frame)?, frame)
        })?;
        let end = input.rows.len();
        if !more || end == input.open {
            return Ok(more);
        }
        sink(input.results((&[end - input.open], end), window, self)?, self)
    }
}
