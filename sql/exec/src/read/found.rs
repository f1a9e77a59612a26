//! Reads the rows that an index search has found.
//!
//! An exact result skips the scan's filter and the columns that only the filter reads. If the other
//! columns are in the primary key, no row is fetched: a write that changes the result also changes
//! an entry that the search has read.

use sql_catalog::descriptor::{ColumnId, IndexDescriptor};
use sql_plan::node;
use sql_rows::OrSql;
use sql_rows::row::{self, Row};
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::Reservation;
use sql_values::types::{Datum, SqlType};
use txn::rows::{Rows, RowsBuilder};

use super::{Keys, index_of, next_count};
use crate::batch::{Batch, BatchBuilder, MAX_ROWS};
use crate::context::Run;
use crate::search::key::RowKey;

/// The rows of the first fetch. Later ones are larger.
const FIRST_FETCH: usize = 32;

pub(crate) struct FoundRows {
    /// The unread candidates, in key order.
    keys: std::vec::IntoIter<RowKey>,
    held: Reservation,
    is_exact: bool,
    is_covered: bool,
    /// The ascending slots that are decoded, with their columns, types and defaults.
    slots: Vec<usize>,
    columns: Vec<ColumnId>,
    types: Vec<SqlType>,
    missing: Row,
    /// Rows that are fetched but not decoded.
    rows: Rows,
    fetch: usize,
    /// Rows that are still wanted.
    left: usize,
}

/// True if primary keys hold the exact values of these slots.
pub(super) fn keys_cover(scan: &node::Scan, slots: &[usize]) -> bool {
    let columns = || slots.iter().map(|slot| scan.columns[*slot]);
    let has_all = |primary: &IndexDescriptor| {
        columns().all(|id| primary.key.iter().any(|(key, _)| *key == id))
    };
    scan.table.primary().is_some_and(has_all)
        && scan.searched_indexes().any(|index| scan.is_covered(index.id, columns()))
}

impl FoundRows {
    /// `exact` has the slots to yield, if all rows pass the filter. Returns `None` if memory is
    /// short.
    pub(super) fn new(
        scan: &node::Scan,
        keys: Vec<RowKey>,
        exact: Option<&[usize]>,
        run: &Run<'_>,
    ) -> Option<Self> {
        let mut held = run.shared.pool.reserve();
        held.grow(keys.iter().map(RowKey::bytes).sum()).ok()?;
        let all = scan.types();
        let slots: Vec<usize> = exact.map_or_else(|| (0..all.len()).collect(), <[usize]>::to_vec);
        let columns: Vec<ColumnId> = slots.iter().map(|slot| scan.columns[*slot]).collect();
        Some(FoundRows {
            keys: keys.into_iter(),
            held,
            is_exact: exact.is_some(),
            is_covered: exact.is_some_and(|slots| keys_cover(scan, slots)),
            types: slots.iter().map(|slot| all[*slot]).collect(),
            missing: columns.iter().map(|id| row::missing(&scan.table, *id)).collect(),
            slots,
            columns,
            rows: Rows::default(),
            fetch: FIRST_FETCH,
            left: scan.limit.and_then(|limit| limit.try_into().ok()).unwrap_or(usize::MAX),
        })
    }

    /// True if [`Self::next`] can serve the scan. Other scans use [`Self::into_points`].
    pub(crate) fn can_read(scan: &node::Scan, run: &Run<'_>) -> bool {
        !scan.is_locking() && !run.shared.pace.has_effects()
    }

    /// Returns the keys in the primary index with their memory, unless that is short.
    pub(crate) fn into_points(
        mut self,
        scan: &node::Scan,
    ) -> SqlResult<Option<(Vec<Keys>, Reservation)>> {
        let mut points = Vec::with_capacity(self.keys.len());
        let mut bytes = 0;
        for key in self.keys {
            let key = key.in_table(&scan.table)?;
            bytes += size_of::<Keys>() + key.len();
            points.push(Keys::Point(key));
        }
        Ok(self.held.set(bytes).is_ok().then_some((points, self.held)))
    }

