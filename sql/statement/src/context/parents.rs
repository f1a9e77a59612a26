//! Predicts the tables in which an INSERT's foreign key checks will lock rows.

use std::sync::Arc;

use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::descriptor::locality::TableLocality;
use txn::Mutant;

use super::constraints::Constraints;
use crate::engine::SqlEngine;

/// Returns those whose descriptors the node has at hand, by the foreign key's OID.
pub(super) fn of(
    engine: &SqlEngine,
    constraints: &Constraints,
    table: &TableDescriptor,
) -> Vec<(u32, Arc<TableDescriptor>)> {
    let mut parents = Vec::new();
    for key in &table.foreign_keys {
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
