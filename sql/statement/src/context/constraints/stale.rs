//! Spares a deferred check at READ COMMITTED the wait for a key that its transaction has withdrawn.
//!
//! - STALE-1. A check waits only for a key that is still in a row that its transaction has written.
//!   The writers of the other rows have checked those.
//! - STALE-2. Finding the referencing rows can take a scan, so the check of a foreign key first tries
//!   its locks without waiting. That of a unique key looks only if a write may have withdrawn one.

use std::sync::Arc;

use bytes::Bytes;
use sql_catalog::descriptor::{Deferral, IndexDescriptor, TableDescriptor};
use sql_rows::{OrSql, Row, row};
use sql_values::error::SqlResult;
use sql_values::types::{SqlType, tid};
use txn::db::RowLock;

use super::{Columns, Key, Link, encoded, own};
use crate::context::StatementContext;

/// A check of more keys locks them in batches, and waits for all.
const MAX_KEYS: usize = 8;
/// If more rows have a key, the check assumes that its transaction has written one of them.
const MAX_ROWS: usize = 100;

/// Returns the stored keys of rows, given their `ctid`s.
fn row_keys(table: &TableDescriptor, rows: &[Row]) -> Option<Vec<Bytes>> {
    let primary = table.primary()?;
    let columns = Vec::from_iter(primary.key.iter().filter_map(|(id, _)| table.position(*id)));
    let types: Vec<SqlType> = columns.iter().map(|at| table.columns[*at].ty.base()).collect();
    let key = |row: &Row| row::point_key(table, primary, &tid::key_of(row.first()?, &types)?).ok();
    rows.iter().map(key).collect()
}

impl StatementContext<'_> {
    /// True if the transaction may have removed some of the references that it has recorded.
    pub(super) fn may_be_stale(&self, link: &Link, keys: usize) -> bool {
        link.key.deferral != Deferral::Never
            && keys <= MAX_KEYS
            && self.open.is_read_committed()
            && self.open.catalog.statistics.changes().any(|(table, changes)| {
                // Only inserts add to both counts.
                table == link.referring.table.id
                    && u64::try_from(changes.growth) != Ok(changes.modified)
            })
    }

    /// Locks parents up to the first that is missing or locked. Returns those of the other keys
    /// that the transaction's rows still reference. `query` locks the parent of one key.
    pub(super) async fn without_stale<'k>(
        &mut self,
        link: &Link,
        (query, types): (&str, &[SqlType]),
        keys: Vec<&'k Key>,
    ) -> SqlResult<Vec<&'k Key>> {
        // A batch takes its locks in key order too.
        let mut order: Vec<usize> = (0..keys.len()).collect();
        order.sort_by_cached_key(|at| encoded(keys[*at], types).ok());
        let (at_once, mut locked) = (format!("{query} skip locked"), Vec::new());
        for at in order {
            if self.look(&at_once, types, keys[at]).await?.is_empty() {
                break;
            }
            locked.push(at);
        }
        let mut rest = Vec::new();
        for (at, key) in keys.into_iter().enumerate() {
            if !locked.contains(&at) && self.may_have_own_row(&link.referring, key).await? {
                rest.push(key);
            }
        }
        Ok(rest)
    }

    /// Returns those keys of a unique index that the transaction's rows may still have.
    pub(super) async fn without_withdrawn<'k>(
        &mut self,
        table: &Arc<TableDescriptor>,
        index: &IndexDescriptor,
        keys: Vec<&'k Key>,
    ) -> SqlResult<Vec<&'k Key>> {
        if keys.len() > MAX_KEYS || !self.open.is_read_committed() {
            return Ok(keys);
        }
        let (columns, mut rest) = (Columns::of_index(table, index), Vec::new());
        for key in keys {
            if self.may_have_own_row(&columns, key).await? {
                rest.push(key);
            }
        }
        Ok(rest)
    }

    /// False if no row that the transaction has written has this key (STALE-1). Waits for no writer.
    async fn may_have_own_row(&mut self, columns: &Columns, key: &Key) -> SqlResult<bool> {
        let table = &*columns.table;
        if self.open.constraints.loading == Some(table.id) {
            return Ok(true);
        }
        // The rows of a load or a rewritten table are not among the transaction's writes.
        let knows_rows = self.open.catalog.is_committed_catalog()
            && !table.has_family()
            && table.columns.iter().all(|column| column.name != "ctid");
        let (output, most) = if knows_rows { ("ctid", MAX_ROWS) } else { ("1", 0) };
        let (from, equal) = (own(table), columns.not_distinct(key));
        let text = format!("select {output} from {from} where {equal} limit {}", most + 1);
        // No other writer can change the answer, so the commit need not validate the reads.
        self.open.txn.try_catch_up().await.or_sql()?;
        let rows = Box::pin(self.look(&text, &columns.types(), key)).await?;
        if rows.is_empty() || rows.len() > most {
            return Ok(!rows.is_empty());
        }
        let Some(keys) = row_keys(table, &rows) else { return Ok(true) };
        let txn = &mut self.open.txn;
        let pin = txn.lift_pin();
        let written = txn.own_writes(&keys).await;
        txn.resume(pin);
        if written.or_sql()?.iter().any(Option::is_some) {
            return Ok(true);
        }
        // A key without a row says nothing about who wrote the row that the query has found.
        Ok(txn.look_at_many(&keys, RowLock::UPDATE).await.or_sql()?.contains(&None))
    }
}
