//! The reference tables that a plan reads, which the nearest replica may serve.

use std::ops::Range;

use bytes::Bytes;
use sql_plan::{Node, Plan};
use sql_rows::row;
use sql_values::stack::grow_stack;
use txn::db::{Expect, TxnHandle};

/// The tables' spans, each with all its indexes.
pub(crate) struct ReferenceTables(Vec<Range<Bytes>>);

impl ReferenceTables {
    pub(super) fn of(plan: &Plan) -> Self {
        let mut tables = ReferenceTables(Vec::new());
        plan.ctes.iter().chain([&plan.root]).for_each(|node| tables.collect(node));
        tables
    }

    fn collect(&mut self, node: &Node) {
        if let Node::Scan(scan) = node
            && scan.table.is_reference()
        {
            self.0.push(row::table_span(scan.table.place()));
        }
        grow_stack(|| {
            node.inputs(&mut |input, _| self.collect(input));
            node.subplans().into_iter().for_each(|plan| self.collect(plan));
        });
    }

    /// Makes a transaction read the tables through read leases.
    pub(crate) fn declare(&self, txn: &mut TxnHandle) {
        self.0.iter().for_each(|span| txn.expect(Expect::RareWrites(span.clone())));
    }
}
