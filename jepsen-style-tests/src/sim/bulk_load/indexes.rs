//! Compares every stored index with the rows of its table, below SQL.

use anyhow::{Result, ensure};
use bytes::Bytes;
use sql::catalog::decode_table;
use sql::catalog::descriptor::{IndexId, TableDescriptor};
use sql::row;
use txn::db::{Db, SnapshotRule, TxnError, TxnHandle, TxnOptions};

/// The descriptors of the first database.
const DESCRIPTORS: [&[u8]; 2] = [b"\x02d", b"\x02e"];
/// More than any span of the scenario holds.
const ALL: usize = 100_000;

async fn entries(
    txn: &mut TxnHandle,
    table: &TableDescriptor,
    index: IndexId,
) -> Result<Vec<(Bytes, Bytes)>, TxnError> {
    let span = row::index_span(table.place(), index);
    let rows = txn.scan(span.start, span.end, ALL).await?;
    Ok(rows.into_iter().map(|row| (row.key, row.value)).collect())
}

/// Checks the tables whose names start with `prefix`, in one snapshot. Returns the number of their
/// indexes that were ingested. A [`TxnError`] means that the check could not read.
pub(super) async fn check(db: Db, prefix: &str) -> Result<usize> {
    let (mut txn, mut ingested) = (db.begin(TxnOptions::default()), 0);
    txn.set_snapshot(SnapshotRule::Stable);
    let [start, end] = DESCRIPTORS.map(Bytes::from_static);
    for descriptor in txn.scan(start, end, ALL).await? {
        let Some(table) = decode_table(&descriptor.value)?.into_relation() else { continue };
        if !table.name.starts_with(prefix) {
            continue;
        }
        let rows = entries(&mut txn, &table, table.primary_id()).await?;
        for index in &table.indexes {
            let mut expected = Vec::new();
            for (_, value) in &rows {
                let row = row::decode_row(&table, value)?;
                for entry in sql::index_entries(&table, index, &row)? {
                    let value = if table.holds_rows(index) { value.clone() } else { entry.value };
                    expected.push((entry.key, value));
                }
            }
            expected.sort();
            let stored = entries(&mut txn, &table, index.id).await?;
            ensure!(
                stored == expected,
                "the {} entries of index {} do not match its {} rows",
                stored.len(),
                index.name,
                rows.len()
            );
            ingested += usize::from(index.id.0 >= table.next_index);
        }
    }
    Ok(ingested)
}
