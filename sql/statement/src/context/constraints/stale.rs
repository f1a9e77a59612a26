//! Spares a deferred check at READ COMMITTED the wait for a key that its transaction has withdrawn.
//!
//! - STALE-1. A check waits only for a key that is still in a row that its transaction has written.
//!   The writers of the other rows have checked those.
//! - STALE-2. Finding the referencing rows can take a scan, so the check of a foreign key first tries
//!   its locks without waiting. That of a unique key looks only if a write may have withdrawn one.
//! - STALE-3. Nor does it wait for a row whose committed version has the key, and which was only
//!   updated. Other transactions' checks and actions find that version, and wait for the row. The
//!   parent must exist, because the transaction may have removed it while the row had another key.

use std::sync::Arc;

use bytes::Bytes;
use sql_catalog::descriptor::foreign_key::ForeignKeyDescriptor;
use sql_catalog::descriptor::{Deferral, IndexDescriptor, TableDescriptor, TableId};
use sql_exec::store::reuse_tombstone;
use sql_rows::{OrSql, Row, row};
use sql_values::error::SqlResult;
use sql_values::types::{SqlType, tid};
use txn::db::{Access, OwnWrites, WithPolicy, written};

use super::{Columns, Key, Link, encoded, own};
use crate::context::StatementContext;

/// A check of more keys locks them in batches, and waits for all.
const MAX_KEYS: usize = 8;
/// If more rows have a key, the check assumes that its transaction has written one of them.
const MAX_ROWS: usize = 100;

/// The rows with a key that the transaction has written.
#[derive(PartialEq)]
enum OwnRows {
    /// STALE-1.
    None,
    /// All had the key before (STALE-3).
    KeptKey,
    /// The transaction may have given the key to one of them.
    MayBeNew,
}

/// Returns the stored keys of rows, given their `ctid`s.
fn row_keys(table: &TableDescriptor, rows: &[Row]) -> Option<Vec<Bytes>> {
    // The `ctid` of a distributed table's row may lack its tenant.
    let primary =
        table.primary().filter(|primary| primary.identity().len() == primary.key.len())?;
    let columns = Vec::from_iter(primary.key.iter().filter_map(|(id, _)| table.position(*id)));
    let types: Vec<SqlType> = columns.iter().map(|at| table.columns[*at].ty.base()).collect();
    let key = |row: &Row| row::point_key(table, primary, &tid::key_of(row.first()?, &types)?).ok();
    rows.iter().map(key).collect()
}