    /// Returns the next rows that pass the scan's filter. `failure` is that of [`Run::select_until`].
    pub(crate) async fn next(
        &mut self,
        scan: &node::Scan,
        failure: &mut Option<SqlError>,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        if let Some(error) = failure.take().filter(|_| self.left > 0) {
            return Err(error);
        }
        while self.left > 0 && self.keys.len() + self.rows.len() > 0 {
            run.step().await?;
            let batch = if self.is_covered {
                self.decode_keys(scan, run)?
            } else {
                if self.rows.is_empty() {
                    let keys = self.next_keys(scan)?;
                    self.rows = run.txn.fetch_rows(keys).await.or_sql()?;
                    self.fetch = next_count(self.fetch, &self.rows, MAX_ROWS);
                }
                let source = (&*scan.table, &self.columns[..]);
                let filter = scan.filter.as_ref().filter(|_| !self.is_exact);
                super::batch(&mut self.rows, source, &self.types, &self.missing, filter, run)
                    .await?
            };
            let Some(batch) = batch else { continue };
            run.ctx.changes.count_reads(scan, 0, batch.len());
            let batch = match &scan.filter {
                Some(filter) if !self.is_exact => run.select_until(filter, batch, failure).await?,
                _ => Some(self.with_all_slots(scan, batch)),
            };
            if let Some(batch) = batch {
                self.left = self.left.saturating_sub(batch.len());
                return Ok(Some(batch));
            }
        }
        Ok(None)
    }

    fn pop(&mut self, scan: &node::Scan) -> Option<RowKey> {
        if scan.reverse { self.keys.next_back() } else { self.keys.next() }
    }

    /// Removes the keys of the next fetch.
    fn next_keys(&mut self, scan: &node::Scan) -> SqlResult<Rows> {
        let count = if self.is_exact { self.fetch.min(self.left) } else { self.fetch };
        let primary = index_of(scan)?;
        let mut keys = RowsBuilder::default();
        let mut encoded = row::index_prefix(scan.table.place(), primary.id);
        let prefix = encoded.len();
        while keys.len() < count
            && let Some(key) = self.pop(scan)
        {
            if primary.buckets > 0 || primary.shards.is_some() {
                keys.push(&key.in_table(&scan.table)?, &[]);
            } else {
                encoded.truncate(prefix);
                key.append_to(&mut encoded);
                keys.push(&encoded, &[]);
            }
        }
        Ok(keys.finish())
    }

    /// Builds a batch from the next keys alone.
    fn decode_keys(&mut self, scan: &node::Scan, run: &Run<'_>) -> SqlResult<Option<Batch>> {
        let primary = index_of(scan)?;
        let count = self.keys.len().min(self.left).min(MAX_ROWS);
        run.ctx.eval.interrupt.spend(count as u32)?;
        let position = |id: &ColumnId| primary.key.iter().position(|(key, _)| key == id);
        let positions: Option<Vec<usize>> = self.columns.iter().map(position).collect();
        let positions = positions.ok_or_else(|| SqlError::internal("a key lacks a column"))?;
        let Some(&last) = positions.iter().max() else {
            self.keys.nth(count - 1);
            return Ok(Some(Batch::nulls(&[], count)));
        };
        let fields = (0..=last).map(|at| row::key_column(&scan.table, primary, at));
        let fields = fields.collect::<SqlResult<Vec<_>>>()?;
        let mut builder = BatchBuilder::with_capacity(&self.types, count, &run.shared.pool);
        let mut encoded = Vec::new();
        let mut values = vec![Datum::Null; positions.len()];
        for _ in 0..count {
            let Some(key) = self.pop(scan) else { break };
            encoded.clear();
            key.append_to(&mut encoded);
            let mut rest = &encoded[..];
            for (at, (ty, descending)) in fields.iter().enumerate() {
                let datum = row::decode_key_datum(&mut rest, *ty, *descending)?;
                let places = values.iter_mut().zip(&positions).filter(|(_, from)| **from == at);
                places.for_each(|(value, _)| *value = datum.clone());
            }
            builder.push(&values)?;
            if builder.is_full() {
                break;
            }
        }
        Ok(builder.finish())
    }

    /// Fills the slots that were not decoded with NULL.
    fn with_all_slots(&self, scan: &node::Scan, decoded: Batch) -> Batch {
        if self.slots.len() == scan.columns.len() {
            return decoded;
        }
        let mut all = decoded.project(0..0);
        for (slot, ty) in scan.types().into_iter().enumerate() {
            all = match self.slots.binary_search(&slot) {
                Ok(at) => all.with_column(ty, decoded.columns()[at].clone()),
                Err(_) => all.zip(Batch::nulls(&[ty], decoded.len())),
            };
        }
        all
    }
}
