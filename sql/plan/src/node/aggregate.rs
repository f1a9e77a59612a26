//! Groups and aggregates.

use sql_values::types::SqlType;

use super::{Node, SortMethod, types_of};
use crate::display::ExprFormatter;
use crate::{AggregateCall, Expr, SortKey};

/// Yields the group keys, then the aggregates. With grouping sets, also yields the set's 1-based
/// number.
#[derive(Clone, Debug, PartialEq)]
pub struct Aggregate {
    /// Where rows come from.
    pub input: Box<Node>,
    /// The group keys. Without keys there is one group, even for empty input.
    pub keys: Vec<Expr>,
    /// Grouping sets, as sorted positions in `keys`. Each row joins one group per set, with the
    /// other keys NULL. Empty means one set of all keys.
    pub sets: Vec<Vec<usize>>,
    /// The aggregates.
    pub aggregates: Vec<AggregateCall>,
}

shape! {
    Aggregate { input, keys, aggregates }
    inputs |visit| { visit(input, 0) }
    exprs |visit| {
        keys.into_iter().for_each(&mut *visit);
        for AggregateCall { args, filter, order, .. } in aggregates {
            args.into_iter().chain(filter).for_each(&mut *visit);
            order.into_iter().for_each(|SortKey { expr, .. }| visit(expr));
        }
    }
}

impl Aggregate {
    /// Returns the group keys by which the input is ordered, if it can yield a group as soon as
    /// they change.
    pub fn input_order(&self) -> Option<&[SortKey]> {
        let Node::Sort(sort) = &*self.input else { return None };
        let applies = sort.method == SortMethod::Grouped
            && self.sets.is_empty()
            && sort.keys.iter().all(|key| self.keys.contains(&key.expr));
        applies.then_some(&sort.keys)
    }

    pub(super) fn slot_types(&self) -> Vec<SqlType> {
        let mut types = types_of(&self.keys);
        types.extend(self.aggregates.iter().map(|call| call.ty));
        types.extend((!self.sets.is_empty()).then_some(SqlType::Int4));
        types
    }

    pub(super) fn head(&self, show: &ExprFormatter) -> String {
        let calls: Vec<String> = self.aggregates.iter().map(|call| show.aggregate(call)).collect();
        let set = |set: &Vec<usize>| {
            let keys = set.iter().filter_map(|key| self.keys.get(*key));
            format!("({})", keys.map(|key| show.expr(key)).collect::<Vec<_>>().join(", "))
        };
        let by = match self.sets.is_empty() {
            true => format!("({})", show.list(&self.keys)),
            false => self.sets.iter().map(set).collect::<Vec<_>>().join(" and "),
        };
        format!("Aggregate by {by}: {}", calls.join(", "))
    }
}