impl StatementContext<'_> {
    /// True if the transaction may have removed some of the references that it has recorded.
    pub(super) fn may_be_stale(
        &self,
        referring: TableId,
        key: &ForeignKeyDescriptor,
        keys: usize,
    ) -> bool {
        key.deferral != Deferral::Never
            && keys <= MAX_KEYS
            && self.open.is_read_committed()
            && self.open.catalog.statistics.changes().any(|(table, changes)| {
                // Only inserts add to both counts.
                table == referring && u64::try_from(changes.growth) != Ok(changes.modified)
            })
    }

    /// Locks parents up to the first that is missing or locked. Returns those of the other keys
    /// that the transaction's rows still reference. `query` reads the parent of one key.
    pub(super) async fn without_stale<'k>(
        &mut self,
        link: &Link,
        (query, types): (&str, &[SqlType]),
        keys: Vec<&'k Key>,
    ) -> SqlResult<Vec<&'k Key>> {
        // A batch takes its locks in key order too.
        let mut order: Vec<usize> = (0..keys.len()).collect();
        order.sort_by_cached_key(|at| encoded(keys[*at], types).ok());
        let at_once = format!("{query} for key share skip locked");
        let mut locked = Vec::new();
        for at in order {
            if self.look(&at_once, types, keys[at]).await?.is_empty() {
                break;
            }
            locked.push(at);
        }
        let mut rest = Vec::new();
        for (at, key) in keys.into_iter().enumerate() {
            if locked.contains(&at) {
                continue;
            }
            let needs_check = match self.find_own_rows(&link.referring, key).await? {
                OwnRows::None => false,
                OwnRows::KeptKey => Box::pin(self.look(query, types, key)).await?.is_empty(),
                OwnRows::MayBeNew => true,
            };
            if needs_check {
                rest.push(key);
            }
        }
        Ok(rest)
    }

    /// Returns those keys of a unique index that the transaction may have given to a remaining row.
    pub(super) async fn without_withdrawn<'k>(
        &mut self,
        table: &Arc<TableDescriptor>,
        index: &IndexDescriptor,
        keys: Vec<&'k Key>,
    ) -> SqlResult<Vec<&'k Key>> {
        if keys.len() > MAX_KEYS || !self.open.is_read_committed() {
            return Ok(keys);
        }
        let columns = Columns::of_index(table, index);
        let mut rest = Vec::new();
        for key in keys {
            if self.find_own_rows(&columns, key).await? == OwnRows::MayBeNew {
                rest.push(key);
            }
        }
        Ok(rest)
    }

    /// Examines the rows with this key that the transaction has written. Waits for no writer.
    async fn find_own_rows(&mut self, columns: &Columns, key: &Key) -> SqlResult<OwnRows> {
        let table = &*columns.table;
        if self.open.constraints.loading == Some(table.id) {
            return Ok(OwnRows::MayBeNew);
        }
        // The rows of a load or a rewritten table are not among the transaction's writes.
        let knows_rows = self.open.catalog.is_committed_catalog()
            && !table.has_family()
            && table.columns.iter().all(|column| column.name != "ctid");
        let (output, most) = if knows_rows { ("ctid", MAX_ROWS) } else { ("1", 0) };
        let from = own(table);
        let equal = columns.not_distinct(key);
        let text = format!("select {output} from {from} where {equal} limit {}", most + 1);
        // No other writer can change the answer, so the commit need not validate the reads.
        self.open.txn.try_catch_up().await.or_sql()?;
        let rows = Box::pin(self.look(&text, &columns.types(), key)).await?;
        if rows.is_empty() {
            return Ok(OwnRows::None);
        }
        let Some(keys) = row_keys(table, &rows).filter(|keys| keys.len() <= most) else {
            return Ok(OwnRows::MayBeNew);
        };
        let written = written::own_writes(&mut self.open.txn.with(OwnWrites::ALL), &keys).await;
        let own = keys.iter().zip(written.or_sql()?).filter(|(_, value)| value.is_some());
        let own: Vec<Bytes> = own.map(|(key, _)| key.clone()).collect();
        if !own.is_empty() {
            let cx = &mut *self.with_policy(OwnWrites::NONE);
            if !cx.were_only_updated(columns, (&text, key), &own).await? {
                return Ok(OwnRows::MayBeNew);
            }
        }
        // A key without a row says nothing about who wrote the row that the query has found.
        if self.open.txn.read_many(&keys, Access::Peek).await.or_sql()?.contains(&None) {
            return Ok(OwnRows::MayBeNew);
        }
        Ok(if own.is_empty() { OwnRows::None } else { OwnRows::KeptKey })
    }

    /// Returns whether STALE-3 applies to all `own` rows. Call while the transaction's writes are
    /// hidden. `query` returns the `ctid`s of the rows with the key.
    async fn were_only_updated(
        &mut self,
        columns: &Columns,
        (query, key): (&str, &Key),
        own: &[Bytes],
    ) -> SqlResult<bool> {
        let committed = Box::pin(self.look(query, &columns.types(), key)).await?;
        let committed = row_keys(&columns.table, &committed).unwrap_or_default();
        if !own.iter().all(|row| committed.contains(row)) {
            return Ok(false);
        }
        let tombstones: Vec<Bytes> = own.iter().filter_map(|row| reuse_tombstone(row)).collect();
        Ok(written::written_since_pin(&mut self.open.txn, &tombstones).await.or_sql()?.is_empty())
    }
}
