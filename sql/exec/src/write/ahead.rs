//! Requests the locks of an INSERT's unique keys and foreign keys together, so that their checks cost
//! one round trip however many ranges they involve. This only predicts: the checks run as usual.

use bytes::Bytes;
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor, trigger};
use sql_plan::node;
use sql_rows::{OrSql, Row};
use sql_values::error::SqlResult;
use sql_values::types::Datum;
use txn::db::{LockStrength, RowLock, lock_ahead};

use super::lock::WRITE;
use crate::context::Run;
use crate::store;

/// Larger batches share their round trips anyway, and may need no locks (WRITE-2).
const MAX_ROWS: usize = 31;
const KEY_SHARE: RowLock = RowLock { strength: LockStrength::KeyShare, ..WRITE };

/// When an INSERT requests its locks.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Timing {
    /// Each check of the batch makes its own request.
    Never,
    /// Before the batch's first row.
    Early,
    /// After the triggers of the only row, in place of a prefetch.
    AfterTriggers,
    /// Once the only row has met no conflict, and has the locks of its global keys.
    AfterConflicts,
}

/// Decides the timing for a batch, and requests the locks if it is early.
pub(super) async fn begin(
    run: &mut Run<'_>,
    insert: &node::Insert,
    rows: &[Row],
) -> SqlResult<Timing> {
    if rows.len() > MAX_ROWS || run.txn.gateway().mutation(txn::Mutant::UniqueKeyUnlocked) {
        return Ok(Timing::Never);
    }
    let late = |timing| if rows.len() == 1 { timing } else { Timing::Never };
    if insert.on_conflict.is_some() || insert.rules.global_keys.is_some() {
        return Ok(late(Timing::AfterConflicts));
    }
    let mut wanted = Vec::new();
    for row in rows {
        let placed = match insert.leaves.as_deref() {
            Some(leaves) => Some(run.placed(&insert.table, leaves, row).await),
            None => None,
        };
        let (table, rules, row) = match &placed {
            Some(Ok((leaf, row))) => (&*leaf.table, &leaf.rules, row),
            // The write reports the error.
            Some(Err(_)) => return Ok(Timing::Never),
            None => (&*insert.table, &insert.rules, row),
        };
        // Such a trigger may skip the row or change its keys.
        if rules
            .fires
            .iter()
            .filter_map(|it| table.triggers.get(it.at))
            .any(|it| it.is_row && it.timing != trigger::Timing::After)
        {
            return Ok(late(Timing::AfterTriggers));
        }
        wanted.extend(locks_of(run, table, row));
    }
    lock_ahead::request_locks(run.txn, wanted).await.or_sql().map(|()| Timing::Early)
}

/// Requests the remaining locks of a row that is about to be written.
pub(super) async fn lock_row(
    run: &mut Run<'_>,
    table: &TableDescriptor,
    row: &[Datum],
) -> SqlResult<()> {
    let wanted = locks_of(run, table, row);
    lock_ahead::request_locks(run.txn, wanted).await.or_sql()
}

fn locks_of(run: &Run<'_>, table: &TableDescriptor, row: &[Datum]) -> Vec<(Bytes, RowLock)> {
    let encoder = run.ctx.encoder;
    let key = |index: &IndexDescriptor| encoder.exclusive_key(table, index, row).ok().flatten();
    let mut wanted: Vec<_> = table.maintained().filter_map(key).map(|key| (key, WRITE)).collect();
    wanted.retain(|(key, _)| run.shared.pending.known(key).is_none());
    let changes = run.ctx.changes;
    let tenant = table.tenant().and_then(|id| row.get(table.position(id)?));
    let tenant =
        tenant.and_then(|it| sql_rows::row::encode_tenant(table, it).ok()).unwrap_or_default();
    for key in table.foreign_keys.iter().filter(|key| changes.enforces(table, key.oid)) {
        let is_known = |oid: u32| oid == key.oid || Some(oid) == key.parent;
        if let Some((_, parent)) = changes.parents.iter().flatten().find(|(oid, _)| is_known(*oid))
        {
            let values = key.columns.iter().map_while(|id| row.get(table.position(*id)?));
            let referenced = store::parent_key(encoder, table, key, (parent, &tenant), values);
            wanted.extend(referenced.map(|key| (key, KEY_SHARE)));
        }
    }
    wanted
}
