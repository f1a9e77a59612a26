//! Sorting.

use std::fmt::Write;

use sql_values::types::SqlType;

use super::{Append, Node};
use crate::display::ExprFormatter;
use crate::{Expr, SortKey};

/// A stable sort.
#[derive(Clone, Debug, PartialEq)]
pub struct Sort {
    /// Where rows come from.
    pub input: Box<Node>,
    /// The order.
    pub keys: Vec<SortKey>,
    /// The row limit for a top-N sort, if known.
    pub limit: Option<Expr>,
    /// The algorithm.
    pub method: SortMethod,
}

/// How a [`Sort`] uses the order that its input already has. Except for `Whole`, the keys that
/// have this order are slots, and the input has no side effects other than row locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SortMethod {
    /// Reads all rows before it yields one.
    Whole,
    /// The input is ordered by this many leading keys, so only their ties are sorted.
    Incremental(usize),
    /// The input is an Append of ordered inputs, which are merged.
    Merge,
    /// Like `Merge`, for inputs that are ascending ranges of the first key. They are read in turn.
    Concatenate,
    /// The input is in order, and the parent relies on its groups of equal keys. The limit counts
    /// those groups.
    Grouped,
}

shape! {
    Sort { input, keys, limit }
    inputs |visit| { visit(input, 0) }
    exprs |visit| {
        keys.into_iter().for_each(|SortKey { expr, .. }| visit(expr));
        limit.into_iter().for_each(visit);
    }
}

impl Sort {
    /// Sorts all rows of `input`.
    pub fn of(input: Node, keys: Vec<SortKey>) -> Node {
        Sort::by(SortMethod::Whole, input, keys)
    }

    /// Like [`Self::of`], with a choice of algorithm.
    pub fn by(method: SortMethod, input: Node, keys: Vec<SortKey>) -> Node {
        Node::Sort(Sort { input: Box::new(input), keys, limit: None, method })
    }

    /// True if it reads all rows before it yields one.
    pub fn is_whole(&self) -> bool {
        self.method == SortMethod::Whole
    }

    /// Returns the Append whose ordered inputs it combines.
    pub fn merged(&self) -> Option<&Append> {
        match (self.method, &*self.input) {
            (SortMethod::Merge | SortMethod::Concatenate, Node::Append(append)) => Some(append),
            _ => None,
        }
    }

    /// Returns the name of the algorithm, as EXPLAIN shows it.
    pub fn name(&self) -> &'static str {
        match self.method {
            SortMethod::Whole => "Sort",
            SortMethod::Incremental(_) => "Incremental Sort",
            SortMethod::Merge | SortMethod::Concatenate => "Merge Append",
            SortMethod::Grouped => "Group",
        }
    }

    pub(super) fn slot_types(&self) -> Vec<SqlType> {
        self.input.types()
    }

    pub(super) fn head(&self, show: &ExprFormatter) -> String {
        let mut text = format!("{} {}", self.name(), show.keys(&self.keys));
        if let Some(limit) = &self.limit {
            let _ = write!(text, " limit {}", show.expr(limit));
        }
        text
    }
}
