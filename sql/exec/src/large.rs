//! Loads the large values of the rows that a statement reads, and records them for `write::large`.

use bytes::Bytes;
use sql_catalog::descriptor::{ColumnId, IndexId, TableDescriptor};
use sql_plan::{Expr, UnreadColumn};
use sql_rows::large::{self, Chunks, Loader};
use sql_rows::{OrSql, Row, row};
use sql_values::error::{SqlError, SqlResult, SqlState};

use crate::context::Run;
use crate::store;

/// Approximate memory of a recorded value, apart from its key.
const RECORD_BYTES: usize = 96;
/// A chunk that is still missing after this many attempts is reported as damage.
const MAX_ATTEMPTS: u32 = 5;

impl Run<'_> {
    /// Decodes `columns` of a stored row, or all.
    pub(crate) async fn decode(
        &mut self,
        table: &TableDescriptor,
        columns: Option<&[ColumnId]>,
        stored: &[u8],
    ) -> SqlResult<Row> {
        let mut loaded = None;
        if row::is_partial(stored) {
            loaded =
                Some(Box::pin(self.loaded(table, columns, Bytes::copy_from_slice(stored))).await?);
        }
        let stored = loaded.as_deref().unwrap_or(stored);
        match columns {
            Some(columns) => row::decode_wanted(table, columns, stored),
            None => row::decode_row(table, stored),
        }
    }

    /// Decodes `columns` as the input of `expr`. The large values that it does not read are NULL.
    pub(crate) async fn decode_for(
        &mut self,
        expr: &Expr,
        (table, columns): (&TableDescriptor, &[ColumnId]),
        stored: &Bytes,
    ) -> SqlResult<Row> {
        if !row::is_partial(stored) {
            return row::decode_wanted(table, columns, stored);
        }
        let read: Vec<ColumnId> = expr.slots().into_iter().map(|slot| columns[slot]).collect();
        let loaded = Box::pin(self.loaded(table, Some(&read), stored.clone())).await?;
        row::decode_wanted(table, columns, &row::without_large(&loaded)?)
    }

    /// Returns a stored row or covering copy from which `columns`, or all, can be decoded.
    pub(crate) async fn loaded(
        &mut self,
        table: &TableDescriptor,
        columns: Option<&[ColumnId]>,
        stored: Bytes,
    ) -> SqlResult<Bytes> {
        if !row::is_partial(&stored) {
            return Ok(stored);
        }
        Box::pin(async move {
            let mut rows = [self.stored_row(table, stored).await?];
            let loader = self.loader(table, columns);
            self.load(&loader, &mut rows).await?;
            let [row] = rows;
            Ok(row)
        })
        .await
    }

    /// Replaces a covering copy that has no values with its row, and records the row's large values.
    pub(crate) async fn stored_row(
        &mut self,
        table: &TableDescriptor,
        mut stored: Bytes,
    ) -> SqlResult<Bytes> {
        if let Some(key) = large::row_of_copy(table, &stored)? {
            stored = self.txn.get(key).await.or_sql()?.ok_or_else(|| {
                let text =
                    format!("an index has an entry without a row in table \"{}\"", table.name);
                SqlError::new(SqlState::DATA_CORRUPTED, text)
            })?;
        }
        self.record_large(table, table.primary_id(), &stored)?;
        Ok(stored)
    }

    /// Records the large values of a row that the statement may go on to change.
    pub(crate) fn record_large(
        &mut self,
        table: &TableDescriptor,
        primary: IndexId,
        stored: &[u8],
    ) -> SqlResult<()> {
        if !self.shared.writes {
            return Ok(());
        }
        for reference in row::references(stored)? {
            let side = row::index_prefix(table.place(), primary.side());
            let key = row::absolute(&side, &reference.locator);
            let bytes = RECORD_BYTES + 2 * key.len();
            if self.shared.large_values.insert(key, reference).is_none() {
                self.shared.held.grow(bytes)?;
            }
        }
        Ok(())
    }

    /// Returns the columns of a table whose large values the statement reads as NULL.
    pub(crate) fn unread(&self, table: &TableDescriptor) -> &[UnreadColumn] {
        let all = self.shared.unread.as_deref().unwrap_or_default();
        let rest = &all[all.partition_point(|it| it.table < table.id)..];
        &rest[..rest.partition_point(|it| it.table == table.id)]
    }

    /// Returns the statement's loader for `columns`, or for all.
    pub(crate) fn loader(&self, table: &TableDescriptor, columns: Option<&[ColumnId]>) -> Loader {
        let mut loader = Loader::new(table, columns);
        self.unread(table).iter().for_each(|unread| loader.skip(table, unread.column));
        loader
    }

    /// Loads results of [`Run::stored_row`].
    pub(crate) async fn load(&mut self, loader: &Loader, rows: &mut [Bytes]) -> SqlResult<()> {
        let mut keys = Vec::new();
        let mut held = self.shared.pool.reserve();
        for stored in rows.iter() {
            held.grow(loader.bytes(stored)?)?;
            keys.extend(loader.keys(stored)?);
        }
        self.ctx.eval.interrupt.spend_bytes(held.bytes())?;
        let chunks = self.fetch_chunks(keys).await?;
        for stored in rows.iter_mut().filter(|stored| row::is_partial(stored)) {
            *stored = loader.assemble(stored, &chunks)?;
        }
        Ok(())
    }

    pub(crate) async fn fetch_chunks(&mut self, mut keys: Vec<Bytes>) -> SqlResult<Chunks> {
        let mut chunks = self.shared.pending.take_known(&mut keys);
        // The read timestamp may have passed a change of a row that is not in the read set.
        if !large::fetch(self.txn, keys, &mut chunks).await?
            && self.txn.attempt().failures < MAX_ATTEMPTS
        {
            return Err(store::restart_error().detail("A large value of a row was not found."));
        }
        Ok(chunks)
    }
}
