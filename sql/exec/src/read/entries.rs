//! Decodes the rows of a scan, from stored rows or, for an index-only scan, from index entries.

use sql_plan::node;
use sql_rows::row::{self, Row};
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType};
use txn::rows::Rows;

use super::ReadMode;
use crate::batch::{Batch, BatchBuilder};
use crate::context::Run;
use crate::spans::index_of;

/// Turns the index entries of one scan into batches.
pub(crate) struct EntryDecoder {
    types: Vec<SqlType>,
    is_index_only: bool,
    /// Values for columns that a stored row lacks.
    missing: Row,
}

impl EntryDecoder {
    pub(crate) fn new(scan: &node::Scan) -> Self {
        let missing = scan.columns.iter().map(|id| row::missing(&scan.table, *id)).collect();
        EntryDecoder { types: scan.types(), is_index_only: scan.is_index_only(), missing }
    }

    /// Returns the input for [`Self::batch`]. A plain read returns one row for each entry.
    pub(crate) async fn fetch(
        &self,
        scan: &node::Scan,
        entries: Rows,
        how: ReadMode,
        run: &mut Run<'_>,
    ) -> SqlResult<Rows> {
        match self.is_index_only {
            true => Ok(entries),
            false => super::rows_of(&scan.table, index_of(scan)?, entries, how, run).await,
        }
    }

    /// Removes up to one batch from the front of `rows`.
    pub(crate) async fn batch(
        &self,
        scan: &node::Scan,
        rows: &mut Rows,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        let node::Scan { table, columns, .. } = scan;
        if !self.is_index_only {
            return super::batch(
                rows,
                (table, columns),
                &self.types,
                &self.missing,
                scan.filter.as_ref(),
                run,
            )
            .await;
        }
        let layout = row::EntryLayout::new(table, index_of(scan)?, columns)?;
        let mut builder = BatchBuilder::new(&self.types, &run.shared.pool);
        let mut values = vec![Datum::Null; columns.len()];
        let mut taken = 0;
        for (key, value) in rows.iter() {
            if builder.is_full() {
                break;
            }
            layout.decode(key, value, &mut values)?;
            builder.push(&values)?;
            taken += 1;
        }
        run.ctx.eval.interrupt.spend(taken)?;
        rows.take(taken as usize);
        Ok(builder.finish())
    }
}
