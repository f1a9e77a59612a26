//! LIMIT and OFFSET.

use std::fmt::Write;

use sql_values::types::SqlType;

use super::Node;
use crate::display::ExprFormatter;
use crate::{Expr, SortKey};

/// Applies LIMIT and OFFSET. Both are `bigint` and read no slots; NULL means no bound.
#[derive(Clone, Debug, PartialEq)]
pub struct Limit {
    /// Where rows come from.
    pub input: Box<Node>,
    /// The maximum number of rows.
    pub limit: Option<Expr>,
    /// The number of rows to skip.
    pub offset: Option<Expr>,
    /// WITH TIES: also yields the last row's peers under these keys.
    pub ties: Vec<SortKey>,
}

shape! {
    Limit { input, limit, offset, ties }
    inputs |visit| { visit(input, 0) }
    exprs |visit| {
        limit.into_iter().chain(offset).for_each(&mut *visit);
        ties.into_iter().for_each(|SortKey { expr, .. }| visit(expr));
    }
}

impl Limit {
    /// Creates a security barrier: a limit without bounds, through which the optimizer pushes only
    /// leakproof conditions.
    pub fn barrier(input: Node) -> Node {
        Node::Limit(Limit { input: Box::new(input), limit: None, offset: None, ties: Vec::new() })
    }

    /// True for the result of [`Self::barrier`].
    pub fn is_barrier(&self) -> bool {
        self.limit.is_none() && self.offset.is_none()
    }

    pub(super) fn slot_types(&self) -> Vec<SqlType> {
        self.input.types()
    }

    pub(super) fn head(&self, show: &ExprFormatter) -> String {
        let mut text = "Limit".to_owned();
        if let Some(limit) = &self.limit {
            let _ = write!(text, " {}", show.expr(limit));
        }
        if let Some(offset) = &self.offset {
            let _ = write!(text, " offset {}", show.expr(offset));
        }
        if !self.ties.is_empty() {
            let _ = write!(text, " with ties by {}", show.keys(&self.ties));
        }
        text
    }
}
