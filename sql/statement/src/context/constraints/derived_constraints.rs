//! Finds the constraints of partitions that SET CONSTRAINTS on their parent also names.

use std::collections::BTreeMap;
use std::sync::Arc;

use sql_catalog::descriptor::TableDescriptor;

/// Adds the constraints that partitions, at any depth, derive from those in `oids`.
pub(super) fn add_partition_constraints<'t>(
    tables: impl Iterator<Item = &'t Arc<TableDescriptor>>,
    oids: &mut Vec<u32>,
) {
    let mut children: BTreeMap<Option<u32>, Vec<u32>> = BTreeMap::new();
    for table in tables {
        let indexes = table.maintained().map(|index| (index.parent, index.oid));
        let keys = table.foreign_keys.iter().map(|key| (key.parent, key.oid));
        let triggers = table.triggers.iter().map(|trigger| (trigger.parent, trigger.oid));
        for (parent, oid) in indexes.chain(keys).chain(triggers) {
            children.entry(parent).or_default().push(oid);
        }
    }
    let mut at = 0;
    while let Some(parent) = oids.get(at).copied() {
        oids.extend(children.remove(&Some(parent)).unwrap_or_default());
        at += 1;
    }
}
