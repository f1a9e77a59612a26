//! Orders the checks of rows that an UPDATE has moved to another partition.
//!
//! PostgreSQL inserts such a row, and so checks it before the actions for its old key. Those actions
//! stay first if they can repair a violation, as under a foreign key from a table to itself.

use std::collections::BTreeSet;

use sql_catalog::descriptor::TableId;
use sql_catalog_store::store::TxnCatalog;
use sql_exec::changes::ChangeLog;
use sql_values::error::SqlResult;
use txn::db::TxnHandle;

/// Puts the checks of the partitions that have received rows before the statement's actions.
pub(crate) async fn order_checks(
    catalog: &mut TxnCatalog,
    txn: &mut TxnHandle,
    log: &ChangeLog,
) -> SqlResult<()> {
    let (destinations, children) = log.moves();
    let mut changed = BTreeSet::new();
    for child in children {
        changed.insert(root(catalog, txn, child).await?);
    }
    for id in destinations {
        let Some(table) = catalog.table_by_id(txn, id).await? else {
            continue;
        };
        let mut may_be_repaired = changed.contains(&root(catalog, txn, id).await?);
        for key in &table.foreign_keys {
            may_be_repaired |= changed.contains(&root(catalog, txn, key.target).await?);
        }
        if !may_be_repaired {
            log.check_first(id);
        }
    }
    Ok(())
}

/// Returns the partitioned table at the top of a partition's tree, or else the table itself.
async fn root(
    catalog: &mut TxnCatalog,
    txn: &mut TxnHandle,
    mut id: TableId,
) -> SqlResult<TableId> {
    while let Some(table) = catalog.table_by_id(txn, id).await?
        && let Some(parent) = table.family.parents.first().filter(|_| table.family.is_partition)
    {
        id = *parent;
    }
    Ok(id)
}
