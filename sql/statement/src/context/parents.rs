//! Predicts the tables in which an INSERT's foreign key checks will lock rows.

use std::sync::Arc;

use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::descriptor::locality::TableLocality;
use sql_plan::{Effects, Node, Plan};
use txn::Mutant;

use super::constraints::Constraints;
use crate::engine::SqlEngine;

/// Returns those whose descriptors the node has at hand, by the foreign key's OID.
pub(super) fn of(
    engine: &SqlEngine,
    constraints: &Constraints,
    plan: &Plan,
) -> Vec<(u32, Arc<TableDescriptor>)> {
    let mut parents = Vec::new();
    let roots = || plan.ctes.iter().chain([&plan.root]);
    // If the statement went on to lock a parent more strongly, two such statements would deadlock.
    if !plan.ctes.is_empty() && roots().any(may_lock_rows) {
        return parents;
    }
    let inserted = roots().filter_map(|root| match root {
        Node::Insert(insert) => Some(&insert.table),
        _ => None,
    });
    for key in inserted.flat_map(|table| &table.foreign_keys) {
        if !constraints.is_deferred(key.oid, key.deferral)
            && let Some(parent) = engine.leases.peek(engine.database.place(key.target))
            && let Some(parent) = parent.into_relation()
            && !parent.is_partitioned()
            && parent.locality() != TableLocality::Global
            && !engine.env.mutation(Mutant::ReferredKeyUnlocked)
        {
            parents.push((key.oid, parent));
        }
    }
    parents
}

fn may_lock_rows(root: &Node) -> bool {
    let locks = |node: &Node| match node {
        Node::Scan(scan) => scan.is_locking(),
        Node::Insert(insert) => insert.on_conflict.as_ref().is_some_and(|it| it.update.is_some()),
        other => other.is_modification(),
    };
    root.effects() > Effects::Sequence || root.contains(&locks)
}
