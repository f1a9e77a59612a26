//! Passes the changes of a database with a replication slot to a [`Recorder`] (WRITE-12).

use bytes::Bytes;
use sql_catalog::descriptor::{ColumnId, TableDescriptor};
use sql_plan::{Node, node};
use sql_rows::recorder::Recorder;
use sql_rows::{Row, notes};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::Datum;
use txn::db::TxnHandle;

use crate::context::Run;
use crate::store;

fn key_of(table: &TableDescriptor, row: &[Datum]) -> SqlResult<Bytes> {
    let primary = table.primary().ok_or_else(|| SqlError::internal("no primary index"))?;
    store::entry_key(table, primary, row)
}

/// True if an update changes the columns of an exclusion constraint.
fn changes_exclusion(table: &TableDescriptor, old: &[Datum], new: &[Datum]) -> bool {
    let differs = |id: ColumnId| table.position(id).is_some_and(|at| old.get(at) != new.get(at));
    let constraints = table.indexes.iter().filter(|index| index.is_exclusion());
    constraints.flat_map(|index| &index.key).any(|(id, _)| differs(*id))
}

impl Run<'_> {
    fn recorder(&mut self) -> (&mut Recorder, &mut TxnHandle) {
        (&mut **self.shared.recorder.get_or_insert_default(), &mut *self.txn)
    }

    /// Looks up together which rows of a batch the transaction has already sent to their ranges. A
    /// row that this misses takes a request of its own.
    pub(super) async fn prefetch_own_rows(&mut self, node: &Node, rows: &[Row]) -> SqlResult<()> {
        let (table, leaves) = match node {
            Node::Insert(node::Insert { table, leaves: None, on_conflict: Some(_), .. }) => {
                (table, None)
            }
            Node::Update(node::Update { table, leaves, .. })
            | Node::Delete(node::Delete { table, leaves, .. })
            | Node::Merge(node::Merge { table, leaves, .. }) => (table, leaves.as_deref()),
            _ => return Ok(()),
        };
        let width = table.columns.len();
        let key = |row: &Row| {
            let (table, row) = match (leaves, row.get(width..)?) {
                (Some(leaves), [Datum::Oid(oid), Datum::Record(row), ..]) => {
                    (&*leaves.all[leaves.find(*oid)?].table, &row[..])
                }
                (Some(_), _) => return None,
                (None, _) => (&**table, &row[..width]),
            };
            notes::is_recorded(self.txn, table).then(|| key_of(table, row).ok())?
        };
        let keys = rows.iter().filter_map(key).collect();
        let (recorder, txn) = self.recorder();
        recorder.prefetch(txn, keys).await
    }

    /// Records an insert, and returns the row to store.
    pub(super) fn record_insert(&mut self, stored: Bytes) -> SqlResult<Bytes> {
        let (recorder, txn) = self.recorder();
        recorder.insert(txn, stored)
    }

    /// Records that a row takes a key which a later change of the statement may release (WRITE-9). A
    /// subscriber could not apply the two in this order.
    pub(super) fn record_contest(&mut self, table: &TableDescriptor) {
        if notes::is_recorded(self.txn, table) {
            let (recorder, txn) = self.recorder();
            recorder.give_up_order(txn);
        }
    }

    /// Records an update, and writes its entry in the primary index.
    pub(super) async fn record_update(
        &mut self,
        table: &TableDescriptor,
        (old, new): (&[Datum], &[Datum]),
        (key, stored): (Bytes, Bytes),
    ) -> SqlResult<()> {
        // Only the end of the statement checks such a constraint.
        if changes_exclusion(table, old, new) {
            self.record_contest(table);
        }
        let keys = (key_of(table, old)?, key.clone());
        let (recorder, txn) = self.recorder();
        let stored = recorder.update(txn, table, keys, stored).await?;
        self.shared.pending.set(key, Some(stored))
    }

    /// Records a delete.
    pub(super) async fn record_delete(
        &mut self,
        table: &TableDescriptor,
        row: &[Datum],
    ) -> SqlResult<()> {
        let (key, (recorder, txn)) = (key_of(table, row)?, self.recorder());
        recorder.delete(txn, table, key).await
    }

    /// Adds a batch's notes to the statement's writes.
    pub(super) fn write_notes(&mut self) -> SqlResult<()> {
        let (recorder, txn) = self.recorder();
        let mut writes = recorder.take(txn).into_iter();
        writes.try_for_each(|(key, value)| self.shared.pending.set(key, Some(value)))
    }
}
