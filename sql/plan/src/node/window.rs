//! Window functions.

use sql_values::types::SqlType;

use super::Node;
use crate::display::ExprFormatter;
use crate::{AggregateCall, Expr, Frame, FrameBound, FrameOffset, SortKey};

/// Evaluates window functions. Yields the input's slots, then one per call.
#[derive(Clone, Debug, PartialEq)]
pub struct Window {
    /// Rows grouped by partition and sorted in window order.
    pub input: Box<Node>,
    /// The PARTITION BY keys.
    pub partition: Vec<Expr>,
    /// The order within a partition.
    pub order: Vec<SortKey>,
    /// The window frame.
    pub frame: Frame,
    /// Aggregates and window functions, without DISTINCT and an order of their own.
    pub calls: Vec<AggregateCall>,
}

shape! {
    Window { input, partition, order, frame, calls }
    inputs |visit| { visit(input, 0) }
    exprs |visit| {
        partition.into_iter().for_each(&mut *visit);
        order.into_iter().for_each(|SortKey { expr, .. }| visit(expr));
        let Frame { start, end, .. } = frame;
        for bound in [start, end] {
            match bound {
                FrameBound::Preceding(FrameOffset { value, .. })
                | FrameBound::Following(FrameOffset { value, .. }) => visit(value),
                FrameBound::Unbounded | FrameBound::Current => {}
            }
        }
        for AggregateCall { args, filter, .. } in calls {
            args.into_iter().chain(filter).for_each(&mut *visit);
        }
    }
}

impl Window {
    pub(super) fn slot_types(&self) -> Vec<SqlType> {
        let mut types = self.input.types();
        types.extend(self.calls.iter().map(|call| call.ty));
        types
    }

    pub(super) fn head(&self, show: &ExprFormatter) -> String {
        let mut text = "Window".to_owned();
        if !self.partition.is_empty() {
            text += &format!(" by ({})", show.list(&self.partition));
        }
        if !self.order.is_empty() {
            text += &format!(" order {}", show.keys(&self.order));
        }
        show.frame(&mut text, &self.frame);
        let calls: Vec<String> = self.calls.iter().map(|call| show.aggregate(call)).collect();
        text + ": " + &calls.join(", ")
    }
}
