//! Requests the locks of an INSERT's unique keys and foreign keys together, so that their checks cost
//! one round trip however many ranges they involve. This only predicts: the checks run as usual.

use bytes::Bytes;
use sql_catalog::descriptor::foreign_key::ForeignKeyDescriptor;
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use sql_plan::node;
use sql_rows::{OrSql, Row, row};
use sql_values::error::SqlResult;
use sql_values::types::Datum;
use txn::db::{LockStrength, RowLock};

use super::lock::WRITE;
use crate::context::Run;
use crate::store;

/// Larger batches share their round trips anyway, and may need no locks (WRITE-2).
const MAX_ROWS: usize = 31;
const KEY_SHARE: RowLock = RowLock { strength: LockStrength::KeyShare, ..WRITE };

pub(super) async fn lock_ahead(
    run: &mut Run<'_>,
    insert: &node::Insert,
    rows: &[Row],
) -> SqlResult<()> {
    let (table, rules) = (&*insert.table, &insert.rules);
    // These may skip a row or change its keys, or must take other locks first.
    let is_unpredictable = insert.on_conflict.is_some()
        || insert.leaves.is_some()
        || !rules.fires.is_empty()
        || rules.global_keys.is_some()
        || run.shared.has_ctes;
    if is_unpredictable || rows.len() > MAX_ROWS || run.txn.mutation(txn::Mutant::UniqueKeyUnlocked)
    {
        return Ok(());
    }
    let mut wanted = Vec::new();
    for row in rows {
        let key = |index: &IndexDescriptor| store::exclusive_key(table, index, row).ok().flatten();
        wanted.extend(table.maintained().filter_map(key).map(|key| (key, WRITE)));
    }
    let changes = run.ctx.changes;
    for key in table.foreign_keys.iter().filter(|key| changes.enforces(table, key.oid)) {
        if let Some((_, parent)) = changes.parents.iter().find(|(oid, _)| *oid == key.oid) {
            let referenced = rows.iter().filter_map(|row| parent_key(table, row, key, parent));
            wanted.extend(referenced.map(|key| (key, KEY_SHARE)));
        }
    }
    run.txn.lock_ahead(wanted).await.or_sql()
}

/// Returns the key of the row that `child` references, if that is known without a read.
fn parent_key(
    table: &TableDescriptor,
    child: &[Datum],
    key: &ForeignKeyDescriptor,
    parent: &TableDescriptor,
) -> Option<Bytes> {
    let primary = parent.primary().filter(|index| index.oid == key.target_index)?;
    let mut values = vec![Datum::Null; parent.columns.len()];
    for (own, referenced) in key.columns.iter().zip(&key.target_columns) {
        let (from, to) = (table.position(*own)?, parent.position(*referenced)?);
        let is_alike = table.columns[from].ty.base() == parent.columns[to].ty.base();
        values[to] = child.get(from).filter(|value| is_alike && !value.is_null())?.clone();
    }
    row::primary_key(parent, primary, &values).ok()
}
