//! Reads and writes statistics in the system range.

use std::sync::Arc;

use bytes::Bytes;
use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::descriptor::database::QualifiedTableId;
use sql_records::keys;
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::db::{Access, Db, LockStrength, RowLock, TxnError, TxnHandle, TxnOptions, WaitPolicy};

use super::record::{Record, Summary};
use super::sample::has_rows;
use crate::codec;

/// A missing or unreadable summary is the default, which the next analysis replaces.
fn decode_summary(stored: Option<Bytes>) -> Summary {
    stored.and_then(|bytes| codec::decode(&bytes).ok()).unwrap_or_default()
}

/// Reads summaries without adding them to the read set. Skips those that another transaction is
/// writing, which may be a long load after a TRUNCATE.
#[txn::boxed]
pub async fn summaries(
    txn: &mut TxnHandle,
    tables: &[QualifiedTableId],
) -> SqlResult<Vec<Summary>> {
    let keys: Vec<Bytes> = tables.iter().copied().map(keys::table_statistics).collect();
    let skip_locked =
        RowLock { strength: LockStrength::KeyShare, policy: WaitPolicy::Skip, ..RowLock::UPDATE };
    let stored = txn.read_many(&keys, Access::Look(skip_locked)).await.or_sql()?;
    Ok(stored.into_iter().map(decode_summary).collect())
}

/// Reads one summary without adding it to the read set.
pub(super) async fn summary(txn: &mut TxnHandle, table: QualifiedTableId) -> SqlResult<Summary> {
    Ok(decode_summary(txn.read(keys::table_statistics(table), Access::Peek).await.or_sql()?))
}

/// Adds the distributions to a stored summary, or returns `cached` if that is newer.
pub(super) async fn complete(
    txn: &mut TxnHandle,
    table: QualifiedTableId,
    summary: Summary,
    cached: Record,
) -> Result<Record, TxnError> {
    let columns = match summary.epoch > cached.summary.epoch {
        true => txn.read(keys::column_statistics(table), Access::Peek).await?.unwrap_or_default(),
        false => cached.columns.clone(),
    };
    Ok(Record { summary, columns }.or_newer(cached))
}

/// Reads the descriptor that matches the transaction's snapshot, if the table has rows there.
pub(super) async fn descriptor(
    txn: &mut TxnHandle,
    table: QualifiedTableId,
) -> SqlResult<Option<Arc<TableDescriptor>>> {
    let stored = txn.get(keys::descriptor(table.database, table.id)).await.or_sql()?;
    let descriptor = stored.map(|bytes| codec::decode_table(&bytes)).transpose()?;
    Ok(descriptor.and_then(|it| it.into_relation()).filter(|table| has_rows(table)))
}

/// Writes the parts of `record` that differ from `stored`.
pub(super) fn write(
    txn: &mut TxnHandle,
    table: QualifiedTableId,
    stored: &Summary,
    record: &Record,
) -> Result<(), TxnError> {
    if record.summary == *stored {
        return Ok(());
    }
    if record.columns.is_empty() {
        txn.delete(keys::column_statistics(table))?;
    } else if record.summary.epoch != stored.epoch {
        txn.put(keys::column_statistics(table), record.columns.clone())?;
    }
    txn.put(keys::table_statistics(table), codec::encode(&record.summary))
}

/// Changes the newer of the stored record and `cached`, in a transaction of its own. Returns the
/// new record and the result of `change`, or `None` if the table was dropped.
pub(super) async fn update<T: Send + 'static>(
    db: &Db,
    table: QualifiedTableId,
    cached: Record,
    change: impl Fn(&mut Record) -> T + Clone + Send + 'static,
) -> SqlResult<Option<(Record, T)>> {
    let updated = db.run(TxnOptions::default(), move |txn| {
        let cached = cached.clone();
        let change = change.clone();
        Box::pin(async move {
            // This read conflicts with DROP TABLE, so no record outlives its table.
            if txn.get(keys::descriptor(table.database, table.id)).await?.is_none() {
                return Ok::<_, TxnError>(None);
            }
            let stored = decode_summary(txn.get(keys::table_statistics(table)).await?);
            let mut record = complete(txn, table, stored, cached).await?;
            let result = change(&mut record);
            write(txn, table, &stored, &record)?;
            Ok(Some((record, result)))
        })
    });
    updated.await.or_sql()
}
